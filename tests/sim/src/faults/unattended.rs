//! The faults of runs without an operator. Data is lost for good only while the cluster is fully redundant.

use std::io::ErrorKind;

use rand::RngExt;
use vltava_metadata::ConfigTarget;
use vltava_model::NodeId;
use vltava_storage::{Fault as StorageFault, FaultPoint, MemoryStorage};

use super::{Fault, FaultContext, Injection, Tier};
use crate::clock::{self, Millis};
use crate::disk::DiskFaults;
use crate::healing::{self, BROKER_DELAY};
use crate::host::HostId;
use crate::machine::{Machine, Role, Termination};
use crate::random::pick;
use crate::{programs, settings, zones};

/// One absence is shorter than the delay, and two are longer.
const FLAP_DOWNTIME: Millis = BROKER_DELAY * 3 / 4;

fn may_lose_voter(context: &FaultContext<'_>) -> bool {
    context.damage.is_intact(Tier::Controllers) && healing::has_all_voters(context.world)
}

/// A machine whose replicas and vote the cluster can do without.
fn pick_dispensable(context: &mut FaultContext<'_>) -> Option<HostId> {
    pick_dispensable_of(context, |_| true)
}

fn pick_dispensable_of(
    context: &mut FaultContext<'_>,
    is_wanted: impl Fn(&Machine) -> bool,
) -> Option<HostId> {
    let may_lose_voter = may_lose_voter(context);
    let may_lose_replicas = healing::has_all_replicas(context.world);
    context.pick_node(|machine| {
        (may_lose_voter || !machine.is_controller())
            && (may_lose_replicas || !machine.is_broker())
            && !machine.disk.has_faults()
            && is_wanted(machine)
    })
}

pub struct MachineLoss;

impl Fault for MachineLoss {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        // Clients need a bootstrap server, and `min.insync.racks` needs a broker in each rack.
        let gone_max = if zones::has_min_racks() { 1 } else { programs::BROKERS as usize - 1 };
        if context.world.gone().len() >= gone_max {
            return None;
        }
        let host = pick_dispensable(context)?;
        context.world.lose_for_good(host);
        Some(Injection::one(host, ""))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}

/// A machine returns without its replicas and its metadata.
pub struct EmptyMachine;

impl Fault for EmptyMachine {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = pick_dispensable(context)?;
        let former = context.world.machine(host).disk.snapshot(context.random);
        context.damage.snapshots.insert(host, former);
        context.world.replace_disk(host, MemoryStorage::new(), context.duration);
        Some(Injection::one(host, ""))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}

/// A machine that was emptied gets its former disk back.
pub struct FormerDisk;

impl Fault for FormerDisk {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let emptied: Vec<HostId> = context.damage.snapshots.keys().copied().collect();
        let host = pick_dispensable_of(context, |machine| emptied.contains(&machine.id))?;
        let former = context.damage.snapshots.remove(&host)?;
        context.world.replace_disk(host, former, context.duration);
        Some(Injection::one(host, ""))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}

/// One of a broker's log directories fails: for good, or until a reboot brings it back with its data.
#[derive(Default)]
pub struct DirectoryFailure {
    host: Option<HostId>,
    is_permanent: bool,
}

fn has_failed_directory(machine: &Machine) -> bool {
    machine.handles().broker.as_ref().is_some_and(|broker| !broker.failed_directories().is_empty())
}

impl Fault for DirectoryFailure {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let dirs = settings::get().log_dirs;
        if dirs.len() < 2 {
            return None;
        }
        let host = context.pick_node(|machine| {
            machine.is_broker() && !machine.disk.has_faults() && !has_failed_directory(machine)
        })?;
        self.host = Some(host);
        self.is_permanent = context.random.random_bool(0.5) && healing::has_all_replicas(context.world);
        let dir = pick(context.random, dirs);
        let fault = |at| StorageFault {
            at,
            path: format!("{dir}/"),
            after: 0,
            times: u64::MAX,
            error: ErrorKind::Other,
        };
        let points = [FaultPoint::SyncData, FaultPoint::SyncDir, FaultPoint::Write, FaultPoint::Name];
        let faults = DiskFaults { faults: points.map(fault).into(), capacity: None };
        context.world.machine(host).disk.set_faults(faults);
        Some(Injection::one(host, format!("{dir}, for good: {}", self.is_permanent)))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        let Some(host) = self.host else { return };
        let machine = context.world.machine(host);
        // A broker cannot repair a directory that it has never tried to write.
        if self.is_permanent && has_failed_directory(machine) {
            return;
        }
        machine.disk.set_faults(DiskFaults::default());
        let mode = context.crash_mode();
        context.world.terminate(host, Termination::PowerCut(mode), Some(1));
    }
}

