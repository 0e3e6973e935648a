//! Copies the committed offsets of consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use futures_util::future::join_all;
use tokio::time::Instant;
use vltava_broker_core::requests::{Caller, Operation};
use vltava_broker_groups::groups::requests;
use vltava_coordinator::{GroupId, MovedOffset, OffsetAndMetadata, OffsetKey, SourceOffset};
use vltava_kafka_client::{CommittedOffset, Group, TopicPartition as SourcePartition};
use vltava_mirror::consumer_groups::{GroupComparison, PartitionComparison, QUIET_PERIOD};
use vltava_model::{ErrorCode, PartitionIndex, Refusal};
use vltava_proto::v1::{MirrorProblem, MirrorProblemKind};

use super::{CONCURRENT_REQUESTS, LogEnds, Outcome, Round, RoundKind, check_current, group_error};
use crate::mirror_control::memory::LastCommit;
use crate::mirror_control::source::source_partition;
use crate::mirror_control::view::blocked;

/// The offsets that have been read are stored once there are this many, which bounds their memory.
const OFFSETS_PER_STEP: usize = 50_000;

type Offsets = BTreeMap<SourcePartition, CommittedOffset>;

struct SourceGroup<'a> {
    group: &'a Group,
    offsets: Offsets,
    is_quiet: bool,
}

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
    match round.source.group_offsets(group, true).await {
        // A transactional application that assigns its own partitions has unstable offsets but no members. Its committed offsets
        // are copied, but it is not quiet.
        Err(error)
            if round.kind == RoundKind::Periodic && error.code() == Some(ErrorCode::UnstableOffsetCommit) =>
        {
            round.memory.contents().last_commits.remove(&group.id);
            round.source.group_offsets(group, false).await.map_err(group_error)
        }
        result => result.map_err(group_error),
    }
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
            let result = result.map(|moved| compare(round, source, moved, &ends));
            let id = &source.group.id;
            for (topic, divergence) in result.iter().flat_map(GroupComparison::divergences) {
                // A planned cutover recognizes a divergence as a warning with both a topic and a group.
                let problem = round.view.problem(MirrorProblemKind::Warning, topic, divergence.explain(id));
                outcome.problems.push(MirrorProblem { group_id: id.clone(), ..problem });
            }
            round.report(outcome, source.group, result.map(|comparison| comparison.verdict()));
        }
    }
    Ok(())
}

async fn store(
    round: &Round<'_>,
    source: &SourceGroup<'_>,
    ends: &LogEnds,
) -> Result<Vec<MovedOffset>, Refusal> {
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
            source: Some(SourceOffset { offset: committed.offset, is_assumed: false }),
        };
        offsets.push((OffsetKey { topic: topic.image.name.clone(), partition: index }, value));
        topics.insert(topic.image.id, topic.clone());
    }
    let id = GroupId::from(source.group.id.as_str());
    let group = id.clone();
    requests::ask_any(&round.control.groups, &Caller::node(), Operation::Read, &id, move |turn| {
        check_current(&state, &topics)?;
        turn.groups.mirror_offsets(&group, offsets, turn.output)
    })
    .await?
}

fn compare(
    round: &Round<'_>,
    source: &SourceGroup<'_>,
    moved: Vec<MovedOffset>,
    ends: &LogEnds,
) -> GroupComparison {
    let mut moved: BTreeMap<_, _> =
        moved.into_iter().map(|it| (source_partition(&it.key.topic, it.key.partition.get()), it)).collect();
    let mut comparison = GroupComparison {
        has_source_members: source.group.has_members,
        is_quiet: source.is_quiet,
        has_other_topics: false,
        partitions: Vec::new(),
    };
    for (partition, committed) in &source.offsets {
        if !round.awaits(&partition.topic) {
            comparison.has_other_topics = true;
        } else if !ends.source.is_absent(&partition.topic) {
            comparison.partitions.push(PartitionComparison {
                source_offset: committed.offset,
                source_end: ends.source.get(partition),
                local_end: ends.local.get(partition).copied(),
                is_following: round.topics.contains_key(&partition.topic),
                moved: moved.remove(partition),
            });
        }
    }
    comparison
}
