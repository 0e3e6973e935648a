//! Keeps the committed offsets of deleted topics that can be restored.
//!
//! Offsets are stored by topic name. They stay where they are while the name is free. When another topic takes
//! it, they are *parked* under a name that no topic can have, before that topic's first commit. When their
//! topic is restored, they move to its name.

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_coordinator::{Coordinator, GroupId, OffsetAndMetadata, OffsetKey, Output};
use vltava_metadata::Image;
use vltava_model::TopicId;

use super::topic;

/// Followed by the topic's id.
const PARKED: &str = "deleted:";

/// The groups of a coordinator whose offsets may be under the wrong name.
#[derive(Clone)]
pub enum Misplaced {
    All,
    Only(Vec<GroupId>),
}

impl Misplaced {
    /// Notes the changes between two images; `resized` has the names of topics that came or went. The deletion of
    /// a topic whose name no other one has had moves nothing.
    pub fn note(&mut self, groups: &Coordinator, before: &Image, image: &Image, resized: &[Arc<str>]) {
        let Self::Only(misplaced) = self else { return };
        let is_contested = |name: &&Arc<str>| {
            let holder = image.topic_named(name).or_else(|| Some(image.last_deleted(name)?.0));
            image.topics_once_named(name).any(|former| holder.is_none_or(|holder| holder.id != former.id))
        };
        let deleted = image.deleted_topics_changed_since(before);
        let mut names: BTreeSet<_> = resized.iter().chain(&deleted).filter(is_contested).cloned().collect();
        for (topic, _) in deleted.iter().flat_map(|name| before.deleted_topics_named(name)) {
            if image.stored_topic(topic.id).is_some_and(|now| !now.is_deleted() || now.name != topic.name) {
                names.extend([topic.name.clone(), parked_name(topic.id)]);
            }
        }
        if !names.is_empty() {
            misplaced.extend(groups.groups_with_offsets_of(&names));
        }
    }

    /// Moves the offsets. The groups that have to wait for a transaction remain.
    pub fn resolve(&mut self, groups: &mut Coordinator, image: &Image, output: &mut Output) {
        let only = match self {
            Self::All => None,
            Self::Only(groups) => Some(&groups[..]),
        };
        *self = Self::Only(groups.move_offsets(only, &|name, id| new_name(image, name, id), output));
    }
}

/// Where an offset of the topic `id` belongs, if not under `name`.
fn new_name(image: &Image, name: &str, id: TopicId) -> Option<Arc<str>> {
    let topic = image.stored_topic(id)?;
    if !topic.is_deleted() {
        return (*topic.name != *name).then(|| topic.name.clone());
    }
    let is_last_of_name =
        image.topic_named(name).is_none() && image.last_deleted(name).is_some_and(|(last, _)| last.id == id);
    (!is_last_of_name && !name.starts_with(PARKED)).then(|| parked_name(id))
}

fn parked_name(id: TopicId) -> Arc<str> {
    format!("{PARKED}{id}").into()
}

/// Whether the offset waits for its topic to be restored: it is not listed, and does not expire.
pub fn is_dormant(image: &Image, key: &OffsetKey) -> bool {
    key.topic.starts_with(PARKED)
        || (image.last_deleted(&key.topic).is_some() && image.topic_named(&key.topic).is_none())
}

/// Whether the offset's topic or partition is gone for good.
pub fn is_obsolete(image: &Image, key: &OffsetKey, committed: &OffsetAndMetadata) -> bool {
    let may_return = match committed.topic_id {
        Some(id) => image.stored_topic(id).is_some_and(|topic| topic.partition(key.partition).is_some()),
        None => is_dormant(image, key),
    };
    !may_return && topic::is_gone(image, key, committed)
}

#[cfg(test)]
mod tests {
    use vltava_broker_testing as testing;
    use vltava_coordinator::Record;
    use vltava_metadata::{Deletion, record};
    use vltava_model::{ClusterId, Level, Offset, PartitionIndex, TopicPartition};
    use vltava_proto::v1::MetadataRecord;

    use super::*;

    const OLD: TopicId = TopicId::new(1);
    const NEW: TopicId = TopicId::new(2);

    /// A coordinator with one group that follows the metadata, and sweeps after each change.
    struct Follower {
        image: Image,
        groups: Coordinator,
        misplaced: Misplaced,
        full_scans: usize,
    }

    impl Follower {
        fn apply(&mut self, records: &[MetadataRecord]) {
            let image = self.image.replayed(self.image.offset(), records).unwrap();
            self.misplaced.note(&self.groups, &self.image, &image, &image.topics_resized_since(&self.image));
            self.full_scans += usize::from(matches!(self.misplaced, Misplaced::All));
            let mut output = Output::default();
            self.misplaced.resolve(&mut self.groups, &image, &mut output);
            self.groups.delete_obsolete_offsets(|key, at| is_obsolete(&image, key, at), &mut output);
            self.image = image;
        }

        fn create_and_commit(&mut self, id: TopicId, offset: u64) {
            let of = TopicPartition::new(id, PartitionIndex::new(0));
            self.apply(&[record::partition(of, &testing::single_replica()), record::topic(id, "orders")]);
            let value = OffsetAndMetadata {
                offset: Offset::new(offset),
                leader_epoch: None,
                metadata: "".into(),
                at_ms: 0,
                expires_ms: None,
                topic_id: Some(id),
                is_mirrored: false,
                source: None,
            };
            let key = OffsetKey { topic: "orders".into(), partition: of.partition };
            self.groups.replay(Record::Offset { group: "g".into(), key, value: Some(value) });
        }

        fn delete(&mut self, id: TopicId) {
            let offset = self.image.offset();
            let deletion = Deletion { offset, time_ms: None, is_by_hand: false, configs: Default::default() };
            self.apply(&[record::topic_state(id, "orders", Some(&deletion), &[])]);
        }

        /// The offsets that clients see, and how many there are in all.
        fn offsets(&self) -> (String, usize) {
            let group = "g".into();
            let shown = self.groups.all_committed(&group).filter(|(key, _)| !is_dormant(&self.image, key));
            let shown: Vec<_> = shown.map(|(key, at)| format!("{}={}", key.topic, at.offset)).collect();
            (shown.join(" "), self.groups.all_committed(&group).count())
        }
    }

    #[test]
    fn offsets_follow_their_topic_and_go_only_when_it_is_purged() {
        let groups = Coordinator::new(Arc::default());
        let mut follower =
            Follower { image: Image::empty(), groups, misplaced: Misplaced::All, full_scans: 0 };
        follower.apply(&[record::cluster(ClusterId::new(5)), record::level(Level::HIGHEST)]);
        follower.create_and_commit(OLD, 70);
        follower.delete(OLD);
        assert_eq!(follower.offsets(), (String::new(), 1));
        follower.create_and_commit(NEW, 3);
        assert_eq!(follower.offsets(), ("orders=3".into(), 2));
        follower.delete(NEW);
        follower.apply(&[record::topic_state(OLD, "orders", None, &[])]);
        assert_eq!(follower.offsets(), ("orders=70".into(), 2));
        follower.apply(&[record::topic_state(NEW, "other", None, &[])]);
        assert_eq!(follower.offsets(), ("orders=70 other=3".into(), 2));
        follower.delete(OLD);
        follower.apply(&[record::topic_removed(OLD)]);
        assert_eq!(follower.offsets(), ("other=3".into(), 1));
        assert_eq!(follower.full_scans, 1, "only loading has visited all offsets");
    }
}
