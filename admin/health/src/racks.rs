//! Whether the cluster survives the loss of a whole rack, and what keeps it from that.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use vltava_model::NodeId;
use vltava_model::racks::PreferredRacks;
use vltava_proto::v1::{BrokerMetadata, BrokerState, TopicDescription};

use crate::moves::{Moves, partition_of};
use crate::partitions::Partitions;
use crate::quorum::Quorum;
use crate::topology::{Topology, broker_racks};
use crate::{ClusterSnapshot, Problem, named_nodes, some_of};

/// Which racks may fail now without requests being refused. `None` is unknown.
#[derive(Serialize, PartialEq, Debug)]
pub struct RackHealth {
    /// Whether one rack may fail, whichever it is.
    pub any_may_fail: Option<bool>,
    /// `any_may_fail` in words.
    pub summary: String,
    pub racks: Vec<Rack>,
}

#[derive(Serialize, PartialEq, Debug)]
pub struct Rack {
    pub name: String,
    /// Its brokers and controllers.
    pub nodes: BTreeSet<u32>,
    pub may_fail: Option<bool>,
    /// Why it may not fail, or why that is unknown.
    pub reason: Option<String>,
}

impl RackHealth {
    /// `None` if no node has a rack.
    pub(crate) fn of(
        snapshot: &ClusterSnapshot,
        quorum: Option<&Quorum>,
        partitions: Option<&Partitions<'_>>,
    ) -> Option<Self> {
        let topology = Topology::of(snapshot);
        let is_examined = quorum.is_some() && partitions.is_some() && snapshot.cluster.is_ok();
        let outage_without = |nodes: &BTreeSet<u32>| {
            quorum.and_then(|quorum| quorum.shortfall_without(nodes)).or_else(|| {
                let affected: Vec<_> = partitions?.iter().filter(|it| it.depends_on(nodes)).collect();
                (!affected.is_empty()).then(|| format!("{} would reject writes", some_of(&affected)))
            })
        };
        let mut racks = Vec::new();
        for (name, nodes) in &topology.racks {
            let unplaced = &topology.unplaced;
            let (may_fail, reason) = if let Some(outage) = outage_without(nodes) {
                (Some(false), Some(outage))
            } else if !is_examined {
                (None, Some("a part of the cluster could not be examined".to_owned()))
            } else if !unplaced.is_empty() && outage_without(&(nodes | unplaced)).is_some() {
                (None, Some(format!("broker.rack is not set on {}", named_nodes("node", unplaced))))
            } else {
                (Some(true), None)
            };
            racks.push(Rack { name: name.clone(), nodes: nodes.clone(), may_fail, reason });
        }
        let worst =
            racks.iter().min_by_key(|rack| (rack.may_fail != Some(false), rack.may_fail.is_some()))?;
        let reason = worst.reason.as_deref().unwrap_or_default();
        let needed: Vec<&String> =
            racks.iter().filter(|rack| rack.may_fail == Some(false)).map(|rack| &rack.name).collect();
        let summary = match worst.may_fail {
            Some(true) => "a whole rack may fail, whichever it is".to_owned(),
            Some(false) if needed.len() == 1 => format!("rack {} may not fail: {reason}", worst.name),
            Some(false) => {
                format!("racks {} may not fail: without {}, {reason}", some_of(&needed), worst.name)
            }
            None => format!("it is not known whether a whole rack may fail: {reason}"),
        };
        Some(Self { any_may_fail: worst.may_fail, summary, racks })
    }
}

/// Racks of several brokers that are all fenced, which points to a common cause.
pub(crate) fn outages(snapshot: &ClusterSnapshot) -> Vec<Problem> {
    let brokers = || snapshot.cluster.iter().flat_map(|cluster| &cluster.brokers);
    let fenced: BTreeSet<u32> =
        brokers().filter(|it| it.state() == BrokerState::Fenced).map(|it| it.node_id).collect();
    let topology: Topology = brokers().map(|it| (it.node_id, it.rack.as_deref())).collect();
    let lost = topology.racks.iter().filter(|(_, nodes)| nodes.len() > 1 && nodes.is_subset(&fenced));
    lost.map(|(name, nodes)| {
        let what = format!("rack {name} is down or cut off, with {}", named_nodes("broker", nodes));
        let remedy =
            "check its power and network before the single nodes; if it is lost, see docs/operating/zones.md";
        Problem::new("rack", what, remedy)
    })
    .collect()
}

