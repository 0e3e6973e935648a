//! Converts the numbers in Kafka's messages to and from the types of `model`.

use vltava_broker_core::requests::read::Isolation;
use vltava_model::{ErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, Refusal};

pub fn isolation(level: i8) -> Result<Isolation, Refusal> {
    match level {
        0 => Ok(Isolation::ReadUncommitted),
        1 => Ok(Isolation::ReadCommitted),
        other => Err(Refusal::new(
            ErrorCode::InvalidRequest,
            format!("isolation level {other} is neither 0 nor 1"),
        )),
    }
}

/// Fails for a negative index, which Kafka's field allows.
pub fn partition(index: i32) -> Result<PartitionIndex, Refusal> {
    u32::try_from(index).map(PartitionIndex::new).map_err(|_| {
        Refusal::new(ErrorCode::UnknownTopicOrPartition, "a partition index must not be negative")
    })
}

/// The leader epoch that a client expects; `None` if the field is negative.
pub fn epoch(epoch: i32) -> Option<LeaderEpoch> {
    u32::try_from(epoch).ok().map(LeaderEpoch::new)
}

pub fn offset(offset: Offset) -> i64 {
    i64::try_from(offset.get()).unwrap_or(i64::MAX)
}

pub fn node_id(node: NodeId) -> i32 {
    i32::try_from(node.get()).unwrap_or(i32::MAX)
}
