//! Syncs a partition's log without the journal, and saves its leader epochs: the log may not count as synced
//! beyond an epoch's start before that epoch is saved.
//!
//! Decides when, and applies the result to the partition; the journal's thread does the work.

use std::io;
use std::time::Duration;

use vltava_commitlog::durability::SyncPriority;
use vltava_commitlog::log::{SyncPoint, UnsavedEpochs};
use vltava_partition::{Event, LogPosition};
use vltava_storage::is_full;

use super::{Payload, Replica};
use crate::shard::MAINTENANCE_INTERVAL;
use crate::shard::turn::Turn;

/// The delay before a sync is retried that the journal was too busy for.
const FLUSH_RETRY_DELAY: Duration = Duration::from_millis(20);

/// The sync state of a relaxed log.
pub(super) enum FlushState {
    /// `records` were appended since the last sync.
    Idle { records: u64 },
    /// `records` were appended since the running sync began.
    InFlight { records: u64 },
}

/// Whether the leader epochs are being saved.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EpochSaveState {
    Idle,
    InFlight,
}

impl Replica {
    /// Starts saving the leader epochs; `flushed` is completed afterwards. Returns `false` if a save is
    /// already running or the journal is busy.
    pub fn save_epochs(&mut self, turn: &mut Turn<'_>, flushed: Option<(SyncPoint, LogPosition)>) -> bool {
        if self.epochs == EpochSaveState::InFlight {
            return false;
        }
        let epochs = self.log.epochs_to_save();
        let begun = turn.save_epochs((self.directory, self.partition, self.id), epochs, flushed);
        if begun {
            self.epochs = EpochSaveState::InFlight;
        }
        begun
    }

    /// Saving the leader epochs has finished or failed.
    pub fn epochs_saved(
        &mut self,
        turn: &mut Turn<'_>,
        epochs: UnsavedEpochs,
        outcome: io::Result<()>,
        flushed: Option<(SyncPoint, LogPosition)>,
    ) {
        self.epochs = EpochSaveState::Idle;
        match outcome {
            Ok(()) => self.log.epochs_saved(epochs),
            // There may be space next time.
            Err(error) if is_full(&error) => {}
            Err(error) => return turn.handle_error_later(self.partition, self.directory, &error.into()),
        }
        if let Some((point, up_to)) = flushed {
            self.finish_flush(turn, &point, up_to);
        }
    }

    /// A sync of a relaxed log is done.
    pub fn flushed(&mut self, turn: &mut Turn<'_>, point: &SyncPoint, up_to: LogPosition) {
        let needs_epoch_save = self.log.would_save_epochs(point.up_to);
        if !needs_epoch_save || !self.save_epochs(turn, Some((point.clone(), up_to))) {
            self.finish_flush(turn, point, up_to);
        }
    }

    fn finish_flush(&mut self, turn: &mut Turn<'_>, point: &SyncPoint, up_to: LogPosition) {
        if let FlushState::InFlight { records } = self.flush {
            self.flush = FlushState::Idle { records };
        }
        // The log forgets a truncation at the second advance past it, so the recovery point of the first
        // advance must be durable by then.
        if self.log.has_recent_truncations() && turn.points.iter().any(|(_, of, _)| *of == self.partition) {
            let points = std::mem::take(turn.points);
            let saved = turn.state.directories.save_recovery_points(&points);
            turn.points.extend(points.into_iter().filter(|(_, of, _)| !saved.contains_key(of)));
            if !saved.contains_key(&self.partition) {
                self.log.recovery_point_unsaved();
            }
        }
        if let Err(error) = self.log.synced(point) {
            return turn.handle_error_later(self.partition, self.directory, &error);
        }
        turn.points.push((self.directory, self.partition, self.log.recovery_point()));
        self.step(turn, Event::Durable(up_to), Payload::default());
        // Records appended during the sync may be due by now.
        self.flush_if_due(turn);
        self.schedule_flush(turn);
    }

    /// Schedules [`Self::on_flush_timer`] for when the oldest unsynced record is `flush.ms` old, unless
    /// maintenance syncs all logs sooner.
    pub(super) fn schedule_flush(&mut self, turn: &mut Turn<'_>) {
        let wait = Duration::from_millis(self.assign.config.flush_ms);
        if let Some(since) = self.unsynced_since
            && !self.has_flush_timer
            && wait < MAINTENANCE_INTERVAL
        {
            self.has_flush_timer = true;
            turn.set_flush_timer(since.after(wait), self.partition);
        }
    }

    /// Syncs a relaxed log if its `flush.ms` has passed.
    pub fn on_flush_timer(&mut self, turn: &mut Turn<'_>) {
        self.has_flush_timer = false;
        let Some(since) = self.unsynced_since else { return };
        if turn.now.since(since) < Duration::from_millis(self.assign.config.flush_ms) {
            return self.schedule_flush(turn);
        }
        // A running sync checks again when it finishes.
        if let FlushState::Idle { .. } = self.flush {
            self.begin_flush(turn, SyncPriority::Urgent);
            if self.unsynced_since.is_some() {
                self.has_flush_timer = true;
                turn.set_flush_timer(turn.now.after(FLUSH_RETRY_DELAY), self.partition);
            }
        }
    }

    /// Syncs a relaxed log that has unsynced records. Called periodically regardless of `flush.ms`, which
    /// bounds what recovery has to read.
    pub fn flush_unsynced(&mut self, turn: &mut Turn<'_>) {
        if let FlushState::Idle { records: 1.. } = self.flush {
            self.begin_flush(turn, SyncPriority::Routine);
        }
    }

    pub(super) fn begin_flush(&mut self, turn: &mut Turn<'_>, priority: SyncPriority) {
        match self.log.sync_point() {
            Ok(point) => {
                let up_to = self.machine.log_position();
                if turn.sync((self.directory, self.partition, self.id), point, up_to, priority) {
                    self.flush = FlushState::InFlight { records: 0 };
                    self.unsynced_since = None;
                }
            }
            Err(error) => {
                // There is nothing to retry.
                self.unsynced_since = None;
                turn.handle_error_later(self.partition, self.directory, &error);
            }
        }
    }
}
