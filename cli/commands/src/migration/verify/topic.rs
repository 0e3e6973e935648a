//! Reads a topic's partitions and configs from both clusters.

use std::slice;

use vltava_migration::verify::Report;
use vltava_migration::verify::records::Cleanup;
use vltava_migration::verify::schedules::Deliveries;
use vltava_migration::verify::topic::TopicPair;
use vltava_mirror::Overrides;
use vltava_proto::v1::{ConfigResource, ConfigTarget, MirrorState, MirroredTopicRecord};

use super::reader::{Clusters, Side};
use super::schedules;
use crate::client::resource_error;
use crate::exit::CliResult;

pub struct TopicPlan {
    pub name: String,
    pub record: MirroredTopicRecord,
    /// How many partitions both sides have.
    pub partitions: usize,
    pub cleanup: Cleanup,
    /// What the source has delivered, by partition. Empty unless the topic is scheduled and not promoted.
    pub delivered: Vec<Deliveries>,
}

pub async fn compare(
    clusters: &Clusters,
    overrides: &Overrides,
    name: &str,
    record: MirroredTopicRecord,
    report: &mut Report,
) -> CliResult<TopicPlan> {
    let Clusters { source, admin, .. } = clusters;
    let name = name.to_owned();
    let topic = source.metadata.topic(&name)?;
    let configs = source
        .retry(async || source.cluster.topic_configs(slice::from_ref(&name)).await?[&name].clone())
        .await?;
    let local = admin.describe_topics(vec![name.clone()]).await?.pop().unwrap_or_default();
    let target = ConfigTarget { resource: ConfigResource::Topic.into(), name: name.clone() };
    let local_configs = admin.describe_configs(vec![target]).await?.pop().unwrap_or_default();
    if let Some(error) = local.error.as_ref().or(local_configs.error.as_ref()) {
        return Err(resource_error(error));
    }
    let pair = TopicPair {
        name: &name,
        record: &record,
        overrides: overrides.of_topic(&name),
        source: topic,
        source_configs: configs,
        local_partitions: local.partitions.len(),
        local_configs: local_configs.entries.into_iter().map(|entry| (entry.name, entry.value)).collect(),
    };
    pair.compare(report);
    let mut delivered = Vec::new();
    if let Some(target) = pair.delivery_target().filter(|_| record.state() != MirrorState::Promoted) {
        if !clusters.mirrored_topics.contains(target) {
            report
                .schedules
                .entry(&name)
                .warnings
                .push(format!("schedule {name}: its target {target} is not mirrored"));
        }
        match schedules::read(clusters, Side::Source, &name).await {
            Ok(partitions) => delivered = partitions,
            Err(error) => report.schedules.add(&name, error.findings(&format!("schedule {name}"))),
        }
    }
    let cleanup = pair.cleanup();
    Ok(TopicPlan {
        name,
        record,
        partitions: topic.partitions.len().min(local.partitions.len()),
        cleanup,
        delivered,
    })
}
