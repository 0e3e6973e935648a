//! Schedules the faults of a run: their kinds, start times and durations come from the seed, and they
//! overlap.
//!
//! What each fault does is in `faults`.

use std::collections::BTreeMap;

use rand::RngExt;
use vltava_history::event::{At, FaultBegins, FaultRef};
use vltava_model::NodeId;

use crate::clock::{self, Millis};
use crate::faults::{
    self, DamageTracker, Fault, FaultContext, FaultKind, HEALING_KINDS, KINDS, MACHINE_KINDS, Operator, Tier,
    ZONE_KINDS,
};
use crate::host::HostId;
use crate::load::Load;
use crate::machine::Role;
use crate::programs;
use crate::random::{self, Random};
use crate::settings;
use crate::world::World;
use crate::zones::Zones;

#[derive(Clone, Copy, Debug)]
pub struct NemesisOptions {
    /// The longest time between the starts of two faults.
    pub interval_max: Millis,
    pub duration_max: Millis,
    /// The enabled kinds, as bits by their index in [`KINDS`].
    pub kinds: u32,
    pub bias: Bias,
    /// Whether half of the faults come from [`ZONE_KINDS`].
    pub has_zone_faults: bool,
    /// Whether two thirds of the faults come from [`HEALING_KINDS`].
    pub has_healing_faults: bool,
}

/// Which brokers most faults hit. The number selects a partition, modulo their count.
#[derive(Clone, Copy, Debug)]
pub enum Bias {
    Uniform,
    Leader(usize),
    Followers(usize),
    /// One fixed replica, leader or not, so that fault after fault hits the same broker.
    Replica(usize),
}

/// In one in this many seeds a broker may be lost for good. After that no other broker's disk can be damaged.
const BROKER_LOSS_ODDS: u32 = 8;

/// How often damaged disks are inspected.
const REPAIR_INTERVAL: Millis = 100;

impl NemesisOptions {
    /// Some seeds have few faults, so that each runs its full course before the next; some have many.
    pub fn draw(random: &mut Random) -> Self {
        let (interval, kinds) = match random.random_range(0..10) {
            0..3 => (3_000..=15_000, random.random::<u32>() & random.random::<u32>()),
            3..8 => (500..=10_000, random.random::<u32>() | random.random::<u32>()),
            _ => (200..=2_000, random.random::<u32>() | random.random::<u32>()),
        };
        let index = random.random_range(0..1_000);
        let biases =
            [Bias::Uniform, Bias::Uniform, Bias::Leader(index), Bias::Followers(index), Bias::Replica(index)];
        let allowed =
            if random.random_ratio(1, BROKER_LOSS_ODDS) { u32::MAX } else { !bit(faults::BROKER_LEAVES) };
        Self {
            interval_max: random.random_range(interval),
            duration_max: random.random_range(2_000..=20_000),
            kinds: kinds & allowed,
            bias: biases[random.random_range(0..biases.len())],
            has_zone_faults: false,
            has_healing_faults: false,
        }
    }

    /// For a short run: up to four kinds, and `favourite` as well in half of the seeds.
    pub fn draw_few(random: &mut Random, favourite: &str) -> Self {
        let mut kinds = if random.random_bool(0.5) { bit(favourite) } else { 0 };
        for _ in 0..random.random_range(1..=4) {
            kinds |= 1 << random.random_range(0..KINDS.len());
        }
        Self {
            interval_max: random.random_range(500..=3_000),
            duration_max: random.random_range(2_000..=8_000),
            kinds,
            ..Self::draw(random)
        }
    }

    /// Without the faults that the run's settings rule out.
    pub fn for_settings(self) -> Self {
        if !settings::is_varied() {
            self.without(&faults::ONLY_IF_VARIED)
        } else if settings::get().has_relaxed_topics {
            // Such a topic may lose acknowledged records to these.
            self.without(&faults::LOSE_UNSYNCED_DATA).without(&faults::LOSE_REPLICAS)
        } else {
            self
        }
    }

    /// Whether a broker may come back with an old state of its disk.
    pub fn rolls_back(&self) -> bool {
        self.kinds & bit(faults::ROLLED_BACK) != 0
    }

