//! Raises the cluster's feature level to the highest that any of its nodes can read, when all of them can.
//!
//! A node that is down may be of any release, so it blocks the upgrade. The level is never lowered.

use vltava_metadata::record;
use vltava_model::{ErrorCode, Level, LevelRange, NodeId};
use vltava_proto::v1::{FinalizeUpgradeRequest, FinalizeUpgradeResponse, NodeRole, UpgradeNode};

use super::{Decision, Refusal, View};

/// A controller of the quorum, with the levels that it just reported.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ControllerLevels {
    /// `node.id`.
    pub node: NodeId,
    pub is_voter: bool,
    /// The feature levels that it can read; `None` when it does not respond.
    pub levels: Option<LevelRange>,
}

struct NodeLevels {
    id: NodeId,
    role: NodeRole,
    levels: Option<LevelRange>,
}

impl NodeLevels {
    /// Why the cluster can't be raised to `level` because of this node.
    fn problem(&self, level: Level) -> Option<String> {
        let id = self.id;
        match (self.levels, self.role) {
            (Some(levels), _) => levels.incompatibility(level),
            (None, NodeRole::Broker) => Some(format!(
                "it is not connected: start it, or run `vltava brokers unregister {id}` if it is \
                 permanently lost"
            )),
            (None, _) => Some(format!(
                "it does not answer: start it, or run `vltava quorum remove {id}` if it is permanently lost"
            )),
        }
    }
}

/// Raises the level, or only validates.
///
/// # Errors
/// INVALID_REQUEST, which names every node that blocks the upgrade. Validation alone is never refused.
pub fn decide(
    view: &View,
    controllers: &[ControllerLevels],
    request: &FinalizeUpgradeRequest,
) -> Result<Decision<FinalizeUpgradeResponse>, Refusal> {
    let nodes = nodes(view, controllers);
    let level = view.image.level();
    let highest = nodes.iter().filter_map(|node| Some(node.levels?.highest())).fold(level, Level::max);
    // If the cluster is at the highest level already, no node can block it.
    let problem = |node: &NodeLevels| if highest > level { node.problem(highest) } else { None };
    let problems: Vec<String> = nodes
        .iter()
        .filter_map(|node| Some(format!("{} {}: {}", name(node.role), node.id, problem(node)?)))
        .collect();
    let mut records = Vec::new();
    if !request.validate_only && highest > level {
        if !problems.is_empty() {
            let what = format!(
                "the feature level stays at {level}, not every node can read {highest}: {}",
                problems.join("; ")
            );
            return Err(Refusal::new(ErrorCode::InvalidRequest, what));
        }
        records.push(record::level(highest));
    }
    let response = FinalizeUpgradeResponse {
        level: if records.is_empty() { level } else { highest }.get(),
        highest_level: highest.get(),
        nodes: nodes
            .iter()
            .map(|node| UpgradeNode {
                node_id: node.id.get(),
                role: node.role.into(),
                levels: node.levels.map(Into::into),
                problem: problem(node).unwrap_or_default(),
            })
            .collect(),
        metadata_offset: 0,
    };
    let mut decision = Decision { records, response };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}

fn nodes(view: &View, controllers: &[ControllerLevels]) -> Vec<NodeLevels> {
    let brokers = view.image.brokers().map(|broker| NodeLevels {
        id: broker.node_id,
        role: NodeRole::Broker,
        levels: view.liveness.levels(broker.node_id, view.now),
    });
    let controllers = controllers.iter().map(|controller| NodeLevels {
        id: controller.node,
        role: if controller.is_voter { NodeRole::Voter } else { NodeRole::Observer },
        levels: controller.levels,
    });
    brokers.chain(controllers).collect()
}

fn name(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Broker | NodeRole::Unspecified => "broker",
        NodeRole::Voter | NodeRole::Observer => "controller",
    }
}
