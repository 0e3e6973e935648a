//! Returns leaderships to the preferred replica once it is in sync again (`auto.leader.rebalance.enable`).

use vltava_metadata::record;
use vltava_model::NodeId;

use super::topic_rules::TopicRules;
use super::{Decision, View};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RebalanceProgress {
    /// Every leadership that could move back has moved.
    Done,
    /// The limit of one round was reached; call again.
    More,
}

/// Moves leaderships back to preferred replicas that are in the ISR and may lead, a bounded number at once.
pub fn decide(view: &View) -> Decision<RebalanceProgress> {
    let mut records = Vec::new();
    for of in view.image.imbalanced_partitions() {
        let topic = view.image.topic(of.topic).expect("indexed partitions have a topic");
        let image = topic.partition(of.partition).expect("indexed partitions exist");
        let may_lead = |node: NodeId| view.may_lead(node, image);
        let preferred = view
            .image
            .preferred_leader(view.image.preferred_racks(topic), image)
            .filter(|node| image.isr.contains(node) && !view.is_drained(*node))
            .filter(|node| !view.is_unreachable(*node, image) && !has_stepped_down_recently(view, *node));
        if !preferred.is_some_and(may_lead) {
            continue;
        }
        if records.len() == view.settings.max_leader_moves {
            return Decision { records, response: RebalanceProgress::More };
        }
        let rules = TopicRules::of(view, topic).elections();
        let after = view.change(image, rules, &may_lead).preferring(preferred).build();
        records.extend(after.map(|after| record::partition(of, &after)));
    }
    Decision { records, response: RebalanceProgress::Done }
}

fn has_stepped_down_recently(view: &View, node: NodeId) -> bool {
    let reachability = &view.liveness.reachability;
    view.image
        .broker(node)
        .is_some_and(|broker| reachability.is_backing_off(node, broker.broker_epoch, view.now))
}
