//! Which partitions take reads and writes, and how many replicas in sync each has to spare.

use std::collections::BTreeSet;
use std::fmt;

use vltava_proto::v1::{PartitionDescription, TopicDescription};

use super::{Count, FaultTolerance, Problem, named_nodes, some_of};
use crate::moves::Moves;

/// A partition with what its health depends on.
pub(super) struct Partition<'a> {
    topic: &'a str,
    index: u32,
    pub has_leader: bool,
    /// The replicas in sync.
    pub in_sync: &'a [u32],
    /// The replicas that are not in sync, without those that still copy the partition for the first time.
    pub missing: Vec<u32>,
    /// `min.insync.replicas`, as far as the partition has so many replicas: with fewer in sync it takes no
    /// records with `acks=all`.
    pub needed: usize,
    pub expected_in_sync: usize,
    is_damaged: bool,
}

impl fmt::Display for Partition<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

impl<'a> Partition<'a> {
    fn of(topic: &'a TopicDescription, partition: &'a PartitionDescription, moves: &Moves) -> Option<Self> {
        let metadata = partition.metadata.as_ref()?;
        let countable = moves.countable_replicas(&topic.name, metadata);
        Some(Self {
            topic: &topic.name,
            index: metadata.partition,
            has_leader: metadata.leader.is_some(),
            missing: moves.behind(&topic.name, metadata),
            needed: countable.min(topic.min_insync_replicas.unwrap_or(1) as usize).max(1),
            expected_in_sync: moves.expected_in_sync(&topic.name, metadata),
            is_damaged: !partition.damaged_replicas.is_empty(),
            in_sync: &metadata.isr,
        })
    }

    fn is_writable(&self) -> bool {
        self.has_leader && self.in_sync.len() >= self.needed
    }

    fn is_complete(&self) -> bool {
        self.in_sync.len() >= self.expected_in_sync
    }
}

/// All partitions of a cluster.
pub(super) struct Partitions<'a>(Vec<Partition<'a>>);

impl<'a> Partitions<'a> {
    pub fn of(topics: &'a [TopicDescription], moves: &Moves) -> Self {
        let named = topics.iter().flat_map(|topic| topic.partitions.iter().map(move |at| (topic, at)));
        Self(named.filter_map(|(topic, partition)| Partition::of(topic, partition, moves)).collect())
    }

    pub fn iter(&self) -> impl Iterator<Item = &Partition<'a>> {
        self.0.iter()
    }

    pub fn count(&self) -> Count {
        let is_healthy = |it: &&Partition<'_>| it.is_writable() && it.is_complete() && !it.is_damaged;
        Count { all: self.0.len(), healthy: self.0.iter().filter(is_healthy).count() }
    }

    pub fn writable(&self) -> usize {
        self.0.iter().filter(|partition| partition.is_writable()).count()
    }

    /// How many brokers may fail, whichever they are, before a partition that takes writes has too few
    /// replicas in sync.
    pub fn tolerance(&self) -> Option<FaultTolerance> {
        let spare = |it: &Partition<'_>| it.in_sync.len() - it.needed;
        let writable = || self.0.iter().filter(|partition| partition.is_writable());
        let nodes = writable().map(spare).min()?;
        let tight: Vec<_> = writable().filter(|it| spare(it) == nodes).collect();
        let need = if tight.len() == 1 { "needs" } else { "need" };
        Some(FaultTolerance {
            nodes,
            limit: format!("{} {need} each replica that is in sync", some_of(&tight)),
        })
    }

    /// `unavailable` are the brokers that do not serve: they are reported as problems of their own, and here
    /// as causes.
    pub fn problems(&self, unavailable: &BTreeSet<u32>) -> Vec<Problem> {
        let select = |is_wanted: &dyn Fn(&Partition<'_>) -> bool| {
            self.0.iter().filter(|partition| is_wanted(partition)).collect::<Vec<_>>()
        };
        let mut problems = Vec::new();
        let leaderless = select(&|it| !it.has_leader);
        if !leaderless.is_empty() {
            let cause = Cause::of(&leaderless, unavailable);
            let what = format!("partitions without a leader are offline{}: {}", cause.since(), cause.names);
            let remedy =
                cause.remedy("`vltava topics describe` names the brokers that hold them: see their logs. If all replicas of a tiered partition are lost, run `vltava store recover`");
            problems.push(Problem::refusing("leaderless", what, remedy));
        }
        let refusing = select(&|it| it.has_leader && !it.is_writable());
        if !refusing.is_empty() {
            let cause = Cause::of(&refusing, unavailable);
            let what = format!(
                "partitions with fewer in-sync replicas than min.insync.replicas reject writes with \
                 acks=all{}: {}",
                cause.since(),
                cause.names
            );
            let remedy =
                cause.remedy("see the logs of the brokers that hold them: they say why they do not follow");
            problems.push(Problem::refusing("under-min-isr", what, remedy));
        }
        let behind = select(&|it| it.is_writable() && !it.is_complete());
        if !behind.is_empty() {
            let cause = Cause::of(&behind, unavailable);
            let what =
                format!("partitions have replicas that are not in sync{}: {}", cause.since(), cause.names);
            let remedy = cause
                .remedy("they catch up by themselves: if that takes long, see the logs of their brokers");
            problems.push(Problem::new("under-replicated", what, remedy));
        }
        let damaged = select(&|it| it.is_damaged);
        if !damaged.is_empty() {
            let what =
                format!("partitions have damaged replicas: {}", Cause::of(&damaged, unavailable).names);
            let remedy = "they are rebuilt automatically if another replica is intact: see docs/operating/troubleshooting.md";
            problems.push(Problem::new("damaged", what, remedy));
        }
        problems
    }
}

/// Why partitions lack replicas.
struct Cause {
    /// Some of the partitions.
    names: String,
    /// The unavailable brokers, if they explain all missing replicas; else none.
    unavailable: BTreeSet<u32>,
}

impl Cause {
    fn of(partitions: &[&Partition<'_>], unavailable: &BTreeSet<u32>) -> Self {
        // A partition's last in-sync replica stays in the ISR when its broker fails.
        let is_lost = |it: &&&Partition<'_>| !it.has_leader;
        let lost = partitions.iter().filter(is_lost).flat_map(|it| it.in_sync);
        let missing: BTreeSet<u32> =
            partitions.iter().flat_map(|it| &it.missing).chain(lost).copied().collect();
        let is_explained = !missing.is_empty() && missing.is_subset(unavailable);
        Self { names: some_of(partitions), unavailable: if is_explained { missing } else { BTreeSet::new() } }
    }

    fn since(&self) -> String {
        match self.unavailable.len() {
            0 => String::new(),
            1 => format!(", since {} is away", named_nodes("broker", &self.unavailable)),
            _ => format!(", since {} are away", named_nodes("broker", &self.unavailable)),
        }
    }

    fn remedy(&self, otherwise: &str) -> String {
        match self.unavailable.len() {
            0 => otherwise.to_owned(),
            _ => format!("follows from that: start {}", named_nodes("broker", &self.unavailable)),
        }
    }
}
