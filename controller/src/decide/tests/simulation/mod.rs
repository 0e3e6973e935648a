//! Brokers that crash, stop, lose disks and return, administrators, and a controller that dies between two
//! entries of one decision: at each entry the image must be a legal state. A failure names its seed.

mod history;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use vltava_metadata::{BrokerState, Image, LeaderRecovery, PartitionImage};
use vltava_model::{
    BrokerEpoch, IncarnationId, LeaderEpoch, MetadataOffset, NodeId, TopicId, TopicPartition,
};
use vltava_proto::v1::{
    AlterConfigsRequest, AlterPartition, AlterPartitionsRequest, AssignDirectoriesRequest, ConfigResource,
    ConfigTarget, CreateInternalTopicRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteTopicsRequest, DirectoryAssignment, ElectLeadersRequest, ElectionType, Heartbeat, IsrMember,
    MetadataRecord, NamedPartition, NewTopic, PartitionReassignment, ReassignPartitionsRequest,
    RegisterBroker, ReplicaAssignment, ReplicaCondition, ReplicaReport, ReportReplicasRequest,
    UndeleteTopicRequest, UnregisterBrokerRequest,
};

use super::cluster::*;
use crate::decide::heartbeat::HeartbeatSender;
use crate::decide::rebalance_leaders::RebalanceProgress;
use crate::decide::register_broker::Registration;
use crate::decide::shut_down_broker::ShutdownStatus;
use crate::decide::topic_rules::{CrashSafety, TopicRules};
use crate::decide::*;
use crate::liveness::{Liveness, SessionId, SessionTimeouts};

use self::history::History;

const NODES: u32 = 5;

/// Whether disks fail in a run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Disks {
    Reliable,
    Failing,
}

/// One broker's process.
#[derive(Default)]
struct Process {
    incarnation: u32,
    session: Option<(SessionId, Registration)>,
    directories: Vec<bytes::Bytes>,
    failed: Vec<bytes::Bytes>,
    is_stopping: bool,
    /// The broker epoch under which the previous process shut down cleanly.
    clean_shutdown_epoch: Option<BrokerEpoch>,
    disks_made: u32,
}

struct Simulation {
    cluster: Cluster,
    processes: BTreeMap<u32, Process>,
    random: StdRng,
    disks: Disks,
    history: History,
}

impl Simulation {
    fn new(seed: u64, disks: Disks) -> Self {
        let mut processes: BTreeMap<u32, Process> =
            (0..NODES).map(|node| (node, Process::default())).collect();
        for (node, process) in &mut processes {
            process.directories = (0..1 + node % 2).map(|number| directory(*node, number)).collect();
            process.disks_made = 2;
        }
        let mut simulation = Self {
            cluster: Cluster::new(),
            processes,
            random: StdRng::seed_from_u64(seed),
            disks,
            history: History::default(),
        };
        simulation.cluster.seed.set(seed << 20);
        for node in 0..NODES {
            simulation.connect(node);
        }
        simulation
    }

    fn below(&mut self, bound: u32) -> u32 {
        self.random.random_range(0..bound)
    }

    /// Commits a decision entry by entry; `false` if the controller died in between, and another is active
    /// now.
    fn commit(&mut self, records: Vec<MetadataRecord>) -> bool {
        let size = if self.below(3) == 0 { 150 } else { 4_000 };
        let pieces = crate::decide::entries::entries_of(records, size);
        let dies = self.below(12) == 0 && pieces.len() > 1;
        let written = if dies { self.below(pieces.len() as u32) as usize } else { pieces.len() };
        for piece in &pieces[..written] {
            self.cluster.apply(piece);
            self.history.check(&self.cluster.image, &self.cluster.view());
        }
        if dies {
            self.fail_over();
        }
        !dies
    }

    fn fail_over(&mut self) {
        let unfenced = self.cluster.image.brokers().filter(|broker| broker.state != BrokerState::Fenced);
        let expected: Vec<_> = unfenced.map(|broker| (broker.node_id, broker.incarnation)).collect();
        self.cluster.liveness = Liveness::new(SessionTimeouts::default(), self.cluster.now, expected);
        let finish = activate::decide(&self.cluster.view()).records;
        self.cluster.apply(&finish);
        self.history.check(&self.cluster.image, &self.cluster.view());
        let running: Vec<_> =
            self.processes.iter().filter(|(_, it)| it.session.is_some()).map(|(node, _)| *node).collect();
        for node in running {
            self.connect(node);
        }
    }

