//! Whether some nodes may stop together now, so that clients notice nothing.

use std::collections::BTreeSet;

use serde::Serialize;
use vltava_client::ClientError;
use vltava_model::ErrorCode;
use vltava_proto::v1::BrokerState;

use super::partitions::Partitions;
use super::quorum::Quorum;
use super::topology::{Topology, UnknownRack};
use super::{ClusterSnapshot, Problem, some_of};

/// The kind of an obstacle that stopping the nodes one at a time avoids. No [`PausePolicy`] accepts it.
const TOO_MANY_NODES: &str = "too-many-nodes";

#[derive(Serialize, PartialEq, Debug)]
pub struct StopCheck {
    /// The `node.id`, if exactly one node is to stop.
    pub node: Option<u32>,
    pub nodes: BTreeSet<u32>,
    pub may_stop: bool,
    pub obstacles: Vec<Obstacle>,
    /// What will pause until the node is back, accepted by [`PausePolicy::Accept`].
    pub pauses: Vec<Obstacle>,
}

/// Why a node may not stop.
#[derive(Serialize, Clone, PartialEq, Debug)]
pub struct Obstacle {
    #[serde(flatten)]
    pub problem: Problem,
    /// Whether it may pass by waiting. It does not where the cluster has no replica or controller to spare
    /// even when all nodes run.
    pub passes: bool,
}

impl Obstacle {
    fn is_unavoidable_pause(&self) -> bool {
        !self.passes && self.problem.kind != TOO_MANY_NODES && !self.problem.is_unknown()
    }
}

/// The cluster has no such node.
#[derive(Debug, thiserror::Error)]
#[error("the cluster has no node {0}; `vltava brokers list` and `vltava quorum describe` show them")]
pub struct UnknownNode(u32);

/// What may pause while a node is stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PausePolicy {
    /// Nothing may pause.
    Refuse,
    /// Partitions and controller quorums that have no replica to spare, and so pause whenever one of their
    /// nodes stops.
    Accept,
}

impl StopCheck {
    /// Checks all brokers and controllers of a rack.
    ///
    /// # Errors
    /// When there is no such rack.
    pub fn of_rack(snapshot: &ClusterSnapshot, rack: &str, pauses: PausePolicy) -> Result<Self, UnknownRack> {
        let topology = Topology::of(snapshot);
        let nodes = match topology.nodes_in(rack) {
            Ok(nodes) => nodes.clone(),
            // The rack may exist, and the failed request becomes an obstacle.
            Err(_) if snapshot.cluster.is_err() || snapshot.quorum.is_err() => BTreeSet::new(),
            Err(error) => return Err(error),
        };
        let mut check = Self::evaluate(snapshot, &nodes, pauses);
        // Nodes without a rack may be in this one.
        if check.may_stop
            && let Some(problem) = super::racks::missing(&topology)
            && !Self::evaluate(snapshot, &(&nodes | &topology.unplaced), pauses).may_stop
        {
            check.obstacles.push(permanent(problem));
            check.may_stop = false;
        }
        Ok(check)
    }

    /// # Errors
    /// When there is no such node.
    pub fn of(
        snapshot: &ClusterSnapshot,
        nodes: &BTreeSet<u32>,
        pauses: PausePolicy,
    ) -> Result<Self, UnknownNode> {
        match nodes.iter().find(|node| is_unknown_node(snapshot, **node)) {
            Some(node) => Err(UnknownNode(*node)),
            None => Ok(Self::evaluate(snapshot, nodes, pauses)),
        }
    }

    fn evaluate(snapshot: &ClusterSnapshot, nodes: &BTreeSet<u32>, pauses: PausePolicy) -> Self {
        let racks = snapshot.broker_racks();
        let mut obstacles = Vec::new();
        match &snapshot.quorum {
            Ok(quorum) => obstacles.extend(quorum_obstacle(&Quorum::of(quorum), nodes)),
            Err(error) => obstacles.push(unknown("controllers", error)),
        }
        match &snapshot.cluster {
            Ok(cluster) => {
                let others = cluster.brokers.iter().filter(|broker| !nodes.contains(&broker.node_id));
                let stopping = others.filter(|broker| broker.state() == BrokerState::ShuttingDown);
                obstacles.extend(stopping.map(|broker| {
                    let what = format!("broker {} is stopping", broker.node_id);
                    temporary(Problem::new("broker", what, "wait until it is back"))
                }));
            }
            Err(error) => obstacles.push(unknown("brokers", error)),
        }
        match &snapshot.topics {
            Ok(topics) => obstacles.extend(partition_obstacles(
                &Partitions::of(
                    topics,
                    &snapshot.moves,
                    racks.as_ref(),
                    &crate::links::unreachable(snapshot),
                ),
                nodes,
            )),
            Err(error) => obstacles.push(unknown("partitions", error)),
        }
        // The conditions say which topics are hidden and which brokers are unreachable.
        obstacles.extend(snapshot.conditions.as_ref().err().map(|error| unknown(super::MACHINES, error)));
        let (pauses, mut obstacles): (Vec<_>, Vec<_>) =
            obstacles.into_iter().partition(|it| pauses == PausePolicy::Accept && it.is_unavoidable_pause());
        obstacles.extend(snapshot.hidden_topics().map(permanent));
        let node = nodes.first().copied().filter(|_| nodes.len() == 1);
        Self { node, nodes: nodes.clone(), may_stop: obstacles.is_empty(), obstacles, pauses }
    }

