//! The record states of a share group that a client keeps in order to undo a reset. An offset alone would make the group
//! repeat the finished records after it.
//!
//! The encoding is the topic id, the partition index, and the message `ShareRecordStates`.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use vltava_broker_groups::groups::share_records::{records_from_proto, records_to_proto};
use vltava_coordinator::share_partition::StoredState;
use vltava_model::{ErrorCode, PartitionIndex, Refusal, TopicId, TopicPartition};

/// Empty if the start offset describes the state completely.
pub fn encode(partition: TopicPartition, state: &StoredState) -> Bytes {
    if state.unfinished.is_empty() {
        return Bytes::new();
    }
    let mut bytes = partition.topic.to_bytes().to_vec();
    bytes.put_u32(partition.partition.get());
    bytes.extend(records_to_proto(state).encode_to_vec());
    bytes.into()
}

pub fn decode_all(saved: Vec<Bytes>) -> Result<BTreeMap<TopicPartition, StoredState>, Refusal> {
    let states: Option<_> = saved.into_iter().map(decode).collect();
    states.ok_or_else(|| {
        Refusal::new(ErrorCode::InvalidRequest, "a saved state of the share group is corrupted")
    })
}

fn decode(mut bytes: Bytes) -> Option<(TopicPartition, StoredState)> {
    let topic = TopicId::new(bytes.try_get_u128().ok()?);
    let partition = TopicPartition::new(topic, PartitionIndex::new(bytes.try_get_u32().ok()?));
    let mut state = records_from_proto(Message::decode(bytes).ok()?);
    // Nothing bounds the reasons that a client sends here, and every later write would repeat them.
    state.reasons.clear();
    state.check().ok().map(|()| (partition, state))
}
