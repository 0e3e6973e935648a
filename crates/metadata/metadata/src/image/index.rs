//! An index of the partitions that each broker holds and leads. It is updated with every change, so that
//! handling the loss of a broker costs time for its partitions only.

use imbl::{OrdMap, OrdSet};
use vltava_model::{NodeId, TopicPartition};

use super::PartitionImage;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaIndex {
    replicas: OrdMap<NodeId, OrdSet<TopicPartition>>,
    leaders: OrdMap<NodeId, OrdSet<TopicPartition>>,
    /// Partitions that have a leader, but not the preferred one.
    displaced: OrdSet<TopicPartition>,
    leaderless: OrdSet<TopicPartition>,
    /// Partitions with a reassignment in progress.
    reassigned: OrdSet<TopicPartition>,
    growing: OrdSet<TopicPartition>,
}

impl ReplicaIndex {
    /// Partitions with a replica on a broker.
    pub fn held_by(&self, node: NodeId) -> impl Iterator<Item = TopicPartition> {
        self.replicas.get(&node).into_iter().flatten().copied()
    }

    /// The brokers that have a replica.
    pub fn holders(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.keys().copied()
    }

    /// Partitions that a broker leads.
    pub fn led_by(&self, node: NodeId) -> impl Iterator<Item = TopicPartition> {
        self.leaders.get(&node).into_iter().flatten().copied()
    }

    /// How many partitions a broker holds.
    pub fn held_count(&self, node: NodeId) -> usize {
        self.replicas.get(&node).map_or(0, OrdSet::len)
    }

    /// How many partitions a broker leads.
    pub fn led_count(&self, node: NodeId) -> usize {
        self.leaders.get(&node).map_or(0, OrdSet::len)
    }

    /// Partitions that have a leader, but not the preferred one.
    pub fn displaced(&self) -> impl Iterator<Item = TopicPartition> {
        self.displaced.iter().copied()
    }

    pub fn leaderless(&self) -> impl Iterator<Item = TopicPartition> {
        self.leaderless.iter().copied()
    }

    /// Partitions with a reassignment in progress.
    pub fn reassigned(&self) -> impl Iterator<Item = TopicPartition> {
        self.reassigned.iter().copied()
    }

    /// Partitions that gain replicas as brokers join.
    pub fn growing(&self) -> impl Iterator<Item = TopicPartition> {
        self.growing.iter().copied()
    }

    pub(super) fn update(
        &mut self,
        of: TopicPartition,
        before: Option<&PartitionImage>,
        after: Option<&PartitionImage>,
    ) {
        if before.map(|it| &it.replicas) != after.map(|it| &it.replicas) {
            let old = replicas_of(before);
            let new = replicas_of(after);
            for node in old.iter().filter(|node| !new.contains(node)) {
                remove(&mut self.replicas, *node, of);
            }
            for node in new.iter().filter(|node| !old.contains(node)) {
                insert(&mut self.replicas, *node, of);
            }
        }
        let old = before.and_then(|it| it.leader);
        let new = after.and_then(|it| it.leader);
        if old != new {
            if let Some(node) = old {
                remove(&mut self.leaders, node, of);
            }
            if let Some(node) = new {
                insert(&mut self.leaders, node, of);
            }
        }
        mark(&mut self.leaderless, of, before.is_some_and(is_leaderless), after.is_some_and(is_leaderless));
        mark(
            &mut self.growing,
            of,
            before.is_some_and(|it| it.is_growing),
            after.is_some_and(|it| it.is_growing),
        );
        mark(&mut self.displaced, of, before.is_some_and(is_displaced), after.is_some_and(is_displaced));
        mark(
            &mut self.reassigned,
            of,
            before.is_some_and(PartitionImage::is_reassigning),
            after.is_some_and(PartitionImage::is_reassigning),
        );
    }
}

fn mark(set: &mut OrdSet<TopicPartition>, of: TopicPartition, before: bool, after: bool) {
    match (before, after) {
        (false, true) => {
            set.insert(of);
        }
        (true, false) => {
            set.remove(&of);
        }
        _ => {}
    }
}

fn replicas_of(image: Option<&PartitionImage>) -> Vec<NodeId> {
    image.map_or(Vec::new(), |it| it.replicas.clone())
}

fn is_leaderless(image: &PartitionImage) -> bool {
    image.leader.is_none()
}

fn is_displaced(image: &PartitionImage) -> bool {
    image.leader.is_some() && image.leader != image.preferred_leader()
}

fn insert(map: &mut OrdMap<NodeId, OrdSet<TopicPartition>>, node: NodeId, of: TopicPartition) {
    map.entry(node).or_default().insert(of);
}

fn remove(map: &mut OrdMap<NodeId, OrdSet<TopicPartition>>, node: NodeId, of: TopicPartition) {
    let Some(set) = map.get_mut(&node) else { return };
    set.remove(&of);
    if set.is_empty() {
        map.remove(&node);
    }
}
