//! Log compaction: keeps the last record of each key, and removes those before it.
//!
//! Records of aborted transactions are removed, too, and batches of committed ones become ordinary batches. A
//! transaction marker stays as long as a tombstone, so that a consumer that has read the earlier records sees
//! the outcome. Open transactions are not touched. The log's last record stays, whatever it is, because some
//! clients read until they have seen its offset.
//!
//! Records keep their offsets, and batches still cover all offsets: if those before a batch are removed, it
//! begins earlier, and has fewer records than offsets. So nothing else has to know of compaction.
//!
//! ```text
//! Compactor (any thread, a step at a time)      Log (its owner)
//!   reads what is new: where is each key last?
//!   rewrites a group of segments and syncs  ──▶ install: notes it durably, renames, swaps the view
//!   …                                           a restart finishes what was noted
//! ```
//!
//! - `pass`: the steps of a pass.
//! - `delivery`: the rule for topics with scheduled delivery.
//! - `offset_map`: the last offset of each key.
//! - `output`: the new segment.
//! - `state`: the progress, on disk.
//!
//! The caller decides when to compact, up to which offset, and what time it is.

mod delivery;
mod offset_map;
mod output;
mod pass;
mod state;
#[cfg(test)]
mod tests;

pub use delivery::{DeliveryRule, DeliveryStatus};
pub use pass::{CompactError, CompactionSettings, CompactionStats, CompactionStep, Compactor};
pub(crate) use state::{CompactionProgress, NAME, read, remove, write};

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_model::Offset;

use self::output::StagedSegment;
use super::aborted::AbortedBatches;
use super::error::LogError;
use super::location::FileKind;
use super::log::Log;
use super::reader::{LogReader, LogView, ReadError};
use super::segment::{Segment, remove_files};
use super::truncation_history::TruncationHistory;

/// The part of a log that can be compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DirtyStats {
    /// Its end offset.
    pub end: Offset,
    /// Bytes that an earlier pass has compacted.
    pub clean_bytes: u64,
    /// Bytes that were appended since.
    pub dirty_bytes: u64,
    /// When the first of those was appended, in milliseconds since 1970.
    pub oldest_ms: Option<i64>,
    /// When the first tombstone may go, in milliseconds since 1970; `i64::MAX` when there is none.
    pub tombstones_due_ms: i64,
}

impl DirtyStats {
    /// The dirty share of all bytes, in millionths, as `min.cleanable.dirty.ratio` limits it.
    pub fn dirty_ppm(&self) -> u32 {
        let all = u128::from(self.clean_bytes) + u128::from(self.dirty_bytes);
        (u128::from(self.dirty_bytes) * 1_000_000).checked_div(all).unwrap_or(0) as u32
    }
}

impl LogReader {
    /// Below this, each key has one record at most.
    pub fn compacted_to(&self) -> Offset {
        vltava_threads::lock(&self.shared.compaction).clean_to
    }

    /// Measures the sealed segments that end at or below `limit`, up to the first one with an append at or
    /// after `appended_before`.
    pub fn dirty_stats(&self, limit: Offset, appended_before: Option<i64>) -> Result<DirtyStats, ReadError> {
        let _gate = self.shared.enter();
        let view = self.shared.view.load();
        let CompactionProgress { clean_to, tombstones_due_ms, .. } =
            *vltava_threads::lock(&self.shared.compaction);
        let mut clean_bytes = 0;
        let mut dirty_bytes = 0;
        let mut oldest_ms = None;
        let mut end = view.segments[0].base();
        for pair in view.segments.windows(2).take_while(|pair| pair[1].base() <= limit) {
            let extent = pair[0].extent()?;
            if appended_before.is_some_and(|before| extent.last_append_ms.is_none_or(|ms| ms >= before)) {
                break;
            }
            end = extent.end;
            if end <= clean_to {
                clean_bytes += u64::from(extent.bytes);
            } else {
                dirty_bytes += u64::from(extent.bytes);
                oldest_ms = oldest_ms.or(Some(extent.first_append_ms()));
            }
        }
        Ok(DirtyStats { end, clean_bytes, dirty_bytes, oldest_ms, tombstones_due_ms })
    }
}

/// A result of a [`Compactor`], for [`Log::install`].
pub struct CompactionResult {
    /// The log's progress when this was made. It must still be the same at the installation.
    before: CompactionProgress,
    after: CompactionProgress,
    truncations: TruncationHistory,
    truncation_count: u64,
    replacement: Option<Replacement>,
}

struct Replacement {
    staged: StagedSegment,
    sources: Vec<Arc<Segment>>,
    /// The offsets of removed transaction markers.
    markers: BTreeSet<Offset>,
}

impl Drop for Replacement {
    fn drop(&mut self) {
        if !self.staged.is_installed {
            self.sources.iter().for_each(|segment| segment.unpin());
        }
    }
}

