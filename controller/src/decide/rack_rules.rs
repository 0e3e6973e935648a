//! Refuses topics, configs and reassignments with which a partition could never satisfy `min.insync.racks`.

use std::collections::{BTreeMap, BTreeSet};

use vltava_metadata::{ConfigTarget, PartitionImage, TopicImage};
use vltava_model::configs::table::MIN_INSYNC_RACKS;
use vltava_model::{ErrorCode, NodeId};

use super::topic_rules::TopicRules;
use super::{Refusal, View};
use crate::election_rules::ElectionRules;

/// The racks that a manual assignment could use. One that leaves any of them out on purpose is pinned, so that
/// self-healing does not spread it.
pub(super) fn available_racks<'a>(view: &View<'a>) -> BTreeSet<&'a str> {
    let open =
        view.image.active_brokers().filter(|it| it.rack.is_some() && !view.image.is_cordoned(it.node_id));
    open.filter_map(|broker| broker.rack.as_deref()).collect()
}

/// Checks the assignments of new partitions, which the request named if `is_manual`.
pub(super) fn check_new_partitions(
    view: &View,
    rules: ElectionRules,
    assignments: &[Vec<NodeId>],
    is_manual: bool,
) -> Result<(), Refusal> {
    let required = rules.min_insync_racks;
    let Some(replicas) = assignments.iter().find(|replicas| !spans(view, replicas, required)) else {
        return Ok(());
    };
    Err(if is_manual {
        refuse_assignment(view, required, replicas)
    } else if replicas.len() < required as usize {
        let cause = format!("the replication factor is {}: raise it", replicas.len());
        refusal(view, ErrorCode::InvalidReplicationFactor, required, &cause)
    } else {
        let cause = "too few racks have a broker that accepts new replicas: add one in another rack";
        refusal(view, ErrorCode::InvalidConfig, required, cause)
    })
}

/// Checks the target of a reassignment. The replicas may always be reordered, which a drain depends on.
pub(super) fn check_reassignment(
    view: &View,
    rules: ElectionRules,
    partition: &PartitionImage,
    target: &[NodeId],
) -> Result<(), Refusal> {
    let required = rules.min_insync_racks;
    if spans(view, target, required)
        || BTreeSet::from_iter(partition.target()) == BTreeSet::from_iter(target.iter().copied())
    {
        return Ok(());
    }
    Err(refuse_assignment(view, required, target))
}

/// Checks a new value of `min.insync.racks`; `None` clears it. It may always be lowered, because that is how an
/// operator resumes writes after racks were lost.
pub(super) fn check_config(view: &View, target: &ConfigTarget, value: Option<&str>) -> Result<(), Refusal> {
    let name = MIN_INSYNC_RACKS.name();
    let required = TopicRules::of_new(view, value.map(|value| (name, value)).as_slice()).min_insync_racks;
    match target {
        ConfigTarget::Topic(topic) => match view.image.topic_named(topic) {
            Some(topic) if required > TopicRules::of(view, topic).min_insync_racks => {
                check_topic(view, topic, required)
            }
            _ => Ok(()),
        },
        ConfigTarget::Cluster if required > TopicRules::of_new(view, &[]).min_insync_racks => {
            let brokers: Vec<NodeId> = view.image.brokers().map(|broker| broker.node_id).collect();
            if !spans(view, &brokers, required) {
                let cause = "the cluster has too few racks: set broker.rack on every broker";
                return Err(refusal(view, ErrorCode::InvalidConfig, required, cause));
            }
            // Deleted topics still commit transaction markers, and can be restored.
            let mut inheriting =
                view.image.stored_topics().filter(|topic| view.image.own_config(topic, name).is_none());
            inheriting.try_for_each(|topic| check_topic(view, topic, required))
        }
        _ => Ok(()),
    }
}

fn check_topic(view: &View, topic: &TopicImage, required: u32) -> Result<(), Refusal> {
    let name = &topic.name;
    for (index, partition) in topic.partitions() {
        // A reassignment ends with either of these.
        let outcomes: [Vec<NodeId>; 2] = [partition.original().collect(), partition.target().collect()];
        let Some(replicas) = outcomes.iter().find(|replicas| !spans(view, replicas, required)) else {
            continue;
        };
        let remedy = if topic.is_deleted() {
            "purge this deleted topic".to_owned()
        } else if partition.is_reassigning() {
            "wait until its reassignment has ended".to_owned()
        } else if replicas.len() < required as usize {
            format!("run `vltava topics alter {name} --replication-factor {required}`")
        } else {
            "spread it over enough racks with `vltava rebalance`".to_owned()
        };
        let cause = format!(
            "{name}-{index} has replicas only in {}: {remedy}",
            by_rack(view, replicas.iter().copied())
        );
        return Err(refusal(view, ErrorCode::InvalidConfig, required, &cause));
    }
    Ok(())
}

/// Whether the brokers are in `required` racks. An unregistered one can't be in sync, so it does not count.
fn spans(view: &View, nodes: &[NodeId], required: u32) -> bool {
    let racks = nodes.iter().filter_map(|node| view.image.broker(*node)).map(|broker| &broker.rack);
    required <= 1 || racks.collect::<BTreeSet<_>>().len() >= required as usize
}

fn refuse_assignment(view: &View, required: u32, replicas: &[NodeId]) -> Refusal {
    let racks = by_rack(view, replicas.iter().copied());
    let cause = format!("the replicas would only be in {racks}: use brokers in more racks");
    refusal(view, ErrorCode::InvalidReplicaAssignment, required, &cause)
}

fn refusal(view: &View, code: ErrorCode, required: u32, cause: &str) -> Refusal {
    let racks = by_rack(view, view.image.brokers().map(|broker| broker.node_id));
    let message = format!(
        "min.insync.racks={required} can't be satisfied, because {cause}, or use a lower value. The \
         cluster's brokers are in {racks}"
    );
    Refusal::new(code, message)
}

/// Formats brokers as `rack a (1, 4), rack b (2)`.
fn by_rack(view: &View, nodes: impl Iterator<Item = NodeId>) -> String {
    let mut racks: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for node in nodes {
        let rack = view.image.rack_of(node).map_or("no rack".to_owned(), |rack| format!("rack {rack}"));
        racks.entry(rack).or_default().push(node.to_string());
    }
    let racks: Vec<String> = racks.iter().map(|(rack, ids)| format!("{rack} ({})", ids.join(", "))).collect();
    racks.join(", ")
}
