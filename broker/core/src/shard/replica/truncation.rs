//! Truncates committed records where the metadata say so (ADR 43).
//!
//! Each replica does this by itself, before it leads or follows in the epoch of the truncation. So replication never compares
//! a log that was truncated with one that was not, and a crash at any step only repeats the work.

use vltava_metadata::LogTruncation;
use vltava_model::Offset;

use super::Replica;
use crate::shard::convert::{local_log, settings};
use crate::shard::turn::Turn;

impl Replica {
    pub(super) fn pending_truncation(&self) -> Option<Offset> {
        let limit = LogTruncation::limit(&self.assign.truncations, self.log.epochs().latest()?)?;
        // An empty log has nothing to remove, and no batch that proves its epoch after a crash.
        (limit.max(self.log.log_start()) < self.log.log_end()).then_some(limit)
    }

    /// Truncates a stopped replica, and then applies its assignment. It stays offline if that fails; after a full
    /// disk, a tick tries again.
    pub(super) fn apply_truncation(&mut self, turn: &mut Turn<'_>, to: Offset) {
        if turn.state.directories.has_failed(self.directory) {
            return;
        }
        // A resync rules this out for the replicas that it can reach.
        if to < self.log.log_start().max(self.log.compaction_reach()) {
            let reason = format!(
                "a resync truncated the partition to offset {to}, and this replica was cleaned beyond it"
            );
            return turn.discard_later(self.partition, reason);
        }
        tracing::warn!(partition = self.shared.name(), from = %self.log.log_end(), %to, "truncating the log for a mirror resync");
        self.truncate_log(turn, to, |replica, turn, end| match end {
            Err(error) => turn.handle_error_later(replica.partition, replica.directory, &error),
            Ok(_) if turn.state.directories.has_failed(replica.directory) => {}
            Ok(_) => replica.restart_after_truncation(turn),
        });
    }

    fn restart_after_truncation(&mut self, turn: &mut Turn<'_>) {
        self.suspended_since = None;
        self.machine.restart(local_log(&self.log, self.log.log_start()), settings(&self.assign));
        // A partition without a leader stays idle, so no effect would publish that it is back.
        self.publish_role(turn, self.machine.role());
        self.apply_assignment(turn);
    }
}
