//! This controller's identity towards its peers.

use std::sync::{Arc, Mutex};

use tokio::time::Instant;
use vltava_model::{ClusterId, DirectoryId, IncarnationId, LevelRange, NodeId};
use vltava_proto::v1::ControllerStamp;
use vltava_raft_store::{VoterId, WriteTime};
use vltava_threads::Pauses;

use super::reverts::RevertState;
use crate::state_machine::PublishedMetadata;

#[derive(Clone, Debug)]
pub(crate) struct LocalNode {
    pub voter: VoterId,
    pub incarnation: IncarnationId,
    /// `HOST:PORT` under which the others reach it.
    pub address: String,
    /// `cluster.id` of the config file.
    pub configured_cluster: Option<ClusterId>,
    /// The feature levels that it can read.
    pub levels: LevelRange,
    /// The applied state.
    pub published: PublishedMetadata,
    pub reverts: Arc<RevertState>,
    pub pauses: Pauses,
    pub log_write_time: WriteTime,
    /// When another process with this voter id last called.
    pub duplicate_seen_at: Arc<Mutex<Option<Instant>>>,
}

impl LocalNode {
    pub(crate) fn node(&self) -> NodeId {
        NodeId::new(self.voter.node)
    }

    pub(crate) fn directory(&self) -> DirectoryId {
        DirectoryId::new(self.voter.directory)
    }

    /// The cluster that this controller belongs to, or must belong to.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.published.image().cluster_id().or(self.configured_cluster)
    }

    /// The cluster id as sent in messages: empty if unknown.
    pub(crate) fn cluster_bytes(&self) -> bytes::Bytes {
        self.cluster().map(|id| id.to_wire()).unwrap_or_default()
    }

    /// Whether a message names another process than this one.
    pub(crate) fn is_other_process(&self, incarnation_id: &[u8]) -> bool {
        IncarnationId::from_slice(incarnation_id).is_some_and(|id| id != self.incarnation)
    }

    /// Identifies the sender in messages to brokers.
    pub(crate) fn stamp(&self, term: u64) -> ControllerStamp {
        ControllerStamp { term, node_id: self.voter.node, incarnation_id: self.incarnation.to_wire() }
    }
}
