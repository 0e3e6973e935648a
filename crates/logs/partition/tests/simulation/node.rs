//! One node: a disk and, while it runs, a state machine whose effects are carried out here.

use std::collections::BTreeMap;

use rand::RngExt;
use vltava_model::{BrokerEpoch, DirectoryId, ErrorCode, LeaderEpoch, NodeId, Offset};
use vltava_partition::{
    AckOffsets, Acks, AppendStatus, Durability, Effect, Event, FollowerSubscribe, FollowerSuspended,
    IsrOutcome, LeaderData, LocalLog, LogPosition, Partition, ProposalId, ReplicaIdentity, ReplicaRole,
    RequestToken, StreamNumber, SubscribeReply,
};

use crate::controller::AlterIsr;
use crate::disk::{Crash, Disk, Op, Record};
use crate::network::{Message, StreamId};
use crate::oracle::CheckResult;
use crate::world::{MS, Micros, PROPOSAL_LIFETIME, Process, SimEvent, World};

/// A client's pending request.
#[derive(Clone, Debug)]
pub struct Request {
    pub values: Vec<u64>,
    pub acks: Acks,
    /// When it times out.
    pub deadline: Micros,
}

/// The leader's send position for one follower.
#[derive(Clone, Copy, Debug)]
pub struct Subscriber {
    pub stream: StreamId,
    pub next: Offset,
}

pub struct Node {
    pub id: NodeId,
    pub disk: Disk,
    incarnation: u64,
    pub machine: Option<Partition>,
    broker_epoch: BrokerEpoch,
    /// The metadata version that it has; it acts on none before the one with its own registration.
    metadata: usize,
    caught_up_at: usize,
    pub tick_at: Option<Micros>,
    is_syncing: bool,
    sync_up_to: Option<LogPosition>,
    pub stream: Option<StreamId>,
    pub pending_subscribes: BTreeMap<RequestToken, StreamId>,
    pub subscribers: BTreeMap<RequestToken, Subscriber>,
    pub requests: BTreeMap<RequestToken, Request>,
    /// A write or sync of this process failed: later writes do not count.
    pub disk_failed: bool,
    /// Whether its disk has free space.
    pub append_status: AppendStatus,
}

impl Node {
    pub fn new(id: NodeId) -> Self {
        Self {
            id,
            disk: Disk::new(DirectoryId::new(u128::from(id.get()) << 64)),
            incarnation: 0,
            machine: None,
            broker_epoch: BrokerEpoch::ZERO,
            metadata: 0,
            caught_up_at: 0,
            tick_at: None,
            is_syncing: false,
            sync_up_to: None,
            stream: None,
            pending_subscribes: BTreeMap::new(),
            subscribers: BTreeMap::new(),
            requests: BTreeMap::new(),
            disk_failed: false,
            append_status: AppendStatus::Writable,
        }
    }

    pub fn process(&self) -> Option<Process> {
        self.machine.as_ref().map(|_| Process { node: self.id, incarnation: self.incarnation })
    }

    fn clear(&mut self) {
        self.machine = None;
        self.incarnation += 1;
        self.tick_at = None;
        (self.is_syncing, self.sync_up_to) = (false, None);
        self.stream = None;
        self.pending_subscribes.clear();
        self.subscribers.clear();
        self.requests.clear();
        self.disk_failed = false;
        self.append_status = AppendStatus::Writable;
    }
}

impl World {
    fn node(&mut self, node: NodeId) -> &mut Node {
        self.nodes.get_mut(&node).expect("all nodes are known")
    }

