//! Topics and their partitions. Knows nothing of configs and brokers.

use std::ops::Bound;
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet, Vector};
use vltava_model::{LeaderEpoch, Level, PartitionEpoch, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{PartitionRecord, TopicRecord, TopicRemovedRecord, TopicStateRecord};

use super::convert::identity;
use super::{Deletion, FormerName, PartitionImage, ReplaySource, ReplicaIndex};
use crate::error::RecordError;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicImage {
    pub id: TopicId,
    pub name: Arc<str>,
    /// Whether only the cluster itself writes, changes and deletes it.
    pub is_internal: bool,
    /// Set while it is deleted and can be restored. Another topic may have its name then.
    pub deletion: Option<Arc<Deletion>>,
    /// The names that it had before it was restored under others, the oldest first.
    pub former_names: Vec<FormerName>,
    partitions: Vector<Arc<PartitionImage>>,
}

impl TopicImage {
    pub fn is_deleted(&self) -> bool {
        self.deletion.is_some()
    }

    /// The names that it has lost by deletions, each with the time of the deletion if that is known.
    pub fn lost_names(&self) -> impl Iterator<Item = (&Arc<str>, Option<i64>)> {
        let former = self.former_names.iter().map(|former| (&former.name, former.until_ms));
        former.chain(self.deletion.iter().map(|deletion| (&self.name, deletion.time_ms)))
    }

    pub fn leaderless_count(&self) -> u32 {
        self.partitions.iter().map(|partition| u32::from(partition.leader.is_none())).sum()
    }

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

    /// Whether it took the default replication factor, and still waits for the brokers to reach it.
    pub fn is_growing(&self) -> bool {
        self.partitions.front().is_some_and(|partition| partition.is_growing)
            && self.replication_factor() < PartitionImage::DEFAULT_REPLICAS
    }

    /// The replication factor to request for a topic that is modelled on this one. For a growing topic that is 0, which
    /// takes the default, because its present count would be fixed for good.
    pub fn inheritable_replication_factor(&self) -> u32 {
        if self.is_growing() { 0 } else { self.replication_factor() }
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

/// Topics with an index of their partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicSet {
    by_id: OrdMap<TopicId, Arc<TopicImage>>,
    index: ReplicaIndex,
    partition_count: usize,
}

impl TopicSet {
    pub fn get(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&id)
    }

    /// By id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_id.values()
    }

    /// Which partitions brokers hold and lead.
    pub fn index(&self) -> &ReplicaIndex {
        &self.index
    }

    pub fn topic_count(&self) -> usize {
        self.by_id.len()
    }

    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// The names of topics that came, went, were renamed or given more partitions since an earlier state.
    /// Visits only the differences.
    pub(crate) fn resized_since(&self, before: &Self) -> Vec<Arc<str>> {
        let mut names = Vec::new();
        for change in before.by_id.diff(&self.by_id) {
            match change {
                DiffItem::Add(_, topic) | DiffItem::Remove(_, topic) => names.push(topic.name.clone()),
                DiffItem::Update { old: (_, old), new: (_, new) } if old.name != new.name => {
                    names.extend([old.name.clone(), new.name.clone()]);
                }
                DiffItem::Update { old: (_, old), new: (_, new) } => {
                    names.extend((old.partition_count() != new.partition_count()).then(|| new.name.clone()));
                }
            }
        }
        names
    }

    /// The names of topics whose partitions have other replicas than in an earlier state, or have finished
    /// adding some. Visits only the topics that differ.
    pub(crate) fn reassigned_since(&self, before: &Self) -> Vec<Arc<str>> {
        let mut names = Vec::new();
        for change in before.by_id.diff(&self.by_id) {
            let DiffItem::Update { old: (_, old), new: (_, new) } = change else { continue };
            let mut pairs = old.partitions.iter().zip(&new.partitions);
            if pairs.any(|(old, new)| old.replicas != new.replicas || old.adding != new.adding) {
                names.push(new.name.clone());
            }
        }
        names
    }

    fn insert(&mut self, topic: TopicImage) {
        for (partition, image) in topic.partitions() {
            self.index.update(topic.topic_partition(partition), None, Some(image));
        }
        self.partition_count += topic.partitions.len();
        self.by_id.insert(topic.id, Arc::new(topic));
    }

    fn remove(&mut self, id: TopicId) -> Option<Arc<TopicImage>> {
        let topic = self.by_id.remove(&id)?;
        for (partition, image) in topic.partitions() {
            self.index.update(topic.topic_partition(partition), Some(image), None);
        }
        self.partition_count -= topic.partitions.len();
        Some(topic)
    }

    fn replay_partition(
        &mut self,
        of: TopicPartition,
        after: PartitionImage,
        source: ReplaySource,
        level: Level,
    ) -> Result<(), RecordError> {
        let missing = || RecordError::Missing(format!("topic id {}", of.topic));
        let topic = Arc::make_mut(self.by_id.get_mut(&of.topic).ok_or_else(missing)?);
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
                append(&mut topic.partitions, of, after, source, level)?;
                self.partition_count += 1;
            }
        }
        Ok(())
    }
}

