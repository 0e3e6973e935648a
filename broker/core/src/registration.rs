//! This broker's identity: its node id, its process, its cluster and its current registration there.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use vltava_model::{BrokerEpoch, ClusterId, IncarnationId, NodeId};

pub struct Registration {
    /// `node.id`.
    pub node_id: NodeId,
    /// This process.
    pub incarnation: IncarnationId,
    cluster: OnceLock<ClusterId>,
    epoch: AtomicU64,
}

impl Registration {
    /// For a process that has not registered yet. `cluster` is known if the directories or the config file
    /// name it.
    pub fn new(node_id: NodeId, incarnation: IncarnationId, cluster: Option<ClusterId>) -> Self {
        let known = OnceLock::new();
        if let Some(cluster) = cluster {
            known.get_or_init(|| cluster);
        }
        Self { node_id, incarnation, cluster: known, epoch: AtomicU64::new(0) }
    }

    /// The cluster, if this broker has ever belonged to one.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster.get().copied()
    }

    /// The cluster that this broker belongs to: `cluster`, unless it belonged to another one before.
    pub fn join(&self, cluster: ClusterId) -> ClusterId {
        *self.cluster.get_or_init(|| cluster)
    }

    pub fn epoch(&self) -> BrokerEpoch {
        BrokerEpoch::new(self.epoch.load(Ordering::Acquire))
    }

    pub fn set_epoch(&self, epoch: BrokerEpoch) {
        self.epoch.store(epoch.get(), Ordering::Release);
    }
}
