//! Pauses a replica at the end of its move to another log directory, and resumes it with either log.

use vltava_commitlog::log::Log;
use vltava_model::DirectoryId;
use vltava_partition::ReplicaRole;

use super::{EpochSaveState, FlushState, Replica};
use crate::shard::convert::{local_log, settings};
use crate::shard::turn::Turn;

impl Replica {
    /// Stops the replica without changing its log. Clients get the errors of a leader change.
    pub fn pause(&mut self, turn: &mut Turn<'_>) {
        self.settle(turn);
        if self.in_flight == 0 && self.assign.config.is_synced() {
            self.settled(turn);
        }
        self.leave(turn);
        self.publish_role(turn, ReplicaRole::Idle);
    }

    /// Replaces a paused replica's log by its copy.
    pub fn replace_log(&mut self, log: Log, directory: DirectoryId) {
        self.reader = log.reader();
        self.log = log;
        self.directory = directory;
        self.in_flight = 0;
    }

    /// Ends a pause. An assignment with a later leader epoch must follow.
    pub fn resume(&mut self, turn: &mut Turn<'_>) {
        self.shared.set_leaving(false);
        if turn.state.directories.has_failed(self.directory) || self.in_flight > 0 {
            return self.publish_role(turn, ReplicaRole::Failed);
        }
        let mut log = local_log(&self.log, self.log.log_start());
        if !self.assign.config.is_synced() {
            log.durable_end = self.machine.offsets().durable_end.max(self.log.recovery_point());
        }
        // Background work from before the pause is ignored, and repeated if necessary.
        self.id = turn.token();
        let records = log.log_end.since(log.durable_end);
        self.flush = FlushState::Idle { records };
        self.unsynced_since = (records > 0).then_some(turn.now);
        self.has_flush_timer = false;
        self.epochs = EpochSaveState::Idle;
        self.suspended_since = None;
        self.machine.restart(log, settings(&self.assign));
        self.publish_role(turn, self.machine.role());
        self.record_watermark(turn);
    }
}
