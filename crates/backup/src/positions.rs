//! Compares the positions of groups that were saved at different times.

use std::collections::BTreeMap;

use vltava_model::{PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{CatalogGroup, GroupPosition};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PositionKey<'a> {
    pub group: &'a str,
    is_share_group: bool,
    pub partition: TopicPartition,
}

fn partition(position: &GroupPosition) -> TopicPartition {
    let topic = TopicId::from_slice(&position.topic_id).unwrap_or_default();
    TopicPartition::new(topic, PartitionIndex::new(position.partition))
}

pub(crate) fn by_key(groups: &[CatalogGroup]) -> BTreeMap<PositionKey<'_>, &GroupPosition> {
    let mut positions = BTreeMap::new();
    for CatalogGroup { group_id, is_share_group, positions: own } in groups {
        for position in own {
            let key = PositionKey {
                group: group_id,
                is_share_group: *is_share_group,
                partition: partition(position),
            };
            positions.insert(key, position);
        }
    }
    positions
}

/// The first offset that the group has yet to process.
pub(crate) fn first_unfinished(position: &GroupPosition) -> u64 {
    match &position.records {
        Some(records) => records.unfinished.first().map_or(records.end_offset, |run| run.first_offset),
        None => position.offset,
    }
}
