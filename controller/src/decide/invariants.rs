//! What no decision may do. The writer checks a decision before it proposes it.
//!
//! It first replays the decision, which checks the order of a partition's epochs. The rules here are not checked during replay:
//! every node would stop at the same committed record.

use vltava_metadata::Image;
use vltava_model::{NodeId, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::MetadataRecord;
use vltava_proto::v1::metadata_record::Record;

/// The first rule that the step from `before` to `after` breaks, where `records` are that step.
pub fn violation(before: &Image, after: &Image, records: &[MetadataRecord]) -> Option<String> {
    records.iter().find_map(|record| match record.record.as_ref()? {
        Record::Partition(record) => {
            let of = TopicPartition::new(
                TopicId::from_slice(&record.topic_id)?,
                PartitionIndex::new(record.partition),
            );
            let [before, after] =
                [before, after].map(|image| image.stored_topic(of.topic)?.partition(of.partition));
            let (before, after) = (before?, after?);
            // If that broker got the replica back, its new copy would be mistaken for the old one.
            (after.leader_epoch == before.leader_epoch
                && !before.replicas.iter().all(|node| after.has_replica(*node)))
            .then(|| format!("partition {of} drops a replica within a leader epoch"))
        }
        Record::Broker(record) => {
            let node = NodeId::new(record.node_id);
            let [before, after] = [before.broker(node)?, after.broker(node)?];
            let is_new_process = after.incarnation != before.incarnation;
            (after.broker_epoch < before.broker_epoch
                || (is_new_process && after.broker_epoch == before.broker_epoch))
                .then(|| format!("broker {node} reuses a broker epoch"))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use vltava_metadata::{PartitionImage, record};
    use vltava_model::{ClusterId, LeaderEpoch, Level, PartitionEpoch};

    use super::*;

    const PARTITION: TopicPartition =
        TopicPartition { topic: TopicId::new(7), partition: PartitionIndex::new(0) };

    fn state(replicas: &[u32], leader_epoch: u32, partition_epoch: u32) -> MetadataRecord {
        let replicas: Vec<_> = replicas.iter().copied().map(NodeId::new).collect();
        let image = PartitionImage {
            leader: Some(replicas[0]),
            isr: replicas.clone(),
            directories: vec![None; replicas.len()],
            replicas,
            leader_epoch: LeaderEpoch::new(leader_epoch),
            partition_epoch: PartitionEpoch::new(partition_epoch),
            ..PartitionImage::default()
        };
        record::partition(PARTITION, &image)
    }

    #[test]
    fn only_a_new_leader_epoch_drops_a_replica() {
        let first = [
            record::cluster(ClusterId::new(5)),
            record::level(Level::HIGHEST),
            state(&[1, 2], 0, 0),
            record::topic(PARTITION.topic, "orders"),
        ];
        let before = Image::empty().replayed(Image::empty().offset(), &first).unwrap();
        let check = |record| {
            let records = [record];
            violation(&before, &before.replayed(before.offset(), &records).unwrap(), &records)
                .unwrap_or_default()
        };
        assert_eq!(check(state(&[2], 1, 1)), "");
        assert_eq!(check(state(&[1, 2, 3], 0, 1)), "");
        assert!(check(state(&[1], 0, 1)).ends_with("a replica within a leader epoch"));
    }
}
