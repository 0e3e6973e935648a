//! The one case in which committed records may go: a mirror resync has cut them off.

use vltava_broker_core::shard::shared::{PartitionShared, ReplicaRole};
use vltava_metadata::{Image, LogCut};
use vltava_model::{Offset, TopicPartition};

pub fn of(image: &Image, partition: TopicPartition) -> &[LogCut] {
    image.mirrors().topic(partition.topic).map_or(&[], |topic| topic.cuts.of(partition.partition))
}

/// Where the valid records of a replica end, if its broker has yet to learn of a cut.
pub fn pending(newest: &Image, replica: &PartitionShared) -> Option<Offset> {
    match *replica.role() {
        ReplicaRole::Leading { epoch, .. } | ReplicaRole::Following { epoch, .. } => {
            LogCut::limit(of(newest, replica.partition()), epoch)
        }
        ReplicaRole::Offline => None,
    }
}
