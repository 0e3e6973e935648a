//! The state of a partition that can be read without asking its shard: role, epoch, offsets, and access to
//! its log.
//!
//! Written by the owning shard only, except for its topic, its tier and what its schedule needs. Readers see a consistent snapshot of (role, epoch,
//! log) and watermarks that only rise within it.

mod published_offsets;

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use tokio::sync::Notify;
use vltava_commitlog::log::{LogReader, NewerFormat, ReadError};
use vltava_model::locking::MutexExt;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{ErrorCode, LeaderEpoch, NodeId, Offset, TopicPartition};

use self::published_offsets::PublishedOffsets;
use crate::damage_tracker::Cause;
use crate::metrics::traffic::{TopicTraffic, Traffic};
use crate::tier_state::{LedTier, TierState};
use crate::wake_set::{SlotTrigger, WakeSet};

/// Which records a reader gets: Kafka's `isolation.level`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// All replicated records, regardless of their transactions' outcome.
    ReadUncommitted,
    /// Those below the last stable offset, without those of aborted transactions.
    ReadCommitted,
}

/// The role in which this broker serves a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadRole {
    Leader,
    /// Only within this leader epoch, since a later leader may truncate the log.
    Follower(LeaderEpoch),
}

/// What a follower tells its leader about serving consumers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReadStatus {
    pub is_readable: bool,
    pub has_readers: bool,
}

/// A subscribed follower to which the leader may redirect consumers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadReplica {
    pub node: NodeId,
    pub local_log_start: Offset,
    pub has_readers: bool,
}

/// This broker's role for a partition.
#[derive(Clone)]
pub enum ReplicaRole {
    Leading {
        epoch: LeaderEpoch,
        /// The log end at the election. Until the high watermark reaches it, the end that clients may see is
        /// unknown.
        epoch_start: Offset,
        /// The last stable offset that the log has once it is committed up to `epoch_start`.
        stable_at_start: Offset,
        reader: LogReader,
    },
    Following {
        epoch: LeaderEpoch,
        leader: Option<NodeId>,
        /// Whether consumers may read this replica.
        is_readable: bool,
        reader: LogReader,
    },
    /// Its directory failed, or it is damaged or of a later release.
    Offline,
}

/// Reports to the shard that a reader found damage, or data of a later release.
pub type DamageHook = Box<dyn Fn(TopicPartition, LogReader, Cause, String) + Send + Sync>;

/// Linux's error for an unreadable sector.
const EIO: i32 = 5;

/// Whether a file, or a part of it, is not there.
pub fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof)
}

/// The shared part of a partition.
pub struct PartitionShared {
    partition: TopicPartition,
    traffic: Traffic,
    /// Whether its topic is deleted and kept.
    is_deleted: AtomicBool,
    is_restoring: AtomicBool,
    is_isolated: AtomicBool,
    /// Whether the replica is stopped because it moves, and not because its storage has failed.
    is_leaving: AtomicBool,
    role: ArcSwap<ReplicaRole>,
    read_replicas: ArcSwap<Vec<ReadReplica>>,
    /// Set by reads at a follower, and cleared by the shard.
    has_follower_read: AtomicBool,
    offsets: PublishedOffsets,
    durable_end: AtomicU64,
    scheduled_from: AtomicU64,
    replacements_from: AtomicU64,
    /// The leader epoch in which the schedule's state was last loaded here; `u64::MAX` if there is none.
    schedule_epoch: AtomicU64,
    first_schedule_wait: Mutex<Option<(LeaderEpoch, tokio::time::Instant)>>,
    tier: TierState,
    moved: Arc<Notify>,
    on_damage: DamageHook,
}

impl PartitionShared {
    /// A partition that is being opened. Its traffic is counted in `topic`.
    pub fn new(partition: TopicPartition, topic: TopicTraffic, on_damage: DamageHook) -> Self {
        Self {
            partition,
            traffic: Traffic::of(topic),
            is_deleted: AtomicBool::new(false),
            is_restoring: AtomicBool::new(false),
            is_isolated: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            role: ArcSwap::from_pointee(ReplicaRole::Offline),
            read_replicas: ArcSwap::default(),
            has_follower_read: AtomicBool::new(false),
            offsets: PublishedOffsets::new(),
            durable_end: AtomicU64::new(0),
            scheduled_from: AtomicU64::new(0),
            replacements_from: AtomicU64::new(0),
            schedule_epoch: AtomicU64::new(u64::MAX),
            first_schedule_wait: Mutex::default(),
            tier: TierState::default(),
            moved: Arc::default(),
            on_damage,
        }
    }