    /// Starts a process, which registers and opens its log.
    pub fn start(&mut self, id: NodeId) -> CheckResult {
        if self.nodes[&id].machine.is_some() {
            return Ok(());
        }
        let directory = self.nodes[&id].disk.directory;
        let broker_epoch = self.controller.register(id, directory);
        self.oracle.wiped.remove(&id);
        let caught_up_at = self.controller.version();
        let settings = self.setup.settings.clone();
        let node = self.node(id);
        let log = LocalLog {
            log_start: node.disk.written.start(),
            log_end: node.disk.written.end(),
            durable_end: node.disk.stable.end(),
            high_watermark: node.disk.written.start(),
            epochs: node.disk.written.epochs().clone(),
        };
        let identity = ReplicaIdentity { node: id, broker_epoch, directory };
        let machine = node.machine.insert(Partition::new(identity, log, settings));
        if let Some(stored) = node.disk.checkpoint {
            machine.restore_watermark(stored);
        }
        (node.broker_epoch, node.caught_up_at) = (broker_epoch, caught_up_at);
        let process = node.process().expect("the node is running");
        self.later(50 * MS, SimEvent::Unfence(process));
        self.metadata_changed()
    }

    pub fn crash(&mut self, id: NodeId, how: Crash) {
        let now = self.now;
        let is_power_cut = how == Crash::PowerCut;
        let rng = &mut self.rng;
        let node = self.nodes.get_mut(&id).expect("all nodes are known");
        if node.machine.is_none() {
            return;
        }
        node.disk.crash(how, rng);
        node.clear();
        let streams = self.open_streams();
        for stream in streams {
            let (follower, leader) = self.stream_ends(stream);
            if follower == id || leader == id {
                self.cut(stream, leader == id);
            }
        }
        let session = if is_power_cut { 300 * MS } else { 50 * MS };
        self.at(now + session, SimEvent::Fence(id));
    }

    /// Delivers newer metadata to a process, not always the newest.
    pub fn metadata(&mut self, process: Process) -> CheckResult {
        let newest = self.controller.version();
        let node = &self.nodes[&process.node];
        let next = (node.metadata + 1).max(node.caught_up_at);
        if next > newest {
            return Ok(());
        }
        let version = if self.rng.random_bool(0.7) { newest } else { self.rng.random_range(next..=newest) };
        self.node(process.node).metadata = version;
        if version < newest {
            self.later(10 * MS, SimEvent::Metadata(process));
        }
        let assignment = self.controller.at(version).assignment();
        self.step(process.node, Event::Assigned(assignment), Vec::new())
    }

    pub fn unfence(&mut self, process: Process) -> CheckResult {
        let node = &self.nodes[&process.node];
        let caught_up_at = node.caught_up_at;
        if node.metadata < caught_up_at {
            self.later(50 * MS, SimEvent::Metadata(process));
            self.later(100 * MS, SimEvent::Unfence(process));
            return Ok(());
        }
        let epoch = node.broker_epoch;
        self.controller.unfence(process.node, epoch);
        self.metadata_changed()
    }

    /// Steps a state machine, runs its effects, and checks the invariants.
    pub fn step(&mut self, id: NodeId, event: Event, payload: Vec<Record>) -> CheckResult {
        let now = self.time();
        let Some(machine) = self.node(id).machine.as_mut() else { return Ok(()) };
        let before = machine.offsets();
        let committed = self.oracle.committed_end();
        let machine = self.node(id).machine.as_mut().expect("just seen");
        let mut effects = Vec::new();
        machine.step(event, now, &vltava_partition::DiskLatencies::default(), &mut effects);
        if self.is_tracing {
            for effect in &effects {
                eprintln!("          {id}: {effect:?}");
            }
        }
        let mut payload = Some(payload);
        let was_truncated =
            effects.iter().any(|effect| matches!(effect, Effect::Truncate { .. } | Effect::StartAt { .. }));
        let mut acked = Vec::new();
        for effect in effects {
            if let Effect::Ack { token, result } = effect {
                acked.push((token, result.ok()));
            } else {
                self.run_effect(id, effect, &mut payload)?;
            }
        }
        let node = &self.nodes[&id];
        let Some(machine) = &node.machine else { return Ok(()) };
        self.oracle.stepped(id, before, machine.offsets(), &node.disk)?;
        self.check_counted(id)?;
        for (token, result) in acked {
            self.acknowledged(id, token, result)?;
        }
        self.send_to_followers(id);
        self.sync(id);
        self.schedule_tick(id);
        if self.event_count.is_multiple_of(64) {
            self.check_logs(id)?;
        }
        // ISR members must have all committed records: checked when more is committed or a log was truncated.
        if was_truncated || self.oracle.committed_end() != committed {
            self.check_members()?;
        }
        Ok(())
    }

