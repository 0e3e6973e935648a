//! One partition's state, and its validation. Knows nothing of elections.

use std::sync::Arc;

use vltava_model::{
    DirectoryId, LeaderEpoch, NodeId, PartitionEpoch, PartitionIndex, TopicId, TopicPartition,
};
use vltava_proto::v1::{self, PartitionRecord};

use super::convert::{directory, identity, nodes, raw_nodes};
use crate::error::RecordError;

/// Whether the leader was elected cleanly.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Default)]
pub enum LeaderRecovery {
    /// It has every committed record.
    #[default]
    Recovered,
    /// By an unclean election: committed records may be gone.
    Recovering,
}

/// A replica whose bytes on disk are not what was written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedReplica {
    /// The broker that holds it.
    pub node: NodeId,
    /// Which file, where, and what is wrong, for operators.
    pub what: Arc<str>,
    /// Whether it was in the ISR or ELR when it was found damaged, and there has been no leader since.
    pub was_eligible: bool,
}

/// The former log directory of a replica that has started empty while its partition had no leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MissingDirectory {
    pub node: NodeId,
    pub directory: DirectoryId,
    /// Whether the replica was in the ELR. Otherwise it was the last leader, and may lack records.
    pub was_eligible: bool,
}

/// A partition's state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionImage {
    /// The brokers that hold it, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// Eligible leader replicas outside the ISR.
    pub elr: Vec<NodeId>,
    /// The replicas that were eligible before they left the ELR; the last leader first.
    pub last_known_elr: Vec<NodeId>,
    pub leader: Option<NodeId>,
    /// Raised at each change of leadership.
    pub leader_epoch: LeaderEpoch,
    /// Raised by one at each change.
    pub partition_epoch: PartitionEpoch,
    /// The directory of each replica, in the order of `replicas`; `None` where not yet chosen.
    pub directories: Vec<Option<DirectoryId>>,
    pub leader_recovery: LeaderRecovery,
    /// Replicas that were added by the reassignment under way.
    pub adding: Vec<NodeId>,
    /// Replicas that are dropped when the reassignment completes. One that is also in `adding` was added by a
    /// superseded reassignment.
    pub removing: Vec<NodeId>,
    /// Replicas that were found damaged and have not been emptied yet.
    pub damaged: Vec<DamagedReplica>,
    /// Replicas that began with an empty log and have not been in sync since.
    pub emptied: Vec<NodeId>,
    /// Why self-healing started the reassignment in progress; `None` for a manual one.
    pub repair: Option<v1::RepairKind>,
    /// Whether an administrator chose fewer racks than were available.
    pub has_pinned_racks: bool,
    /// The leader epoch of the latest unclean election since feature level 6, or of the latest cutover since level 7.
    pub unclean_epoch: Option<LeaderEpoch>,
    /// Empty while there is a leader.
    pub missing_directories: Vec<MissingDirectory>,
    /// Whether it gains replicas as brokers join, until it has [`Self::DEFAULT_REPLICAS`].
    pub is_growing: bool,
}

impl PartitionImage {
    /// The replica count without a `default.replication.factor`, once there are that many brokers.
    pub const DEFAULT_REPLICAS: u32 = 3;

    /// Whether a broker holds a replica.
    pub fn has_replica(&self, node: NodeId) -> bool {
        self.replicas.contains(&node)
    }

    /// Whether a reassignment is in progress.
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// The replicas after the reassignment, if any, the preferred leader first.
    pub fn target(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().filter(|node| !self.removing.contains(node))
    }

    /// The replicas before the reassignment, if any.
    pub fn original(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().filter(|node| !self.adding.contains(node))
    }

    /// How many replicas count for `min.insync.replicas`. New replicas that have not been in sync yet do not,
    /// or the partition could commit nothing until they have caught up. Never more than the larger of the
    /// original and the target assignment.
    pub fn effective_replica_count(&self) -> usize {
        let is_settled = |node: &&NodeId| !self.adding.contains(node) || !self.emptied.contains(node);
        let settled = self.replicas.iter().filter(is_settled).count();
        settled.min(self.original().count().max(self.target().count()))
    }

    /// Whether a broker's replica was found damaged and has not been emptied yet.
    pub fn is_damaged(&self, node: NodeId) -> bool {
        self.damaged.iter().any(|damaged| damaged.node == node)
    }

