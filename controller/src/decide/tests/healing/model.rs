//! A cluster that runs rounds of self-healing. Copies complete only on request, and sizes are in percent of a disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vltava_healing::{DiskReport, Healer, HealingPlan};
use vltava_metadata::{ConfigTarget, Image, PartitionImage, record};
use vltava_model::{DirectoryId, Level, NodeId, TopicId, TopicPartition};
use vltava_proto::v1::*;

use crate::decide::tests::cluster::{Cluster, directory, raw, registration};
use crate::decide::*;
use crate::healing_exchange::HealingExchange;

pub(super) const DELAY: u64 = 1800;
const PERCENT: u64 = 1 << 20;

pub(super) struct HealedCluster {
    pub cluster: Cluster,
    healer: Healer,
    pub exchange: HealingExchange,
    sizes: BTreeMap<TopicId, u64>,
    /// What other programs have stored on each disk.
    foreign: BTreeMap<DirectoryId, u64>,
    pub filling: Vec<DirectoryId>,
    /// Brokers that send no further reports.
    pub silent: Vec<u32>,
    pub local_moves: BTreeMap<u32, Vec<DirectoryMove>>,
    pub plan: HealingPlan,
    pub steps: usize,
}

pub(super) fn disk(node: u32, number: u32) -> DirectoryId {
    DirectoryId::from_slice(&directory(node, number)).unwrap()
}

impl HealedCluster {
    /// Has one broker for each letter, which is its rack; `-` stands for none.
    pub fn new(racks: &str, disks: u32) -> Self {
        Self::at(Level::HIGHEST, racks, disks)
    }

    pub fn at(level: Level, racks: &str, disks: u32) -> Self {
        let mut it = Self {
            cluster: Cluster::at(level),
            healer: Healer::default(),
            exchange: HealingExchange::default(),
            sizes: BTreeMap::new(),
            foreign: BTreeMap::new(),
            filling: Vec::new(),
            silent: Vec::new(),
            local_moves: BTreeMap::new(),
            plan: HealingPlan::default(),
            steps: 0,
        };
        for (node, rack) in (1..).zip(racks.chars()) {
            it.join(node, rack, disks);
        }
        it
    }

    pub fn join(&mut self, node: u32, rack: char, disks: u32) {
        let request = RegisterBroker {
            rack: (rack != '-').then(|| rack.to_string()),
            directories: (0..disks).map(|number| directory(node, number)).collect(),
            ..registration(node, 1)
        };
        self.cluster.commit(register_broker::decide(&self.cluster.view(), &request).unwrap());
        self.unfence(node);
    }

    pub fn unfence(&mut self, node: u32) {
        self.exchange.record_presence(NodeId::new(node));
        self.cluster.unfence(node);
    }

    /// Fences brokers, and lets the controller notice it.
    pub fn lose(&mut self, nodes: &[u32]) {
        nodes.iter().for_each(|node| self.cluster.fence(*node));
        self.pass(0);
    }

    pub fn fail_first_disk(&mut self, node: u32) {
        self.cluster
            .beat(node, Heartbeat { failed_directories: vec![directory(node, 0)], ..Heartbeat::default() });
        self.pass(0);
    }

    /// Creates a topic whose replicas are on their brokers' first disks.
    pub fn topic(&mut self, name: &str, assignments: &[&[u32]], size: u64) -> TopicId {
        let id = self.cluster.topic(name, assignments, &[("min.insync.replicas", "2")]);
        self.sizes.insert(id, size * PERCENT);
        let topic = self.cluster.image.topic(id).unwrap().clone();
        let placed = topic.partitions().map(|(index, before)| {
            let after = PartitionImage {
                directories: before.replicas.iter().map(|node| Some(disk(node.get(), 0))).collect(),
                partition_epoch: before.partition_epoch.next(),
                ..PartitionImage::clone(before)
            };
            record::partition(topic.topic_partition(index), &after)
        });
        self.cluster.apply(&placed.collect::<Vec<_>>());
        id
    }

    pub fn occupy(&mut self, disk: DirectoryId, size: u64) {
        self.foreign.insert(disk, size * PERCENT);
    }

    pub fn set(&mut self, name: &str, value: &str) {
        self.cluster.apply(&[record::config(&ConfigTarget::Cluster, name, Some(value))]);
    }

    pub fn drain(&mut self, node: u32) {
        self.cluster.apply(&[record::config(
            &ConfigTarget::Broker(NodeId::new(node)),
            "drained",
            Some("true"),
        )]);
    }

    pub fn approve(&mut self, brokers: &[u32]) -> Result<Vec<u32>, Refusal> {
        let request = ApproveHealingRequest { broker_ids: brokers.to_vec() };
        let approved = self.cluster.commit(approve_healing::decide(&self.cluster.view(), &request)?);
        self.exchange.resume_postponed();
        self.pass(0);
        Ok(approved.broker_ids)
    }

    /// Reassigns partition 0 as an administrator, or cancels its move.
    pub fn reassign(&mut self, topic: &str, target: Option<&[u32]>) {
        let wanted = PartitionReassignment {
            partition: Some(NamedPartition { topic: topic.into(), partition: 0 }),
            target: target.map(|brokers| ReplicaAssignment { brokers: brokers.to_vec() }),
        };
        let request =
            ReassignPartitionsRequest { partitions: vec![wanted], alone: true, ..Default::default() };
        let view = self.cluster.view();
        self.exchange.postpone(reassign_partitions::cancelled_repairs(&view, &request), view.now);
        let decision = reassign_partitions::decide(&view, &request).unwrap();
        assert_eq!(self.cluster.commit(decision).results[0].error, None);
    }

