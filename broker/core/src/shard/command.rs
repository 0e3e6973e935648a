//! The commands for a shard. Responses come back through one-shot channels.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use tokio::sync::oneshot;
use vltava_commitlog::log::{
    CompactionResult, EpochRule, Log, LogCopy, LogCopyError, LogReader, SourceSegment,
};
use vltava_metadata::{LogTruncation, PartitionImage};
use vltava_model::batch::{Batch, EndMarker};
use vltava_model::configs::{ClusterConfig, TopicConfig};
use vltava_model::epochs::LeaderEpochs;
use vltava_model::racks::BrokerRacks;
use vltava_model::tier::TierProgress;
use vltava_model::{BrokerEpoch, DirectoryId, ErrorCode, LeaderEpoch, Level, NodeId, Offset, TopicPartition};
/// When an append is acknowledged.
pub use vltava_partition::Acks;
use vltava_partition::{
    FollowerProgress, FollowerSuspended, IsrOutcome, ProposalId, ReplicaIdentity, StreamNumber,
};

use super::shared::{PartitionShared, ReadStatus};
use crate::batch_admission::{BatchAttempt, ClientKind, RETRY_CODE};
use crate::damage_tracker::Cause;
use crate::replication_window::WindowPermit;
use crate::slow_writes::WriteTimer;
use crate::wake_set::WakeSet;

/// The source of an append, for the checks of transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOrigin {
    /// A client, or this broker itself.
    Client {
        /// The log end when the transaction coordinator was asked whether the partition is part of the
        /// producer's transaction. Required for the first batch of a transaction.
        joined_at: Option<Offset>,
        client: ClientKind,
        attempt: BatchAttempt,
    },
    /// The group coordinator: the batch has offsets that are part of a producer's transaction.
    Groups {
        /// As for a client's first batch. No marker of the producer was appended since.
        joined_at: Offset,
    },
    /// A transaction coordinator: the batch is a marker.
    Coordinator(MarkerSpec),
    /// A restore: the batch has to get the offset that it has.
    Restore,
    /// A mirror: as for a restore, but only while the topic follows its source.
    Mirror,
}

impl AppendOrigin {
    /// A batch outside a transaction, from this broker or a current client.
    pub fn plain() -> Self {
        let attempt = BatchAttempt { connection: 0, arrived_at: Instant::now() };
        Self::Client { joined_at: None, client: ClientKind::TransactionsV2, attempt }
    }
}

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkerSpec {
    pub marker: EndMarker,
    /// Whether the marker bumps the producer's epoch.
    pub rule: EpochRule,
    /// Increases with each request of a coordinator. Administrators send none.
    pub attempt: Option<u64>,
}

/// Who moves a log start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionOrigin {
    /// A client, or this broker for one.
    Client,
    /// A mirror that follows its source's log start in this leader epoch.
    Mirror(LeaderEpoch),
}

/// Appends one batch.
pub struct Produce {
    pub partition: TopicPartition,
    /// Validated; its offset and leader epoch are not set yet.
    pub batch: Batch,
    pub acks: Acks,
    /// Until when to wait for replication.
    pub deadline: Instant,
    /// The leader epoch that the client expects.
    pub expected_epoch: Option<LeaderEpoch>,
    pub origin: AppendOrigin,
    pub timer: WriteTimer,
    /// The append continues even if the receiver is dropped.
    pub reply: oneshot::Sender<Result<ProduceAck, ProduceFailure>>,
}

/// Why an append was not acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProduceFailure {
    /// Nothing was written.
    Refused(ErrorCode),
    /// Nothing was written, because an earlier batch of the producer may be outstanding.
    OutOfTurn,
    /// The batch may be in the log, and may stay there.
    InDoubt(ErrorCode),
}

impl ProduceFailure {
    /// The error for a client.
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::Refused(code) | Self::InDoubt(code) => code,
            Self::OutOfTurn => RETRY_CODE,
        }
    }
}

/// An acknowledged append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceAck {
    /// Whether the log already had a batch with the same producer and sequence numbers.
    pub is_duplicate: bool,
    pub base_offset: Offset,
    pub log_start: Offset,
}