    pub fn partition(&self) -> TopicPartition {
        self.partition
    }

    pub fn topic_name(&self) -> Arc<str> {
        self.traffic.topic().topic().clone()
    }

    /// Whether its topic is deleted and kept: it is replicated, but not served to clients.
    pub fn is_deleted(&self) -> bool {
        self.is_deleted.load(Ordering::Acquire)
    }

    /// Called by the reconciler when the topic is deleted or restored. Wakes readers, so that they notice.
    pub fn set_topic(&self, topic: TopicTraffic, is_deleted: bool) {
        self.traffic.set_topic(topic);
        self.is_deleted.store(is_deleted, Ordering::Release);
        self.moved.notify_waiters();
    }

    /// `restore.in.progress`, where each request can afford to ask for it.
    pub fn is_restoring(&self) -> bool {
        self.is_restoring.load(Ordering::Acquire)
    }

    pub fn set_restoring(&self, is_restoring: bool) {
        self.is_restoring.store(is_restoring, Ordering::Release);
    }

    /// Whether this broker is cut off, and the partition may have a leader that it does not know of. The
    /// replica keeps its role, but serves no clients.
    pub fn is_isolated(&self) -> bool {
        self.is_isolated.load(Ordering::Acquire)
    }

    /// Wakes readers, so that they notice.
    pub fn set_isolated(&self, is_isolated: bool) {
        self.is_isolated.store(is_isolated, Ordering::Release);
        self.moved.notify_waiters();
    }