    /// The new controller has only a snapshot.
    pub fn fail_over(&mut self) {
        self.cluster.image = Image::from_snapshot(&self.cluster.image.to_snapshot()).unwrap();
        self.cluster.now = Duration::ZERO;
        self.healer = Healer::default();
        self.exchange = HealingExchange::default();
        self.plan = HealingPlan::default();
        self.pass(0);
    }

    /// Advances the clock, and runs enough rounds to request sizes and to act on them.
    pub fn pass(&mut self, seconds: u64) {
        self.cluster.now += Duration::from_secs(seconds);
        for _ in 0..4 {
            let basis = self.plan_round();
            self.commit_round(&basis);
        }
    }

    pub fn plan_round(&mut self) -> Arc<Image> {
        let image = Arc::new(self.cluster.image.clone());
        let config = image.healing_config(&|name| self.cluster.settings.in_file(name));
        for node in image.active_brokers().map(|it| it.node_id).filter(|it| !self.silent.contains(&it.get()))
        {
            let request = ReportDisksRequest {
                broker_id: node.get(),
                broker_epoch: self.cluster.epoch(node.get()).get(),
                disks: image
                    .broker(node)
                    .unwrap()
                    .directories
                    .iter()
                    .map(|id| self.usage(node, *id))
                    .collect(),
                has_replicas: self.plan.wants_replicas,
                moves: self.local_moves.get(&node.get()).cloned().unwrap_or_default(),
            };
            let report = DiskReport::from_proto(&request, self.cluster.now).unwrap();
            let response = self.exchange.record_report(node, report, config.mode);
            let moves = self.local_moves.entry(node.get()).or_default();
            moves.extend(response.moves);
            moves.retain(|_| response.is_healing_on);
        }
        self.plan = self.healer.plan(&self.exchange.begin_round(image.clone(), config, self.cluster.now));
        self.exchange.end_round(&self.plan, config.mode);
        image
    }

    pub fn commit_round(&mut self, basis: &Image) {
        let cluster = &mut self.cluster;
        for ended in &self.plan.ended {
            cluster.commit(heal::store_ended(&cluster.view(), *ended));
        }
        if let Some(absences) = self.plan.absences.clone() {
            cluster.commit(heal::store_absences(&cluster.view(), basis, absences));
        }
        let taken = heal::take_steps(&cluster.view(), basis, &self.plan.steps);
        self.steps += taken.records.len();
        cluster.commit(taken);
    }

    fn usage(&self, node: NodeId, id: DirectoryId) -> DiskUsage {
        let held = self.cluster.image.partitions().filter(|(_, it)| it.directory_of(node) == Some(id));
        let replicas = held.map(|(of, it)| ReplicaUsage {
            topic_id: of.topic.to_wire(),
            partition: of.partition.get(),
            bytes: if it.emptied.contains(&node) { 0 } else { self.sizes[&of.topic] },
            is_in_sync: it.isr.contains(&node),
        });
        let replicas: Vec<_> = replicas.collect();
        let used_bytes =
            replicas.iter().map(|it| it.bytes).sum::<u64>() + self.foreign.get(&id).unwrap_or(&0);
        DiskUsage {
            directory_ids: vec![id.to_wire()],
            path: "/data".into(),
            used_bytes,
            free_bytes: 100 * PERCENT - used_bytes,
            full_in_seconds: self.filling.contains(&id).then_some(600),
            replicas: if self.plan.wants_replicas { replicas } else { Vec::new() },
            ..DiskUsage::default()
        }
    }

    /// The usage of a broker's first disk.
    pub fn used(&self, node: u32) -> u64 {
        self.usage(NodeId::new(node), disk(node, 0)).used_bytes / PERCENT
    }

    /// Brings all working replicas in sync, except on full disks.
    pub fn catch_up(&mut self) {
        let image = self.cluster.image.clone();
        for (of, partition) in image.partitions() {
            let mut isr = partition.replicas.clone();
            isr.retain(|node| {
                self.cluster.view().may_lead(*node, partition)
                    && (partition.isr.contains(node) || self.used(node.get()) < 100)
            });
            if partition.leader.is_some() && isr.len() > partition.isr.len() {
                self.expand_isr(of, partition, &raw(&isr));
            }
        }
    }

    fn expand_isr(&mut self, of: TopicPartition, partition: &PartitionImage, isr: &[u32]) {
        let mut request = self.cluster.alter(partition.leader.unwrap().get(), of.topic, isr);
        request.partitions[0].partition = of.partition.get();
        request.partitions[0].leader_epoch = partition.leader_epoch.get();
        request.partitions[0].partition_epoch = partition.partition_epoch.get();
        let response = self.cluster.commit(alter_partitions::decide(&self.cluster.view(), &request).unwrap());
        let error = response.partitions[0].error.as_ref();
        assert!(error.is_none_or(|it| it.name == "NEW_LEADER_ELECTED"), "{error:?}");
    }

    /// Completes copies until no new one starts, even after another delay.
    pub fn settle(&mut self) {
        for _ in 0..50 {
            let before = self.steps;
            self.catch_up();
            self.pass(0);
            self.pass(DELAY);
            if self.steps == before {
                return;
            }
        }
        panic!("replicas keep moving: {:?}", self.plan);
    }

    /// The future brokers of partition 0, sorted.
    pub fn target(&self, topic: TopicId) -> Vec<u32> {
        let mut target: Vec<u32> = self.cluster.partition(topic, 0).target().map(NodeId::get).collect();
        target.sort_unstable();
        target
    }

    pub fn moving(&self) -> usize {
        self.cluster.image.reassigning_partitions().count()
    }

    pub fn states(&self) -> Vec<RepairState> {
        self.plan.repairs.iter().map(Repair::state).collect()
    }
}
