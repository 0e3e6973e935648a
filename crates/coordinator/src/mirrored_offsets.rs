//! Committed offsets that a mirror copies from its source.

use vltava_model::{ErrorCode, Refusal, TopicId};

use crate::commits::is_longer;
use crate::coordinator::Coordinator;
use crate::group::Group;
use crate::ids::GroupId;
use crate::offsets::{OffsetAndMetadata, OffsetKey};
use crate::output::Output;
use crate::record::Record;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MirroredOffsets {
    /// The partitions that were left alone, because the group consumes them in this cluster.
    pub moved: Vec<OffsetKey>,
}

impl Coordinator {
    /// Stores the source's offsets, except where the group has a subscribed member or an offset of its own. So a reset
    /// at the source is followed, but a group that has moved here is never rewound.
    ///
    /// # Errors
    /// When it is a share group, or the metadata of an offset is too long.
    pub fn mirror_offsets(
        &mut self,
        id: &GroupId,
        offsets: Vec<(OffsetKey, OffsetAndMetadata)>,
        output: &mut Output,
    ) -> Result<MirroredOffsets, Refusal> {
        if self.is_share_group(id) {
            let message = "it is a share group here and a consumer group at the source: delete it here";
            return Err(Refusal::new(ErrorCode::GroupIdNotFound, message));
        }
        let max = self.settings.metadata_max;
        if offsets.iter().any(|(_, value)| is_longer(&value.metadata, max)) {
            let message =
                format!("its offset metadata is longer than {max}: raise offset.metadata.max.bytes");
            return Err(Refusal::new(ErrorCode::OffsetMetadataTooLarge, message));
        }
        let group = self.groups.entry(id.clone()).or_insert_with(Group::new);
        let subscribed = if group.is_empty() { Some(Vec::new()) } else { group.subscribed_topics() };
        let mut result = MirroredOffsets::default();
        for (key, value) in offsets {
            // An offset in a deleted topic of the same name counts as absent.
            let current = group
                .offsets
                .committed()
                .get(&key)
                .filter(|it| it.topic_id.is_none() || it.topic_id == value.topic_id);
            let is_subscribed =
                subscribed.as_ref().is_none_or(|topics| topics.binary_search(&key.topic).is_ok());
            if is_subscribed || group.offsets.is_pending(&key) || current.is_some_and(|it| !it.is_mirrored) {
                result.moved.push(key);
            } else if current.is_none_or(|it| it.offset != value.offset || it.metadata != value.metadata) {
                put_mirrored(group, id, key, value, output);
            }
        }
        self.remove_if_vacant(id);
        Ok(result)
    }

    /// The groups that have a mirrored offset in one of the selected partitions.
    pub fn mirrored_groups(&self, is_selected: impl Fn(&OffsetKey) -> bool) -> Vec<GroupId> {
        let groups = self.groups.iter().filter(|(_, group)| {
            group.offsets.committed().iter().any(|(key, value)| value.is_mirrored && is_selected(key))
        });
        groups.map(|(id, _)| id.clone()).collect()
    }

    /// The share groups that have progress in one of the selected topics.
    pub fn share_groups_of(&self, is_selected: impl Fn(TopicId) -> bool) -> Vec<GroupId> {
        let ids = self.shares.groups.keys();
        ids.filter(|id| self.all_share_progress(id).any(|(partition, _)| is_selected(partition.topic)))
            .cloned()
            .collect()
    }

    /// Hands all groups' offsets in the selected partitions to a mirror, when a former primary begins to follow.
    pub fn mark_offsets_mirrored(&mut self, is_selected: impl Fn(&OffsetKey) -> bool, output: &mut Output) {
        let ids: Vec<GroupId> = self.groups.keys().cloned().collect();
        for id in ids {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            for (key, value) in group.offsets.committed().clone() {
                if !value.is_mirrored && is_selected(&key) && !group.offsets.is_pending(&key) {
                    put_mirrored(group, &id, key, value, output);
                }
            }
        }
    }
}

fn put_mirrored(
    group: &mut Group,
    id: &GroupId,
    key: OffsetKey,
    value: OffsetAndMetadata,
    output: &mut Output,
) {
    // Java's consumer ignores metadata with a lower leader epoch than its committed one, and epochs differ between
    // clusters. The record version with an expiry time has no room for the mark.
    let value = OffsetAndMetadata { leader_epoch: None, expires_ms: None, is_mirrored: true, ..value };
    group.offsets.put(key.clone(), Some(value.clone()));
    output.records.push(Record::Offset { group: id.clone(), key, value: Some(value) });
}
