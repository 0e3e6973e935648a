//! Clients' requests, faults, and the final healing.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use vltava_model::{NodeId, Offset};
use vltava_partition::{Acks, AppendStatus, AwaitCommitted, Event, Produce, ReplicaRole, RequestToken};

use crate::disk::{Crash, Disk};
use crate::node::Request;
use crate::oracle::CheckResult;
use crate::world::{MS, Micros, Process, SimEvent, World};

/// The fault rates and the active faults of a run.
#[derive(Debug)]
pub struct Faults {
    pub is_enabled: bool,
    /// The typical time between faults.
    every: Micros,
    /// The typical time between client requests.
    clients_every: Micros,
    pub loss: f64,
    pub duplication: f64,
    /// The probability that a queued message of a broken stream still arrives.
    pub lateness: f64,
    /// The probability that a deposed controller responds.
    pub stale_controller: f64,
    /// The probability that a proposal is rejected and yet executed later.
    pub late_execution: f64,
    /// Nodes whose requests do not reach the controller.
    pub cut_off: Vec<NodeId>,
    pub slow_disk: Option<NodeId>,
}

impl Faults {
    pub fn draw(rng: &mut StdRng) -> Self {
        Self {
            is_enabled: true,
            every: *[30 * MS, 100 * MS, 300 * MS].choose(rng).expect("the list is not empty"),
            clients_every: *[4 * MS, 15 * MS, 50 * MS].choose(rng).expect("the list is not empty"),
            loss: *[0.0, 0.05, 0.3].choose(rng).expect("the list is not empty"),
            duplication: *[0.0, 0.02, 0.1].choose(rng).expect("the list is not empty"),
            lateness: *[0.0, 0.2, 0.9].choose(rng).expect("the list is not empty"),
            stale_controller: *[0.0, 0.05, 0.4].choose(rng).expect("the list is not empty"),
            late_execution: *[0.0, 0.0, 0.2].choose(rng).expect("the list is not empty"),
            cut_off: Vec::new(),
            slow_disk: None,
        }
    }
}

impl World {
    fn any_node(&mut self) -> NodeId {
        *self.setup.replicas.choose(&mut self.rng).expect("there are nodes")
    }

    /// Injects a fault, and schedules the next one.
    pub fn fault(&mut self) -> CheckResult {
        if !self.faults.is_enabled {
            return Ok(());
        }
        let every = self.faults.every;
        self.later(2 * every, SimEvent::Fault);
        let node = self.any_node();
        let leader = self.controller.now().state.leader;
        match self.rng.random_range(0..100) {
            0..25 => self.crash_and_restart(node),
            25..33 => self.wipe(node),
            33..40 => {
                // All at once.
                for node in self.setup.replicas.clone() {
                    self.crash_and_restart(node);
                }
            }
            40..50 => {
                let streams = self.open_streams();
                if let Some(stream) = streams.choose(&mut self.rng).copied() {
                    self.cut(stream, true);
                }
            }
            50..60 => self.block(node),
            60..66 => self.network.blocked.clear(),
            66..74 => self.later(1, SimEvent::Fence(node)),
            74..80 => {
                self.controller.prefer(node);
                self.metadata_changed()?;
                // Move it back, so that the same leader receives messages of an earlier epoch.
                if let Some(before) = leader.filter(|_| self.rng.random_bool(0.5)) {
                    self.later(100 * MS, SimEvent::Prefer(before));
                }
            }
            80..84 => self.bounce_leadership(node),
            84..88 => self.faults.slow_disk = self.rng.random_bool(0.5).then_some(node),
            88..92 => {
                self.faults.cut_off.clear();
                if self.rng.random_bool(0.6) {
                    self.faults.cut_off.push(node);
                }
            }
            92..94 => {
                self.fail_disk(node)?;
            }
            94..97 => self.fill_disk(node),
            _ => return self.delete_records(node),
        }
        Ok(())
    }

    fn crash_and_restart(&mut self, node: NodeId) {
        let how = if self.rng.random_bool(0.6) && self.loses_nothing_in_a_power_cut() {
            Crash::PowerCut
        } else {
            Crash::Kill
        };
        self.crash(node, how);
        let downtime = *[10 * MS, 200 * MS, 1_500 * MS].choose(&mut self.rng).expect("the list is not empty");
        self.later(downtime, SimEvent::Start(node));
    }

