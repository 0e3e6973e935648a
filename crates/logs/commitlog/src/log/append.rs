//! Appending a batch, and starting a new segment when one is due.
//!
//! Producers' sequence numbers are checked before.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vltava_model::batch::Batch;
use vltava_model::{LeaderEpoch, Offset};

use super::append_times::SourceSegment;
use super::config::millis;
use super::damage::SegmentError;
use super::error::{AppendError, LogError};
use super::log::Log;
use super::segment::{OFFSETS_MAX, Segment};
use vltava_storage::{StorageFile, is_full, is_out_of_descriptors};

/// An appended batch that is not durable yet, as the journal needs it.
#[derive(Clone)]
pub struct AppendedBatch {
    pub base: Offset,
    /// The offset after its last record.
    pub end: Offset,
    /// Exactly as in the segment.
    pub bytes: Bytes,
    /// Syncing it makes the batch durable, with all batches before it in the same segment.
    pub segment: Arc<dyn StorageFile>,
    /// Whether the batch began a new segment.
    pub rolled: bool,
}

/// Appended batches that are not durable yet, all in one segment.
pub struct AppendedRun {
    /// How many of the given batches were appended.
    pub batches: usize,
    /// See [`AppendResult::segment`].
    pub segment: Arc<dyn StorageFile>,
    /// Whether the first of them began a new segment.
    pub rolled: bool,
}

impl AppendedRun {
    /// One of these batches, as the journal needs it.
    pub fn appended(&self, batch: &Batch) -> AppendedBatch {
        AppendedBatch {
            base: batch.header().base_offset,
            end: batch.header().end_offset(),
            bytes: batch.bytes().clone(),
            segment: self.segment.clone(),
            rolled: false,
        }
    }
}

impl Log {
    /// Appends a batch whose base offset and leader epoch are set, without syncing it. Readers see it when
    /// this returns.
    ///
    /// # Errors
    /// After [`AppendError::Failed`] the log refuses all changes; the other errors change nothing.
    pub fn append(&mut self, batch: &Batch, now_ms: i64) -> Result<AppendedBatch, AppendError> {
        let run = self.append_run(std::slice::from_ref(batch), now_ms)?;
        Ok(AppendedBatch { rolled: run.rolled, ..run.appended(batch) })
    }

    /// Appends as many of `batches` as fit into one segment, at least one, by two writes in all.
    ///
    /// # Errors
    /// As [`Self::append`]; no batch is appended then.
    ///
    /// # Panics
    /// If there is no batch.
    pub fn append_run(&mut self, batches: &[Batch], now_ms: i64) -> Result<AppendedRun, AppendError> {
        self.append_from(None, batches, now_ms)
    }

    /// As [`Self::append_run`]. Batches that are copied from a `source` get its times, and begin a segment where it begins.
    pub fn append_from(
        &mut self,
        source: Option<SourceSegment>,
        batches: &[Batch],
        now_ms: i64,
    ) -> Result<AppendedRun, AppendError> {
        if self.is_failed {
            return Err(LogError::FailedBefore.into());
        }
        check_next(&batches[0], self.log_end(), self.epochs.latest())?;
        match self.change(Self::finish_emptying) {
            Err(LogError::DiskFull) => return Err(AppendError::DiskFull),
            finished => finished?,
        }
        let rolled = self.must_roll(&batches[0], source, now_ms);
        if rolled {
            self.change(Self::roll)?;
        }
        let segment = self.active();
        let batches = &batches[..self.count_fitting(&segment, batches)];
        let preallocate_bytes = if self.config.preallocate { self.config.segment_bytes } else { 0 };
        let time = self.append_time(now_ms, source);
        let files = match segment.append(batches, time, &self.truncations, preallocate_bytes) {
            Ok(files) => files,
            Err(error) => return Err(self.handle_append_error(&segment, error)),
        };
        let end = batches[batches.len() - 1].header().end_offset();
        assert_eq!(self.log_end(), end, "the log must end with the last appended batch");
        for batch in batches {
            let header = batch.header();
            if let Some(epoch) = header.leader_epoch
                && Some(epoch) > self.epochs.latest()
            {
                let assigned = self.epochs.assign(epoch, header.base_offset);
                assert!(assigned.is_ok(), "a newer epoch at the log's end is in order");
            }
            if header.record_count < header.written_count() || batch.delete_horizon_ms().is_some() {
                self.copied_compacted_end = header.end_offset();
            }
            if let Some(ended) = self.producers.apply_batch(batch, time.last_append_ms.unwrap_or(now_ms)) {
                self.end_transaction(ended);
            }
            self.shared.tail().push(header.base_offset, header.end_offset(), batch.bytes().clone());
        }
        Ok(AppendedRun { batches: batches.len(), segment: files, rolled })
    }

