//! A log for its owner: opening, its state, syncing, closing.
//!
//! Appending is in `append`, truncation in `truncate`, the deletion of old segments in `retention`.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use vltava_model::epochs::LeaderEpochs;
use vltava_model::{LeaderEpoch, Offset, TopicPartition};

use super::compaction::CompactionProgress;
use super::config::{LogConfig, millis};
use super::error::{LogError, had_space};
use super::index_cache::IndexCache;
use super::kept_frames;
use super::leader_epoch_file::{self, UnsavedEpochs};
use super::location::LogLocation;
use super::page_cache::{Caching, LogPosition};
use super::producers::{EndedTransaction, Producers};
use super::reader::{LogReader, LogShared, LogView};
use super::recovery::{RecoveryError, RecoveryInput, RecoveryReport, recover};
use super::retention::PendingDeletion;
use super::segment::{Extent, Segment};
use super::state_file::{self, LogState, StateMark};
use super::tail::{Tail, TailBudget};
use super::truncation_history::TruncationHistory;
use vltava_storage::{FilePool, StorageFile};

/// The location of a log, and what it shares with other logs.
#[derive(Clone)]
pub struct LogContext {
    /// The disk, with a pool that limits how many files are open.
    pub files: FilePool,
    /// The log's own directory, created if it is missing.
    pub dir: PathBuf,
    /// Files of another partition count as damaged.
    pub partition: TopicPartition,
    /// For messages only.
    pub topic_name: String,
    /// Memory shared by the newest batches of all logs.
    pub tail_budget: TailBudget,
    /// Memory shared by the segment indexes of all logs.
    pub index_cache: IndexCache,
}

/// What to sync so that everything below `up_to` is on stable storage in the segments.
#[derive(Clone)]
pub struct SyncPoint {
    /// To be synced on any thread.
    pub files: Vec<Arc<dyn StorageFile>>,
    /// Then pass this to [`Log::advance_recovery_point`].
    pub up_to: Offset,
    /// The number of truncations before it: a later one makes it void.
    pub(crate) truncation_count: u64,
}

/// One partition's log, as its only writer sees it.
pub struct Log {
    pub(super) location: Arc<LogLocation>,
    pub(super) config: LogConfig,
    pub(super) shared: Arc<LogShared>,
    /// The view before the last roll, as long as the current one only adds that segment to it.
    view_before_roll: Option<Arc<LogView>>,
    pub(super) epochs: LeaderEpochs,
    /// The content of the epochs' file; `None` while another thread may be writing it.
    saved_epochs: Option<LeaderEpochs>,
    pub(super) producers: Producers,
    /// Producers without an append after this time have expired.
    producers_expired_ms: i64,
    /// The end of the last batch that had been compacted before it was copied here, since the log was opened.
    pub(super) copied_compacted_end: Offset,
    /// Ended transactions whose markers may not be committed yet.
    pub(super) ended: VecDeque<EndedTransaction>,
    /// The offsets of the producer snapshots on disk, ascending.
    pub(super) snapshots: Vec<Offset>,
    /// The newest one that was written or read successfully.
    pub(super) good_snapshot: Option<Offset>,
    pub(super) state: LogState,
    state_mark: StateMark,
    /// Segments below the log start whose files still exist, oldest first.
    pub(super) pending_deletions: Vec<PendingDeletion>,
    pub(super) recovery_point: Offset,
    pub(super) compaction: CompactionProgress,
    /// Recent truncations, to be noted in new `.check` files.
    pub(super) truncations: TruncationHistory,
    /// How often the recovery point has advanced since the last truncation.
    pub(super) advances_since_truncation: u32,
    pub(super) truncation_count: u64,
    /// Whether frames of the journal are still kept beside the log, which holds them but is not synced.
    has_kept_frames: bool,
    pub(super) is_failed: bool,
    /// Whether the times that the owner passes may be stored as those of appends.
    pub(super) is_clock_confirmed: bool,
    report: RecoveryReport,
}

