//! The input and the output of a round.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vltava_metadata::Image;
use vltava_model::configs::HealingConfig;
use vltava_model::{DirectoryId, NodeId, PartitionEpoch, TopicPartition};
use vltava_proto::v1::{BrokerAbsence, EndedRepair, Repair, RepairKind};

use crate::reports::{DiskReport, LocalMove};
use crate::status::RepairExample;

#[derive(Clone, Debug, Default)]
pub struct HealingInput {
    pub image: Arc<Image>,
    pub config: HealingConfig,
    /// Monotonic time since the controller became active.
    pub now: Duration,
    pub reports: BTreeMap<NodeId, DiskReport>,
    /// Brokers that were active at any time since the previous round.
    pub present: BTreeSet<NodeId>,
    /// Partitions whose automatic move an administrator has recently cancelled.
    pub postponed: BTreeSet<TopicPartition>,
}

#[derive(Clone, Debug, Default)]
pub struct HealingPlan {
    /// At most one for each partition, the most urgent first.
    pub steps: Vec<RepairStep>,
    pub local_moves: BTreeMap<NodeId, Vec<LocalMove>>,
    /// Present if the stored absences should be replaced.
    pub absences: Option<Vec<BrokerAbsence>>,
    /// Whether brokers should report the sizes of their replicas.
    pub wants_replicas: bool,
    pub repairs: Vec<Repair>,
    /// One for each of `repairs`.
    pub examples: Vec<Option<RepairExample>>,
    /// The repairs that have ended since the previous round, without their time.
    pub ended: Vec<EndedRepair>,
}

/// A change of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RepairStep {
    pub of: TopicPartition,
    /// The state on which the step is based.
    pub partition_epoch: PartitionEpoch,
    pub action: RepairAction,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RepairAction {
    /// Starts or redirects a reassignment. `directories` places the new replicas.
    Reassign { kind: RepairKind, target: Vec<NodeId>, directories: BTreeMap<NodeId, DirectoryId> },
    /// Returns to the replicas that the partition had before its reassignment.
    Cancel,
    /// Restarts the replica of a failed directory, empty, in another directory of its broker.
    RebuildInPlace { node: NodeId, directory: DirectoryId },
}
