//! Records of share groups. Members are stored in Kafka's formats, keys 10, 11 and 14. The states of partitions,
//! which Kafka keeps in a topic of their own, have a key that Kafka does not use, and a protobuf message as value.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use vltava_coordinator::share_partition::{DeadLetterCause, StoredRun, StoredState};
use vltava_coordinator::{
    DeadLetterState, GroupId, LeaderFence, Owner, Progress, RedriveProducer, RedriveStep, ShareAssignment,
    ShareGroupFact, ShareMember, ShareState,
};
use vltava_kafka::messages::share_group_current_member_assignment_key::ShareGroupCurrentMemberAssignmentKey;
use vltava_kafka::messages::share_group_current_member_assignment_value::{
    ShareGroupCurrentMemberAssignmentValue, TopicPartitions,
};
use vltava_kafka::messages::share_group_member_metadata_key::ShareGroupMemberMetadataKey;
use vltava_kafka::messages::share_group_member_metadata_value::ShareGroupMemberMetadataValue;
use vltava_kafka::messages::share_group_metadata_key::ShareGroupMetadataKey;
use vltava_kafka::messages::share_group_metadata_value::ShareGroupMetadataValue;
use vltava_kafka::{DecodeError, GroupRecordKey, Versioned};
use vltava_model::{
    LeaderEpoch, Offset, OffsetRanges, PartitionIndex, ProducerEpoch, ProducerId, TopicId, TopicPartition,
};
use vltava_proto::v1;

use super::consumer_records::{by_topic, encode_pair, partitions};

/// The record type of a partition's state: far above Kafka's, whose tools skip types that they don't know.
pub const STATE_KEY: i16 = 1000;
/// The record type of the dead letters that are done in one partition.
pub const DEAD_LETTERS_KEY: i16 = 1001;
/// The version of both record types.
const STATE_VERSION: i16 = 0;

/// A record's key and value; a missing value is a tombstone.
pub fn encode(group: &GroupId, fact: ShareGroupFact) -> (Bytes, Option<Bytes>) {
    let group_id = group.to_string();
    match fact {
        ShareGroupFact::Group(epoch) => {
            let value = epoch.map(|epoch| ShareGroupMetadataValue { epoch, metadata_hash: 0 });
            encode_pair(&ShareGroupMetadataKey { group_id }, value)
        }
        ShareGroupFact::Member(member, value) => {
            let value = value.map(|value| ShareGroupMemberMetadataValue {
                rack_id: value.rack.as_deref().map(str::to_owned),
                client_id: value.client_id.to_string(),
                client_host: value.client_host.to_string(),
                subscribed_topic_names: value.topics.iter().map(ToString::to_string).collect(),
            });
            encode_pair(&ShareGroupMemberMetadataKey { group_id, member_id: member.to_string() }, value)
        }
        ShareGroupFact::Assignment(member, value) => {
            let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
            let value = value.map(|value| ShareGroupCurrentMemberAssignmentValue {
                member_epoch: value.epoch,
                previous_member_epoch: value.previous_epoch,
                state: 0,
                assigned_partitions: by_topic(value.partitions.iter().copied())
                    .into_iter()
                    .map(topic)
                    .collect(),
            });
            encode_pair(
                &ShareGroupCurrentMemberAssignmentKey { group_id, member_id: member.to_string() },
                value,
            )
        }
        ShareGroupFact::State(partition, state) => {
            (state_key(STATE_KEY, group, partition), state.map(|it| state_value(&state_to_proto(&it))))
        }
        ShareGroupFact::DeadLetters(partition, state) => {
            let value = state.map(|it| state_value(&dead_letters_to_proto(&it)));
            (state_key(DEAD_LETTERS_KEY, group, partition), value)
        }
    }
}

fn state_key(record_type: i16, group: &GroupId, partition: TopicPartition) -> Bytes {
    let mut key = record_type.to_be_bytes().to_vec();
    key.put_slice(&partition.topic.to_bytes());
    key.put_u32(partition.partition.get());
    key.put_slice(group.as_str().as_bytes());
    key.into()
}