impl Log {
    /// Opens a log and repairs it from the journal's frames. After a clean shutdown this reads only a few
    /// small files.
    ///
    /// Recovery syncs what it repairs, but not what it finds intact. So keep the journal's frames until a
    /// [`SyncPoint`] was synced, and append nothing before that unless [`Self::is_kept_by_journal`]. If the
    /// log is damaged and may be restored later, keep the frames beside it ([`super::keep_frames`]).
    pub fn open(context: LogContext, config: LogConfig, input: RecoveryInput) -> Result<Self, RecoveryError> {
        let tail = Tail::new(context.tail_budget.clone(), config.tail_bytes_max);
        let location = Arc::new(LogLocation::new(context, config.index_interval_bytes));
        let kept = kept_frames::load(&location)?;
        let has_kept_frames = !kept.is_empty();
        let recovered = recover(&location, &config, input.with_earlier_frames(kept))?;
        let view = LogView { log_start: recovered.state.log_start, segments: recovered.segments };
        let mut log = Self {
            shared: LogShared::new(location.clone(), view, tail, (recovered.compaction, recovered.aborted)),
            location,
            config,
            view_before_roll: None,
            epochs: recovered.epochs,
            saved_epochs: Some(recovered.saved_epochs),
            producers: recovered.producers,
            producers_expired_ms: i64::MIN,
            copied_compacted_end: Offset::ZERO,
            ended: VecDeque::new(),
            snapshots: recovered.snapshots,
            good_snapshot: recovered.good_snapshot,
            state: recovered.state,
            state_mark: recovered.state_mark,
            pending_deletions: Vec::new(),
            recovery_point: recovered.recovery_point,
            compaction: recovered.compaction,
            truncations: recovered.truncations,
            advances_since_truncation: 0,
            truncation_count: 0,
            has_kept_frames,
            is_failed: false,
            is_clock_confirmed: true,
            report: recovered.report,
        };
        log.assert_offsets();
        log.backdate_producers();
        // A crash during retention leaves some, and so did earlier releases.
        log.remove_obsolete_snapshots()?;
        Ok(log)
    }

    /// A handle for readers on any thread.
    pub fn reader(&self) -> LogReader {
        LogReader::new(self.shared.clone())
    }

    pub fn partition(&self) -> TopicPartition {
        self.location.partition
    }

    pub fn recovery_report(&self) -> &RecoveryReport {
        &self.report
    }

    /// Whether the log must be synced before anything is appended: it was damaged, and holds frames that were
    /// kept beside it.
    pub fn has_kept_frames(&self) -> bool {
        self.has_kept_frames
    }

    /// Whether everything is on stable storage, in the segments or in the journal, right after opening. The
    /// journal must then keep its frames until everything above the recovery point is synced.
    pub fn is_kept_by_journal(&self) -> bool {
        let RecoveryReport { scanned_bytes: _, rewritten_bytes, unproven_bytes, torn_tail } = &self.report;
        *rewritten_bytes == 0 && *unproven_bytes == 0 && torn_tail.is_none() && !self.has_kept_frames
    }

    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// The new settings apply from the next append or retention on.
    pub fn configure(&mut self, config: LogConfig) {
        self.shared.tail().set_bytes_max(config.tail_bytes_max);
        self.config = config;
    }

    pub fn caching(&self) -> Caching {
        self.location.page_cache.caching()
    }

    /// It applies from the next fsync or read on.
    pub fn set_caching(&self, caching: Caching) {
        self.location.page_cache.set_caching(caching, self.end_position());
    }

    pub(super) fn end_position(&self) -> LogPosition {
        LogPosition { base: self.active().base(), bytes: self.active_extent().bytes.into() }
    }

    /// Call this every few seconds: [`Caching::Tail`] keeps about as much as the last two periods have written.
    pub fn begin_caching_period(&self) {
        self.location.page_cache.begin_period();
    }

    /// The first offset that can be read.
    pub fn log_start(&self) -> Offset {
        self.state.log_start
    }

    /// The offset that the next record gets.
    pub fn log_end(&self) -> Offset {
        self.active_extent().end
    }

