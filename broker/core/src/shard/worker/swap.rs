//! Changes the log directory of a replica: at the end of a move (ADR 54), or to rebuild it after a disk failure.

use vltava_commitlog::log::{Log, LogCopy};
use vltava_model::{DirectoryId, LeaderEpoch, TopicPartition};

use super::Worker;
use crate::shard::command::{Assign, SwapOutcome};
use crate::shard::replica::Replica;

/// A replica with two identical logs. It is not among the shard's replicas, so nothing changes either of them.
pub(super) struct PausedReplica {
    replica: Replica,
    copy: Log,
    target: DirectoryId,
    epoch: LeaderEpoch,
}

impl Worker {
    /// Returns `None` if the copy's source is no longer in service.
    pub(super) fn prepare_swap(
        &mut self,
        partition: TopicPartition,
        target: DirectoryId,
        copy: Box<LogCopy>,
    ) -> Option<SwapOutcome> {
        let replica = self
            .replicas
            .get_mut(&partition)
            .filter(|replica| replica.is_read_by(copy.source()) && !replica.is_stopped())?;
        if !copy.is_nearly_complete() {
            return Some(SwapOutcome::Behind(copy));
        }
        let epoch = replica.newest_epoch();
        match self.state.directories.finish_copy(target, *copy, replica.log(), self.state.clock.now_ms()) {
            Ok(copy) => {
                let (replicas, mut turn) = self.parts();
                let mut replica = replicas.remove(&partition)?;
                replica.pause(&mut turn);
                self.paused.insert(partition, PausedReplica { replica, copy, target, epoch });
                Some(SwapOutcome::Paused(epoch))
            }
            Err(error) => {
                self.delete_copy(target, partition);
                Some(SwapOutcome::Failed(error))
            }
        }
    }

    /// Resumes a paused replica in its recorded directory, once that is final, and removes the other copy.
    pub(super) fn finish_swap(&mut self, assign: &mut Assign) {
        let partition = assign.partition;
        let is_decided =
            |_: &TopicPartition, paused: &mut PausedReplica| assign.image.leader_epoch > paused.epoch;
        let Some((_, paused)) = self.paused.extract_if(partition..=partition, is_decided).next() else {
            return;
        };
        let PausedReplica { mut replica, copy, target, .. } = paused;
        let unused = if assign.image.directory_of(self.state.node_id) == Some(target) {
            let source = replica.directory();
            self.points.retain(|(_, of, _)| *of != partition);
            replica.replace_log(copy, target);
            self.state.directories.adopt_copy(target, partition);
            assign.directory = Some(target);
            source
        } else {
            drop(copy);
            target
        };
        let used = replica.directory();
        self.replicas.insert(partition, replica);
        // This comes first, so that readers can tell the deletion from corruption.
        self.with_replica(partition, Replica::resume);
        if self.state.directories.has_failed(used) {
            self.state.directories.quarantine_copy(unused, partition);
        } else {
            self.delete_copy(unused, partition);
        }
    }

    /// Closes both logs of a paused replica that leaves this broker, and deletes the copy.
    pub(super) fn cancel_swap(&mut self, partition: TopicPartition) {
        if let Some(target) = self.paused.remove(&partition).map(|paused| paused.target) {
            self.delete_copy(target, partition);
        }
    }

    /// Keeps both logs of each paused replica at a shutdown: the next start chooses between them.
    pub(super) fn leave_swaps_undecided(&mut self) {
        for (partition, paused) in std::mem::take(&mut self.paused) {
            self.state.directories.leave_to_journal(paused.target);
            self.replicas.insert(partition, paused.replica);
        }
    }

    fn delete_copy(&self, directory: DirectoryId, partition: TopicPartition) {
        self.free_later(self.state.directories.delete_copies(&[(directory, partition)]));
    }

    /// Forgets the replica in a failed directory if it is to be rebuilt in another one.
    pub(super) fn abandon_failed_replica(&mut self, assign: &Assign) {
        let partition = assign.partition;
        let previous = self
            .replicas
            .get(&partition)
            .map(Replica::directory)
            .or_else(|| self.offline.get(&partition)?.directory);
        if previous.is_some_and(|id| Some(id) != assign.directory && self.state.directories.has_failed(id)) {
            tracing::info!(
                partition = assign.shared.name(),
                "rebuilding the replica in another log directory"
            );
            self.forget_replicas(&[partition]);
        }
    }
}
