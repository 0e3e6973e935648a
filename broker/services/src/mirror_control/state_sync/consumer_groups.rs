//! Copies the committed offsets of consumer groups, and decides which groups can move.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;
use vltava_broker_core::requests::{Caller, Operation};
use vltava_coordinator::{GroupId, OffsetAndMetadata, OffsetKey};
use vltava_kafka_client::{CommittedOffset, Group, TopicPartition as SourcePartition};
use vltava_model::{Offset, PartitionIndex, Refusal};
use vltava_proto::v1::{MirrorGroupState as State, MirrorProblem, MirrorProblemKind};

use super::{CONCURRENT_REQUESTS, LogEnds, Outcome, Round, RoundKind, Verdict, check_current, group_error};
use crate::groups::requests;
use crate::mirror_control::memory::LastCommit;
use crate::mirror_control::source::source_partition;
use crate::mirror_control::view::blocked;

/// A consumer that assigns its own partitions is not a member, so only its commits show that it runs. Clients commit
/// every five seconds by default.
const QUIET_PERIOD: Duration = Duration::from_secs(6);
/// The offsets that have been read are stored once there are this many, which bounds their memory.
const OFFSETS_PER_STEP: usize = 50_000;

type Offsets = BTreeMap<SourcePartition, CommittedOffset>;

struct SourceGroup<'a> {
    group: &'a Group,
    offsets: Offsets,
    is_quiet: bool,
}

/// The partitions in which a group has moved here, each with its local offset if it has one.
type MovedOffsets = BTreeMap<SourcePartition, Option<Offset>>;

pub(super) async fn copy(round: &Round<'_>, groups: &[Group], outcome: &mut Outcome) -> Result<(), Refusal> {
    let mut step = Vec::new();
    for groups in groups.chunks(CONCURRENT_REQUESTS) {
        let reads: Vec<_> = groups.iter().map(|group| read(round, group)).collect();
        let results = join_all(reads).await;
        for (group, result) in groups.iter().zip(results) {
            match result {
                Ok(offsets) if is_relevant(round, &offsets) => {
                    step.push(SourceGroup { group, is_quiet: is_quiet(round, group, &offsets), offsets });
                }
                Ok(_) => {}
                Err(refusal) => round.report(outcome, group, Err(refusal)),
            }
        }
        if step.iter().map(|it| it.offsets.len()).sum::<usize>() >= OFFSETS_PER_STEP {
            store_all(round, &std::mem::take(&mut step), outcome).await?;
        }
    }
    store_all(round, &step, outcome).await
}

fn is_relevant(round: &Round<'_>, offsets: &Offsets) -> bool {
    offsets.keys().any(|key| match round.kind {
        RoundKind::Periodic => round.awaits(&key.topic),
        RoundKind::Final => round.topics.contains_key(&key.topic),
    })
}

async fn read(round: &Round<'_>, group: &Group) -> Result<Offsets, Refusal> {
    if group.has_members {
        // A running transactional application nearly always has unstable offsets.
        let offsets = round.source.group_offsets(group, false).await.map_err(group_error)?;
        if round.kind == RoundKind::Periodic || !is_relevant(round, &offsets) {
            return Ok(offsets);
        }
    }
    round.source.group_offsets(group, true).await.map_err(group_error)
}

fn is_quiet(round: &Round<'_>, group: &Group, offsets: &Offsets) -> bool {
    let mut hasher = DefaultHasher::new();
    for (key, committed) in offsets {
        (key, committed.offset.get()).hash(&mut hasher);
    }
    let offsets_hash = hasher.finish();
    let mut contents = round.memory.contents();
    if let Some(last) = contents.last_commits.get(&group.id).filter(|last| last.offsets_hash == offsets_hash)
    {
        return last.seen_at.elapsed() >= QUIET_PERIOD;
    }
    contents.last_commits.insert(group.id.clone(), LastCommit { offsets_hash, seen_at: Instant::now() });
    false
}

