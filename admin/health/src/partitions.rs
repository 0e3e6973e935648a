//! Which partitions take reads and writes, and how many replicas in sync each has to spare.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use vltava_model::configs::table::DELIVER_TO;
use vltava_model::racks::{BrokerRacks, MinInsync};
use vltava_model::{DirectoryId, NodeId};
use vltava_proto::v1::{MissingDirectory, PartitionDescription, TopicDescription};

use super::{Count, FaultTolerance, NAMES_MAX, Problem, named_nodes, some_of};
use crate::links::Unreachable;
use crate::moves::Moves;
use crate::shell::CommandLine;

const TIERED: &str = "If all replicas of a tiered partition are lost, run `vltava store recover`";

static NO_RACKS: BrokerRacks = BrokerRacks::NONE;

/// A partition with what its health depends on.
pub(super) struct Partition<'a> {
    topic: &'a str,
    index: u32,
    pub has_leader: bool,
    pub leader: Option<u32>,
    /// Whether its topic has `deliver.to`.
    is_scheduled: bool,
    /// The replicas in sync.
    pub in_sync: &'a [u32],
    /// The replicas that are not in sync, without those that still copy the partition for the first time.
    pub missing: Vec<u32>,
    /// With a smaller ISR it rejects writes with `acks=all`.
    min_insync: MinInsync,
    racks: &'a BrokerRacks,
    unreachable: &'a Unreachable,
    pub expected_in_sync: usize,
    is_damaged: bool,
    /// The eligible leader replicas outside the ISR.
    elr: &'a [u32],
    missing_directories: &'a [MissingDirectory],
}

impl fmt::Display for Partition<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

impl<'a> Partition<'a> {
    fn of(
        topic: &'a TopicDescription,
        partition: &'a PartitionDescription,
        moves: &Moves,
        racks: Option<&'a BrokerRacks>,
        unreachable: &'a Unreachable,
    ) -> Option<Self> {
        let metadata = partition.metadata.as_ref()?;
        let countable = moves.countable_replicas(&topic.name, metadata);
        // Unknown racks are reported as a problem of their own, and must not look like a single rack.
        let min_racks = racks.and(topic.min_insync_racks).unwrap_or(1);
        Some(Self {
            topic: &topic.name,
            index: metadata.partition,
            has_leader: metadata.leader.is_some(),
            leader: metadata.leader,
            is_scheduled: topic.configs.get(DELIVER_TO.name()).is_some_and(|to| !to.trim().is_empty()),
            missing: moves.behind(&topic.name, metadata),
            min_insync: MinInsync::new(topic.min_insync_replicas.unwrap_or(1), min_racks, countable),
            racks: racks.unwrap_or(&NO_RACKS),
            unreachable,
            expected_in_sync: moves.expected_in_sync(&topic.name, metadata),
            is_damaged: !partition.damaged_replicas.is_empty(),
            in_sync: &metadata.isr,
            elr: &metadata.elr,
            missing_directories: &partition.missing_directories,
        })
    }

    fn is_writable(&self) -> bool {
        self.has_leader && self.is_enough_without(&BTreeSet::new())
    }

    fn is_enough_without(&self, nodes: &BTreeSet<u32>) -> bool {
        let left = self.in_sync.iter().filter(|node| !nodes.contains(node));
        self.min_insync.is_met_by(left.copied().map(NodeId::new), self.racks)
    }

    /// Whether losing these nodes would leave it with too few in-sync replicas or racks.
    pub fn depends_on(&self, nodes: &BTreeSet<u32>) -> bool {
        self.in_sync.iter().any(|node| nodes.contains(node))
            && !self.is_enough_without(&(nodes | &self.cut_off_without(nodes)))
    }

    /// The members that another remaining one cannot reach. They stay in the ISR of an idle partition.
    fn cut_off_without(&self, nodes: &BTreeSet<u32>) -> BTreeSet<u32> {
        let left = || self.in_sync.iter().copied().filter(|node| !nodes.contains(node));
        left()
            .filter(|node| self.unreachable.get(node).is_some_and(|by| left().any(|it| by.contains(&it))))
            .collect()
    }

    pub fn has_spare_replica(&self) -> bool {
        self.in_sync.len() > self.min_insync.replicas
    }

    fn lacks_replicas(&self) -> bool {
        self.in_sync.len() < self.min_insync.replicas
    }

