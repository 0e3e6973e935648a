//! Records of groups, in the formats that Kafka 4.4 writes: monitoring tools read `__consumer_offsets`
//! directly, and know no other format.

use bytes::Bytes;
use vltava_coordinator::{
    GroupId, GroupRecord, MemberRecord, OffsetAndMetadata, OffsetKey, Record, SourceOffset,
};
use vltava_kafka::messages::group_metadata_key::GroupMetadataKey;
use vltava_kafka::messages::group_metadata_value::{GroupMetadataValue, MemberMetadata};
use vltava_kafka::messages::offset_commit_key::OffsetCommitKey;
use vltava_kafka::messages::offset_commit_value::OffsetCommitValue;
use vltava_kafka::{DecodeError, GroupRecordKey, RecordKey, Versioned};
use vltava_model::{LeaderEpoch, Offset, PartitionIndex, TopicId};

use super::consumer_records::{self, from_millis, to_millis};
use super::share_records::{self, DEAD_LETTERS_KEY, STATE_KEY};
use super::streams_records;

const OFFSET_VERSION: i16 = 4;
/// The last version that has an expiry time.
const EXPIRING_OFFSET_VERSION: i16 = 1;
const GROUP_VERSION: i16 = 3;
/// Encodes [`SourceOffset::is_assumed`].
const ASSUMED_SOURCE_OFFSET: i64 = -2;

/// A record's key and value; a missing value is a tombstone.
pub fn encode(record: Record) -> (Bytes, Option<Bytes>) {
    match record {
        Record::Offset { group, key, value } => (offset_key(&group, &key), value.map(offset_value)),
        Record::PendingOffset { group, key, value, .. } => {
            (offset_key(&group, &key), Some(offset_value(value)))
        }
        Record::Group { group, value } => {
            let value = value.map(|group| group_value(group).to_bytes(GROUP_VERSION));
            (GroupMetadataKey { group: group.to_string() }.to_bytes(), value)
        }
        Record::Consumer { group, fact } => consumer_records::encode(&group, fact),
        Record::Share { group, fact } => share_records::encode(&group, fact),
        Record::Streams { group, fact } => streams_records::encode(&group, fact),
    }
}

fn offset_key(group: &GroupId, key: &OffsetKey) -> Bytes {
    let key = OffsetCommitKey {
        group: group.to_string(),
        topic: key.topic.to_string(),
        partition: key.partition.get() as i32,
    };
    key.to_bytes()
}

fn offset_value(committed: OffsetAndMetadata) -> Bytes {
    let version = if committed.expires_ms.is_some() { EXPIRING_OFFSET_VERSION } else { OFFSET_VERSION };
    let value = OffsetCommitValue {
        offset: committed.offset.get() as i64,
        leader_epoch: committed.leader_epoch.map_or(-1, |epoch| epoch.get() as i32),
        metadata: committed.metadata.to_string(),
        commit_timestamp: committed.at_ms,
        expire_timestamp: committed.expires_ms.unwrap_or(-1),
        topic_id: committed.topic_id.map(TopicId::to_bytes).unwrap_or_default(),
        is_mirrored: committed.is_mirrored,
        source_offset: committed
            .source
            .map_or(-1, |it| if it.is_assumed { ASSUMED_SOURCE_OFFSET } else { it.offset.get() as i64 }),
    };
    value.to_bytes(version)
}

fn member_value(member: MemberRecord) -> MemberMetadata {
    MemberMetadata {
        member_id: member.member.to_string(),
        group_instance_id: member.instance.map(|instance| instance.to_string()),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        rebalance_timeout: to_millis(member.rebalance_timeout),
        session_timeout: to_millis(member.session_timeout),
        subscription: member.subscription,
        assignment: member.assignment,
    }
}

fn group_value(group: GroupRecord) -> GroupMetadataValue {
    GroupMetadataValue {
        protocol_type: group.protocol_type.to_string(),
        generation: group.generation,
        protocol: group.protocol.map(|name| name.to_string()),
        leader: group.leader.map(|leader| leader.to_string()),
        current_state_timestamp: group.since_ms.unwrap_or(-1),
        members: group.members.into_iter().map(member_value).collect(),
    }
}

/// Decodes a record; `None` for a kind that this release does not use.
pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Record>, DecodeError> {
    let record = match GroupRecordKey::from_bytes(key.clone()) {
        Ok(GroupRecordKey::OffsetCommit(key)) => Record::Offset {
            group: GroupId::from(key.group),
            key: OffsetKey {
                topic: key.topic.into(),
                partition: PartitionIndex::new(u32::try_from(key.partition).unwrap_or_default()),
            },
            value: value.map(read_offset).transpose()?,
        },
        Ok(GroupRecordKey::GroupMetadata(key)) => {
            Record::Group { group: GroupId::from(key.group), value: value.map(read_group).transpose()? }
        }
        Ok(key) if share_records::has(&key) => {
            return Ok(share_records::decode(key, value)?.map(|(group, fact)| Record::Share { group, fact }));
        }
        Ok(key) => {
            if let Some((group, fact)) = streams_records::decode(&key, value.as_ref())? {
                return Ok(Some(Record::Streams { group, fact }));
            }
            let fact = consumer_records::decode(key, value)?;
            return Ok(fact.map(|(group, fact)| Record::Consumer { group, fact }));
        }
        // An undecodable share state is an error: without it, the group would start over, and skip or repeat records.
        Err(unknown @ DecodeError::UnknownRecord(STATE_KEY | DEAD_LETTERS_KEY)) => {
            let (group, fact) = share_records::decode_state(key, value).ok_or(unknown)?;
            Record::Share { group, fact }
        }
        Err(DecodeError::UnknownRecord(_)) => return Ok(None),
        Err(error) => return Err(error),
    };
    Ok(Some(record))
}

