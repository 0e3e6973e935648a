//! The records of `__consumer_offsets` as JSON, for every record type that brokers write.

use bytes::{Buf, Bytes};
use prost::Message;
use vltava_kafka::messages::consumer_group_current_member_assignment_value::ConsumerGroupCurrentMemberAssignmentValue;
use vltava_kafka::messages::consumer_group_member_metadata_value::ConsumerGroupMemberMetadataValue;
use vltava_kafka::messages::consumer_group_metadata_value::ConsumerGroupMetadataValue;
use vltava_kafka::messages::consumer_group_regular_expression_value::ConsumerGroupRegularExpressionValue;
use vltava_kafka::messages::consumer_group_target_assignment_member_value::ConsumerGroupTargetAssignmentMemberValue;
use vltava_kafka::messages::consumer_group_target_assignment_metadata_value::ConsumerGroupTargetAssignmentMetadataValue;
use vltava_kafka::messages::consumer_protocol_assignment::ConsumerProtocolAssignment;
use vltava_kafka::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use vltava_kafka::messages::group_metadata_value::{GroupMetadataValue, MemberMetadata};
use vltava_kafka::messages::offset_commit_value::OffsetCommitValue;
use vltava_kafka::messages::share_group_current_member_assignment_value::ShareGroupCurrentMemberAssignmentValue;
use vltava_kafka::messages::share_group_member_metadata_value::ShareGroupMemberMetadataValue;
use vltava_kafka::messages::share_group_metadata_value::ShareGroupMetadataValue;
use vltava_kafka::messages::streams_group_current_member_assignment_value::StreamsGroupCurrentMemberAssignmentValue;
use vltava_kafka::messages::streams_group_member_metadata_value::StreamsGroupMemberMetadataValue;
use vltava_kafka::messages::streams_group_metadata_value::StreamsGroupMetadataValue;
use vltava_kafka::messages::streams_group_target_assignment_member_value::StreamsGroupTargetAssignmentMemberValue;
use vltava_kafka::messages::streams_group_target_assignment_metadata_value::StreamsGroupTargetAssignmentMetadataValue;
use vltava_kafka::messages::streams_group_topology_value::StreamsGroupTopologyValue;
use vltava_kafka::{DecodeError, GroupRecordKey, Versioned, messages};
use vltava_model::OffsetRanges;
use vltava_proto::v1;

use super::json_object::{JsonObject, ToJson, json_objects};

pub const TOPIC: &str = "__consumer_offsets";

/// Vltava's own record types, whose values are a version and a Protobuf message.
const SHARE_STATE_TYPE: i16 = 1000;
const DEAD_LETTER_STATE_TYPE: i16 = 1001;
const STATE_VERSION: [u8; 2] = [0, 0];

pub struct JsonRecord {
    pub key: String,
    /// `None` for a tombstone, and for a value of an unknown version, which stays binary.
    pub value: Option<String>,
}

