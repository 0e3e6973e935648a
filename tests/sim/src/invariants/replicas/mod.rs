//! Records are committed when they are on the stable storage of every in-sync replica. They survive crashes,
//! and no later leader lacks them.
//!
//! Reads the offsets that brokers use for their own requests. `logs.rs` compares the records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::shard::shared::{PartitionShared, ReplicaRole};
use vltava_broker_core::state::{BrokerState, Partitions as HostedPartitions};
use vltava_load::end_query::EndQuery;
use vltava_metadata::{Change, Delta, Image, LogTruncation, PartitionImage};
use vltava_model::{LeaderEpoch, NodeId, Offset, TopicPartition};

use super::partitions::Partitions;
use super::reported_ends::{LeaderView, ReportedEnds};
use super::{CheckResult, ClientWatermarks, DiskHealth, ProcessId, Violation, truncations};
use crate::machine::{self, Machine};
use crate::{replica_files, settings, zones};

/// What a broker publishes of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ReplicaState {
    role: Role,
    log_start: Offset,
    high_watermark: Offset,
    log_end: Offset,
    durable_end: Offset,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    Leader { epoch: LeaderEpoch, start: Offset },
    Follower,
}

/// The last known state of a replica on a disk, whether or not its process runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct StoredReplica {
    process: ProcessId,
    view: ReplicaState,
}

/// A follower has halted under a leader that lacked committed records.
#[derive(PartialEq, Eq)]
struct Refutation {
    process: ProcessId,
    partition: TopicPartition,
    epoch: LeaderEpoch,
}

pub struct Replicas {
    client_watermarks: ClientWatermarks,
    stored: BTreeMap<(NodeId, TopicPartition), StoredReplica>,
    /// The replicas of each broker at its last check.
    hosted: BTreeMap<NodeId, Arc<HostedPartitions>>,
    /// The durable ends of replicas that were lost or discarded since.
    lost: BTreeMap<(NodeId, TopicPartition), Offset>,
    /// The highest established high watermark of any leader, and its epoch.
    exposed: BTreeMap<TopicPartition, (Offset, LeaderEpoch)>,
    /// The base offsets of the batches with which leaders' logs have begun.
    first_batches: BTreeSet<(TopicPartition, Offset)>,
    refutations: Vec<Refutation>,
    pub reported_ends: ReportedEnds,
}

struct Observation<'a> {
    process: ProcessId,
    disk_health: DiskHealth,
    node: NodeId,
    partition: TopicPartition,
    view: ReplicaState,
    /// The newest committed metadata of the partition; `None` if its topic is deleted.
    image: Option<&'a PartitionImage>,
    /// How many replicas must have a record before it is acknowledged.
    min_isr: usize,
    /// How many racks those replicas must span.
    min_racks: usize,
    rack_of: fn(NodeId) -> Option<&'static str>,
}

impl Replicas {
    pub fn new(client_watermarks: ClientWatermarks) -> Self {
        Self {
            client_watermarks,
            stored: BTreeMap::new(),
            hosted: BTreeMap::new(),
            lost: BTreeMap::new(),
            exposed: BTreeMap::new(),
            first_batches: BTreeSet::new(),
            refutations: Vec::new(),
            reported_ends: ReportedEnds::default(),
        }
    }

    /// A broker's disk was replaced.
    pub fn forget_disk(&mut self, node: NodeId) {
        for (replica, stored) in self.stored.extract_if(.., |(partition, _), _| *partition == node) {
            mark_lost(&mut self.lost, replica, &stored);
        }
    }

    pub fn has_all_committed(&self, node: NodeId, partition: TopicPartition) -> bool {
        let end = self.stored.get(&(node, partition)).map_or(Offset::ZERO, |stored| stored.view.durable_end);
        end >= self.committed(partition)
    }

    fn committed(&self, partition: TopicPartition) -> Offset {
        let exposed = self.exposed.get(&partition).map_or(Offset::ZERO, |(end, _)| *end);
        exposed.max(self.client_watermarks.end(partition))
    }

