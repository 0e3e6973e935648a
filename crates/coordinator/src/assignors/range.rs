//! The range assignor: a contiguous range of partitions for each member.

use super::{AssignmentBuilder, AssignmentSpec, Partitions};

/// Cuts each topic into as many ranges as it has subscribers.
pub(super) fn assign(spec: &AssignmentSpec) -> Vec<Partitions> {
    // One member order for all topics, so that topics of equal size are split alike. Existing members keep
    // their order and new ones come last, which limits movement.
    let sort_key = |member: &usize| {
        let first = spec.members[*member].iter().map(|partition| partition.partition.get()).min();
        (first.unwrap_or(u32::MAX), *member)
    };
    let mut order: Vec<usize> = (0..spec.members.len()).collect();
    order.sort_by_cached_key(sort_key);
    let mut rank = vec![0; order.len()];
    order.iter().enumerate().for_each(|(at, member)| rank[*member] = at);

    let mut subscriber_sets = spec.subscriber_sets.clone();
    subscriber_sets.iter_mut().for_each(|subscribers| subscribers.sort_by_key(|member| rank[*member]));

    let mut builder = AssignmentBuilder::new(spec);
    for (at, topic) in spec.topics.iter().enumerate() {
        let subscribers = &subscriber_sets[topic.subscriber_set];
        let partitions = topic.partitions as usize;
        let share = partitions / subscribers.len().max(1);
        let remainder = partitions % subscribers.len().max(1);
        let mut next = 0;
        for (place, member) in subscribers.iter().enumerate() {
            let end = next + share + usize::from(place < remainder);
            (next..end).for_each(|partition| builder.set_owner((at, partition), *member));
            next = end;
        }
    }
    builder.into_partitions()
}
