//! The cluster as the planner takes it, with the names of topics.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use vltava_client::{Admin, TopicSurvey};
use vltava_health::moves::is_automatic;
use vltava_health::topology::Topology;
use vltava_model::{NodeId, PartitionIndex, TopicId, TopicPartition};
use vltava_planner::{Broker, Cluster, Goal, Obstacle, Partition, PlanError};
use vltava_proto::v1::{
    BrokerLogDirs, BrokerMetadata, BrokerState, DescribeLogDirsRequest, LogDir, MetadataResponse,
    Reassignment,
};

use super::copy_progress::{CopyJob, PartitionName};
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::{client, disk_usage};

/// A leader measures a partition's load from when it begins to lead. For so long after a change of leader,
/// the partition may seem idle, or busy with clients that catch up.
const LOAD_SETTLES_SECONDS: u64 = 60;

#[derive(Debug, Default)]
pub struct PlannerInput {
    /// Partitions that are being moved have their future replicas here.
    pub cluster: Cluster,
    pub reassignments: Vec<Reassignment>,
    /// Whether some partition has changed its leader so recently that its load is not known.
    pub has_new_leaders: bool,
    names: BTreeMap<TopicId, String>,
    /// Active brokers whose disks could not be examined, with the reason.
    without_disks: Vec<(u32, String)>,
}

impl PlannerInput {
    /// # Errors
    /// When no broker with current metadata responds.
    pub async fn ask(context: &Context, admin: &Admin) -> CliResult<Self> {
        // Before the metadata: a move that ends in between has the same future replicas in both.
        let reassignments = admin.list_reassignments(Vec::new()).await?;
        let request = DescribeLogDirsRequest::default();
        let (metadata, disks) = tokio::join!(
            client::metadata_with_failover(admin.client(), context),
            admin.describe_log_dirs(request)
        );
        let metadata = metadata?;
        client::check_is_current(metadata.controller_id)?;
        let mut input = Self::of(metadata, &disks?, reassignments);
        if input.cluster.brokers.iter().any(|broker| broker.rack.is_some()) {
            let topics = TopicSurvey::default().refresh(admin).await?;
            input.cluster.preferred_racks = topics
                .iter()
                .filter(|topic| !topic.leader_preferred_racks.is_empty())
                .filter_map(|topic| {
                    Some((TopicId::from_slice(&topic.topic_id)?, topic.leader_preferred_racks.clone()))
                })
                .collect();
        }
        Ok(input)
    }

    pub fn of(metadata: MetadataResponse, disks: &[BrokerLogDirs], reassignments: Vec<Reassignment>) -> Self {
        let targets: BTreeMap<PartitionName, Vec<u32>> =
            reassignments.iter().map(|it| (partition_name(it), new_assignment(it))).collect();
        let replicas = disks.iter().flat_map(|broker| &broker.log_dirs).flat_map(|dir| &dir.replicas);
        let mut carried: BTreeMap<(&str, u32), (u64, u64)> = BTreeMap::new();
        let mut measured: BTreeMap<(&str, u32), u64> = BTreeMap::new();
        for replica in replicas {
            if let Some(seconds) = replica.measured_seconds {
                let longest = measured.entry((&replica.topic, replica.partition)).or_default();
                *longest = seconds.max(*longest);
            }
            let (bytes, load) = carried.entry((&replica.topic, replica.partition)).or_default();
            *bytes = replica.size_bytes.unwrap_or(0).max(*bytes);
            *load += replica.client_bytes_per_second;
        }
        let mut input = Self::default();
        for topic in &metadata.topics {
            let Some(id) = TopicId::from_slice(&topic.topic_id) else { continue };
            input.names.insert(id, topic.name.clone());
            for partition in &topic.partitions {
                let index = partition.partition;
                let target = targets.get(&(topic.name.clone(), index)).unwrap_or(&partition.replicas);
                let (bytes, load) = carried.get(&(topic.name.as_str(), index)).copied().unwrap_or_default();
                let seconds = measured.get(&(topic.name.as_str(), index));
                // The first leader has seen all load that there was.
                input.has_new_leaders |= partition.leader.is_some()
                    && partition.leader_epoch > 0
                    && seconds.is_some_and(|seconds| *seconds < LOAD_SETTLES_SECONDS);
                let of = TopicPartition::new(id, PartitionIndex::new(index));
                for node in target.iter().filter(|node| !partition.isr.contains(node)) {
                    input.cluster.out_of_sync.entry(of).or_default().push(NodeId::new(*node));
                }
                input.cluster.partitions.push(Partition {
                    of,
                    replicas: target.iter().copied().map(NodeId::new).collect(),
                    leader: partition.leader.map(NodeId::new),
                    bytes,
                    load,
                });
            }
        }
        input.reassignments = reassignments;
        for broker in metadata.brokers {
            let found = disks.iter().find(|found| found.broker_id == broker.node_id);
            let is_active = broker.state() == BrokerState::Active;
            let error = match found {
                Some(found) => found.error.as_ref().map(|error| error.message.clone()),
                None => Some("it was not asked".to_owned()),
            };
            if let Some(why) = error.filter(|_| is_active) {
                input.without_disks.push((broker.node_id, why));
            }
            let expected = input.bytes_to_receive(broker.node_id, found);
            input.cluster.brokers.push(planner_broker(
                broker,
                found.map_or(&[], |found| &found.log_dirs),
                expected,
            ));
        }
        input
    }

