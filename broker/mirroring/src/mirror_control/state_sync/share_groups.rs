//! Copies share groups: from Kafka their configs and start offsets; from Vltava also finished records, delivery counts,
//! and the dead letters that are done.

use std::collections::{BTreeMap, BTreeSet};

use vltava_broker_core::configs;
use vltava_broker_core::requests::{Caller, Operation};
use vltava_broker_groups::groups::requests;
use vltava_broker_groups::groups::share_records::{records_from_proto, records_to_proto};
use vltava_coordinator::GroupId;
use vltava_coordinator::share_partition::StoredState;
use vltava_kafka_client::{Group, Reservation};
use vltava_mirror::queues::{safe_done, safe_state};
use vltava_model::{Offset, OffsetRanges, PartitionIndex, Refusal, TopicId, TopicPartition};
use vltava_proto::v1::mirror_export_request::Subject;
use vltava_proto::v1::{GroupPosition, MirrorGroupState as State};

use super::{LogEnds, Outcome, Round, RoundKind, Verdict, check_current, group_configs, group_error};
use crate::mirror_control::export_limits::share_group_bytes;
use crate::mirror_control::source::{self, source_partition};
use crate::mirror_control::view::{LocalTopic, blocked, id_bytes};

const GROUPS_PER_STEP: usize = 16;

struct SourceGroup<'a> {
    group: &'a Group,
    /// With local topic ids.
    positions: Vec<GroupPosition>,
    /// The logs that have its jobs, its dead letters and its redriven records.
    topics: BTreeSet<String>,
    /// Empty if it has none.
    dead_letter_topic: String,
    /// Without its configs, the group's dead letters may be anywhere.
    config_error: Option<Refusal>,
    _memory: Option<Reservation>,
}

/// A group's positions in the round's partitions.
#[derive(Default)]
struct Progress {
    jobs: BTreeMap<TopicPartition, StoredState>,
    done_dead_letters: BTreeMap<TopicPartition, OffsetRanges>,
}

pub(super) async fn copy(round: &Round<'_>, groups: &[Group], outcome: &mut Outcome) -> Result<(), Refusal> {
    for groups in groups.chunks(GROUPS_PER_STEP) {
        let mut step = Vec::new();
        for group in groups {
            match read(round, group).await {
                Ok(source) => step.extend(source),
                Err(refusal) => {
                    round.report(outcome, group, Err(refusal));
                    report_stored_topics(round, group, outcome).await?;
                }
            }
        }
        if step.is_empty() {
            continue;
        }
        let topics = step.iter().flat_map(|source| source.topics.clone()).collect();
        let ends = round.read_ends(topics).await?;
        for source in step {
            let group = source.group;
            let dead_letter_topic = source.dead_letter_topic.clone();
            let queue_topics = source.topics.iter().filter(|it| **it != dead_letter_topic).cloned().collect();
            let result = store_when_copied(round, source, &ends).await;
            round.report(outcome, group, result);
            if let Some(status) = outcome.groups.last_mut() {
                status.queue_topics = queue_topics;
                status.dead_letter_topic = dead_letter_topic;
            }
        }
    }
    Ok(())
}

/// The topics of a group that can't be read now must still keep the records whose results are not copied.
async fn report_stored_topics(
    round: &Round<'_>,
    group: &Group,
    outcome: &mut Outcome,
) -> Result<(), Refusal> {
    let image = &round.view.image;
    let id = GroupId::from(group.id.as_str());
    let own = id.clone();
    let topics =
        requests::ask_any(&round.control.groups, &Caller::node(), Operation::Describe, &id, move |turn| {
            BTreeSet::from_iter(turn.groups.all_share_progress(&own).map(|(partition, _)| partition.topic))
        })
        .await?;
    if let Some(status) = outcome.groups.last_mut() {
        status.queue_topics =
            topics.into_iter().filter_map(|id| Some(image.topic(id)?.name.to_string())).collect();
        status.dead_letter_topic = local_dead_letter_topic(round, group);
    }
    Ok(())
}

