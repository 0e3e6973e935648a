//! The resources that a partition may use during a turn of its shard, and the work that it leaves for after
//! the turn.
//!
//! Knows nothing of when a turn begins or ends.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use vltava_commitlog::durability::{JournalError, SyncPriority};
use vltava_commitlog::log::{LogError, NewerFormat, SyncPoint, UnsavedEpochs};
use vltava_model::{DirectoryId, ErrorCode, NodeId, Offset, TopicPartition};
use vltava_partition::{AckOffsets, DiskLatencies, Effect, LogPosition, RequestToken, Time};
use vltava_threads::queue::Receiver;

use super::group::{self, Completion, JournalGroups};
use super::handle::ShardHandle;
use super::relief::ShardSender;
use super::shared::is_missing;
use crate::damage_tracker::Cause;
use crate::replication::follower::ProgressReport;
use crate::shard::proposal::Proposals;
use crate::state::BrokerState;
use crate::wake_set::WakeSet;

/// The delay before a group that a full journal refused is submitted again.
pub(super) const RESUBMIT_DELAY: Duration = Duration::from_millis(1);

/// The resources that a replica may use during a turn.
pub struct Turn<'a> {
    pub state: &'a Arc<BrokerState>,
    /// This shard, for responses that come back to it.
    pub shard: &'a ShardHandle,
    pub proposals: &'a Proposals,
    /// This turn's journal entries.
    pub groups: &'a mut JournalGroups,
    /// Monotonic time.
    pub now: Time,
    /// The cluster's time in milliseconds since 1970, for append times.
    pub wall_ms: i64,
    /// Recovery points that moved.
    pub points: &'a mut Vec<(DirectoryId, TopicPartition, Offset)>,
    pub(super) resources: &'a mut TurnResources,
}

/// Work that runs once the replica's current call has returned.
pub(super) enum DeferredWork {
    Fail(TopicPartition, DirectoryId, String),
    Damaged(TopicPartition, Cause, String),
    SuspendAppends(TopicPartition, Shortage),
    Rebuild(TopicPartition),
    Settled(TopicPartition),
}

/// Why a partition temporarily cannot append.
#[derive(Clone, Copy, Debug)]
pub enum Shortage {
    DiskSpace,
    FileDescriptors,
}

/// The result of a request.
pub(super) type Ack = (RequestToken, Result<AckOffsets, ErrorCode>);

/// The buffers, queues and timers that a shard keeps between turns for its replicas.
pub(super) struct TurnResources {
    pub origin: Instant,
    pub latencies: DiskLatencies,
    /// When `latencies` must be read again.
    pub latencies_expire_at: Time,
    pub tokens: u64,
    pub effects: Vec<Effect>,
    pub acks: Vec<Ack>,
    pub deferred: Vec<DeferredWork>,
    /// The replicas that have queued a change of their log.
    pub changes: VecDeque<TopicPartition>,
    pub done: ShardSender<Completion>,
    pub completions: Arc<Receiver<Completion>>,
    pub stash: VecDeque<Completion>,
    /// Flush deadlines: one for each relaxed log with unsynced records, and a few stale ones.
    pub flush_timers: BTreeSet<(Time, TopicPartition)>,
    /// Streams to followers that have something to send.
    pub wakes: Vec<Arc<WakeSet>>,
    /// Progress reports for leaders.
    pub reports: Vec<(NodeId, TopicPartition, ProgressReport)>,
}

impl TurnResources {
    /// Wakes the streams that have data or reports from this turn to send.
    pub fn notify_peers(&mut self, state: &BrokerState) {
        for wake in self.wakes.drain(..) {
            wake.wake();
        }
        if !self.reports.is_empty() {
            state.followers.progress(self.reports.drain(..));
        }
    }
}

