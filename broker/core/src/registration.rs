//! This broker's identity: its node id, its process, its cluster and its current registration there.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use tokio::sync::watch;
use vltava_model::{BrokerEpoch, ClusterId, IncarnationId, NodeId};
use vltava_proto::v1::BrokerProcess;

pub struct Registration {
    /// `node.id`.
    pub node_id: NodeId,
    /// This process.
    pub incarnation: IncarnationId,
    cluster: OnceLock<ClusterId>,
    epoch: AtomicU64,
    /// When another process with this `node.id` was last noticed.
    pub duplicate_seen_at: watch::Sender<Option<Instant>>,
}

impl Registration {
    /// For a process that has not registered yet. `cluster` is known if the directories or the config file
    /// name it.
    pub fn new(node_id: NodeId, incarnation: IncarnationId, cluster: Option<ClusterId>) -> Self {
        let known = OnceLock::new();
        if let Some(cluster) = cluster {
            known.get_or_init(|| cluster);
        }
        Self {
            node_id,
            incarnation,
            cluster: known,
            epoch: AtomicU64::new(0),
            duplicate_seen_at: watch::Sender::new(None),
        }
    }

    /// The cluster, if this broker has ever belonged to one.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster.get().copied()
    }

    /// The cluster that this broker belongs to: `cluster`, unless it belonged to another one before.
    pub fn join(&self, cluster: ClusterId) -> ClusterId {
        *self.cluster.get_or_init(|| cluster)
    }

    pub fn to_process(&self) -> BrokerProcess {
        BrokerProcess {
            cluster_id: self.cluster().map(|id| id.to_wire()).unwrap_or_default(),
            broker_id: self.node_id.get(),
            incarnation_id: self.incarnation.to_wire(),
        }
    }

    /// Whether `other` is another process with this `node.id`. One with new directories has no cluster yet.
    pub fn is_duplicate(&self, other: &BrokerProcess) -> bool {
        let clusters = ClusterId::from_slice(&other.cluster_id).zip(self.cluster());
        other.broker_id == self.node_id.get()
            && IncarnationId::from_slice(&other.incarnation_id).is_some_and(|id| id != self.incarnation)
            && clusters.is_none_or(|(theirs, ours)| theirs == ours)
    }

    pub fn record_duplicate(&self) {
        self.duplicate_seen_at.send_replace(Some(Instant::now()));
    }

    pub fn epoch(&self) -> BrokerEpoch {
        BrokerEpoch::new(self.epoch.load(Ordering::Acquire))
    }

    pub fn set_epoch(&self, epoch: BrokerEpoch) {
        self.epoch.store(epoch.get(), Ordering::Release);
    }
}
