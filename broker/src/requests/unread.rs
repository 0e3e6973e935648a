//! What a `read_committed` consumer finds from an offset on: end markers and aborted records take up offsets,
//! but are invisible to it.

use vltava_commitlog::log::{AbortedBatches, LogReader, ReadError};
use vltava_model::Offset;
use vltava_model::batch::{BatchHeader, NO_TIMESTAMP};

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
    /// Its timestamp, in milliseconds since 1970.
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
            let aborted = AbortedBatches::new(&aborted);
            let mut bytes = &read.bytes[..];
            // The reader has verified them.
            while let Ok(Some(header)) = BatchHeader::peek(bytes) {
                bytes = bytes.get(header.length..).unwrap_or_default();
                let begin = header.base_offset.max(from);
                let last = header.last_offset();
                if header.is_control || aborted.contains(&header) {
                    unread.invisible += (last.get() + 1).saturating_sub(begin.get());
                    continue;
                }
                let is_first_batch = unread == Self::default();
                unread.first_record = unread.first_record.or(Some(begin));
                if is_first_batch && !header.is_transactional {
                    budget = 0;
                    break;
                }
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
}
