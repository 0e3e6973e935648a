//! Compares a topic's identity, partition count and configs, and decides how its records are compared.

use std::slice;

use vltava_mirror::configs::copied_configs;
use vltava_proto::v1::{ConfigResource, ConfigTarget, MirrorRecord, MirrorState, MirroredTopicRecord};

use super::comparison::Cleanup;
use super::reader::Clusters;
use super::report::Report;
use crate::client::resource_error;
use crate::exit::CliResult;

pub struct TopicPlan {
    pub name: String,
    pub record: MirroredTopicRecord,
    /// How many partitions both sides have.
    pub partitions: usize,
    pub cleanup: Cleanup,
}

pub async fn compare(
    clusters: &Clusters,
    mirror: &MirrorRecord,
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
    let source_value = |name: &str| configs.get(name).map(|config| config.value.as_str());
    let local_value = |name: &str| {
        local_configs.entries.iter().find(|entry| entry.name == name).map(|entry| entry.value.as_str())
    };

    let differences = &mut report.topic(&name).differences;
    if !record.source_topic_id.is_empty()
        && topic.id.is_some_and(|id| id.to_bytes()[..] != record.source_topic_id[..])
    {
        differences.push(format!("{name}: the source's topic was re-created"));
    }
    let is_promoted = record.state() == MirrorState::Promoted;
    let counts = [topic.partitions.len(), local.partitions.len()];
    if counts[0] > counts[1] || (counts[0] < counts[1] && !is_promoted) {
        differences
            .push(format!("{name}: the source has {} partitions, and the mirror {}", counts[0], counts[1]));
    }
    if !is_promoted {
        let overrides =
            mirror.configs.iter().map(|config| (config.name.clone(), config.value.clone())).collect();
        let expected = copied_configs(source_value, &overrides);
        for (config, value) in &expected.values {
            let found = local_value(config).unwrap_or("not set");
            if found != value {
                differences.push(format!("{name}: {config} is {found} instead of {value}"));
            }
        }
        let stale = expected.unset.iter().filter(|config| local_value(config) != source_value(config));
        differences.extend(stale.map(|config| format!("{name}: {config} is set only in the mirror")));
        report.notes.extend(
            expected
                .refused
                .iter()
                .map(|config| format!("{name}: {} is not copied: {}", config.name, config.reason)),
        );
    }
    for missed in &record.missed {
        let last = missed.end.saturating_sub(1);
        report.notes.push(format!(
            "{name}-{}: the source deleted offsets {} to {last} before they were copied",
            missed.partition, missed.start
        ));
    }

    let policies = [source_value("cleanup.policy"), local_value("cleanup.policy")];
    let cleanup = if source_value("deliver.to").is_some_and(|target| !target.is_empty()) {
        report
            .notes
            .push(format!("{name} drops delivered records, so only those on both sides are compared"));
        Cleanup::Delivery
    } else if policies.iter().flatten().any(|policy| policy.contains("compact")) {
        Cleanup::Compaction
    } else {
        Cleanup::None
    };
    Ok(TopicPlan { name, record, partitions: counts[0].min(counts[1]), cleanup })
}
