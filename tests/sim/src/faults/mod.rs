//! The faults of a simulation, and what they share. `nemesis` schedules them.
//!
//! To add one: a type that implements [`Fault`], and a line in [`KINDS`].

mod bit_flip;
mod broker_loss;
mod clock;
mod connections;
mod damage;
mod disk;
mod disk_loss;
mod links;
mod machines;
mod min_isr;
mod operator;
mod pause;
mod quorum;
mod segment_loss;
mod termination;
mod unattended;
mod zones;

use rand::RngExt;
use vltava_storage::CrashMode;

use crate::clock::Millis;
use crate::healing::{BROKER_DELAY, DIRECTORY_DELAY};
use crate::host::HostId;
use crate::machine::{Machine, Role};
use crate::random::Random;
use crate::world::World;

pub use damage::{DamageTracker, Tier, repair_disks};
pub use operator::Operator;

/// What a fault did.
#[derive(Debug)]
pub struct Injection {
    pub hosts: Vec<HostId>,
    pub detail: String,
}

impl Injection {
    fn one(host: HostId, detail: impl Into<String>) -> Self {
        Self { hosts: vec![host], detail: detail.into() }
    }
}

/// A new one is made for every injection.
pub trait Fault {
    /// `None` if there is no suitable machine now.
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection>;

