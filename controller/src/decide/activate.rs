//! Completes or reverts decisions of the previous active controller, which may have died between two entries
//! of one decision. Cheap when there is nothing to do, so that it may run at any time.

use vltava_metadata::{BrokerState, record};
use vltava_model::NodeId;

use super::isr_removal::{ReplicaAction, remove_from_isrs};
use super::{Decision, View};
use crate::decide::unfence_broker::elect_leaderless;

/// Removes topics that were never finished, and elects leaders for leaderless partitions.
pub fn decide(view: &View) -> Decision<()> {
    let mut records: Vec<_> = view.image.unfinished_topics().map(record::topic_removed).collect();
    records.extend(elect_leaderless(view, |node, partition| view.may_lead(node, partition)));
    Decision { records, response: () }
}

/// Fenced brokers that still lead or are in an ISR. Decisions order their records so that there are none: for
/// tests and alarms.
pub fn fenced_isr_members(view: &View) -> Vec<NodeId> {
    let fenced = view.image.brokers().filter(|broker| broker.state == BrokerState::Fenced);
    let nodes = fenced.map(|broker| broker.node_id);
    nodes.filter(|node| !remove_from_isrs(*view, *node, |_| ReplicaAction::LeaveIsr).is_empty()).collect()
}
