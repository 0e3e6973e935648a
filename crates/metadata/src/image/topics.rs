//! Topics and their partitions. Knows nothing of configs and brokers.

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, Vector};
use vltava_model::{LeaderEpoch, PartitionEpoch, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{PartitionRecord, TopicRecord, TopicRemovedRecord};

use super::convert::identity;
use super::{PartitionImage, ReplaySource, ReplicaIndex};
use crate::error::RecordError;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicImage {
    pub id: TopicId,
    pub name: Arc<str>,
    /// Whether only the cluster itself writes, changes and deletes it.
    pub is_internal: bool,
    partitions: Vector<Arc<PartitionImage>>,
}

impl TopicImage {
    pub fn partition(&self, index: PartitionIndex) -> Option<&Arc<PartitionImage>> {
        self.partitions.get(usize::try_from(index.get()).ok()?)
    }

    /// All partitions, by number.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionIndex, &Arc<PartitionImage>)> {
        (0..).map(PartitionIndex::new).zip(self.partitions.iter())
    }

    pub fn partition_count(&self) -> u32 {
        u32::try_from(self.partitions.len()).expect("partitions are numbered by u32")
    }

    /// The target replica count of the first partition. All partitions have as many, unless they were
    /// reassigned individually.
    pub fn replication_factor(&self) -> u32 {
        self.partitions.front().map_or(0, |partition| {
            u32::try_from(partition.target().count()).expect("replicas are distinct u32 numbers")
        })
    }

    pub fn topic_partition(&self, index: PartitionIndex) -> TopicPartition {
        TopicPartition::new(self.id, index)
    }
}

/// Partitions whose topic has no record yet; they are invisible.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct UnfinishedTopic {
    partitions: Vector<Arc<PartitionImage>>,
}

impl UnfinishedTopic {
    /// The partitions replayed so far, by number.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (PartitionIndex, &Arc<PartitionImage>)> {
        (0..).map(PartitionIndex::new).zip(self.partitions.iter())
    }
}

/// All topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicsImage {
    by_id: OrdMap<TopicId, Arc<TopicImage>>,
    by_name: OrdMap<Arc<str>, TopicId>,
    unfinished: OrdMap<TopicId, UnfinishedTopic>,
    index: ReplicaIndex,
    partition_count: usize,
}

impl TopicsImage {
    pub fn get(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&id)
    }

    pub fn id_of(&self, name: &str) -> Option<TopicId> {
        self.by_name.get(name).copied()
    }

    /// All topics, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_id.values()
    }

    /// All topics, by name.
    pub fn iter_by_name(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_name.values().filter_map(|id| self.by_id.get(id))
    }

    /// The names of topics that were created, deleted or given more partitions since an earlier state. Visits
    /// only the differences.
    pub(crate) fn resized_since(&self, before: &Self) -> Vec<Arc<str>> {
        before
            .by_id
            .diff(&self.by_id)
            .filter_map(|change| match change {
                DiffItem::Add(_, topic) | DiffItem::Remove(_, topic) => Some(topic.name.clone()),
                DiffItem::Update { old: (_, old), new: (_, new) } => {
                    (old.partition_count() != new.partition_count()).then(|| new.name.clone())
                }
            })
            .collect()
    }

    /// Topics that were begun and have no record yet.
    pub fn unfinished(&self) -> impl Iterator<Item = (TopicId, &UnfinishedTopic)> {
        self.unfinished.iter().map(|(id, topic)| (*id, topic))
    }

    /// Which partitions brokers hold and lead.
    pub fn index(&self) -> &ReplicaIndex {
        &self.index
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// How many partitions all topics have.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    pub(super) fn replay(&mut self, record: &TopicRecord) -> Result<(), RecordError> {
        let id = identity(&record.topic_id, "topic id", TopicId::from_slice)?;
        if record.name.is_empty() {
            return Err(RecordError::Malformed("topic name"));
        }
        if self.by_id.contains_key(&id) {
            return Err(RecordError::Exists(format!("topic id {id}")));
        }
        if self.by_name.contains_key(record.name.as_str()) {
            return Err(RecordError::Exists(format!("topic {}", record.name)));
        }
        let name: Arc<str> = record.name.as_str().into();
        let partitions = self.unfinished.remove(&id).unwrap_or_default().partitions;
        let topic = TopicImage { id, name: name.clone(), is_internal: record.internal, partitions };
        for (partition, image) in topic.partitions() {
            self.index.update(topic.topic_partition(partition), None, Some(image));
        }
        self.partition_count += topic.partitions.len();
        self.by_name.insert(name, id);
        self.by_id.insert(id, Arc::new(topic));
        Ok(())
    }

    /// Removes a topic and returns it, or drops an unfinished one.
    pub(super) fn replay_removed(
        &mut self,
        record: &TopicRemovedRecord,
    ) -> Result<Option<Arc<TopicImage>>, RecordError> {
        let id = identity(&record.topic_id, "topic id", TopicId::from_slice)?;
        if self.unfinished.remove(&id).is_some() {
            return Ok(None);
        }
        let Some(topic) = self.by_id.remove(&id) else {
            return Err(RecordError::Missing(format!("topic id {id}")));
        };
        self.by_name.remove(&*topic.name);
        for (partition, image) in topic.partitions() {
            self.index.update(topic.topic_partition(partition), Some(image), None);
        }
        self.partition_count -= topic.partitions.len();
        Ok(Some(topic))
    }

    pub(super) fn replay_partition(
        &mut self,
        record: &PartitionRecord,
        source: ReplaySource,
    ) -> Result<(), RecordError> {
        let (of, after) = PartitionImage::from_record(record)?;
        let Some(topic) = self.by_id.get_mut(&of.topic) else {
            let unfinished = self.unfinished.entry(of.topic).or_default();
            return append(&mut unfinished.partitions, of, after, source);
        };
        let topic = Arc::make_mut(topic);
        let known = topic.partition(of.partition).cloned();
        match &known {
            Some(before) => {
                if source == ReplaySource::Snapshot {
                    return Err(RecordError::Exists(format!("partition {of}")));
                }
                before.check_successor(of, &after)?;
                self.index.update(of, Some(before), Some(&after));
                let position =
                    usize::try_from(of.partition.get()).expect("the partition was found at this index");
                topic.partitions.set(position, Arc::new(after));
            }
            None => {
                self.index.update(of, None, Some(&after));
                append(&mut topic.partitions, of, after, source)?;
                self.partition_count += 1;
            }
        }
        Ok(())
    }
}

/// Adds a new partition: the next number, in its first epochs unless it comes out of a snapshot.
fn append(
    partitions: &mut Vector<Arc<PartitionImage>>,
    of: TopicPartition,
    image: PartitionImage,
    source: ReplaySource,
) -> Result<(), RecordError> {
    if usize::try_from(of.partition.get()).ok() != Some(partitions.len()) {
        return Err(RecordError::Missing(format!("the partition before {of}")));
    }
    let first = image.partition_epoch == PartitionEpoch::ZERO && image.leader_epoch == LeaderEpoch::ZERO;
    if source == ReplaySource::Log && !first {
        return Err(RecordError::Missing(format!("partition {of}, which a record changes")));
    }
    partitions.push_back(Arc::new(image));
    Ok(())
}