pub(crate) fn warnings(snapshot: &ClusterSnapshot) -> Vec<Problem> {
    let Ok(cluster) = &snapshot.cluster else { return Vec::new() };
    let topology = Topology::of(snapshot);
    let mut warnings = Vec::from_iter(missing(&topology));
    warnings.extend(similar_names(&topology));
    warnings.extend(concentrated_voters(snapshot, &topology));
    if let Ok(topics) = &snapshot.topics {
        warnings.extend(under_spread(&cluster.brokers, topics, &snapshot.moves));
        warnings.extend(unknown_preferred_racks(&cluster.brokers, topics));
    }
    warnings
}

/// Nodes without a rack, in a cluster whose other nodes have one.
pub(crate) fn missing(topology: &Topology) -> Option<Problem> {
    (!topology.racks.is_empty() && !topology.unplaced.is_empty()).then(|| {
        let what = format!(
            "broker.rack is not set on {}, but on other nodes",
            named_nodes("node", &topology.unplaced)
        );
        let remedy =
            "set it on every broker and controller, restart them one at a time, and run `vltava rebalance`";
        Problem::new("rack-missing", what, remedy)
    })
}

/// A misspelled rack counts as another one, so replicas that seem spread may share a zone.
fn similar_names(topology: &Topology) -> Option<Problem> {
    let mut spellings = BTreeMap::new();
    topology.racks.keys().find_map(|name| {
        let other = spellings.insert(name.trim().to_lowercase(), name)?;
        let what = format!("racks {other:?} and {name:?} count as two, but differ only in case or spaces");
        let remedy = "correct broker.rack, restart those nodes one at a time, and run `vltava rebalance`";
        Some(Problem::new("rack-name", what, remedy))
    })
}

/// A rack without which the other voters are no majority, even if they all run.
fn concentrated_voters(snapshot: &ClusterSnapshot, topology: &Topology) -> Option<Problem> {
    let voters = &snapshot.quorum.as_ref().ok()?.voters;
    let counts = topology
        .racks
        .iter()
        .map(|(name, nodes)| (name, voters.iter().filter(|it| nodes.contains(&it.id)).count()));
    let (name, held) = counts.max_by_key(|(_, held)| *held)?;
    let all = voters.len();
    (topology.racks.len() > 1 && held > 0 && 2 * held >= all).then(|| {
        let what = format!("rack {name} has {held} of {all} voters, so the controller quorum depends on it");
        let remedy = "spread the voters over three racks: `vltava quorum add ID@HOST:PORT`, then `vltava quorum remove ID`";
        Problem::new("rack-quorum", what, remedy)
    })
}

fn under_spread(brokers: &[BrokerMetadata], topics: &[TopicDescription], moves: &Moves) -> Option<Problem> {
    if brokers.iter().any(|broker| broker.rack.is_none()) {
        return None;
    }
    let racks = broker_racks(brokers);
    let open: Vec<NodeId> =
        brokers.iter().filter(|it| !it.is_cordoned).map(|it| NodeId::new(it.node_id)).collect();
    let moving: BTreeSet<(&str, u32)> = moves.iter().map(partition_of).collect();
    let mut names = Vec::new();
    for topic in topics {
        for metadata in topic.partitions.iter().filter_map(|partition| partition.metadata.as_ref()) {
            let replicas: Vec<NodeId> = metadata.replicas.iter().copied().map(NodeId::new).collect();
            if racks.can_spread(&replicas, &open)
                && !moving.contains(&(topic.name.as_str(), metadata.partition))
            {
                names.push(format!("{}-{}", topic.name, metadata.partition));
            }
        }
    }
    (!names.is_empty()).then(|| {
        let what = format!("partitions have more replicas in one rack than necessary: {}", some_of(&names));
        let remedy = "spread them while all brokers run and have free space: `vltava rebalance`";
        Problem::new("rack-spread", what, remedy)
    })
}

/// The config accepts any name, because a rack may be added later, so this is where a typo shows.
fn unknown_preferred_racks(brokers: &[BrokerMetadata], topics: &[TopicDescription]) -> Option<Problem> {
    let known: BTreeSet<&str> = brokers.iter().filter_map(|broker| broker.rack.as_deref()).collect();
    topics.iter().find_map(|topic| {
        let unknown =
            PreferredRacks::new(&topic.leader_preferred_racks).iter().find(|rack| !known.contains(rack))?;
        let what = format!(
            "leader.preferred.racks of topic {} names rack {unknown:?}, which has no broker",
            topic.name
        );
        let remedy = "correct it on the topic or the cluster: `vltava brokers list` shows the racks";
        Some(Problem::new("rack-unknown", what, remedy))
    })
}
