//! All machines and their shared time. Each step runs the machines that have work, in random order.

use std::sync::Arc;

use rand::RngExt;
use rand::seq::SliceRandom;
use vltava_model::NodeId;
use vltava_storage::{CrashMode, MemoryStorage};

use crate::clock::{self, Millis};
use crate::disk::{SimDisk, SyncLatency};
use crate::host::{self, HostId, Program};
use crate::invariants::{Invariants, Violation};
use crate::machine::{ExitCause, Machine, Role, Termination};
use crate::net;
use crate::programs;
use crate::random::{self, Random};
use crate::scheduler;
use crate::settings;
use crate::trace;
use crate::zones;

pub struct World {
    /// Indexed by host id minus one.
    pub machines: Vec<Machine>,
    random: Random,
    order: Vec<usize>,
    step: Millis,
    /// That of a disk without faults.
    pub sync_latency: SyncLatency,
    /// Processes that exited by themselves, other than cleanly after SIGTERM.
    pub exits: Vec<UnexpectedExit>,
    pub invariants: Invariants,
    pub checks_invariants: bool,
}

#[derive(Clone, Debug)]
pub struct UnexpectedExit {
    pub at: Millis,
    pub host: HostId,
    /// The process's own message.
    pub reason: String,
    /// The faults that explain it; without any, the run fails.
    pub causes: Vec<ExitCause>,
}

impl World {
    /// All machines are off. Can be called only once in a process.
    pub fn new(seed: u64, brokers: u32, invariants: Invariants) -> Self {
        let mut random = random::stream(seed, "world");
        let step = random.random_range(2..=10);
        scheduler::install(seed);
        net::create(
            seed,
            net::NetworkOptions { latency_min: step, latency_max: step + random.random_range(0..=10) },
        );
        net::install();
        let sync_latency = SyncLatency {
            slow_permille: random.random_range(0..300),
            slow_min: 1,
            slow_max: random.random_range(1..20),
        };
        let mut machines = Vec::new();
        let mut add = |name: String, role, rack| {
            let id = HostId(machines.len() as u64 + 1);
            machines.push(Machine::new(id, &name, role, rack, SimDisk::new(seed, id, sync_latency)));
        };
        for node in programs::controller_nodes().filter(|_| !settings::get().has_combined_nodes) {
            let role = Role::Controller(node);
            add(programs::controller_name(node), role, zones::node_rack(role));
        }
        for node in programs::broker_nodes(brokers) {
            let role = Role::Broker(node);
            add(programs::broker_name(node), role, zones::node_rack(role));
        }
        add("w1".into(), Role::Client, zones::worker_rack(1));
        add("w2".into(), Role::Client, zones::worker_rack(2));
        add(programs::ADMINISTRATOR.into(), Role::Client, None);
        add(programs::OPERATOR.into(), Role::Client, None);
        if settings::is_varied() {
            add(programs::END_CHECKER.into(), Role::Client, None);
        }
        if crate::healing::is_enabled() {
            add(programs::CLONE.into(), Role::Client, None);
        }
        zones::delay_links(&machines);
        Self {
            machines,
            random,
            order: Vec::new(),
            step,
            sync_latency,
            exits: Vec::new(),
            invariants,
            checks_invariants: true,
        }
    }

    pub fn machine(&mut self, id: HostId) -> &mut Machine {
        &mut self.machines[id.0 as usize - 1]
    }

    pub fn all_hosts(&self) -> Vec<HostId> {
        self.machines.iter().map(|machine| machine.id).collect()
    }

    /// The machines of controllers and brokers.
    pub fn cluster(&self) -> Vec<HostId> {
        let cluster = self.machines.iter().filter(|machine| machine.role != Role::Client);
        cluster.map(|machine| machine.id).collect()
    }

    /// How many processes exited by themselves on a machine.
    pub fn exit_count(&self, id: HostId) -> usize {
        self.exits.iter().filter(|exit| exit.host == id).count()
    }

    /// Runs a program on a client's machine.
    pub fn run_on(&mut self, name: &str, program: Program) {
        let id = host::find(name).expect("the machines are named when the world is created");
        self.machine(id).run(program);
    }

    /// Ends a process, and restarts it after `downtime`, if given.
    pub fn terminate(&mut self, id: HostId, termination: Termination, downtime: Option<Millis>) {
        let random = &mut self.random;
        self.machines[id.0 as usize - 1].terminate(random, termination, downtime);
    }

    /// Ends a process for good.
    pub fn lose_for_good(&mut self, id: HostId) {
        let random = &mut self.random;
        self.machines[id.0 as usize - 1].lose_for_good(random);
    }