    fn check_logs(&self, id: NodeId) -> CheckResult {
        let node = &self.nodes[&id];
        if let Some(machine) = &node.machine {
            self.oracle.whole_log(id, machine.offsets().high_watermark, &node.disk, machine.epochs())?;
        }
        for other in self.nodes.values().filter(|other| other.id != id) {
            self.oracle.matching(&node.disk.written, &other.disk.written)?;
        }
        Ok(())
    }

    fn run_effect(&mut self, id: NodeId, effect: Effect, payload: &mut Option<Vec<Record>>) -> CheckResult {
        let identity = self.nodes[&id].machine.as_ref().expect("the node is running").identity();
        match effect {
            Effect::Append { token, base_offset, leader_epoch } => {
                let values = self.nodes[&id].requests[&token].values.clone();
                let records = values.iter().map(|value| Record { epoch: leader_epoch, value: *value });
                return self.append(id, base_offset, records.collect());
            }
            Effect::AppendReplicated { base_offset, end_offset } => {
                let records = payload.take().expect("one append of what the leader sent");
                assert_eq!(end_offset.since(base_offset), records.len() as u64);
                return self.append(id, base_offset, records);
            }
            Effect::Truncate { to } => self.node(id).disk.write(Op::Truncate(to)),
            Effect::DropEmptyEpoch => {
                let disk = &mut self.node(id).disk;
                disk.write(Op::Truncate(disk.written.end()));
            }
            Effect::StartAt { offset } => self.node(id).disk.write(Op::StartAt(offset)),
            Effect::AssignEpoch { epoch, start } => self.node(id).disk.write(Op::AssignEpoch(epoch, start)),
            Effect::AdvanceLogStart { to } => self.node(id).disk.write(Op::AdvanceStart(to)),
            Effect::SubscribeReply { token, reply } => self.reply(id, token, reply),
            Effect::DropFollower { subscription, .. } => {
                if let Some(subscriber) = self.node(id).subscribers.remove(&subscription) {
                    self.close_at_leader(subscriber.stream);
                }
            }
            Effect::ProposeIsr { proposal, leader_epoch, partition_epoch, isr } => {
                let broker_epoch = identity.broker_epoch;
                let request = AlterIsr { node: id, broker_epoch, leader_epoch, partition_epoch, isr };
                self.propose(id, proposal, request);
            }
            Effect::Subscribe {
                leader,
                leader_epoch,
                log_start,
                log_end,
                durable_end,
                last_epoch,
                recent_epochs,
                defended_end,
            } => {
                let token = RequestToken::new(0);
                let follower = identity;
                let process = self.nodes[&id].process().expect("the node is running");
                let request = FollowerSubscribe {
                    token,
                    follower,
                    // Set on delivery.
                    stream: StreamNumber::default(),
                    leader_epoch,
                    log_start,
                    log_end,
                    durable_end,
                    last_epoch,
                    recent_epochs,
                    defended_end,
                    // This simulation never deletes up to the middle of a batch.
                    first_batch: Offset::MAX,
                };
                self.open_stream(process, leader, leader_epoch, Message::Subscribe(request));
            }
            Effect::Suspend { leader, leader_epoch } => {
                let notice = FollowerSuspended { follower: identity, leader_epoch };
                let process = self.nodes[&id].process().expect("the node is running");
                self.open_stream(process, leader, leader_epoch, Message::Suspended(notice));
            }
            Effect::Unsubscribe { .. } => {
                if let Some(stream) = self.node(id).stream.take() {
                    self.cut(stream, false);
                }
            }
            Effect::ReportProgress { leader_epoch, log_end, durable_end, .. } => {
                self.report(identity, leader_epoch, log_end, durable_end);
            }
            Effect::WatermarkMoved { high_watermark, log_start } => {
                for stream in self.streams_of(id) {
                    self.send(stream, Message::Watermark { high_watermark, log_start });
                }
                if self.rng.random_bool(0.2) {
                    let node = self.node(id);
                    node.disk.checkpoint = node.machine.as_ref().and_then(Partition::watermark_to_checkpoint);
                }
            }
            Effect::RoleChanged(ReplicaRole::Leading { epoch, .. }) => return self.oracle.leads(id, epoch),
            Effect::RoleChanged(_) => {}
            Effect::Alarm(alarm) => return Err(format!("{id} met a contradiction between logs: {alarm:?}")),
            Effect::Ack { .. } => unreachable!("acks are handled separately"),
        }
        Ok(())
    }

