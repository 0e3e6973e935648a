//! Records of consumer groups (KIP-848), in Kafka's formats: keys 3, 5 to 8 and 16. Only older releases of
//! Kafka write key 4.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vltava_coordinator::{
    AssignmentRecord, ClassicMember, ConsumerGroupFact, ConsumerGroupRecord, ConsumerMember,
    CurrentAssignment, GroupId, PatternRecord, Protocol, ReconciliationState,
};
use vltava_kafka::messages::consumer_group_current_member_assignment_key::ConsumerGroupCurrentMemberAssignmentKey;
use vltava_kafka::messages::consumer_group_current_member_assignment_value::{
    ConsumerGroupCurrentMemberAssignmentValue, TopicPartitions,
};
use vltava_kafka::messages::consumer_group_member_metadata_key::ConsumerGroupMemberMetadataKey;
use vltava_kafka::messages::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol, ConsumerGroupMemberMetadataValue,
};
use vltava_kafka::messages::consumer_group_metadata_key::ConsumerGroupMetadataKey;
use vltava_kafka::messages::consumer_group_metadata_value::ConsumerGroupMetadataValue;
use vltava_kafka::messages::consumer_group_regular_expression_key::ConsumerGroupRegularExpressionKey;
use vltava_kafka::messages::consumer_group_regular_expression_value::ConsumerGroupRegularExpressionValue;
use vltava_kafka::messages::consumer_group_target_assignment_member_key::ConsumerGroupTargetAssignmentMemberKey;
use vltava_kafka::messages::consumer_group_target_assignment_member_value::{
    self as target, ConsumerGroupTargetAssignmentMemberValue,
};
use vltava_kafka::messages::consumer_group_target_assignment_metadata_key::ConsumerGroupTargetAssignmentMetadataKey;
use vltava_kafka::messages::consumer_group_target_assignment_metadata_value::ConsumerGroupTargetAssignmentMetadataValue;
use vltava_kafka::{DecodeError, GroupRecordKey, RecordKey, Versioned};
use vltava_model::{PartitionIndex, TopicId, TopicPartition};

/// The only version of all values.
const VALUE_VERSION: i16 = 0;

/// Kafka's numbers for a member's reconciliation state.
const PROGRESS: [(i8, ReconciliationState); 3] =
    [(0, ReconciliationState::Stable), (1, ReconciliationState::Revoking), (2, ReconciliationState::Waiting)];

/// A record's key and value; a missing value is a tombstone.
pub fn encode(group: &GroupId, fact: ConsumerGroupFact) -> (Bytes, Option<Bytes>) {
    let group_id = group.to_string();
    match fact {
        ConsumerGroupFact::Group(value) => {
            let value = value.map(|value| ConsumerGroupMetadataValue {
                epoch: value.epoch,
                metadata_hash: value.topics_hash.cast_signed(),
            });
            encode_pair(&ConsumerGroupMetadataKey { group_id }, value)
        }
        ConsumerGroupFact::Member(member, value) => {
            let member_id = member.to_string();
            let value = value.map(|value| member_value(&value));
            encode_pair(&ConsumerGroupMemberMetadataKey { group_id, member_id }, value)
        }
        ConsumerGroupFact::Assignment(value) => {
            let value = value.map(|value| ConsumerGroupTargetAssignmentMetadataValue {
                assignment_epoch: value.epoch,
                assignment_timestamp: value.at_ms,
            });
            encode_pair(&ConsumerGroupTargetAssignmentMetadataKey { group_id }, value)
        }
        ConsumerGroupFact::Target(member, value) => {
            let member_id = member.to_string();
            let topic = |(topic_id, partitions)| target::TopicPartition { topic_id, partitions };
            let value = value.map(|value| ConsumerGroupTargetAssignmentMemberValue {
                topic_partitions: by_topic(value).into_iter().map(topic).collect(),
            });
            encode_pair(&ConsumerGroupTargetAssignmentMemberKey { group_id, member_id }, value)
        }
        ConsumerGroupFact::Current(member, value) => {
            let member_id = member.to_string();
            let value = value.map(|value| ConsumerGroupCurrentMemberAssignmentValue {
                member_epoch: value.epoch,
                previous_member_epoch: value.previous_epoch,
                state: state_number(value.progress),
                assigned_partitions: with_epochs(&value.assigned),
                partitions_pending_revocation: with_epochs(&value.revoking),
            });
            encode_pair(&ConsumerGroupCurrentMemberAssignmentKey { group_id, member_id }, value)
        }
        ConsumerGroupFact::Pattern(text, value) => {
            let value = value.map(|value| ConsumerGroupRegularExpressionValue {
                topics: value.topics.iter().map(ToString::to_string).collect(),
                version: value.version.cast_signed(),
                timestamp: value.at_ms,
            });
            let regular_expression = text.to_string();
            encode_pair(&ConsumerGroupRegularExpressionKey { group_id, regular_expression }, value)
        }
    }
}

