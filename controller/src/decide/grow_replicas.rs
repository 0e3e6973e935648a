//! Adds replicas to partitions that were created while the cluster had too few brokers.

use vltava_metadata::{PartitionImage, TopicImage, record};
use vltava_model::{NodeId, PartitionIndex};
use vltava_proto::v1::MetadataRecord;

use super::create_topics::{only_directory, placement};
use super::topic_rules::TopicRules;
use super::{Decision, View};
use crate::placement::Placement;
use crate::reassignment;

/// Starts the reassignments of the partitions that took the default replication factor, a bounded number at once.
pub fn decide(view: &View) -> Decision<()> {
    let limit = view.settings.max_partitions_per_request as usize;
    let ready: Vec<_> = view.image.partitions_ready_to_grow().take(limit).collect();
    let mut placement = placement(view, &mut view.random());
    let mut records = Vec::new();
    for partitions in ready.chunk_by(|a, b| a.topic == b.topic) {
        let topic = view.image.topic(partitions[0].topic).expect("indexed partitions have a topic");
        let indexes = partitions.iter().map(|of| of.partition);
        records.extend(add_replicas(view, &mut placement, topic, indexes, PartitionImage::DEFAULT_REPLICAS));
    }
    Decision { records, response: () }
}

/// The changes that give these partitions `wanted` replicas on registered brokers, or one on each that is not
/// cordoned. The new replicas do not count until they are in sync.
pub(super) fn add_replicas(
    view: &View,
    placement: &mut Placement,
    topic: &TopicImage,
    indexes: impl Iterator<Item = PartitionIndex>,
    wanted: u32,
) -> Vec<MetadataRecord> {
    // Places as if the topic were new, so that a topic created on the first broker ends up led by all
    // brokers.
    placement.begin_topic([]);
    let rules = TopicRules::of(view, topic).elections();
    placement.prefer(rules.preferred_racks);
    let add = |index: PartitionIndex| {
        let before = topic.partition(index)?;
        let current: Vec<NodeId> = before.target().collect();
        let mut target = placement.add(&current, wanted as usize);
        if target == current {
            return None;
        }
        // A reassignment must not wait for a broker that left for good.
        target.retain(|node| view.image.broker(*node).is_some());
        let may_lead = |node: NodeId| view.may_lead(node, before);
        let reassigned = reassignment::towards(before, &target, |node| only_directory(view, node));
        let after = view.change(before, rules, &may_lead).reassigned(reassigned).build()?;
        Some(record::partition(topic.topic_partition(index), &after))
    };
    indexes.filter_map(add).collect()
}
