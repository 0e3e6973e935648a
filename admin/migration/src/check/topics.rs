//! Assesses the source's topics: their names, configs and open transactions.

use std::collections::BTreeMap;

use vltava_kafka_client::{Configs, Error, Metadata, TopicPartition};
use vltava_mirror::Selection;
use vltava_mirror::configs::copied_configs;
use vltava_model::Offset;

use super::Severity::{Blocker, Note, Warning};
use super::{Report, TopicSummary};

/// Kafka's default `transaction.max.timeout.ms`. A coordinator would have aborted an older transaction.
const HANGING_AFTER_MS: i64 = 15 * 60 * 1000;
pub const OLD_FORMAT_REMEDY: &str = "Leave the topic out with --exclude, and move it with MirrorMaker.";
/// The copied configs that overrides can conflict with. Others, such as `deliver.to`, are valid only once the mirror
/// creates their topics.
const VALIDATED_CONFIGS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];

pub fn select(metadata: &Metadata, selection: &Selection, report: &mut Report) {
    for name in metadata.topics.keys().filter(|name| selection.matches_topic(name)) {
        let Some(topic) = report.require(metadata.topic(name)) else { continue };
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

pub fn check_configs(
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
    if let Some(detail) = crate::risky_override(topic, configs, overrides) {
        let remedy =
            "Limit the override to the topics that need it, with --config 'TOPIC:cleanup.policy=VALUE'.";
        report.add(Warning, "cleanup_overrides", detail, remedy);
    }
    if copy.is_kept_local {
        let remedy = "Compacted and scheduled topics cannot be tiered, so these stay on local disks.";
        report.add(Note, "not_tiered", topic, remedy);
    }
    for config in &copy.refused {
        let remedy = "Change the config at the source, or override it for that topic with --config 'TOPIC:NAME=VALUE'.";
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
        let remedy =
            "Vltava's defaults apply to these. Set those that you need with --config 'TOPIC:NAME=VALUE'.";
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
        let remedy = "Remote segments are copied too, but are not in the sizes. Provide the space, or use --config 'TOPIC:remote.storage.enable=true'.";
        report.add(Warning, "tiered_storage", topic, remedy);
    }
}

/// `last_write` is the time of the last record in the transaction that begins at `stable`; `None` if it has ended.
pub fn check_transaction(
    partition: &TopicPartition,
    stable: Offset,
    last_write: Result<Option<i64>, Error>,
    now_ms: i64,
    report: &mut Report,
) {
    let detail = format!("{partition} at offset {stable}");
    match last_write {
        Ok(None) => {}
        Ok(Some(time)) if now_ms.saturating_sub(time) > HANGING_AFTER_MS => {
            let remedy = "Nothing after this offset can be copied. Confirm with `kafka-transactions.sh find-hanging`, and abort it.";
            report.add(Blocker, "hanging_transactions", detail, remedy);
        }
        Ok(Some(_)) => report.add(
            Note,
            "open_transactions",
            detail,
            "A transaction is copied when it ends. No action is needed.",
        ),
        Err(error) => {
            let remedy = "Check again in 15 minutes. If the offset is the same, the transaction hangs, and blocks the copy.";
            report.add(Warning, "open_transactions", format!("{detail}, of unknown age: {error}"), remedy);
        }
    }
}
