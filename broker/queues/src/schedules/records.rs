//! The states of schedules as they are sent and stored. A record's key is the topic's id and the partition's index; its
//! value is a version and a `StoredScheduleState`.

use bytes::{Buf, Bytes};
use prost::Message;
use vltava_model::{
    LeaderEpoch, Offset, OffsetRanges, PartitionIndex, ProducerEpoch, ProducerId, TopicId, TopicPartition,
};
use vltava_proto::v1::{ScheduleMark, ScheduleProgress, ScheduleStep, StoredScheduleState};
use vltava_schedule::{Mark, Position, Progress, Route, ScheduleState, Step};

const VERSION: i16 = 0;

#[derive(Debug, thiserror::Error)]
#[error("the scheduled delivery state is malformed, or was written by a later release")]
pub struct UnreadableState;

/// A missing value is a tombstone.
pub fn encode(partition: TopicPartition, stored: Option<&StoredScheduleState>) -> (Bytes, Option<Bytes>) {
    let key = [&partition.topic.to_bytes()[..], &partition.partition.get().to_be_bytes()].concat();
    (key.into(), stored.map(|stored| [&VERSION.to_be_bytes()[..], &stored.encode_to_vec()].concat().into()))
}

pub fn decode(
    key: Option<Bytes>,
    value: Option<Bytes>,
) -> Result<(TopicPartition, Option<StoredScheduleState>), UnreadableState> {
    let partition = |mut key: Bytes| {
        let topic = TopicId::new(key.try_get_u128().ok()?);
        Some(TopicPartition::new(topic, PartitionIndex::new(key.try_get_u32().ok()?)))
    };
    let stored = |mut value: Bytes| {
        let is_known = value.try_get_i16().is_ok_and(|version| version == VERSION);
        StoredScheduleState::decode(value).ok().filter(|_| is_known).ok_or(UnreadableState)
    };
    Ok((key.and_then(partition).ok_or(UnreadableState)?, value.map(stored).transpose()?))
}

pub fn to_proto(state: &ScheduleState) -> ScheduleProgress {
    let mark = |Mark { end, below }: &Mark| ScheduleMark {
        end_offset: end.get(),
        due_ms: below.due_ms,
        offset: below.offset.get(),
    };
    let step = |step: &Step| ScheduleStep {
        producer_id: step.producer.get(),
        producer_epoch: step.epoch.get().into(),
        target_topic_id: step.route.topic.to_wire(),
        target_partitions: step.route.partitions,
        is_by_key: step.route.is_by_key,
        offsets: step.offsets.distances().collect(),
    };
    ScheduleProgress {
        leader_epoch: state.leader_epoch.get(),
        marks: state.progress.marks().iter().map(mark).collect(),
        step: state.step.as_ref().map(step),
        refused: state.refused.distances().collect(),
        waiting_from: state.waiting_from.get(),
        waiting: state.waiting,
        finished: state.finished,
    }
}

pub fn from_proto(stored: &ScheduleProgress) -> Result<ScheduleState, UnreadableState> {
    let mark = |mark: &ScheduleMark| Mark {
        end: Offset::new(mark.end_offset),
        below: Position { due_ms: mark.due_ms, offset: Offset::new(mark.offset) },
    };
    let step = |step: &ScheduleStep| {
        let topic = TopicId::from_slice(&step.target_topic_id).filter(|_| step.target_partitions > 0)?;
        Some(Step {
            producer: ProducerId::new(step.producer_id),
            epoch: ProducerEpoch::new(step.producer_epoch.try_into().ok()?),
            route: Route { topic, partitions: step.target_partitions, is_by_key: step.is_by_key },
            offsets: OffsetRanges::from_distances(&step.offsets)?,
        })
    };
    Ok(ScheduleState {
        leader_epoch: LeaderEpoch::new(stored.leader_epoch),
        progress: Progress::from_marks(stored.marks.iter().map(mark).collect()).ok_or(UnreadableState)?,
        step: stored.step.as_ref().map(|it| step(it).ok_or(UnreadableState)).transpose()?,
        refused: OffsetRanges::from_distances(&stored.refused).ok_or(UnreadableState)?,
        waiting_from: Offset::new(stored.waiting_from),
        waiting: stored.waiting,
        finished: stored.finished,
    })
}
