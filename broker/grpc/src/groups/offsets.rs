//! Resets and deletes committed offsets for administrators.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::JoinSet;
use vltava_broker_core::requests::item_results::{merge_in_order, remove_refused};
use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, authorise, target};
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::job::Turn;
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_broker_groups::groups::{GroupCoordinators, offset_changes, requests as groups};
use vltava_coordinator::share_partition::StoredState;
use vltava_coordinator::{Commit, CommitOffset, Coordinator, GroupId, GroupState, OffsetKey};
use vltava_metadata::TopicImage;
use vltava_model::{ErrorCode, NodeId, Offset, PartitionIndex, Refusal, TopicId, TopicPartition};
use vltava_proto::status;
use vltava_proto::v1::new_group_offset::To;
use vltava_proto::v1::offset_query::At;
use vltava_proto::v1::{
    AlterGroupOffsetsRequest, AlterGroupOffsetsResponse, AlteredGroupOffset, DeleteGroupOffsetsRequest,
    DeleteGroupOffsetsResponse, DeletedGroupOffset, NamedPartition, NewGroupOffset, OffsetQuery,
};

use super::{query_existing, saved_states, unknown};
use crate::offsets;

/// Commits offsets for an empty group that this broker coordinates: for all partitions or none.
pub async fn alter(
    groups: &Arc<GroupCoordinators>,
    caller: &Caller,
    request: AlterGroupOffsetsRequest,
) -> Result<AlterGroupOffsetsResponse, Refusal> {
    let state = &groups.state;
    let group = GroupId::from(request.group_id);
    authorise(caller, Operation::Read, &Resource::Group(group.as_str()))?;
    let saved = saved_states::decode_all(request.share_states)?;
    let ranges = log_ranges(state, caller, &request.partitions).await?;
    // This request may create the group.
    OFFSETS.ensure(state).await?;
    // The caller was authorised above.
    let id = group.clone();
    let validate_only = request.validate_only;
    let node = Caller::node();
    let altered = groups::ask(groups, &node, Operation::Read, &group, move |turn| {
        commit(turn, &id, request.partitions.into_iter().zip(ranges).collect(), saved, validate_only)
    });
    let partitions = altered.await??;
    if !validate_only {
        let changes: Vec<_> = partitions.iter().map(describe_change).collect();
        offset_changes::log(caller, "alter_group_offsets", &group, &changes);
    }
    Ok(AlterGroupOffsetsResponse { partitions })
}

fn describe_change(altered: &AlteredGroupOffset) -> String {
    let AlteredGroupOffset { topic, partition, before, offset, .. } = altered;
    offset_changes::describe_change(&format!("{topic}-{partition}"), *before, Some(*offset))
}

/// The range of a partition's log within which a reset may land.
#[derive(Clone, Copy, Debug, Default)]
struct LogRange {
    topic: TopicId,
    start: u64,
    end: u64,
    /// The offset of the first record at or after the requested timestamp.
    at_time: Option<u64>,
}

impl LogRange {
    /// The target offset, clamped to the log; `None` for a shift without a committed offset.
    fn offset(&self, to: Option<&To>, committed: Option<Offset>) -> Option<u64> {
        let target = match to {
            Some(To::Offset(offset)) => *offset,
            Some(To::Earliest(_)) => self.start,
            Some(To::Latest(_)) | None => self.end,
            Some(To::TimestampMs(_)) => self.at_time.unwrap_or(self.end),
            Some(To::ShiftBy(by)) => committed?.get().saturating_add_signed(*by),
        };
        Some(target.min(self.end).max(self.start))
    }
}