    /// The directory of a broker's replica; `None` when it holds none, or its directory is not yet known.
    pub fn directory_of(&self, node: NodeId) -> Option<DirectoryId> {
        let position = self.replicas.iter().position(|replica| *replica == node)?;
        self.directories.get(position).copied().flatten()
    }

    /// The directory in which a broker had this partition's records before it started the replica empty.
    pub fn missing_directory_of(&self, node: NodeId) -> Option<MissingDirectory> {
        self.missing_directories.iter().find(|missing| missing.node == node).copied()
    }

    /// The first replica. [`crate::Image::preferred_leader`] also considers `leader.preferred.racks`.
    ///
    /// During an automatic move it is the first in-sync replica that stays, so that a drain need not wait for the copy.
    pub fn preferred_leader(&self) -> Option<NodeId> {
        let staying = self.repair.and_then(|_| self.target().find(|node| self.isr.contains(node)));
        staying.or(self.replicas.first().copied())
    }

    pub fn to_record(&self, of: TopicPartition) -> PartitionRecord {
        PartitionRecord {
            topic_id: of.topic.to_wire(),
            partition: of.partition.get(),
            replicas: raw_nodes(&self.replicas),
            isr: raw_nodes(&self.isr),
            elr: raw_nodes(&self.elr),
            last_known_elr: raw_nodes(&self.last_known_elr),
            leader: self.leader.map(NodeId::get),
            leader_epoch: self.leader_epoch.get(),
            partition_epoch: self.partition_epoch.get(),
            directories: self.directories.iter().map(|id| id.unwrap_or_default().to_wire()).collect(),
            leader_recovery: match self.leader_recovery {
                LeaderRecovery::Recovered => v1::LeaderRecovery::Recovered,
                LeaderRecovery::Recovering => v1::LeaderRecovery::Recovering,
            }
            .into(),
            adding_replicas: raw_nodes(&self.adding),
            removing_replicas: raw_nodes(&self.removing),
            damaged_replicas: self.damaged.iter().map(DamagedReplica::to_proto).collect(),
            emptied_replicas: raw_nodes(&self.emptied),
            repair: self.repair.unwrap_or_default().into(),
            has_pinned_racks: self.has_pinned_racks,
            unclean_epoch: self.unclean_epoch.map(LeaderEpoch::get),
            missing_directories: self.missing_directories.iter().map(MissingDirectory::to_proto).collect(),
            is_growing: self.is_growing,
        }
    }

    /// Fails if a field is malformed or contradicts another.
    pub fn from_record(record: &PartitionRecord) -> Result<(TopicPartition, Self), RecordError> {
        let topic = identity(&record.topic_id, "topic id", TopicId::from_slice)?;
        let of = TopicPartition::new(topic, PartitionIndex::new(record.partition));
        let image = Self {
            replicas: nodes(&record.replicas),
            isr: nodes(&record.isr),
            elr: nodes(&record.elr),
            last_known_elr: nodes(&record.last_known_elr),
            leader: record.leader.map(NodeId::new),
            leader_epoch: LeaderEpoch::new(record.leader_epoch),
            partition_epoch: PartitionEpoch::new(record.partition_epoch),
            directories: record.directories.iter().map(|id| directory(id)).collect::<Result<_, _>>()?,
            leader_recovery: LeaderRecovery::from_number(record.leader_recovery)?,
            adding: nodes(&record.adding_replicas),
            removing: nodes(&record.removing_replicas),
            damaged: record.damaged_replicas.iter().map(DamagedReplica::from_proto).collect(),
            emptied: nodes(&record.emptied_replicas),
            repair: Some(record.repair()).filter(|kind| *kind != v1::RepairKind::Unspecified),
            has_pinned_racks: record.has_pinned_racks,
            unclean_epoch: record.unclean_epoch.map(LeaderEpoch::new),
            missing_directories: (record.missing_directories.iter().map(MissingDirectory::from_proto))
                .collect::<Result<_, _>>()?,
            is_growing: record.is_growing,
        };
        match image.contradiction() {
            Some(why) => Err(RecordError::Partition { of: of.to_string(), why }),
            None => Ok((of, image)),
        }
    }

