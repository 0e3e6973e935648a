//! The one case in which committed records may go: a mirror resync has truncated them.

use vltava_broker_core::shard::shared::{PartitionShared, ReplicaRole};
use vltava_metadata::{Image, LogTruncation};
use vltava_model::{Offset, TopicPartition};

pub fn of(image: &Image, partition: TopicPartition) -> &[LogTruncation] {
    image.mirrors().topic(partition.topic).map_or(&[], |topic| topic.truncations.of(partition.partition))
}

/// Where the valid records of a replica end, if its broker has yet to learn of a truncation.
pub fn pending(newest: &Image, replica: &PartitionShared) -> Option<Offset> {
    match *replica.role() {
        ReplicaRole::Leading { epoch, .. } | ReplicaRole::Following { epoch, .. } => {
            LogTruncation::limit(of(newest, replica.partition()), epoch)
        }
        ReplicaRole::Offline => None,
    }
}
