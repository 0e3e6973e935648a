//! The brokers of new partitions: from the request, or chosen by the controller.

use std::collections::BTreeSet;

use rand::SeedableRng;
use rand::rngs::StdRng;
use vltava_metadata::{BrokerState, PartitionImage};
use vltava_model::{DirectoryId, ErrorCode, NodeId};
use vltava_proto::v1::ReplicaAssignment;

use crate::decide::{Refusal, View};
use crate::election_rules::ElectionRules;
use crate::placement::{Availability, Candidate, CordonedBrokers, Placement};

/// A placement over all registered brokers, with their current load.
pub(in crate::decide) fn placement(view: &View, random: &mut StdRng) -> Placement {
    let candidates = view.image.brokers().map(|broker| Candidate {
        node: broker.node_id,
        rack: broker.rack.clone(),
        availability: match broker.state {
            BrokerState::Active => Availability::Active,
            BrokerState::Fenced | BrokerState::ShuttingDown => Availability::Unavailable,
        },
        is_cordoned: view.image.is_cordoned(broker.node_id),
        is_drained: view.is_drained(broker.node_id),
        replicas: view.image.replica_count(broker.node_id),
        leaders: view.image.leader_count(broker.node_id),
    });
    Placement::new(candidates.collect(), StdRng::from_rng(random))
}

/// Checks assignments that a request names; `factor` is how many replicas each must have, where that is
/// given.
///
/// # Errors
/// INVALID_REPLICA_ASSIGNMENT.
pub(in crate::decide) fn check_assignments(
    view: &View,
    assignments: &[ReplicaAssignment],
    factor: Option<usize>,
) -> Result<Vec<Vec<NodeId>>, Refusal> {
    let factor = factor.or_else(|| assignments.first().map(|assignment| assignment.brokers.len()));
    let mut checked = Vec::with_capacity(assignments.len());
    for (partition, assignment) in assignments.iter().enumerate() {
        let replicas = check_brokers(view, assignment)?;
        if let Some(factor) = factor.filter(|factor| replicas.len() != *factor) {
            return Err(invalid(format!(
                "The manual partition assignment includes a partition with {} replica(s), but this is not consistent with previous \
                 partitions, which have {factor} replica(s).",
                replicas.len()
            )));
        }
        if let Some(cordoned) = replicas.iter().find(|node| view.image.is_cordoned(**node)) {
            return Err(invalid(format!(
                "assignment {partition} is not possible: {}",
                CordonedBrokers(vec![*cordoned])
            )));
        }
        if !replicas.iter().any(|node| is_active(view, *node)) {
            return Err(invalid(format!("assignment {partition} names no broker that is active")));
        }
        checked.push(replicas);
    }
    Ok(checked)
}

/// Validates the brokers that a request names for one partition. Errors use Kafka's wording.
///
/// # Errors
/// INVALID_REPLICA_ASSIGNMENT where there is none, or one is named twice or not registered.
pub(in crate::decide) fn check_brokers(
    view: &View,
    assignment: &ReplicaAssignment,
) -> Result<Vec<NodeId>, Refusal> {
    let brokers: Vec<_> = assignment.brokers.iter().copied().map(NodeId::new).collect();
    if brokers.is_empty() {
        return Err(invalid_brokers("an empty replica list"));
    }
    if let Some((_, duplicate)) = brokers.iter().enumerate().find(|(at, node)| brokers[..*at].contains(node))
    {
        return Err(invalid_brokers(&format!("the broker {duplicate} more than once")));
    }
    match brokers.iter().find(|node| view.image.broker(**node).is_none()) {
        Some(unknown) => Err(invalid_brokers(&format!("broker {unknown}, but no such broker is registered"))),
        None => Ok(brokers),
    }
}

fn invalid(what: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidReplicaAssignment, what)
}

fn invalid_brokers(what: &str) -> Refusal {
    invalid(format!("The manual partition assignment includes {what}."))
}

/// The initial state of a partition on these brokers: the active ones are in sync, and the first of them with
/// the best rank leads.
///
/// If they are fewer than `min.insync.replicas`, they can commit nothing, so the others lack nothing and are
/// eligible (KIP-966): the partition does not depend on one broker that may be dead already, or may lose its
/// still empty disk.
///
/// `available_racks` is present for a manual assignment.
pub(in crate::decide) fn new_partition(
    view: &View,
    rules: ElectionRules,
    replicas: &[NodeId],
    available_racks: Option<&BTreeSet<&str>>,
) -> PartitionImage {
    let (isr, others): (Vec<NodeId>, Vec<NodeId>) = replicas.iter().partition(|node| is_active(view, **node));
    let racks = view.racks_for(rules, replicas);
    let elr = if rules.is_enough(&isr, replicas.len(), &racks) { Vec::new() } else { others };
    let directories = replicas.iter().map(|node| only_directory(view, *node)).collect();
    let leader = isr
        .iter()
        .copied()
        .min_by_key(|node| rules.preferred_racks.rank(racks.of(*node), view.is_drained(*node)));
    let has_pinned_racks =
        available_racks.is_some_and(|racks| view.image.could_span_more_racks(replicas, racks));
    PartitionImage {
        leader,
        has_pinned_racks,
        replicas: replicas.to_vec(),
        isr,
        elr,
        directories,
        ..PartitionImage::default()
    }
}

fn is_active(view: &View, node: NodeId) -> bool {
    view.image
        .broker(node)
        .is_some_and(|broker| broker.state == BrokerState::Active && !broker.directories.is_empty())
}

/// The directory of a broker that has only one. A broker with several chooses, and reports its choice.
pub(in crate::decide) fn only_directory(view: &View, node: NodeId) -> Option<DirectoryId> {
    match view.image.broker(node)?.directories[..] {
        [only] => Some(only),
        _ => None,
    }
}