    /// The moves that an administrator started. Those of self-healing never hold up a command.
    pub fn manual_moves(&self) -> impl Iterator<Item = &Reassignment> {
        self.reassignments.iter().filter(|it| !is_automatic(it))
    }

    pub fn has_manual_moves(&self) -> bool {
        self.manual_moves().next().is_some()
    }

    /// The bytes that a broker has yet to copy for moves that are under way.
    fn bytes_to_receive(&self, broker: u32, found: Option<&BrokerLogDirs>) -> u64 {
        let coming = self.reassignments.iter().filter(|it| new_replicas(it).any(|new| new == broker));
        let coming: BTreeSet<PartitionName> = coming.map(partition_name).collect();
        if coming.is_empty() {
            return 0;
        }
        let used = found.into_iter().flat_map(|found| &found.log_dirs).filter(|dir| !dir.has_failed);
        let held = used.flat_map(|dir| &dir.replicas);
        let held: BTreeMap<(&str, u32), u64> = held
            .map(|replica| ((replica.topic.as_str(), replica.partition), replica.size_bytes.unwrap_or(0)))
            .collect();
        let missing = |partition: &Partition| {
            let (topic, index) = self.partition_name(partition.of);
            let has = held.get(&(topic.as_str(), index)).copied().unwrap_or(0);
            coming.contains(&(topic, index)).then(|| partition.bytes.saturating_sub(has))
        };
        self.cluster.partitions.iter().filter_map(missing).sum()
    }

    pub fn partition_name(&self, of: TopicPartition) -> PartitionName {
        // The planner returns only topics of this input.
        (self.names.get(&of.topic).cloned().unwrap_or_else(|| of.topic.to_string()), of.partition.get())
    }

    /// The id of a topic.
    ///
    /// # Errors
    /// When the topic does not exist.
    pub fn topic(&self, name: &str) -> CliResult<TopicId> {
        let found = self.names.iter().find(|(_, known)| *known == name).map(|(id, _)| *id);
        let missing = || CliError::new(Failure::NotFound, format!("no topic '{name}' exists"));
        found.ok_or_else(missing)
    }

    pub fn topics(&self) -> BTreeMap<&str, TopicId> {
        self.names.iter().map(|(id, name)| (name.as_str(), *id)).collect()
    }

    /// # Errors
    /// When no such broker is registered.
    pub fn broker(&self, id: u32) -> CliResult<&Broker> {
        let missing = || {
            let message = format!("no broker {id} is registered; `vltava brokers list` shows them");
            CliError::new(Failure::NotFound, message)
        };
        self.cluster.brokers.iter().find(|broker| broker.node.get() == id).ok_or_else(missing)
    }

    /// # Errors
    /// When no registered broker is in the rack.
    pub fn brokers_in(&self, rack: &str) -> CliResult<BTreeSet<u32>> {
        let racks = self.cluster.brokers.iter().map(|broker| (broker.node.get(), broker.rack.as_deref()));
        let topology: Topology = racks.collect();
        topology.nodes_in(rack).cloned().map_err(|error| CliError::new(Failure::NotFound, error.to_string()))
    }

