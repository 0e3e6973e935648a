//! The events of a replica, and their types.
//!
//! Knows neither bytes nor connections: a batch is a range of offsets here, a stream is a token.

use std::time::Duration;

use vltava_model::epochs::LeaderEpochs;
use vltava_model::racks::BrokerRacks;
use vltava_model::{BrokerEpoch, DirectoryId, ErrorCode, LeaderEpoch, NodeId, Offset, PartitionEpoch};

use crate::Time;
use crate::offsets::LogPosition;

/// Identifies a request of the caller; the effect that responds to it carries the same token. The caller
/// never reuses one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestToken(u64);

impl RequestToken {
    pub const fn new(value: u64) -> Self {
        Self(value)
    }

    pub const fn get(self) -> u64 {
        self.0
    }
}

/// Identifies one attempt to change the ISR; the response carries the same id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ProposalId(u64);

impl ProposalId {
    pub(crate) const fn new(value: u64) -> Self {
        Self(value)
    }

    /// For log lines.
    pub const fn get(self) -> u64 {
        self.0
    }
}

/// Numbers the replication streams of a follower process. A message of an earlier stream that arrives after
/// one of a later stream is stale.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct StreamNumber(u64);

impl StreamNumber {
    pub const fn new(value: u64) -> Self {
        Self(value)
    }
}

/// Identity of a replica: another process or another directory of the same node counts as a new replica,
/// which may be empty.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ReplicaIdentity {
    pub node: NodeId,
    /// Identifies the broker's process.
    pub broker_epoch: BrokerEpoch,
    /// The directory that holds the partition.
    pub directory: DirectoryId,
}

/// The state of a replica's log when it was opened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LocalLog {
    /// The first offset.
    pub log_start: Offset,
    /// One past the last offset.
    pub log_end: Offset,
    /// Everything below is on stable storage. After a recovery usually the log end.
    pub durable_end: Offset,
    /// What this process knows to be committed, which is the log start after a restart. A value above the log
    /// end is clamped.
    pub high_watermark: Offset,
    /// As stored with the log.
    pub epochs: LeaderEpochs,
}

/// Which records count for the high watermark and for acknowledgements.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// Only those on stable storage (`flush.messages=1`).
    Synced,
    /// All appended records, as in Kafka by default.
    Relaxed,
}

/// Whether a replica can append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendStatus {
    /// No obstacle is known.
    Writable,
    /// It temporarily cannot append, for example because its disk is full. Its log is intact and readable.
    Blocked,
}

/// `unclean.leader.election.enable`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UncleanElection {
    /// Committed records are never truncated: a replica refuses to.
    Forbidden,
    /// Committed records may be truncated.
    Allowed,
}

/// The topic and broker configs that apply to a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionSettings {
    /// `min.insync.replicas`; capped at the number of replicas.
    pub min_insync: u32,
    /// `min.insync.racks`.
    pub min_insync_racks: u32,
    /// The racks of the replicas.
    pub racks: BrokerRacks,
    /// The replicas that are in the ISR only while it needs them (`drained.leave.isr`).
    pub leaving: Vec<NodeId>,
    /// A reassignment waits for its replicas to be in sync, so none is left out for being slow.
    pub is_reassigning: bool,
    /// `replica.lag.time.max.ms`: how long a follower may lag before it leaves the ISR.
    pub lag_time_max: Duration,
    /// `replica.stall.time.max.ms`: how long a lagging follower may make no progress, while records wait for
    /// it, before it leaves the ISR. This and `lag_time_max` grow while its peers are slow too.
    pub stall_time_max: Duration,
    /// What counts as replicated.
    pub durability: Durability,
    /// Whether a truncation below the high watermark is tolerated.
    pub unclean_election: UncleanElection,
    /// Whether the controller and the followers understand a handover to a follower with a longer log.
    pub is_handover_enabled: bool,
    /// How many produce requests may wait for replication; more are refused with THROTTLING_QUOTA_EXCEEDED.
    pub max_waiting_acks: usize,
    /// After this time an ISR proposal without a response is retried. The caller guarantees that no
    /// controller executes a request that is older than this.
    pub proposal_timeout: Duration,
}