/// Asks the partitions' leaders: one range per partition, in order.
async fn log_ranges(
    state: &Arc<BrokerState>,
    caller: &Caller,
    resets: &[NewGroupOffset],
) -> Result<Vec<LogRange>, Refusal> {
    let image = state.image();
    let mut by_leader: BTreeMap<(NodeId, TopicId), (Arc<TopicImage>, Vec<usize>)> = BTreeMap::new();
    for (index, new) in resets.iter().enumerate() {
        let topic = target::topic(state, &image, caller, Operation::Read, TopicRef::named(&new.topic))?;
        let partition = image.partition(topic.topic_partition(PartitionIndex::new(new.partition)));
        let partition = partition.ok_or_else(|| {
            let message = format!("topic '{}' has no partition {}", new.topic, new.partition);
            state.not_found_error(&image, ErrorCode::UnknownTopicOrPartition, message)
        })?;
        let leader = partition.leader.ok_or_else(|| {
            let message = format!("{}-{} has no leader now", new.topic, new.partition);
            Refusal::new(ErrorCode::LeaderNotAvailable, message)
        })?;
        let of_leader = by_leader.entry((leader, topic.id)).or_insert_with(|| (topic.clone(), Vec::new()));
        of_leader.1.push(index);
    }
    let mut tasks = JoinSet::new();
    for ((leader, _), (topic, indexes)) in by_leader {
        let queries = indexes.iter().flat_map(|index| queries(&resets[*index])).collect();
        let state = state.clone();
        tasks.spawn(
            async move { (offsets::ask_leader(&state, leader, &topic, queries).await, topic, indexes) },
        );
    }
    let mut ranges = vec![LogRange::default(); resets.len()];
    while let Some(joined) = tasks.join_next().await {
        let (results, topic, indexes) =
            joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        let results = results?;
        for (at, index) in indexes.into_iter().enumerate() {
            // Empty if the leader returned too few results.
            let results =
                results.get(at * QUERIES_PER_PARTITION..(at + 1) * QUERIES_PER_PARTITION).unwrap_or_default();
            if let Some(error) = results.iter().find_map(|result| result.error.as_ref()) {
                return Err(Refusal::new(status::code_of(error), error.message.clone()));
            }
            let offset = |at: usize| results.get(at).and_then(|result| result.offset);
            let (Some(start), Some(end)) = (offset(0), offset(1)) else {
                let message =
                    format!("the leader of {}-{} returned no offsets", topic.name, resets[index].partition);
                return Err(Refusal::new(ErrorCode::LeaderNotAvailable, message));
            };
            ranges[index] = LogRange { topic: topic.id, start, end, at_time: offset(2) };
        }
    }
    Ok(ranges)
}

/// The offset queries for each partition.
const QUERIES_PER_PARTITION: usize = 3;

fn queries(new: &NewGroupOffset) -> [OffsetQuery; QUERIES_PER_PARTITION] {
    let time = match new.to {
        Some(To::TimestampMs(timestamp)) => At::TimestampMs(timestamp),
        _ => At::Latest(true),
    };
    [At::Earliest(true), At::Latest(true), time]
        .map(|at| OffsetQuery { partition: new.partition, at: Some(at) })
}

fn commit(
    turn: &mut Turn<'_>,
    group: &GroupId,
    resets: Vec<(NewGroupOffset, LogRange)>,
    mut saved: BTreeMap<TopicPartition, StoredState>,
    validate_only: bool,
) -> Result<Vec<AlteredGroupOffset>, Refusal> {
    if turn.groups.describe(group).is_some_and(|description| description.state != GroupState::Empty) {
        return Err(non_empty_group(turn.groups, group));
    }
    let mut altered = Vec::with_capacity(resets.len());
    let mut offsets = Vec::with_capacity(resets.len());
    let mut restored = Vec::new();
    for (NewGroupOffset { topic, partition, to }, range) in resets {
        let key = OffsetKey { topic: topic.as_str().into(), partition: PartitionIndex::new(partition) };
        let before = turn.groups.committed(group, &key);
        // An offset of an earlier topic of that name does not count.
        let before = before.filter(|before| before.topic_id.is_none_or(|id| id == range.topic));
        let id = TopicPartition::new(range.topic, key.partition);
        let shared = turn.groups.share_progress(group, id);
        let share_state =
            shared.map(|progress| saved_states::encode(id, &progress.records)).unwrap_or_default();
        let before = before.map(|before| before.offset).or(shared.map(|progress| progress.records.start()));
        let offset = range.offset(to.as_ref(), before).ok_or_else(|| {
            let message = format!("group '{group}' has no committed offset for {topic}-{partition} to shift");
            Refusal::new(ErrorCode::InvalidRequest, message)
        })?;
        let is_applicable =
            |state: &StoredState| state.start().get() == offset && state.end.get() <= range.end;
        restored.extend(saved.remove(&id).filter(is_applicable).map(|state| (id, state)));
        offsets.push(CommitOffset {
            key,
            topic_id: Some(range.topic),
            offset: Some(Offset::new(offset)),
            leader_epoch: None,
            metadata: "".into(),
        });
        altered.push(AlteredGroupOffset {
            topic,
            partition,
            before: before.map(Offset::get),
            offset,
            share_state,
        });
    }
    if validate_only {
        return Ok(altered);
    }
    if turn.groups.is_share_group(group) {
        let start =
            |new: CommitOffset| Some((TopicPartition::new(new.topic_id?, new.key.partition), new.offset?));
        let starts: Vec<_> = offsets.into_iter().filter_map(start).collect();
        turn.groups.reset_share_offsets(&mut turn.context, group, &starts, turn.output)?;
        turn.groups.restore_share_group(&mut turn.context, group, restored, Vec::new(), turn.output)?;
    } else {
        let commit = Commit { member: None, instance: None, generation: None, retention: None, offsets };
        let committed = turn.groups.commit(&mut turn.context, group, commit, turn.output);
        let refused = |code| Refusal::new(code, format!("offsets of group '{group}' can't be committed"));
        committed.and_then(|results| results.into_iter().collect::<Result<(), _>>()).map_err(refused)?;
    }
    Ok(altered)
}

