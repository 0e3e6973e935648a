//! The kinds of faults, each in a file of its own, and the state that they share.
//!
//! To add a fault, implement [`Fault`] and add a line to [`KINDS`].

mod below_min_isr;
mod clean_stop;
mod clock;
mod disk;
mod files;
mod half_open;
mod kill;
mod late_data;
mod machines;
mod partition;
mod pause;
mod power;
mod provider;
mod replace;
mod sled_loss;
mod slow_net;
mod zone_loss;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rand::rngs::StdRng;

pub use self::clock::UNNOTICED_CLOCK_STEP;
use self::disk::{DiskFault, DiskFaultKind};
use self::files::{DamagedReplica, FileDamage, FileFault};
use self::kill::{Kill, KillTarget};
pub use self::late_data::CLIENT_SILENCE;
use self::late_data::LateDataFault;
use self::machines::{MachineFault, MachineFaultKind};
use self::partition::{Partition, PartitionKind};
use self::power::{PowerCut, PowerCutScope};
use crate::Fallible;
use crate::cluster::{Cluster, Node, NodeExit, Role};
use crate::cluster_view::{ClusterView, PartitionView};
use crate::disk::{FlippedBit, pick};
use crate::net::Traffic;
use crate::unavailability::FaultState;

/// What a fault did, for the log and the history.
#[derive(Debug)]
pub struct Injection {
    pub nodes: Vec<u32>,
    pub detail: String,
}

impl Injection {
    pub fn new(nodes: Vec<u32>, detail: impl Into<String>) -> Self {
        Self { nodes, detail: detail.into() }
    }
}

/// A new value is created for every injection. An error from either method is a failure of this program or
/// the system, and ends the run.
pub trait Fault: Send {
    /// Returns `None` if there is no suitable target now.
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>>;

    /// Takes the steps that are due, if it has several. Returns whether the fault can end before its time.
    fn advance(&mut self, _: &mut Testbed) -> Fallible<bool> {
        Ok(false)
    }