impl PartitionSettings {
    /// Settings with default limits; the stall timeout equals the lag timeout.
    pub const fn new(min_insync: u32, lag_time_max: Duration, durability: Durability) -> Self {
        Self {
            min_insync,
            min_insync_racks: 1,
            racks: BrokerRacks::NONE,
            leaving: Vec::new(),
            is_reassigning: false,
            lag_time_max,
            stall_time_max: lag_time_max,
            durability,
            unclean_election: UncleanElection::Forbidden,
            is_handover_enabled: true,
            max_waiting_acks: 10_000,
            proposal_timeout: Duration::from_secs(10),
        }
    }
}

/// When a produce request is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    /// Immediately (`acks=0`).
    None,
    /// When the leader has it, on stable storage if the partition is [`Durability::Synced`]. The next leader may lack it.
    Leader,
    /// When it is committed (`acks=all`).
    All,
}

/// Whether the leader was elected cleanly.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaderRecovery {
    /// It has all committed records.
    Recovered,
    /// It was elected uncleanly: committed records may be lost.
    Recovering,
}

/// A partition's state in committed metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionState {
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
    /// The version of this state.
    pub partition_epoch: PartitionEpoch,
    pub replicas: Vec<NodeId>,
    /// How many replicas were added and have not been in sync yet: they don't count for
    /// `min.insync.replicas`.
    pub adding: usize,
    pub isr: Vec<NodeId>,
    /// The eligible leader replicas outside the ISR (KIP-966).
    pub elr: Vec<NodeId>,
    pub recovery: LeaderRecovery,
    /// The leader epoch of the latest unclean election, if one is recorded.
    pub unclean_epoch: Option<LeaderEpoch>,
}

/// A partition's metadata from the metadata feed. Arrives in the order of the metadata log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Assignment {
    pub state: PartitionState,
    /// The replicas that may be in the ISR (neither fenced nor shutting down), with their broker epochs.
    pub eligible: Vec<(NodeId, BrokerEpoch)>,
}

/// A client's batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Produce {
    /// Repeated in the response.
    pub token: RequestToken,
    /// The number of offsets that it takes.
    pub records: u32,
    pub acks: Acks,
    /// When the request times out.
    pub deadline: Time,
    /// The leader epoch in the client's metadata.
    pub expected_leader_epoch: Option<LeaderEpoch>,
}

/// A duplicate batch of an idempotent producer, which is already in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AwaitCommitted {
    /// Repeated in the response.
    pub token: RequestToken,
    pub base_offset: Offset,
    /// Not above the log end.
    pub end_offset: Offset,
    pub acks: Acks,
    /// When the request times out.
    pub deadline: Time,
}

/// A follower's request for batches; repeated on each new stream. The offsets are those of the follower's
/// log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FollowerSubscribe {
    pub token: RequestToken,
    pub follower: ReplicaIdentity,
    pub stream: StreamNumber,
    /// The leader epoch in the follower's metadata.
    pub leader_epoch: LeaderEpoch,
    pub log_start: Offset,
    /// The follower's log end, from which it wants to read.
    pub log_end: Offset,
    /// Everything below is on stable storage.
    pub durable_end: Offset,
    /// The latest leader epoch in the follower's log.
    pub last_epoch: Option<LeaderEpoch>,
    /// The follower's newest epochs, by which the leader recognises a log that extends its own. Empty if the follower
    /// must not take over.
    pub recent_epochs: LeaderEpochs,
    /// The follower halts instead of truncating below this offset, because those records were committed.
    pub defended_end: Offset,
    /// The base offset of the first batch in the leader's log: its log start, or lower if records were
    /// deleted up to the middle of that batch. No other log can begin inside it.
    pub first_batch: Offset,
}

/// A follower's progress report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerProgress {
    pub follower: ReplicaIdentity,
    /// The leader epoch in the follower's metadata.
    pub leader_epoch: LeaderEpoch,
    pub log_end: Offset,
    /// Everything below is on stable storage.
    pub durable_end: Offset,
}

/// A follower's notice that it cannot follow until it subscribes again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerSuspended {
    pub follower: ReplicaIdentity,
    /// The leader epoch in the follower's metadata.
    pub leader_epoch: LeaderEpoch,
}