pub(super) fn encode_pair(key: &impl RecordKey, value: Option<impl Versioned>) -> (Bytes, Option<Bytes>) {
    (key.to_bytes(), value.map(|value| value.to_bytes(VALUE_VERSION)))
}

fn member_value(member: &ConsumerMember) -> ConsumerGroupMemberMetadataValue {
    ConsumerGroupMemberMetadataValue {
        instance_id: member.instance.as_ref().map(ToString::to_string),
        rack_id: to_string(&member.rack),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        subscribed_topic_names: member.topics.iter().map(ToString::to_string).collect(),
        subscribed_topic_regex: to_string(&member.pattern),
        rebalance_timeout_ms: to_millis(member.rebalance_timeout),
        server_assignor: to_string(&member.assignor),
        classic_member_metadata: member.classic.as_ref().map(|classic| ClassicMemberMetadata {
            session_timeout_ms: to_millis(classic.session_timeout),
            supported_protocols: classic.protocols.iter().map(protocol_value).collect(),
        }),
    }
}

fn to_string(text: &Option<Arc<str>>) -> Option<String> {
    text.as_ref().map(ToString::to_string)
}

fn protocol_value(protocol: &Protocol) -> ClassicProtocol {
    ClassicProtocol { name: protocol.name.to_string(), metadata: protocol.metadata.clone() }
}

fn state_number(progress: Option<ReconciliationState>) -> i8 {
    let known = PROGRESS.iter().find(|(_, known)| Some(*known) == progress);
    known.map_or(i8::MAX, |(number, _)| *number)
}

/// Groups partitions by topic id, as Kafka's messages and records do. Partitions of one topic must be
/// adjacent.
pub fn by_topic(partitions: impl IntoIterator<Item = TopicPartition>) -> Vec<([u8; 16], Vec<i32>)> {
    let mut topics: Vec<([u8; 16], Vec<i32>)> = Vec::new();
    for TopicPartition { topic, partition } in partitions {
        let id = topic.to_bytes();
        let index = partition.get() as i32;
        match topics.last_mut().filter(|(last, _)| *last == id) {
            Some((_, indexes)) => indexes.push(index),
            None => topics.push((id, vec![index])),
        }
    }
    topics
}

fn with_epochs(owned: &[(TopicPartition, i32)]) -> Vec<TopicPartitions> {
    let mut epochs = owned.iter().map(|(_, epoch)| *epoch);
    let topics = by_topic(owned.iter().map(|(partition, _)| *partition)).into_iter();
    let topic = |(topic_id, partitions): ([u8; 16], Vec<i32>)| {
        let assignment_epochs = Some(epochs.by_ref().take(partitions.len()).collect());
        TopicPartitions { topic_id, partitions, assignment_epochs }
    };
    topics.map(topic).collect()
}