/// A follower's subscription request, with the state of its log.
pub struct Subscribe {
    pub partition: TopicPartition,
    pub follower: ReplicaIdentity,
    pub stream: StreamNumber,
    pub epoch: LeaderEpoch,
    pub log_start: Offset,
    pub log_end: Offset,
    pub durable_end: Offset,
    pub last_epoch: Option<LeaderEpoch>,
    pub recent_epochs: LeaderEpochs,
    pub defended_end: Offset,
    /// The partition's number on its stream.
    pub slot: u32,
    /// Notified when there is something to send.
    pub wake: Arc<WakeSet>,
    pub reply: oneshot::Sender<SubscribeOutcome>,
}

/// The leader's response to a subscription.
pub enum SubscribeOutcome {
    /// The logs agree up to the follower's end.
    Accepted {
        from: Offset,
        high_watermark: Offset,
        log_start: Offset,
        reader: LogReader,
        /// As [`LeaderStart::producers`], for a follower whose log was reset and is still empty.
        producers: Bytes,
    },
    /// The logs diverge.
    Diverging {
        /// The leader's largest epoch that is not above the follower's.
        epoch: LeaderEpoch,
        /// Where it ends in the leader's log.
        end: Offset,
    },
    /// The follower's log ends below the leader's log start.
    StartAt(LeaderStart),
    /// The follower's log extends the leader's.
    HandingOver {
        log_start: Offset,
    },
    Refused(ErrorCode),
}

/// A leader's response to this broker as a follower.
pub enum LeaderResponse {
    /// The logs agree, or watermarks moved.
    Watermark { high_watermark: Offset, log_start: Offset },
    /// The logs diverge.
    Diverging {
        /// The leader's largest epoch that is not above this broker's.
        epoch: LeaderEpoch,
        /// Where it ends in the leader's log.
        end: Offset,
    },
    /// The local log ends below the leader's log start.
    StartAt(LeaderStart),
    /// The local log extends the leader's.
    HandingOver { log_start: Offset },
    /// The state of the producers at the start of the empty local log. A crash may have interrupted its reset.
    Producers(Bytes),
}

/// Where a follower's log restarts.
pub struct LeaderStart {
    pub offset: Offset,
    /// The state of the producers there, or nothing. It outlives their batches, which they may still retry.
    pub producers: Bytes,
}

/// A partition's state in committed metadata.
#[derive(Clone)]
pub struct Assign {
    pub partition: TopicPartition,
    pub is_internal: bool,
    pub topic_name: Arc<str>,
    pub image: Arc<PartitionImage>,
    /// The registrations of its replicas that may be in the ISR; a replica that is fenced or stopping has
    /// none.
    pub eligible: Vec<(NodeId, BrokerEpoch)>,
    /// The racks of its replicas, if `min.insync.racks` is above 1.
    pub racks: BrokerRacks,
    /// The replicas that are in the ISR only while it needs them.
    pub leaving: Vec<NodeId>,
    pub config: Arc<TopicConfig>,
    pub cluster: ClusterConfig,
    /// The cluster's feature level.
    pub level: Level,
    /// The recorded manifest, if the cluster has recorded a remote store.
    pub tier: Option<TierProgress>,
    /// The truncations that the log may have missed.
    pub truncations: Vec<LogTruncation>,
    /// The state that other threads read.
    pub shared: Arc<PartitionShared>,
    /// `None` if its directory failed.
    pub directory: Option<DirectoryId>,
}

/// The result of [`Command::PrepareSwap`].
pub enum SwapOutcome {
    /// Both copies are complete. The replica serves nothing until the metadata have a later leader epoch.
    Paused(LeaderEpoch),
    /// Too much is left to copy.
    Behind(Box<LogCopy>),
    Failed(LogCopyError),
}