    /// Ends the fault, so that the cluster can recover.
    fn heal(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<()>;
}

pub struct FaultKind {
    /// As recorded in the history and named on the command line.
    pub name: &'static str,
    /// Its frequency relative to the other kinds.
    pub weight: u32,
    /// The minimum and maximum duration, in milliseconds.
    pub duration_ms: (u64, u64),
    /// Whether it needs disks that support faults.
    pub needs_lossy_disk: bool,
    /// Whether it is injected only if named on the command line.
    pub is_on_demand: bool,
    /// Whether it ends the active faults, and no other begins until it is over.
    pub is_exclusive: bool,
    pub make: fn() -> Box<dyn Fault>,
}

const fn kind(
    name: &'static str,
    weight: u32,
    duration_ms: (u64, u64),
    make: fn() -> Box<dyn Fault>,
) -> FaultKind {
    FaultKind {
        name,
        weight,
        duration_ms,
        needs_lossy_disk: false,
        is_on_demand: false,
        is_exclusive: false,
        make,
    }
}

const fn disk_kind(
    name: &'static str,
    weight: u32,
    duration_ms: (u64, u64),
    make: fn() -> Box<dyn Fault>,
) -> FaultKind {
    FaultKind { needs_lossy_disk: true, ..kind(name, weight, duration_ms, make) }
}

/// On demand, so that the plans of runs without zones do not depend on these kinds.
const fn zone_kind(name: &'static str, make: fn() -> Box<dyn Fault>) -> FaultKind {
    FaultKind { is_on_demand: true, ..kind(name, 15, (3_000, 12_000), make) }
}

/// It lasts until its steps are complete.
const fn machine_kind(name: &'static str, make: fn() -> Box<dyn Fault>) -> FaultKind {
    FaultKind { is_on_demand: true, is_exclusive: true, ..kind(name, 5, (600_000, 600_000), make) }
}

const fn on_demand(kind: FaultKind) -> FaultKind {
    FaultKind { is_on_demand: true, ..kind }
}

/// The kinds that `--extra-faults` adds.
pub const EXTRA_FAULTS: [&str; 4] = ["below-min-isr", "lose-segment", "lose-file", "truncate-file"];
/// The kinds that it also adds with `--network proxy`.
pub const PROXY_FAULTS: [&str; 2] = ["late-peer-data", "late-controller-data"];
/// Only the workloads of `--clients` allow for their own late requests.
pub const CLIENT_PROXY_FAULT: &str = "late-client-data";

/// The kinds that `--zones` adds.
pub const ZONE_FAULTS: [&str; 4] = ["zone-loss", "isolate-zone", "cut-zones", "isolate-broker"];

/// The kinds that `--no-operator` adds.
pub const HEALING_FAULTS: [&str; 3] = ["lose-broker", "empty-voter", "long-absence"];

/// The kinds that `--sign-on` adds.
pub const PROVIDER_FAULTS: [&str; 2] = ["provider-outage", "rotate-key"];

pub const KINDS: &[FaultKind] = &[
    kind("kill", 14, (10, 6_000), || Box::new(Kill::new(KillTarget::AnyNode))),
    kind("kill-leader", 14, (10, 6_000), || Box::new(Kill::new(KillTarget::Leader))),
    kind("kill-controller", 6, (10, 6_000), || Box::new(Kill::new(KillTarget::ActiveController))),
    kind("clean-stop", 5, (1_000, 8_000), || Box::new(clean_stop::CleanStop::default())),
    kind("pause", 8, (500, 12_000), || Box::new(pause::Pause::default())),
    kind("partition", 6, (2_000, 12_000), || Box::new(Partition::new(PartitionKind::Split))),
    kind("isolate-leader", 5, (2_000, 12_000), || Box::new(Partition::new(PartitionKind::Leader))),
    kind("one-way", 8, (2_000, 12_000), || Box::new(Partition::new(PartitionKind::OneWay))),
    kind("bridge", 3, (2_000, 10_000), || Box::new(Partition::new(PartitionKind::Bridge))),
    kind("half-open", 4, (3_000, 10_000), || Box::new(half_open::HalfOpen::default())),
    kind("clock", 5, (1_000, 15_000), || Box::new(clock::ClockStep::default())),
    kind("slow-network", 4, (3_000, 12_000), || Box::new(slow_net::SlowNet::default())),
    disk_kind("power-cut", 8, (10, 5_000), || Box::new(PowerCut::new(PowerCutScope::One))),
    disk_kind("power-cut-all", 2, (10, 3_000), || Box::new(PowerCut::new(PowerCutScope::All))),
    disk_kind("disk-error", 5, (500, 5_000), || Box::new(DiskFault::new(DiskFaultKind::Errors))),
    disk_kind("disk-full", 3, (2_000, 8_000), || Box::new(DiskFault::new(DiskFaultKind::Full))),
    disk_kind("disk-slow", 5, (2_000, 10_000), || Box::new(DiskFault::new(DiskFaultKind::Slow))),
    FaultKind {
        is_on_demand: true,
        ..disk_kind("disk-hang", 5, (2_000, 15_000), || Box::new(DiskFault::new(DiskFaultKind::Hangs)))
    },
    kind("wipe-broker", 3, (10, 4_000), || Box::new(replace::WipeBroker::default())),
    kind("replace-controller", 2, (10, 3_000), || Box::new(replace::ReplaceController::default())),
    FaultKind {
        is_on_demand: true,
        ..disk_kind("bit-flip", 4, (10, 2_000), || Box::new(disk::BitFlip::default()))
    },
    zone_kind("zone-loss", || Box::new(zone_loss::ZoneLoss::new())),
    zone_kind("isolate-zone", || Box::new(Partition::new(PartitionKind::Zone))),
    zone_kind("cut-zones", || Box::new(Partition::new(PartitionKind::ZonePair))),
    zone_kind("isolate-broker", || Box::new(Partition::new(PartitionKind::Broker))),
    on_demand(kind(
        "below-min-isr",
        12,
        (10_000, 45_000),
        || Box::new(below_min_isr::BelowMinIsr::default()),
    )),
    on_demand(kind("lose-segment", 10, (10, 2_000), || Box::new(FileFault::new(FileDamage::LostSegment)))),
    on_demand(kind("lose-file", 6, (10, 2_000), || Box::new(FileFault::new(FileDamage::LostFile)))),
    on_demand(kind("truncate-file", 6, (10, 2_000), || Box::new(FileFault::new(FileDamage::TruncatedFile)))),
    on_demand(kind("late-peer-data", 16, (8_000, 25_000), || {
        Box::new(LateDataFault(Traffic::BetweenBrokers))
    })),
    on_demand(kind("late-controller-data", 4, (2_000, 8_000), || {
        Box::new(LateDataFault(Traffic::ToControllers))
    })),
    on_demand(kind("late-client-data", 8, (3_000, 12_000), || {
        Box::new(LateDataFault(Traffic::KafkaClients))
    })),
    on_demand(kind("lose-broker", 25, (10, 20), || Box::new(replace::BrokerLoss))),
    on_demand(kind("empty-voter", 15, (10, 3_000), || Box::new(replace::ReplaceController::default()))),
    on_demand(kind("long-absence", 10, (6_000, 14_000), || Box::new(Kill::new(KillTarget::Leader)))),
    on_demand(kind("sled-loss", 10, (10, 3_000), || Box::new(sled_loss::SledLoss::default()))),
    on_demand(kind("provider-outage", 20, (5_000, 20_000), || Box::new(provider::ProviderOutage))),
    on_demand(kind("rotate-key", 15, (10, 20), || Box::new(provider::KeyRotation))),
    machine_kind("rollout", || Box::new(MachineFault::new(MachineFaultKind::Rollout))),
    machine_kind("missing-volume", || Box::new(MachineFault::new(MachineFaultKind::MissingVolume))),
    machine_kind("clone", || Box::new(MachineFault::new(MachineFaultKind::Clone))),
    machine_kind("reverted-disk", || Box::new(MachineFault::new(MachineFaultKind::RevertedDisk))),
];

/// Data that a node has lost and the cluster has not yet restored. The guarantees cover one such loss per
/// role at a time.
#[derive(Clone, Debug)]
pub enum DataLoss {
    /// A broker's replicas are lost or damaged.
    Broker {
        node: u32,
        /// Whether the broker has been seen outside an ISR since: until then, metadata may predate the loss.
        has_left_isr: bool,
    },
    /// A bit on a broker's disk was flipped. Until that is detected and repaired, no broker may lose other
    /// data.
    FlippedBit { node: u32, flipped_bit: FlippedBit },
    /// A broker stays away until no partition has a replica on it.
    Machine { node: u32 },
    /// Files of a replica were lost or truncated.
    Files(DamagedReplica),
    /// A controller's sled store is, or may be, behind its witness.
    SledStore { node: u32 },
    /// A controller's disk, and with it its vote, is lost.
    Controller {
        node: u32,
        /// Whether it is a voter again, with its new directory id.
        is_replaced: Arc<AtomicBool>,
    },
}

/// The cluster under test, with the bookkeeping of the active faults.
pub struct Testbed {
    pub cluster: Cluster,
    pub view: ClusterView,
    /// Whether commands repair what faults have destroyed.
    pub has_operator: bool,
    /// Whether the controllers keep their logs in sled.
    pub has_sled: bool,
    /// Nodes whose disks have been full, which makes self-healing move replicas.
    pub filled_disks: BTreeSet<u32>,
    /// Nodes whose process a fault has reserved, with the fault's name.
    claimed: BTreeMap<u32, &'static str>,
    /// Nodes that may exit by themselves, with the reason.
    pub may_exit: BTreeMap<u32, String>,
    pub data_losses: Vec<DataLoss>,
    /// Nodes with a throttled link.
    pub slow_links: BTreeSet<u32>,
    /// Nodes whose wall clock is wrong.
    pub stepped_clocks: BTreeSet<u32>,
    /// Set when the run ends, whatever its outcome.
    pub is_over: Arc<AtomicBool>,
    /// Descriptions of exits that a fault explains.
    pub expected_exits: Vec<String>,
    /// Descriptions of exits that no fault explains, which are violations.
    pub unexpected_exits: Vec<String>,
}

/// How many nodes of a role may be claimed at once, so that enough remain to uphold the guarantees.
const CLAIMED_MAX: [(Role, usize); 2] = [(Role::Controller, 1), (Role::Broker, 2)];

impl Testbed {
    pub fn new(cluster: Cluster, view: ClusterView, has_operator: bool) -> Self {
        Self {
            cluster,
            view,
            has_operator,
            has_sled: false,
            filled_disks: BTreeSet::new(),
            claimed: BTreeMap::new(),
            may_exit: BTreeMap::new(),
            data_losses: Vec::new(),
            slow_links: BTreeSet::new(),
            stepped_clocks: BTreeSet::new(),
            is_over: Arc::new(AtomicBool::new(false)),
            expected_exits: Vec::new(),
            unexpected_exits: Vec::new(),
        }
    }