impl Log {
    /// Prepares the compaction of the sealed segments that end at or below `end`, which is committed and on
    /// stable storage, and before the first open transaction. The [`Compactor`] then does the work on any
    /// thread. One at a time.
    pub fn compactor(&self, end: Offset, settings: CompactionSettings) -> Compactor {
        let view = self.shared.view.load_full();
        let end = self.first_unstable().map_or(end, |unstable| end.min(unstable));
        let sealed = view.segments.windows(2).take_while(|pair| pair[1].base() <= end);
        let sealed: Vec<_> = sealed.filter(|pair| pair[1].base() > view.log_start).collect();
        let end = sealed.last().map_or(view.log_start, |pair| pair[1].base());
        let newest = |(id, state): (_, &super::ProducerState)| {
            let batch = state.batches.last().map(|batch| batch.last_offset);
            Some((id, batch.or(state.marker.map(|marker| marker.offset))?))
        };
        let aborted = self.shared.aborted().between(view.log_start, end);
        Compactor::new(
            self.reader(),
            (sealed.iter().map(|pair| pair[0].clone()).collect(), end),
            (self.producers.iter().filter_map(newest).collect(), AbortedBatches::new(&aborted)),
            (self.compaction, self.truncations.clone(), self.truncation_count),
            (&self.config, settings),
            self.recovery_point,
            self.log_end(),
        )
    }

    /// Replaces segments by the compacted one, durably. Returns false, and does nothing, if the log has
    /// changed so that the result is useless.
    pub fn install(&mut self, compacted: CompactionResult) -> Result<bool, LogError> {
        self.change(|log| log.install_checked(compacted))
    }

    fn install_checked(&mut self, compacted: CompactionResult) -> Result<bool, LogError> {
        let CompactionResult { before, after, truncations, truncation_count, replacement } = compacted;
        if before != self.compaction
            || truncation_count != self.truncation_count
            || truncations != self.truncations
        {
            return Ok(false);
        }
        let Some(mut replacement) = replacement else {
            self.save_progress(after)?;
            return Ok(true);
        };
        let view = self.shared.view.load_full();
        let sources = &replacement.sources;
        let found = view.segments.iter().position(|segment| Arc::ptr_eq(segment, &sources[0]));
        // Retention may have deleted the first ones.
        let Some(at) = found else { return Ok(false) };
        let after_sources = at + sources.len();
        let are_present = view.segments.len() > after_sources
            && view.segments[at..after_sources]
                .iter()
                .zip(sources)
                .all(|(one, other)| Arc::ptr_eq(one, other));
        if !are_present {
            return Ok(false);
        }
        if !replacement.markers.is_empty() {
            // This has to be durable before the markers are gone: without its marker, an aborted transaction
            // would seem to go on. None of these has records any more, except in memory.
            self.shared.tail().clear();
            self.shared.aborted().forget(&replacement.markers);
            self.save_aborted().map_err(LogError::replacing)?;
        }
        // From here on, a restart completes the replacement.
        self.save_progress(after)?;
        let StagedSegment { location: staged, base, extent, is_installed } = &mut replacement.staged;
        *is_installed = true;
        for kind in FileKind::SEGMENT {
            let from = staged.path(*base, kind);
            let to = self.location.path(*base, kind);
            self.location.with_reserve(|| self.location.storage.rename(&from, &to))?;
        }
        let segment = Segment::installed(self.location.clone(), *base, *extent);
        // The clock may have been corrected meanwhile, and with it the times of appends.
        if super::append_times::last_append_to(sources).is_some_and(|at_ms| segment.restamp(at_ms)) {
            super::append::save_indexes(&segment)?;
        }
        let mut segments = view.segments[..at].to_vec();
        segments.push(Arc::new(segment));
        segments.extend_from_slice(&view.segments[after_sources..]);
        self.publish(LogView { log_start: view.log_start, segments });
        // Removed records must not be read from memory, either.
        self.shared.tail().release_below(extent.end);
        // Readers keep them open.
        sources.iter().for_each(|segment| segment.mark_replaced());
        for replaced_segment in &sources[1..] {
            remove_files(&self.location, replaced_segment.base())?;
        }
        if !replacement.markers.is_empty() {
            // Earlier snapshots refer to the earlier file of aborted transactions.
            self.save_producers(self.log_end())?;
        }
        self.remove_obsolete_snapshots()?;
        Ok(true)
    }

    /// Saves the progress. May fail for lack of space.
    fn save_progress(&mut self, progress: CompactionProgress) -> Result<(), LogError> {
        write(&self.location, &progress).map_err(LogError::replacing)?;
        self.set_compaction(progress);
        Ok(())
    }

    fn set_compaction(&mut self, progress: CompactionProgress) {
        self.compaction = progress;
        *vltava_threads::lock(&self.shared.compaction) = progress;
    }

    /// The records below this offset may have replaced earlier ones, also in a pass that has not finished.
    pub fn compaction_reach(&self) -> Offset {
        self.compaction.compacted_to()
    }

    /// Whether the log is compacted beyond `end`.
    pub(super) fn is_compacted_past(&self, end: Offset) -> bool {
        end < self.compaction.synced_to.max(self.compaction.clean_to)
    }

    /// To be called before the log is truncated to `end`: what is appended there later is neither compacted
    /// nor synced. May fail for lack of space.
    pub(super) fn truncate_compaction(&mut self, end: Offset) -> Result<(), LogError> {
        if !self.is_compacted_past(end) {
            return Ok(());
        }
        // The new progress does not name the last replaced segments, so their removal has to be durable.
        self.location.storage.sync_dir(&self.location.dir)?;
        self.save_progress(self.compaction.truncated_to(end))
    }

    /// To be called while the log is emptied.
    pub(super) fn forget_compaction(&mut self) -> Result<(), LogError> {
        if self.compaction != CompactionProgress::default() {
            remove(&self.location)?;
            self.set_compaction(CompactionProgress::default());
        }
        Ok(())
    }
}