    /// Whether a leader lacks committed records only because a fault took them from its disk, and can still hand over to
    /// a replica that has them: it leads alone, and has appended nothing. Nothing that it can reach contradicts it yet.
    fn awaits_longer_log(&self, observation: &Observation<'_>) -> bool {
        let Observation { node, partition, view, image, disk_health, .. } = observation;
        let committed = self.committed(*partition);
        let has_lost_records =
            *disk_health == DiskHealth::Damaged || self.lost.contains_key(&(*node, *partition));
        has_lost_records
            && view.log_end < committed
            && matches!(view.role, Role::Leader { start, .. } if start == view.log_end)
            && image.is_some_and(|image| {
                let has_them = |other: &NodeId| self.has_all_committed(*other, *partition);
                image.isr == [*node] && image.replicas.iter().filter(|other| *other != node).any(has_them)
            })
    }

    /// Checks a change to the newest committed image: a replica that joins an ISR has all committed records
    /// on stable storage.
    pub fn check_delta(&mut self, delta: &Delta) -> CheckResult {
        for (partition, change) in delta.partitions() {
            if let Change::Changed { before, after } = change {
                if let Some(end) =
                    LogTruncation::limit(truncations::of(delta.after(), *partition), before.leader_epoch)
                {
                    self.forget_from(*partition, end);
                }
                self.check_isr_joins(*partition, before, after)?;
                // A broker that is assigned a replica again deletes its old copy, and may publish nothing of
                // the new one before that is in sync.
                for node in after.replicas.iter().filter(|node| !before.has_replica(**node)) {
                    if let Some(stored) = self.stored.remove(&(*node, *partition)) {
                        mark_lost(&mut self.lost, (*node, *partition), &stored);
                    }
                }
            }
        }
        Ok(())
    }

    fn forget_from(&mut self, partition: TopicPartition, end: Offset) {
        if let Some((exposed, _)) = self.exposed.get_mut(&partition) {
            *exposed = end.min(*exposed);
        }
        for (_, stored) in self.stored.iter_mut().filter(|((_, of), _)| *of == partition) {
            stored.view = stored.view.below(end);
        }
    }