    /// Everything below is on stable storage in the segments. The owner saves it for the next
    /// [`RecoveryInput`].
    pub fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    pub fn epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }

    pub fn producers(&self) -> &Producers {
        &self.producers
    }

    /// Forgets producers that were idle for longer than `expiration` and have no open transaction.
    pub fn expire_producers(&mut self, now_ms: i64, expiration: Duration) {
        self.producers_expired_ms = now_ms.saturating_sub(millis(expiration));
        self.producers.expire(self.producers_expired_ms);
    }

    /// Whether a producer has expired, and is remembered only to recognize a late retry of its last batch.
    pub fn has_expired(&self, producer: &super::ProducerState) -> bool {
        producer.is_idle_since(self.producers_expired_ms)
    }

    /// Whether compaction can have removed batches that followed a producer's last known one. It removes the last
    /// batches of a forgotten producer, so a replica that is copied afterwards knows only earlier ones.
    pub fn may_lack_last_batches(&self, producer: &super::ProducerState) -> bool {
        // The copy is not remembered across a restart. This log's own compaction then stands for the source's, but only
        // for a producer that the source can have forgotten.
        let reach = if self.has_expired(producer) { self.compaction_reach() } else { Offset::ZERO };
        let compacted_end = reach.max(self.copied_compacted_end).min(self.log_end());
        producer.batches.last().is_some_and(|newest| newest.last_offset.next() < compacted_end)
    }

    /// The size of all segments.
    pub fn size_bytes(&self) -> Result<u64, LogError> {
        let mut bytes = 0;
        for segment in &self.shared.view.load().segments {
            bytes += segment.size_bytes()?;
        }
        Ok(bytes)
    }

    /// Tells the log that its directory's name is durable, which saves an fsync of the parent directory.
    pub fn mark_directory_durable(&self) {
        self.location.mark_name_synced();
    }

    /// Begins a leader epoch at the log's end, before a new leader appends anything.
    ///
    /// # Panics
    /// If the epoch is older than one in the log, or `start` is not the log's end.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        assert_eq!(start, self.log_end(), "an epoch begins at the log's end");
        if let Err(error) = self.epochs.assign(epoch, start) {
            panic!("a leader's epoch is newer than all before: {error}");
        }
    }

    /// Drops the leader epoch that begins at the log's end, in memory only. After a crash, recovery ignores saved
    /// epochs from the recovery point on, and the file is corrected before that point moves past them.
    pub fn drop_empty_epoch(&mut self) {
        let end = self.log_end();
        self.epochs.truncate_to(end);
    }

    /// Everything below `end` is committed: drops most of it from memory.
    pub fn commit(&mut self, end: Offset) {
        self.shared.tail().commit(end);
        while self.ended.pop_front_if(|ended| ended.marker < end).is_some() {}
    }

    /// The first offset of all transactions that are open, or whose markers may not be committed. Readers of
    /// committed records stop there: for the next leader such a transaction may still be open.
    pub fn first_unstable(&self) -> Option<Offset> {
        self.ended.front().map(|ended| ended.unstable_from).or_else(|| self.producers.first_open())
    }

    pub(super) fn end_transaction(&mut self, ended: EndedTransaction) {
        self.shared.aborted().note(&ended, &self.producers);
        self.ended.push_back(ended);
    }

    /// Frees the memory of the newest batches.
    pub fn trim_tail(&self) {
        self.shared.tail().clear();
    }

    /// Frees what can be loaded again, for an idle log. The pool closes its files when others have to be
    /// opened.
    pub fn release(&self) {
        self.trim_tail();
        for segment in &self.shared.view.load().segments {
            segment.release();
        }
    }

    /// Replaces the view of readers.
    pub(super) fn publish(&mut self, view: LogView) {
        self.view_before_roll = None;
        self.shared.view.store(Arc::new(view));
    }

    /// Publishes a view with one more segment. It extends the list of the previous view if no reader still has
    /// that, because copying the list would make each roll cost as much as the log has segments.
    pub(super) fn publish_new_segment(&mut self, segment: Segment) {
        let view = self.shared.view.load_full();
        let unused = self.view_before_roll.take().and_then(Arc::into_inner);
        let mut segments = unused.map(|unused| unused.segments).unwrap_or_default();
        segments.extend_from_slice(&view.segments[segments.len()..]);
        segments.push(Arc::new(segment));
        self.publish(LogView { log_start: view.log_start, segments });
        self.view_before_roll = Some(view);
    }

    pub(super) fn active(&self) -> Arc<Segment> {
        self.shared.view.load().active().clone()
    }

    pub(super) fn active_extent(&self) -> Extent {
        match self.shared.view.load().active().extent() {
            Ok(extent) => extent,
            Err(_) => {
                unreachable!("the active segment's extent is never loaded: recovery or the writer set it")
            }
        }
    }

    /// Runs a change. After an error the log refuses all later ones, unless the error says that nothing has
    /// changed.
    pub(super) fn change<R>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<R, LogError>,
    ) -> Result<R, LogError> {
        if self.is_failed {
            return Err(LogError::FailedBefore);
        }
        let result = change(self);
        self.is_failed |= result.as_ref().is_err_and(|error| !matches!(error, LogError::DiskFull));
        if result.is_ok() {
            self.assert_offsets();
        }
        result
    }

    /// Recovery establishes these invariants whatever the files contain, so only a bug can break them. The
    /// contents of sealed segments are not asserted: they are verified when they are read.
    fn assert_offsets(&self) {
        let dir = self.location.dir.display();
        let view = self.shared.view.load();
        let start = self.log_start();
        let end = self.log_end();
        let recovery_point = self.recovery_point;
        assert!(start <= end, "{dir}: the log start {start} is after the log end {end}");
        assert!(
            recovery_point <= end,
            "{dir}: the recovery point {recovery_point} is after the log end {end}"
        );
        assert!(view.active().base() <= end, "{dir}: the active segment starts after the log end {end}");
        assert_eq!(view.log_start, start, "{dir}: readers see a different log start");
    }
}