    /// Sorts exits into expected and unexpected ones.
    pub fn record_exits(&mut self, exits: Vec<NodeExit>) {
        for NodeExit { node, status, log_tail } in exits {
            match self.may_exit.get(&node) {
                Some(reason) => self.expected_exits.push(format!("node {node} exited ({status}): {reason}")),
                None => self
                    .unexpected_exits
                    .push(format!("node {node} exited by itself ({status}):\n{log_tail}")),
            }
        }
    }

    pub fn has_data_loss(&self, role: Role) -> bool {
        self.data_losses.iter().any(|loss| match loss {
            DataLoss::Broker { .. }
            | DataLoss::FlippedBit { .. }
            | DataLoss::Files(_)
            | DataLoss::Machine { .. } => role == Role::Broker,
            DataLoss::Controller { .. } | DataLoss::SledStore { .. } => role == Role::Controller,
        })
    }

    pub fn fault_state(&self) -> FaultState {
        let idle = self.cluster.nodes().iter().map(|node| node.id).filter(|id| !self.cluster.is_active(*id));
        let unavailable = idle.chain(self.claimed.keys().copied()).chain(self.slow_links.iter().copied());
        FaultState { unavailable: unavailable.collect(), cuts: self.cluster.net.cuts().collect() }
    }

    /// The active, unclaimed nodes (of `role`, if given) whose roles are below their limits of claims.
    pub fn free_nodes(&self, role: Option<Role>) -> Vec<u32> {
        let claimed =
            |role: Role| self.claimed.keys().filter(|id| self.cluster.node(**id).has_role(role)).count();
        let is_below_limit = |node: &Node| {
            CLAIMED_MAX.iter().all(|(role, most)| !node.has_role(*role) || claimed(*role) < *most)
        };
        let nodes = self.cluster.nodes().iter().filter(|node| role.is_none_or(|role| node.has_role(role)));
        nodes
            .filter(|node| {
                is_below_limit(node)
                    && !self.claimed.contains_key(&node.id)
                    && self.cluster.is_active(node.id)
            })
            .map(|node| node.id)
            .collect()
    }