fn state_value(stored: &impl Message) -> Bytes {
    [&STATE_VERSION.to_be_bytes()[..], &stored.encode_to_vec()].concat().into()
}

fn state_to_proto(state: &ShareState) -> v1::StoredShareState {
    v1::StoredShareState {
        leader_epoch: state.fence.leader_epoch.get(),
        owner: state.fence.owner.map_or(0, Owner::get),
        sequence: state.fence.sequence,
        progress: state.progress.as_ref().map(progress_to_proto),
    }
}

fn dead_letters_to_proto(state: &DeadLetterState) -> v1::StoredDeadLetterState {
    let letter = |(offset, target): &(Offset, TopicPartition)| v1::RedrivenDeadLetter {
        offset: offset.get(),
        target_topic_id: target.topic.to_bytes().to_vec().into(),
        target_partition: target.partition.get(),
    };
    v1::StoredDeadLetterState {
        done: state.done.distances().collect(),
        producer_id: state.producer.map(|it| it.id.get()),
        producer_epoch: state.producer.map_or(0, |it| it.epoch.get().into()),
        step: state.step.iter().flat_map(|step| &step.letters).map(letter).collect(),
        is_for_group: state.step.as_ref().is_some_and(|step| step.is_for_group),
    }
}

fn dead_letters_from_proto(stored: v1::StoredDeadLetterState) -> Option<DeadLetterState> {
    let letter = |it: &v1::RedrivenDeadLetter| {
        let topic = TopicId::from_slice(&it.target_topic_id)?;
        let offset = Some(Offset::new(it.offset)).filter(|offset| *offset < Offset::MAX)?;
        Some((offset, TopicPartition::new(topic, PartitionIndex::new(it.target_partition))))
    };
    let letters: Vec<_> = stored.step.iter().map(letter).collect::<Option<_>>()?;
    let epoch = ProducerEpoch::new(stored.producer_epoch.try_into().ok()?);
    Some(DeadLetterState {
        done: OffsetRanges::from_distances(&stored.done)?,
        producer: stored.producer_id.map(|id| RedriveProducer { id: ProducerId::new(id), epoch }),
        step: (!letters.is_empty()).then_some(RedriveStep { letters, is_for_group: stored.is_for_group }),
    })
}

/// Whether [`decode`] takes this key.
pub fn has(key: &GroupRecordKey) -> bool {
    matches!(
        key,
        GroupRecordKey::ShareGroupMetadata(_)
            | GroupRecordKey::ShareGroupMemberMetadata(_)
            | GroupRecordKey::ShareGroupCurrentMemberAssignment(_)
    )
}

/// Decodes a record about members; `None` for any other.
pub fn decode(
    key: GroupRecordKey,
    value: Option<Bytes>,
) -> Result<Option<(GroupId, ShareGroupFact)>, DecodeError> {
    let (group, fact) = match key {
        GroupRecordKey::ShareGroupMetadata(key) => {
            let value = value.map(ShareGroupMetadataValue::from_bytes).transpose()?;
            (key.group_id, ShareGroupFact::Group(value.map(|value| value.epoch)))
        }
        GroupRecordKey::ShareGroupMemberMetadata(key) => {
            let value = value.map(ShareGroupMemberMetadataValue::from_bytes).transpose()?;
            let value = value.map(|value| ShareMember {
                rack: value.rack_id.map(Into::into),
                client_id: value.client_id.into(),
                client_host: value.client_host.into(),
                topics: value.subscribed_topic_names.into_iter().map(Into::into).collect(),
            });
            (key.group_id, ShareGroupFact::Member(key.member_id.into(), value.map(Arc::new)))
        }
        GroupRecordKey::ShareGroupCurrentMemberAssignment(key) => {
            let value = value.map(ShareGroupCurrentMemberAssignmentValue::from_bytes).transpose()?;
            let of_topic = |topic: TopicPartitions| partitions(topic.topic_id, topic.partitions);
            let value = value.map(|value| ShareAssignment {
                epoch: value.member_epoch,
                previous_epoch: value.previous_member_epoch,
                partitions: value.assigned_partitions.into_iter().flat_map(of_topic).collect(),
            });
            (key.group_id, ShareGroupFact::Assignment(key.member_id.into(), value))
        }
        _ => return Ok(None),
    };
    Ok(Some((group.into(), fact)))
}