/// Decodes a record; `None` if it does not belong to a consumer group.
pub fn decode(
    key: GroupRecordKey,
    value: Option<Bytes>,
) -> Result<Option<(GroupId, ConsumerGroupFact)>, DecodeError> {
    let (group, fact) = match key {
        GroupRecordKey::ConsumerGroupMetadata(key) => {
            let value = value.map(ConsumerGroupMetadataValue::from_bytes).transpose()?;
            let value = value.map(|value| ConsumerGroupRecord {
                epoch: value.epoch,
                topics_hash: value.metadata_hash.cast_unsigned(),
            });
            (key.group_id, ConsumerGroupFact::Group(value))
        }
        GroupRecordKey::ConsumerGroupMemberMetadata(key) => {
            let value = value.map(ConsumerGroupMemberMetadataValue::from_bytes).transpose()?;
            (
                key.group_id,
                ConsumerGroupFact::Member(key.member_id.into(), value.map(read_member).map(Arc::new)),
            )
        }
        GroupRecordKey::ConsumerGroupTargetAssignmentMetadata(key) => {
            let value = value.map(ConsumerGroupTargetAssignmentMetadataValue::from_bytes).transpose()?;
            let value = value.map(|value| AssignmentRecord {
                epoch: value.assignment_epoch,
                at_ms: value.assignment_timestamp,
            });
            (key.group_id, ConsumerGroupFact::Assignment(value))
        }
        GroupRecordKey::ConsumerGroupTargetAssignmentMember(key) => {
            let value = value.map(ConsumerGroupTargetAssignmentMemberValue::from_bytes).transpose()?;
            let topic = |topic: target::TopicPartition| partitions(topic.topic_id, topic.partitions);
            let value = value.map(|value| value.topic_partitions.into_iter().flat_map(topic).collect());
            (key.group_id, ConsumerGroupFact::Target(key.member_id.into(), value))
        }
        GroupRecordKey::ConsumerGroupCurrentMemberAssignment(key) => {
            let value = value.map(ConsumerGroupCurrentMemberAssignmentValue::from_bytes).transpose()?;
            (
                key.group_id,
                ConsumerGroupFact::Current(key.member_id.into(), value.map(read_current_assignment)),
            )
        }
        GroupRecordKey::ConsumerGroupRegularExpression(key) => {
            let value = value.map(ConsumerGroupRegularExpressionValue::from_bytes).transpose()?;
            let value = value.map(|value| PatternRecord {
                topics: value.topics.into_iter().map(Into::into).collect(),
                version: value.version.cast_unsigned(),
                at_ms: value.timestamp,
            });
            (key.group_id, ConsumerGroupFact::Pattern(key.regular_expression.into(), value))
        }
        _ => return Ok(None),
    };
    Ok(Some((group.into(), fact)))
}

fn read_member(value: ConsumerGroupMemberMetadataValue) -> ConsumerMember {
    ConsumerMember {
        instance: value.instance_id.map(Into::into),
        rack: value.rack_id.map(Into::into),
        client_id: value.client_id.into(),
        client_host: value.client_host.into(),
        topics: value.subscribed_topic_names.into_iter().map(Into::into).collect(),
        pattern: value.subscribed_topic_regex.filter(|text| !text.is_empty()).map(Into::into),
        rebalance_timeout: from_millis(value.rebalance_timeout_ms).unwrap_or_default(),
        assignor: value.server_assignor.map(Into::into),
        classic: value.classic_member_metadata.map(|classic| ClassicMember {
            session_timeout: from_millis(classic.session_timeout_ms).unwrap_or_default(),
            protocols: classic.supported_protocols.into_iter().map(read_protocol).collect(),
        }),
    }
}

fn read_protocol(protocol: ClassicProtocol) -> Protocol {
    Protocol { name: protocol.name.into(), metadata: protocol.metadata }
}

fn read_current_assignment(value: ConsumerGroupCurrentMemberAssignmentValue) -> CurrentAssignment {
    let epoch = value.member_epoch;
    let with_epochs = |topics: Vec<TopicPartitions>| {
        let topic = |topic: TopicPartitions| {
            // Older releases of Kafka don't store it.
            let epochs =
                topic.assignment_epochs.unwrap_or_default().into_iter().chain(std::iter::repeat(epoch));
            partitions(topic.topic_id, topic.partitions).zip(epochs)
        };
        topics.into_iter().flat_map(topic).collect()
    };
    CurrentAssignment {
        epoch,
        previous_epoch: value.previous_member_epoch,
        progress: PROGRESS.iter().find(|(number, _)| *number == value.state).map(|(_, progress)| *progress),
        assigned: with_epochs(value.assigned_partitions),
        revoking: with_epochs(value.partitions_pending_revocation),
    }
}