/// Another program nearly fills the disk of a log directory, in half of the cases for good.
#[derive(Default)]
pub struct FillingDisk {
    filled: Option<(HostId, &'static str)>,
}

impl Fault for FillingDisk {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.pick_node(Machine::is_broker)?;
        let Role::Broker(node) = context.world.machine(host).role else { return None };
        let dir = pick(context.random, settings::get().log_dirs);
        let percent = context.random.random_range(86..=97);
        context.world.machine(host).disk.fill(dir, percent);
        context.world.invariants.repairs.note_filled_disk(NodeId::new(node));
        // A rack without room could not restore `min.insync.racks`.
        self.filled = (zones::has_min_racks() || context.random.random_bool(0.5)).then_some((host, dir));
        Some(Injection::one(host, format!("{dir} to {percent}%, for good: {}", self.filled.is_none())))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        if let Some((host, dir)) = self.filled {
            context.world.machine(host).disk.fill(dir, 0);
            if let Role::Broker(node) = context.world.machine(host).role {
                context.world.invariants.repairs.note_freed_disk(NodeId::new(node), clock::now());
            }
        }
    }
}

/// A broker goes down at the start of the fault, and again at its end.
#[derive(Default)]
pub struct FlappingBroker {
    host: Option<HostId>,
}

impl Fault for FlappingBroker {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.pick_node(Machine::is_broker)?;
        self.host = Some(host);
        context.world.terminate(host, Termination::Kill, Some(FLAP_DOWNTIME));
        Some(Injection::one(host, ""))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        if let Some(host) = self.host {
            context.world.terminate(host, Termination::Kill, Some(FLAP_DOWNTIME));
        }
    }
}

/// A broker returns while a throttle holds its rebuild back.
pub struct LateReturn {
    throttle: TemporaryConfig,
}

impl LateReturn {
    pub const DOWNTIME: Millis = BROKER_DELAY + 4_000;

    pub fn new() -> Self {
        Self { throttle: TemporaryConfig::THROTTLE }
    }
}

impl Fault for LateReturn {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.pick_node(Machine::is_broker)?;
        context.world.terminate(host, Termination::Kill, Some(Self::DOWNTIME));
        Some(Injection::one(host, self.throttle.inject(context)?.detail))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        self.throttle.heal(context);
    }
}

/// A drained broker is down.
#[derive(Default)]
pub struct BrokerMaintenance {
    broker: Option<ConfigTarget>,
}

impl Fault for BrokerMaintenance {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.pick_node(Machine::is_broker)?;
        let Role::Broker(node) = context.world.machine(host).role else { return None };
        let broker = self.broker.insert(ConfigTarget::Broker(NodeId::new(node)));
        context.operator.configure(broker.clone(), "drained", "true");
        context.world.terminate(host, Termination::Kill, Some(context.duration));
        Some(Injection::one(host, ""))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        if let Some(broker) = self.broker.take() {
            context.operator.configure(broker, "drained", "false");
        }
    }
}

pub struct ControllerFailover;

impl Fault for ControllerFailover {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.pick_node(|machine| {
            machine.handles().controller.as_ref().is_some_and(|controller| controller.quorum().is_leader)
        })?;
        context.world.terminate(host, Termination::Kill, Some(context.duration));
        Some(Injection::one(host, ""))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}

/// A cluster config has another value for a while.
pub struct TemporaryConfig {
    name: &'static str,
    values: [&'static str; 2],
    afterwards: &'static str,
}

impl TemporaryConfig {
    pub const MODE: Self = Self { name: "self.healing.mode", values: ["off", "advise"], afterwards: "on" };
    /// Without it, few moves last long enough to meet another fault.
    pub const THROTTLE: Self =
        Self { name: "leader.replication.throttled.rate", values: ["500", "5000"], afterwards: "-1" };
}

impl Fault for TemporaryConfig {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let value = pick(context.random, &self.values);
        context.operator.configure(ConfigTarget::Cluster, self.name, value);
        Some(Injection { hosts: Vec::new(), detail: value.to_owned() })
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        context.operator.configure(ConfigTarget::Cluster, self.name, self.afterwards);
    }
}
