//! The part of a Fetch response for one partition. The caller fills in the partition's index.

use bytes::Bytes;
use vltava_broker_core::requests::read::{Isolation, Position, Slice};
use vltava_kafka::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, LeaderIdAndEpoch, PartitionData,
};
use vltava_model::epochs::EpochEnd;
use vltava_model::{NodeId, Refusal};

use crate::errors;
use crate::fields::{node_id, offset};

/// The slice is empty if there are no records yet.
pub fn records(position: &Position, slice: Slice) -> PartitionData {
    let mut response = with_offsets(position);
    response.records = Some(slice.bytes);
    if position.isolation == Isolation::ReadCommitted {
        response.aborted_transactions = Some(slice.aborted.iter().map(aborted_transaction).collect());
    }
    response
}

/// The client has read records that this log does not have. The two agree up to `common`.
pub fn diverging(position: &Position, common: EpochEnd) -> PartitionData {
    let diverging_epoch = EpochEndOffset { epoch: common.epoch.get() as i32, end_offset: offset(common.end) };
    PartitionData { diverging_epoch, ..with_offsets(position) }
}

pub fn to_follower(position: &Position, follower: NodeId) -> PartitionData {
    PartitionData { preferred_read_replica: node_id(follower), ..with_offsets(position) }
}

/// It has no offsets: this replica's may be stale, and clients would compute their lag from them.
pub fn to_leader(leader: NodeId) -> PartitionData {
    PartitionData { preferred_read_replica: node_id(leader), ..blank() }
}

pub fn refused(refusal: &Refusal) -> PartitionData {
    PartitionData {
        error_code: errors::code(refusal),
        high_watermark: refusal.high_watermark.map_or(-1, offset),
        log_start_offset: refusal.log_start.map_or(-1, offset),
        current_leader: errors::new_leader(refusal).map_or_else(LeaderIdAndEpoch::default, |(id, epoch)| {
            LeaderIdAndEpoch { leader_id: node_id(id), leader_epoch: epoch.get() as i32 }
        }),
        ..blank()
    }
}

fn blank() -> PartitionData {
    PartitionData {
        high_watermark: -1,
        aborted_transactions: None,
        records: Some(Bytes::new()),
        ..PartitionData::default()
    }
}

fn with_offsets(position: &Position) -> PartitionData {
    // Read before the high watermark, so that it is never above it.
    let last_stable_offset = offset(position.reported_end(Isolation::ReadCommitted));
    PartitionData {
        high_watermark: offset(position.reported_end(Isolation::ReadUncommitted)),
        last_stable_offset,
        log_start_offset: offset(position.handle.shared().reported_log_start()),
        ..blank()
    }
}

fn aborted_transaction(it: &vltava_commitlog::log::AbortedTransaction) -> AbortedTransaction {
    AbortedTransaction {
        producer_id: i64::try_from(it.producer.get()).unwrap_or(i64::MAX),
        first_offset: offset(it.first),
    }
}