    /// Without the faults that partitions with so few replicas can't survive.
    pub fn tolerable_with(self, replicas_min: usize) -> Self {
        let excluded: &[&str] = match replicas_min {
            0 | 1 => &faults::NEED_OTHER_COPIES,
            // The remaining replica alone would accept no records.
            2 => &[faults::BROKER_LEAVES],
            _ => &[],
        };
        self.without(excluded)
    }

    fn without(self, excluded: &[&str]) -> Self {
        let excluded = excluded.iter().fold(0, |bits, name| bits | bit(name));
        Self { kinds: self.kinds & !excluded, ..self }
    }

    pub fn with_zones(self, zones: Zones) -> Self {
        // A partition that loses its only replica in a required rack would never accept records again.
        let excluded = if zones.has_min_racks() { bit(faults::BROKER_LEAVES) } else { 0 };
        Self { kinds: self.kinds & !excluded, has_zone_faults: true, ..self }
    }

    /// Faults last longer and are further apart, so that delays expire and repairs complete between some of them.
    pub fn without_operator(self) -> Self {
        Self {
            interval_max: (3 * self.interval_max).min(9_000),
            duration_max: 20_000,
            has_healing_faults: true,
            ..self.without(&faults::LOSE_REPLICAS).without(&faults::LOSE_METADATA)
        }
    }

    pub fn only_clocks(self) -> Self {
        Self { kinds: bit(faults::CLOCK_STEP), ..self }
    }
}

fn bit(name: &str) -> u32 {
    let index = KINDS.iter().position(|kind| kind.name == name).expect("all kinds are in it");
    1 << index
}

struct ActiveFault {
    until: Millis,
    number: FaultRef,
    fault: Box<dyn Fault>,
    is_exclusive: bool,
}

pub struct Nemesis {
    options: NemesisOptions,
    random: Random,
    next_fault_at: Millis,
    next_repair_at: Millis,
    active: Vec<ActiveFault>,
    damage: DamageTracker,
    operator: Operator,
    counts: BTreeMap<&'static str, u32>,
}

impl Nemesis {
    pub fn new(seed: u64, options: NemesisOptions) -> Self {
        let mut random = random::stream(seed, "nemesis");
        let next_fault_at = clock::now() + random.random_range(1..=options.interval_max);
        Self {
            options,
            random,
            next_fault_at,
            next_repair_at: 0,
            active: Vec::new(),
            damage: DamageTracker::default(),
            operator: Operator::default(),
            counts: BTreeMap::new(),
        }
    }