pub enum Command {
    Produce(Box<Produce>),
    /// Several appends that take one place in the queue, so that a bulk copy does not crowd out clients.
    ProduceAll(Vec<Produce>),
    Subscribe(Box<Subscribe>),
    FollowerProgress {
        partition: TopicPartition,
        progress: FollowerProgress,
        log_start: Offset,
        reads: ReadStatus,
    },
    /// A follower temporarily cannot follow.
    FollowerSuspended {
        partition: TopicPartition,
        suspension: FollowerSuspended,
    },
    /// A follower's stream or subscription ended.
    FollowerGone {
        partition: TopicPartition,
        /// The partition's number on the stream.
        slot: u32,
        wake: Arc<WakeSet>,
    },
    /// Data from the leader.
    LeaderData {
        partition: TopicPartition,
        /// The leader epoch of the subscription.
        epoch: LeaderEpoch,
        /// The batches as the leader stores them.
        batches: Vec<Batch>,
        /// `None` if the leader has just appended them.
        source: Option<SourceSegment>,
        high_watermark: Offset,
        log_start: Offset,
        /// Dropped once the data is appended, which lets the leader send more.
        permit: WindowPermit,
    },
    /// A leader's response without data.
    LeaderResponse {
        partition: TopicPartition,
        /// The leader epoch of the subscription.
        epoch: LeaderEpoch,
        response: LeaderResponse,
    },
    /// The stream to the leader, or the subscription on it, ended.
    StreamLost {
        partition: TopicPartition,
        /// The leader epoch of the subscription.
        epoch: LeaderEpoch,
    },
    /// The controller's response to an ISR proposal.
    IsrResponse {
        partition: TopicPartition,
        proposal: ProposalId,
        outcome: IsrOutcome,
    },
    /// Applies committed metadata to partitions, and opens those that are not open yet.
    Assign {
        partitions: Vec<Assign>,
        done: oneshot::Sender<()>,
    },
    /// Deletes partitions that are no longer assigned to this broker.
    Remove {
        partitions: Vec<TopicPartition>,
        done: oneshot::Sender<()>,
    },
    /// Fails the appends that wait for followers. Sent after [`PartitionShared::set_isolated`].
    Isolated {
        partition: TopicPartition,
    },
    /// Lets a halted follower discard the committed records that its leader lacks.
    Release {
        partition: TopicPartition,
    },
    /// Deletes records below an offset, or below the high watermark.
    DeleteRecords {
        partition: TopicPartition,
        before: Option<Offset>,
        origin: DeletionOrigin,
        /// The new log start.
        reply: oneshot::Sender<Result<Offset, ErrorCode>>,
    },
    /// A follower has read a manifest, and may delete more of what its leader has deleted.
    ManifestRead {
        partition: TopicPartition,
    },
    /// Applies local retention before a restore or a mirror appends more batches.
    RetainRestored {
        partition: TopicPartition,
    },
    /// Runs a callback on a partition's log. The callback must be quick.
    Inspect {
        partition: TopicPartition,
        /// Sends its result itself.
        callback: Box<dyn FnOnce(&Log) + Send>,
    },
    /// Replaces segments by a compacted one.
    Install {
        partition: TopicPartition,
        /// A reader of the log that was compacted: the partition may have another one by now.
        reader: LogReader,
        compacted: Box<CompactionResult>,
        /// Whether it was installed.
        reply: oneshot::Sender<bool>,
    },
    /// Finishes a replica's copy in another log directory, and pauses the replica.
    PrepareSwap {
        partition: TopicPartition,
        target: DirectoryId,
        copy: Box<LogCopy>,
        /// Dropped if the replica is offline, or has another log by now.
        reply: oneshot::Sender<SwapOutcome>,
    },
    /// A reader found damage, or data of a later release.
    Damaged {
        partition: TopicPartition,
        /// Identifies the log: the replica may have been recreated since.
        reader: LogReader,
        cause: Cause,
        what: String,
    },
    /// A log directory failed: its partitions go offline.
    DirectoryFailed {
        directory: DirectoryId,
    },
    /// Deletes what retention allows, syncs relaxed topics, closes idle files.
    Maintain {
        retention: bool,
    },
    /// Closes all logs cleanly and ends the thread.
    Close {
        /// Notified when everything is on disk.
        done: oneshot::Sender<()>,
    },
}
