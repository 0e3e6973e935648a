//! A client's partitions, and the difference between them and the coordinator's assignment. Knows neither
//! streams nor coordinators.
//!
//! Clients know partitions by topic name. A topic may be deleted and recreated, so a partition is assigned
//! only after the client has released the old one of that name: otherwise an offset of one could be committed
//! for the other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_model::{PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::NamedPartition;

/// A partition that the client reads.
#[derive(Clone, PartialEq, Eq, Debug)]
struct OwnedPartition {
    topic: Arc<str>,
    /// Revoked, but not released by the client yet.
    is_revoked: bool,
}

type PartitionName = (Arc<str>, PartitionIndex);

fn key(topic: &str, partition: u32) -> PartitionName {
    (topic.into(), PartitionIndex::new(partition))
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OwnedPartitions {
    read: BTreeMap<TopicPartition, OwnedPartition>,
    /// The same partitions by name, which is unique among them.
    names: BTreeMap<PartitionName, TopicPartition>,
    /// The coordinator's assignment.
    assigned: BTreeSet<TopicPartition>,
}

impl OwnedPartitions {
    /// For a client that already reads these partitions.
    pub fn new(read: impl IntoIterator<Item = (TopicPartition, Arc<str>)>) -> Self {
        let mut owned = Self::default();
        owned.add(read);
        owned
    }

    /// All partitions that the client has not released: no other member can have them.
    pub fn all(&self) -> Vec<TopicPartition> {
        self.read.keys().copied().collect()
    }

    /// Sets the coordinator's assignment.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) {
        self.assigned = partitions.into_iter().collect();
    }

    /// Marks partitions that are no longer assigned as revoked, and returns them.
    pub fn revoke(&mut self) -> Vec<NamedPartition> {
        let surplus =
            self.read.iter_mut().filter(|(of, read)| !read.is_revoked && !self.assigned.contains(of));
        surplus
            .map(|(of, read): (&TopicPartition, &mut OwnedPartition)| {
                read.is_revoked = true;
                NamedPartition { topic: read.topic.to_string(), partition: of.partition.get() }
            })
            .collect()
    }

    /// Assigned partitions that the client does not have yet. `name` is `None` for a topic that was deleted.
    pub fn missing(&self, name: impl Fn(TopicId) -> Option<Arc<str>>) -> Vec<(TopicPartition, Arc<str>)> {
        let new = self.assigned.iter().filter(|of| !self.read.contains_key(of));
        let named = new.filter_map(|of| Some((*of, name(of.topic)?)));
        named.filter(|(of, topic)| !self.names.contains_key(&(topic.clone(), of.partition))).collect()
    }

    /// Adds partitions that were sent to the client.
    pub fn add(&mut self, sent: impl IntoIterator<Item = (TopicPartition, Arc<str>)>) {
        for (of, topic) in sent {
            self.names.insert((topic.clone(), of.partition), of);
            self.read.insert(of, OwnedPartition { topic, is_revoked: false });
        }
    }

    /// Adds partitions that the client has stopped reading, and has yet to release.
    pub fn add_revoked(&mut self, revoked: impl IntoIterator<Item = (TopicPartition, Arc<str>)>) {
        for (of, topic) in revoked {
            self.names.entry((topic.clone(), of.partition)).or_insert(of);
            self.read.entry(of).or_insert(OwnedPartition { topic, is_revoked: true });
        }
    }

    /// Removes partitions that the client has released; only revoked ones can be. Returns whether any was
    /// removed.
    pub fn release(&mut self, partitions: &[NamedPartition]) -> bool {
        let before = self.read.len();
        for released in partitions {
            if let Some(of) = self.named(&released.topic, released.partition)
                && self.read.get(&of).is_some_and(|read| read.is_revoked)
            {
                self.read.remove(&of);
                self.names.remove(&key(&released.topic, released.partition));
            }
        }
        self.read.len() < before
    }

    /// The partition that the client means by this name.
    pub fn named(&self, topic: &str, partition: u32) -> Option<TopicPartition> {
        self.names.get(&key(topic, partition)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(topic: u8, partition: u32) -> TopicPartition {
        TopicPartition::new(TopicId::from_slice(&[topic; 16]).unwrap(), PartitionIndex::new(partition))
    }

    /// Topic 2 was recreated under the name of topic 1; topic 9 is deleted.
    fn name(id: TopicId) -> Option<Arc<str>> {
        match id.to_bytes()[0] {
            1 | 2 => Some("a".into()),
            3 => Some("b".into()),
            _ => None,
        }
    }

    fn named(topic: &str, partition: u32) -> NamedPartition {
        NamedPartition { topic: topic.to_owned(), partition }
    }

    #[test]
    fn a_client_gets_its_new_and_its_revoked_partitions() {
        let mut owned = OwnedPartitions::default();
        owned.assign([of(1, 0), of(1, 1), of(3, 0), of(9, 0)]);
        let sent = owned.missing(name);
        assert_eq!(sent.iter().map(|(of, _)| *of).collect::<Vec<_>>(), [of(1, 0), of(1, 1), of(3, 0)]);
        assert!(owned.all().is_empty(), "nothing was sent yet");
        owned.add(sent);
        assert!(owned.missing(name).is_empty() && owned.revoke().is_empty());

        owned.assign([of(1, 1), of(3, 0)]);
        assert_eq!(owned.revoke(), [named("a", 0)]);
        assert!(owned.revoke().is_empty(), "a partition is revoked once");
        assert_eq!(owned.all().len(), 3, "nobody else can have it yet");
        assert!(!owned.release(&[named("a", 1), named("c", 0)]), "these were not revoked");
        assert!(owned.release(&[named("a", 0)]));
        assert_eq!(owned.all(), [of(1, 1), of(3, 0)]);
    }

    #[test]
    fn a_client_that_comes_back_may_commit_what_it_has_yet_to_release() {
        let mut owned = OwnedPartitions::new([(of(1, 0), "a".into())]);
        owned.add_revoked([(of(1, 0), "a".into()), (of(1, 1), "a".into())]);
        owned.assign([of(1, 0)]);
        assert!(owned.revoke().is_empty(), "it is revoked already");
        assert_eq!((owned.all().len(), owned.named("a", 1)), (2, Some(of(1, 1))));
        assert!(!owned.release(&[named("a", 0)]), "it reads this one");
        assert!(owned.release(&[named("a", 1)]));
        owned.assign([of(1, 0), of(1, 1)]);
        assert_eq!(owned.missing(name), [(of(1, 1), "a".into())], "it may get it back");
    }

    #[test]
    fn a_recreated_topic_waits_for_the_release_of_the_old_one() {
        let mut owned = OwnedPartitions::new([(of(1, 0), "a".into())]);
        owned.assign([of(2, 0)]);
        assert_eq!(owned.revoke(), [named("a", 0)]);
        assert!(owned.missing(name).is_empty());
        assert_eq!(owned.named("a", 0), Some(of(1, 0)));
        assert!(owned.release(&[named("a", 0)]));
        assert_eq!(owned.missing(name), [(of(2, 0), "a".into())]);
    }
}