    fn propose(&mut self, id: NodeId, proposal: ProposalId, request: AlterIsr) {
        let process = self.nodes[&id].process().expect("the node is running");
        let lost = self.faults.is_enabled && self.rng.random_bool(self.faults.loss);
        if !lost && !self.faults.cut_off.contains(&id) {
            let slow = self.faults.is_enabled && self.rng.random_bool(0.1);
            let within = if slow { PROPOSAL_LIFETIME } else { 60 * MS };
            let sent = self.now;
            if self.faults.is_enabled && self.rng.random_bool(self.faults.late_execution) {
                self.reject_and_execute_late(process, proposal, &request);
            } else {
                self.later(within, SimEvent::AlterIsr { process, proposal, request, sent });
            }
        }
    }

    /// Sends a proposal to a deposed controller, which rejects it at once, and yet executes it as late as
    /// allowed. Meanwhile the joining members briefly lose their sessions, and some become unreachable.
    fn reject_and_execute_late(&mut self, process: Process, proposal: ProposalId, request: &AlterIsr) {
        let outcome = IsrOutcome::Failed(ErrorCode::NotController);
        self.later(10 * MS, SimEvent::IsrAnswered { process, proposal, outcome });
        let at = self.now + self.rng.random_range(PROPOSAL_LIFETIME / 2..PROPOSAL_LIFETIME);
        let sent = self.now;
        let request = request.clone();
        let isr = self.controller.now().state.isr.clone();
        for (member, _) in request.isr.iter().filter(|(member, _)| !isr.contains(member)) {
            self.later(10 * MS, SimEvent::Fence(*member));
            if self.rng.random_bool(0.7) {
                self.network.blocked.push((process.node, *member));
            }
        }
        self.at(at, SimEvent::AlterIsr { process, proposal, request, sent });
    }

    fn streams_of(&self, id: NodeId) -> Vec<StreamId> {
        self.nodes[&id].subscribers.values().map(|subscriber| subscriber.stream).collect()
    }

    fn append(&mut self, id: NodeId, base: Offset, records: Vec<Record>) -> CheckResult {
        if self.nodes[&id].append_status == AppendStatus::Blocked {
            return Err(format!("{id} appends at {base} though its disk is full"));
        }
        if self.nodes[&id].disk_failed {
            return Err(format!("{id} appends at {base} though its storage failed"));
        }
        assert_eq!(self.nodes[&id].disk.written.end(), base, "appended at the log end");
        for (index, record) in records.iter().enumerate() {
            self.oracle.appended(Offset::new(base.get() + index as u64), *record)?;
        }
        self.node(id).disk.write(Op::Append(records));
        Ok(())
    }

    fn reply(&mut self, id: NodeId, token: RequestToken, reply: SubscribeReply) {
        let Some(stream) = self.node(id).pending_subscribes.remove(&token) else { return };
        self.send(stream, Message::Reply(reply));
        if let SubscribeReply::Accepted { from, .. } = reply {
            self.node(id).subscribers.insert(token, Subscriber { stream, next: from });
            self.subscribed(stream, token);
        }
    }

