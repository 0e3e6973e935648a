//! A plan, to be shown and submitted: the load of each broker before and after, what is copied, and how long
//! that takes.
//!
//! Its JSON is also a plan in Kafka's format, with additional fields.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indicatif::HumanDuration;
use serde::Serialize;
use vltava_health::moves::is_automatic;
use vltava_model::{NodeId, TopicPartition};
use vltava_planner::{BrokerUsage, Goal, Move, plan};
use vltava_proto::v1::{MetadataResponse, NamedPartition, TopicMetadata};

use super::copy_progress::{CopyJob, throttled_time};
use super::planner_input::{PlannerInput, new_assignment, old_assignment, partition_name};
use super::throttle::{self, Throttles};
use crate::disk_usage;
use crate::exit::CliResult;
use crate::output::{Rows, grouped, numbers, or_dash};
use crate::text::one_line;

/// Partitions in a table.
const ROWS_MAX: usize = 20;

#[derive(Debug, Serialize)]
pub struct Plan {
    /// The version of Kafka's format.
    version: u32,
    pub partitions: Vec<PartitionChange>,
    bytes_to_copy: u64,
    /// The duration, if brokers have throttles from which it can be estimated.
    seconds: Option<u64>,
    brokers: Vec<BrokerChange>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct PartitionChange {
    pub topic: String,
    pub partition: u32,
    /// The brokers after the move, with the leader first.
    pub replicas: Vec<u32>,
    pub replicas_before: Vec<u32>,
    bytes_to_copy: u64,
}

#[derive(Debug, Serialize)]
struct BrokerChange {
    id: u32,
    rack: Option<String>,
    before: BrokerLoad,
    after: BrokerLoad,
    bytes_to_receive: u64,
    #[serde(skip)]
    bytes_to_send: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
struct BrokerLoad {
    leaders: u64,
    replicas: u64,
    bytes: u64,
    /// Produced and consumed bytes of the partitions that the broker leads.
    client_bytes_per_second: u64,
}

impl From<BrokerUsage> for BrokerLoad {
    fn from(BrokerUsage { replicas, leaders, bytes, load }: BrokerUsage) -> Self {
        Self { leaders, replicas, bytes, client_bytes_per_second: load }
    }
}

impl PartitionChange {
    pub fn named(&self) -> NamedPartition {
        NamedPartition { topic: self.topic.clone(), partition: self.partition }
    }

    fn new_replicas(&self) -> impl Iterator<Item = u32> {
        self.replicas.iter().copied().filter(|broker| !self.replicas_before.contains(broker))
    }
}

impl Plan {
    /// # Errors
    /// When the goal can't be reached.
    pub fn of(input: &PlannerInput, goal: &Goal) -> CliResult<Self> {
        input.check_disks_for(goal)?;
        let moves = plan(&input.cluster_for(goal), goal).map_err(|impossible| input.refusal(&impossible))?;
        let mut plan = Self::from_moves(input, &moves);
        match goal {
            Goal::Exactly(targets) => plan.include_repairs(input, |of| targets.contains_key(&of)),
            Goal::Within { topics, .. } => plan.include_repairs(input, |of| topics.contains(&of.topic)),
            _ => {}
        }
        Ok(plan)
    }

    /// The planner assumes that automatic moves complete. Where the user has named the brokers, success must mean
    /// that the replicas are there, so the plan includes those copies.
    fn include_repairs(&mut self, input: &PlannerInput, is_named: impl Fn(TopicPartition) -> bool) {
        let repairs: BTreeMap<_, _> = input
            .reassignments
            .iter()
            .filter(|it| is_automatic(it))
            .map(|it| (partition_name(it), it))
            .collect();
        let positions: BTreeMap<_, usize> =
            self.partitions.iter().map(|it| (it.topic.clone(), it.partition)).zip(0..).collect();
        for partition in input.cluster.partitions.iter().filter(|it| is_named(it.of)) {
            let name = input.partition_name(partition.of);
            let Some(repair) = repairs.get(&name) else { continue };
            let position = positions.get(&name).copied().unwrap_or(self.partitions.len());
            if position == self.partitions.len() {
                self.partitions.push(PartitionChange {
                    topic: name.0,
                    partition: name.1,
                    replicas: new_assignment(repair),
                    replicas_before: Vec::new(),
                    bytes_to_copy: 0,
                });
            }
            let change = &mut self.partitions[position];
            change.replicas_before = old_assignment(repair);
            change.bytes_to_copy = partition.bytes * change.new_replicas().count() as u64;
        }
        self.bytes_to_copy = self.partitions.iter().map(|it| it.bytes_to_copy).sum();
    }