    /// The first contradiction within this state, if any.
    pub fn contradiction(&self) -> Option<&'static str> {
        let replicas = &self.replicas;
        let among_replicas =
            |some: &[NodeId]| are_distinct(some) && some.iter().all(|id| replicas.contains(id));
        if replicas.is_empty() || !are_distinct(replicas) {
            return Some("its replica list is empty or has duplicates");
        }
        if self.directories.len() != replicas.len() {
            return Some("it does not have exactly one directory for each replica");
        }
        if !among_replicas(&self.isr) || !among_replicas(&self.elr) {
            return Some("its ISR or ELR repeats or goes beyond the replicas");
        }
        if self.elr.iter().any(|id| self.isr.contains(id)) {
            return Some("a replica is both in the ISR and in the ELR");
        }
        if !are_distinct(&self.last_known_elr) {
            return Some("its last known ELR repeats");
        }
        if !among_replicas(&self.adding) || !among_replicas(&self.removing) {
            return Some("its reassignment goes beyond the replicas");
        }
        if self.target().next().is_none() || self.original().next().is_none() {
            return Some("its reassignment begins or ends without a replica");
        }
        let damaged: Vec<NodeId> = self.damaged.iter().map(|damaged| damaged.node).collect();
        if !among_replicas(&damaged) || !among_replicas(&self.emptied) {
            return Some("its damaged or emptied replicas repeat or go beyond the replicas");
        }
        let is_eligible =
            |id: &NodeId| self.isr.contains(id) || self.elr.contains(id) || self.leader == Some(*id);
        if damaged.iter().chain(&self.emptied).any(is_eligible) {
            return Some("a damaged or emptied replica leads or is in the ISR or ELR");
        }
        let leader = self.leader?;
        let eligible = self.isr.contains(&leader) || self.elr.contains(&leader);
        let recovering = self.leader_recovery == LeaderRecovery::Recovering && replicas.contains(&leader);
        if !eligible && !recovering {
            return Some("its leader is neither in the ISR nor in the ELR nor recovering");
        }
        None
    }

    /// Checks that `after` may follow this state of the partition `of`.
    pub(super) fn check_successor(&self, of: TopicPartition, after: &Self) -> Result<(), RecordError> {
        if after.partition_epoch != self.partition_epoch.next() {
            return Err(RecordError::Epoch {
                what: "partition epoch",
                of: of.to_string(),
                before: self.partition_epoch.get().into(),
                after: after.partition_epoch.get().into(),
            });
        }
        let is_raised = after.leader_epoch > self.leader_epoch;
        let is_kept = after.leader_epoch == self.leader_epoch && after.leader == self.leader;
        if !is_raised && !is_kept {
            return Err(RecordError::Epoch {
                what: "leader epoch",
                of: of.to_string(),
                before: self.leader_epoch.get().into(),
                after: after.leader_epoch.get().into(),
            });
        }
        Ok(())
    }
}

impl DamagedReplica {
    pub fn to_proto(&self) -> v1::DamagedReplica {
        v1::DamagedReplica {
            broker_id: self.node.get(),
            what: self.what.to_string(),
            was_eligible: self.was_eligible,
        }
    }

    fn from_proto(damaged: &v1::DamagedReplica) -> Self {
        Self {
            node: NodeId::new(damaged.broker_id),
            what: damaged.what.as_str().into(),
            was_eligible: damaged.was_eligible,
        }
    }
}

impl MissingDirectory {
    pub fn to_proto(&self) -> v1::MissingDirectory {
        v1::MissingDirectory {
            broker_id: self.node.get(),
            directory_id: self.directory.to_wire(),
            was_eligible: self.was_eligible,
        }
    }

    fn from_proto(missing: &v1::MissingDirectory) -> Result<Self, RecordError> {
        Ok(Self {
            node: NodeId::new(missing.broker_id),
            directory: identity(&missing.directory_id, "directory id", DirectoryId::from_slice)?,
            was_eligible: missing.was_eligible,
        })
    }
}

impl LeaderRecovery {
    /// Fails for an unknown number.
    pub fn from_number(number: i32) -> Result<Self, RecordError> {
        match v1::LeaderRecovery::try_from(number) {
            Ok(v1::LeaderRecovery::Recovered) => Ok(Self::Recovered),
            Ok(v1::LeaderRecovery::Recovering) => Ok(Self::Recovering),
            Err(_) => Err(RecordError::Malformed("leader recovery")),
        }
    }
}

fn are_distinct(ids: &[NodeId]) -> bool {
    ids.iter().enumerate().all(|(i, id)| !ids[..i].contains(id))
}