    /// The cluster to plan with. Loads are not evened out while some are unknown: the partitions that the last
    /// plan has moved would seem idle, and be moved again.
    pub fn cluster_for(&self, goal: &Goal) -> Cow<'_, Cluster> {
        let mut cluster = Cow::Borrowed(&self.cluster);
        if self.has_new_leaders && matches!(goal, Goal::Balance | Goal::Leaders) {
            cluster.to_mut().partitions.iter_mut().for_each(|partition| partition.load = 0);
        }
        cluster
    }

    /// Plans as if a broker were drained, or were not.
    pub fn set_drained(&mut self, id: u32, is_drained: bool) {
        let brokers = self.cluster.brokers.iter_mut();
        brokers.filter(|broker| broker.node.get() == id).for_each(|broker| broker.is_drained = is_drained);
    }

    /// The copies of the selected moves.
    pub fn copy_job(&self, is_selected: impl Fn(&Reassignment) -> bool) -> CopyJob {
        let selected: BTreeMap<PartitionName, &Reassignment> = self
            .reassignments
            .iter()
            .filter(|it| is_selected(it))
            .map(|it| (partition_name(it), it))
            .collect();
        let copies = |partition: &Partition| {
            let name = self.partition_name(partition.of);
            let new = new_replicas(selected.get(&name)?).map(|broker| (broker, partition.bytes)).collect();
            Some((name, new))
        };
        CopyJob(self.cluster.partitions.iter().filter_map(copies).collect())
    }

    /// # Errors
    /// When the goal needs to place replicas, and the free space of a broker is unknown.
    pub fn check_disks_for(&self, goal: &Goal) -> CliResult {
        match (self.without_disks.first(), goal) {
            (None, _) | (_, Goal::Drain(_) | Goal::Leaders) => Ok(()),
            (Some((broker, why)), _) => {
                let message = format!("broker {broker} did not report its free disk space: {why}");
                Err(CliError::new(Failure::Unavailable, message))
            }
        }
    }

    /// The planner's error with the name of the topic, and what to do about it.
    pub fn refusal(&self, error: &PlanError) -> CliError {
        let PlanError::Partition { of, why: obstacle } = error else {
            return CliError::failed(error);
        };
        let (topic, partition) = self.partition_name(*of);
        let shown = |bytes: u64| disk_usage::size_text(Some(bytes));
        let (why, remedy) = match obstacle {
            Obstacle::NoSpace { bytes, free_bytes } => (
                format!(
                    "takes {}, and no broker that is eligible has room for more than {}",
                    shown(*bytes),
                    shown(*free_bytes)
                ),
                "add a broker or a disk, or make room: `vltava brokers list` shows what is free".to_owned(),
            ),
            Obstacle::Full { node, bytes, free_bytes } => (
                format!("takes {}, and broker {node} has room for {}", shown(*bytes), shown(*free_bytes)),
                "name another broker: `vltava brokers list` shows what is free".to_owned(),
            ),
            Obstacle::TooFewBrokers { .. } => (
                obstacle.to_string(),
                format!(
                    "add or name more brokers, or let the topic have fewer replicas: `vltava topics alter {topic} --replication-factor N`"
                ),
            ),
            Obstacle::TooFewRacks => (
                obstacle.to_string(),
                "add a broker in another rack, or start one that is down there; a plan in a file (`vltava topics reassign --file`) may put \
                 all replicas into one rack"
                    .to_owned(),
            ),
            Obstacle::NoOtherReplica(_) => (
                obstacle.to_string(),
                format!(
                    "start a broker that has it, or give it more replicas: `vltava topics alter {topic} --replication-factor 2`"
                ),
            ),
            Obstacle::AllReplicasDrained => (
                obstacle.to_string(),
                format!("start a broker that has it, spread it over the racks with `vltava rebalance`, or give it more \
                     replicas: `vltava topics alter {topic} --replication-factor 3`"),
            ),
            Obstacle::OtherReplicasDrained => (
                obstacle.to_string(),
                "`vltava brokers list` shows them; put one back with `vltava brokers drain ID --undo`".to_owned(),
            ),
            Obstacle::Unknown => (obstacle.to_string(), "`vltava topics describe` shows them".to_owned()),
        };
        let failure = if *obstacle == Obstacle::Unknown { Failure::NotFound } else { Failure::Failed };
        CliError::new(failure, format!("{topic}-{partition} {why}\n  {remedy}"))
    }
}

pub fn partition_name(it: &Reassignment) -> PartitionName {
    let named = it.partition.clone().unwrap_or_default();
    (named.topic, named.partition)
}

/// The replicas after the move.
pub fn new_assignment(it: &Reassignment) -> Vec<u32> {
    it.replicas.iter().copied().filter(|broker| !it.removing_replicas.contains(broker)).collect()
}

/// The replicas before the move.
pub fn old_assignment(it: &Reassignment) -> Vec<u32> {
    it.replicas.iter().copied().filter(|broker| !it.adding_replicas.contains(broker)).collect()
}

/// The brokers that copy the partition.
pub fn new_replicas(it: &Reassignment) -> impl Iterator<Item = u32> {
    it.adding_replicas.iter().copied().filter(|broker| !it.removing_replicas.contains(broker))
}

