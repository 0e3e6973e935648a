//! Reads the configs and sizes of the source's topics.

use std::collections::BTreeMap;

use vltava_kafka::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use vltava_kafka_client::{Error, TopicPartition};
use vltava_migration::check::Severity::Warning;
use vltava_migration::check::{Report, topics};
use vltava_mirror::Overrides;

use crate::migration::source::SourceCluster;

pub async fn check_configs(source: &SourceCluster, overrides: &Overrides, report: &mut Report) {
    let names: Vec<String> = report.topics.keys().cloned().collect();
    for (name, configs) in report.require(source.cluster.topic_configs(&names).await).unwrap_or_default() {
        if let Some(configs) = report.require(configs) {
            topics::check_configs(&name, &configs, &overrides.of_topic(&name), report);
        }
    }
}

pub async fn measure(source: &SourceCluster, report: &mut Report) {
    let remedy = "Sizes need Describe on the cluster. Otherwise, estimate the disk space yourself.";
    let sizes = match partition_sizes(source).await {
        Ok(sizes) => sizes,
        Err(error) => return report.add(Warning, "unknown_sizes", error, remedy),
    };
    for (name, topic) in &mut report.topics {
        let partitions = source.metadata.partitions_of(name);
        topic.size_bytes = partitions
            .iter()
            .try_fold(0u64, |sum, partition| Some(sum.saturating_add(*sizes.get(partition)?)));
    }
    if report.topics.values().any(|topic| topic.size_bytes.is_none()) {
        report.add(Warning, "unknown_sizes", "the source did not report the size of every partition", remedy);
    }
}

/// The largest replica of each partition.
async fn partition_sizes(source: &SourceCluster) -> Result<BTreeMap<TopicPartition, u64>, Error> {
    let mut sizes = BTreeMap::<TopicPartition, u64>::new();
    for address in source.metadata.brokers.values() {
        let response = source.cluster.call(address, &DescribeLogDirsRequest { topics: None }).await?;
        Error::check(response.error_code, "its log directories")?;
        for topic in response.results.into_iter().flat_map(|directory| directory.topics) {
            for replica in topic.partitions {
                let Ok(bytes) = u64::try_from(replica.partition_size) else { continue };
                let size = sizes
                    .entry(TopicPartition { topic: topic.name.clone(), partition: replica.partition_index })
                    .or_default();
                *size = bytes.max(*size);
            }
        }
    }
    Ok(sizes)
}
