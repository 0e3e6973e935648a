//! Groups a round's work by cause and state, and describes each group for operators.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_metadata::Image;
use vltava_model::{NodeId, TopicPartition};
use vltava_proto::v1::{Repair, RepairKind, RepairState};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct RepairCause {
    pub kind: RepairKind,
    pub node: Option<NodeId>,
}

impl RepairCause {
    /// The cause of moving a replica off `node`. Rack spread and rebalancing concern the whole cluster.
    pub fn new(kind: RepairKind, node: NodeId) -> Self {
        Self { kind, node: (urgency(kind) < RepairKind::RackSpread).then_some(node) }
    }
}

/// The kind whose rank this one has. The numbers of released kinds are fixed, so a new one is out of order.
fn urgency(kind: RepairKind) -> RepairKind {
    if kind == RepairKind::LostReplicas { RepairKind::FailedDirectory } else { kind }
}

/// What happens to a piece of work once its delay has expired.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum RepairVerdict {
    /// It is in flight, or queued behind other copies to its target.
    Runs,
    AwaitsReports,
    AwaitsReplicas,
    AwaitsOtherMoves,
    Advised,
    Outage,
    Maintenance,
    NoBroker,
    NoRack,
    NoRoom,
    NothingToMove,
    NoLeader,
    StillEligible,
    ManualMove,
    Cancelled,
    LocalMoveEnded,
}

impl RepairVerdict {
    fn state(self) -> RepairState {
        match self {
            Self::Runs => RepairState::Running,
            Self::AwaitsReports | Self::AwaitsReplicas | Self::AwaitsOtherMoves => RepairState::Preparing,
            Self::Advised => RepairState::Advised,
            Self::Outage => RepairState::NeedsApproval,
            Self::Maintenance => RepairState::Maintenance,
            Self::NoBroker | Self::NoRack | Self::NoRoom | Self::NothingToMove => RepairState::NoCapacity,
            Self::NoLeader | Self::StillEligible => RepairState::Unsafe,
            Self::ManualMove | Self::Cancelled | Self::LocalMoveEnded => RepairState::Overridden,
        }
    }