    fn from_moves(input: &PlannerInput, moves: &[Move]) -> Self {
        let raw = |nodes: &[NodeId]| nodes.iter().map(|node| node.get()).collect::<Vec<_>>();
        let known: BTreeMap<_, _> =
            input.cluster.partitions.iter().map(|partition| (partition.of, partition)).collect();
        let (mut sent, mut received) = (BTreeMap::new(), BTreeMap::new());
        let mut partitions = Vec::with_capacity(moves.len());
        for it in moves {
            let before = known[&it.of];
            let (topic, partition) = input.partition_name(it.of);
            let planned = PartitionChange {
                topic,
                partition,
                replicas: raw(&it.replicas),
                replicas_before: raw(&before.replicas),
                bytes_to_copy: it.bytes,
            };
            for broker in planned.new_replicas() {
                *received.entry(broker).or_default() += before.bytes;
            }
            if let Some(leader) = before.leader {
                *sent.entry(leader.get()).or_default() += it.bytes;
            }
            partitions.push(planned);
        }
        let (before, after) = (input.cluster.usage(), input.cluster.after(moves).usage());
        let rack = |node| input.cluster.brokers.iter().find(|broker| broker.node == node)?.rack.clone();
        let change = |(node, carried): (&NodeId, &BrokerUsage)| BrokerChange {
            id: node.get(),
            rack: rack(*node),
            before: (*carried).into(),
            after: after.get(node).copied().unwrap_or_default().into(),
            bytes_to_receive: received.get(&node.get()).copied().unwrap_or(0),
            bytes_to_send: sent.get(&node.get()).copied().unwrap_or(0),
        };
        Self {
            version: 1,
            bytes_to_copy: moves.iter().map(|it| it.bytes).sum(),
            seconds: None,
            brokers: before.iter().map(change).collect(),
            partitions,
        }
    }

    pub fn estimate_duration(&mut self, throttles: &Throttles) {
        let sent = self.brokers.iter().map(|broker| (broker.id, broker.bytes_to_send)).collect();
        self.seconds = throttled_time(&sent, |broker| throttles.of(broker)).map(|time| time.as_secs());
    }

    /// Brokers that send replicas to others.
    pub fn senders(&self) -> Vec<u32> {
        self.brokers.iter().filter(|broker| broker.bytes_to_send > 0).map(|broker| broker.id).collect()
    }

    /// Whether replicas are moved or added; otherwise only leaders change.
    pub fn adds_replicas(&self) -> bool {
        self.partitions.iter().any(|partition| partition.new_replicas().next().is_some())
    }

    /// A partition that would have fewer replicas than before.
    pub fn with_fewer_replicas(&self) -> Option<&PartitionChange> {
        self.partitions.iter().find(|partition| partition.replicas.len() < partition.replicas_before.len())
    }

    /// The number of partitions whose replicas are in several racks now, and would be in one.
    pub fn count_newly_in_one_rack(&self) -> usize {
        let racks: BTreeMap<u32, Option<&str>> =
            self.brokers.iter().map(|broker| (broker.id, broker.rack.as_deref())).collect();
        let count = |brokers: &[u32]| {
            brokers.iter().filter_map(|broker| racks.get(broker)).collect::<BTreeSet<_>>().len()
        };
        let is_gathered = |it: &&PartitionChange| {
            it.replicas.len() > 1 && count(&it.replicas) == 1 && count(&it.replicas_before) > 1
        };
        self.partitions.iter().filter(is_gathered).count()
    }