fn planner_broker(broker: BrokerMetadata, directories: &[LogDir], expected: u64) -> Broker {
    let used: Vec<&LogDir> = directories.iter().filter(|directory| !directory.has_failed).collect();
    let usable = |directory: &&LogDir| directory.free_bytes.saturating_sub(directory.min_free_bytes);
    // A broker gives each directory the same number of replicas, however full it is: so the fullest one sets
    // the limit.
    let free_bytes = used.iter().map(usable).min().unwrap_or(0).saturating_mul(used.len() as u64);
    Broker {
        node: NodeId::new(broker.node_id),
        is_active: broker.state() == BrokerState::Active,
        is_cordoned: broker.is_cordoned,
        is_drained: broker.is_drained,
        rack: broker.rack,
        capacity: used.iter().map(|directory| directory.total_bytes).sum(),
        free_bytes: free_bytes.saturating_sub(expected),
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{LogDirReplica, NamedPartition, PartitionMetadata, TopicMetadata};

    use super::*;

    /// Brokers 1 to 3; `t-0` of 100 bytes goes from 1 to 2, where 30 of them are.
    fn example() -> PlannerInput {
        let partition = PartitionMetadata { replicas: vec![1, 2], leader: Some(1), ..Default::default() };
        let topic_id = TopicId::new(7).to_wire();
        let topic =
            TopicMetadata { name: "t".into(), topic_id, partitions: vec![partition], ..Default::default() };
        let broker =
            |node_id| BrokerMetadata { node_id, state: BrokerState::Active.into(), ..Default::default() };
        let metadata = MetadataResponse {
            brokers: (1..4).map(broker).collect(),
            topics: vec![topic],
            ..Default::default()
        };
        let directory = |size| LogDir {
            total_bytes: 1000,
            free_bytes: 500,
            min_free_bytes: 100,
            replicas: vec![LogDirReplica { topic: "t".into(), size_bytes: size, ..Default::default() }],
            ..Default::default()
        };
        let disks = |broker_id, log_dirs| BrokerLogDirs { broker_id, log_dirs, error: None };
        let failed = LogDir { has_failed: true, ..directory(None) };
        let fuller = LogDir { free_bytes: 150, replicas: Vec::new(), ..directory(None) };
        let disks =
            [disks(1, vec![directory(Some(100)), fuller]), disks(2, vec![directory(Some(30)), failed])];
        let on_its_way = Reassignment {
            partition: Some(NamedPartition { topic: "t".into(), partition: 0 }),
            replicas: vec![1, 2],
            adding_replicas: vec![2],
            removing_replicas: vec![1],
            ..Default::default()
        };
        PlannerInput::of(metadata, &disks, vec![on_its_way])
    }

    #[test]
    fn partitions_are_planned_with_their_future_replicas() {
        let input = example();
        let partition = &input.cluster.partitions[0];
        assert_eq!((partition.replicas.as_slice(), partition.bytes), ([NodeId::new(2)].as_slice(), 100));
        assert_eq!(input.copy_job(|_| true), CopyJob(BTreeMap::from([(("t".into(), 0), vec![(2, 100)])])));
        assert_eq!(input.copy_job(|_| false), CopyJob::default());
    }

    #[test]
    fn load_counts_only_when_new_leaders_have_measured_it() {
        let load = |leader_epoch, measured_seconds| {
            let partition = PartitionMetadata { leader: Some(1), leader_epoch, ..Default::default() };
            let topic_id = TopicId::new(7).to_wire();
            let topic = TopicMetadata { topic_id, partitions: vec![partition], ..Default::default() };
            let leader = LogDirReplica { client_bytes_per_second: 9, measured_seconds, ..Default::default() };
            let follower =
                LogDirReplica { measured_seconds: measured_seconds.and(Some(0)), ..Default::default() };
            let log_dirs = vec![LogDir { replicas: vec![leader, follower], ..Default::default() }];
            let disks = [BrokerLogDirs { broker_id: 1, log_dirs, error: None }];
            let metadata = MetadataResponse { topics: vec![topic], ..Default::default() };
            PlannerInput::of(metadata, &disks, Vec::new()).cluster_for(&Goal::Balance).partitions[0].load
        };
        assert_eq!(load(1, Some(59)), 0);
        assert_eq!([load(1, Some(60)), load(0, Some(5)), load(1, None)], [9; 3]);
    }

    #[test]
    fn room_excludes_the_reserve_of_each_directory_and_pending_copies() {
        let input = example();
        let free_bytes: Vec<_> =
            input.cluster.brokers.iter().map(|broker| (broker.capacity, broker.free_bytes)).collect();
        assert_eq!(free_bytes, [(2000, 100), (1000, 400 - 70), (0, 0)]);
        let error = input.check_disks_for(&Goal::Balance).unwrap_err();
        assert!(error.to_string().contains("broker 3 did not report"), "{error}");
        assert!(input.check_disks_for(&Goal::Leaders).is_ok());
    }

    #[test]
    fn refusals_name_the_partition() {
        let of = TopicPartition::new(TopicId::new(7), PartitionIndex::new(0));
        let why = Obstacle::NoSpace { bytes: 2048, free_bytes: 1024 };
        let error = example().refusal(&PlanError::Partition { of, why }).to_string();
        assert!(error.starts_with("t-0 takes 2.00KiB, and no broker"), "{error}");
    }
}