    fn check_isr_joins(
        &self,
        partition: TopicPartition,
        before: &PartitionImage,
        after: &PartitionImage,
    ) -> CheckResult {
        let Some((exposed, _)) = self.exposed.get(&partition) else { return Ok(()) };
        // A replica that is elected alone is checked as the leader.
        let is_joining = |member: &&NodeId| !before.isr.contains(member) && after.isr != [**member];
        for member in after.isr.iter().filter(is_joining) {
            let end = self.stored.get(&(*member, partition)).map(|stored| stored.view.durable_end);
            if end.is_some_and(|end| end < *exposed) {
                return Err(format!(
                    "new member: {member} joins the ISR of {partition}, which is committed up to {exposed}; \
                     on {member} it is on stable storage up to {end:?}; {before:?} became {after:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks all replicas of a broker.
    pub fn check_broker(
        &mut self,
        process: ProcessId,
        machine: &Machine,
        broker: &BrokerState,
        newest: &Image,
        partitions: &mut Partitions,
    ) -> CheckResult {
        let node = broker.node_id;
        self.check_alarms(process, broker)?;
        let hosted = broker.partitions();
        self.note_reopened(node, &hosted);
        for handle in hosted.values() {
            let partition = handle.partition();
            let Some(view) = ReplicaState::of(handle.shared()) else {
                // Offline: its disk keeps the data, and it is reopened when it is served again.
                if let Some(stored) = self.stored.get_mut(&(node, partition)) {
                    stored.process.start = 0;
                    // It may have reported more to its leader since the last check.
                    let truncation = truncations::of(newest, partition)
                        .iter()
                        .find(|truncation| stored.view.log_end <= truncation.offset);
                    let durable = surviving_end(handle.shared())
                        .min(truncation.map_or(Offset::MAX, |truncation| truncation.offset));
                    stored.view.durable_end = stored.view.durable_end.max(durable);
                }
                continue;
            };
            let view = truncations::pending(newest, handle.shared()).map_or(view, |end| view.below(end));
            let before = self.stored.get(&(node, partition));
            if before == Some(&StoredReplica { process, view }) {
                continue;
            }
            let image = newest.partition(partition).map(|image| &**image);
            let min_isr = image.map_or(0, |image| {
                broker.topic_config(partition.topic).min_in_sync(image.effective_replica_count())
            });
            let observation = Observation {
                process,
                disk_health: DiskHealth::of(machine),
                node,
                partition,
                view,
                image,
                min_isr,
                min_racks: broker.topic_config(partition.topic).min_insync_racks as usize,
                rack_of: |node| zones::node_rack(machine::Role::Broker(node.get())),
            };
            if let Role::Leader { epoch, .. } = view.role {
                partitions.check_leader(partition, epoch, node)?;
                if before.is_none_or(|before| {
                    before.view.role != view.role || before.view.log_start != view.log_start
                }) {
                    let base = replica_files::first_batch(
                        machine.disk.contents(),
                        broker,
                        partition,
                        view.log_start,
                    );
                    self.first_batches.insert((partition, base));
                }
                if self.awaits_longer_log(&observation) {
                    self.reported_ends.forget(partition);
                } else if image.is_some_and(|image| image.leader_epoch == epoch) {
                    let committed = self.committed(partition).max(view.high_watermark);
                    let query = EndQuery {
                        topic: handle.shared().topic_name(),
                        partition,
                        epoch,
                        offset: view.high_watermark,
                    };
                    self.reported_ends.observe(LeaderView { node, query, committed });
                }
            }
            self.check_replica(&observation)?;
        }
        Ok(())
    }

    /// The only legal alarm is that of a follower which has halted because its leader lacks committed records.
    fn check_alarms(&mut self, process: ProcessId, broker: &BrokerState) -> CheckResult {
        let alarms = broker.metrics.alarms.get();
        if alarms == 0 {
            return Ok(());
        }
        let image = broker.image();
        for partition in broker.halted.current(&image) {
            let Some(state) = image.partition(partition) else { continue };
            let refutation = Refutation { process, partition, epoch: state.leader_epoch };
            if broker.halted.is_ahead(partition)
                && state.leader.is_some_and(|leader| !self.has_all_committed(leader, partition))
                && !self.refutations.contains(&refutation)
            {
                self.refutations.push(refutation);
            }
        }
        // Each refutation has raised an alarm of its own, so none can excuse another alarm.
        match alarms > self.refutations.iter().filter(|it| it.process == process).count() as u64 {
            true => Err(format!("agreement: broker {} met a contradiction between replicas", broker.node_id)),
            false => Ok(()),
        }
    }

    /// A deleted replica may return to the same process: its offsets then do not continue the earlier ones.
    fn note_reopened(&mut self, node: NodeId, hosted: &Arc<HostedPartitions>) {
        let Some(before) = self.hosted.insert(node, hosted.clone()) else { return };
        if Arc::ptr_eq(&before, hosted) {
            return;
        }
        for (partition, replica) in before.iter() {
            let is_same = |now: &PartitionHandle| Arc::ptr_eq(now.shared(), replica.shared());
            if !hosted.get(partition).is_some_and(is_same)
                && let Some(stored) = self.stored.get_mut(&(node, *partition))
            {
                stored.process.start = 0;
            }
        }
    }

    fn check_replica(&mut self, observation: &Observation<'_>) -> CheckResult {
        let Observation { process, node, partition, view, .. } = observation;
        let fail = |rule: &str, problem: String| {
            Err(format!("{rule}: {partition} on broker {node}: {problem}; {view:?}"))
        };
        if !view.is_ordered() {
            return fail("watermark", "its offsets are out of order".into());
        }
        let before =
            self.stored.insert((*node, *partition), StoredReplica { process: *process, view: *view });
        if let Some(before) = before {
            let result = match before.process == *process {
                true if self.has_restarted_at_first_batch(observation, &before.view) => Ok(()),
                true => view.check_monotonic(&before.view),
                false => observation.check_recovered(&before.view),
            };
            if let Err((rule, problem)) = result {
                return fail(rule, format!("{problem}, after {:?}", before.view));
            }
            // Its leader may still receive its earlier progress.
            if view.durable_end < before.view.durable_end && observation.is_discarded() {
                mark_lost(&mut self.lost, (*node, *partition), &before);
            }
        }
        let Role::Leader { epoch, start } = view.role else { return Ok(()) };
        let has_advanced = before.is_none_or(|before| {
            before.process != *process
                || before.view.role != view.role
                || before.view.high_watermark < view.high_watermark
        });
        if has_advanced && view.high_watermark >= start {
            self.check_committed(observation, epoch)?;
        }
        self.check_leader_completeness(observation, epoch, start)
    }

    /// Replication copies whole batches, so an empty follower restarts lower if its leader's log start lies inside one.
    fn has_restarted_at_first_batch(&self, observation: &Observation<'_>, before: &ReplicaState) -> bool {
        let Observation { node, partition, view, image, .. } = observation;
        [before, view].iter().all(|state| state.role == Role::Follower && state.log_start == state.log_end)
            && image.is_none_or(|image| !image.isr.contains(node) && !image.elr.contains(node))
            && self.first_batches.contains(&(*partition, view.log_start))
    }

    /// What a leader counts as committed is on the stable storage of all in-sync replicas.
    fn check_committed(&mut self, observation: &Observation<'_>, epoch: LeaderEpoch) -> CheckResult {
        let Observation { node, partition, view, image, min_isr, min_racks, rack_of, .. } = observation;
        let Some(image) = image.filter(|image| image.leader_epoch == epoch) else { return Ok(()) };
        let high_watermark = view.high_watermark;
        let durable =
            |member: &NodeId| self.stored.get(&(*member, *partition)).map(|stored| stored.view.durable_end);
        for member in &image.isr {
            let end = durable(member);
            if end.is_some_and(|end| end < high_watermark) {
                return Err(format!(
                    "committed on every member: {partition} is committed up to {high_watermark} by broker \
                     {node} in epoch {epoch}; on {member}, which is in sync, it is on stable storage up to \
                     {end:?}"
                ));
            }
        }
        // What was acknowledged may have been on a disk that was lost since.
        let had =
            |member: &NodeId| self.lost.get(&(*member, *partition)).is_some_and(|end| *end >= high_watermark);
        let copies = image
            .replicas
            .iter()
            .filter(|member| durable(member).is_some_and(|end| end >= high_watermark) || had(member))
            .count();
        // A broker that opens many replicas publishes none before all are open; an in-sync one is assumed to
        // have the records.
        let unseen = image.isr.iter().filter(|member| durable(member).is_none()).count();
        // Earlier commits were counted then; a replica that had them may have been discarded as damaged
        // since.
        let committed = self.exposed.get(partition).map_or(view.log_start, |(before, _)| *before);
        if high_watermark > committed.max(view.log_start) && copies + unseen < *min_isr {
            let ends: Vec<_> = image.replicas.iter().map(|member| (*member, durable(member))).collect();
            return Err(format!(
                "stable storage: {partition} is committed up to {high_watermark} by broker {node} in epoch \
                 {epoch}, on stable storage of {copies} of {min_isr}: {ends:?}; before, it was committed up \
                 to {committed}"
            ));
        }
        let may_have_copy = |member: &&NodeId| {
            had(member) || durable(member).map_or(image.isr.contains(member), |end| end >= high_watermark)
        };
        let racks: BTreeSet<_> = image.replicas.iter().filter(may_have_copy).copied().map(rack_of).collect();
        if high_watermark > committed.max(view.log_start) && racks.len() < *min_racks {
            return Err(format!(
                "racks: {partition} is committed up to {high_watermark} by broker {node} in epoch {epoch}, on \
                 stable storage in {racks:?} although min.insync.racks is {min_racks}"
            ));
        }
        Ok(())
    }

    /// The leader of the newest epoch has everything that was ever exposed as committed.
    fn check_leader_completeness(
        &mut self,
        observation: &Observation<'_>,
        epoch: LeaderEpoch,
        start: Offset,
    ) -> CheckResult {
        let Observation { node, partition, view, image, .. } = observation;
        if image.is_none_or(|image| image.leader_epoch != epoch) || self.awaits_longer_log(observation) {
            return Ok(());
        }
        let (exposed, exposed_in) = self.exposed.get(partition).copied().unwrap_or_default();
        let seen_by_clients = self.client_watermarks.end(*partition);
        let known = exposed.max(seen_by_clients);
        if view.log_end < known {
            return Err(format!(
                "committed records: {partition}: broker {node} leads in epoch {epoch} up to {}, committed \
                 was {exposed} (epoch {exposed_in}), clients saw {seen_by_clients}",
                view.log_end
            ));
        }
        if view.high_watermark < start {
            return Ok(());
        }
        if view.high_watermark < known {
            return Err(format!(
                "watermark: {partition}: broker {node} has its watermark at {} in epoch {epoch}, it was at \
                 {exposed} (epoch {exposed_in}), clients saw {seen_by_clients}",
                view.high_watermark
            ));
        }
        self.exposed.insert(*partition, (view.high_watermark, epoch));
        Ok(())
    }
}

/// The end of what survives the run's crashes. With `flush.messages` above 1, none of them loses the page cache.
fn surviving_end(shared: &PartitionShared) -> Offset {
    if settings::get().has_relaxed_topics { shared.log_end() } else { shared.durable_end() }
}

/// Notes that a stored replica is gone.
fn mark_lost(
    lost: &mut BTreeMap<(NodeId, TopicPartition), Offset>,
    replica: (NodeId, TopicPartition),
    stored: &StoredReplica,
) {
    let end = lost.entry(replica).or_default();
    *end = stored.view.durable_end.max(*end);
}

impl ReplicaState {
    fn of(shared: &PartitionShared) -> Option<Self> {
        let role = match &*shared.role() {
            ReplicaRole::Leading { epoch, epoch_start, .. } => {
                Role::Leader { epoch: *epoch, start: *epoch_start }
            }
            ReplicaRole::Following { .. } => Role::Follower,
            ReplicaRole::Offline => return None,
        };
        Some(Self {
            role,
            log_start: shared.local_log_start(),
            high_watermark: shared.high_watermark(),
            log_end: shared.log_end(),
            durable_end: surviving_end(shared),
        })
    }

    fn below(self, end: Offset) -> Self {
        Self {
            high_watermark: self.high_watermark.min(end),
            log_end: self.log_end.min(end),
            durable_end: self.durable_end.min(end),
            ..self
        }
    }

    fn is_ordered(&self) -> bool {
        self.log_start <= self.high_watermark
            && self.high_watermark <= self.log_end
            && self.durable_end <= self.log_end
    }

    /// Compares two observations of the same process.
    fn check_monotonic(&self, before: &Self) -> Result<(), (&'static str, Violation)> {
        if self.high_watermark < before.high_watermark {
            return Err(("watermark kept", "its watermark went back".into()));
        }
        if self.log_start < before.log_start {
            return Err(("log start kept", "its log start went back".into()));
        }
        if self.role == before.role && self.role != Role::Follower && self.log_end < before.log_end {
            return Err(("leader's log end", "a leader's log end went back".into()));
        }
        Ok(())
    }
}

impl Observation<'_> {
    /// Whether it was discarded as damaged, or is no longer assigned here: its log may have been reset.
    fn is_discarded(&self) -> bool {
        let node = self.node;
        self.image.is_none_or(|image| {
            !image.has_replica(node) || image.is_damaged(node) || image.emptied.contains(&node)
        })
    }

    /// Compares with the last observation before a kill or a power cut. A follower may have been truncating
    /// its log, but never below what is committed.
    fn check_recovered(&self, before: &ReplicaState) -> Result<(), (&'static str, Violation)> {
        let must_have = match before.role {
            Role::Leader { .. } => before.durable_end,
            Role::Follower => before.durable_end.min(before.high_watermark),
        };
        // Corrupt data must be detected, but need not survive.
        match self.is_discarded() || self.disk_health == DiskHealth::Damaged || self.view.log_end >= must_have
        {
            true => Ok(()),
            false => Err((
                "stable storage",
                format!("what was on stable storage up to {must_have} is gone after a crash"),
            )),
        }
    }
}

#[cfg(test)]
mod tests;