/// The partitions of a topic; negative indexes are skipped.
pub fn partitions(topic: [u8; 16], indexes: Vec<i32>) -> impl Iterator<Item = TopicPartition> {
    let topic = TopicId::from_slice(&topic).unwrap_or_default();
    let index = |index: i32| u32::try_from(index).ok().map(PartitionIndex::new);
    indexes.into_iter().filter_map(index).map(move |index| TopicPartition::new(topic, index))
}

pub(super) fn to_millis(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}

pub(super) fn from_millis(ms: i32) -> Option<Duration> {
    u64::try_from(ms).ok().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn partition(topic: u128, index: u32) -> TopicPartition {
        TopicPartition::new(TopicId::new(topic), PartitionIndex::new(index))
    }

    #[test]
    fn records_round_trip() {
        let classic = ClassicMember {
            session_timeout: Duration::from_secs(45),
            protocols: vec![Protocol { name: "range".into(), metadata: Bytes::from_static(b"s") }],
        };
        let member = ConsumerMember {
            instance: Some("one".into()),
            rack: Some("r".into()),
            client_id: "a".into(),
            client_host: "/127.0.0.1".into(),
            topics: vec!["t".into(), "u".into()],
            pattern: Some("v.*".into()),
            rebalance_timeout: Duration::from_secs(300),
            assignor: Some("range".into()),
            classic: Some(classic),
        };
        let assignment = CurrentAssignment {
            epoch: 7,
            previous_epoch: 6,
            progress: Some(ReconciliationState::Revoking),
            assigned: vec![(partition(1, 0), 3), (partition(1, 2), 7), (partition(2, 0), 5)],
            revoking: vec![(partition(1, 1), 3)],
        };
        let id = || "m".into();
        let pattern = PatternRecord { topics: vec!["v1".into()], version: 9, at_ms: 5 };
        let facts = [
            (3, ConsumerGroupFact::Group(Some(ConsumerGroupRecord { epoch: 7, topics_hash: u64::MAX }))),
            (3, ConsumerGroupFact::Group(None)),
            (5, ConsumerGroupFact::Member(id(), Some(Arc::new(member)))),
            (5, ConsumerGroupFact::Member(id(), None)),
            (6, ConsumerGroupFact::Assignment(Some(AssignmentRecord { epoch: 7, at_ms: 5 }))),
            (
                7,
                ConsumerGroupFact::Target(
                    id(),
                    Some(vec![partition(1, 0), partition(1, 2), partition(2, 0)]),
                ),
            ),
            (7, ConsumerGroupFact::Target(id(), None)),
            (8, ConsumerGroupFact::Current(id(), Some(assignment))),
            (8, ConsumerGroupFact::Current(id(), None)),
            (16, ConsumerGroupFact::Pattern("v.*".into(), Some(pattern))),
        ];
        for (number, fact) in facts {
            let (key, value) = encode(&"g".into(), fact.clone());
            assert_eq!(key[1], number);
            let key = GroupRecordKey::from_bytes(key).unwrap();
            assert_eq!(decode(key, value), Ok(Some(("g".into(), fact))));
        }
    }

    #[test]
    fn an_unknown_member_state_is_read_as_none() {
        let value = ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: 4,
            state: 9,
            assigned_partitions: vec![TopicPartitions {
                topic_id: TopicId::new(1).to_bytes(),
                partitions: vec![0, 1],
                assignment_epochs: None,
            }],
            ..ConsumerGroupCurrentMemberAssignmentValue::default()
        };
        let assignment = read_current_assignment(value);
        assert_eq!(assignment.progress, None);
        assert_eq!(assignment.assigned, [(partition(1, 0), 4), (partition(1, 1), 4)]);
    }
}