async fn store_all(
    round: &Round<'_>,
    groups: &[SourceGroup<'_>],
    outcome: &mut Outcome,
) -> Result<(), Refusal> {
    if groups.is_empty() {
        return Ok(());
    }
    let topics: BTreeSet<_> =
        groups.iter().flat_map(|it| it.offsets.keys()).map(|key| key.topic.clone()).collect();
    let ends = round.read_ends(topics).await?;
    for groups in groups.chunks(CONCURRENT_REQUESTS) {
        let writes: Vec<_> = groups.iter().map(|group| store(round, group, &ends)).collect();
        let results = join_all(writes).await;
        for (source, result) in groups.iter().zip(results) {
            if let Ok(moved) = &result {
                outcome.problems.extend(divergence_warnings(round, source, moved, &ends));
            }
            round.report(outcome, source.group, result.map(|moved| judge(round, source, &moved, &ends)));
        }
    }
    Ok(())
}

async fn store(round: &Round<'_>, source: &SourceGroup<'_>, ends: &LogEnds) -> Result<MovedOffsets, Refusal> {
    let state = round.control.state.clone();
    let mut offsets = Vec::new();
    let mut topics = BTreeMap::new();
    for (partition, committed) in &source.offsets {
        let Some(topic) = round.topics.get(&partition.topic) else { continue };
        let Some(end) = ends.local.get(partition) else {
            if round.kind == RoundKind::Final
                && partition.partition.cast_unsigned() < topic.image.partition_count()
            {
                return Err(blocked(format!("{partition} has no leader")));
            }
            continue;
        };
        let index = PartitionIndex::new(partition.partition.cast_unsigned());
        let value = OffsetAndMetadata {
            // After a failover, other records get the offsets beyond the local end.
            offset: committed.offset.min(*end),
            leader_epoch: None,
            metadata: committed.metadata.as_str().into(),
            at_ms: state.clock.now_ms(),
            expires_ms: None,
            topic_id: Some(topic.image.id),
            is_mirrored: true,
        };
        offsets.push((OffsetKey { topic: topic.image.name.clone(), partition: index }, value));
        topics.insert(topic.image.id, topic.clone());
    }
    let id = GroupId::from(source.group.id.as_str());
    let group = id.clone();
    requests::ask_any(&round.control.groups, &Caller::node(), Operation::Read, &id, move |turn| {
        check_current(&state, &topics)?;
        let stored = turn.groups.mirror_offsets(&group, offsets, turn.output)?;
        let mut moved = MovedOffsets::new();
        if !stored.moved.is_empty() {
            let local: BTreeMap<_, _> = turn.groups.all_committed(&group).collect();
            for key in &stored.moved {
                moved.insert(
                    source_partition(&key.topic, key.partition.get()),
                    local.get(key).map(|it| it.offset),
                );
            }
        }
        Ok::<_, Refusal>(moved)
    })
    .await?
}

/// One stray consumer on a standby ends the copy of its group's offsets, while the group goes on at the source. Returns
/// a warning for each topic in which the source is ahead.
fn divergence_warnings(
    round: &Round<'_>,
    source: &SourceGroup<'_>,
    moved: &MovedOffsets,
    ends: &LogEnds,
) -> Vec<MirrorProblem> {
    let mut topics = BTreeSet::new();
    for (partition, local) in moved {
        if let Some(committed) = source.offsets.get(partition)
            && let Some(end) = ends.local.get(partition)
            && local.unwrap_or(Offset::ZERO) < committed.offset.min(*end)
        {
            topics.insert(partition.topic.as_str());
        }
    }
    let id = &source.group.id;
    let warnings = topics.into_iter().map(|topic| {
        let cause = format!(
            "group {id} is further ahead at the source, but its offsets are not copied because it has also consumed \
             here: stop it here and run `vltava groups delete-offsets`, or keep its offsets with `vltava mirror alter \
             --exclude-groups`"
        );
        MirrorProblem { group_id: id.clone(), ..round.view.problem(MirrorProblemKind::Warning, topic, cause) }
    });
    warnings.collect()
}

fn judge(round: &Round<'_>, source: &SourceGroup<'_>, moved: &MovedOffsets, ends: &LogEnds) -> Verdict {
    if !moved.is_empty() {
        let reason = if source.group.has_members { "it also has members at the source" } else { "" };
        return Verdict::new(State::Moved, reason);
    }
    if source.group.has_members {
        return Verdict::new(State::Active, "it has members at the source");
    }
    let mut has_other_topics = false;
    for (partition, committed) in &source.offsets {
        if !round.awaits(&partition.topic) {
            has_other_topics = true;
        } else if !ends.source.is_absent(&partition.topic) {
            if !round.topics.contains_key(&partition.topic) {
                return Verdict::new(State::Behind, "one of its topics is not following the source");
            }
            // Kafka accepts commits beyond the end of the log.
            let needed = ends.source.get(partition).map_or(committed.offset, |end| end.min(committed.offset));
            if ends.local.get(partition).is_none_or(|end| *end < needed) {
                return Verdict::new(State::Behind, "it has consumed records that are not copied yet");
            }
        }
    }
    if !source.is_quiet {
        let seconds = QUIET_PERIOD.as_secs();
        return Verdict::new(State::Active, format!("its offsets must stay unchanged for {seconds} s"));
    }
    let note =
        if has_other_topics { "its offsets in promoted or unselected topics are not copied" } else { "" };
    Verdict::new(State::Ready, note)
}