    /// Fails a write or sync; the process runs on for a while and must not use the disk any more.
    fn fail_disk(&mut self, node: NodeId) -> CheckResult {
        let Some(process) = self.nodes[&node].process() else { return Ok(()) };
        self.nodes.get_mut(&node).expect("all nodes are known").disk_failed = true;
        self.step(node, Event::StorageFailed, Vec::new())?;
        self.later(50 * MS, SimEvent::Fence(node));
        self.later(400 * MS, SimEvent::End(process));
        Ok(())
    }

    /// Fills a disk for a while.
    fn fill_disk(&mut self, node: NodeId) {
        let Some(process) = self.nodes[&node].process() else { return };
        self.later(1, SimEvent::DiskSpace { process, append_status: AppendStatus::Blocked });
        let full = *[20 * MS, 300 * MS, 1_000 * MS].choose(&mut self.rng).expect("the list is not empty");
        self.at(self.now + full, SimEvent::DiskSpace { process, append_status: AppendStatus::Writable });
    }

    /// Ends a process that cannot go on, and schedules its restart.
    pub fn end(&mut self, process: Process) {
        self.crash(process.node, Crash::Kill);
        self.later(200 * MS, SimEvent::Start(process.node));
    }

    fn loses_nothing_in_a_power_cut(&self) -> bool {
        self.setup.settings.durability == vltava_partition::Durability::Synced
    }

    /// Wipes a disk if the guarantees cover that: another replica is in sync, and no other disk was just
    /// lost.
    fn wipe(&mut self, id: NodeId) {
        let meta = self.controller.now();
        let matters = meta.state.isr.contains(&id) || meta.state.elr.contains(&id);
        let is_only = !meta.state.isr.iter().any(|node| *node != id);
        let enough = !is_only && self.oracle.wiped.is_empty() && self.setup.settings.min_insync >= 2;
        let may_be_counted = self.nodes.values().filter_map(|node| node.machine.as_ref()).any(|machine| {
            matches!(machine.role(), ReplicaRole::Leading { .. }) && machine.may_be_in_sync(id)
        });
        if (matters || may_be_counted) && !enough {
            return;
        }
        self.crash(id, Crash::Kill);
        let directory = self.directory();
        let node = self.nodes.get_mut(&id).expect("all nodes are known");
        if node.machine.is_some() {
            return;
        }
        let lost = std::mem::replace(&mut node.disk, Disk::new(directory));
        self.oracle.wiped_logs.push(lost.stable);
        self.oracle.wiped.insert(id);
        self.later(100 * MS, SimEvent::Start(id));
    }

    fn block(&mut self, node: NodeId) {
        let other = self.any_node();
        self.network.blocked.push((node, other));
        if self.rng.random_bool(0.5) {
            self.network.blocked.push((other, node));
        }
    }

    /// Moves the leadership to a replica that lags behind a third one, and back. The third replica truncates
    /// in between; its reports from before the truncation arrive only afterwards, while its disk is slow to
    /// copy the records again.
    fn bounce_leadership(&mut self, next: NodeId) {
        let Some(leader) = self.controller.now().state.leader else { return };
        let moved_at = self.now + self.rng.random_range(10 * MS..200 * MS);
        let returned_at = moved_at + self.rng.random_range(30 * MS..200 * MS);
        let max_delay = self.rng.random_range(50 * MS..400 * MS);
        self.network.slow.insert((leader, next), max_delay);
        let others: Vec<_> =
            self.setup.replicas.iter().copied().filter(|node| ![leader, next].contains(node)).collect();
        if let Some(other) = others.choose(&mut self.rng).copied() {
            let until = returned_at + self.rng.random_range(20 * MS..200 * MS);
            self.hold(other, leader, until);
            if self.rng.random_bool(0.7) {
                self.at(returned_at, SimEvent::Slow(other));
            }
        }
        self.at(moved_at, SimEvent::Prefer(next));
        self.at(returned_at, SimEvent::Prefer(leader));
        self.at(returned_at + 300 * MS, SimEvent::EndSlowness);
    }

