//! Runs that span years. Every few days, with the time between skipped, one thing happens to a machine and short-lived clients
//! write. Expired data must then be gone from every replica, nothing else may be, and the cluster must not grow with its age.
//!
//! The invariants of other runs are off: they keep the whole history in memory, and some have deadlines that a skip exceeds.

mod clients;
mod disks;
mod expiry;
mod footprint;

use std::sync::{Arc, Mutex};

use rand::RngExt;
use rand::seq::SliceRandom;
use vltava_broker_core::state::BrokerState;
use vltava_metadata::Image;
use vltava_model::NodeId;
use vltava_model::locking::MutexExt;
use vltava_storage::{CrashMode, MemoryStorage};

use self::clients::Visit;
use self::expiry::Expiry;
use self::footprint::Footprint;
use crate::clock::{self, Millis};
use crate::host::{self, HostId};
use crate::invariants::{ClientWatermarks, Invariants};
use crate::machine::{Role, Termination};
use crate::random::{self, Random, pick};
use crate::run::Outcome;
use crate::world::World;
use crate::{healing, programs, settings};

const HOUR: Millis = 3_600_000;
const DAY: Millis = 24 * HOUR;
const MONTH: Millis = 30 * DAY;

/// The time that is skipped between two visits. It is constant, so that footprints are comparable.
const SKIP: Millis = 5 * DAY;

const RUNNING_BROKERS: u32 = 4;

/// Brokers that replace lost ones. In the end, most of the registered brokers are lost.
const SPARE_BROKERS: u32 = 5;

/// The broker that is never restarted, so that its memory shows what history leaves behind.
const VETERAN: Role = Role::Broker(11);

/// How long the cluster may take to recover and to clean up after a skip.
const TIMEOUT: Millis = 180_000;

const POLL_INTERVAL: Millis = 500;

/// Long enough for a journal checkpoint and a round of compaction.
const MEASUREMENT_DELAY: Millis = 40_000;

#[derive(Clone, Copy, Debug)]
enum Event {
    Nothing,
    Crash,
    PowerCut,
    NewDisk,
    /// The broker is lost for good, and one with a new id takes its place.
    Loss,
    /// The broker is down during the next skip.
    Absence,
    Move,
}

const EVENTS: [Event; 8] = [
    Event::Nothing,
    Event::Crash,
    Event::PowerCut,
    Event::NewDisk,
    Event::NewDisk,
    Event::Loss,
    Event::Absence,
    Event::Move,
];

struct AgeingRun {
    world: World,
    random: Random,
    /// The brokers that are started and not lost.
    brokers: Vec<HostId>,
    spares: Vec<HostId>,
    expiry: Expiry,
    first_month: Footprint,
    last_month: Footprint,
}

/// Can be called only once in a process.
pub fn run(seed: u64, days: u64) -> Outcome {
    healing::enable(seed, true);
    settings::set_for_ageing();
    let mut world =
        World::new(seed, RUNNING_BROKERS + SPARE_BROKERS, Invariants::new(ClientWatermarks::default()));
    world.checks_invariants = false;
    let mut brokers: Vec<_> = world.machines.iter().filter(|it| it.is_broker()).map(|it| it.id).collect();
    let spares = brokers.split_off(RUNNING_BROKERS as usize);
    for machine in world.machines.iter_mut().filter(|it| it.is_controller() || brokers.contains(&it.id)) {
        machine.start();
    }
    let mut run = AgeingRun {
        world,
        random: random::stream(seed, "ageing"),
        brokers,
        spares,
        expiry: Expiry::default(),
        first_month: Footprint::default(),
        last_month: Footprint::default(),
    };
    let result = run
        .age(days * DAY)
        .and_then(|()| run.last_month.check_growth(&run.first_month, run.world.gone().len()));
    let problem =
        result.err().map(|problem| format!("day {}: {problem}\n{}", clock::now() / DAY, run.world.summary()));
    let summary = format!(
        "{} days; {} brokers lost; first month {:?}; last month {:?}",
        clock::now() / DAY,
        run.world.gone().len(),
        run.first_month,
        run.last_month
    );
    Outcome { problems: problem.into_iter().collect(), summary }
}

impl AgeingRun {
    fn age(&mut self, duration: Millis) -> Result<(), String> {
        for number in 0..=duration / SKIP {
            let event = if number == 0 { Event::Nothing } else { pick(&mut self.random, &EVENTS) };
            let victim = pick(&mut self.random, &self.brokers[1..]);
            tracing::info!(day = clock::now() / DAY, ?event, %victim, "visiting the cluster");
            self.await_recovery()?;
            self.begin(event, victim);
            self.await_recovery()?;
            self.visit(number, matches!(event, Event::Move))?;
            self.await_recovery()?;
            self.wait_for(|run| run.expiry.check_cleanup(&run.world, &run.running()?))?;
            self.measure(duration)?;
            if matches!(event, Event::Absence) {
                let role = self.world.machine(victim).role;
                let running = self.running()?;
                let absent = running.iter().find(|broker| role == Role::Broker(broker.node_id.get()));
                self.expiry.record_absence(absent.expect("every broker has recovered"));
                drop(running);
                self.world.terminate(
                    victim,
                    Termination::Kill,
                    Some(SKIP + self.random.random_range(0..20_000)),
                );
            }
            for machine in &self.world.machines {
                disks::write_back(machine.disk.contents());
            }
            clock::set(clock::now() + SKIP);
        }
        Ok(())
    }