    /// Sends followers the records that they lack, in chunks.
    fn send_to_followers(&mut self, id: NodeId) {
        let Some(machine) = &self.nodes[&id].machine else { return };
        let ReplicaRole::Leading { epoch, .. } = machine.role() else { return };
        let offsets = machine.offsets();
        let tokens: Vec<_> = self.nodes[&id].subscribers.keys().copied().collect();
        for token in tokens {
            while let Some(Subscriber { stream, next }) = self.nodes[&id].subscribers.get(&token).copied()
                && next < offsets.log_end
            {
                if next < offsets.log_start {
                    self.cut(stream, true);
                    break;
                }
                let max_records = self.rng.random_range(1..=8);
                let end = offsets.log_end.min(Offset::new(next.get() + max_records));
                self.node(id).subscribers.get_mut(&token).expect("just seen").next = end;
                let message = self.data(id, epoch, next, end);
                self.send(stream, message);
            }
        }
    }

    fn data(
        &self,
        id: NodeId,
        leader_epoch: LeaderEpoch,
        base_offset: Offset,
        end_offset: Offset,
    ) -> Message {
        let records = self.records(id, base_offset, end_offset);
        let mut batch_epochs: Vec<(LeaderEpoch, Offset)> = Vec::new();
        for (index, record) in records.iter().enumerate() {
            if batch_epochs.last().is_none_or(|(epoch, _)| *epoch != record.epoch) {
                batch_epochs.push((record.epoch, Offset::new(base_offset.get() + index as u64)));
            }
        }
        let offsets = self.nodes[&id].machine.as_ref().expect("the node is running").offsets();
        let high_watermark = offsets.high_watermark;
        let log_start = offsets.log_start;
        let data =
            LeaderData { leader_epoch, base_offset, end_offset, batch_epochs, high_watermark, log_start };
        Message::Data { data, records }
    }

    /// Starts a sync of all unsynced changes, unless one is running.
    fn sync(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        let (Some(process), ops) = (node.process(), node.disk.unsynced()) else { return };
        let idle = self.setup.settings.durability == Durability::Relaxed && self.rng.random_bool(0.95);
        if node.is_syncing || ops == 0 || idle || node.disk_failed {
            return;
        }
        let stalled = self.faults.slow_disk == Some(id);
        let took = self.delay(if stalled { 500 * MS } else { 6 * MS });
        let node = self.node(id);
        node.is_syncing = true;
        node.sync_up_to = node.machine.as_ref().map(Partition::log_position);
        let at = self.now + took;
        self.at(at, SimEvent::Synced { process, ops });
    }

    pub fn synced(&mut self, process: Process, ops: usize) -> CheckResult {
        let node = self.node(process.node);
        node.disk.synced(ops);
        node.is_syncing = false;
        let up_to = node.sync_up_to.take().expect("a sync has a position");
        self.step(process.node, Event::Durable(up_to), Vec::new())
    }

    /// Schedules the next tick, at the requested time or a little later.
    fn schedule_tick(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        let (Some(machine), Some(process)) = (&node.machine, node.process()) else { return };
        let Some(due) = machine.next_tick() else { return };
        let due = due.since_start().as_micros() as Micros + 1 + self.rng.random_range(0..10 * MS);
        if self.nodes[&id].tick_at.is_none_or(|at| at > due) {
            self.node(id).tick_at = Some(due);
            self.at(due, SimEvent::Tick(process));
        }
    }

    fn acknowledged(&mut self, id: NodeId, token: RequestToken, result: Option<AckOffsets>) -> CheckResult {
        let Some(request) = self.node(id).requests.remove(&token) else {
            return Err(format!("{token:?} got two responses"));
        };
        if result.is_some() && self.nodes[&id].disk_failed {
            return Err(format!("{id} acknowledges {token:?} though its storage failed"));
        }
        let Some(acked) = result.filter(|_| request.acks == Acks::All) else { return Ok(()) };
        let settings = &self.setup.settings;
        let required = (settings.min_insync as usize).min(self.setup.replicas.len());
        for (index, value) in request.values.iter().enumerate() {
            let at = Offset::new(acked.base_offset.get() + index as u64);
            let logs = self.nodes.values().map(|node| match settings.durability {
                Durability::Synced => &node.disk.stable,
                Durability::Relaxed => &node.disk.written,
            });
            self.oracle.acked(at, *value, required, logs)?;
        }
        Ok(())
    }
}