    /// How many faults of each kind were injected.
    pub fn counts(&self) -> &BTreeMap<&'static str, u32> {
        &self.counts
    }

    /// Starts the operator, which faults give tasks to.
    pub fn start_operator(&self, world: &mut World) {
        world.run_on(programs::OPERATOR, self.operator.program());
    }

    pub fn schedule_next_fault(&mut self) {
        self.next_fault_at = clock::now() + self.random.random_range(1..=self.options.interval_max);
    }

    /// Injects and heals the faults that are due.
    pub fn tick(&mut self, world: &mut World, load: &Load) {
        let now = clock::now();
        self.heal_due(world, load, now);
        self.repair_disks(world);
        let mut active = std::mem::take(&mut self.active);
        active.iter_mut().for_each(|it| it.fault.tick(&mut self.context(world, 0)));
        self.active = active;
        if now < self.next_fault_at || self.active.iter().any(|it| it.is_exclusive) {
            return;
        }
        self.schedule_next_fault();
        if self.options.has_healing_faults && self.active.is_empty() && self.random.random_ratio(1, 3) {
            let kind = &MACHINE_KINDS[self.random.random_range(0..MACHINE_KINDS.len())];
            return self.inject(kind, world, load);
        }
        let enabled = |(bit, kind)| (self.options.kinds >> bit & 1 == 1).then_some(kind);
        let kinds: Vec<&FaultKind> = if self.options.has_healing_faults && self.random.random_ratio(2, 3) {
            HEALING_KINDS.iter().collect()
        } else if self.options.has_zone_faults && self.random.random_bool(0.5) {
            ZONE_KINDS.iter().collect()
        } else {
            KINDS.iter().enumerate().filter_map(enabled).collect()
        };
        if kinds.is_empty() {
            return;
        }
        let kind = kinds[self.random.random_range(0..kinds.len())];
        self.inject(kind, world, load);
    }

    /// Tracks the recovery of lost or damaged disks, and replaces those that need it.
    pub fn repair_disks(&mut self, world: &mut World) {
        if clock::now() >= self.next_repair_at {
            self.next_repair_at = clock::now() + REPAIR_INTERVAL;
            self.operator.compare_configs(world.invariants.newest());
            faults::repair_disks(&mut self.context(world, 0));
        }
    }

    /// Heals all faults, and restarts what is down.
    pub fn heal_all(&mut self, world: &mut World, load: &Load) {
        self.heal_due(world, load, Millis::MAX);
        for machine in &mut world.machines {
            machine.set_wall_offset(0);
            machine.resume();
        }
    }

    /// Describes the damage that is not repaired yet.
    pub fn pending_repairs(&self, tier: Tier) -> Vec<String> {
        self.damage.pending_repairs(tier)
    }

    fn context<'a>(&'a mut self, world: &'a mut World, duration: Millis) -> FaultContext<'a> {
        let preferred = Vec::new();
        FaultContext {
            world,
            random: &mut self.random,
            damage: &mut self.damage,
            operator: &self.operator,
            duration,
            preferred,
        }
    }

    /// The machines that the next fault prefers.
    fn preferred_hosts(&self, world: &World) -> Vec<HostId> {
        let (Bias::Leader(index) | Bias::Followers(index) | Bias::Replica(index)) = self.options.bias else {
            return Vec::new();
        };
        let newest = world.invariants.newest();
        let partitions: Vec<_> = newest.partitions().collect();
        let Some((_, known)) = partitions.get(index % partitions.len().max(1)) else { return Vec::new() };
        let is_preferred = |node: u32| {
            let is_leader = known.leader == Some(NodeId::new(node));
            let Some(at) = known.replicas.iter().position(|replica| *replica == NodeId::new(node)) else {
                return false;
            };
            match self.options.bias {
                Bias::Uniform => false,
                Bias::Leader(_) => is_leader,
                Bias::Followers(_) => !is_leader,
                Bias::Replica(index) => at == index % known.replicas.len(),
            }
        };
        let preferred_hosts = world.machines.iter().filter(|machine| match machine.role {
            Role::Broker(node) => is_preferred(node),
            Role::Controller(_) | Role::Client => false,
        });
        preferred_hosts.map(|machine| machine.id).collect()
    }

    fn heal_due(&mut self, world: &mut World, load: &Load, now: Millis) {
        let due: Vec<_> = self.active.extract_if(.., |active| active.until <= now).collect();
        for ActiveFault { number, mut fault, .. } in due {
            fault.heal(&mut self.context(world, 0));
            load.run.recorder().fault_ends(number, history_time());
        }
    }

    fn draw_duration(&mut self) -> Millis {
        // Many short ones, some long ones.
        let max = if self.random.random_bool(0.7) {
            self.options.duration_max / 5
        } else {
            self.options.duration_max
        };
        self.random.random_range(1..=max.max(1))
    }

    fn inject(&mut self, kind: &FaultKind, world: &mut World, load: &Load) {
        let duration = kind.duration_min + self.draw_duration();
        let preferred = self.preferred_hosts(world);
        let mut fault = (kind.make)();
        let mut context = FaultContext { preferred, ..self.context(world, duration) };
        let Some(injection) = fault.inject(&mut context) else { return };
        *self.counts.entry(kind.name).or_default() += 1;
        let numbers: Vec<u64> = injection.hosts.iter().map(|host| host.0).chain([duration]).collect();
        let names: Vec<String> = injection.hosts.iter().map(ToString::to_string).collect();
        let detail = format!("{} for {duration} ms; {}", names.join(", "), injection.detail);
        crate::trace::note("fault", &numbers, format_args!("{} {detail}", kind.name));
        let begins = FaultBegins {
            fault: FaultRef::new(0),
            kind: kind.name.to_owned(),
            nodes: injection.hosts.iter().map(|host| NodeId::new(host.0 as u32)).collect(),
            detail,
            leads: Vec::new(),
            at: history_time(),
        };
        let number = load.run.recorder().fault_begins(begins);
        self.active.push(ActiveFault {
            until: clock::now() + duration,
            number,
            fault,
            is_exclusive: kind.is_exclusive,
        });
    }
}

fn history_time() -> At {
    At::nanos(clock::now() * 1_000_000)
}