    fn begin(&mut self, event: Event, victim: HostId) {
        let downtime = self.random.random_range(100..3_000);
        match event {
            Event::Nothing | Event::Absence | Event::Move => {}
            Event::Crash => self.world.terminate(victim, Termination::Kill, Some(downtime)),
            Event::PowerCut => {
                self.world.terminate(victim, Termination::PowerCut(CrashMode::Tear), Some(downtime))
            }
            Event::NewDisk => self.world.replace_disk(victim, MemoryStorage::new(), downtime),
            Event::Loss => {
                let Some(spare) = self.spares.pop() else { return };
                self.world.lose_for_good(victim);
                self.world.machine(spare).start();
                self.brokers.retain(|broker| *broker != victim);
                self.brokers.push(spare);
            }
        }
    }

    /// Runs the clients, and records what they wrote.
    fn visit(&mut self, number: u64, has_move: bool) -> Result<(), String> {
        let running = self.running()?;
        let mut nodes: Vec<NodeId> = running.iter().map(|broker| broker.node_id).collect();
        nodes.shuffle(&mut self.random);
        let visit = Visit { number, brokers: nodes, has_move };
        let began_at = clock::now();
        let outcome = Arc::new(Mutex::new(Err("the clients have not started".to_owned())));
        let clients = host::find(programs::ADMINISTRATOR).expect("the host exists");
        self.world.machine(clients).run(Box::pin(visit.run(outcome.clone())));
        self.wait_for(|_| outcome.locked().clone())?;
        self.world.terminate(clients, Termination::Kill, None);
        self.expiry.record_visit(number, began_at, &running);
        Ok(())
    }

    fn measure(&mut self, duration: Millis) -> Result<(), String> {
        let now = clock::now();
        let is_first_month = now < MONTH + HOUR;
        if !is_first_month && now + MONTH < duration {
            return Ok(());
        }
        self.wait_for(|_| if clock::now() < now + MEASUREMENT_DELAY { Err(String::new()) } else { Ok(()) })?;
        let footprint = Footprint::measure(&self.world, &self.brokers);
        tracing::info!(day = now / DAY, ?footprint, "measured the cluster");
        let month = if is_first_month { &mut self.first_month } else { &mut self.last_month };
        *month = month.max(footprint);
        Ok(())
    }

    fn running(&self) -> Result<Vec<Arc<BrokerState>>, String> {
        let machines = self.world.machines.iter().filter(|machine| self.brokers.contains(&machine.id));
        machines.map(|it| it.handles().broker.clone().ok_or_else(|| format!("{} is down", it.id))).collect()
    }

    /// Waits until every broker knows the time, lost ones are evacuated, and every replica is in sync.
    fn await_recovery(&mut self) -> Result<(), String> {
        self.wait_for(|run| {
            let running = run.running()?;
            running.iter().try_for_each(|broker| {
                broker.clock.certain_ms().map_err(|hold| format!("broker {}: {hold}", broker.node_id))?;
                check_replicas(&broker.image(), &running, &run.world.gone())
            })
        })
    }

    /// Steps the world until `check` passes. A deletion that came too early ends the run at once.
    fn wait_for(&mut self, check: impl Fn(&Self) -> Result<(), String>) -> Result<(), String> {
        let deadline = clock::now() + TIMEOUT;
        loop {
            let poll_at = clock::now() + POLL_INTERVAL;
            while clock::now() < poll_at {
                self.world.step()?;
            }
            if let Some(exit) = self.world.exits.first() {
                return Err(format!("{} exited: {}", exit.host, exit.reason));
            }
            let running = self.running().unwrap_or_default();
            self.expiry.record_leaders(&running);
            self.expiry.check_nothing_deleted_early(&running)?;
            drop(running);
            match check(self) {
                Err(_) if clock::now() < deadline => {}
                result => return result,
            }
        }
    }
}

fn check_replicas(image: &Image, running: &[Arc<BrokerState>], lost: &[NodeId]) -> Result<(), String> {
    for broker in running {
        let is_current =
            image.broker(broker.node_id).is_some_and(|it| it.incarnation == broker.registration.incarnation);
        if !is_current || !broker.is_active() {
            return Err(format!("broker {} is not active", broker.node_id));
        }
    }
    let is_evacuated = |node: &&NodeId| {
        image.healing().absences.iter().any(|it| it.node_id == node.get() && it.is_evacuated)
    };
    if let Some(node) = lost.iter().find(|node| !is_evacuated(node)) {
        return Err(format!("broker {node} is not evacuated"));
    }
    match image.partitions().find(|(_, it)| it.is_reassigning() || it.isr.len() < it.replicas.len()) {
        Some((partition, _)) => Err(format!("{partition} is not in sync")),
        None => Ok(()),
    }
}
