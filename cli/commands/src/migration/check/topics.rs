//! Checks the source's topics: their names, configs and sizes.

use std::collections::BTreeMap;

use vltava_kafka::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use vltava_kafka_client::{Configs, Error, TopicPartition};
use vltava_mirror::Selection;
use vltava_mirror::configs::copied_configs;

use super::report::Severity::{Blocker, Note, Warning};
use super::report::{Report, TopicSummary};
use crate::migration::source::SourceCluster;

pub const OLD_FORMAT_REMEDY: &str = "Leave the topic out with --exclude, and move it with MirrorMaker.";
/// The copied configs that overrides can conflict with. Others, such as `deliver.to`, are valid only once the mirror
/// creates their topics.
const VALIDATED_CONFIGS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];

pub fn select(source: &SourceCluster, selection: &Selection, report: &mut Report) {
    for name in source.metadata.topics.keys().filter(|name| selection.matches_topic(name)) {
        let Some(topic) = report.require(source.metadata.topic(name)) else { continue };
        if topic.is_internal {
            continue;
        }
        if topic.id.is_none() {
            let remedy =
                "Do not re-create topics while they are mirrored: only differing records would reveal it.";
            report.add(Note, "topic_ids", "the source has no topic ids (Kafka before 2.8)", remedy);
        }
        let replication_factor =
            topic.partitions.iter().map(|partition| partition.replicas).max().unwrap_or(0);
        report.topics.insert(
            name.clone(),
            TopicSummary {
                partitions: topic.partitions.len(),
                replication_factor,
                size_bytes: None,
                configs: BTreeMap::new(),
            },
        );
    }
    if report.topics.is_empty() {
        let remedy = "Check --topics, and grant Read on the topics: the source hides those that the user may not describe.";
        report.add(Blocker, "no_topics", "no topic matches", remedy);
    }
}

pub async fn check_configs(source: &SourceCluster, overrides: &[(String, String)], report: &mut Report) {
    let names: Vec<String> = report.topics.keys().cloned().collect();
    let overrides = overrides.iter().cloned().collect();
    for (name, configs) in report.require(source.cluster.topic_configs(&names).await).unwrap_or_default() {
        if let Some(configs) = report.require(configs) {
            check_topic_configs(&name, &configs, &overrides, report);
        }
    }
}

fn check_topic_configs(
    topic: &str,
    configs: &Configs,
    overrides: &BTreeMap<String, String>,
    report: &mut Report,
) {
    let value = |name: &str| configs.get(name).map(|config| config.value.as_str());
    let copy = copied_configs(value, overrides);
    if let Some(summary) = report.topics.get_mut(topic) {
        summary.configs.clone_from(&copy.values);
        summary
            .configs
            .retain(|name, _| overrides.contains_key(name) || VALIDATED_CONFIGS.contains(&name.as_str()));
    }
    for config in &copy.refused {
        let remedy = "Change the config at the source, or override it with --config.";
        report.add(
            if config.is_blocker { Blocker } else { Warning },
            "refused_configs",
            format!("{topic}: {}: {}", config.name, config.reason),
            remedy,
        );
    }
    for (name, config) in
        configs.iter().filter(|(name, config)| config.is_explicit && !copy.values.contains_key(*name))
    {
        let remedy = "Vltava's defaults apply to these. Set those that you need with --config.";
        report.add(Note, "configs_not_copied", format!("{topic}: {name}={}", config.value), remedy);
    }
    if let Some(format) = value("message.format.version")
        && ["0.8", "0.9", "0.10"].iter().any(|old| format.starts_with(old))
    {
        report.add(
            Blocker,
            "record_format",
            format!("{topic}: message.format.version={format}"),
            OLD_FORMAT_REMEDY,
        );
    }
    if value("unclean.leader.election.enable") == Some("true") {
        let remedy = "Set unclean.leader.election.enable=false. A topic fails if the source loses records that were copied.";
        report.add(Warning, "unclean_elections", topic, remedy);
    }
    if value("remote.storage.enable") == Some("true") {
        let remedy = "Remote segments are copied too, but are not in the sizes. Provide the space, or use --config remote.storage.enable=true.";
        report.add(Warning, "tiered_storage", topic, remedy);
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
