//! The effects of a step, which the caller carries out in order.

use vltava_model::epochs::LeaderEpochs;
use vltava_model::{BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, Offset, PartitionEpoch};

use crate::event::{ProposalId, RequestToken};

/// The successful response to a client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AckOffsets {
    /// The offset of the first record; after deleting records, the new log start.
    pub base_offset: Offset,
    pub log_start: Offset,
}

/// The leader's response to a follower's subscription.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SubscribeReply {
    /// The logs match below `from`: send batches from there, and watermarks as they move.
    Accepted {
        /// The follower's log end.
        from: Offset,
        high_watermark: Offset,
        log_start: Offset,
    },
    /// The logs diverge. The follower's offsets were not counted as progress.
    Diverging {
        /// The leader's largest epoch that is not above the follower's last.
        epoch: LeaderEpoch,
        /// The end offset of that epoch in the leader's log.
        end: Offset,
    },
    /// The logs share nothing: the follower deletes its log and restarts at this offset.
    StartAt(Offset),
    /// The follower's log extends the leader's, so it may be elected. It keeps its records, applies this log start, and
    /// retries after a backoff.
    HandingOver { log_start: Offset },
    /// The follower retries after a backoff.
    Refused(ErrorCode),
}

/// The role of a replica, as published to the rest of the broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaRole {
    /// No metadata has arrived yet, the partition has no leader, or this broker holds no replica.
    Idle,
    Leading {
        epoch: LeaderEpoch,
        /// The log end at the start of the epoch. Until the high watermark reaches it, records below it may
        /// be committed without this leader knowing, so the end offset visible to clients is unknown
        /// (KIP-207).
        epoch_start: Offset,
    },
    Following {
        leader: NodeId,
        epoch: LeaderEpoch,
    },
    /// Its storage failed.
    Failed,
}

/// What a follower does with committed records that its leader lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DivergenceAction {
    /// They are kept; the replica stops following until the leader changes.
    Kept,
    /// They are truncated, because of an unclean election or relaxed durability.
    GivenUp,
}

/// A broken replication invariant that an operator must know about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Alarm {
    /// The leader lacks records that this replica knows to be committed.
    CommittedRecordsDiverge {
        leader: NodeId,
        leader_epoch: LeaderEpoch,
        /// The offset at which the logs diverge.
        to: Offset,
        /// Records below this offset were committed.
        high_watermark: Offset,
        verdict: DivergenceAction,
    },
    /// The leader sent batches that cannot continue this log. The replica stops following until the leader
    /// changes.
    LeaderContradictsItself {
        leader: NodeId,
        leader_epoch: LeaderEpoch,
        /// The base offset of the batches.
        at: Offset,
    },
    /// The metadata has an older leader epoch than the log, and is ignored.
    MetadataOlderThanLog {
        /// The epoch in the metadata.
        assigned: LeaderEpoch,
        /// The latest epoch in the log.
        logged: LeaderEpoch,
    },
}

/// An action that the caller must carry out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Write the batch of the produce request at this offset, with this epoch.
    Append { token: RequestToken, base_offset: Offset, leader_epoch: LeaderEpoch },
    /// Write the batches of the event, all of them.
    AppendReplicated {
        /// Equals the log end.
        base_offset: Offset,
        end_offset: Offset,
    },
    /// Truncate the log, and drop all leader epochs that begin at or after `to`.
    Truncate {
        /// The new log end, below the current one.
        to: Offset,
    },
    /// Drop the leader epoch that begins at the log end. No record is removed, so syncs in flight still count,
    /// and the change need not be durable: after a crash, the logs are compared again.
    DropEmptyEpoch,
    /// Delete the whole log with its leader epochs, and restart it empty.
    StartAt {
        /// The new log start and log end.
        offset: Offset,
    },
    /// Record the start of an epoch in the log, even if nothing is ever written in it.
    AssignEpoch {
        epoch: LeaderEpoch,
        /// The log end.
        start: Offset,
    },
    /// Delete the records below `to`.
    AdvanceLogStart {
        /// The new log start.
        to: Offset,
    },
    /// Respond to a client. Each produce, await or delete token gets exactly one response.
    Ack { token: RequestToken, result: Result<AckOffsets, ErrorCode> },
    /// Respond to a follower's subscription.
    SubscribeReply {
        /// Identifies the request and, if it is accepted, the subscription.
        token: RequestToken,
        reply: SubscribeReply,
    },
    /// Stop sending to a follower.
    DropFollower { follower: NodeId, subscription: RequestToken },
    /// Ask the controller to change the ISR.
    ProposeIsr {
        /// Repeated in the response.
        proposal: ProposalId,
        leader_epoch: LeaderEpoch,
        /// The version on which the proposal is based, for compare-and-set.
        partition_epoch: PartitionEpoch,
        /// The members, with the broker epochs that the leader saw.
        isr: Vec<(NodeId, BrokerEpoch)>,
    },
    /// Subscribe at the leader, replacing any earlier subscription. The offsets are those of this replica's
    /// log.
    Subscribe {
        leader: NodeId,
        leader_epoch: LeaderEpoch,
        log_start: Offset,
        log_end: Offset,
        /// Everything below is on stable storage.
        durable_end: Offset,
        /// The latest leader epoch in this log.
        last_epoch: Option<LeaderEpoch>,
        /// See [`crate::FollowerSubscribe::recent_epochs`].
        recent_epochs: LeaderEpochs,
        /// See [`crate::FollowerSubscribe::defended_end`].
        defended_end: Offset,
    },
    /// Stop following.
    Unsubscribe { leader: NodeId },
    /// Stop following for now, and tell the leader not to wait for this replica.
    Suspend { leader: NodeId, leader_epoch: LeaderEpoch },
    /// Report this log's progress to the leader. A later report supersedes an earlier one.
    ReportProgress {
        leader: NodeId,
        leader_epoch: LeaderEpoch,
        log_end: Offset,
        /// Everything below is on stable storage.
        durable_end: Offset,
    },
    /// The readable range changed: publish it and, on the leader, push it to the followers.
    WatermarkMoved { high_watermark: Offset, log_start: Offset },
    /// This replica's role changed: publish it.
    RoleChanged(ReplicaRole),
    /// Log this at the highest level, and count it.
    Alarm(Alarm),
}