/// Decodes a record whose key begins with [`STATE_KEY`] or [`DEAD_LETTERS_KEY`]; `None` if it is malformed, or
/// of a later release.
pub fn decode_state(mut key: Bytes, value: Option<Bytes>) -> Option<(GroupId, ShareGroupFact)> {
    let is_of_dead_letters = key.try_get_i16().ok()? == DEAD_LETTERS_KEY;
    let topic = TopicId::new(key.try_get_u128().ok()?);
    let partition = TopicPartition::new(topic, PartitionIndex::new(key.try_get_u32().ok()?));
    let group = std::str::from_utf8(&key).ok()?.into();
    let Some(mut value) = value else {
        let tombstone = match is_of_dead_letters {
            true => ShareGroupFact::DeadLetters(partition, None),
            false => ShareGroupFact::State(partition, None),
        };
        return Some((group, tombstone));
    };
    value.try_get_i16().ok().filter(|version| *version == STATE_VERSION)?;
    if is_of_dead_letters {
        let state = dead_letters_from_proto(Message::decode(value).ok()?)?;
        return Some((group, ShareGroupFact::DeadLetters(partition, Some(Arc::new(state)))));
    }
    let stored = v1::StoredShareState::decode(value).ok()?;
    let fence = LeaderFence {
        leader_epoch: LeaderEpoch::new(stored.leader_epoch),
        owner: Owner::new(stored.owner),
        sequence: stored.sequence,
    };
    let state = ShareState { fence, progress: stored.progress.map(progress_from_proto) };
    Some((group, ShareGroupFact::State(partition, Some(Arc::new(state)))))
}

pub fn progress_to_proto(progress: &Progress) -> v1::ShareProgress {
    v1::ShareProgress {
        records: Some(records_to_proto(&progress.records)),
        leader_epoch: progress.leader_epoch.map(LeaderEpoch::get),
        stored_at_ms: progress.at_ms,
    }
}

pub fn progress_from_proto(progress: v1::ShareProgress) -> Progress {
    Progress {
        records: records_from_proto(progress.records.unwrap_or_default()),
        leader_epoch: progress.leader_epoch.map(LeaderEpoch::new),
        at_ms: progress.stored_at_ms,
    }
}

pub fn records_to_proto(records: &StoredState) -> v1::ShareRecordStates {
    let run = |run: &StoredRun| {
        let cause = match run.dead_letter {
            None => v1::DeadLetterCause::Unspecified,
            Some(DeadLetterCause::Rejected) => v1::DeadLetterCause::Rejected,
            Some(DeadLetterCause::DeliveryLimit) => v1::DeadLetterCause::DeliveryLimit,
            Some(DeadLetterCause::Expired) => v1::DeadLetterCause::Expired,
        };
        v1::UnfinishedRecords {
            first_offset: run.first.get(),
            count: run.count,
            delivery_count: run.deliveries.into(),
            dead_letter: cause.into(),
        }
    };
    let reason = |(offset, reason): (&Offset, &Arc<str>)| v1::DeadLetterReason {
        offset: offset.get(),
        reason: reason.to_string(),
    };
    v1::ShareRecordStates {
        end_offset: records.end.get(),
        unfinished: records.unfinished.iter().map(run).collect(),
        reasons: records.reasons.iter().map(reason).collect(),
    }
}

