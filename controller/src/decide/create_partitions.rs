//! Adds partitions to a topic. Existing records stay where their keys put them, as in Kafka.

use vltava_metadata::{PartitionImage, record};
use vltava_model::{ErrorCode, LeaderEpoch, PartitionIndex};
use vltava_proto::v1::{CreatePartitionsRequest, CreatePartitionsResponse};

use super::create_topics::{check_assignments, new_partition, placement, refuse_placement};
use super::topic_rules::TopicRules;
use super::{Decision, Refusal, View, mirror_rules, rack_rules};

/// Adds partitions.
///
/// # Errors
/// UNKNOWN_TOPIC_OR_PARTITION; INVALID_PARTITIONS when the total is not greater than the current count;
/// POLICY_VIOLATION beyond the limit of one request; INVALID_REPLICA_ASSIGNMENT, INVALID_REPLICATION_FACTOR,
/// BROKER_NOT_AVAILABLE from the placement.
pub fn decide(
    view: &View,
    request: &CreatePartitionsRequest,
) -> Result<Decision<CreatePartitionsResponse>, Refusal> {
    mirror_rules::check_growth(view, &request.topic)?;
    add(view, request, view.image.used_epochs().first_unused(&request.topic))
}

/// Adds partitions that start in `leader_epoch`, also to a mirrored topic.
pub(super) fn add(
    view: &View,
    request: &CreatePartitionsRequest,
    leader_epoch: LeaderEpoch,
) -> Result<Decision<CreatePartitionsResponse>, Refusal> {
    let topic =
        view.image.topic_named(&request.topic).ok_or_else(|| Refusal::unknown_topic(&request.topic))?;
    if topic.is_internal {
        return Err(Refusal::internal_topic(&topic.name));
    }
    let before = topic.partition_count();
    let added = request.total_count.checked_sub(before).filter(|added| *added > 0).ok_or_else(|| {
        let what = match request.total_count == before {
            true => format!("Topic already has {before} partition(s)."),
            false => format!(
                "The topic {} currently has {before} partition(s); {} would not be an increase.",
                topic.name, request.total_count
            ),
        };
        Refusal::new(ErrorCode::InvalidPartitions, what)
    })?;
    super::schema_topic_rules::check_growth(view, topic)?;
    let limit = view.settings.max_partitions_per_request;
    if added > limit {
        return Err(Refusal::new(
            ErrorCode::PolicyViolation,
            format!("a request can create at most {limit} partitions: add them in several steps"),
        ));
    }
    let rules = TopicRules::of(view, topic).elections();
    let factor = topic.replication_factor();
    let assignments = if request.assignments.is_empty() {
        let mut placement = placement(view, &mut view.random());
        placement.begin_topic(topic.partitions().map(|(_, partition)| &partition.replicas[..]));
        placement.prefer(rules.preferred_racks);
        placement.place(added, factor).map_err(refuse_placement)?
    } else {
        if u32::try_from(request.assignments.len()).ok() != Some(added) {
            let what = format!(
                "Attempted to add {added} additional partition(s), but only {} assignment(s) were specified.",
                request.assignments.len()
            );
            return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, what));
        }
        check_assignments(view, &request.assignments, Some(factor as usize))?
    };
    rack_rules::check_new_partitions(view, rules, &assignments, !request.assignments.is_empty())?;
    let racks = (!request.assignments.is_empty()).then(|| rack_rules::available_racks(view));
    let is_growing = topic.is_growing();
    let mut records = Vec::new();
    if !request.validate_only {
        for (index, replicas) in (before..).zip(&assignments) {
            let of = topic.topic_partition(PartitionIndex::new(index));
            let placed = new_partition(view, rules, replicas, racks.as_ref());
            records.push(record::partition(of, &PartitionImage { leader_epoch, is_growing, ..placed }));
        }
    }
    let mut decision = Decision { records, response: CreatePartitionsResponse::default() };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}