    fn delete_records(&mut self, node: NodeId) -> CheckResult {
        let token = self.request(node, Vec::new(), Acks::None);
        let Some(token) = token else { return Ok(()) };
        let offsets = self.nodes[&node].machine.as_ref().expect("the node is running").offsets();
        let from = offsets.log_start.get();
        let mut to = offsets.high_watermark.get();
        // Include uncommitted records, which must be rejected.
        if self.rng.random_bool(0.2) {
            to = offsets.log_end.get();
        }
        let before = if self.rng.random_bool(0.1) {
            None
        } else {
            Some(Offset::new(self.rng.random_range(from..=to)))
        };
        self.step(node, Event::DeleteRecords { token, before }, Vec::new())
    }

    fn request(&mut self, node: NodeId, values: Vec<u64>, acks: Acks) -> Option<RequestToken> {
        self.nodes[&node].machine.as_ref()?;
        let token = RequestToken::new(self.number());
        let deadline = self.now + self.rng.random_range(50 * MS..2_000 * MS);
        let request = Request { values, acks, deadline };
        self.nodes.get_mut(&node).expect("all nodes are known").requests.insert(token, request);
        Some(token)
    }

    /// Sends a new batch or a duplicate, usually to the leader.
    pub fn client(&mut self) -> CheckResult {
        if !self.are_clients_sending {
            return Ok(());
        }
        let every = self.faults.clients_every;
        self.later(2 * every, SimEvent::Client);
        let any = self.any_node();
        let leader = self.controller.now().state.leader.filter(|_| self.rng.random_bool(0.9)).unwrap_or(any);
        if self.rng.random_bool(0.1) {
            return self.send_duplicate(leader);
        }
        let values = (0..self.rng.random_range(1..=3)).map(|_| self.number()).collect();
        let acks = match self.rng.random_range(0..10) {
            0 => Acks::None,
            1 | 2 => Acks::Leader,
            _ => Acks::All,
        };
        self.produce(leader, values, acks).map(|_| ())
    }

    pub fn produce(
        &mut self,
        node: NodeId,
        values: Vec<u64>,
        acks: Acks,
    ) -> Result<Option<RequestToken>, String> {
        let records = values.len() as u32;
        if self.nodes[&node].append_status == AppendStatus::Blocked {
            // Rejected before it reaches the state machine.
            return Ok(None);
        }
        let Some(token) = self.request(node, values, acks) else { return Ok(None) };
        let deadline = self.nodes[&node].requests[&token].deadline;
        let deadline = vltava_partition::Time::new(std::time::Duration::from_micros(deadline));
        let expected_leader_epoch =
            self.rng.random_bool(0.2).then(|| self.controller.now().state.leader_epoch);
        let produce = Produce { token, records, acks, deadline, expected_leader_epoch };
        self.step(node, Event::Produce(produce), Vec::new())?;
        Ok(Some(token))
    }

    fn send_duplicate(&mut self, node: NodeId) -> CheckResult {
        let Some(machine) = &self.nodes[&node].machine else { return Ok(()) };
        let offsets = machine.offsets();
        let is_leader = matches!(machine.role(), ReplicaRole::Leading { .. });
        if !is_leader || offsets.log_start == offsets.log_end {
            return Ok(());
        }
        let at = Offset::new(self.rng.random_range(offsets.log_start.get()..offsets.log_end.get()));
        let value = self.nodes[&node].disk.written.get(at).expect("in the log").value;
        let Some(token) = self.request(node, vec![value], Acks::All) else { return Ok(()) };
        let deadline = self.nodes[&node].requests[&token].deadline;
        let deadline = vltava_partition::Time::new(std::time::Duration::from_micros(deadline));
        let duplicate =
            AwaitCommitted { token, base_offset: at, end_offset: at.next(), acks: Acks::All, deadline };
        self.step(node, Event::AwaitCommitted(duplicate), Vec::new())
    }

    /// Stops injecting faults and repairs the active ones.
    pub fn heal(&mut self) {
        self.faults.is_enabled = false;
        self.faults.slow_disk = None;
        self.faults.cut_off.clear();
        self.network.blocked.clear();
        self.network.slow.clear();
        for node in self.setup.replicas.clone() {
            self.later(100 * MS, SimEvent::Start(node));
            self.later(500 * MS, SimEvent::Start(node));
        }
        for process in self.nodes.values().filter_map(|node| node.process()).collect::<Vec<_>>() {
            self.later(300 * MS, SimEvent::Unfence(process));
            self.later(100 * MS, SimEvent::DiskSpace { process, append_status: AppendStatus::Writable });
        }
    }
}