pub fn records_from_proto(records: v1::ShareRecordStates) -> StoredState {
    let run = |run: v1::UnfinishedRecords| StoredRun {
        first: Offset::new(run.first_offset),
        count: run.count,
        deliveries: u16::try_from(run.delivery_count).unwrap_or(u16::MAX),
        dead_letter: match run.dead_letter() {
            v1::DeadLetterCause::Unspecified => None,
            v1::DeadLetterCause::Rejected => Some(DeadLetterCause::Rejected),
            v1::DeadLetterCause::DeliveryLimit => Some(DeadLetterCause::DeliveryLimit),
            v1::DeadLetterCause::Expired => Some(DeadLetterCause::Expired),
        },
    };
    StoredState {
        end: Offset::new(records.end_offset),
        unfinished: records.unfinished.into_iter().map(run).collect(),
        reasons: records.reasons.into_iter().map(|it| (Offset::new(it.offset), it.reason.into())).collect(),
    }
}

#[cfg(test)]
mod tests {
    use vltava_coordinator::Record;

    use super::*;
    use crate::groups::records;

    fn state() -> ShareState {
        let run = |first, dead_letter| StoredRun {
            first: Offset::new(first),
            count: 2,
            deliveries: 3,
            dead_letter,
        };
        let unfinished = vec![
            run(1, None),
            run(4, Some(DeadLetterCause::Rejected)),
            run(6, Some(DeadLetterCause::DeliveryLimit)),
        ];
        let records =
            StoredState { end: Offset::new(9), unfinished, reasons: [(Offset::new(7), "no".into())].into() };
        let progress = Some(Progress { records, leader_epoch: Some(LeaderEpoch::ZERO), at_ms: 7 });
        let fence = LeaderFence { leader_epoch: LeaderEpoch::new(2), owner: Owner::new(5), sequence: 4 };
        ShareState { fence, progress }
    }

    fn partition() -> TopicPartition {
        TopicPartition::new(TopicId::new(0x0102), PartitionIndex::new(3))
    }

    #[test]
    fn every_record_is_read_as_it_was_written() {
        let member = ShareMember {
            rack: Some("r".into()),
            client_id: "c".into(),
            client_host: "/h".into(),
            topics: vec!["t".into()],
        };
        let assignment = ShareAssignment { epoch: 3, previous_epoch: 1, partitions: [partition()].into() };
        let dead_letters = DeadLetterState {
            done: [0..3, 200..1 << 40]
                .map(|it| Offset::new(it.start)..Offset::new(it.end))
                .into_iter()
                .collect(),
            producer: Some(RedriveProducer { id: ProducerId::new(0), epoch: RedriveProducer::FIRST_EPOCH }),
            step: Some(RedriveStep { letters: vec![(Offset::new(5), partition())], is_for_group: true }),
        };
        for fact in [
            ShareGroupFact::DeadLetters(partition(), Some(Arc::new(dead_letters))),
            ShareGroupFact::DeadLetters(partition(), Some(Arc::default())),
            ShareGroupFact::DeadLetters(partition(), None),
            ShareGroupFact::Group(Some(3)),
            ShareGroupFact::Group(None),
            ShareGroupFact::Member("m".into(), Some(Arc::new(member))),
            ShareGroupFact::Member("m".into(), None),
            ShareGroupFact::Assignment("m".into(), Some(assignment)),
            ShareGroupFact::Assignment("m".into(), None),
            ShareGroupFact::State(partition(), Some(Arc::new(state()))),
            ShareGroupFact::State(partition(), Some(Arc::default())),
            ShareGroupFact::State(partition(), None),
        ] {
            let record = Record::Share { group: "a:b".into(), fact };
            let (key, value) = records::encode(record.clone());
            assert!(key.len() + value.as_ref().map_or(0, Bytes::len) <= record.size());
            assert_eq!(records::decode(key, value), Ok(Some(record)));
        }
    }

    #[test]
    fn a_state_that_can_not_be_read_is_not_skipped() {
        let (key, value) = encode(&"g".into(), ShareGroupFact::State(partition(), Some(Arc::new(state()))));
        assert_eq!(key, &b"\x03\xe8\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x02\0\0\0\x03g"[..]);
        let value = value.unwrap();
        let newer = Bytes::from([&[0, 1], &value[2..]].concat());
        for (key, value) in [(key.clone(), newer), (key.clone(), value.slice(..9)), (key.slice(..12), value)]
        {
            assert!(records::decode(key, Some(value)).is_err());
        }
    }
}