fn local_dead_letter_topic(round: &Round<'_>, group: &Group) -> String {
    let config = configs::share_group(&round.view.image, &round.control.state.options, &group.id);
    config.dead_letter_topic.as_deref().unwrap_or_default().to_owned()
}

/// Also copies the group's configs. Returns `None` if it reads none of the round's topics.
async fn read<'a>(round: &Round<'_>, group: &'a Group) -> Result<Option<SourceGroup<'a>>, Refusal> {
    let mut source = SourceGroup {
        group,
        positions: Vec::new(),
        topics: BTreeSet::new(),
        dead_letter_topic: local_dead_letter_topic(round, group),
        config_error: None,
        _memory: None,
    };
    let subject = Subject::ShareGroup(group.id.clone());
    if let Some(export) = source::export(&round.source, Some(&group.coordinator), Some(subject)).await? {
        let by_source_id: BTreeMap<_, _> =
            round.view.topics.values().filter_map(|it| Some((it.record.source_topic_id?, it))).collect();
        source._memory = Some(export.memory);
        for position in export.contents.share_group.unwrap_or_default().positions {
            if let Some(topic) = TopicId::from_slice(&position.topic_id).and_then(|id| by_source_id.get(&id))
            {
                source.add(round, topic, position);
            }
        }
    } else {
        for (partition, start) in round.source.group_offsets(group, false).await.map_err(group_error)? {
            if let Some(topic) = round.view.topics.get(partition.topic.as_str()) {
                let records = Some(records_to_proto(&StoredState::at(start.offset)));
                let partition = partition.partition.cast_unsigned();
                source.add(round, topic, GroupPosition { partition, records, ..GroupPosition::default() });
            }
        }
    }
    if source.positions.is_empty() {
        return Ok(None);
    }
    source.config_error = match group_configs::read(round, group).await {
        Ok(configs) => {
            configs.dead_letter_topic().unwrap_or_default().clone_into(&mut source.dead_letter_topic);
            group_configs::store(round, &group.id, &configs).await.err()
        }
        Err(refusal) => Some(refusal),
    };
    if !source.dead_letter_topic.is_empty() {
        source.topics.insert(source.dead_letter_topic.clone());
    }
    Ok(Some(source))
}

impl SourceGroup<'_> {
    fn add(&mut self, round: &Round<'_>, topic: &LocalTopic, position: GroupPosition) {
        self.topics.insert(topic.name().to_owned());
        if round.topics.contains_key(topic.name()) {
            self.positions.push(GroupPosition { topic_id: id_bytes(topic.image.id), ..position });
        }
    }
}

/// Finished jobs wait only for the dead-letter topic, so that a lagging partition does not hold up the others. Dead
/// letters that are done wait for the group's other topics too, which have the redriven records.
async fn store_when_copied(
    round: &Round<'_>,
    source: SourceGroup<'_>,
    ends: &LogEnds,
) -> Result<Verdict, Refusal> {
    let group = source.group;
    let current = Progress::parse(round, source.positions.clone())?;
    let dead_letters = source.topics.iter().filter(|it| **it == source.dead_letter_topic).cloned().collect();
    let [jobs, done] = {
        let mut contents = round.memory.contents();
        let queue = contents.share_groups.entry(group.id.clone()).or_default();
        [(&mut queue.jobs, &dead_letters), (&mut queue.done_dead_letters, &source.topics)].map(
            |(deferred, results)| {
                let required = round.required_ends(results, ends).filter(|_| source.config_error.is_none());
                let release = deferred.offer(source.positions.clone(), required, &ends.local);
                deferred.charge(|state| round.control.memories.reserve_deferred(share_group_bytes(state)?));
                release
            },
        )
    };
    let confirmed = Progress {
        jobs: Progress::parse(round, jobs.state.unwrap_or_default())?.jobs,
        done_dead_letters: Progress::parse(round, done.state.unwrap_or_default())?.done_dead_letters,
    };
    store(round, &group.id, current, confirmed, ends).await?;
    if let Some(refusal) = source.config_error {
        return Err(refusal);
    }
    let waiting = "its latest state waits for records that are not copied yet";
    if round.kind == RoundKind::Final && !done.is_latest {
        return Err(blocked(waiting));
    }
    Ok(match (group.has_members, done.is_latest) {
        (true, _) => Verdict::new(State::Active, "it has members at the source"),
        (false, false) => Verdict::new(State::Behind, waiting),
        (false, true) => {
            Verdict::new(State::Behind, "a share group can consume here only after the promotion")
        }
    })
}