fn read_offset(value: Bytes) -> Result<OffsetAndMetadata, DecodeError> {
    let value = OffsetCommitValue::from_bytes(value)?;
    let is_assumed = value.source_offset == ASSUMED_SOURCE_OFFSET;
    Ok(OffsetAndMetadata {
        offset: Offset::new(u64::try_from(value.offset).unwrap_or_default()),
        leader_epoch: u32::try_from(value.leader_epoch).ok().map(LeaderEpoch::new),
        metadata: value.metadata.into(),
        at_ms: value.commit_timestamp,
        expires_ms: (value.expire_timestamp >= 0).then_some(value.expire_timestamp),
        topic_id: Some(value.topic_id).filter(|id| *id != [0; 16]).and_then(|id| TopicId::from_slice(&id)),
        is_mirrored: value.is_mirrored,
        source: Offset::from_wire(if is_assumed { value.offset } else { value.source_offset })
            .map(|offset| SourceOffset { offset, is_assumed }),
    })
}

fn read_member(member: MemberMetadata) -> MemberRecord {
    let session = from_millis(member.session_timeout).unwrap_or_default();
    MemberRecord {
        member: member.member_id.into(),
        instance: member.group_instance_id.map(Into::into),
        client_id: member.client_id.into(),
        client_host: member.client_host.into(),
        // Version 0 has none.
        rebalance_timeout: from_millis(member.rebalance_timeout).unwrap_or(session),
        session_timeout: session,
        subscription: member.subscription,
        assignment: member.assignment,
    }
}

fn read_group(value: Bytes) -> Result<GroupRecord, DecodeError> {
    let value = GroupMetadataValue::from_bytes(value)?;
    Ok(GroupRecord {
        protocol_type: value.protocol_type.into(),
        generation: value.generation,
        protocol: value.protocol.map(Into::into),
        leader: value.leader.map(Into::into),
        since_ms: (value.current_state_timestamp >= 0).then_some(value.current_state_timestamp),
        members: value.members.into_iter().map(read_member).collect(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn committed() -> OffsetAndMetadata {
        OffsetAndMetadata {
            offset: Offset::new(17),
            leader_epoch: Some(LeaderEpoch::new(3)),
            metadata: "m".into(),
            at_ms: 5,
            expires_ms: None,
            topic_id: Some(TopicId::new(9)),
            is_mirrored: false,
            source: None,
        }
    }

    fn group() -> GroupRecord {
        let member = MemberRecord {
            member: "a-1".into(),
            instance: Some("one".into()),
            client_id: "a".into(),
            client_host: "/127.0.0.1".into(),
            rebalance_timeout: Duration::from_secs(300),
            session_timeout: Duration::from_secs(45),
            subscription: Bytes::from_static(b"s"),
            assignment: Bytes::from_static(b"p"),
        };
        GroupRecord {
            protocol_type: "consumer".into(),
            generation: 2,
            protocol: Some("range".into()),
            leader: Some("a-1".into()),
            since_ms: Some(8),
            members: vec![member],
        }
    }

    #[test]
    fn records_round_trip_in_the_versions_that_monitors_know() {
        let key = OffsetKey { topic: "t".into(), partition: PartitionIndex::new(4) };
        let offset = |value| Record::Offset { group: "g".into(), key: key.clone(), value };
        let id = None;
        let stamp = Some(100);
        let expiring =
            OffsetAndMetadata { leader_epoch: None, expires_ms: stamp, topic_id: id, ..committed() };
        let stored = [
            (offset(Some(committed())), Some(4)),
            (offset(Some(expiring)), Some(1)),
            (offset(None), None),
            (Record::Group { group: "g".into(), value: Some(group()) }, Some(3)),
            (Record::Group { group: "g".into(), value: None }, None),
        ];
        for (record, version) in stored {
            let (key, value) = encode(record.clone());
            assert_eq!(value.as_ref().map(|value| value[1]), version);
            assert_eq!(decode(key, value), Ok(Some(record)));
        }
    }

    #[test]
    fn unknown_records_are_skipped_and_malformed_ones_rejected() {
        assert_eq!(decode(Bytes::from_static(b"\0\x04\0\x01g"), None), Ok(None));
        assert_eq!(decode(Bytes::from_static(b"\0\x63"), None), Ok(None));
        assert!(decode(Bytes::from_static(b"\0"), None).is_err());
        assert!(decode(Bytes::from_static(b"\0\x02\0\x01g"), Some(Bytes::from_static(b"\0\x63"))).is_err());
    }
}
