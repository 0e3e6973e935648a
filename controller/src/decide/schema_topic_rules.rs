//! Refuses changes that would make the built-in schema registry lose schemas, and tells it when it may have lost some.

use vltava_metadata::{ConfigTarget, LeaderRecovery, PartitionImage, TopicImage, record};
use vltava_model::configs::table::{CLEANUP_POLICY, SCHEMA_REGISTRY_OWNER};
use vltava_model::schema_registry::TOPIC;
use vltava_model::{ErrorCode, TopicPartition};
use vltava_proto::v1::MetadataRecord;

use super::{Refusal, View};

/// `own` looks up the configs that the topic is to have. Compaction also rules out tiered storage, scheduled
/// delivery and the deletion of records.
pub(super) fn check_configs<'a>(topic: &str, own: impl Fn(&str) -> Option<&'a str>) -> Result<(), Refusal> {
    let is_owned = topic == TOPIC && own(SCHEMA_REGISTRY_OWNER.name()).is_some_and(|owner| !owner.is_empty());
    if !is_owned || own(CLEANUP_POLICY.name()) == Some("compact") {
        return Ok(());
    }
    let message = format!(
        "{TOPIC} stores the schema registry and must keep cleanup.policy=compact: retention would delete schemas"
    );
    Err(Refusal::new(ErrorCode::InvalidConfig, message))
}

pub(super) fn check_growth(view: &View, topic: &TopicImage) -> Result<(), Refusal> {
    if view.image.schema_registry_owner(topic).is_none() {
        return Ok(());
    }
    Err(needs_single_partition())
}

/// Without a registry listener, the name is not reserved.
pub(super) fn check_new_topic(view: &View, topic: &str, partitions: usize) -> Result<(), Refusal> {
    if topic != TOPIC || partitions <= 1 || !view.image.has_schema_registry() {
        return Ok(());
    }
    Err(needs_single_partition())
}

/// Changes the owner when a leader has recovered from an unclean election. The registry then takes its topic over again,
/// and skips the ids that the lost records may have had.
pub(super) fn mark_unclean_election(
    view: &View,
    partition: TopicPartition,
    after: &PartitionImage,
) -> Option<MetadataRecord> {
    let topic = view.image.topic(partition.topic)?;
    view.image.schema_registry_owner(topic)?;
    let has_recovered = topic.partition(partition.partition)?.leader_recovery == LeaderRecovery::Recovering
        && after.leader_recovery == LeaderRecovery::Recovered;
    let target = ConfigTarget::Topic(topic.name.clone());
    has_recovered.then(|| record::config(&target, SCHEMA_REGISTRY_OWNER.name(), Some("unclean-election")))
}

fn needs_single_partition() -> Refusal {
    let message = format!("{TOPIC} stores the schema registry, which needs a single partition");
    Refusal::new(ErrorCode::InvalidPartitions, message)
}