fn topic_of<'a>(round: &'a Round<'_>, id: TopicId) -> Option<&'a LocalTopic> {
    round.topics.get(&*round.view.image.topic(id)?.name)
}

impl Progress {
    fn parse(round: &Round<'_>, positions: Vec<GroupPosition>) -> Result<Self, Refusal> {
        let malformed = || blocked("its state at the source is malformed");
        let mut progress = Self::default();
        for position in positions {
            let topic = TopicId::from_slice(&position.topic_id).and_then(|id| topic_of(round, id));
            let Some(topic) = topic.filter(|topic| position.partition < topic.image.partition_count()) else {
                continue;
            };
            let partition = topic.image.topic_partition(PartitionIndex::new(position.partition));
            if let Some(records) = position.records.map(records_from_proto) {
                if records.end >= Offset::MAX || records.check().is_err() {
                    return Err(malformed());
                }
                progress.jobs.insert(partition, records);
            }
            if !position.done_dead_letters.is_empty() {
                let done = OffsetRanges::from_distances(&position.done_dead_letters).ok_or_else(malformed)?;
                progress.done_dead_letters.insert(partition, done);
            }
        }
        Ok(progress)
    }
}

/// `confirmed` is the progress whose results have just arrived. Elsewhere, the stored progress is the newest such one.
async fn store(
    round: &Round<'_>,
    group: &str,
    mut current: Progress,
    mut confirmed: Progress,
    ends: &LogEnds,
) -> Result<(), Refusal> {
    let local_ends = current.jobs.keys().filter_map(|it| {
        let partition = source_partition(topic_of(round, it.topic)?.name(), it.partition.get());
        Some((*it, *ends.local.get(&partition)?))
    });
    let local_ends: BTreeMap<_, _> = local_ends.collect();
    confirmed.jobs.retain(|partition, _| local_ends.contains_key(partition));
    let mut topics: BTreeMap<_, _> =
        round.topics.values().map(|topic| (topic.image.id, topic.clone())).collect();
    let state = round.control.state.clone();
    let id = GroupId::from(group);
    let group = id.clone();
    requests::ask(&round.control.groups, &Caller::node(), Operation::Read, &id, move |turn| {
        // The source omits partitions in which nothing is done. A former primary may have redriven dead letters there,
        // into records that the failover has lost.
        for (partition, _) in turn.groups.done_dead_letters(&group) {
            if topics.contains_key(&partition.topic) {
                current.done_dead_letters.entry(partition).or_default();
            }
        }
        let partitions = current.jobs.keys().chain(current.done_dead_letters.keys());
        let written = BTreeSet::from_iter(partitions.map(|partition| partition.topic));
        topics.retain(|id, _| written.contains(id));
        // After a failover, the partitions' leaders own these states.
        check_current(&state, &topics)?;
        let mut states = Vec::new();
        for (partition, source) in current.jobs {
            let stored = turn.groups.share_progress(&group, partition);
            let newest = confirmed.jobs.remove(&partition).or_else(|| stored.map(|it| it.records.clone()));
            let safe = safe_state(newest, &source, local_ends.get(&partition).copied());
            // A state with an epoch would be reported as one that the source lacks.
            if stored.is_none_or(|it| it.records != safe || it.leader_epoch.is_some()) {
                states.push((partition, safe));
            }
        }
        let mut done = Vec::new();
        for (partition, source) in current.done_dead_letters {
            // The group does not exist before its first copy.
            let stored = turn.groups.dead_letter_state(&group, partition).unwrap_or_default();
            let safe =
                safe_done(confirmed.done_dead_letters.get(&partition).unwrap_or(&stored.done), &source);
            if stored.done != safe || stored.step.is_some() {
                done.push((partition, safe));
            }
        }
        turn.groups.restore_share_group(&mut turn.context, &group, states, done, turn.output)
    })
    .await?
}
