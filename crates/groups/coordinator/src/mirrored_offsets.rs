//! Committed offsets that a mirror copies from its source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_model::{ErrorCode, Offset, Refusal, TopicId};

use crate::commits::is_longer;
use crate::coordinator::Coordinator;
use crate::group::Group;
use crate::ids::GroupId;
use crate::offsets::{OffsetAndMetadata, OffsetKey, SourceOffset};
use crate::output::Output;
use crate::record::Record;

/// A partition whose offset is not copied, because the group consumes it in this cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MovedOffset {
    pub key: OffsetKey,
    pub local: Option<Offset>,
    /// Whether the local offset does not continue from the one that the source has now.
    pub has_source_changed: bool,
    pub has_local_members: bool,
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
    ) -> Result<Vec<MovedOffset>, Refusal> {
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
        let mut moved = Vec::new();
        for (key, value) in offsets {
            let current = group.offsets.in_topic(&key, value.topic_id);
            let has_local_members =
                subscribed.as_ref().is_none_or(|topics| topics.binary_search(&key.topic).is_ok());
            if has_local_members
                || group.offsets.is_pending(&key)
                || current.is_some_and(|it| !it.is_mirrored)
            {
                let local = current.map(|it| it.offset);
                let has_source_changed = !track_source(group, id, &key, &value, output);
                moved.push(MovedOffset { key, local, has_source_changed, has_local_members });
            } else if current.is_none_or(|it| {
                it.offset != value.offset || it.metadata != value.metadata || it.source != value.source
            }) {
                put_mirrored(group, id, key, value, output);
            }
        }
        self.remove_if_vacant(id);
        Ok(moved)
    }

    /// Removes what a mirror has copied of a group in the selected topics, and the group if nothing else is left. A group
    /// with members here stays as it is. Returns whether anything was removed.
    pub fn remove_mirrored(
        &mut self,
        id: &GroupId,
        is_selected: impl Fn(TopicId) -> bool,
        output: &mut Output,
    ) -> bool {
        if self.is_share_group(id) {
            return self.shares.forget_topics(id, is_selected, output).is_ok();
        }
        let Some(group) = self.groups.get(id).filter(|group| group.is_empty()) else { return false };
        let copies = group.offsets.committed().iter().filter(|(key, value)| {
            value.is_mirrored && value.topic_id.is_some_and(&is_selected) && !group.offsets.is_pending(key)
        });
        let keys: Vec<_> = copies.map(|(key, _)| key.clone()).collect();
        !keys.is_empty() && self.delete_offsets(id, keys, output).is_ok()
    }

    /// The groups and topics with progress from this cluster's time as the primary that no copy has replaced since.
    pub fn unreplaced_progress(&self, is_selected: impl Fn(TopicId) -> bool) -> BTreeSet<(GroupId, TopicId)> {
        let mut found = BTreeSet::new();
        for (id, group) in &self.groups {
            let offsets = group.offsets.committed().values();
            let own =
                offsets.filter(|it| it.offset > Offset::ZERO && it.source.is_some_and(|it| it.is_assumed));
            found.extend(own.filter_map(|it| Some((id.clone(), it.topic_id?))));
        }
        for id in self.shares.groups.keys() {
            // Only a partition's leader stores an epoch.
            let own = self
                .all_share_progress(id)
                .filter(|(_, it)| it.records.end > Offset::ZERO && it.leader_epoch.is_some());
            found.extend(own.map(|(partition, _)| (id.clone(), partition.topic)));
        }
        found.retain(|(_, topic)| is_selected(*topic));
        found
    }

    /// Whether a group has progress that no mirror maintains.
    pub fn has_own_progress(&self, id: &GroupId, is_copy: impl Fn(TopicId) -> bool) -> bool {
        self.all_committed(id).any(|(_, value)| !value.is_mirrored)
            || self.all_share_progress(id).any(|(partition, _)| !is_copy(partition.topic))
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

    /// For each of these topics that still has one, a consumer group that could commit an offset beyond a cut.
    pub fn active_readers(&self, topics: &BTreeSet<Arc<str>>) -> BTreeMap<Arc<str>, GroupId> {
        let mut readers = BTreeMap::new();
        for (id, group) in &self.groups {
            let subscribed = if group.is_empty() { Some(Vec::new()) } else { group.subscribed_topics() };
            let mut read =
                subscribed.unwrap_or_else(|| group.offsets.keys().map(|key| key.topic.clone()).collect());
            read.extend(group.offsets.pending().map(|(key, _)| key.topic.clone()));
            readers.extend(
                read.into_iter().filter(|topic| topics.contains(topic)).map(|topic| (topic, id.clone())),
            );
        }
        readers
    }

    /// Moves committed offsets back to the ends that their partitions will have after a truncation.
    pub fn rewind_offsets(&mut self, end_of: impl Fn(&OffsetKey) -> Option<Offset>, output: &mut Output) {
        let ids: Vec<GroupId> = self.groups.keys().cloned().collect();
        for id in ids {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            for (key, value) in group.offsets.committed().clone() {
                if let Some(offset) = end_of(&key).filter(|end| *end < value.offset) {
                    let source = Some(SourceOffset { offset, is_assumed: true });
                    put_mirrored(group, &id, key, OffsetAndMetadata { offset, source, ..value }, output);
                }
            }
        }
    }

    /// Hands all groups' offsets in the selected partitions to a mirror, when a former primary begins to follow.
    pub fn mark_offsets_mirrored(&mut self, is_selected: impl Fn(&OffsetKey) -> bool, output: &mut Output) {
        let ids: Vec<GroupId> = self.groups.keys().cloned().collect();
        for id in ids {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            for (key, value) in group.offsets.committed().clone() {
                if !value.is_mirrored && is_selected(&key) && !group.offsets.is_pending(&key) {
                    let source = Some(SourceOffset { offset: value.offset, is_assumed: true });
                    put_mirrored(group, &id, key, OffsetAndMetadata { source, ..value }, output);
                }
            }
        }
    }
}

/// Returns whether a moved group's offset continues from the source's, and keeps the evidence for later rounds.
fn track_source(
    group: &mut Group,
    id: &GroupId,
    key: &OffsetKey,
    copy: &OffsetAndMetadata,
    output: &mut Output,
) -> bool {
    let Some((local, source)) = group.offsets.in_topic(key, copy.topic_id).zip(copy.source) else {
        return true;
    };
    let agreed = match local.source {
        _ if local.offset == source.offset => source.offset,
        Some(agreed) => agreed.offset,
        // The group began here without a copied offset.
        None => return false,
    };
    let tracked = Some(SourceOffset { offset: agreed, ..source });
    // A write would supersede the offset of an open transaction.
    if local.source != tracked && !group.offsets.is_pending(key) {
        let value = Some(OffsetAndMetadata { source: tracked, ..local.clone() });
        group.offsets.put(key.clone(), value.clone());
        output.records.push(Record::Offset { group: id.clone(), key: key.clone(), value });
    }
    agreed == source.offset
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
