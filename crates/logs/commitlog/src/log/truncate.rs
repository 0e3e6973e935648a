//! Truncation of a log: at its end, at its start, or completely.
//!
//! Each change is durable when it returns, so that no crash brings records back. Knows nothing of the
//! reasons.

use std::sync::Arc;

use vltava_model::batch::Batch;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{LeaderEpoch, Offset};

use super::error::{LogError, had_space};
use super::location::FileKind;
use super::log::Log;
use super::producer_snapshot::{self, ProducerSnapshot};
use super::producers::Producers;
use super::reader::LogView;
use super::scan::{ScanItem, Scanner};
use super::segment::Segment;
use super::state_file::{LogState, Phase};
use super::truncation_history::Truncation;

impl Log {
    /// Removes every batch that holds `offset` or later ones, and every leader epoch that begins there or
    /// later, durably. Returns the new end, which is below `offset` if that was within a batch. It is also
    /// the new recovery point, for the owner to save some time. If the log is not that long, only epochs are
    /// removed.
    ///
    /// `epoch` is the current leader epoch: everything submitted to the journal in it so far must belong to
    /// the part of the log that stays.
    ///
    /// # Errors
    /// Whatever needs disk space comes first, so that on a full disk nothing is truncated.
    pub fn truncate_to(
        &mut self,
        offset: Offset,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<Offset, LogError> {
        if offset >= self.log_end() {
            return self.change(|log| {
                log.save_epochs(log.log_end())?;
                log.epochs.truncate_to(offset);
                log.truncations.record_epoch(epoch);
                log.active().write_truncations(&log.truncations)?;
                let end = log.log_end();
                log.sync_remainder(end)?;
                Ok(end)
            });
        }
        if offset < self.log_start() {
            self.delete_all_and_start_at(offset, epoch)?;
            return Ok(offset);
        }
        self.change(|log| log.truncate_within(offset, epoch, now_ms))
    }

    fn truncate_within(
        &mut self,
        offset: Offset,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<Offset, LogError> {
        let view = self.shared.view.load_full();
        // The last segment whose base is not above `offset`: one that begins there is kept, empty.
        let at = view.required_position_of(offset)?;
        let segment = view.segments[at].clone();
        let batches = segment.ordinal_of(offset)?;
        let end = segment.end_after(batches)?;
        if end < self.state.log_start {
            // The log start lies within the removed batch: nothing is left.
            let log_start = self.state.log_start;
            self.empty(log_start, epoch)?;
            return Ok(log_start);
        }
        // Saves all epochs: recovery ignores those above the new end.
        self.save_epochs(end)?;
        if self.is_compacted_past(end) || view.segments[at + 1..].iter().any(|removed| removed.is_on_disk()) {
            // While later segments are there, recovery looks for the note of the truncation in their files,
            // so it has to be in the state file. And if the log was compacted beyond the new end, the journal
            // may hold older frames from there, which must be void before the log says that it is compacted
            // no further.
            let mut truncations = self.truncations.clone();
            truncations.push(Truncation::new(end, epoch));
            self.write_state(LogState { truncations, ..self.state.clone() })?;
        }
        self.truncate_compaction(end)?;
        self.truncation_count += 1;
        self.advances_since_truncation = 0;
        let shared = self.shared.clone();
        let guard = vltava_threads::write(&shared.truncation_lock);
        let end = segment.truncate(batches, &mut self.truncations, epoch)?;
        let kept = view.segments[..=at].to_vec();
        self.publish(LogView { log_start: view.log_start, segments: kept });
        self.shared.tail().truncate_to(end);
        self.shared.aborted().truncate_to(end);
        drop(guard);
        self.location.page_cache.truncated(self.end_position());
        // Backwards and durable one by one, so that a crash leaves no gap.
        for removed in view.segments[at + 1..].iter().rev().filter(|removed| removed.is_on_disk()) {
            removed.remove()?;
            self.location.storage.sync_dir(&self.location.dir)?;
        }
        self.recovery_point = self.recovery_point.min(end);
        self.epochs.truncate_to(end);
        self.drop_snapshots_after(end)?;
        self.producers = self.producers_at(end, now_ms)?;
        self.backdate_producers();
        while self.ended.pop_back_if(|ended| ended.marker >= end).is_some() {}
        assert_eq!(self.log_end(), end, "the log must end where it was truncated");
        self.sync_remainder(end)?;
        Ok(end)
    }

    /// Syncs what is left, because the journal will not report what it synced before the truncation. Without
    /// a recovery point the rest would never be known to be durable, and damage to it would pass for a torn
    /// end.
    fn sync_remainder(&mut self, end: Offset) -> Result<(), LogError> {
        for file in &self.sync_point()?.files {
            file.sync_data()?;
        }
        self.save_epochs(end)?;
        self.recovery_point = end;
        Ok(())
    }

    fn drop_snapshots_after(&mut self, end: Offset) -> Result<(), LogError> {
        self.good_snapshot = self.good_snapshot.filter(|offset| *offset <= end);
        while let Some(offset) = self.snapshots.pop_if(|offset| *offset > end) {
            self.location.storage.remove(&self.location.path(offset, FileKind::Snapshot))?;
        }
        Ok(())
    }

    /// The producers' state at `end`, from the newest snapshot and the batches after it.
    fn producers_at(&self, end: Offset, now_ms: i64) -> Result<Producers, LogError> {
        let mut found = None;
        for offset in self.snapshots.iter().rev().filter(|offset| **offset <= end) {
            let snapshot = producer_snapshot::read(&self.location, *offset)?;
            let of_log = |snapshot: ProducerSnapshot| {
                snapshot.of_log(*offset, self.state.log_start, self.compaction.compacted_to())
            };
            if let Some(snapshot) = snapshot.and_then(of_log) {
                found = Some((*offset, snapshot.producers));
                break;
            }
        }
        let (from, mut producers) = found.unwrap_or((Offset::ZERO, Producers::new()));
        let from = from.max(self.state.log_start);
        self.for_each_batch(from, end, |batch| producers.update(batch, now_ms))?;
        Ok(producers)
    }

    /// Visits all batches with offsets from `from` up to `end`.
    fn for_each_batch(
        &self,
        from: Offset,
        end: Offset,
        mut visit: impl FnMut(&Batch),
    ) -> Result<(), LogError> {
        let view = self.shared.view.load_full();
        let mut next = from;
        while next < end {
            let at = view.required_position_of(next)?;
            let segment = &view.segments[at];
            let Some(span) = segment.locate(next, 1, end)? else { break };
            let mut scanner = Scanner::new(segment.files()?.log.clone(), 0)?;
            scanner.pass(u64::from(span.position));
            let stop = segment.extent()?.end.min(end);
            while next < stop {
                let ScanItem::Batch(batch) = scanner.peek()? else {
                    let reason = "the batch's checksum or form is wrong";
                    return Err(segment.damage(FileKind::Log, scanner.position(), next, reason).into());
                };
                visit(&batch);
                next = batch.header().end_offset();
                scanner.pass(batch.bytes().len() as u64);
            }
        }
        Ok(())
    }

    /// Moves the log start up to `offset`, durably; the next [`Self::retention`] deletes the segments below.
    /// Does nothing if the log begins there already, or later.
    ///
    /// # Panics
    /// If `offset` is above the log's end. It should be at most the high watermark.
    pub fn advance_log_start(&mut self, offset: Offset) -> Result<(), LogError> {
        assert!(offset <= self.log_end(), "the log's start cannot pass its end");
        if offset <= self.state.log_start {
            return Ok(());
        }
        self.change(|log| log.set_log_start(offset, log.shared.view.load_full().segments.clone()))
    }

    /// Replaces the log start and the list of segments, durably.
    pub(super) fn set_log_start(
        &mut self,
        offset: Offset,
        segments: Vec<Arc<Segment>>,
    ) -> Result<(), LogError> {
        let lacks_snapshot = offset > self.state.log_start && !self.sync_snapshot(offset)?;
        // The segment that notes recent truncations may be about to be deleted.
        if offset > self.state.log_start || self.state.truncations != self.truncations {
            let state = LogState {
                log_start: offset,
                truncations: self.truncations.clone(),
                phase: self.state.phase,
            };
            if seeded(SeededBug::ForgetsLogStart) {
                self.state = state;
            } else {
                self.write_state(state)?;
            }
            self.epochs.advance_start(offset);
            self.shared.aborted().advance_start(offset);
        }
        self.publish(LogView { log_start: self.state.log_start, segments });
        if lacks_snapshot { self.save_producers_at_start() } else { Ok(()) }
    }

    /// Removes all records durably, and lets the log restart at `offset`: for a follower whose leader's
    /// log begins after the end of this one. `epoch` is as for [`Self::truncate_to`].
    pub fn delete_all_and_start_at(&mut self, offset: Offset, epoch: LeaderEpoch) -> Result<(), LogError> {
        self.change(|log| log.empty(offset, epoch))
    }

    fn empty(&mut self, offset: Offset, epoch: LeaderEpoch) -> Result<(), LogError> {
        let mut truncations = self.truncations.clone();
        truncations.push(Truncation::new(offset, epoch));
        self.write_state(LogState {
            log_start: offset,
            truncations: truncations.clone(),
            phase: Phase::Emptying,
        })?;
        self.forget_compaction()?;
        self.truncations = truncations;
        self.truncation_count += 1;
        self.advances_since_truncation = 0;
        let old = self.shared.view.load_full();
        let segments = vec![Arc::new(Segment::fresh(self.location.clone(), offset))];
        self.publish(LogView { log_start: offset, segments });
        self.shared.tail().clear();
        self.location.page_cache.truncated(self.end_position());
        self.wait_for_readers();
        for removed in old.segments.iter().rev().filter(|removed| removed.is_on_disk()) {
            removed.remove()?;
        }
        // The new log start may be below these.
        for removed in self.pending_deletions.drain(..).rev() {
            removed.segment.remove()?;
        }
        self.good_snapshot = None;
        for snapshot in self.snapshots.drain(..) {
            self.location.storage.remove(&self.location.path(snapshot, FileKind::Snapshot))?;
        }
        self.location.storage.sync_dir(&self.location.dir)?;
        self.epochs.truncate_to(Offset::ZERO);
        self.producers = Producers::new();
        self.ended.clear();
        self.shared.aborted().clear();
        self.recovery_point = offset;
        // Without disk space the next append does this. Until then a restart finds the log as empty as it is.
        had_space(self.finish_emptying()).map(drop)
    }

    /// Ends the phase in which a restart removes all segments, so that the next records survive one.
    pub(super) fn finish_emptying(&mut self) -> Result<(), LogError> {
        if self.state.phase == Phase::Normal {
            return Ok(());
        }
        // The epochs of removed records must not be compared with those of new ones.
        self.save_epochs(Offset::MAX)?;
        self.write_state(LogState { phase: Phase::Normal, ..self.state.clone() })
    }

    /// Waits until no reader uses a view that was replaced before the call.
    pub(super) fn wait_for_readers(&self) {
        drop(vltava_threads::write(&self.shared.truncation_lock));
    }
}