    /// Takes its next step, if it has several.
    fn tick(&mut self, _: &mut FaultContext<'_>) {}

    /// Undoes it when its time is over, so that the cluster can recover.
    fn heal(&mut self, context: &mut FaultContext<'_>);
}

pub struct FaultKind {
    /// As recorded in the history.
    pub name: &'static str,
    pub make: fn() -> Box<dyn Fault>,
    /// Added to the duration that is drawn.
    pub duration_min: Millis,
    /// Whether no other fault may overlap it, because the product promises to survive only one of its kind at a time.
    pub is_exclusive: bool,
}

const fn kind(name: &'static str, make: fn() -> Box<dyn Fault>) -> FaultKind {
    FaultKind { name, make, duration_min: 0, is_exclusive: false }
}

/// A fault that ends around the session timeout or after it, since brokers ignore most shorter ones.
const fn long_kind(name: &'static str, make: fn() -> Box<dyn Fault>) -> FaultKind {
    FaultKind { duration_min: 2_500, ..kind(name, make) }
}

/// A fault that ends around the start of its automatic repair, or after it.
const fn overdue_kind(name: &'static str, make: fn() -> Box<dyn Fault>) -> FaultKind {
    FaultKind { duration_min: BROKER_DELAY + 1_000, ..kind(name, make) }
}

/// What an operator does to a machine on an otherwise quiet day.
const fn machine_kind(name: &'static str, make: fn() -> Box<dyn Fault>) -> FaultKind {
    FaultKind { name, make, duration_min: 12_000, is_exclusive: true }
}

/// The fault that must have no effect on the cluster.
pub const CLOCK_STEP: &str = "clock step";

/// The fault that is never healed.
pub const BROKER_LEAVES: &str = "broker leaves";

/// The fault after which a replica has an old state, as if it had been offline since then.
pub const ROLLED_BACK: &str = "broker rolled back";

/// The faults after which a broker lacks replicas that it had.
pub const LOSE_REPLICAS: [&str; 6] =
    [BROKER_WIPED, ROLLED_BACK, BROKER_BIT_FLIPS, READ_ERRORS, BROKER_LEAVES, SEGMENT_LOST];

/// The same without bit flips, after which the operator restores an only copy.
pub const NEED_OTHER_COPIES: [&str; 5] =
    [BROKER_WIPED, ROLLED_BACK, READ_ERRORS, BROKER_LEAVES, SEGMENT_LOST];

pub const LOSE_METADATA: [&str; 2] = [CONTROLLER_REPLACED, CONTROLLER_BIT_FLIPS];

pub const LOSE_UNSYNCED_DATA: [&str; 4] = [POWER_CUT, BLACKOUT, HALF_OPEN, DISK_ERRORS];

/// The faults that would change what the recorded seeds draw.
pub const ONLY_IF_VARIED: [&str; 3] = [LATE_DATA, BELOW_MIN_ISR, SEGMENT_LOST];

pub const LATE_DATA: &str = "late data";
pub const BELOW_MIN_ISR: &str = "below the minimum ISR";
pub const SEGMENT_LOST: &str = "segment lost";
pub const POWER_CUT: &str = "power cut";
const BLACKOUT: &str = "blackout";
const HALF_OPEN: &str = "half-open connections";
const DISK_ERRORS: &str = "disk errors";
const BROKER_WIPED: &str = "broker wiped";
const BROKER_BIT_FLIPS: &str = "broker's bit flips";
const CONTROLLER_REPLACED: &str = "controller replaced";
const CONTROLLER_BIT_FLIPS: &str = "controller's bit flips";
const READ_ERRORS: &str = "read errors";

/// At most 32, since a run enables them by the bits of a `u32`.
pub const KINDS: &[FaultKind] = &[
    kind("kill", || Box::new(termination::Terminate::new(termination::TerminationKind::Kill))),
    kind(POWER_CUT, || Box::new(termination::Terminate::new(termination::TerminationKind::PowerCut))),
    kind(BLACKOUT, || Box::new(termination::Blackout)),
    kind("clean stop", || Box::new(termination::CleanStop::default())),
    kind(HALF_OPEN, || Box::new(termination::Terminate::new(termination::TerminationKind::Vanish))),
    kind("pause", || Box::new(pause::Pause)),
    kind("isolation", || Box::new(links::LinkFault::new(links::LinkFailure::Partition))),
    kind("one-way partition", || Box::new(links::LinkFault::new(links::LinkFailure::OneWay))),
    kind("slow network", || Box::new(links::LinkFault::new(links::LinkFailure::Slow))),
    kind("reset", || Box::new(connections::Reset)),
    kind("stuck connections", || Box::new(connections::StuckConnections::default())),
    kind(CLOCK_STEP, || Box::new(clock::ClockStep)),
    kind("slow disk", || Box::new(disk::Slow::default())),
    kind(DISK_ERRORS, || Box::new(disk::Errors::default())),
    kind("full disk", || Box::new(disk::Full::default())),
    kind(BROKER_WIPED, || Box::new(disk_loss::WipeBroker)),
    kind(ROLLED_BACK, || Box::new(disk_loss::RollBack::default())),
    kind(CONTROLLER_REPLACED, || Box::new(disk_loss::ReplaceController)),
    kind(BROKER_BIT_FLIPS, || Box::new(bit_flip::BitFlip::new(damage::Tier::Brokers))),
    kind(CONTROLLER_BIT_FLIPS, || Box::new(bit_flip::BitFlip::new(damage::Tier::Controllers))),
    kind("vote taken", || Box::new(quorum::RemoveVoter::default())),
    kind(READ_ERRORS, || Box::new(disk::Unreadable::default())),
    kind(BROKER_LEAVES, || Box::new(broker_loss::LoseBroker)),
    kind(LATE_DATA, || Box::new(connections::LateData::default())),
    FaultKind { duration_min: 5_000, ..kind(BELOW_MIN_ISR, || Box::new(min_isr::BelowMinIsr::default())) },
    kind(SEGMENT_LOST, || Box::new(segment_loss::SegmentLoss)),
];

/// The additional faults of runs with zones. In [`KINDS`] they would change what every recorded seed draws.
pub const ZONE_KINDS: &[FaultKind] = &[
    long_kind("zone loss", || Box::new(zones::ZoneLoss)),
    long_kind("isolated zone", || Box::new(zones::NodeCut::new(zones::CutScope::Zone))),
    long_kind("cut between zones", || Box::new(zones::NodeCut::new(zones::CutScope::ZonePair))),
    long_kind("isolated broker", || Box::new(zones::NodeCut::new(zones::CutScope::Broker))),
    long_kind("cut between brokers", || Box::new(zones::NodeCut::new(zones::CutScope::Replication))),
];

const MACHINE_LOST: FaultKind = kind("machine lost", || Box::new(unattended::MachineLoss));
const MACHINE_EMPTIED: FaultKind = kind("machine emptied", || Box::new(unattended::EmptyMachine));
const DIRECTORY_FAILED: FaultKind = FaultKind {
    duration_min: DIRECTORY_DELAY,
    ..kind("failed directory", || Box::new(unattended::DirectoryFailure::default()))
};

/// The additional faults of runs without an operator. Losses often find no target, so they are listed twice.
pub const HEALING_KINDS: &[FaultKind] = &[
    MACHINE_LOST,
    MACHINE_LOST,
    MACHINE_EMPTIED,
    MACHINE_EMPTIED,
    DIRECTORY_FAILED,
    DIRECTORY_FAILED,
    kind("former disk", || Box::new(unattended::FormerDisk)),
    overdue_kind("filling disk", || Box::new(unattended::FillingDisk::default())),
    overdue_kind("flapping broker", || Box::new(unattended::FlappingBroker::default())),
    overdue_kind("maintenance", || Box::new(unattended::BrokerMaintenance::default())),
    overdue_kind("long absence", || {
        Box::new(termination::Terminate::new(termination::TerminationKind::Kill))
    }),
    overdue_kind("long zone loss", || Box::new(zones::ZoneLoss)),
    overdue_kind("healing not on", || Box::new(unattended::TemporaryConfig::MODE)),
    overdue_kind("throttle", || Box::new(unattended::TemporaryConfig::THROTTLE)),
    FaultKind {
        duration_min: 2 * unattended::LateReturn::DOWNTIME,
        ..kind("late return", || Box::new(unattended::LateReturn::new()))
    },
    kind("controller failover", || Box::new(unattended::ControllerFailover)),
    kind(CLOCK_STEP, || Box::new(clock::ClockStep)),
];

/// More faults of runs without an operator, which are drawn only while no fault is active.
pub const MACHINE_KINDS: &[FaultKind] = &[
    machine_kind("rollout", || Box::new(machines::Rollout::default())),
    machine_kind("missing volume", || Box::new(machines::MissingVolume::default())),
    machine_kind("clone", || Box::new(machines::CloneMachine::default())),
    machine_kind("reverted disk", || Box::new(machines::RevertedDisk::default())),
];

pub struct FaultContext<'a> {
    pub world: &'a mut World,
    pub random: &'a mut Random,
    pub damage: &'a mut DamageTracker,
    pub operator: &'a Operator,
    /// How long this fault lasts.
    pub duration: Millis,
    /// The machines that it hits more often than others; may be empty.
    pub preferred: Vec<HostId>,
}

impl FaultContext<'_> {
    /// A random running controller or broker that `wanted` accepts.
    fn pick_node(&mut self, wanted: impl Fn(&Machine) -> bool) -> Option<HostId> {
        let up = |machine: &&Machine| machine.is_up() && machine.role != Role::Client;
        let up = self.world.machines.iter().filter(up).filter(|machine| wanted(machine));
        let up: Vec<HostId> = up.map(|machine| machine.id).collect();
        let preferred: Vec<HostId> = up.iter().copied().filter(|id| self.preferred.contains(id)).collect();
        let from = if !preferred.is_empty() && self.random.random_ratio(4, 5) { preferred } else { up };
        if from.is_empty() { None } else { Some(from[self.random.random_range(0..from.len())]) }
    }

    fn any_node(&mut self) -> Option<HostId> {
        self.pick_node(|_| true)
    }

    fn crash_mode(&mut self) -> CrashMode {
        [CrashMode::LoseUnsynced, CrashMode::Reorder, CrashMode::Tear][self.random.random_range(0..3)]
    }

    fn others(&self, host: HostId) -> Vec<HostId> {
        self.world.all_hosts().into_iter().filter(|other| *other != host).collect()
    }
}