/// Describes batches from the leader. The caller holds their bytes until the step is over.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaderData {
    /// The leader epoch of the subscription.
    pub leader_epoch: LeaderEpoch,
    pub base_offset: Offset,
    /// One past the last offset.
    pub end_offset: Offset,
    /// The leader epoch and base offset of each batch, or at least of the first batch of each epoch. The
    /// first entry is at `base_offset`.
    pub batch_epochs: Vec<(LeaderEpoch, Offset)>,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's log start.
    pub log_start: Offset,
}

/// The controller's response to an ISR proposal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum IsrOutcome {
    /// The partition's current state.
    Applied(PartitionState),
    /// Rejected, or the outcome is unknown.
    Failed(ErrorCode),
}

/// An input of the state machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// Committed metadata. May be delivered more than once.
    Assigned(Assignment),
    Configured(PartitionSettings),
    Produce(Produce),
    /// A duplicate batch that is already in the log.
    AwaitCommitted(AwaitCommitted),
    /// Everything below this position is on stable storage: appends, truncations and new log starts alike.
    Durable(LogPosition),
    /// A write failed recoverably, for example on a full disk. The log is as it was before the step that
    /// requested the write, or shorter, but holds everything that was ever reported as durable or reported to
    /// a leader. The remaining effects of that step were skipped, and its clients got KAFKA_STORAGE_ERROR.
    /// The high watermark in the payload is ignored.
    LogReopened(LocalLog),
    /// A write or sync failed. The replica never recovers.
    StorageFailed,
    /// Appends became impossible, or possible again. Applies in any role; [`Event::LogReopened`] reports the
    /// state of the log.
    AppendStatusChanged(AppendStatus),
    FollowerSubscribe(FollowerSubscribe),
    FollowerProgress(FollowerProgress),
    FollowerSuspended(FollowerSuspended),
    /// A subscription ended.
    FollowerGone {
        follower: NodeId,
        subscription: RequestToken,
    },
    LeaderData(LeaderData),
    /// The leader accepted the subscription, or its watermarks moved.
    LeaderWatermark {
        /// The leader epoch of the subscription.
        leader_epoch: LeaderEpoch,
        high_watermark: Offset,
        log_start: Offset,
    },
    /// The leader rejected the subscription because the logs diverge.
    LeaderDiverging {
        /// The leader epoch of the subscription.
        leader_epoch: LeaderEpoch,
        /// The leader's largest epoch that is not above the last epoch in the subscription.
        epoch: LeaderEpoch,
        /// The end offset of that epoch in the leader's log.
        end: Offset,
    },
    /// The leader rejected the subscription because the logs share nothing.
    LeaderStartAt {
        /// The leader epoch of the subscription.
        leader_epoch: LeaderEpoch,
        /// The offset at which to restart the log.
        log_start: Offset,
    },
    /// The leader rejected the subscription because it hands over to this replica. [`Event::StreamLost`] follows.
    LeaderHandingOver {
        /// The leader epoch of the subscription.
        leader_epoch: LeaderEpoch,
        log_start: Offset,
    },
    /// The stream to the leader or the subscription on it ended, or the backoff after a rejection is over.
    StreamLost {
        /// The leader epoch of the subscription.
        leader_epoch: LeaderEpoch,
    },
    /// The controller responded to a proposal.
    IsrResponse {
        proposal: ProposalId,
        outcome: IsrOutcome,
    },
    /// The broker is cut off from the cluster. A leader fails its waiting requests, so that their clients
    /// look for its successor. It keeps its role, because a pending ISR change may still take effect.
    Isolated,
    /// An operator lets a halted follower discard the committed records that its leader lacks.
    Released,
    /// A client deletes old records.
    DeleteRecords {
        /// Repeated in the response.
        token: RequestToken,
        /// Delete below this offset; `None` means the high watermark.
        before: Option<Offset>,
    },
    /// Retention moved the log start; never above the high watermark.
    LogStartMoved {
        log_start: Offset,
    },
    /// A timer fired. See [`crate::Partition::next_tick`].
    Tick,
}

impl Event {
    /// Whether only a leader can handle it.
    pub(crate) const fn is_for_leader(&self) -> bool {
        matches!(
            self,
            Self::Produce(_)
                | Self::AwaitCommitted(_)
                | Self::FollowerSubscribe(_)
                | Self::FollowerProgress(_)
                | Self::FollowerSuspended(_)
                | Self::FollowerGone { .. }
        )
    }
}
