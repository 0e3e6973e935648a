//! Replaces a leader that none of its in-sync followers can reach.
//!
//! A leader steps down by itself only when records wait for its followers. Transaction markers and scheduled
//! records come from other brokers, so they never arrive at such a leader, and its partition looks idle.

use std::collections::BTreeMap;

use vltava_metadata::{PartitionImage, record};
use vltava_model::{BrokerEpoch, NodeId};

use super::topic_rules::TopicRules;
use super::{Decision, View};

/// Moves a bounded number of leaderships, and responds with the brokers that lost some.
pub fn decide(view: &View) -> Decision<BTreeMap<NodeId, BrokerEpoch>> {
    let mut decision = Decision { records: Vec::new(), response: BTreeMap::new() };
    for broker in
        view.liveness.reachability.confirmed().into_iter().filter_map(|node| view.image.broker(node))
    {
        for of in view.image.partitions_led_by(broker.node_id) {
            if decision.records.len() == view.settings.max_leader_moves {
                return decision;
            }
            let topic = view.image.stored_topic(of.topic).expect("indexed partitions have a topic");
            let image = topic.partition(of.partition).expect("indexed partitions exist");
            let Some(successor) = successor(view, broker.node_id, image) else { continue };
            let may_lead = |node: NodeId| node == successor;
            let change = view.change(image, TopicRules::of(view, topic).elections(), &may_lead);
            let change = match image.isr.contains(&successor) {
                true => change.preferring(Some(successor)),
                false => change.without(broker.node_id),
            };
            if let Some(after) = change.build() {
                decision.records.push(record::partition(of, &after));
                decision.response.insert(broker.node_id, broker.broker_epoch);
            }
        }
    }
    decision
}

/// The successor has fewer reports than the leader, so leadership cannot go back and forth across one cut.
fn successor(view: &View, leader: NodeId, partition: &PartitionImage) -> Option<NodeId> {
    let reachability = &view.liveness.reachability;
    // A leader that lost its followers one at a time is alone in the ISR. The ELR has every committed record then.
    let candidates = if partition.isr == [leader] { &partition.elr } else { &partition.isr };
    let followers = candidates.iter().copied().filter(|node| *node != leader);
    if !followers.clone().all(|follower| reachability.is_unreachable(leader, &[follower])) {
        return None;
    }
    followers
        .filter(|node| view.may_lead(*node, partition) && !view.is_drained(*node))
        .min_by_key(|node| reachability.report_count(*node))
        .filter(|node| reachability.report_count(*node) < reachability.report_count(leader))
}
