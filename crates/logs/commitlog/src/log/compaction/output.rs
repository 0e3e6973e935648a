//! Writes a compacted segment under temporary names, which recovery removes.
//!
//! Its batches cover all offsets without a gap, as those of every segment do. Does not decide which records
//! stay.

use std::sync::Arc;

use vltava_model::batch::{Batch, BatchError, FilterOptions, MAX_BATCH_BYTES, RecordView};
use vltava_model::thresholds::Threshold;
use vltava_model::{LeaderEpoch, Offset};
use vltava_storage::StorageFile;

use crate::log::append_times::AppendTime;
use crate::log::damage::SegmentError;
use crate::log::location::{FileKind, LogLocation};
use crate::log::segment::{Extent, Segment, remove_files};
use crate::log::truncation_history::TruncationHistory;

/// The approximate size of a write. Concurrent appends do not wait longer than that for the disk.
const PIECE_BYTES: usize = 256 << 10;

/// A compacted segment that is being written.
pub(super) struct SegmentWriter {
    location: Arc<LogLocation>,
    segment: Segment,
    created_ms: i64,
    truncations: TruncationHistory,
    /// The offset after the last batch.
    next: Offset,
    /// The leader epoch of the last batch that was visited, and so of the offsets left out after `next`.
    epoch: Option<LeaderEpoch>,
    pending: Vec<Batch>,
    pending_bytes: usize,
    bytes: u64,
    is_kept: bool,
}

impl SegmentWriter {
    /// Begins a segment at `base` that counts as created at `created_ms`.
    pub(super) fn new(
        location: Arc<LogLocation>,
        base: Offset,
        created_ms: i64,
        truncations: TruncationHistory,
    ) -> Self {
        let segment = Segment::fresh(location.clone(), base);
        let pending = Vec::new();
        let epoch = None;
        Self {
            location,
            segment,
            created_ms,
            truncations,
            next: base,
            epoch,
            pending,
            pending_bytes: 0,
            bytes: 0,
            is_kept: false,
        }
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Where the next batch begins that leaves no gap.
    pub(super) const fn end(&self) -> Offset {
        self.next
    }

    /// Adds a batch as it is.
    pub(super) fn keep(&mut self, batch: &Batch) -> Result<(), SegmentError> {
        self.close_epoch(batch)?;
        if self.next < batch.header().base_offset {
            self.fill(batch.header().base_offset)?;
        }
        self.push(batch.clone())
    }

    /// Adds a batch without some of its records, or with another delete horizon. If its producer has to stay
    /// known, the batch keeps its offsets, because its sequence numbers are counted by them.
    pub(super) fn push_filtered(
        &mut self,
        batch: &Batch,
        delete_horizon_ms: Option<i64>,
        keeps_producer: bool,
        mut keeps: impl FnMut(RecordView<'_>) -> bool,
    ) -> Result<Result<(), BatchError>, SegmentError> {
        self.close_epoch(batch)?;
        let own_base = batch.header().base_offset;
        let mut base = if keeps_producer { own_base } else { self.next };
        let mut filtered =
            batch.filter_records(FilterOptions { base, keeps_producer, delete_horizon_ms }, &mut keeps);
        let fits = |filtered: &Batch| filtered.bytes().len() <= MAX_BATCH_BYTES;
        if !matches!(&filtered, Ok(filtered) if filtered.as_ref().is_none_or(fits)) {
            // Larger deltas make it too large, or a timestamp is too far from the delete horizon. With its
            // own base offset and horizon, the records stay as they are.
            base = own_base;
            filtered = batch
                .filter_records(FilterOptions { base, keeps_producer, delete_horizon_ms: None }, &mut keeps);
        }
        match filtered {
            Err(error) => return Ok(Err(error)),
            Ok(Some(filtered)) => {
                if self.next < base {
                    self.fill(base)?;
                }
                self.push(filtered)?;
            }
            Ok(None) if keeps_producer => self.keep(&batch.without_records())?,
            Ok(None) => {}
        }
        Ok(Ok(()))
    }

    /// Prepares for the next batch. If the leader epoch changes, an empty batch with the earlier epoch covers
    /// the offsets left out before, so that each epoch begins where it did. Likewise below the log start: the
    /// log's first batch must not begin earlier than it did, because the leader has told followers to begin
    /// there.
    pub(super) fn close_epoch(&mut self, batch: &Batch) -> Result<(), SegmentError> {
        let header = batch.header();
        if self.epoch != header.leader_epoch && self.next < header.base_offset {
            self.epoch = self.epoch.or(header.leader_epoch);
            self.fill(header.base_offset)?;
        }
        self.epoch = header.leader_epoch;
        Ok(())
    }

    fn fill(&mut self, end: Offset) -> Result<(), SegmentError> {
        self.push(Batch::gap_filler(self.next, end, self.epoch.unwrap_or_default()))
    }

    fn push(&mut self, batch: Batch) -> Result<(), SegmentError> {
        self.next = batch.header().end_offset();
        self.pending_bytes += batch.bytes().len();
        self.bytes += batch.bytes().len() as u64;
        self.pending.push(batch);
        if self.pending_bytes < Threshold::CompactionPiece.or(PIECE_BYTES) { Ok(()) } else { self.write() }
    }

    fn write(&mut self) -> Result<(), SegmentError> {
        if !self.pending.is_empty() {
            // `finish` sets the time of the last append.
            let created = AppendTime { created_ms: self.created_ms, last_append_ms: None };
            let files = self.segment.append(&self.pending, created, &self.truncations, 0)?;
            // Keeps the final sync short, so that it delays others less.
            files.write_out(self.pending_bytes as u64);
            self.pending.clear();
            self.pending_bytes = 0;
        }
        Ok(())
    }

    /// Ends the segment at `end`, and syncs it with its names.
    pub(super) fn finish(
        mut self,
        end: Offset,
        last_append_ms: Option<i64>,
    ) -> Result<StagedSegment, SegmentError> {
        if self.next < end {
            self.fill(end)?;
        }
        self.write()?;
        self.segment.set_last_append(last_append_ms);
        self.segment.write_indexes()?;
        // Only the time index has the time of the last append. Without it the creation time of the oldest
        // source would count, and retention would delete the segment too early.
        let times = self.location.path(self.segment.base(), FileKind::TimeIndex);
        self.location.storage.open(&times)?.sync_data()?;
        self.segment.files()?.sync_data()?;
        let base = self.segment.base();
        let extent = self.segment.extent()?;
        assert_eq!(extent.end, end, "a segment takes the place of others when it ends where they did");
        self.is_kept = true;
        Ok(StagedSegment { location: self.location.clone(), base, extent, is_installed: false })
    }
}

impl Drop for SegmentWriter {
    fn drop(&mut self) {
        if !self.is_kept {
            remove_staged_files(&self.location, self.segment.base());
        }
    }
}

/// A compacted segment that is ready to replace others.
pub(super) struct StagedSegment {
    pub(super) location: Arc<LogLocation>,
    pub(super) base: Offset,
    pub(super) extent: Extent,
    /// Whether its files have their final names.
    pub(super) is_installed: bool,
}

impl Drop for StagedSegment {
    fn drop(&mut self) {
        if !self.is_installed {
            remove_staged_files(&self.location, self.base);
        }
    }
}

/// Removes the temporary files. The next start removes what stays.
fn remove_staged_files(location: &LogLocation, base: Offset) {
    if let Err(error) = remove_files(location, base) {
        tracing::debug!(log = %location.dir.display(), %error, "an unfinished segment stays until the next start");
    }
}
