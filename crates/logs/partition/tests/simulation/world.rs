//! The simulated world: nodes, network, controller and clients on one queue of events, all drawn from one
//! seed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use vltava_model::{DirectoryId, ErrorCode, NodeId};
use vltava_partition::{
    AppendStatus, Durability, Event, IsrOutcome, PartitionSettings, ProposalId, ReplicaRole, RequestToken,
    Time,
};

use crate::controller::{AlterIsr, Controller};
use crate::disk::Record;
use crate::faults::Faults;
use crate::network::{Message, Network, StreamId};
use crate::node::Node;
use crate::oracle::{CheckResult, Oracle};

/// Microseconds of simulated time.
pub type Micros = u64;

pub const MS: Micros = 1_000;

/// The limit of events in one run: far above what the busiest seeds need.
const EVENTS_MAX: u64 = 1_000_000;

/// How long a proposal may wait for a controller; leaders rely on this limit.
pub const PROPOSAL_LIFETIME: Micros = 480 * MS;

/// Identifies a process: events for an earlier process of the same node are dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Process {
    pub node: NodeId,
    pub incarnation: u64,
}

/// A scheduled event of the simulation.
#[derive(Clone, Debug)]
pub enum SimEvent {
    /// A process starts.
    Start(NodeId),
    /// A process receives newer metadata.
    Metadata(Process),
    /// A process has caught up with the metadata.
    Unfence(Process),
    /// A node's session times out, whether or not it is running.
    Fence(NodeId),
    /// A sync is done.
    Synced { process: Process, ops: usize },
    /// A timer of the state machine fires.
    Tick(Process),
    /// A disk becomes full, or has free space again.
    DiskSpace { process: Process, append_status: AppendStatus },
    /// A process exits after its disk failed.
    End(Process),
    /// A message arrives.
    Message { stream: StreamId, message: Message },
    /// The follower's end of a stream notices that it is gone.
    StreamLost { process: Process, event: Event },
    /// The leader's end of a stream notices that it is gone.
    FollowerGone { process: Process, follower: NodeId, subscription: RequestToken },
    /// A proposal arrives at a controller, possibly a deposed one.
    AlterIsr { process: Process, proposal: ProposalId, request: AlterIsr, sent: Micros },
    /// The response to a proposal arrives.
    IsrAnswered { process: Process, proposal: ProposalId, outcome: IsrOutcome },
    /// A client sends something.
    Client,
    /// The leadership moves, if it can.
    Prefer(NodeId),
    /// A disk is slow.
    Slow(NodeId),
    /// No disk and no link is slow any more.
    EndSlowness,
    /// Something breaks.
    Fault,
}

/// The parameters that are drawn from the seed and fixed within a run.
#[derive(Clone, Debug)]
pub struct Setup {
    pub replicas: Vec<NodeId>,
    pub settings: PartitionSettings,
}

pub struct World {
    pub rng: StdRng,
    pub now: Micros,
    pub setup: Setup,
    pub nodes: BTreeMap<NodeId, Node>,
    pub controller: Controller,
    pub network: Network,
    pub oracle: Oracle,
    pub faults: Faults,
    pub are_clients_sending: bool,
    pub numbers: u64,
    /// A digest of all events.
    pub trace: u64,
    pub event_count: u64,
    /// Whether all events are printed.
    pub is_tracing: bool,
    queue: BinaryHeap<Reverse<(Micros, u64)>>,
    scheduled: BTreeMap<u64, SimEvent>,
}

