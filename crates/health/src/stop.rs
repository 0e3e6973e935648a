//! Whether a node may stop now, so that clients notice nothing.

use std::collections::BTreeSet;

use serde::Serialize;
use vltava_client::ClientError;
use vltava_proto::v1::BrokerState;

use super::partitions::{Partition, Partitions};
use super::quorum::Quorum;
use super::{ClusterSnapshot, Problem, some_of};

#[derive(Serialize, PartialEq, Debug)]
pub struct StopCheck {
    /// `node.id`.
    pub node: u32,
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
    /// # Errors
    /// When there is no such node.
    pub fn of(snapshot: &ClusterSnapshot, node: u32, pauses: PausePolicy) -> Result<Self, UnknownNode> {
        if is_unknown_node(snapshot, node) {
            return Err(UnknownNode(node));
        }
        let mut obstacles = Vec::new();
        match &snapshot.quorum {
            Ok(quorum) => obstacles.extend(quorum_obstacle(&Quorum::of(quorum), node)),
            Err(error) => obstacles.push(unknown("controllers", error)),
        }
        match &snapshot.cluster {
            Ok(cluster) => {
                let others = cluster.brokers.iter().filter(|broker| broker.node_id != node);
                let stopping = others.filter(|broker| broker.state() == BrokerState::ShuttingDown);
                obstacles.extend(stopping.map(|broker| {
                    let what = format!("broker {} is stopping", broker.node_id);
                    temporary(Problem::new("broker", what, "wait until it is back"))
                }));
            }
            Err(error) => obstacles.push(unknown("brokers", error)),
        }
        match &snapshot.topics {
            Ok(topics) => {
                obstacles.extend(partition_obstacles(&Partitions::of(topics, &snapshot.moves), node))
            }
            Err(error) => obstacles.push(unknown("partitions", error)),
        }
        let (obstacles, pauses): (Vec<_>, Vec<_>) =
            obstacles.into_iter().partition(|it| it.passes || pauses == PausePolicy::Refuse);
        Ok(Self { node, may_stop: obstacles.is_empty(), obstacles, pauses })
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

/// A part of the cluster that could not be examined: it may have an obstacle. Waiting does not help who lacks
/// the permission to see it.
fn unknown(what: &str, error: &ClientError) -> Obstacle {
    let problem = Problem::unknown(what, error);
    Obstacle { passes: problem.kind != super::FORBIDDEN, problem }
}

fn quorum_obstacle(quorum: &Quorum, node: u32) -> Option<Obstacle> {
    let (count, needed) = (quorum.count(), quorum.majority());
    if quorum.leader.is_none() {
        let what = "no controller is active";
        return Some(temporary(Problem::refusing(
            "quorum",
            what,
            "`vltava quorum describe` shows which are missing",
        )));
    }
    let votes = quorum.healthy_voters().any(|voter| voter == node);
    let left = count.healthy - usize::from(votes);
    if !votes || left >= needed {
        return None;
    }
    let what = format!("{left} of {} controllers would be left, and {needed} are needed", count.all);
    let is_complete = count.healthy == count.all;
    let remedy = match is_complete {
        true => "have three controllers or more: `vltava quorum add ID@HOST:PORT`",
        false => "start the others first, or fix what keeps them from voting: `vltava cluster health`",
    };
    Some(Obstacle { problem: Problem::refusing("quorum", what, remedy), passes: !is_complete })
}

fn partition_obstacles(partitions: &Partitions<'_>, node: u32) -> Vec<Obstacle> {
    let needs = |it: &&Partition<'_>| it.in_sync.contains(&node) && it.in_sync.len() <= it.needed;
    let (complete, incomplete): (Vec<_>, Vec<_>) =
        partitions.iter().filter(needs).partition(|it| it.in_sync.len() >= it.expected_in_sync);
    let mut obstacles = Vec::new();
    if !incomplete.is_empty() {
        let what = format!("partitions would have too few replicas in sync: {}", some_of(&incomplete));
        let remedy =
            "wait until their other replicas are in sync: `vltava cluster health` says what keeps them";
        obstacles.push(temporary(Problem::refusing("under-min-isr", what, remedy)));
    }
    if !complete.is_empty() {
        let what = format!(
            "partitions reject writes whenever one of their brokers stops, as min.insync.replicas is the \
             number of their replicas: {}",
            some_of(&complete)
        );
        let remedy = "give them another replica (`vltava topics alter NAME --replication-factor 3`), or let them pause: \
                      `--accept-pauses`";
        obstacles.push(Obstacle { problem: Problem::refusing("min-insync", what, remedy), passes: false });
    }
    obstacles
}