    /// Brokers that are lost for good.
    pub fn gone(&self) -> Vec<NodeId> {
        let gone = self.machines.iter().filter(|machine| machine.is_gone());
        let nodes = gone.filter_map(|machine| match machine.role {
            Role::Broker(node) => Some(NodeId::new(node)),
            Role::Controller(_) | Role::Client => None,
        });
        nodes.collect()
    }

    /// Kills a process, replaces its machine's disk, and restarts it after `downtime`.
    pub fn replace_disk(&mut self, id: HostId, contents: MemoryStorage, downtime: Millis) {
        self.terminate(id, Termination::Kill, Some(downtime));
        let random = &mut self.random;
        let machine = &mut self.machines[id.0 as usize - 1];
        machine.replace_disk(random, contents);
        if let Role::Broker(node) = machine.role {
            self.invariants.forget_disk(NodeId::new(node));
        }
    }

    /// Boots the spare machine from a copy of this one's disk. The invariants see only its effects on the others.
    pub fn start_clone(&mut self, original: HostId) -> HostId {
        let id = host::find(programs::CLONE).expect("runs without an operator have that machine");
        let Machine { role, rack, ref disk, .. } = self.machines[original.0 as usize - 1];
        let contents = disk.snapshot(&mut self.random);
        let spare = &mut self.machines[id.0 as usize - 1];
        spare.replace_disk(&mut self.random, contents);
        spare.allow_exit(ExitCause::Duplicate);
        let as_original = Machine::new(id, programs::CLONE, role, rack, spare.disk.clone());
        spare.run(programs::daemon(&as_original, Arc::default(), Arc::default()));
        id
    }

    /// Starts all daemons.
    pub fn start_all(&mut self) {
        for machine in self.machines.iter_mut().filter(|machine| machine.role != Role::Client) {
            machine.start();
        }
    }

    /// Steps every machine that is not idle, and checks the invariants after each.
    pub fn step(&mut self) -> Result<(), Violation> {
        let until = clock::now() + self.step;
        self.order.clear();
        self.order.extend((0..self.machines.len()).filter(|index| !self.machines[*index].is_idle(until)));
        self.order.shuffle(&mut self.random);
        for &index in &self.order {
            let machine = &mut self.machines[index];
            let exit = machine.step(until);
            if self.checks_invariants {
                self.invariants.check(machine)?;
            }
            if let Some(reason) = exit {
                trace::note("death", &[machine.id.0], format_args!("{}: {reason}", machine.id));
                if let (programs::CONTROLLED_SHUTDOWN, Role::Broker(node)) = (reason.as_str(), machine.role) {
                    self.invariants.check_shutdown(NodeId::new(node))?;
                }
                let causes = machine.allowed_exits();
                let downtime = self.random.random_range(100..3000);
                let termination = match causes.contains(&ExitCause::DiskErrors) {
                    true => Termination::PowerCut(CrashMode::LoseUnsynced),
                    false => Termination::Kill,
                };
                machine.terminate(&mut self.random, termination, Some(downtime));
                let is_clean =
                    [programs::CLEAN_SHUTDOWN, programs::CONTROLLED_SHUTDOWN].contains(&reason.as_str());
                // Only the faults of runs without an operator bring former or reverted disks back.
                let has_retired = reason == programs::RETIRED && crate::healing::is_enabled();
                if !has_retired && (!is_clean || !causes.contains(&ExitCause::Sigterm)) {
                    self.exits.push(UnexpectedExit { at: until, host: machine.id, reason, causes });
                }
            }
        }
        clock::set(until);
        Ok(())
    }

    /// The state of nodes and partitions, for the report of a failure.
    pub fn summary(&self) -> String {
        let mut text = format!("{:>6} ms", clock::now());
        for machine in &self.machines {
            let handles = machine.handles();
            if let Some(controller) = &handles.controller {
                let metrics = controller.metrics();
                text += &format!(
                    " {}[term {} leader {:?} brokers {}/{}]",
                    machine.id,
                    metrics.term,
                    metrics.leader.map(|node| node.get()),
                    metrics.active_brokers,
                    metrics.brokers
                );
            }
            if let Some(broker) = &handles.broker {
                text += &format!(" {}[{} at {}]", machine.id, broker.is_active(), broker.image().offset());
            }
        }
        let images = self
            .machines
            .iter()
            .filter_map(|machine| Some(machine.handles().controller.as_ref()?.published().image()));
        let Some(image) = images.max_by_key(|image| image.offset()) else { return text };
        for (partition, known) in image.stored_partitions() {
            text += &format!("\n{partition}: {known:?}");
        }
        text
    }
}