/// Durability.
impl Log {
    /// What is to be synced so that everything up to the log's end is on stable storage.
    pub fn sync_point(&mut self) -> Result<SyncPoint, LogError> {
        self.change(|log| {
            let view = log.shared.view.load();
            let mut files: Vec<Arc<dyn StorageFile>> = Vec::new();
            // Sealed segments below the recovery point are not even opened.
            for segment in &view.segments[view.position_of(log.recovery_point).unwrap_or(0)..] {
                if segment.is_on_disk() && segment.extent()?.end > log.recovery_point {
                    files.push(segment.files()?);
                }
            }
            // Recovery cannot tell that the newest segment on disk was deleted, and reads it until a later one exists.
            if files.is_empty()
                && let Some(deleted) = log.pending_deletions.last()
                && deleted.segment.extent()?.end > log.recovery_point
            {
                files.push(deleted.segment.files()?);
            }
            Ok(SyncPoint {
                files,
                up_to: view.active().extent()?.end,
                truncation_count: log.truncation_count,
            })
        })
    }

    /// Advances the recovery point after `point` was synced; ignored if the log was truncated since.
    pub fn synced(&mut self, point: &SyncPoint) -> Result<(), LogError> {
        if point.truncation_count != self.truncation_count {
            return Ok(());
        }
        self.advance_recovery_point(point.up_to)
    }

    /// Moves the recovery point to `to`, or to the log's end if that is lower; everything below is on stable
    /// storage in the segments. Saves what recovery needs from there on. Without disk space for that the
    /// point stays, and a later start reads more.
    ///
    /// The owner saves [`Self::recovery_point`] after each call and before the next.
    pub fn advance_recovery_point(&mut self, to: Offset) -> Result<(), LogError> {
        self.change(|log| {
            let end = log.log_end();
            let to = to.min(end);
            if to > log.recovery_point && had_space(log.save_epochs(to))? {
                log.recovery_point = to;
            }
            if log.has_kept_frames && to == end {
                kept_frames::forget(&log.location)?;
                log.has_kept_frames = false;
            }
            if log.lacks_snapshot(end) && log.is_snapshot_worthwhile(end) {
                log.write_snapshot(end)?;
            }
            log.remove_obsolete_snapshots()?;
            log.forget_truncations()
        })
    }

    /// Whether moving the recovery point to `to` has to wait for the disk, to save the leader epochs. This
    /// happens once for each new one.
    pub fn would_save_epochs(&self, to: Offset) -> bool {
        let to = to.min(self.log_end());
        to > self.recovery_point && self.has_unsaved_epochs(to)
    }

    /// The leader epochs, for another thread to save before the recovery point advances. Pass them to
    /// [`Self::epochs_saved`] afterwards; one at a time.
    pub fn epochs_to_save(&mut self) -> UnsavedEpochs {
        self.saved_epochs = None;
        UnsavedEpochs::new(self.location.clone(), self.epochs.clone())
    }

    /// Takes back what another thread has saved.
    pub fn epochs_saved(&mut self, epochs: UnsavedEpochs) {
        if let Some(saved) = epochs.into_saved() {
            self.saved_epochs = Some(saved);
        }
    }

    fn has_unsaved_epochs(&self, to: Offset) -> bool {
        let Some(mut saved) = self.saved_epochs.clone() else { return true };
        let mut epochs = self.epochs.clone();
        saved.advance_start(self.state.log_start);
        saved.truncate_to(to);
        epochs.truncate_to(to);
        saved != epochs
    }

