//! Runs the disk work of many logs at once, so that a shard never waits for the disk once per partition.
//!
//! The replicas queue their changes (`replica/log_change.rs`). They run when the turn ends, or earlier if one of their
//! replicas is needed.

use std::sync::Arc;

use vltava_model::TopicPartition;

use super::Worker;
use crate::shard::group::Completion;
use crate::shard::replica::Replica;

/// How many logs share one wait. Their journal entries must fit into one submission.
pub(super) const LOGS_PER_WAIT: usize = 64;

/// The threads that all shards together use for disk work, unless each would get fewer than four.
const DISK_THREADS: usize = 64;

const HOST_REMAINS: &str = "a replica is removed only after its pending change";

impl Worker {
    /// Calls `act` for the items concurrently, and waits for all results.
    pub(super) fn on_disk_threads<T: Send + 'static, R: Send + 'static>(
        &self,
        items: Vec<T>,
        act: impl Fn(T) -> R + Send + Sync + 'static,
    ) -> Vec<R> {
        let threads = (DISK_THREADS / self.state.options.shards.max(1)).clamp(4, 32);
        let state = Arc::clone(&self.state);
        vltava_threads::map_concurrently("log-change", threads, items, move |item| {
            state.shard_calls.watch(|| act(item))
        })
    }

    /// Returns when no replica has a pending change. It may be called again from a continuation.
    pub(super) fn finish_log_changes(&mut self) {
        loop {
            while let Some(partition) = self.changed.pop_front() {
                self.enter_replica(partition, Replica::continue_after_change);
            }
            let count = self.resources.changes.len().min(LOGS_PER_WAIT);
            if count == 0 {
                return;
            }
            let partitions: Vec<_> = self.resources.changes.drain(..count).collect();
            self.journal_intents(&partitions);
            self.apply_changes(partitions);
        }
    }

    /// Whether a pending change may wait for this completion. It looks for it in the stash, and would wait forever for
    /// one that is being handled.
    pub(super) fn is_awaited_by_log_change(&self, completion: &Completion) -> bool {
        match completion {
            _ if self.resources.changes.is_empty() => false,
            Completion::Group { outcome: Ok(marks), .. } => marks
                .iter()
                .any(|mark| self.replicas.get(&mark.partition).is_some_and(Replica::has_pending_change)),
            Completion::Group { outcome: Err(_), .. } => true,
            Completion::Sync { .. } | Completion::Epochs { .. } => false,
        }
    }

    /// Each wait submits the entries of all partitions, so only the first one takes time.
    fn journal_intents(&mut self, partitions: &[TopicPartition]) {
        let (replicas, mut turn) = self.parts();
        let mut intents = Vec::new();
        for partition in partitions {
            let replica = replicas.get_mut(partition).expect(HOST_REMAINS);
            if let Some(intent) = replica.take_intent() {
                // A log is truncated only while none of its earlier entries is in flight.
                replica.settle(&mut turn);
                intents.push((*partition, intent));
            }
        }
        for (partition, intent) in &intents {
            replicas.get_mut(partition).expect(HOST_REMAINS).journal(&mut turn, intent.clone());
        }
        for (partition, _) in &intents {
            replicas.get_mut(partition).expect(HOST_REMAINS).settle(&mut turn);
        }
    }

    fn apply_changes(&mut self, partitions: Vec<TopicPartition>) {
        let replicas =
            partitions.iter().map(|partition| self.replicas.remove(partition).expect(HOST_REMAINS)).collect();
        let replicas = self.on_disk_threads(replicas, |mut replica: Replica| {
            replica.apply_change();
            replica
        });
        self.replicas.extend(partitions.iter().copied().zip(replicas));
        self.changed.extend(partitions);
    }
}