/// `None` for a record of an unknown type.
pub fn decode(key: Bytes, value: Option<Bytes>) -> Option<JsonRecord> {
    let key = match GroupRecordKey::from_bytes(key.clone()) {
        Ok(key) => key,
        Err(DecodeError::UnknownRecord(SHARE_STATE_TYPE)) => {
            return state::<v1::StoredShareState>("share-state", key, value);
        }
        Err(DecodeError::UnknownRecord(DEAD_LETTER_STATE_TYPE)) => {
            return state::<v1::StoredDeadLetterState>("dead-letter-state", key, value);
        }
        Err(_) => return None,
    };
    Some(match key {
        GroupRecordKey::OffsetCommit(key) => record::<OffsetCommitValue>(
            "offset-commit",
            group(&key.group).with("topic", &key.topic).with("partition", &key.partition),
            value,
        ),
        GroupRecordKey::GroupMetadata(key) => {
            record::<GroupMetadataValue>("group-metadata", group(&key.group), value)
        }
        GroupRecordKey::ConsumerGroupMetadata(key) => {
            record::<ConsumerGroupMetadataValue>("consumer-group-metadata", group(&key.group_id), value)
        }
        GroupRecordKey::ConsumerGroupMemberMetadata(key) => record::<ConsumerGroupMemberMetadataValue>(
            "consumer-group-member-metadata",
            group(&key.group_id).with("member_id", &key.member_id),
            value,
        ),
        GroupRecordKey::ConsumerGroupTargetAssignmentMetadata(key) => {
            record::<ConsumerGroupTargetAssignmentMetadataValue>(
                "consumer-group-target-assignment-metadata",
                group(&key.group_id),
                value,
            )
        }
        GroupRecordKey::ConsumerGroupTargetAssignmentMember(key) => {
            record::<ConsumerGroupTargetAssignmentMemberValue>(
                "consumer-group-target-assignment-member",
                group(&key.group_id).with("member_id", &key.member_id),
                value,
            )
        }
        GroupRecordKey::ConsumerGroupCurrentMemberAssignment(key) => {
            record::<ConsumerGroupCurrentMemberAssignmentValue>(
                "consumer-group-current-member-assignment",
                group(&key.group_id).with("member_id", &key.member_id),
                value,
            )
        }
        GroupRecordKey::ConsumerGroupRegularExpression(key) => record::<ConsumerGroupRegularExpressionValue>(
            "consumer-group-regular-expression",
            group(&key.group_id).with("regular_expression", &key.regular_expression),
            value,
        ),
        GroupRecordKey::ShareGroupMetadata(key) => {
            record::<ShareGroupMetadataValue>("share-group-metadata", group(&key.group_id), value)
        }
        GroupRecordKey::ShareGroupMemberMetadata(key) => record::<ShareGroupMemberMetadataValue>(
            "share-group-member-metadata",
            group(&key.group_id).with("member_id", &key.member_id),
            value,
        ),
        GroupRecordKey::ShareGroupCurrentMemberAssignment(key) => {
            record::<ShareGroupCurrentMemberAssignmentValue>(
                "share-group-current-member-assignment",
                group(&key.group_id).with("member_id", &key.member_id),
                value,
            )
        }
        GroupRecordKey::StreamsGroupMetadata(key) => {
            record::<StreamsGroupMetadataValue>("streams-group-metadata", group(&key.group_id), value)
        }
        GroupRecordKey::StreamsGroupMemberMetadata(key) => record::<StreamsGroupMemberMetadataValue>(
            "streams-group-member-metadata",
            group(&key.group_id).with("member_id", &key.member_id),
            value,
        ),
        GroupRecordKey::StreamsGroupTargetAssignmentMetadata(key) => {
            record::<StreamsGroupTargetAssignmentMetadataValue>(
                "streams-group-target-assignment-metadata",
                group(&key.group_id),
                value,
            )
        }
        GroupRecordKey::StreamsGroupTargetAssignmentMember(key) => {
            record::<StreamsGroupTargetAssignmentMemberValue>(
                "streams-group-target-assignment-member",
                group(&key.group_id).with("member_id", &key.member_id),
                value,
            )
        }
        GroupRecordKey::StreamsGroupCurrentMemberAssignment(key) => {
            record::<StreamsGroupCurrentMemberAssignmentValue>(
                "streams-group-current-member-assignment",
                group(&key.group_id).with("member_id", &key.member_id),
                value,
            )
        }
        GroupRecordKey::StreamsGroupTopology(key) => {
            record::<StreamsGroupTopologyValue>("streams-group-topology", group(&key.group_id), value)
        }
        _ => return None,
    })
}

fn group(id: &str) -> JsonObject {
    JsonObject::default().with("group", id)
}

fn record<V: Versioned + ToJson>(name: &str, key: JsonObject, value: Option<Bytes>) -> JsonRecord {
    let value = value.and_then(|bytes| V::from_bytes(bytes).ok());
    JsonRecord { key: key.with("type", name).to_json(), value: value.as_ref().map(V::to_json) }
}

fn state<V: Message + Default + ToJson>(
    name: &str,
    mut key: Bytes,
    value: Option<Bytes>,
) -> Option<JsonRecord> {
    let _record_type = key.try_get_i16().ok()?;
    let topic_id = key.try_get_u128().ok()?.to_be_bytes();
    let partition = key.try_get_u32().ok()?;
    let key =
        group(std::str::from_utf8(&key).ok()?).with("topic_id", &topic_id).with("partition", &partition);
    let value = value.and_then(|bytes| V::decode(bytes.strip_prefix(&STATE_VERSION)?).ok());
    Some(JsonRecord { key: key.with("type", name).to_json(), value: value.as_ref().map(V::to_json) })
}