    /// Registers a process, for the first time or again.
    fn connect(&mut self, node: u32) {
        let process = self.processes.get_mut(&node).unwrap();
        let before = process.session.take();
        let resumes = before.is_some();
        if !resumes {
            process.incarnation += 1;
            process.is_stopping = false;
        }
        let mut request = registration(node, process.incarnation);
        request.directories.clone_from(&process.directories);
        request.previous_broker_epoch = process.clean_shutdown_epoch.take().map(BrokerEpoch::get);
        let id = NodeId::new(node);
        let possibly_lossy = if resumes { Vec::new() } else { self.possibly_lossy(id, &request) };
        let Ok(decision) = register_broker::decide(&self.cluster.view(), &request) else {
            if let Some((session, _)) = before {
                self.cluster.liveness.disconnected(id, session, self.cluster.now);
            }
            return;
        };
        let registered = decision.response;
        if self.commit(decision.records) {
            for of in possibly_lossy {
                let now = self.cluster.image.partition(of).unwrap();
                assert!(
                    !now.isr.contains(&id) && !now.elr.contains(&id),
                    "a replica that may have lost records is eligible, {of}: {now:?}"
                );
            }
            let session = self.cluster.liveness.connected(id, registered.incarnation, self.cluster.now);
            self.processes.get_mut(&node).unwrap().session = Some((session, registered));
        }
    }

    /// The partitions in which the broker's last process may have lost acknowledged records: it crashed and
    /// the topic does not sync, or its disk was replaced.
    fn possibly_lossy(&self, id: NodeId, request: &RegisterBroker) -> Vec<TopicPartition> {
        let image = &self.cluster.image;
        let view = self.cluster.view();
        let Some(known) = image.broker(id) else { return Vec::new() };
        let was_clean_shutdown = request.previous_broker_epoch == Some(known.broker_epoch.get());
        let has_lost_directory =
            known.directories.iter().any(|old| !request.directories.contains(&old.to_wire()));
        let may_lack_records = |of: &TopicPartition| {
            let topic = image.stored_topic(of.topic).unwrap();
            let relaxed = TopicRules::of(&view, topic).crash == CrashSafety::Relaxed;
            let unassigned = image.partition(*of).unwrap().directory_of(id).is_none();
            (relaxed && !was_clean_shutdown) || (unassigned && has_lost_directory)
        };
        image.partitions_on(id).filter(may_lack_records).collect()
    }

    /// Whether stopping the broker would leave a partition without a leader, though another replica could
    /// still catch up.
    fn is_needed(&self, id: NodeId) -> bool {
        let image = &self.cluster.image;
        let view = self.cluster.view();
        image.partitions_on(id).any(|of| {
            let partition = image.partition(of).unwrap();
            let another = |other: &NodeId| *other != id && view.may_lead(*other, partition);
            partition.leader == Some(id) && partition.isr == [id] && partition.replicas.iter().any(another)
        })
    }

    fn beat(&mut self, node: u32) {
        let process = &self.processes[&node];
        let Some((session, registered)) = process.session else { return };
        if process.directories.iter().all(|id| process.failed.contains(id)) {
            // A broker without a disk ends, and comes back with another one.
            self.end(node, None);
            return;
        }
        let id = NodeId::new(node);
        let heartbeat = Heartbeat {
            metadata_offset: self.cluster.image.offset().get(),
            wants_shutdown: process.is_stopping,
            failed_directories: process.failed.clone(),
            ..Heartbeat::default()
        };
        let broker_epoch = registered.broker_epoch;
        let caught_up_at = registered.caught_up_at;
        let sender = HeartbeatSender { node: id, broker_epoch, caught_up_at };
        let alive = self.cluster.liveness.heartbeat(id, session, self.cluster.now);
        let is_needed = self.is_needed(id);
        let decision = heartbeat::decide(&self.cluster.view(), &sender, &heartbeat);
        let (true, Ok(decision)) = (alive, decision) else {
            self.connect(node);
            return;
        };
        let outcome = decision.response;
        if self.commit(decision.records) && outcome.shutdown == ShutdownStatus::MayStop {
            let image = &self.cluster.image;
            assert!(!is_needed || !heartbeat.failed_directories.is_empty(), "broker {id} left too early");
            assert_eq!(image.leader_count(id), 0, "a broker may stop and still leads");
            let in_sync = |of| image.partition(of).is_some_and(|partition| partition.isr.contains(&id));
            assert!(!image.partitions_on(id).any(in_sync), "a broker may stop and is still in an ISR");
            self.end(node, Some(registered.broker_epoch));
        }
    }