impl Turn<'_> {
    /// A unique id for a request.
    pub fn token(&mut self) -> RequestToken {
        self.resources.tokens += 1;
        RequestToken::new(self.resources.tokens)
    }

    /// Converts an instant to the state machines' time.
    pub fn at(&self, instant: Instant) -> Time {
        Time::new(instant.saturating_duration_since(self.resources.origin))
    }

    /// An empty buffer, reused to avoid allocations.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.resources.effects)
    }

    pub fn return_effects(&mut self, effects: Vec<Effect>) {
        self.resources.effects = effects;
    }

    /// An empty buffer, reused to avoid allocations.
    pub(super) fn take_acks(&mut self) -> Vec<Ack> {
        std::mem::take(&mut self.resources.acks)
    }

    pub(super) fn return_acks(&mut self, acks: Vec<Ack>) {
        self.resources.acks = acks;
    }

    /// Marks a follower's stream as having data; it is woken once, when the turn ends.
    pub fn wake_later(&mut self, wake: &Arc<WakeSet>, slot: u32) {
        if wake.note(slot) && !self.resources.wakes.iter().any(|known| Arc::ptr_eq(known, wake)) {
            self.resources.wakes.push(wake.clone());
        }
    }

    /// Queues a progress report to a leader until the turn ends.
    pub fn report_later(&mut self, leader: NodeId, partition: TopicPartition, report: ProgressReport) {
        self.resources.reports.push((leader, partition, report));
    }

    /// Sends the queued wake-ups and reports now.
    pub fn notify_peers(&mut self) {
        self.resources.notify_peers(self.state);
    }

    /// Has the replica rebuilt from another one.
    pub fn discard_later(&mut self, partition: TopicPartition, reason: String) {
        self.resources.deferred.push(DeferredWork::Damaged(partition, Cause::Damage, reason));
    }

    /// Takes the replica offline because its log has refused a batch, which says nothing about the disk.
    pub fn stop_later(&mut self, partition: TopicPartition, reason: String) {
        self.resources.deferred.push(DeferredWork::Damaged(partition, Cause::RefusedBatch, reason));
    }

    /// Defers failing the directory.
    fn fail_later(&mut self, partition: TopicPartition, directory: DirectoryId, reason: String) {
        self.resources.deferred.push(DeferredWork::Fail(partition, directory, reason));
    }

    /// Defers the handling of a failed change of the log. Damage and a later release's files take the replica
    /// offline, lack of space suspends appends, and any other error fails the directory.
    pub fn handle_error_later(
        &mut self,
        partition: TopicPartition,
        directory: DirectoryId,
        error: &LogError,
    ) {
        let is_handled = |deferred: &DeferredWork| match deferred {
            DeferredWork::Fail(of, ..) | DeferredWork::Damaged(of, ..) => *of == partition,
            DeferredWork::SuspendAppends(..) | DeferredWork::Rebuild(_) | DeferredWork::Settled(_) => false,
        };
        match error {
            LogError::Corrupt(damage) => {
                self.resources.deferred.push(DeferredWork::Damaged(
                    partition,
                    Cause::Damage,
                    damage.to_string(),
                ));
            }
            LogError::Io(error) if NewerFormat::of(error).is_some() => {
                self.resources.deferred.push(DeferredWork::Damaged(
                    partition,
                    Cause::NewerFormat,
                    error.to_string(),
                ));
            }
            LogError::Io(error) if is_missing(error) => {
                let what = format!("a file is missing: {error}");
                self.resources.deferred.push(DeferredWork::Damaged(partition, Cause::Damage, what));
            }
            LogError::DiskFull => {
                // In this order: until it is rebuilt, the state machine assumes a change that was not made.
                self.rebuild_later(partition);
                self.suspend_appends_later(partition, Shortage::DiskSpace);
            }
            LogError::FailedBefore if self.resources.deferred.iter().any(is_handled) => {}
            LogError::Io(_) | LogError::FailedBefore => {
                self.fail_later(partition, directory, error.to_string());
            }
        }
    }

    /// Defers [`Replica::suspend_appends`](super::replica::Replica::suspend_appends).
    pub fn suspend_appends_later(&mut self, partition: TopicPartition, shortage: Shortage) {
        self.resources.deferred.push(DeferredWork::SuspendAppends(partition, shortage));
    }

    /// Defers rebuilding the state machine from the log.
    pub fn rebuild_later(&mut self, partition: TopicPartition) {
        self.resources.deferred.push(DeferredWork::Rebuild(partition));
    }

    /// Defers telling the state machine that the whole log is durable.
    pub fn settled_later(&mut self, partition: TopicPartition) {
        self.resources.deferred.push(DeferredWork::Settled(partition));
    }

    pub(super) fn queue_change(&mut self, partition: TopicPartition) {
        self.resources.changes.push_back(partition);
    }

    pub fn set_flush_timer(&mut self, at: Time, partition: TopicPartition) {
        self.resources.flush_timers.insert((at, partition));
    }

    /// Starts the sync of a relaxed log; `false` if the journal is too busy.
    pub fn sync(
        &mut self,
        (directory, partition, replica): (DirectoryId, TopicPartition, RequestToken),
        point: SyncPoint,
        up_to: LogPosition,
        priority: SyncPriority,
    ) -> bool {
        let Some(journal) = self.state.directories.journal(directory) else { return false };
        let files = point.files.clone();
        let done = self.resources.done.clone();
        let callback = move |result: Result<(), JournalError>| {
            let outcome = result.map_err(|error| error.to_string());
            // The shard may have exited.
            let _ = done.send(Completion::Sync { directory, partition, replica, point, up_to, outcome });
        };
        journal.sync_files(files, priority, Box::new(callback)).is_ok()
    }

    /// Saves a log's epochs on the journal's thread, so that the shard does not block; `false` if the journal
    /// is too busy.
    pub fn save_epochs(
        &mut self,
        (directory, partition, replica): (DirectoryId, TopicPartition, RequestToken),
        epochs: UnsavedEpochs,
        flushed: Option<(SyncPoint, LogPosition)>,
    ) -> bool {
        let Some(journal) = self.state.directories.journal(directory) else { return false };
        let done = self.resources.done.clone();
        let save = move || {
            let outcome = epochs.save();
            // The shard may have exited.
            let _ = done.send(Completion::Epochs { partition, replica, epochs, outcome, flushed });
        };
        journal.run_in_background(Box::new(save)).is_ok()
    }

    /// Submits the pending groups and waits briefly for completions. Returns how many groups of `partition`
    /// became durable; `None` if its directory failed.
    pub fn wait_for(&mut self, directory: DirectoryId, partition: TopicPartition) -> Option<u32> {
        self.groups.submit(&self.state.directories, &self.resources.done);
        // A wait for another partition may have stashed this one's completions.
        match group::take_marks(&mut self.resources.stash, directory, partition) {
            Some(0) => {}
            found => return found,
        }
        let next = self.resources.completions.recv_timeout(RESUBMIT_DELAY);
        self.resources.stash.extend(next.ok().flatten());
        group::take_marks(&mut self.resources.stash, directory, partition)
    }
}