    /// How many of the batches fit into the active segment; the first one does. Stops before an invalid one,
    /// which the next call refuses.
    fn count_fitting(&self, segment: &Segment, batches: &[Batch]) -> usize {
        let mut bytes = u64::from(self.active_extent().bytes) + batches[0].bytes().len() as u64;
        let fits = |(before, batch): (&Batch, &Batch)| {
            bytes += batch.bytes().len() as u64;
            let before = before.header();
            bytes <= u64::from(self.config.segment_bytes)
                && batch.header().end_offset().since(segment.base()) <= OFFSETS_MAX
                && check_next(batch, before.end_offset(), before.leader_epoch).is_ok()
        };
        1 + batches.iter().zip(&batches[1..]).map(fits).take_while(|fits| *fits).count()
    }

    /// Handles a failed append. The log stays usable if the disk was full and the partial write can be
    /// undone, and if no file could be opened, because nothing was written then.
    fn handle_append_error(&mut self, segment: &Segment, error: SegmentError) -> AppendError {
        if let SegmentError::Io(error) = &error
            && is_out_of_descriptors(error)
        {
            return AppendError::NoDescriptors;
        }
        if let SegmentError::Io(error) = &error
            && is_full(error)
            && segment.undo_append().is_ok()
        {
            return AppendError::DiskFull;
        }
        self.is_failed = true;
        LogError::from(error).into()
    }

    fn must_roll(&self, batch: &Batch, source: Option<SourceSegment>, now_ms: i64) -> bool {
        let segment = self.active();
        let extent = self.active_extent();
        if extent.batches == 0 {
            // The base of an empty segment is the log's end, so whatever comes fits.
            return false;
        }
        let bytes = u64::from(extent.bytes) + batch.bytes().len() as u64;
        let is_due = match source {
            Some(source) => source.base == batch.header().base_offset,
            None => now_ms.saturating_sub(extent.created_ms) >= millis(self.config.segment_ms),
        };
        is_due
            || bytes > u64::from(self.config.segment_bytes)
            || batch.header().end_offset().since(segment.base()) > OFFSETS_MAX
            || segment.index_bytes() >= self.config.segment_index_bytes as usize
    }

    /// Whether the active segment got its first batch at least `age` ago.
    pub fn is_active_older_than(&self, age: Duration, now_ms: i64) -> bool {
        let extent = self.active_extent();
        extent.batches > 0 && now_ms.saturating_sub(extent.first_append_ms()) >= millis(age)
    }

    /// Seals the active segment without an append, so that an idle log can be compacted. Does nothing if it is empty.
    pub fn seal_active(&mut self) -> Result<(), LogError> {
        if self.active_extent().batches == 0 { Ok(()) } else { self.change(Self::roll) }
    }

    /// Seals the active segment and begins an empty one, whose files the first append creates.
    pub(super) fn roll(&mut self) -> Result<(), LogError> {
        let sealed = self.active();
        let end = sealed.extent()?.end;
        save_indexes(&sealed)?;
        if sealed.is_on_disk() {
            // Frees preallocated space that was not used, perhaps by an earlier process.
            sealed.files()?.log.reserve(0)?;
        }
        self.publish_new_segment(Segment::fresh(self.location.clone(), end));
        // This snapshot is at a segment's base, so it makes no other one obsolete.
        self.write_snapshot(end)
    }
}

/// Checks that a batch continues a log that ends at `end` in epoch `latest`. Its size needs no check: the fields of a batch's header
/// cannot express more bytes or offsets than an empty segment holds.
fn check_next(batch: &Batch, end: Offset, latest: Option<LeaderEpoch>) -> Result<(), AppendError> {
    let header = batch.header();
    if header.base_offset != end {
        return Err(AppendError::NotNext { end, found: header.base_offset });
    }
    if header.leader_epoch.is_none() || header.leader_epoch < latest {
        return Err(AppendError::StaleEpoch { latest, found: header.leader_epoch });
    }
    Ok(())
}

/// Writes the indexes of a sealed segment.
pub(super) fn save_indexes(sealed: &Segment) -> Result<(), LogError> {
    match sealed.write_indexes() {
        // Indexes can be rebuilt, but a partial one must not stay.
        Err(SegmentError::Io(error)) if is_full(&error) => Ok(sealed.remove_indexes()?),
        written => Ok(written?),
    }
}
