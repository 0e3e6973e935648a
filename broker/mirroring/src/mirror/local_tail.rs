//! Finds the last committed record of a local log, with which the comparison with the source begins.

use std::ops::Range;
use std::sync::Arc;

use vltava_broker_core::requests::read::{self, Isolation, Position, ReadRole, Slice};
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_commitlog::log::AbortedBatches;
use vltava_mirror::{Fingerprint, LocalTail};
use vltava_model::batch::Batch;
use vltava_model::{ErrorCode, Offset, Refusal};

use super::budget::Budget;

/// If this many batches at the end have no committed record, only their offsets are compared.
const BATCHES_MAX: usize = 1024;

/// All offsets below `end` must be stable.
pub(super) async fn read_tail(
    state: &Arc<BrokerState>,
    budget: &Budget,
    handle: &PartitionHandle,
    end: Offset,
) -> Result<LocalTail, Refusal> {
    let _permit = budget.tail_reads.acquire(1).await;
    let mut tail = LocalTail { offsets: end..end, last_record: None };
    for _ in 0..BATCHES_MAX {
        let unread = handle.shared().log_start()..tail.offsets.start;
        if unread.is_empty() || tail.last_record.is_some() {
            break;
        }
        let position = Position {
            handle: handle.clone(),
            offset: Offset::new(unread.end.get() - 1),
            max_bytes: 1,
            epoch: None,
            isolation: Isolation::ReadCommitted,
            role: ReadRole::Leader,
        };
        let slice = read::read_uncounted(state, &position).await?;
        tail = budget.compute(move || tail_from(slice, &unread, end)).await?;
    }
    Ok(tail)
}

/// Extends the tail by the batch that has the last of the `unread` offsets.
fn tail_from(slice: Slice, unread: &Range<Offset>, end: Offset) -> Result<LocalTail, Refusal> {
    let batches = Batch::split(slice.bytes, usize::MAX)?;
    let batch = batches.first().ok_or_else(|| {
        Refusal::new(ErrorCode::OffsetNotAvailable, "the end of the local log is not readable yet")
    })?;
    // A former primary's log has transactions of its own.
    let is_aborted = AbortedBatches::new(&slice.aborted).contains(batch.header());
    let last_record = if is_aborted { None } else { Fingerprint::of_last(batch, unread)? };
    let start = last_record.map_or(batch.header().base_offset.max(unread.start), |record| record.offset);
    Ok(LocalTail { offsets: start..end, last_record })
}
