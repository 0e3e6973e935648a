//! Reassignments in progress: which replicas are still being copied, and what blocks them.

use std::collections::BTreeMap;

use vltava_proto::v1::{AwaitedReplica, PartitionMetadata, Reassignment, RepairKind, ReplicaObstacle};

use crate::healing::kind_name;

/// Reassignments by topic and partition.
#[derive(Debug, Default)]
pub struct Moves(BTreeMap<String, BTreeMap<u32, Reassignment>>);

/// What keeps a replica from copying, if anything does.
pub fn obstacle(awaited: &AwaitedReplica) -> Option<String> {
    let broker = awaited.broker_id;
    match awaited.obstacle() {
        ReplicaObstacle::Unspecified | ReplicaObstacle::Copying => None,
        ReplicaObstacle::BrokerDown => Some(format!("broker {broker} is down")),
        ReplicaObstacle::BrokerUnknown => Some(format!("broker {broker} was unregistered")),
        ReplicaObstacle::DirectoryFailed => Some(format!("a log directory of broker {broker} failed")),
        ReplicaObstacle::NoLeader => Some("there is no leader".to_owned()),
    }
}

/// The replicas that stay and are not in sync, although nothing keeps them from copying. Their disks may be full.
pub fn lagging(reassignment: &Reassignment) -> impl Iterator<Item = String> {
    let awaited = reassignment.awaited_replicas.iter();
    awaited
        .filter(|it| {
            it.obstacle() == ReplicaObstacle::Copying && !reassignment.adding_replicas.contains(&it.broker_id)
        })
        .map(|it| format!("the replica on broker {} lags", it.broker_id))
}

/// Whether self-healing started it, even for a kind of repair that this release does not know.
pub fn is_automatic(reassignment: &Reassignment) -> bool {
    reassignment.repair != i32::from(RepairKind::Unspecified)
}

/// The kind of repair; `None` for a manual reassignment.
pub fn repair_name(reassignment: &Reassignment) -> Option<&'static str> {
    is_automatic(reassignment).then(|| kind_name(reassignment.repair()))
}

pub fn without(replicas: &[u32], others: &[u32]) -> Vec<u32> {
    replicas.iter().copied().filter(|replica| !others.contains(replica)).collect()
}

pub fn partition_of(reassignment: &Reassignment) -> (&str, u32) {
    reassignment.partition.as_ref().map(|it| (&*it.topic, it.partition)).unwrap_or_default()
}

impl From<Vec<Reassignment>> for Moves {
    fn from(reassignments: Vec<Reassignment>) -> Self {
        let mut moves = Self::default();
        for it in reassignments {
            let (topic, partition) = partition_of(&it);
            moves.0.entry(topic.to_owned()).or_default().insert(partition, it);
        }
        moves
    }
}

impl Moves {
    fn of(&self, topic: &str, partition: u32) -> Option<&Reassignment> {
        self.0.get(topic)?.get(&partition)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Reassignment> {
        self.0.values().flat_map(BTreeMap::values)
    }

    /// New replicas that are not in sync yet: they copy the partition.
    pub fn arriving(&self, topic: &str, at: &PartitionMetadata) -> Vec<u32> {
        let adding = self.of(topic, at.partition).map_or(&[][..], |it| &it.adding_replicas);
        let is_arriving = |replica: &u32| adding.contains(replica) && !at.isr.contains(replica);
        at.replicas.iter().copied().filter(is_arriving).collect()
    }

    /// Replicas that are not in sync, without new ones that still copy the partition.
    pub fn behind(&self, topic: &str, at: &PartitionMetadata) -> Vec<u32> {
        let arriving = self.arriving(topic, at);
        let is_behind = |replica: &u32| !at.isr.contains(replica) && !arriving.contains(replica);
        at.replicas.iter().copied().filter(is_behind).collect()
    }

    /// The number of replicas before and after the reassignment.
    fn counts(&self, topic: &str, at: &PartitionMetadata) -> (usize, usize) {
        let left = |others: &[u32]| without(&at.replicas, others).len();
        let all = at.replicas.len();
        self.of(topic, at.partition)
            .map_or((all, all), |it| (left(&it.adding_replicas), left(&it.removing_replicas)))
    }

    /// How many in-sync replicas make a partition healthy. During a reassignment this is the smaller of the
    /// old and the new number of replicas.
    pub fn expected_in_sync(&self, topic: &str, at: &PartitionMetadata) -> usize {
        let (before, after) = self.counts(topic, at);
        before.min(after)
    }

    /// How many replicas can count for `min.insync.replicas`: not those that still copy the partition.
    pub fn countable_replicas(&self, topic: &str, at: &PartitionMetadata) -> usize {
        let (before, after) = self.counts(topic, at);
        (at.replicas.len() - self.arriving(topic, at).len()).min(before.max(after))
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::NamedPartition;

    use super::*;

    fn at(replicas: &[u32], isr: &[u32]) -> PartitionMetadata {
        let (replicas, isr) = (replicas.to_vec(), isr.to_vec());
        PartitionMetadata { partition: 4, replicas, isr, ..PartitionMetadata::default() }
    }

    #[test]
    fn new_replicas_are_not_behind() {
        let moves = Moves::from(vec![Reassignment {
            partition: Some(NamedPartition { topic: "t".into(), partition: 4 }),
            adding_replicas: vec![3],
            removing_replicas: vec![1],
            ..Reassignment::default()
        }]);
        let copying = at(&[2, 3, 1], &[1, 2]);
        assert_eq!((moves.arriving("t", &copying), moves.behind("t", &copying)), (vec![3], vec![]));
        assert_eq!((moves.expected_in_sync("t", &copying), moves.countable_replicas("t", &copying)), (2, 2));
        let nearly = at(&[2, 3, 1], &[1, 2, 3]);
        assert_eq!((moves.expected_in_sync("t", &nearly), moves.countable_replicas("t", &nearly)), (2, 2));
        let lost = at(&[2, 3, 1], &[2]);
        assert_eq!((moves.arriving("t", &lost), moves.behind("t", &lost)), (vec![3], vec![1]));
        assert_eq!((moves.behind("u", &copying), moves.expected_in_sync("u", &copying)), (vec![3], 3));
    }
}