    /// The process ends; its session closes.
    fn end(&mut self, node: u32, clean_shutdown_epoch: Option<BrokerEpoch>) {
        let process = self.processes.get_mut(&node).unwrap();
        let Some((session, _)) = process.session.take() else { return };
        process.clean_shutdown_epoch = clean_shutdown_epoch;
        // The next process does not have the failed directories.
        let failed = std::mem::take(&mut process.failed);
        process.directories.retain(|id| !failed.contains(id));
        if process.directories.is_empty() {
            process.directories.push(directory(node, process.disks_made));
            process.disks_made += 1;
        }
        self.cluster.liveness.disconnected(NodeId::new(node), session, self.cluster.now);
    }

    fn pass_time(&mut self, time: Duration) {
        self.cluster.now += time;
        let expired: Vec<_> = self.cluster.liveness.expired(self.cluster.now).collect();
        for node in expired {
            let decision = fence_broker::decide(&self.cluster.view(), node);
            self.cluster.liveness.forget(node);
            if !self.commit(decision.records) {
                return;
            }
        }
    }

    fn random_partition(&mut self) -> Option<TopicPartition> {
        let all: Vec<_> = self.cluster.image.stored_partitions().map(|(of, _)| of).collect();
        all.choose(&mut self.random).copied()
    }

    fn random_topic(&mut self) -> Option<String> {
        let topics = self.cluster.image.topics().filter(|topic| !topic.is_internal);
        let all: Vec<_> = topics.map(|topic| topic.name.to_string()).collect();
        all.choose(&mut self.random).cloned()
    }

    fn step(&mut self) {
        let node = self.below(NODES);
        match self.below(29) {
            0 => self.end(node, None),
            1 | 2 if self.processes[&node].session.is_none() => self.connect(node),
            3 if self.below(3) == 0 => self.processes.get_mut(&node).unwrap().is_stopping = true,
            4 => self.pass_time(Duration::from_millis(200)),
            5 if self.below(4) == 0 => self.pass_time(Duration::from_secs(2)),
            6 => self.create_topics(),
            7 => self.grow_topic(),
            8 if self.below(2) == 0 => self.delete_topic(),
            8 => self.undelete_topic(),
            9 => self.alter_config(),
            10 => self.administrate(),
            11 if self.disks == Disks::Failing => self.fail_disk(node),
            12 | 13 => self.assign(node),
            14..=17 => self.alter_isr(),
            18 if self.disks == Disks::Failing => self.find_damage(),
            19 => self.repair(),
            20 => self.create_internal_topic(node),
            21..=23 => self.reassign(),
            24 => self.cordon(node),
            25 => self.unregister(node),
            _ => (0..NODES).for_each(|node| self.beat(node)),
        }
    }

    fn create_topics(&mut self) {
        let partition_count = 1 + self.below(4);
        let replication_factor = 1 + self.below(3);
        let mut configs = vec![("min.insync.replicas".to_owned(), (1 + self.below(3)).to_string())];
        if self.below(2) == 0 {
            configs.push(("flush.messages".into(), "100".into()));
        }
        let topic = NewTopic {
            name: format!("topic-{}", self.below(8)),
            partition_count,
            replication_factor,
            configs: configs.into_iter().collect(),
            ..NewTopic::default()
        };
        let request =
            CreateTopicsRequest { topics: vec![topic], validate_only: false, topic_ids: Vec::new() };
        let decision = create_topics::decide(&self.cluster.view(), &request).unwrap();
        self.commit(decision.records);
    }

    /// With as many replicas as there are brokers, which are more the next time.
    fn create_internal_topic(&mut self, node: u32) {
        let Some(broker) = self.cluster.image.broker(NodeId::new(node)) else { return };
        let request = CreateInternalTopicRequest {
            broker_id: node,
            broker_epoch: broker.broker_epoch.get(),
            name: "__consumer_offsets".into(),
            partition_count: 3,
            replication_factor: 1 + self.below(3),
            ..CreateInternalTopicRequest::default()
        };
        if let Ok(decision) = create_internal_topic::decide(&self.cluster.view(), &request) {
            self.commit(decision.records);
        }
    }

