//! Read-only queries about a replica.

use vltava_model::epochs::LeaderEpochs;
use vltava_model::{LeaderEpoch, NodeId, Offset};

use crate::Time;
use crate::effect::ReplicaRole;
use crate::event::{Assignment, ReplicaIdentity};
use crate::machine::{Partition, Role};
use crate::offsets::{LogPosition, Offsets, StoredWatermark};
use crate::remote::RemoteReplica;

/// A follower's progress, for operators and metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerView {
    pub node: NodeId,
    /// Its log end, when known in this epoch.
    pub log_end: Option<Offset>,
    /// Its durable end, when known in this epoch.
    pub durable_end: Option<Offset>,
}

impl Partition {
    pub fn identity(&self) -> ReplicaIdentity {
        self.local
    }

    pub fn role(&self) -> ReplicaRole {
        match &self.role {
            Role::Idle => ReplicaRole::Idle,
            Role::Failed => ReplicaRole::Failed,
            Role::Leader(leader) => {
                ReplicaRole::Leading { epoch: leader.epoch(), epoch_start: leader.epoch_start() }
            }
            Role::Follower(follower) => {
                ReplicaRole::Following { leader: follower.leader(), epoch: follower.epoch() }
            }
        }
    }

    /// Whether this is a follower with an accepted subscription, so that its log is a prefix of the leader's.
    pub fn is_replicating(&self) -> bool {
        matches!(&self.role, Role::Follower(follower) if follower.is_replicating())
    }

    /// The leader epoch of the current assignment.
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        self.assignment.as_ref().map(|known| known.state.leader_epoch)
    }

    /// The newest committed metadata that this replica has.
    pub fn assignment(&self) -> Option<&Assignment> {
        self.assignment.as_ref()
    }

    pub fn offsets(&self) -> Offsets {
        *self.log.offsets()
    }

    /// What to pass to [`Self::restore_watermark`] after a restart; `None` if no record in the log is committed.
    pub fn watermark_to_checkpoint(&self) -> Option<StoredWatermark> {
        self.log.watermark_to_checkpoint()
    }

    /// See [`StoredWatermark::matched_in`].
    pub fn matched_in(&self) -> Option<LeaderEpoch> {
        self.log.matched_in()
    }

    /// The log end after all effects so far. Take it when they are submitted to the disk, and pass it back in
    /// [`crate::Event::Durable`] once they are on stable storage.
    pub fn log_position(&self) -> LogPosition {
        self.log.position()
    }

    pub fn epochs(&self) -> &LeaderEpochs {
        self.log.epochs()
    }

    /// The committed ISR; empty unless this replica leads.
    pub fn isr(&self) -> Vec<NodeId> {
        match &self.role {
            Role::Leader(leader) => leader.isr().committed().iter().copied().collect(),
            Role::Idle | Role::Follower(_) | Role::Failed => Vec::new(),
        }
    }

    /// Whether this replica leads, and its ISR is too small to commit.
    pub fn is_commit_blocked(&self) -> bool {
        match (&self.role, &self.assignment) {
            (Role::Leader(leader), Some(assignment)) => leader.is_commit_blocked(assignment, &self.settings),
            _ => false,
        }
    }

    /// Whether a replica is in this leader's ISR, or may be through a pending change.
    pub fn may_be_in_sync(&self, node: NodeId) -> bool {
        match &self.role {
            Role::Leader(leader) => leader.isr().may_contain(node),
            Role::Idle | Role::Follower(_) | Role::Failed => false,
        }
    }

    /// Empty unless this replica leads.
    pub fn followers(&self) -> Vec<FollowerView> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        let view = |(node, remote): (&NodeId, &RemoteReplica)| FollowerView {
            node: *node,
            log_end: remote.progress().map(|progress| progress.log_end),
            durable_end: remote.progress().map(|progress| progress.durable_end),
        };
        leader.remotes().iter().map(view).collect()
    }

    /// The latest time for the next [`crate::Event::Tick`], possibly long past; `None` if no timer is
    /// pending. Extra ticks are harmless.
    pub fn next_tick(&self) -> Option<Time> {
        match &self.role {
            Role::Idle | Role::Failed => None,
            Role::Follower(follower) => follower.next_tick(),
            Role::Leader(leader) => leader.next_tick(&self.settings, self.log.offsets()),
        }
    }
}
