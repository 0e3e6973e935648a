//! Keeps batches without records out of Fetch responses (ADR 38).
//!
//! Compaction and restores leave such batches. They are legal, but several clients stall, rewind or crash on them. So
//! they are omitted, and where no record follows, a synthetic commit marker moves the consumer's position past them.

use std::sync::Arc;

use bytes::Bytes;
use vltava_broker_core::requests::read::{self, Position, Slice};
use vltava_broker_core::state::BrokerState;
use vltava_model::batch::{Batch, BatchHeader, EndMarker, NO_TIMESTAMP, TransactionResult};
use vltava_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Refusal};
use vltava_threads::{joined, offload};

/// How many further reads one request may use to find the records after empty batches.
const READS_MAX: usize = 32;
/// The minimum size of such a read: about a thousand empty batches, however little the client fetches.
const READ_BYTES_MIN: usize = 64 << 10;

/// Producer ids are allocated upwards from 0, so no transaction has this one.
const MARKER_PRODUCER: ProducerId = ProducerId::new(i64::MAX as u64);
/// Some clients that use earlier versions of Fetch deliver control records to the application.
const FIRST_VERSION_THAT_HIDES_MARKERS: i16 = 11;
/// Clients add 1 to a batch's last offset delta in 32 bits.
const MARKER_OFFSETS_MAX: u64 = 1 << 30;

/// Rewrites the results of one Fetch request, which may have `max_bytes` in all, including the `deferred_bytes`
/// that are not in `results`.
pub async fn omit(
    state: &Arc<BrokerState>,
    version: i16,
    positions: &[Position],
    results: &mut [Result<Slice, Refusal>],
    max_bytes: usize,
    deferred_bytes: usize,
) {
    let mut total_bytes: usize = results.iter().flatten().map(|slice| slice.bytes.len()).sum();
    total_bytes += deferred_bytes;
    let mut reads_left = READS_MAX;
    for (position, result) in positions.iter().zip(results) {
        let Ok(slice) = result else { continue };
        if slice.bytes.is_empty() {
            continue;
        }
        total_bytes -= slice.bytes.len();
        let batches = non_empty(&slice.bytes, usize::MAX);
        if has_record_from(&batches, position.offset).await {
            slice.bytes = batches;
        } else {
            // Only the first batch of a response may exceed its limit.
            let room = Room { bytes: max_bytes.saturating_sub(total_bytes), may_exceed: total_bytes == 0 };
            let gap = Gap::of(position.offset, slice);
            *slice = match Box::pin(read_past(state, position, gap, room, &mut reads_left)).await {
                Ok(records) => records,
                Err(gap) => gap.marker(version),
            };
        }
        total_bytes += slice.bytes.len();
    }
}

/// The space that is left in a response.
#[derive(Clone, Copy)]
struct Room {
    bytes: usize,
    may_exceed: bool,
}

/// Offsets without records, from the fetch offset on.
#[derive(Clone, Copy, Debug)]
struct Gap {
    start: Offset,
    end: Offset,
    /// Consumers check the epoch of their last batch after a change of leader, to detect a truncation.
    last_epoch: LeaderEpoch,
}

impl Gap {
    fn of(start: Offset, slice: &Slice) -> Self {
        let last_epoch = read::headers(&slice.bytes).last().and_then(|header| header.leader_epoch);
        Self { start, end: slice.next, last_epoch: last_epoch.unwrap_or_default() }
    }

    /// A control batch that ends where the gap does.
    fn marker(self, version: i16) -> Slice {
        let marker = EndMarker {
            producer: MARKER_PRODUCER,
            epoch: ProducerEpoch::new(0),
            result: TransactionResult::Commit,
            coordinator_epoch: LeaderEpoch::ZERO,
        };
        let batch = marker.to_batch(NO_TIMESTAMP);
        if version >= FIRST_VERSION_THAT_HIDES_MARKERS {
            // kafkajs advances by the offsets of records only.
            let batch = batch.with_position(Offset::new(self.end.get() - 1), self.last_epoch);
            return Slice { bytes: batch.into_bytes(), next: self.end, aborted: Vec::new() };
        }
        // Every client discards a record below its fetch offset, and these then continue after the batch.
        let skipped = self.end.since(self.start).min(MARKER_OFFSETS_MAX);
        let batch = batch.with_position(Offset::ZERO, self.last_epoch).extended_to(Offset::new(skipped + 1));
        let mut bytes = Vec::from(batch.into_bytes());
        // The checksum does not cover the base offset, which is -1 for a fetch at offset 0.
        let base_offset = (self.start.to_wire() - 1).to_be_bytes();
        bytes[..base_offset.len()].copy_from_slice(&base_offset);
        Slice { bytes: bytes.into(), next: Offset::new(self.start.get() + skipped), aborted: Vec::new() }
    }
}

/// The first records after a gap; or the gap as far as it is known, if they do not exist, fit or arrive at once.
async fn read_past(
    state: &Arc<BrokerState>,
    position: &Position,
    mut gap: Gap,
    room: Room,
    reads_left: &mut usize,
) -> Result<Slice, Gap> {
    let max_bytes = position.max_bytes.min(room.bytes);
    while *reads_left > 0 {
        *reads_left -= 1;
        let next = Position { offset: gap.end, max_bytes: max_bytes.max(READ_BYTES_MIN), ..position.clone() };
        // The consumer's next fetch starts at this offset, and gets the error if it persists.
        let Some(Ok(slice)) = read::read_unless_downloading(state, &next).await else { break };
        if slice.bytes.is_empty() {
            break;
        }
        let bytes = non_empty(&slice.bytes, max_bytes);
        let Some(last) = read::headers(&bytes).last() else {
            gap = Gap::of(gap.start, &slice);
            continue;
        };
        if bytes.len() > room.bytes && !room.may_exceed {
            break;
        }
        read::count_as_fetched(position, &bytes);
        return Ok(Slice { bytes, next: last.end_offset(), aborted: slice.aborted });
    }
    Err(gap)
}

/// The batches that have records: the first, and further ones up to `max_bytes`. Copies nothing if that is all of them.
fn non_empty(batches: &Bytes, max_bytes: usize) -> Bytes {
    if batches.len() <= max_bytes && read::headers(batches).all(|header| header.record_count > 0) {
        return batches.clone();
    }
    let mut kept = Vec::new();
    let mut rest = &batches[..];
    for header in read::headers(batches) {
        let (batch, after) = rest.split_at(header.length);
        rest = after;
        if header.record_count == 0 {
            continue;
        }
        if !kept.is_empty() && kept.len() + batch.len() > max_bytes {
            break;
        }
        kept.extend_from_slice(batch);
    }
    kept.into()
}

/// Whether non-empty batches have a record at or after `from`. The one that covers `from` may have lost its last records.
async fn has_record_from(batches: &Bytes, from: Offset) -> bool {
    let Ok(Some(first)) = BatchHeader::peek(batches) else { return false };
    let offsets_before = from.get().saturating_sub(first.base_offset.get());
    if first.length < batches.len() || u64::from(first.record_count) > offsets_before {
        return true;
    }
    let bytes = batches.clone();
    let decode = move || {
        let mut is_found = false;
        let visited =
            Batch::parse(bytes).and_then(|batch| batch.visit(|record| is_found |= record.offset >= from));
        // A batch that can't be decoded must not be skipped: the client reports it.
        is_found || visited.is_err()
    };
    joined(offload(decode)).await
}

#[cfg(test)]
mod tests;