    /// An administrator moves a partition, changes its target, or cancels that.
    fn reassign(&mut self) {
        let Some(of) = self.random_partition() else { return };
        let Some(topic) = self.cluster.image.topic(of.topic).map(|topic| topic.name.to_string()) else {
            return;
        };
        let mut brokers: Vec<u32> = (0..NODES).collect();
        brokers.shuffle(&mut self.random);
        brokers.truncate(1 + self.below(3) as usize);
        let reassignment = PartitionReassignment {
            partition: Some(NamedPartition { topic, partition: of.partition.get() }),
            target: (self.below(4) > 0).then_some(ReplicaAssignment { brokers }),
        };
        let request = ReassignPartitionsRequest {
            partitions: vec![reassignment],
            allow_fewer_replicas: self.below(3) == 0,
            validate_only: false,
            alone: false,
        };
        let had = self.cluster.image.partition(of).unwrap().original().count();
        let decision = reassign_partitions::decide(&self.cluster.view(), &request).unwrap();
        let is_accepted = decision.response.results[0].error.is_none();
        if self.commit(decision.records) && is_accepted && !request.allow_fewer_replicas {
            let now = self.cluster.image.partition(of).unwrap();
            assert!(now.target().count() >= had, "nobody asked for fewer replicas: {now:?}");
        }
    }

    /// An administrator cordons a broker, or lets it have new replicas again.
    fn cordon(&mut self, node: u32) {
        let is_cordoned = self.cluster.image.is_cordoned(NodeId::new(node));
        let request = cordon(node, !is_cordoned && self.below(2) == 0);
        if let Ok(decision) = alter_configs::decide(&self.cluster.view(), &request) {
            self.commit(decision.records);
        }
    }

    /// An administrator takes a broker out of the cluster, whose process may run on.
    fn unregister(&mut self, node: u32) {
        let id = NodeId::new(node);
        let image = &self.cluster.image;
        let Some(broker) = image.broker(id).cloned() else { return };
        let holds_nothing = image.replica_count(id) == 0;
        let is_unused = broker.state == BrokerState::Fenced || (image.is_cordoned(id) && holds_nothing);
        let request = UnregisterBrokerRequest { node_id: node };
        let decision = unregister_broker::decide(&self.cluster.view(), &request);
        assert_eq!(decision.is_ok(), is_unused, "{broker:?}");
        // With replicas it would be lost to them for good, as if its disk had failed.
        let Some(decision) = decision.ok().filter(|_| image.partitions_on(id).next().is_none()) else {
            return;
        };
        // Its process may register again, and then gets another epoch.
        self.history.epochs.remove(&broker.incarnation);
        self.commit(decision.records);
    }

    fn grow_topic(&mut self) {
        let Some(topic) = self.random_topic() else { return };
        let total_count = 1 + self.below(8);
        let request = CreatePartitionsRequest { topic, total_count, ..CreatePartitionsRequest::default() };
        if let Ok(decision) = create_partitions::decide(&self.cluster.view(), &request) {
            self.commit(decision.records);
        }
    }

    fn delete_topic(&mut self) {
        let Some(topic) = self.random_topic() else { return };
        let request =
            DeleteTopicsRequest { names: vec![topic], purge: self.below(3) == 0, ..Default::default() };
        let decision = delete_topics::decide(&self.cluster.view(), &request).unwrap();
        self.commit(decision.records);
    }

    /// Under any name, which may be taken.
    fn undelete_topic(&mut self) {
        let deleted: Vec<_> =
            self.cluster.image.deleted_topics().map(|(topic, _)| topic.name.to_string()).collect();
        let Some(name) = deleted.choose(&mut self.random).cloned() else { return };
        let new_name = format!("topic-{}", self.below(8));
        let request = UndeleteTopicRequest { name, new_name, ..Default::default() };
        if let Ok(decision) = undelete_topic::decide(&self.cluster.view(), &request) {
            self.commit(decision.records);
        }
    }

    fn alter_config(&mut self) {
        let (resource, name) = match self.random_topic() {
            Some(topic) if self.below(3) > 0 => (ConfigResource::Topic, topic),
            _ => (ConfigResource::Cluster, String::new()),
        };
        let mut request = AlterConfigsRequest {
            target: Some(ConfigTarget { resource: resource.into(), name }),
            ..AlterConfigsRequest::default()
        };
        if self.below(3) == 0 {
            request.clear.push("min.insync.replicas".into());
        } else {
            request.set.insert("min.insync.replicas".into(), (1 + self.below(3)).to_string());
        }
        let decision = alter_configs::decide(&self.cluster.view(), &request).unwrap();
        self.commit(decision.records);
    }