impl World {
    pub fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let count = if rng.random_bool(0.7) { 3 } else { rng.random_range(2..=5) };
        let replicas: Vec<_> = (1..=count).map(NodeId::new).collect();
        let min_insync = if rng.random_bool(0.7) { 2 } else { rng.random_range(1..=3) };
        let durability = if rng.random_bool(0.75) { Durability::Synced } else { Durability::Relaxed };
        let stall_time_max = *[60, 150, 300].choose(&mut rng).expect("the list is not empty");
        let settings = PartitionSettings {
            stall_time_max: Duration::from_millis(stall_time_max),
            proposal_timeout: Duration::from_millis(500),
            max_waiting_acks: if rng.random_bool(0.1) { 3 } else { 1_000 },
            ..PartitionSettings::new(min_insync, Duration::from_millis(300), durability)
        };
        let mut world = Self {
            now: 0,
            nodes: replicas.iter().map(|node| (*node, Node::new(*node))).collect(),
            controller: Controller::new(&replicas, min_insync as usize),
            network: Network::default(),
            oracle: Oracle::default(),
            faults: Faults::draw(&mut rng),
            setup: Setup { replicas: replicas.clone(), settings },
            rng,
            are_clients_sending: true,
            numbers: 0,
            trace: 0,
            event_count: 0,
            is_tracing: std::env::var_os("VLTAVA_SIM_TRACE").is_some(),
            queue: BinaryHeap::new(),
            scheduled: BTreeMap::new(),
        };
        for node in replicas {
            world.later(5 * MS, SimEvent::Start(node));
        }
        world.later(50 * MS, SimEvent::Client);
        world.later(100 * MS, SimEvent::Fault);
        world
    }

    pub fn time(&self) -> Time {
        Time::new(Duration::from_micros(self.now))
    }

    /// A unique number.
    pub fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub fn directory(&mut self) -> DirectoryId {
        DirectoryId::new(self.number().into())
    }

    /// A random delay up to `max`, biased towards short ones.
    pub fn delay(&mut self, max: Micros) -> Micros {
        let max = self.rng.random_range(1..=max);
        self.rng.random_range(0..=max)
    }

    /// Schedules an event at a random time within `within`.
    pub fn later(&mut self, within: Micros, sim_event: SimEvent) {
        let at = self.now + self.delay(within);
        self.at(at, sim_event);
    }

    /// Schedules an event at a fixed time.
    pub fn at(&mut self, at: Micros, sim_event: SimEvent) {
        let number = self.number();
        self.queue.push(Reverse((at.max(self.now), number)));
        self.scheduled.insert(number, sim_event);
    }

    /// Runs all events before `end`.
    pub fn run(&mut self, end: Micros) -> CheckResult {
        while let Some(Reverse((at, number))) = self.queue.peek().copied() {
            if at >= end {
                break;
            }
            self.queue.pop();
            self.now = at;
            self.event_count += 1;
            if self.event_count > EVENTS_MAX {
                return Err(format!("{EVENTS_MAX} events without an end: a livelock"));
            }
            let sim_event = self.scheduled.remove(&number).expect("every queue entry has its event");
            self.digest(&sim_event);
            self.handle(sim_event)?;
        }
        self.now = self.now.max(end);
        Ok(())
    }

    fn digest(&mut self, sim_event: &SimEvent) {
        if self.is_tracing {
            eprintln!("{:>9} {sim_event:?}", self.now);
        }
        let word = self.now ^ (std::mem::size_of_val(sim_event) as u64) ^ self.numbers.rotate_left(32);
        self.trace = (self.trace ^ word).wrapping_mul(0x0100_0000_01b3);
    }

    /// Whether a process is still the one that runs on its node.
    pub fn is_alive(&self, process: Process) -> bool {
        self.nodes[&process.node].process() == Some(process)
    }

    fn handle(&mut self, sim_event: SimEvent) -> CheckResult {
        match sim_event {
            SimEvent::Start(node) => self.start(node),
            SimEvent::Fault => self.fault(),
            SimEvent::Client => self.client(),
            SimEvent::Fence(node) => {
                if self.controller.fence(node) {
                    self.metadata_changed()?;
                    // A running process asks to be unfenced.
                    if let Some(process) = self.nodes[&node].process() {
                        self.later(200 * MS, SimEvent::Unfence(process));
                    }
                }
                Ok(())
            }
            SimEvent::Prefer(node) => {
                self.controller.prefer(node);
                self.metadata_changed()
            }
            SimEvent::Slow(node) => {
                self.faults.slow_disk = self.faults.is_enabled.then_some(node);
                Ok(())
            }
            SimEvent::EndSlowness => {
                self.faults.slow_disk = None;
                self.network.slow.clear();
                Ok(())
            }
            SimEvent::Message { stream, message } => self.message(stream, message),
            SimEvent::AlterIsr { process, proposal, request, sent } => {
                self.alter_isr(process, proposal, request, sent)
            }
            SimEvent::Metadata(process)
            | SimEvent::Unfence(process)
            | SimEvent::Synced { process, .. }
            | SimEvent::Tick(process)
            | SimEvent::DiskSpace { process, .. }
            | SimEvent::End(process)
            | SimEvent::StreamLost { process, .. }
            | SimEvent::FollowerGone { process, .. }
            | SimEvent::IsrAnswered { process, .. }
                if !self.is_alive(process) =>
            {
                Ok(())
            }
            SimEvent::End(process) => {
                self.end(process);
                Ok(())
            }
            SimEvent::DiskSpace { process, append_status } => {
                self.nodes.get_mut(&process.node).expect("all nodes are known").append_status = append_status;
                self.step(process.node, Event::AppendStatusChanged(append_status), Vec::new())
            }
            SimEvent::Metadata(process) => self.metadata(process),
            SimEvent::Unfence(process) => self.unfence(process),
            SimEvent::Synced { process, ops } => self.synced(process, ops),
            SimEvent::Tick(process) => {
                self.nodes.get_mut(&process.node).expect("all nodes are known").tick_at = None;
                self.step(process.node, Event::Tick, Vec::new())
            }
            SimEvent::StreamLost { process, event } => self.step(process.node, event, Vec::new()),
            SimEvent::FollowerGone { process, follower, subscription } => {
                self.nodes
                    .get_mut(&process.node)
                    .expect("all nodes are known")
                    .subscribers
                    .remove(&subscription);
                self.step(process.node, Event::FollowerGone { follower, subscription }, Vec::new())
            }
            SimEvent::IsrAnswered { process, proposal, outcome } => {
                self.step(process.node, Event::IsrResponse { proposal, outcome }, Vec::new())
            }
        }
    }

    fn alter_isr(
        &mut self,
        from: Process,
        proposal: ProposalId,
        request: AlterIsr,
        sent: Micros,
    ) -> CheckResult {
        let stale = self.faults.is_enabled && self.rng.random_bool(self.faults.stale_controller);
        let outcome = if stale {
            let version = self.controller.version();
            let known = self.rng.random_range(version.saturating_sub(3)..=version);
            self.controller.alter_isr_stale(&request, known)
        } else {
            self.controller.alter_isr(&request)
        };
        self.metadata_changed()?;
        let is_unknown = outcome == IsrOutcome::Failed(ErrorCode::NotController);
        let response = SimEvent::IsrAnswered { process: from, proposal, outcome };
        let lost = self.faults.is_enabled && self.rng.random_bool(self.faults.loss);
        if self.faults.is_enabled && (lost || is_unknown) && self.rng.random_bool(0.5) {
            // The request is still queued elsewhere and is executed again; never after a definite rejection.
            let at = self.now + self.delay((sent + PROPOSAL_LIFETIME).saturating_sub(self.now).max(1));
            self.at(at, SimEvent::AlterIsr { process: from, proposal, request, sent });
        }
        if lost {
            return Ok(());
        }
        if self.faults.is_enabled && self.rng.random_bool(self.faults.duplication) {
            self.later(400 * MS, response.clone());
        }
        self.later(60 * MS, response);
        Ok(())
    }

    /// Call after each change of the metadata: notifies all processes, with random delays, and checks the new
    /// ISR.
    pub fn metadata_changed(&mut self) -> CheckResult {
        if self.is_tracing {
            eprintln!("          metadata {}: {:?}", self.controller.version(), self.controller.now());
        }
        let processes: Vec<_> = self.nodes.values().filter_map(Node::process).collect();
        for process in processes {
            let slow = self.faults.is_enabled && self.rng.random_bool(0.1);
            self.later(if slow { 800 * MS } else { 20 * MS }, SimEvent::Metadata(process));
        }
        self.check_members()
    }

    /// Every electable replica has all committed records.
    pub fn check_members(&self) -> CheckResult {
        let meta = self.controller.now();
        let disks = self.nodes.iter().map(|(node, known)| (*node, &known.disk)).collect();
        let members: Vec<_> = meta.state.isr.iter().chain(&meta.state.elr).copied().collect();
        self.oracle.members(&members, self.setup.settings.durability, &disks)
    }

    /// The leader counts no record for an ISR member that the member lacks.
    pub fn check_counted(&self, id: NodeId) -> CheckResult {
        let state = &self.controller.now().state;
        let leader = &self.nodes[&id];
        let Some(machine) = &leader.machine else { return Ok(()) };
        let is_newest =
            matches!(machine.role(), ReplicaRole::Leading { epoch, .. } if epoch == state.leader_epoch);
        if !is_newest {
            return Ok(());
        }
        let known = machine.followers().into_iter().filter(|known| state.isr.contains(&known.node));
        // The leader cannot know of a lost disk yet.
        for known in known.filter(|known| !self.oracle.wiped.contains(&known.node)) {
            let disk = &self.nodes[&known.node].disk;
            let (counted, log) = match self.setup.settings.durability {
                Durability::Synced => (known.durable_end, &disk.stable),
                Durability::Relaxed => (known.log_end, &disk.written),
            };
            if let Some(counted) = counted {
                self.oracle.counted(known.node, counted, &leader.disk.written, log)?;
            }
        }
        Ok(())
    }

    /// The records that a leader's message carries.
    pub fn records(&self, node: NodeId, from: vltava_model::Offset, to: vltava_model::Offset) -> Vec<Record> {
        self.nodes[&node].disk.written.range(from, to)
    }
}