    /// How many brokers a writable partition may lose, whichever they are.
    fn spare_brokers(&self) -> usize {
        let cut_off = self.cut_off_without(&BTreeSet::new()).len();
        let spare_replicas = (self.in_sync.len() - self.min_insync.replicas).saturating_sub(cut_off);
        if self.min_insync.racks <= 1 {
            return spare_replicas;
        }
        let mut by_rack: BTreeMap<Option<&str>, usize> = BTreeMap::new();
        for node in self.in_sync {
            *by_rack.entry(self.racks.of(NodeId::new(*node))).or_default() += 1;
        }
        // In the worst case the failures hit the racks with the fewest replicas.
        let mut sizes: Vec<usize> = by_rack.into_values().collect();
        sizes.sort_unstable();
        let fatal: usize = sizes.iter().rev().skip(self.min_insync.racks - 1).sum();
        spare_replicas.min(fatal.saturating_sub(1 + cut_off))
    }

    pub fn is_complete(&self) -> bool {
        self.in_sync.len() >= self.expected_in_sync
    }
}

/// All partitions of a cluster.
pub(super) struct Partitions<'a>(Vec<Partition<'a>>);

impl<'a> Partitions<'a> {
    pub fn of(
        topics: &'a [TopicDescription],
        moves: &Moves,
        racks: Option<&'a BrokerRacks>,
        unreachable: &'a Unreachable,
    ) -> Self {
        let named = topics.iter().flat_map(|topic| topic.partitions.iter().map(move |at| (topic, at)));
        Self(
            named
                .filter_map(|(topic, partition)| Partition::of(topic, partition, moves, racks, unreachable))
                .collect(),
        )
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

    /// The partitions of scheduled topics that these brokers lead, among those that count as writable.
    pub fn scheduled_on(&self, leaders: &BTreeSet<u32>) -> Vec<&Partition<'a>> {
        let scheduled = self.0.iter().filter(|it| it.is_scheduled && it.is_writable());
        scheduled.filter(|it| it.leader.is_some_and(|leader| leaders.contains(&leader))).collect()
    }

    /// How many brokers may fail, whichever they are, before a partition that takes writes has too few
    /// replicas in sync.
    pub fn tolerance(&self) -> Option<FaultTolerance> {
        let writable = || self.0.iter().filter(|partition| partition.is_writable());
        let nodes = writable().map(Partition::spare_brokers).min()?;
        let tight: Vec<_> = writable().filter(|it| it.spare_brokers() == nodes).collect();
        let need = if tight.len() == 1 { "needs" } else { "need" };
        let what = match tight.iter().any(|it| it.has_spare_replica() && it.min_insync.racks > 1) {
            true => "the only in-sync replica of a rack for min.insync.racks",
            false => "each replica that is in sync",
        };
        Some(FaultTolerance { nodes, limit: format!("{} {need} {what}", some_of(&tight)) })
    }

    pub fn problems(&self, absent: &AbsentBrokers, out_of_sync_remedy: Option<&str>) -> Vec<Problem> {
        let select = |is_wanted: &dyn Fn(&Partition<'_>) -> bool| {
            self.0.iter().filter(|partition| is_wanted(partition)).collect::<Vec<_>>()
        };
        let mut problems = leaderless_problems(select(&|it| !it.has_leader), absent);
        let refusing = select(&|it| it.has_leader && it.lacks_replicas());
        if !refusing.is_empty() {
            let cause = Cause::of(&refusing, absent);
            let what = format!(
                "partitions with fewer in-sync replicas than min.insync.replicas reject writes with \
                 acks=all{}: {}",
                cause.since(),
                cause.names
            );
            let remedy = cause.remedy("see the logs of the brokers that hold them for the cause");
            problems.push(Problem::refusing("under-min-isr", what, remedy));
        }
        let in_few_racks = select(&|it| it.has_leader && !it.lacks_replicas() && !it.is_writable());
        if !in_few_racks.is_empty() {
            let cause = Cause::of(&in_few_racks, absent);
            let what = format!(
                "partitions whose in-sync replicas span fewer racks than min.insync.racks reject writes with \
                 acks=all{}: {}",
                cause.since(),
                cause.names
            );
            let remedy = cause
                .remedy("check the links between the racks, and each broker.rack in `vltava brokers list`");
            let remedy = format!("{remedy}; if the rack is lost, lower min.insync.racks");
            problems.push(Problem::refusing("under-min-racks", what, remedy));
        }
        let behind = select(&|it| it.is_writable() && !it.is_complete());
        if !behind.is_empty() {
            let cause = Cause::of(&behind, absent);
            let what =
                format!("partitions have replicas that are not in sync{}: {}", cause.since(), cause.names);
            let remedy = cause.remedy(out_of_sync_remedy.unwrap_or(
                "they catch up by themselves: if that takes long, see the logs of their brokers, and check \
                     follower.rebuild.throttled.rate",
            ));
            problems.push(Problem::new("under-replicated", what, remedy));
        }
        let damaged = select(&|it| it.is_damaged);
        if !damaged.is_empty() {
            let what = format!("partitions have corrupted replicas: {}", Cause::of(&damaged, absent).names);
            let remedy = "they are rebuilt automatically if another replica is intact: see docs/operating/troubleshooting.md";
            problems.push(Problem::new("damaged", what, remedy));
        }
        problems
    }
}