    /// Whether waiting may remove all obstacles.
    pub fn may_pass(&self) -> bool {
        self.obstacles.iter().all(|obstacle| obstacle.passes)
    }
}

/// Whether the node is neither a controller nor a broker. Without both lists it may exist.
fn is_unknown_node(snapshot: &ClusterSnapshot, node: u32) -> bool {
    let (Ok(quorum), Ok(cluster)) = (&snapshot.quorum, &snapshot.cluster) else { return false };
    let controllers = quorum.voters.iter().chain(&quorum.observers).map(|replica| replica.id);
    let nodes: BTreeSet<u32> =
        controllers.chain(cluster.brokers.iter().map(|broker| broker.node_id)).collect();
    !nodes.contains(&node)
}

fn temporary(problem: Problem) -> Obstacle {
    Obstacle { problem, passes: true }
}

fn permanent(problem: Problem) -> Obstacle {
    Obstacle { problem, passes: false }
}

/// A part of the cluster that could not be examined: it may have an obstacle. Waiting does not help who lacks
/// the permission to see it, or asks a controller.
fn unknown(what: &str, error: &ClientError) -> Obstacle {
    let problem = Problem::unknown(what, error);
    Obstacle {
        passes: problem.kind != super::FORBIDDEN && error.code() != ErrorCode::UnsupportedVersion,
        problem,
    }
}

fn quorum_obstacle(quorum: &Quorum, nodes: &BTreeSet<u32>) -> Option<Obstacle> {
    let (count, needed) = (quorum.count(), quorum.majority());
    if quorum.leader.is_none() {
        let what = "no controller is active";
        return Some(temporary(Problem::refusing(
            "quorum",
            what,
            "`vltava quorum describe` shows which are missing",
        )));
    }
    let what = quorum.shortfall_without(nodes)?;
    let is_complete = count.healthy == count.all;
    if is_complete && count.all > needed {
        let remedy = "stop fewer nodes at a time, or spread the voters over three racks";
        return Some(permanent(Problem::refusing(TOO_MANY_NODES, what, remedy)));
    }
    let remedy = match is_complete {
        true => "have three controllers or more: `vltava quorum add ID@HOST:PORT`",
        false => "start the others first, or fix what keeps them from voting: `vltava cluster health`",
    };
    Some(Obstacle { problem: Problem::refusing("quorum", what, remedy), passes: !is_complete })
}

fn partition_obstacles(partitions: &Partitions<'_>, nodes: &BTreeSet<u32>) -> Vec<Obstacle> {
    let (complete, incomplete): (Vec<_>, Vec<_>) =
        partitions.iter().filter(|it| it.depends_on(nodes)).partition(|it| it.is_complete());
    let (unavoidable, avoidable): (Vec<_>, Vec<_>) =
        complete.into_iter().partition(|it| nodes.iter().any(|node| it.depends_on(&BTreeSet::from([*node]))));
    let (without_spare_rack, without_spare_replica): (Vec<_>, Vec<_>) =
        unavoidable.into_iter().partition(|it| it.has_spare_replica());
    let mut obstacles = Vec::new();
    if !incomplete.is_empty() {
        let what = format!("partitions would have too few replicas in sync: {}", some_of(&incomplete));
        let remedy =
            "wait until their other replicas are in sync: `vltava cluster health` shows why they are not";
        obstacles.push(temporary(Problem::refusing("under-min-isr", what, remedy)));
    }
    if !avoidable.is_empty() {
        let what =
            format!("partitions have too few replicas or racks without these nodes: {}", some_of(&avoidable));
        let remedy = "stop fewer nodes at a time, or spread the replicas over more racks: `vltava rebalance`";
        obstacles.push(permanent(Problem::refusing(TOO_MANY_NODES, what, remedy)));
    }
    if !without_spare_rack.is_empty() {
        let what = format!(
            "partitions would be in sync in fewer racks than min.insync.racks: {}",
            some_of(&without_spare_rack)
        );
        let remedy = "give them a replica in another rack, or let them pause: `--accept-pauses`";
        obstacles.push(permanent(Problem::refusing("min-insync-racks", what, remedy)));
    }
    if !without_spare_replica.is_empty() {
        let what = format!(
            "partitions reject writes whenever one of their brokers stops, as min.insync.replicas is the \
             number of their replicas: {}",
            some_of(&without_spare_replica)
        );
        let remedy = "give them another replica (`vltava topics alter NAME --replication-factor 3`), or let them pause: \
                      `--accept-pauses`";
        obstacles.push(Obstacle { problem: Problem::refusing("min-insync", what, remedy), passes: false });
    }
    obstacles
}
