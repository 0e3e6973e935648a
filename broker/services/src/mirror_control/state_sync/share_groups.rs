//! Copies share groups: from Kafka their configs and start offsets; from Vltava also finished records, delivery counts,
//! and the dead letters that are done.

use std::collections::{BTreeMap, BTreeSet};

use vltava_broker_core::requests::{Caller, Operation, admin};
use vltava_coordinator::GroupId;
use vltava_coordinator::share_partition::StoredState;
use vltava_kafka_client::{Configs, Group, Reservation};
use vltava_metadata::ConfigTarget;
use vltava_model::configs::{self, ConfigScope};
use vltava_model::{Offset, OffsetRanges, PartitionIndex, Refusal, TopicId};
use vltava_proto::v1::mirror_export_request::Subject;
use vltava_proto::v1::{self, AlterConfigsRequest, ConfigResource, GroupPosition, MirrorGroupState as State};

use super::{LogEnds, Outcome, Round, RoundKind, Verdict, check_current, group_error};
use crate::groups::requests;
use crate::groups::share_records::{records_from_proto, records_to_proto};
use crate::mirror_control::export_limits::share_group_bytes;
use crate::mirror_control::source::{self, source_error};
use crate::mirror_control::view::{LocalTopic, blocked, id_bytes};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const GROUPS_PER_STEP: usize = 16;

struct SourceGroup<'a> {
    group: &'a Group,
    /// With local topic ids.
    positions: Vec<GroupPosition>,
    /// The logs that have its jobs, its dead letters and its redriven records.
    topics: BTreeSet<String>,
    /// Empty if it has none.
    dead_letter_topic: String,
    _memory: Option<Reservation>,
}

pub(super) async fn copy(round: &Round<'_>, groups: &[Group], outcome: &mut Outcome) -> Result<(), Refusal> {
    for groups in groups.chunks(GROUPS_PER_STEP) {
        let mut step = Vec::new();
        for group in groups {
            match read(round, group).await {
                Ok(source) => step.extend(source),
                Err(refusal) => round.report(outcome, group, Err(refusal)),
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

/// Also copies the group's configs. Returns `None` if it reads none of the round's topics.
async fn read<'a>(round: &Round<'_>, group: &'a Group) -> Result<Option<SourceGroup<'a>>, Refusal> {
    let mut source = SourceGroup {
        group,
        positions: Vec::new(),
        topics: BTreeSet::new(),
        dead_letter_topic: String::new(),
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
    let all = round.source.group_configs(std::slice::from_ref(&group.id)).await.map_err(group_error)?;
    for configs in all.into_values() {
        let configs = configs.map_err(source_error)?;
        if let Some(config) = configs.get(DEAD_LETTER_TOPIC).filter(|it| !it.value.is_empty()) {
            source.topics.insert(config.value.clone());
            source.dead_letter_topic.clone_from(&config.value);
        }
        copy_configs(round, &group.id, configs).await?;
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

/// Configs that only one of the two clusters knows are left alone.
async fn copy_configs(round: &Round<'_>, group: &str, source: Configs) -> Result<(), Refusal> {
    let state = &round.control.state;
    let image = state.image();
    let target = ConfigTarget::Group(group.into());
    let mut request = AlterConfigsRequest {
        target: Some(v1::ConfigTarget { resource: ConfigResource::Group.into(), name: group.to_owned() }),
        ..AlterConfigsRequest::default()
    };
    for (name, config) in source {
        let local = image.configs().value(&target, &name);
        if !config.is_explicit {
            request.clear.extend(local.map(|_| name));
        } else if local != Some(config.value.as_str()) && configs::find(ConfigScope::Group, &name).is_ok() {
            request.set.insert(name, config.value);
        }
    }
    if request.set.is_empty() && request.clear.is_empty() {
        return Ok(());
    }
    admin::alter_configs(state, &Caller::node(), request).await.map(drop)
}

async fn store_when_copied(
    round: &Round<'_>,
    source: SourceGroup<'_>,
    ends: &LogEnds,
) -> Result<Verdict, Refusal> {
    let group = source.group;
    let required = round.required_ends(&source.topics, ends);
    let release = {
        let mut contents = round.memory.contents();
        let deferred = contents.share_groups.entry(group.id.clone()).or_default();
        let release = deferred.offer(source.positions, required, &ends.local);
        deferred.charge(|state| round.control.memories.reserve_deferred(share_group_bytes(state)?));
        release
    };
    let waiting = "its latest state waits for records that are not copied yet";
    if round.kind == RoundKind::Final && !release.is_latest {
        return Err(blocked(waiting));
    }
    if let Some(positions) = release.state {
        store(round, &group.id, positions).await?;
    }
    Ok(match (group.has_members, release.is_latest) {
        (true, _) => Verdict::new(State::Active, "it has members at the source"),
        (false, false) => Verdict::new(State::Behind, waiting),
        (false, true) => Verdict::new(State::Behind, "a share group gets records after promotion"),
    })
}

async fn store(round: &Round<'_>, group: &str, positions: Vec<GroupPosition>) -> Result<(), Refusal> {
    let malformed = || blocked("its state at the source is malformed");
    let mut states = Vec::new();
    let mut done = BTreeMap::new();
    let mut topics = BTreeMap::new();
    for position in positions {
        let topic = TopicId::from_slice(&position.topic_id).and_then(|id| round.view.image.topic(id));
        let topic = topic.and_then(|topic| round.topics.get(&*topic.name));
        let Some(topic) = topic.filter(|topic| position.partition < topic.image.partition_count()) else {
            continue;
        };
        topics.insert(topic.image.id, topic.clone());
        let partition = topic.image.topic_partition(PartitionIndex::new(position.partition));
        if let Some(records) = position.records {
            if records.end_offset >= Offset::MAX.get() {
                return Err(malformed());
            }
            states.push((partition, records_from_proto(records)));
        }
        if !position.done_dead_letters.is_empty() {
            done.insert(
                partition,
                OffsetRanges::from_distances(&position.done_dead_letters).ok_or_else(malformed)?,
            );
        }
    }
    let mirrored: BTreeMap<_, _> =
        round.topics.values().map(|topic| (topic.image.id, topic.clone())).collect();
    let state = round.control.state.clone();
    let id = GroupId::from(group);
    let group = id.clone();
    requests::ask(&round.control.groups, &Caller::node(), Operation::Read, &id, move |turn| {
        // The source omits partitions in which nothing is done. A former primary may have redriven dead letters there,
        // into records that the failover has lost.
        for (partition, _) in turn.groups.done_dead_letters(&group) {
            if let Some(topic) = mirrored.get(&partition.topic) {
                topics.insert(partition.topic, topic.clone());
                done.entry(partition).or_default();
            }
        }
        // After a failover, the partitions' leaders own these states.
        check_current(&state, &topics)?;
        states.retain(|(partition, records)| {
            turn.groups.share_progress(&group, *partition).is_none_or(|progress| progress.records != *records)
        });
        done.retain(|partition, ranges| {
            !turn
                .groups
                .dead_letter_state(&group, *partition)
                .is_ok_and(|stored| stored.done == *ranges && stored.step.is_none())
        });
        turn.groups.restore_share_group(&mut turn.context, &group, states, Vec::from_iter(done), turn.output)
    })
    .await?
}