/// All topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicsImage {
    /// The topics that clients see.
    pub(crate) live: TopicSet,
    /// The topics that are deleted and can be restored.
    pub(crate) deleted: TopicSet,
    /// The names of the live topics.
    by_name: OrdMap<Arc<str>, TopicId>,
    /// The [`TopicImage::lost_names`] of all topics.
    by_lost_name: OrdSet<(Arc<str>, TopicId)>,
    unfinished: OrdMap<TopicId, UnfinishedTopic>,
}

impl TopicsImage {
    /// A live or deleted topic.
    pub fn stored(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.live.get(id).or_else(|| self.deleted.get(id))
    }

    /// The live topics by id, then the deleted ones.
    pub fn iter_stored(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.live.iter().chain(self.deleted.iter())
    }

    pub fn id_of(&self, name: &str) -> Option<TopicId> {
        self.by_name.get(name).copied()
    }

    /// All live topics, by name.
    pub fn iter_by_name(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_name.values().filter_map(|id| self.live.get(*id))
    }

    /// The sorted names of the live topics, from `first` on.
    pub fn names_from(&self, first: &str) -> impl Iterator<Item = &Arc<str>> + use<'_> {
        self.by_name.range::<_, str>((Bound::Included(first), Bound::Unbounded)).map(|(name, _)| name)
    }

    pub fn has_lost_names(&self) -> bool {
        !self.by_lost_name.is_empty()
    }

    /// The topics that have lost a name, by id.
    pub fn once_named(&self, name: &str) -> impl Iterator<Item = &Arc<TopicImage>> + use<'_> {
        // Hot paths ask, and there are nearly never any.
        let ids = self.has_lost_names().then(|| {
            let name: Arc<str> = name.into();
            self.by_lost_name.range((name.clone(), TopicId::new(0))..=(name, TopicId::new(u128::MAX)))
        });
        ids.into_iter().flatten().filter_map(|(_, id)| self.stored(*id))
    }

    /// Topics that were begun and have no record yet.
    pub fn unfinished(&self) -> impl Iterator<Item = (TopicId, &UnfinishedTopic)> {
        self.unfinished.iter().map(|(id, topic)| (*id, topic))
    }

    fn insert(&mut self, topic: TopicImage) -> Result<(), RecordError> {
        if topic.name.is_empty() {
            return Err(RecordError::Malformed("topic name"));
        }
        if self.stored(topic.id).is_some() {
            return Err(RecordError::Exists(format!("topic id {}", topic.id)));
        }
        for (name, _) in topic.lost_names() {
            self.by_lost_name.insert((name.clone(), topic.id));
        }
        if topic.is_deleted() {
            self.deleted.insert(topic);
            return Ok(());
        }
        if self.by_name.insert(topic.name.clone(), topic.id).is_some() {
            return Err(RecordError::Exists(format!("topic {}", topic.name)));
        }
        self.live.insert(topic);
        Ok(())
    }

    fn remove(&mut self, id: TopicId) -> Result<Arc<TopicImage>, RecordError> {
        let topic = self.live.remove(id).or_else(|| self.deleted.remove(id));
        let topic = topic.ok_or_else(|| RecordError::Missing(format!("topic id {id}")))?;
        if !topic.is_deleted() {
            self.by_name.remove(&*topic.name);
        }
        for (name, _) in topic.lost_names() {
            self.by_lost_name.remove(&(name.clone(), id));
        }
        Ok(topic)
    }

    pub(super) fn replay(&mut self, record: &TopicRecord) -> Result<(), RecordError> {
        let id = identity(&record.topic_id, "topic id", TopicId::from_slice)?;
        let partitions = self.unfinished.remove(&id).unwrap_or_default().partitions;
        self.insert(TopicImage {
            id,
            name: record.name.as_str().into(),
            is_internal: record.internal,
            deletion: None,
            former_names: Vec::new(),
            partitions,
        })
    }

    /// Deletes or restores a topic. Returns it as it was before; `None` in a snapshot.
    pub(super) fn replay_state(
        &mut self,
        record: &TopicStateRecord,
        source: ReplaySource,
    ) -> Result<Option<Arc<TopicImage>>, RecordError> {
        let id = identity(&record.topic_id, "topic id", TopicId::from_slice)?;
        let (before, partitions) = match source {
            ReplaySource::Snapshot => (None, self.unfinished.remove(&id).unwrap_or_default().partitions),
            ReplaySource::Log => {
                let before = self.remove(id)?;
                if before.is_internal {
                    return Err(RecordError::Malformed("deletion of an internal topic"));
                }
                if !before.is_deleted() && record.deletion.is_none() {
                    return Err(RecordError::Missing(format!("the deletion of topic id {id}")));
                }
                let partitions = before.partitions.clone();
                (Some(before), partitions)
            }
        };
        self.insert(TopicImage {
            id,
            name: record.name.as_str().into(),
            is_internal: false,
            deletion: record.deletion.as_ref().map(|deletion| Arc::new(Deletion::from_proto(deletion))),
            former_names: record.former_names.iter().map(FormerName::from_proto).collect(),
            partitions,
        })?;
        Ok(before)
    }

    /// Removes a live or deleted topic and returns it, or drops an unfinished one.
    pub(super) fn replay_removed(
        &mut self,
        record: &TopicRemovedRecord,
    ) -> Result<Option<Arc<TopicImage>>, RecordError> {
        let id = identity(&record.topic_id, "topic id", TopicId::from_slice)?;
        if self.unfinished.remove(&id).is_some() {
            return Ok(None);
        }
        self.remove(id).map(Some)
    }

    pub(super) fn replay_partition(
        &mut self,
        record: &PartitionRecord,
        source: ReplaySource,
        level: Level,
    ) -> Result<(), RecordError> {
        let (of, after) = PartitionImage::from_record(record)?;
        match self.stored(of.topic).map(|topic| topic.is_deleted()) {
            Some(false) => self.live.replay_partition(of, after, source, level),
            Some(true) => self.deleted.replay_partition(of, after, source, level),
            None => {
                append(&mut self.unfinished.entry(of.topic).or_default().partitions, of, after, source, level)
            }
        }
    }
}

/// Adds a new partition: the next number, in its first epochs unless it comes out of a snapshot. Its leader epochs may
/// continue those of a deleted topic.
fn append(
    partitions: &mut Vector<Arc<PartitionImage>>,
    of: TopicPartition,
    image: PartitionImage,
    source: ReplaySource,
    level: Level,
) -> Result<(), RecordError> {
    if usize::try_from(of.partition.get()).ok() != Some(partitions.len()) {
        return Err(RecordError::Missing(format!("the partition before {of}")));
    }
    let first = image.partition_epoch == PartitionEpoch::ZERO
        && (image.leader_epoch == LeaderEpoch::ZERO || level >= Level::RECREATED_TOPIC_EPOCHS);
    if source == ReplaySource::Log && !first {
        return Err(RecordError::Missing(format!("partition {of}, which a record changes")));
    }
    partitions.push_back(Arc::new(image));
    Ok(())
}