/// One problem for each remedy.
fn leaderless_problems(partitions: Vec<&Partition<'_>>, absent: &AbsentBrokers) -> Vec<Problem> {
    let offline = |since: &str, partitions: &[&Partition<'_>], remedy: String| {
        let what = format!("partitions without a leader are offline{since}: {}", some_of(partitions));
        Problem::refusing("leaderless", what, remedy)
    };
    let unclean_election = |partition: &Partition<'_>| {
        CommandLine::new("topics elect-leaders")
            .operand(partition.topic)
            .option("--partition", &partition.index)
            .option("--election-type", &"unclean")
    };
    let has_no_candidate = |it: &&Partition<'_>| it.elr.is_empty() && it.in_sync.is_empty() && !it.is_damaged;
    let (without_candidate, others): (Vec<_>, Vec<_>) = partitions.into_iter().partition(has_no_candidate);
    let (on_missing_disk, lost): (Vec<_>, Vec<_>) =
        without_candidate.into_iter().partition(|it| !it.missing_directories.is_empty());
    let mut problems = Vec::new();
    if !others.is_empty() {
        let cause = Cause::of(&others, absent);
        let remedy = cause.remedy(&format!(
            "`vltava topics describe` names the brokers that hold them: see their logs. {TIERED}"
        ));
        problems.push(offline(&cause.since(), &others, remedy));
    }
    let mut by_brokers: BTreeMap<BTreeSet<u32>, Vec<&Partition<'_>>> = BTreeMap::new();
    for partition in on_missing_disk {
        let brokers = partition.missing_directories.iter().map(|it| it.broker_id).collect();
        by_brokers.entry(brokers).or_default().push(partition);
    }
    for (brokers, partitions) in by_brokers.iter().take(NAMES_MAX) {
        let missing = partitions.iter().flat_map(|it| it.missing_directories);
        let ids: BTreeSet<_> = missing.filter_map(|it| DirectoryId::from_slice(&it.directory_id)).collect();
        let ids = some_of(&Vec::from_iter(ids));
        let named = named_nodes("broker", brokers);
        let since =
            format!(", since {named} started without the log directory that has their records (id {ids})");
        let recovery = match brokers.len() {
            1 => format!("mount its volume and restart {named}; if it is lost"),
            _ => "mount the volume of any of these brokers and restart it; only if all are lost".to_owned(),
        };
        let election = unclean_election(partitions[0]);
        let remedy =
            format!("{recovery}, accept the loss of each partition's records: `{election}`. {TIERED}");
        problems.push(offline(&since, partitions, remedy));
    }
    if let Some(first) = lost.first() {
        let cause = Cause::of(&lost, absent);
        let remedy = cause.remedy(&format!(
            "no replica is known to have all committed records: start their brokers, then elect the best replica of each, \
             which may lose records: `{}`. {TIERED}",
            unclean_election(first)
        ));
        problems.push(offline(&cause.since(), &lost, remedy));
    }
    problems
}

/// The brokers that do not serve. They are reported as problems of their own, and here as causes.
pub(super) struct AbsentBrokers {
    pub unavailable: BTreeSet<u32>,
    /// Those that run already, so that starting them is no remedy.
    pub refused: BTreeSet<u32>,
}

/// Why partitions lack replicas.
struct Cause {
    /// Some of the partitions.
    names: String,
    /// The unavailable brokers, if they explain all missing replicas; else none.
    unavailable: BTreeSet<u32>,
    /// Those of them that the controllers refuse.
    refused: BTreeSet<u32>,
}

impl Cause {
    fn of(partitions: &[&Partition<'_>], absent: &AbsentBrokers) -> Self {
        // Without a leader, only the replicas that can be elected count, if there are any.
        let awaited = |it: &&Partition<'_>| match (it.has_leader, [it.in_sync, it.elr].concat()) {
            (false, eligible) if !eligible.is_empty() => eligible,
            _ => it.missing.clone(),
        };
        let missing: BTreeSet<u32> = partitions.iter().flat_map(awaited).collect();
        let unavailable = if missing.is_subset(&absent.unavailable) { missing } else { BTreeSet::new() };
        Self { names: some_of(partitions), refused: &unavailable & &absent.refused, unavailable }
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
            _ if !self.refused.is_empty() => {
                format!(
                    "to resolve this, follow the remedy for the refusal of {}",
                    named_nodes("broker", &self.refused)
                )
            }
            _ => format!("to resolve this, start {}", named_nodes("broker", &self.unavailable)),
        }
    }
}
