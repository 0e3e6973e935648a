//! Restores a deleted topic: it gets a name again, and its configs. Its partitions keep their leaders and
//! in-sync replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_metadata::{Deletion, FormerName, PartitionImage, TopicImage, record};
use vltava_model::{ErrorCode, LeaderEpoch, TopicId};
use vltava_proto::v1::{MetadataRecord, UndeleteTopicRequest, UndeleteTopicResponse};

use super::create_topics::check_name;
use super::{Decision, Refusal, View, delivery_rules, mirror_rules, offset_after};

/// How many former names of a topic are recorded. They matter only to transactions that were open then.
const FORMER_NAMES_MAX: usize = 4;

/// Restores a topic.
///
/// # Errors
/// UNKNOWN_TOPIC_OR_PARTITION when no such topic is kept; TOPIC_ALREADY_EXISTS and INVALID_TOPIC_EXCEPTION
/// when it can't have the name.
pub fn decide(
    view: &View,
    request: &UndeleteTopicRequest,
) -> Result<Decision<UndeleteTopicResponse>, Refusal> {
    let name = if request.new_name.is_empty() { &request.name } else { &request.new_name };
    let response = |topic: &TopicImage, records: usize| UndeleteTopicResponse {
        name: name.clone(),
        topic_id: topic.id.to_wire(),
        partition_count: topic.partition_count(),
        leaderless_partitions: topic.leaderless_count(),
        metadata_offset: offset_after(view, records).get(),
    };
    // A retry of a request that had succeeded.
    if let Some(topic) =
        view.image.topic_named(name).filter(|topic| request.topic_id == topic.id.to_bytes()[..])
    {
        return Ok(Decision::unchanged(response(topic, 0)));
    }
    let found = find(view, &request.name, &request.topic_id)?;
    let (topic, deletion) = found[found.len() - 1];
    if view.image.topic_named(name).is_some() {
        let what = format!(
            "another topic is named {name} now: restore the deleted one under a free name with `vltava topics undelete {} --as NAME`, or \
             delete the other one and then choose with --id",
            topic.name
        );
        return Err(Refusal::new(ErrorCode::TopicAlreadyExists, what));
    }
    check_name(view, name)?;
    delivery_rules::check(view, name, |config| view.image.own_config(topic, config), &BTreeMap::new())?;
    let mut former_names = topic.former_names.clone();
    if *topic.name != **name {
        former_names.push(FormerName { name: topic.name.clone(), until_ms: deletion.time_ms });
    }
    let newest = &former_names[former_names.len().saturating_sub(FORMER_NAMES_MAX)..];
    let used = view.image.used_epochs();
    // Clients may remember the epochs of another topic that has had the name.
    let lowest = match used.deleted_at(name) == Some(deletion.offset) {
        true => LeaderEpoch::ZERO,
        false => used.first_unused(name),
    };
    let mut records = new_leader_epochs(topic, lowest);
    records.push(record::topic_state(topic.id, name, None, newest));
    records.extend(mirror_rules::after_undeletion(view, topic, name));
    Ok(Decision { response: response(topic, records.len()), records })
}

/// Fences requests from before the deletion. A producer has given them up when it learned of it, and one that
/// is still on its way would be appended after that producer's later records. No epoch stays below `lowest`.
pub(super) fn new_leader_epochs(topic: &TopicImage, lowest: LeaderEpoch) -> Vec<MetadataRecord> {
    // The others get a new epoch with their next leader.
    let due = topic
        .partitions()
        .filter(|(_, partition)| partition.leader.is_some() || partition.leader_epoch < lowest);
    let raise = |(index, before): (_, &Arc<PartitionImage>)| {
        let after = PartitionImage {
            leader_epoch: before.leader_epoch.next().max(lowest),
            partition_epoch: before.partition_epoch.next(),
            ..PartitionImage::clone(before)
        };
        record::partition(topic.topic_partition(index), &after)
    };
    due.map(raise).collect()
}

/// The deleted topics of a name, the oldest first, or the one among them with the id unless that is empty.
/// Never empty. Brokers authorise by the name, so an id alone finds nothing.
pub(super) fn find<'a>(
    view: &View<'a>,
    name: &str,
    id: &[u8],
) -> Result<Vec<(&'a Arc<TopicImage>, &'a Deletion)>, Refusal> {
    let malformed = || Refusal::new(ErrorCode::InvalidRequest, "a topic id must be 16 bytes");
    let id = (!id.is_empty()).then(|| TopicId::from_slice(id).ok_or_else(malformed)).transpose()?;
    let named = view.image.deleted_topics_named(name);
    let mut found: Vec<_> = named.filter(|(topic, _)| id.is_none_or(|id| id == topic.id)).collect();
    found.sort_by_key(|(_, deletion)| deletion.offset);
    if !found.is_empty() {
        return Ok(found);
    }
    let why = if view.cluster_config().deleted_topic_retention_ms == 0 {
        "deleted.topic.retention.ms is 0"
    } else {
        "see `vltava topics list --deleted`"
    };
    let with_id = id.map(|id| format!(" with id {id}")).unwrap_or_default();
    Err(Refusal::new(
        ErrorCode::UnknownTopicOrPartition,
        format!("no deleted topic {name}{with_id} is kept: {why}"),
    ))
}
