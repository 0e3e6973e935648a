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

impl<'a> PositionKey<'a> {
    pub fn of(group: &'a CatalogGroup, position: &GroupPosition) -> Self {
        let topic = TopicId::from_slice(&position.topic_id).unwrap_or_default();
        let partition = TopicPartition::new(topic, PartitionIndex::new(position.partition));
        Self { group: &group.group_id, is_share_group: group.is_share_group, partition }
    }
}

pub(crate) fn by_key(groups: &[CatalogGroup]) -> BTreeMap<PositionKey<'_>, &GroupPosition> {
    groups
        .iter()
        .flat_map(|group| group.positions.iter().map(move |it| (PositionKey::of(group, it), it)))
        .collect()
}

/// The first offset that the group has yet to process.
pub(crate) fn first_unfinished(position: &GroupPosition) -> u64 {
    match &position.records {
        Some(records) => records.unfinished.first().map_or(records.end_offset, |run| run.first_offset),
        None => position.offset,
    }
}
