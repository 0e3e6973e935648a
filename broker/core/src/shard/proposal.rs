//! Changes of an ISR that leaders propose to the active controller: see [`quorum::isr`](crate::quorum::isr).

use tokio::sync::mpsc;
use vltava_model::{BrokerEpoch, LeaderEpoch, NodeId, PartitionEpoch, TopicPartition};
use vltava_partition::ProposalId;

use super::handle::ShardHandle;

/// A leader's proposal for a new ISR.
pub struct Proposal {
    pub partition: TopicPartition,
    pub id: ProposalId,
    pub leader_epoch: LeaderEpoch,
    /// The partition's state on which the proposal is based.
    pub partition_epoch: PartitionEpoch,
    /// The new ISR with the registrations that the leader saw.
    pub isr: Vec<(NodeId, BrokerEpoch)>,
    pub shard: ShardHandle,
}

/// The shards' end of the queue. At most one proposal per partition is in flight, which bounds the queue.
pub type Proposals = mpsc::UnboundedSender<Proposal>;