    /// Saves the leader epochs, unless the file is right about everything below `to`. May fail for lack of
    /// space.
    pub(super) fn save_epochs(&mut self, to: Offset) -> Result<(), LogError> {
        if self.has_unsaved_epochs(to) {
            leader_epoch_file::write(&self.location, &self.epochs).map_err(LogError::replacing)?;
            self.saved_epochs = Some(self.epochs.clone());
        }
        Ok(())
    }

    /// Whether a saved recovery point may be older than a truncation. If so, [`Self::recovery_point`] has to
    /// be saved before it moves again.
    pub fn has_recent_truncations(&self) -> bool {
        !self.truncations.is_empty()
    }

    /// The owner has saved `point`. If that is still the recovery point, no saved one is older than the last
    /// truncation. Recovery may trust it then, though an idle log may remember the truncation for long.
    pub fn recovery_point_saved(&mut self, point: Offset) -> Result<(), LogError> {
        let mut truncations = self.truncations.clone();
        if point != self.recovery_point || !truncations.mark_point_newer() {
            return Ok(());
        }
        self.change(|log| {
            if !log.state.truncations.is_empty() && !log.active().is_on_disk() {
                let state = LogState { truncations: truncations.clone(), ..log.state.clone() };
                if !had_space(log.write_state(state))? {
                    return Ok(());
                }
            }
            log.truncations = truncations;
            Ok(log.active().write_truncations(&log.truncations)?)
        })
    }

    /// The owner could not save the recovery point: one from before a truncation may stay for longer.
    pub fn recovery_point_unsaved(&mut self) {
        self.advances_since_truncation = 0;
    }

    /// Replaces the state file. May fail for lack of space.
    pub(super) fn write_state(&mut self, state: LogState) -> Result<(), LogError> {
        state_file::write(&self.location, &state).map_err(LogError::replacing)?;
        self.state = state;
        if self.state_mark == StateMark::NotNeeded {
            self.state_mark = StateMark::Missing;
        }
        Ok(self.write_state_mark()?)
    }

    /// Whether [`Self::mark_state`] has work to do: the state file is from a recovery, a copy or an earlier feature
    /// level, or the disk was full.
    pub fn lacks_state_mark(&self) -> bool {
        self.state_mark == StateMark::Missing && self.config.is_state_marked
    }

    /// Durably notes that the log has a state file, so that its loss is detected.
    pub fn mark_state(&mut self) -> Result<(), LogError> {
        self.change(|log| Ok(log.write_state_mark()?))
    }

    fn write_state_mark(&mut self) -> std::io::Result<()> {
        if self.lacks_state_mark() {
            match state_file::write_mark(&self.location) {
                Ok(()) => self.state_mark = StateMark::Present,
                Err(error) if vltava_storage::is_full(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Forgets truncations once no saved recovery point can be older: at the second advance, because the
    /// owner has saved the first one by then. Without disk space they are remembered for longer, which does
    /// no harm.
    fn forget_truncations(&mut self) -> Result<(), LogError> {
        if self.truncations.is_empty() {
            return Ok(());
        }
        self.advances_since_truncation = self.advances_since_truncation.saturating_add(1);
        if self.advances_since_truncation < 2 {
            return Ok(());
        }
        if !self.state.truncations.is_empty() {
            let mut state = self.state.clone();
            state.truncations.clear();
            if !had_space(self.write_state(state))? {
                return Ok(());
            }
        }
        self.truncations.clear();
        Ok(self.active().write_truncations(&self.truncations)?)
    }

    /// Syncs everything and saves what makes the next opening cheap. Returns the recovery point, which is the
    /// log's end; the owner saves it together with the mark of a clean shutdown.
    ///
    /// # Errors
    /// On a full disk everything is synced, but the shutdown must not be marked as clean.
    pub fn close_clean(mut self) -> Result<Offset, LogError> {
        self.remove_deleted(None)?;
        self.mark_state()?;
        let point = self.sync_point()?;
        self.change(|log| {
            for file in &point.files {
                file.sync_data()?;
            }
            log.save_epochs(Offset::MAX)?;
            Ok(())
        })?;
        self.synced(&point)?;
        if self.lacks_snapshot(point.up_to) {
            self.change(|log| log.save_producers(point.up_to))?;
        }
        Ok(self.recovery_point)
    }
}

impl Drop for Log {
    /// Stops other threads from saving this log's epochs: another log may use the directory next.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            leader_epoch_file::stop_background_saves(&self.location);
        }
    }
}
