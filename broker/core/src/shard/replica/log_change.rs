//! Changes of a log that wait for the disk: truncations, resets and new log starts.
//!
//! A replica only queues such a change. Its shard runs all that a turn has queued at once (`worker/log_changes.rs`), and
//! then continues each replica where it stopped. Until then, nothing else may use the replica.

use bytes::Bytes;
use vltava_commitlog::durability::EntryBody;
use vltava_commitlog::log::{Log, LogError};
use vltava_model::Offset;

use super::Replica;
use crate::shard::turn::Turn;

/// What a replica does with the result of its change, back on the shard's thread.
type Continuation = Box<dyn FnOnce(&mut Replica, &mut Turn<'_>) + Send>;

pub(super) enum LogChange {
    Queued {
        /// A journal entry that must be durable before the change begins. A truncation that survived a crash without
        /// its frame would look like data loss.
        intent: Option<EntryBody>,
        apply: Box<dyn FnOnce(&mut Log) -> Continuation + Send>,
    },
    Applied(Continuation),
}

impl Replica {
    pub fn has_pending_change(&self) -> bool {
        self.change.is_some()
    }

    /// The entry that the caller must make durable before [`Self::apply_change`].
    pub fn take_intent(&mut self) -> Option<EntryBody> {
        match self.change.as_deref_mut()? {
            LogChange::Queued { intent, .. } => intent.take(),
            LogChange::Applied(_) => None,
        }
    }

    /// Does the disk work of the queued change, on any thread.
    pub fn apply_change(&mut self) {
        let Some(LogChange::Queued { apply, .. }) = self.change.take().map(|change| *change) else {
            unreachable!("the shard applies each queued change once")
        };
        self.change = Some(Box::new(LogChange::Applied(apply(&mut self.log))));
    }

    pub fn continue_after_change(&mut self, turn: &mut Turn<'_>) {
        let Some(LogChange::Applied(continuation)) = self.change.take().map(|change| *change) else {
            unreachable!("the shard continues a replica once after each change")
        };
        continuation(self, turn);
    }

    /// Queues `change`; `then` gets its result.
    pub(super) fn change_log<R: Send + 'static>(
        &mut self,
        turn: &mut Turn<'_>,
        intent: Option<EntryBody>,
        change: impl FnOnce(&mut Log) -> R + Send + 'static,
        then: impl FnOnce(&mut Self, &mut Turn<'_>, R) + Send + 'static,
    ) {
        assert!(!self.has_pending_change(), "a log has one change at a time");
        let apply = move |log: &mut Log| -> Continuation {
            let result = change(log);
            Box::new(move |replica, turn| then(replica, turn, result))
        };
        self.change = Some(Box::new(LogChange::Queued { intent, apply: Box::new(apply) }));
        turn.queue_change(self.partition);
    }

    /// `then` gets the new log end.
    pub(super) fn truncate_log(
        &mut self,
        turn: &mut Turn<'_>,
        to: Offset,
        then: impl FnOnce(&mut Self, &mut Turn<'_>, Result<Offset, LogError>) + Send + 'static,
    ) {
        let epoch = self.epoch();
        let now_ms = turn.wall_ms;
        let truncate = move |log: &mut Log| log.truncate_to(to, epoch, now_ms);
        self.change_log(turn, Some(EntryBody::Truncate { to }), truncate, |replica, turn, end| {
            turn.state.directories.forget_synced(replica.partition);
            turn.points.push((replica.directory, replica.partition, replica.log.recovery_point()));
            replica.void_intent_on_full_disk(turn, end.as_ref().err());
            then(replica, turn, end);
        });
    }

    /// Deletes all records, and restarts the log at `offset` with the leader's state of the `producers`.
    pub(super) fn reset_log(
        &mut self,
        turn: &mut Turn<'_>,
        offset: Offset,
        producers: Bytes,
        then: impl FnOnce(&mut Self, &mut Turn<'_>, Result<(), LogError>) + Send + 'static,
    ) {
        vltava_model::mark_branch!(FollowerRestartAtOffset);
        tracing::info!(partition = self.shared.name(), %offset, "deleting the log and restarting at the leader's log start");
        let epoch = self.epoch();
        let reset = move |log: &mut Log| {
            log.delete_all_and_start_at(offset, epoch)?;
            log.restore_producers(&producers)
        };
        self.change_log(turn, Some(EntryBody::Empty { to: offset }), reset, move |replica, turn, result| {
            turn.state.directories.forget_synced(replica.partition);
            if result.is_err() {
                replica.void_intent_on_full_disk(turn, result.as_ref().err());
                return then(replica, turn, result);
            }
            // Later appends may be journaled in the same epoch: a replay must see that they follow the reset.
            let done = Some(EntryBody::StartOffset { to: offset });
            replica.change_log(
                turn,
                done,
                |_| (),
                |replica, turn, ()| {
                    turn.settled_later(replica.partition);
                    then(replica, turn, Ok(()));
                },
            );
        });
    }

    pub(super) fn advance_log_start(
        &mut self,
        turn: &mut Turn<'_>,
        to: Offset,
        then: impl FnOnce(&mut Self, &mut Turn<'_>, Result<(), LogError>) + Send + 'static,
    ) {
        self.change_log(
            turn,
            None,
            move |log| log.advance_log_start(to),
            move |replica, turn, result| {
                if result.is_ok() {
                    replica.journal(turn, EntryBody::StartOffset { to });
                }
                then(replica, turn, result);
            },
        );
    }

    /// After `DiskFull` the log is unchanged, and a replay must not apply the journaled truncation or reset later,
    /// when the log may have grown.
    fn void_intent_on_full_disk(&mut self, turn: &mut Turn<'_>, error: Option<&LogError>) {
        if let Some(LogError::DiskFull) = error {
            self.journal_segment_sync(turn);
        }
    }
}