    fn explain(self, node: Option<NodeId>, example: &str) -> String {
        match self {
            Self::Runs => "Replicas are being copied.".into(),
            Self::AwaitsReports => "The repair waits for the brokers to report their disk usage.".into(),
            Self::AwaitsReplicas => {
                format!("The repair waits for other replicas that are not in sync, as in {example}.")
            }
            Self::AwaitsOtherMoves => "The repair waits for other moves to complete.".into(),
            Self::Advised => {
                "Self-healing only advises: `vltava healing mode on` lets it move replicas.".into()
            }
            Self::Outage => "More than a third of the brokers or a whole rack are missing, which suggests a \
                network fault, so no replica moves to another broker. If they are lost for good, run `vltava \
                healing approve`."
                .into(),
            Self::Maintenance => format!(
                "It is drained for maintenance, so its replicas stay. Start it or, if it is lost for good, run \
                 `vltava healing approve --broker {}`.",
                node.map_or("ID".to_owned(), |node| node.to_string())
            ),
            Self::NoBroker => format!(
                "Every other broker has a replica of {example} already, or is down, drained or cordoned. Repair \
                 or replace the machine, or add a broker."
            ),
            Self::NoRack => {
                format!("A move would leave {example} in too few racks. Add a broker in another rack.")
            }
            Self::NoRoom => {
                "No eligible disk has enough room below self.healing.disk.max.percent. Add a disk \
                or a broker, or shorten retention."
                    .into()
            }
            Self::NothingToMove => {
                "Moving its replicas cannot free enough space. Remove other programs' files, \
                purge deleted topics with `vltava topics purge`, or enlarge the disk."
                    .into()
            }
            Self::NoLeader => format!(
                "Partitions without a leader, such as {example}, keep their replicas, which may have the only \
                 copy. Bring one of them back: `vltava cluster health` lists them."
            ),
            Self::StillEligible => format!(
                "Eligible leader replicas, such as that of {example}, are not emptied, and no other broker can \
                 take them. Bring the other replicas back in sync, add a broker, or repair the disk and restart."
            ),
            Self::ManualMove => format!(
                "A manual reassignment of {example} takes precedence, and waits for this replica. Redirect or \
                 cancel it with `vltava topics reassign`."
            ),
            Self::LocalMoveEnded => format!(
                "The move of {example} to another log directory was cancelled or failed: see the broker's log. \
                 It is retried after ten minutes, or with `vltava brokers move-replica`."
            ),
            Self::Cancelled => format!(
                "An administrator cancelled the move of {example}. It resumes after \
                 self.healing.broker.delay.ms, or with `vltava healing approve`."
            ),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct WorkKey {
    cause: RepairCause,
    starts_in: Duration,
    verdict: RepairVerdict,
}

/// A replica to move, or a number of bytes for which no replica has been chosen.
#[derive(Clone, Copy)]
pub(crate) struct RepairWork {
    pub cause: RepairCause,
    pub of: Option<TopicPartition>,
    pub bytes: Option<u64>,
}

/// The topic that a repair's description may name, and the description for those who may not see that topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RepairExample {
    pub topic: String,
    pub anonymous_description: String,
}

struct WorkTotal {
    example: Option<TopicPartition>,
    replicas: u32,
    bytes: Option<u64>,
}

#[derive(Default)]
pub(crate) struct RepairTally {
    groups: BTreeMap<WorkKey, WorkTotal>,
    /// The paths of each broker's disks that need relief.
    pub full_disks: BTreeMap<NodeId, Vec<String>>,
    /// The causes of which the round has cancelled a move.
    pub withdrawn: BTreeSet<RepairCause>,
}

impl RepairTally {
    pub fn add(&mut self, work: RepairWork, verdict: RepairVerdict) {
        self.add_delayed(work, verdict, Duration::ZERO);
    }

    pub fn add_delayed(&mut self, work: RepairWork, verdict: RepairVerdict, starts_in: Duration) {
        let key = WorkKey { cause: work.cause, starts_in, verdict };
        let total =
            self.groups.entry(key).or_insert(WorkTotal { example: work.of, replicas: 0, bytes: Some(0) });
        total.replicas += u32::from(work.of.is_some());
        total.bytes = total.bytes.zip(work.bytes).map(|(sum, bytes)| sum + bytes);
    }

    /// Whether a repair runs that is more urgent than `kind`.
    pub fn runs_before(&self, kind: RepairKind) -> bool {
        self.groups.keys().any(|key| {
            urgency(key.cause.kind) < kind && key.verdict == RepairVerdict::Runs && key.starts_in.is_zero()
        })
    }

    pub fn describe(&self, image: &Image) -> (Vec<Repair>, Vec<Option<RepairExample>>) {
        let mut groups = Vec::from_iter(&self.groups);
        groups.sort_by_key(|(key, _)| urgency(key.cause.kind));
        let described = groups.into_iter().map(|(key, total)| {
            let example = total.example.and_then(|of| Some((&image.topic(of.topic)?.name, of.partition)));
            let Some((topic, partition)) = example else {
                return (self.describe_group(key, total, "a partition"), None);
            };
            let anonymous = self.describe_group(key, total, "a partition that you may not describe");
            let example =
                RepairExample { topic: topic.to_string(), anonymous_description: anonymous.description };
            (self.describe_group(key, total, &format!("{topic}-{partition}")), Some(example))
        });
        described.unzip()
    }

    fn describe_group(&self, key: &WorkKey, total: &WorkTotal, example: &str) -> Repair {
        let WorkKey { cause, starts_in, verdict } = *key;
        let is_delayed = !starts_in.is_zero();
        let will_start = is_delayed && verdict == RepairVerdict::Runs;
        let explanation = match will_start {
            true => "Replicas move after the delay.".to_owned(),
            false => verdict.explain(cause.node, example),
        };
        let node_id = cause.node.map(NodeId::get);
        let mut subject = repair_subject(cause.kind, node_id);
        if cause.kind == RepairKind::FullDisk
            && let Some(paths) = cause.node.and_then(|node| self.full_disks.get(&node))
        {
            subject = format!("{subject} ({})", paths.join(", "));
        }
        Repair {
            kind: cause.kind.into(),
            node_id,
            state: if is_delayed { RepairState::Delayed } else { verdict.state() }.into(),
            description: format!("{subject}. {explanation}"),
            replicas: total.replicas,
            bytes: total.bytes,
            starts_in_ms: will_start.then(|| millis(starts_in)),
            ends_in_ms: None,
        }
    }
}

/// The cause of a repair, as a sentence without its full stop.
pub fn repair_subject(kind: RepairKind, node_id: Option<u32>) -> String {
    let node = node_id.unwrap_or_default();
    match kind {
        RepairKind::EmptyVoter => format!("Controller {node} has an empty metadata directory"),
        RepairKind::FailedDirectory => format!("A log directory of broker {node} has failed"),
        RepairKind::LostBroker => format!("Broker {node} is missing"),
        RepairKind::FullDisk => format!("A disk of broker {node} is nearly full"),
        RepairKind::RackSpread => "Partitions span fewer racks than they could".into(),
        RepairKind::EmptyBroker => "A broker has joined without replicas".into(),
        RepairKind::LostReplicas => format!("Broker {node} has lost replicas, as with a replaced disk"),
        RepairKind::Unspecified => "The cause is unknown".into(),
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
