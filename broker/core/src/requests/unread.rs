//! What a `read_committed` consumer finds from an offset on: end markers, aborted records and empty batches
//! take up offsets, but are invisible to it.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use vltava_commitlog::log::{AbortedBatches, AbortedTransaction, LogReader, ReadError};
use vltava_model::batch::{Batch, BatchError, NO_TIMESTAMP};
use vltava_model::{Offset, Refusal};
use vltava_threads::{joined, offload};

use super::read::{self, Isolation, Position, ReadRole};
use crate::shard::handle::PartitionHandle;
use crate::state::BrokerState;

/// The size of one read, in bytes.
const CHUNK_BYTES: usize = 64 << 10;
/// The scan limit in bytes. Offsets beyond it count as records: a group that is so far behind has a lag in
/// any case.
const MAX_SCAN_BYTES: usize = 1 << 20;

/// The result of a scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unread {
    /// The first visible record.
    pub first_record: Option<Offset>,
    /// Its timestamp, in milliseconds since 1970. Without `first_record` it is an estimate.
    pub timestamp_ms: Option<i64>,
    /// How many offsets hold no visible record.
    pub invisible: u64,
}

impl Unread {
    /// Scans from `from` up to `end`. If the first batch is not transactional, the topic is assumed to have
    /// no transactions, and the scan stops.
    pub fn scan(reader: &LogReader, from: Offset, end: Offset) -> Result<Self, ReadError> {
        let mut unread = Self::default();
        let mut offset = from;
        let mut budget = MAX_SCAN_BYTES;
        while offset < end && budget > 0 {
            let removals = reader.removals();
            let read = match reader.read_tail(offset, CHUNK_BYTES, end) {
                Some(read) => read,
                None => reader.read(offset, CHUNK_BYTES, end)?,
            };
            // If aborted transactions were removed meanwhile, compaction has removed their records, too.
            let aborted = reader.aborted(removals, read.first, read.end).unwrap_or_default();
            if unread.add_batches(&read.bytes, &aborted, from).is_break() {
                break;
            }
            budget = budget.saturating_sub(read.bytes.len().max(1));
            if read.end <= offset {
                break;
            }
            offset = read.end;
        }
        if let Some(first) = unread.first_record {
            let found = reader.first_from(first, end)?;
            unread.timestamp_ms =
                found.map(|found| found.timestamp_ms).filter(|found| *found != NO_TIMESTAMP);
        }
        Ok(unread)
    }

    /// Scans from an offset that only the remote store has. Reads cost requests there, so it stops at the first record.
    pub async fn scan_remote(
        state: &Arc<BrokerState>,
        handle: PartitionHandle,
        from: Offset,
    ) -> Result<Self, Refusal> {
        let isolation = Isolation::ReadCommitted;
        let mut position = Position {
            handle,
            offset: from,
            max_bytes: CHUNK_BYTES,
            epoch: None,
            isolation,
            role: ReadRole::Leader,
        };
        let mut unread = Self::default();
        for _ in 0..MAX_SCAN_BYTES / CHUNK_BYTES {
            let slice = read::read_uncounted(state, &position).await?;
            if slice.bytes.is_empty() {
                break;
            }
            // It breaks only at a record, which ends this loop anyway.
            let _ = unread.add_batches(&slice.bytes, &slice.aborted, from);
            if let Some(first) = unread.first_record {
                unread.timestamp_ms = joined(offload(move || first_timestamp(slice.bytes, first))).await?;
                break;
            }
            position.offset = slice.next;
        }
        Ok(unread)
    }

    /// For an offset that only the remote store has, without a request to it: the newest timestamp of its segment, or
    /// else that of the first local record. So the age is a lower bound.
    pub fn estimate(
        handle: &PartitionHandle,
        reader: &LogReader,
        from: Offset,
        end: Offset,
    ) -> Result<Self, ReadError> {
        let tier = handle.shared().led_tier();
        let of_segment =
            tier.and_then(|tier| tier.manifest.segments_from(from).next().map(|it| it.max_timestamp));
        let timestamp_ms = match of_segment {
            Some(timestamp_ms) => Some(timestamp_ms),
            None => reader.first_from(reader.log_start(), end)?.map(|found| found.timestamp_ms),
        };
        Ok(Self { timestamp_ms: timestamp_ms.filter(|found| *found != NO_TIMESTAMP), ..Self::default() })
    }

    /// Breaks if the topic seems to have no transactions.
    fn add_batches(
        &mut self,
        batches: &[u8],
        aborted: &[AbortedTransaction],
        from: Offset,
    ) -> ControlFlow<()> {
        let aborted = AbortedBatches::new(aborted);
        for header in read::headers(batches) {
            let begin = header.base_offset.max(from);
            if header.is_control || header.record_count == 0 || aborted.contains(&header) {
                self.invisible += header.end_offset().get().saturating_sub(begin.get());
                continue;
            }
            let is_first_batch = *self == Self::default();
            self.first_record = self.first_record.or(Some(begin));
            if is_first_batch && !header.is_transactional {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }
}

/// The timestamp of the first record at or after an offset.
fn first_timestamp(batches: Bytes, from: Offset) -> Result<Option<i64>, BatchError> {
    for batch in Batch::split(batches, usize::MAX)?.iter().filter(|batch| batch.header().end_offset() > from)
    {
        for record in batch.records()? {
            let record = record?;
            if record.offset >= from {
                return Ok(Some(record.timestamp_ms).filter(|found| *found != NO_TIMESTAMP));
            }
        }
    }
    Ok(None)
}