    /// `topic-partition`, for log lines.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic_name(), self.partition.partition)
    }

    /// The counters of client traffic.
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    pub fn role(&self) -> Arc<ReplicaRole> {
        self.role.load_full()
    }

    /// The log's reader in any role; `None` if the replica is offline.
    pub fn reader(&self) -> Option<LogReader> {
        match &**self.role.load() {
            ReplicaRole::Leading { reader, .. } | ReplicaRole::Following { reader, .. } => {
                Some(reader.clone())
            }
            ReplicaRole::Offline => None,
        }
    }

    /// The epoch in which this broker leads, if it does.
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        match **self.role.load() {
            ReplicaRole::Leading { epoch, .. } => Some(epoch),
            ReplicaRole::Following { .. } | ReplicaRole::Offline => None,
        }
    }

    pub const fn tier(&self) -> &TierState {
        &self.tier
    }

    /// The store's part of the log, if this broker leads and has read its manifest.
    pub fn led_tier(&self) -> Option<LedTier> {
        self.tier.led(self.leader_epoch().filter(|_| self.tier.is_enabled())?)
    }

    /// The first offset that can be read, from the local log or from the remote store; `None` until the manifest is read.
    pub fn known_log_start(&self) -> Option<Offset> {
        // In this order: a manifest is published before its records leave the local log.
        let local = self.local_log_start();
        if !self.tier.is_enabled() {
            return Some(local);
        }
        let Some(LedTier { manifest, .. }) = self.led_tier() else {
            // Retention in the store can be ahead of that on the disk.
            let is_untrimmed = local.max(self.tier.recorded_start()) == Offset::ZERO;
            return (is_untrimmed || seeded(SeededBug::TakesLocalStartForLogStart)).then_some(local);
        };
        Some(if manifest.is_empty() { manifest.log_start().max(local) } else { manifest.log_start() })
    }

    /// As [`Self::known_log_start`]; 0 while that is not known, so that nobody skips records.
    pub fn log_start(&self) -> Offset {
        self.known_log_start().unwrap_or(Offset::ZERO)
    }

    /// The log start for a fetch response, which cannot say that it is unknown. With 0, a mirror would conclude that its
    /// copy lacks old records.
    pub fn reported_log_start(&self) -> Offset {
        self.known_log_start().unwrap_or_else(|| self.tier.recorded_start())
    }

    /// The first offset of the log on this broker's disk, which is all that replication knows of.
    pub fn local_log_start(&self) -> Offset {
        self.offsets.log_start()
    }

    /// The first offset that is not committed.
    pub fn high_watermark(&self) -> Offset {
        self.offsets.high_watermark()
    }

    /// The last stable offset: all transactions that have records below it have ended. Never above the high
    /// watermark.
    pub fn last_stable(&self) -> Offset {
        self.offsets.last_stable()
    }

    /// The first offset that a reader does not get yet.
    pub fn readable_end(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark(),
            Isolation::ReadCommitted => self.last_stable(),
        }
    }

    pub fn log_end(&self) -> Offset {
        self.offsets.log_end()
    }

    /// Up to where the log is on stable storage.
    pub fn durable_end(&self) -> Offset {
        Offset::new(self.durable_end.load(Ordering::Acquire))
    }

    /// With `deliver.to`: no record below this offset has yet to be delivered.
    pub fn scheduled_from(&self) -> Offset {
        Offset::new(self.scheduled_from.load(Ordering::Acquire))
    }

    /// Called by the task that delivers the partition's records; with 0 when it ends.
    pub fn set_scheduled_from(&self, offset: Offset) {
        self.scheduled_from.store(offset.get(), Ordering::Release);
    }

    /// With `deliver.to`: the index of this replica needs the replacements from this offset on, as of when it last led.
    pub fn replacements_from(&self) -> Offset {
        Offset::new(self.replacements_from.load(Ordering::Acquire))
    }

    /// Called by the task that delivers the partition's records.
    pub fn set_replacements_from(&self, offset: Offset) {
        self.replacements_from.store(offset.get(), Ordering::Release);
    }

    /// With `deliver.to`: whether no leader before this epoch can begin to deliver a record any more.
    pub fn is_schedule_fenced(&self, epoch: LeaderEpoch) -> bool {
        self.schedule_epoch.load(Ordering::Acquire) == u64::from(epoch.get())
    }

    /// When a replacement first waited for [`Self::is_schedule_fenced`] in this epoch; `now` if none has.
    pub fn first_schedule_wait(&self, epoch: LeaderEpoch, now: tokio::time::Instant) -> tokio::time::Instant {
        let mut first = self.first_schedule_wait.locked();
        first.take_if(|(of, _)| *of != epoch);
        first.get_or_insert((epoch, now)).1
    }

    /// Called by the task that delivers the partition's records, once it has loaded their state in this epoch.
    pub fn set_schedule_fenced(&self, epoch: LeaderEpoch) {
        self.schedule_epoch.store(u64::from(epoch.get()), Ordering::Release);
        self.moved.notify_waiters();
    }

    /// Completes at the next change of role, watermark or schedule fence. Call it before reading the state, then await it.
    pub fn changed(&self) -> tokio::sync::futures::Notified<'_> {
        self.moved.notified()
    }

    /// Like [`Self::changed`], but marks a slot instead of waking a task.
    pub fn mark_when_changed<Slot: Ord + Copy + Send + Sync + 'static>(
        &self,
        set: Arc<WakeSet<Slot>>,
        slot: Slot,
    ) -> SlotTrigger {
        SlotTrigger::new(self.moved.clone(), set, slot)
    }

    /// Whether `reader` reads the log that is in service.
    pub fn is_read_by(&self, reader: &LogReader) -> bool {
        self.reader().is_some_and(|current| current.is_of_same_log(reader))
    }

    /// Passes damage that a reader found to the shard. Missing or unreadable data counts as damage; other
    /// errors, such as too many open files, say nothing about the log.
    pub fn report_read_error(&self, reader: &LogReader, error: &ReadError) {
        let cause = match error {
            ReadError::Corrupt(_) => Some(Cause::Damage),
            ReadError::Io(error) if NewerFormat::of(error).is_some() => Some(Cause::NewerFormat),
            ReadError::Io(error) if is_missing(error) || error.raw_os_error() == Some(EIO) => {
                Some(Cause::Damage)
            }
            ReadError::Io(_) | ReadError::OutOfRange { .. } => None,
        };
        match cause {
            Some(cause) => (self.on_damage)(self.partition, reader.clone(), cause, error.to_string()),
            None => {
                tracing::error!(
                    partition = self.name(), %error,
                    "cannot read the log: the request fails. If this persists, check the disk and the open \
                     file limit"
                );
            }
        }
    }

    /// While this is set, clients of an offline replica get the error of a leader change.
    pub fn set_leaving(&self, is_leaving: bool) {
        self.is_leaving.store(is_leaving, Ordering::Release);
    }

    /// Called by the shard.
    pub fn set_role(&self, role: ReplicaRole) {
        self.role.store(Arc::new(role));
        self.moved.notify_waiters();
    }

    /// Called by the shard with the first offset of a transaction that may be open. Must precede
    /// [`Self::set_offsets`] of the same step, so that the watermark never exposes an open transaction.
    pub fn set_first_unstable(&self, first: Option<Offset>) {
        self.offsets.set_first_unstable(first);
    }

    /// Called by the shard after a step. Wakes readers if the watermark or the log start moved.
    pub fn set_offsets(&self, log_start: Offset, high_watermark: Offset, log_end: Offset) {
        if self.offsets.set(log_start, high_watermark, log_end) {
            self.moved.notify_waiters();
        }
    }

    /// Called by the shard after a step.
    pub fn set_durable_end(&self, durable_end: Offset) {
        self.durable_end.store(durable_end.get(), Ordering::Release);
    }

    /// Ordered by node id; empty unless this broker leads.
    pub fn read_replicas(&self) -> Arc<Vec<ReadReplica>> {
        self.read_replicas.load_full()
    }

    /// Called by the shard. Wakes streams, so that they can move to a follower.
    pub fn set_read_replicas(&self, replicas: Vec<ReadReplica>) {
        self.read_replicas.store(Arc::new(replicas));
        self.moved.notify_waiters();
    }

    pub fn has_readers_at(&self, follower: NodeId) -> bool {
        self.read_replicas.load().iter().any(|replica| replica.node == follower && replica.has_readers)
    }

    pub fn note_follower_read(&self) {
        self.has_follower_read.store(true, Ordering::Relaxed);
    }

    /// Called by the shard. Returns whether a consumer has asked this follower for records since the last call.
    pub fn take_follower_read(&self) -> bool {
        self.has_follower_read.swap(false, Ordering::Relaxed)
    }

    /// Checks that this broker still serves reads in `role`. A follower's epoch was compared with `expected`
    /// when the role was chosen.
    pub fn check_readable(
        &self,
        role: ReadRole,
        expected: Option<LeaderEpoch>,
    ) -> Result<LogReader, ErrorCode> {
        self.readable_log(&self.role.load(), role, expected).cloned()
    }

    /// Whether [`Self::check_readable`] succeeds. It does not touch the log, which is slow for many idle partitions.
    pub fn is_readable(&self, role: ReadRole, expected: Option<LeaderEpoch>) -> bool {
        self.readable_log(&self.role.load(), role, expected).is_ok()
    }

    fn readable_log<'a>(
        &self,
        current: &'a ReplicaRole,
        role: ReadRole,
        expected: Option<LeaderEpoch>,
    ) -> Result<&'a LogReader, ErrorCode> {
        if self.is_isolated() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let ReadRole::Follower(chosen_in) = role else {
            return self.led_log(current, expected).map(|(_, _, reader)| reader);
        };
        match current {
            ReplicaRole::Following { epoch, is_readable: true, reader, .. }
                if *epoch == chosen_in && !self.is_deleted() =>
            {
                Ok(reader)
            }
            _ => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Checks that this broker leads in the epoch that the client expects, and returns the epoch, its start
    /// offset and a reader. The error tells the client to refresh its metadata or to retry.
    pub fn check_leader(
        &self,
        expected: Option<LeaderEpoch>,
    ) -> Result<(LeaderEpoch, Offset, LogReader), ErrorCode> {
        self.led_log(&self.role.load(), expected).map(|(epoch, start, reader)| (epoch, start, reader.clone()))
    }

    fn led_log<'a>(
        &self,
        current: &'a ReplicaRole,
        expected: Option<LeaderEpoch>,
    ) -> Result<(LeaderEpoch, Offset, &'a LogReader), ErrorCode> {
        if self.is_deleted() {
            // Streams and waiting reads found the partition before the deletion.
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        match current {
            ReplicaRole::Leading { epoch, epoch_start, reader, .. } => match expected {
                Some(asked) if asked < *epoch => Err(ErrorCode::FencedLeaderEpoch),
                Some(asked) if asked > *epoch => Err(ErrorCode::UnknownLeaderEpoch),
                _ => Ok((*epoch, *epoch_start, reader)),
            },
            ReplicaRole::Following { .. } => Err(ErrorCode::NotLeaderOrFollower),
            ReplicaRole::Offline if self.is_leaving.load(Ordering::Acquire) => {
                Err(ErrorCode::NotLeaderOrFollower)
            }
            ReplicaRole::Offline => Err(ErrorCode::KafkaStorageError),
        }
    }
}
