//! Maintenance of a partition's log: retention, installing compacted segments, and releasing memory.
//!
//! Does not decide when: the shard calls it periodically, and compaction when a segment is ready.

use std::time::{Duration, Instant};

use vltava_commitlog::durability::{DurableEnd, EntryBody};
use vltava_commitlog::log::{
    CompactionResult, DeletedSegment, DeletionReason, Log, LogError, RetentionScope,
};
use vltava_model::Offset;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_partition::Event;

use super::{Payload, Replica};
use crate::shard::turn::Turn;

impl Replica {
    /// Frees the tail cache of a log without appends since the last call, and lets a quiet follower keep fewer pages.
    pub fn release_idle_memory(&mut self) {
        self.log.begin_caching_period();
        let end = self.log.log_end();
        if self.idle_end.replace(end) == Some(end) {
            self.log.trim_tail();
        }
    }

    /// Measures the partition's client traffic.
    pub fn measure_load(&self, turn: &Turn<'_>) {
        self.shared.traffic().measure(self.is_leader(), turn.now);
    }

    /// Passes the high watermark and the durable end to the log directory, for its next checkpoint.
    pub fn record_watermark(&mut self, turn: &mut Turn<'_>) {
        self.record_durable_end(turn);
        if let Some(watermark) = self.machine.watermark_to_checkpoint() {
            turn.state.directories.record_watermark(self.directory, self.partition, watermark);
        }
    }

    /// A log that matches its leader's is not truncated for the rest of that epoch. A relaxed log needs no such evidence,
    /// because each of its fsyncs moves its recovery point.
    fn record_durable_end(&self, turn: &Turn<'_>) {
        let offsets = self.machine.offsets();
        let end = match self.machine.matched_in() {
            Some(epoch) if offsets.durable_end > offsets.log_start && self.assign.config.is_synced() => {
                DurableEnd { epoch, offset: offsets.durable_end }
            }
            _ => DurableEnd::ZERO,
        };
        if !self.is_stopped() {
            turn.state.directories.record_durable_end(self.directory, self.partition, end);
        }
    }

    /// Catches up on a mark that was not written together with the log's state file.
    pub fn mark_log_state(&mut self, turn: &mut Turn<'_>) {
        if self.log.lacks_state_mark() && !self.has_pending_change() && !self.is_stopped() {
            self.change_log(turn, None, Log::mark_state, |replica, turn, result| {
                if let Err(error) = result {
                    turn.handle_error_later(replica.partition, replica.directory, &error);
                }
            });
        }
    }

    /// Lets the log use the cluster's time, which is `now_ms`.
    pub fn confirm_clock(&mut self, turn: &mut Turn<'_>, now_ms: i64) {
        self.log.set_clock_confirmed(true);
        // A replica that was away for days is about to copy later segments, whose times are closer to the truth than the present.
        let me = turn.state.node_id;
        let is_in_sync = self.assign.image.isr.contains(&me) || self.assign.leaving.contains(&me);
        if is_in_sync && let Err(error) = self.log.stamp_unknown_times(now_ms) {
            turn.handle_error_later(self.partition, self.directory, &error);
        }
    }

    /// Seals the active segment of a compacted topic after `max.compaction.lag.ms`, even if nothing is appended.
    pub fn roll_for_compaction(&mut self, turn: &mut Turn<'_>, now_ms: i64) {
        let config = &self.assign.config;
        let lag = Duration::from_millis(config.max_compaction_lag_ms);
        let is_due = config.cleanup.compact && self.log.is_active_older_than(lag, now_ms);
        if is_due && !self.is_stopped() && !seeded(SeededBug::NeverRollsIdleLog) {
            self.change_log(turn, None, Log::seal_active, |replica, turn, result| {
                if let Err(error) = result {
                    turn.handle_error_later(replica.partition, replica.directory, &error);
                }
            });
        }
    }

    /// Corrects the append times so far, which were too early.
    pub fn restamp(&mut self, turn: &mut Turn<'_>, at_ms: i64) {
        if let Err(error) = self.log.restamp(at_ms) {
            turn.handle_error_later(self.partition, self.directory, &error);
        }
    }