    /// Claims a random free node.
    pub fn claim(&mut self, role: Option<Role>, reason: &'static str, rng: &mut StdRng) -> Option<u32> {
        let node = *pick(&self.free_nodes(role), rng)?;
        self.claimed.insert(node, reason);
        Some(node)
    }

    /// Claims this node if it is free.
    pub fn claim_node(&mut self, node: u32, reason: &'static str) -> Option<u32> {
        if !self.free_nodes(None).contains(&node) {
            return None;
        }
        self.claimed.insert(node, reason);
        Some(node)
    }

    pub fn release(&mut self, node: u32) {
        self.claimed.remove(&node);
    }

    /// A random broker that leads partitions, with those partitions.
    pub fn random_leader(&self, rng: &mut StdRng) -> Option<(u32, Vec<PartitionView>)> {
        let leaders: Vec<(u32, Vec<PartitionView>)> = self.view.leaderships().into_iter().collect();
        pick(&leaders, rng).cloned()
    }

    /// Forgets the data losses that the cluster has repaired, and replaces the lost brokers among them.
    pub fn check_repairs(&mut self) -> Fallible<()> {
        if self.data_losses.is_empty() {
            return Ok(());
        }
        let partitions = self.view.partitions();
        let quorum = self.view.quorum();
        let mut evacuated = None;
        self.data_losses.retain_mut(|loss| match loss {
            DataLoss::Machine { node } => {
                let is_rebuilt = |it: &PartitionView| it.is_fully_replicated() && !it.replicas.contains(node);
                evacuated = partitions.as_ref().is_ok_and(|all| all.iter().all(is_rebuilt)).then_some(*node);
                evacuated.is_none()
            }
            DataLoss::Broker { node, has_left_isr } => {
                let Ok(partitions) = &partitions else { return true };
                *has_left_isr |=
                    partitions.iter().any(|p| p.replicas.contains(node) && !p.isr.contains(node));
                !(*has_left_isr && partitions.iter().all(PartitionView::is_fully_replicated))
            }
            DataLoss::FlippedBit { node, flipped_bit } => {
                let is_flipped = self.cluster.node(*node).disk.is_still_flipped(flipped_bit).unwrap_or(true);
                is_flipped
                    || !partitions
                        .as_ref()
                        .is_ok_and(|all| all.iter().all(PartitionView::is_fully_replicated))
            }
            DataLoss::Files(replica) => {
                let is_in_sync =
                    partitions.as_ref().is_ok_and(|all| all.iter().all(PartitionView::is_fully_replicated));
                !(is_in_sync && replica.is_repaired())
            }
            DataLoss::SledStore { node } => {
                !self.cluster.is_active(*node) || self.cluster.check_ready(*node).is_err()
            }
            DataLoss::Controller { is_replaced, .. } => {
                let is_caught_up = quorum.as_ref().is_ok_and(|quorum| {
                    quorum.voters.iter().all(|voter| voter.lag.is_some_and(|lag| lag < LAG_MAX))
                });
                !(is_replaced.load(Ordering::SeqCst) && is_caught_up)
            }
        });
        let Some(node) = evacuated else { return Ok(()) };
        self.cluster.node_mut(node).is_lost = false;
        self.release(node);
        self.cluster.start(node)
    }
}

/// A voter that lags by fewer entries counts as caught up.
const LAG_MAX: u64 = 50;