json_objects! {
    OffsetCommitValue { offset, leader_epoch, metadata, commit_timestamp, expire_timestamp, topic_id }
    ConsumerGroupMetadataValue { epoch }
    ConsumerGroupMemberMetadataValue {
        client_id, client_host, instance_id, rack_id, subscribed_topic_names,
        subscribed_topic_regex, rebalance_timeout_ms, server_assignor
    }
    ConsumerGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp }
    ConsumerGroupTargetAssignmentMemberValue { topic_partitions }
    ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch, previous_member_epoch, state, assigned_partitions, partitions_pending_revocation
    }
    ConsumerGroupRegularExpressionValue { topics, version, timestamp }
    ShareGroupMetadataValue { epoch }
    ShareGroupMemberMetadataValue { client_id, client_host, rack_id, subscribed_topic_names }
    ShareGroupCurrentMemberAssignmentValue {
        member_epoch, previous_member_epoch, state, assigned_partitions
    }
    StreamsGroupMetadataValue { epoch }
    StreamsGroupMemberMetadataValue {
        client_id, client_host, instance_id, rack_id, rebalance_timeout_ms, topology_epoch, process_id,
        user_endpoint, client_tags
    }
    StreamsGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp }
    StreamsGroupTargetAssignmentMemberValue { active_tasks, standby_tasks }
    StreamsGroupCurrentMemberAssignmentValue {
        member_epoch, previous_member_epoch, state, active_tasks, standby_tasks,
        active_tasks_pending_revocation, standby_tasks_pending_revocation
    }
    StreamsGroupTopologyValue { epoch, subtopologies }
    messages::streams_group_member_metadata_value::Endpoint { host, port }
    messages::streams_group_member_metadata_value::KeyValue { key, value }
    messages::streams_group_target_assignment_member_value::TaskIds { subtopology_id, partitions }
    messages::streams_group_current_member_assignment_value::TaskIds { subtopology_id, partitions }
    messages::streams_group_topology_value::Subtopology {
        subtopology_id, source_topics, repartition_source_topics, repartition_sink_topics, state_changelog_topics
    }
    messages::streams_group_topology_value::TopicInfo { name, partitions, replication_factor }
    ConsumerProtocolSubscription { topics, rack_id, user_data }
    ConsumerProtocolAssignment { assigned_partitions, user_data }
    messages::consumer_protocol_assignment::TopicPartition { topic, partitions }
    messages::consumer_group_target_assignment_member_value::TopicPartition { topic_id, partitions }
    messages::consumer_group_current_member_assignment_value::TopicPartitions { topic_id, partitions }
    messages::share_group_current_member_assignment_value::TopicPartitions { topic_id, partitions }
    v1::StoredShareState { progress, leader_epoch, owner, sequence }
    v1::ShareProgress { records, leader_epoch, stored_at_ms }
    v1::ShareRecordStates { end_offset, unfinished, reasons }
    v1::UnfinishedRecords { first_offset, count, delivery_count, dead_letter }
    v1::DeadLetterReason { offset, reason }
    v1::RedrivenDeadLetter { offset, target_partition }
}

impl ToJson for v1::StoredDeadLetterState {
    fn to_json(&self) -> String {
        let done: Option<Vec<JsonObject>> = OffsetRanges::from_distances(&self.done).map(|done| {
            let ranges = done.ranges().iter();
            ranges
                .map(|it| JsonObject::default().with("start", &it.start.get()).with("end", &it.end.get()))
                .collect()
        });
        JsonObject::default()
            .with("done", &done)
            .with("producer_id", &self.producer_id)
            .with("step", &self.step)
            .to_json()
    }
}

impl ToJson for GroupMetadataValue {
    fn to_json(&self) -> String {
        let members: Vec<_> = self.members.iter().map(|it| member(it, &self.protocol_type)).collect();
        JsonObject::default()
            .with("protocol_type", &self.protocol_type)
            .with("generation", &self.generation)
            .with("protocol", &self.protocol)
            .with("leader", &self.leader)
            .with("current_state_timestamp", &self.current_state_timestamp)
            .with("members", &members)
            .to_json()
    }
}

fn member(member: &MemberMetadata, protocol_type: &str) -> JsonObject {
    JsonObject::default()
        .with("member_id", &member.member_id)
        .with("group_instance_id", &member.group_instance_id)
        .with("client_id", &member.client_id)
        .with("client_host", &member.client_host)
        .with("rebalance_timeout", &member.rebalance_timeout)
        .with("session_timeout", &member.session_timeout)
        .with("subscription", &*embedded::<ConsumerProtocolSubscription>(&member.subscription, protocol_type))
        .with("assignment", &*embedded::<ConsumerProtocolAssignment>(&member.assignment, protocol_type))
}

/// Other protocols, such as Connect's, have formats of their own, which stay in base64.
fn embedded<V: Versioned + ToJson + 'static>(bytes: &Bytes, protocol_type: &str) -> Box<dyn ToJson> {
    match (protocol_type == "consumer").then(|| V::from_bytes(bytes.clone())) {
        Some(Ok(value)) => Box::new(value),
        _ => Box::new(bytes.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMIT_KEY: &[u8] = b"\0\x01\0\x01g\0\x01t\0\0\0\x02";

    #[test]
    fn a_commit_is_decoded_and_damaged_bytes_are_not() {
        let value = OffsetCommitValue { offset: 17, ..OffsetCommitValue::default() }.to_bytes(3);
        let record = decode(COMMIT_KEY.into(), Some(value.clone())).unwrap();
        assert_eq!(record.key, r#"{"group":"g","topic":"t","partition":2,"type":"offset-commit"}"#);
        assert!(record.value.unwrap().starts_with(r#"{"offset":17,"#));
        for length in 0..COMMIT_KEY.len() {
            assert!(decode(Bytes::from_static(&COMMIT_KEY[..length]), None).is_none());
            assert_eq!(decode(COMMIT_KEY.into(), Some(value.slice(..length))).unwrap().value, None);
        }
    }
}