    /// Partitions that do not have the planned replicas. Deleted ones do not count.
    pub fn misplaced(&self, metadata: &MetadataResponse) -> Vec<&PartitionChange> {
        let topics: BTreeMap<&str, &TopicMetadata> =
            metadata.topics.iter().map(|topic| (topic.name.as_str(), topic)).collect();
        let is_misplaced = |planned: &&PartitionChange| {
            let partitions = topics.get(planned.topic.as_str()).map(|topic| &topic.partitions);
            let found = partitions.into_iter().flatten().find(|it| it.partition == planned.partition);
            found.is_some_and(|found| found.replicas != planned.replicas)
        };
        self.partitions.iter().filter(is_misplaced).collect()
    }

    pub fn copy_job(&self) -> CopyJob {
        let copies = |partition: &PartitionChange| {
            let new: Vec<u32> = partition.new_replicas().collect();
            let size = partition.bytes_to_copy / (new.len() as u64).max(1);
            (
                (partition.topic.clone(), partition.partition),
                new.into_iter().map(|broker| (broker, size)).collect(),
            )
        };
        CopyJob(self.partitions.iter().map(copies).collect())
    }

    /// For people: the brokers, the first partitions, and the cost.
    pub fn table(&self, throttles: &Throttles) -> String {
        let mut text = self.brokers_table();
        text.push('\n');
        let mut rows = Rows::new(&["topic", "partition", "replicas", "to copy"]);
        for partition in self.partitions.iter().take(ROWS_MAX) {
            let bytes = partition.new_replicas().next().map(|_| partition.bytes_to_copy);
            rows.add([
                one_line(&partition.topic),
                partition.partition.to_string(),
                changed(&numbers(&partition.replicas_before), &numbers(&partition.replicas)),
                disk_usage::size_text(bytes),
            ]);
        }
        text.push_str(&rows.render());
        if let Some(more) = self.partitions.len().checked_sub(ROWS_MAX + 1) {
            text.push_str(&format!(
                "and {} more; --dry-run --output json shows all\n",
                grouped(more as u64 + 1)
            ));
        }
        text.push_str(&format!("\n{}\n", self.cost(throttles)));
        text
    }

    fn brokers_table(&self) -> String {
        let mut rows = Rows::new(&["broker", "rack", "leaders", "load", "replicas", "size", "to receive"]);
        let size = |bytes| disk_usage::size_text(Some(bytes));
        for BrokerChange { id, rack, before, after, bytes_to_receive, .. } in &self.brokers {
            let rate = |load: &BrokerLoad| format!("{}/s", size(load.client_bytes_per_second));
            rows.add([
                id.to_string(),
                or_dash(rack.as_deref().map(one_line)),
                changed(&before.leaders.to_string(), &after.leaders.to_string()),
                changed(&rate(before), &rate(after)),
                changed(&before.replicas.to_string(), &after.replicas.to_string()),
                changed(&size(before.bytes), &size(after.bytes)),
                disk_usage::size_text(Some(*bytes_to_receive).filter(|bytes| *bytes > 0)),
            ]);
        }
        rows.render()
    }

    /// The amount to copy, and the duration if it is known.
    pub fn cost(&self, throttles: &Throttles) -> String {
        let count = partitions(self.partitions.len());
        if !self.adds_replicas() {
            return format!("{count} to change, nothing to copy.");
        }
        let bytes = disk_usage::size_text(Some(self.bytes_to_copy));
        match (self.seconds, throttles.text().map(|text| throttle::with_config_name(&text))) {
            (Some(seconds), Some(limit)) => {
                let time = HumanDuration(Duration::from_secs(seconds.max(1)));
                format!("{count} to change, {bytes} to copy in about {time}: {limit}.")
            }
            (None, Some(limit)) => format!("{count} to change, {bytes} to copy: {limit}."),
            (_, None) => format!(
                "{count} to change, {bytes} to copy as fast as disks and networks allow; how long that takes is shown once it runs."
            ),
        }
    }
}

pub fn partitions(count: usize) -> String {
    format!("{} partition{}", grouped(count as u64), if count == 1 { "" } else { "s" })
}

/// In one word, so that columns stay separate for `awk`.
fn changed(before: &str, after: &str) -> String {
    if before == after { before.to_owned() } else { format!("{before}->{after}") }
}