    fn administrate(&mut self) {
        let view = self.cluster.view();
        let records = match self.random.random_range(0..8) {
            0 if self.disks == Disks::Failing => {
                let unclean = ElectionType::Unclean.into();
                let request = ElectLeadersRequest { r#type: unclean, ..ElectLeadersRequest::default() };
                elect_leaders::decide(&view, &request).unwrap().records
            }
            1..4 => elect_leaders::decide(&view, &ElectLeadersRequest::default()).unwrap().records,
            4 => activate::decide(&view).records,
            _ => rebalance_leaders::decide(&view).records,
        };
        self.commit(records);
    }

    fn fail_disk(&mut self, node: u32) {
        let process = self.processes.get_mut(&node).unwrap();
        if let Some(id) = process.directories.first().filter(|_| process.session.is_some())
            && !process.failed.contains(id)
        {
            process.failed.push(id.clone());
        }
    }

    /// A broker reports the directories of replicas that have none, or whose directory is gone.
    fn assign(&mut self, node: u32) {
        let id = NodeId::new(node);
        let Some(broker) = self.cluster.image.broker(id).cloned() else { return };
        let Some(chosen) = broker.directories.choose(&mut self.random) else { return };
        let held: Vec<_> = self.cluster.image.partitions_on(id).collect();
        let unassigned = held.into_iter().filter(|of| {
            let known = self.cluster.image.partition(*of).and_then(|it| it.directory_of(id));
            known.is_none_or(|known| !broker.directories.contains(&known))
        });
        let assignments = unassigned.map(|of| DirectoryAssignment {
            topic_id: of.topic.to_wire(),
            partition: of.partition.get(),
            directory_id: chosen.to_wire(),
        });
        let request = AssignDirectoriesRequest {
            broker_id: node,
            broker_epoch: broker.broker_epoch.get(),
            assignments: assignments.collect(),
        };
        let decision = assign_directories::decide(&self.cluster.view(), &request).unwrap();
        self.commit(decision.records);
    }

    /// A broker reports damage, sometimes with an old leader epoch.
    fn find_damage(&mut self) {
        let Some(of) = self.random_partition() else { return };
        let image = self.cluster.image.partition(of).unwrap().clone();
        let node = *image.replicas.choose(&mut self.random).unwrap();
        if self.cluster.image.broker(node).is_none() {
            return;
        }
        let late = u32::from(self.below(6) == 0);
        let leader_epoch = LeaderEpoch::new(image.leader_epoch.get().wrapping_sub(late));
        self.report(of, node, leader_epoch, ReplicaCondition::Damaged);
        let now = self.cluster.image.partition(of).unwrap();
        // A replica that was being removed is dropped when the reassignment no longer waits for it.
        let is_known = now.is_damaged(node) || !now.has_replica(node);
        let is_recorded = is_known && now.leader_epoch > image.leader_epoch;
        assert!(late > 0 || is_recorded || now.leader_epoch == image.leader_epoch, "{now:?}");
    }

    /// Damaged replicas are emptied if another leads; without a leader, some are restored.
    fn repair(&mut self) {
        let all: Vec<_> = self.cluster.image.stored_partitions().map(|(of, it)| (of, it.clone())).collect();
        for (of, image) in all {
            for damaged in &image.damaged {
                let condition = match image.leader {
                    Some(_) => ReplicaCondition::BegunAnew,
                    None if self.below(2) == 0 => ReplicaCondition::Whole,
                    None => continue,
                };
                self.report(of, damaged.node, image.leader_epoch, condition);
            }
        }
    }

    fn report(
        &mut self,
        of: TopicPartition,
        node: NodeId,
        leader_epoch: LeaderEpoch,
        condition: ReplicaCondition,
    ) {
        let Some(broker) = self.cluster.image.broker(node).cloned() else { return };
        let report = ReplicaReport {
            topic_id: of.topic.to_wire(),
            partition: of.partition.get(),
            leader_epoch: leader_epoch.get(),
            condition: condition.into(),
            what: "a bit".into(),
        };
        let request = ReportReplicasRequest {
            broker_id: node.get(),
            broker_epoch: broker.broker_epoch.get(),
            replicas: vec![report],
        };
        let decision = report_replicas::decide(&self.cluster.view(), &request).unwrap();
        self.commit(decision.records);
    }

    /// A leader proposes a random ISR, often with an invalid or stale field.
    fn alter_isr(&mut self) {
        let Some(of) = self.random_partition() else { return };
        let image = self.cluster.image.partition(of).unwrap().clone();
        let Some(leader) = image.leader else { return };
        let mut isr: Vec<_> =
            image.replicas.iter().filter(|_| self.random.random_ratio(2, 3)).copied().collect();
        if !isr.contains(&leader) {
            match self.below(4) {
                // It steps down, mostly for members of the ISR.
                0 => isr.retain(|node| image.isr.contains(node) || self.random.random_ratio(1, 10)),
                _ => isr.push(leader),
            }
        }
        let maybe_stale =
            |random: &mut StdRng, value: u32| value.wrapping_sub(u32::from(random.random_ratio(1, 12)));
        let recovers = image.leader_recovery == LeaderRecovery::Recovering && isr.len() == 1;
        let mut new_isr: Vec<_> = isr.iter().map(|node| self.member(*node)).collect();
        let mut registered_since = false;
        for member in &mut new_isr {
            let old = self.random.random_ratio(1, 20);
            member.broker_epoch -= u64::from(old && member.broker_epoch > 0);
            registered_since |= old;
        }
        let wanted = AlterPartition {
            topic_id: of.topic.to_wire(),
            partition: of.partition.get(),
            leader_epoch: maybe_stale(&mut self.random, image.leader_epoch.get()),
            partition_epoch: maybe_stale(&mut self.random, image.partition_epoch.get()),
            new_isr,
            leader_recovery: i32::from(recovers && self.below(2) == 0),
        };
        let request = AlterPartitionsRequest {
            broker_id: leader.get(),
            broker_epoch: self.cluster.epoch(leader.get()).get(),
            partitions: vec![wanted],
        };
        let decision = alter_partitions::decide(&self.cluster.view(), &request).unwrap();
        let response = decision.response.partitions[0].clone();
        if !decision.records.is_empty() {
            let is_old = request.partitions[0].leader_epoch != image.leader_epoch.get()
                || request.partitions[0].partition_epoch != image.partition_epoch.get();
            assert!(!is_old, "a request with an old epoch changed {of}: {request:?}");
            assert!(!registered_since, "a request from before a registration changed {of}: {request:?}");
            let steps_down = !isr.contains(&leader);
            let is_legal = isr.iter().any(|node| image.isr.contains(node));
            let is_handover = isr.len() == 1 && image.leader_recovery == LeaderRecovery::Recovered;
            assert!(!steps_down || is_legal || is_handover, "{of}: stepped down by {request:?}");
        }
        self.history.in_sync.clone_from(&isr);
        let is_committed = self.commit(decision.records);
        self.history.in_sync.clear();
        if is_committed && response.error.is_none() {
            let now = self.cluster.image.partition(of).unwrap();
            assert_eq!(response.partition.unwrap(), now.to_record(of));
            // Where a replica was dropped, the leader leads in another epoch.
            let is_same_epoch = now.leader_epoch == image.leader_epoch;
            let again = alter_partitions::decide(&self.cluster.view(), &request).unwrap();
            assert!(
                again.records.is_empty() && again.response.partitions[0].error.is_none() == is_same_epoch,
                "a repeated request was refused"
            );
        }
    }

    fn member(&self, node: NodeId) -> IsrMember {
        let epoch = self.cluster.image.broker(node).map_or(BrokerEpoch::ZERO, |broker| broker.broker_epoch);
        IsrMember { broker_id: node.get(), broker_epoch: epoch.get() }
    }

    /// All brokers come back and catch up; all reassignments complete.
    fn heal(&mut self) {
        for node in 0..NODES {
            if self.cluster.image.is_cordoned(NodeId::new(node)) {
                let decision = alter_configs::decide(&self.cluster.view(), &cordon(node, false)).unwrap();
                self.cluster.commit(decision);
            }
        }
        for _ in 0..4 {
            for node in 0..NODES {
                if self.processes[&node].session.is_none() {
                    self.connect(node);
                }
                self.processes.get_mut(&node).unwrap().is_stopping = false;
                let id = NodeId::new(node);
                if self.cluster.image.broker(id).is_some_and(|it| it.state == BrokerState::ShuttingDown) {
                    self.end(node, None);
                    self.connect(node);
                }
                self.beat(node);
                self.assign(node);
            }
            self.cluster.now += Duration::from_millis(400);
        }
        let states = self.cluster.image.brokers().map(|broker| broker.state);
        assert!(states.eq([BrokerState::Active; NODES as usize]), "everybody serves");
        if self.disks == Disks::Reliable {
            assert_eq!(
                self.cluster.image.stored_leaderless_partitions().count(),
                0,
                "every log has a leader"
            );
        }
        // A leaderless partition is restored only in every second round, and its other damaged replicas are
        // emptied after that.
        for _ in 0..16 {
            self.repair();
        }
        let led: Vec<_> = self.cluster.image.partitions().map(|(of, it)| (of, it.clone())).collect();
        for (of, image) in led {
            let Some(leader) = image.leader else { continue };
            assert!(image.damaged.is_empty(), "a damaged replica was not emptied: {image:?}");
            let everybody: Vec<_> = image.replicas.iter().map(|node| self.member(*node)).collect();
            let request = AlterPartitionsRequest {
                broker_id: leader.get(),
                broker_epoch: self.cluster.epoch(leader.get()).get(),
                partitions: vec![AlterPartition {
                    topic_id: of.topic.to_wire(),
                    partition: of.partition.get(),
                    leader_epoch: image.leader_epoch.get(),
                    partition_epoch: image.partition_epoch.get(),
                    new_isr: everybody,
                    leader_recovery: 0,
                }],
            };
            let decision = alter_partitions::decide(&self.cluster.view(), &request).unwrap();
            let error = error_of(&decision.response.partitions[0].error);
            assert!(error == "NONE" || (error == "NEW_LEADER_ELECTED" && image.removing.contains(&leader)));
            self.history.in_sync.clone_from(&image.replicas);
            self.cluster.apply(&decision.records);
            self.history.check(&self.cluster.image, &self.cluster.view());
            self.history.in_sync.clear();
        }
        let stuck = self.cluster.image.reassigning_partitions();
        let stuck: Vec<_> = stuck.map(|of| self.cluster.image.partition(of).unwrap()).collect();
        assert!(stuck.iter().all(|image| image.leader.is_none()), "it has all that it needs: {stuck:?}");
        let decision = rebalance_leaders::decide(&self.cluster.view());
        assert_eq!(self.cluster.commit(decision), RebalanceProgress::Done);
        for (of, partition) in self.cluster.image.partitions().filter(|(_, it)| it.leader.is_some()) {
            assert_eq!(partition.leader, partition.preferred_leader(), "{of}: {partition:?}");
            assert_eq!(partition.isr.len(), partition.replicas.len());
        }
        self.history.check(&self.cluster.image, &self.cluster.view());
    }
}

fn run(seed: u64, disks: Disks) -> MetadataOffset {
    let mut simulation = Simulation::new(seed, disks);
    for _ in 0..250 {
        simulation.step();
    }
    simulation.heal();
    let image = &simulation.cluster.image;
    assert_eq!(Image::from_snapshot(&image.to_snapshot()).as_ref(), Ok(image));
    image.offset()
}

/// Runs seeds, and says which one failed. `VLTAVA_SEED` runs one alone, `VLTAVA_SEEDS` that many.
fn run_seeds(disks: Disks) {
    let bug = std::env::var(vltava_model::seeded::VARIABLE).ok();
    vltava_model::seeded::plant(bug.as_deref()).expect("a bug that this build holds");
    let from_env = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds = match from_env("VLTAVA_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..from_env("VLTAVA_SEEDS").unwrap_or(150),
    };
    for seed in seeds {
        let result = std::panic::catch_unwind(|| run(seed, disks));
        assert!(result.is_ok(), "\nseed {seed} failed: VLTAVA_SEED={seed} with --ignored runs it alone");
    }
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn every_entry_leaves_a_legal_state_and_everything_comes_back() {
    run_seeds(Disks::Reliable);
}

#[test]
fn a_few_seeds_pass() {
    for seed in 0..10 {
        println!("seed {seed}");
        run(seed, Disks::Reliable);
        run(seed, Disks::Failing);
    }
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn disks_that_fail_break_no_rule() {
    run_seeds(Disks::Failing);
}

#[test]
fn a_seed_is_deterministic() {
    assert_eq!(run(7, Disks::Failing), run(7, Disks::Failing));
}