/// The error for a change to a group with members, which would overwrite or miss it.
pub fn non_empty_group(groups: &Coordinator, group: &GroupId) -> Refusal {
    let members = groups.describe(group).map(|description| description.members).unwrap_or_default();
    let who = match members.as_slice() {
        [] => "members that are joining it".to_owned(),
        [one] => format!("a member: client '{}' at {}", one.client_id, one.client_host),
        [first, ..] => {
            let count = members.len();
            format!("{count} members, such as client '{}' at {}", first.client_id, first.client_host)
        }
    };
    let message =
        format!("group '{group}' has {who}; stop its members first, and wait for their sessions to end");
    Refusal::new(ErrorCode::NonEmptyGroup, message)
}

/// Deletes offsets of a group that this broker coordinates; each succeeds or fails independently.
pub async fn delete(
    groups: &Arc<GroupCoordinators>,
    caller: &Caller,
    mut request: DeleteGroupOffsetsRequest,
) -> Result<DeleteGroupOffsetsResponse, Refusal> {
    let group = GroupId::from(request.group_id);
    let refused = remove_refused(&mut request.partitions, |partition| {
        let refusal = authorise(caller, Operation::Read, &Resource::Topic(&partition.topic)).err()?;
        Some(DeletedGroupOffset { partition: Some(partition.clone()), error: Some(refusal.into()) })
    });
    let keys = request.partitions.iter().map(offset_key).collect();
    let id = group.clone();
    let deleted = query_existing(groups, caller, Operation::Delete, &group, move |turn| {
        turn.groups.delete_offsets(&id, keys, turn.output).map_err(|code| match code {
            ErrorCode::NonEmptyGroup => non_empty_group(turn.groups, &id),
            ErrorCode::GroupIdNotFound => unknown(&id),
            code => Refusal::new(code, format!("offsets of group '{id}' can't be deleted")),
        })
    });
    let partitions = request.partitions.into_iter().zip(deleted.await??).map(|(partition, deleted)| {
        let error = deleted.err().map(|code| {
            let message = format!("members of group '{group}' read topic '{}'", partition.topic);
            status::detail(code, message)
        });
        DeletedGroupOffset { partition: Some(partition), error }
    });
    let partitions: Vec<_> = partitions.collect();
    let deleted = partitions.iter().filter(|deleted| deleted.error.is_none());
    let deleted = deleted.filter_map(|deleted| deleted.partition.as_ref());
    let changes: Vec<_> = deleted.map(describe_deletion).collect();
    offset_changes::log(caller, "delete_group_offsets", &group, &changes);
    Ok(DeleteGroupOffsetsResponse { partitions: merge_in_order(refused, partitions) })
}

fn describe_deletion(of: &NamedPartition) -> String {
    format!("offset of {}-{} deleted", of.topic, of.partition)
}

fn offset_key(partition: &NamedPartition) -> OffsetKey {
    OffsetKey { topic: partition.topic.as_str().into(), partition: PartitionIndex::new(partition.partition) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_offsets_lie_within_the_log() {
        let range = LogRange { topic: TopicId::new(1), start: 10, end: 30, at_time: Some(17) };
        let offset = |to: Option<&To>, committed: Option<u64>| range.offset(to, committed.map(Offset::new));
        assert_eq!(offset(None, None), Some(30));
        for (to, expected) in [
            (To::Earliest(true), 10),
            (To::Latest(true), 30),
            (To::Offset(12), 12),
            (To::Offset(3), 10),
            (To::Offset(u64::MAX), 30),
            (To::TimestampMs(5), 17),
            (To::ShiftBy(4), 24),
            (To::ShiftBy(-4), 16),
            (To::ShiftBy(i64::MIN), 10),
            (To::ShiftBy(i64::MAX), 30),
        ] {
            assert_eq!(offset(Some(&to), Some(20)), Some(expected), "{to:?}");
        }
        assert_eq!(offset(Some(&To::ShiftBy(1)), None), None);
        let later = LogRange { at_time: None, ..range };
        assert_eq!(later.offset(Some(&To::TimestampMs(5)), None), Some(30), "no record is that late");
    }
}