    /// Moves the recovery point to what the journal has synced. If the leader epochs must be saved first, that
    /// is started in the background, because it takes two fsyncs, and a later call moves the point.
    pub fn advance_recovery_point(&mut self, turn: &mut Turn<'_>) {
        let mut needs_epochs = false;
        let synced = turn.state.directories.take_synced(self.directory, self.partition, |end| {
            needs_epochs = self.log.would_save_epochs(end);
            !needs_epochs
        });
        if needs_epochs {
            self.save_epochs(turn, None);
        }
        let Some(end) = synced else { return };
        let report = |replica: &mut Self, turn: &mut Turn<'_>, result| match result {
            Ok(()) => turn.points.push((replica.directory, replica.partition, replica.log.recovery_point())),
            Err(error) => turn.handle_error_later(replica.partition, replica.directory, &error),
        };
        if self.log.has_recent_truncations() {
            // Forgetting them may replace the state file.
            self.change_log(turn, None, move |log| log.advance_recovery_point(end), report);
        } else {
            let result = self.log.advance_recovery_point(end);
            report(self, turn, result);
        }
    }

    /// Removes the files of segments that were deleted a while ago, or at once if the disk is full.
    pub fn remove_deleted(&mut self, turn: &mut Turn<'_>) {
        let now = turn.state.directories.has_room(self.directory).then(|| turn.now.since_start());
        // A pending retention is followed by another call.
        if self.has_pending_change() || self.log.due_deletions(now) == 0 {
            return;
        }
        self.change_log(
            turn,
            None,
            move |log| log.remove_deleted(now),
            |replica, turn, result| {
                if let Err(error) = result {
                    turn.handle_error_later(replica.partition, replica.directory, &error);
                }
            },
        );
    }

    /// Applies retention; nothing is deleted by age while the time is uncertain. A follower deletes what its
    /// leader has deleted, which it learns even while it is suspended.
    pub fn retain(&mut self, turn: &mut Turn<'_>, now_ms: Option<i64>) {
        if let Some(now_ms) = now_ms {
            self.log.expire_producers(now_ms, turn.state.limits().producer_expiration);
            self.marker_attempts.retain(|producer, _| self.log.producers().get(*producer).is_some());
        }
        let due = match now_ms {
            _ if !self.is_leader() => RetentionScope::BelowStart,
            None => RetentionScope::Size,
            Some(now_ms) => RetentionScope::SizeAndTime { now_ms },
        };
        let all = turn.state.consumed.load();
        let groups = &self.assign.config.retention_until_consumed;
        let offset = all.get(&self.partition);
        let consumed =
            offset.map(|offset| offset.deletable_below(groups, Instant::now())).unwrap_or_default();
        let up_to = match self.deletable_below(consumed) {
            Ok(up_to) => up_to,
            Err(error) => return turn.handle_error_later(self.partition, self.directory, &error),
        };
        if self.log.is_retention_due(due, up_to) {
            self.change_log(
                turn,
                None,
                move |log| log.retention(due, up_to),
                move |replica, turn, result| {
                    replica.finish_retention(turn, result, consumed);
                },
            );
        }
    }

    /// `consumed` is as for [`Self::deletable_below`].
    fn finish_retention(
        &mut self,
        turn: &mut Turn<'_>,
        result: Result<Vec<DeletedSegment>, LogError>,
        consumed: Offset,
    ) {
        match result {
            Ok(deleted) => {
                let to = self.log.log_start();
                let is_unread =
                    |gone: &DeletedSegment| gone.expiry != DeletionReason::LogStart && gone.end > consumed;
                if self.waits_for_groups() && self.saved_below().is_none() && deleted.iter().any(is_unread) {
                    tracing::warn!(
                        partition = self.shared.name(), %consumed, log_start = %to,
                        "retention.until.consumed.max.bytes is reached: records were deleted that a group has not read"
                    );
                }
                tracing::info!(partition = self.shared.name(), segments = deleted.len(), log_start = %to, "retention deleted segments");
                self.journal(turn, EntryBody::StartOffset { to });
                self.step(turn, Event::LogStartMoved { log_start: to }, Payload::default());
            }
            // There may be space next time; reads still work.
            Err(error @ LogError::DiskFull) => {
                tracing::warn!(
                    partition = self.shared.name(), %error,
                    "retention could not delete old segments: the disk is full, and retention will retry. \
                     Free some space or enlarge the disk"
                );
            }
            Err(error) => return turn.handle_error_later(self.partition, self.directory, &error),
        }
        self.remove_deleted(turn);
    }

    /// Applies retention to a tiered topic that is being restored or mirrored, which could fill the disk between two
    /// periodic checks. A pending change of the log start is followed by another call.
    pub fn retain_if_restoring(&mut self, turn: &mut Turn<'_>) {
        let config = &self.assign.config;
        let is_filling = config.is_restoring || config.is_read_only_mirror();
        if is_filling && config.tiering.is_enabled() && !self.has_pending_change() {
            self.retain(turn, turn.state.clock.certain_ms().ok());
        }
    }

    /// Installs a compacted segment, and returns whether that succeeded.
    pub fn install(&mut self, turn: &mut Turn<'_>, compacted: CompactionResult) -> bool {
        let is_scheduled = self.assign.config.delivery.is_some() && !self.shared.is_deleted();
        if !self.assign.config.cleanup.compact && !is_scheduled {
            // The policy has changed since this compaction began.
            return false;
        }
        if self.assign.config.is_frozen() {
            return false;
        }
        match self.log.install(compacted) {
            Ok(is_installed) => is_installed,
            // The segments are unchanged.
            Err(error @ LogError::DiskFull) => {
                tracing::warn!(
                    partition = self.shared.name(), %error,
                    "cannot install a compacted segment: the disk is full, so the log stays unchanged. Free \
                     some space or enlarge the disk"
                );
                false
            }
            Err(error) => {
                turn.handle_error_later(self.partition, self.directory, &error);
                false
            }
        }
    }

    fn waits_for_groups(&self) -> bool {
        self.is_leader() && !self.assign.config.retention_until_consumed.is_empty()
    }

    /// The offset up to which retention may delete, if all groups that it waits for have read up to
    /// `consumed`.
    fn deletable_below(&self, consumed: Offset) -> Result<Offset, LogError> {
        let mut limit = self.machine.offsets().high_watermark;
        if self.assign.config.delivery.is_some() && !seeded(SeededBug::RetainsNothingThatWaits) {
            limit = limit.min(self.shared.scheduled_from().max(self.log.log_start()));
        }
        if let Some(saved) = self.saved_below() {
            // Groups can still read these records from the store.
            return Ok(limit.min(saved.max(self.log.log_start())));
        }
        if !self.waits_for_groups() {
            return Ok(limit);
        }
        let size_limit = match self.assign.config.retention_until_consumed_max_bytes {
            Some(bytes) => self.log.start_of_newest(bytes)?,
            None => Offset::ZERO,
        };
        // Records below the log start were deleted on request, and go in any case.
        Ok(consumed.max(size_limit).max(self.log.log_start()).min(limit))
    }
}
