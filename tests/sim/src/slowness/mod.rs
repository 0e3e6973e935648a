//! Runs in which nothing fails, but one node or all are slow for a minute. The cluster must keep a controller, accept
//! writes, and change no more than [`stability`] allows.

mod clients;
mod stability;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::RngExt;
use vltava_model::NodeId;

use self::clients::Burst;
use self::stability::{SlowNodes, Stability, active_controller};
use crate::clock::{self, Millis};
use crate::disk::SyncLatency;
use crate::host::HostId;
use crate::invariants::{ClientWatermarks, Invariants};
use crate::machine::Role;
use crate::random::{self, Random};
use crate::run::Outcome;
use crate::world::World;
use crate::{programs, settings};

const FSYNC_DELAYS: RangeInclusive<Millis> = 50..=5_000;
const PAUSES: RangeInclusive<Millis> = 200..=3_000;
/// How long a node runs between two pauses.
const RUNNING_TIMES: RangeInclusive<Millis> = 500..=3_000;

const SLOW_TIME: Millis = 60_000;
/// How long the cluster may take to form, and to recover.
const TIMEOUT: Millis = 60_000;
const POLL_INTERVAL: Millis = 50;

/// A broker with fsyncs of at least this length must be left out if its peers are healthy.
const FAR_SLOWER: Millis = 300;

const LIGHT_LOAD: Burst = Burst { batches: 1, batch_bytes: 100, interval: Duration::from_millis(300) };
/// More than the smallest admission window of a broker. The interval only bounds the memory of the simulated disks.
const EXCESSIVE_LOAD: Burst = Burst { batches: 5, batch_bytes: 1_000_000, interval: Duration::from_secs(15) };

#[derive(Clone, Copy, Debug)]
enum Slowness {
    /// Every fsync takes this long, give or take a tenth.
    Fsyncs(Millis),
    Pauses {
        paused: Millis,
        running: Millis,
    },
}

struct SlowRun {
    world: World,
    random: Random,
    slowness: Slowness,
    acknowledged: Arc<AtomicU64>,
}

/// Can be called only once in a process.
pub fn run(seed: u64) -> Outcome {
    let mut random = random::stream(seed, "slowness");
    settings::set_for_slowness(random.random());
    let slowness = match random.random_ratio(2, 3) {
        true => Slowness::Fsyncs(draw_logarithmic(&mut random, FSYNC_DELAYS)),
        false => Slowness::Pauses {
            paused: random.random_range(PAUSES),
            running: random.random_range(RUNNING_TIMES),
        },
    };
    let load = if random.random_ratio(1, 3) { EXCESSIVE_LOAD } else { LIGHT_LOAD };
    let mut world = World::new(seed, programs::BROKERS, Invariants::new(ClientWatermarks::default()));
    let acknowledged = Arc::default();
    world.start_all();
    world.run_on(programs::ADMINISTRATOR, Box::pin(clients::run(load, Arc::clone(&acknowledged))));
    let mut run = SlowRun { world, random, slowness, acknowledged };
    let mut summary = format!("{slowness:?}, {load:?}");
    let problem = run
        .run_phases(&mut summary)
        .err()
        .map(|problem| format!("{summary}: {problem}\n{}", run.world.summary()));
    Outcome { problems: problem.into_iter().collect(), summary }
}

/// Each doubling is equally likely.
fn draw_logarithmic(random: &mut Random, range: RangeInclusive<Millis>) -> Millis {
    random.random_range((*range.start() as f64).ln()..(*range.end() as f64).ln()).exp() as Millis
}

impl SlowRun {
    fn run_phases(&mut self, summary: &mut String) -> Result<(), String> {
        self.await_health("form")?;
        let (term, controller) = active_controller(&self.world).expect("a healthy cluster has one");
        let brokers = programs::broker_nodes(programs::BROKERS);
        let slow_nodes = match self.random.random_range(0..4) {
            0 => SlowNodes::One(controller),
            1 => SlowNodes::One(NodeId::new(self.random.random_range(brokers.clone()))),
            _ => SlowNodes::All,
        };
        *summary += &format!(", {slow_nodes:?}");
        let hosts = self.hosts(slow_nodes);
        let mut stability = Stability::new(&self.world, slow_nodes, term);
        let before = self.acknowledged.load(Ordering::Relaxed);
        self.slow_down(&hosts, &mut stability)?;
        let acknowledged = self.acknowledged.load(Ordering::Relaxed) - before;
        *summary += &format!(": {acknowledged} batches acknowledged, {} ISRs left", stability.left.len());
        if acknowledged == 0 {
            return Err("no write was acknowledged".to_owned());
        }
        if let (Slowness::Fsyncs(FAR_SLOWER..), SlowNodes::One(node)) = (self.slowness, slow_nodes) {
            self.check_left_out(node)?;
        }
        for host in hosts {
            let latency = self.world.sync_latency;
            self.world.machine(host).disk.set_sync_latency(latency);
        }
        self.await_health("recover")
    }

    fn hosts(&self, slow_nodes: SlowNodes) -> Vec<HostId> {
        let is_slow = |role| match role {
            Role::Controller(node) | Role::Broker(node) => {
                [SlowNodes::All, SlowNodes::One(NodeId::new(node))].contains(&slow_nodes)
            }
            Role::Client => false,
        };
        self.world.machines.iter().filter(|machine| is_slow(machine.role)).map(|machine| machine.id).collect()
    }

    fn slow_down(&mut self, hosts: &[HostId], stability: &mut Stability) -> Result<(), String> {
        let end = clock::now() + SLOW_TIME;
        while clock::now() < end {
            let round = match self.slowness {
                Slowness::Fsyncs(delay) => {
                    let latency = SyncLatency {
                        slow_permille: 1000,
                        slow_min: delay - delay / 10,
                        slow_max: delay + delay / 10,
                    };
                    hosts.iter().for_each(|host| self.world.machine(*host).disk.set_sync_latency(latency));
                    SLOW_TIME
                }
                Slowness::Pauses { paused, running } => {
                    hosts.iter().for_each(|host| self.world.machine(*host).pause(paused));
                    paused + running
                }
            };
            let round_end = clock::now() + round;
            while clock::now() < round_end {
                self.step()?;
                stability.check(&self.world)?;
            }
        }
        Ok(())
    }

    fn check_left_out(&self, node: NodeId) -> Result<(), String> {
        let image = self.world.invariants.newest();
        let topic = image.topic_named(clients::TOPIC).expect("it was written to").id;
        match image.partitions().find(|(partition, it)| partition.topic == topic && it.isr.contains(&node)) {
            Some((partition, _)) => Err(format!("writes to {partition} still wait for the slow broker")),
            None => Ok(()),
        }
    }

    /// Waits until a further write is acknowledged, a controller is active and all replicas are in sync.
    fn await_health(&mut self, what: &str) -> Result<(), String> {
        let deadline = clock::now() + TIMEOUT;
        let before = self.acknowledged.load(Ordering::Relaxed);
        while clock::now() < deadline {
            self.step()?;
            if self.acknowledged.load(Ordering::Relaxed) > before
                && active_controller(&self.world).is_some()
                && self.world.invariants.newest().under_replicated_partitions().next().is_none()
            {
                return Ok(());
            }
        }
        Err(format!("the cluster did not {what}"))
    }

    fn step(&mut self) -> Result<(), String> {
        let poll_at = clock::now() + POLL_INTERVAL;
        while clock::now() < poll_at {
            self.world.step()?;
        }
        match self.world.exits.first() {
            Some(exit) => Err(format!("{} exited: {}", exit.host, exit.reason)),
            None => Ok(()),
        }
    }
}
