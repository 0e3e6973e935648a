//! Mirrors, and the states of their topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use vltava_model::{MirrorState, Offset, PartitionIndex, TopicId};
use vltava_proto::v1::{self, KeptConfig, MirrorRecord, MirroredTopicRecord, MissedOffsets};

use super::convert::{identity, offset};
use super::log_truncations::LogTruncations;
use crate::error::RecordError;

/// A mirror's settings. [`MirrorRecord`] describes the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mirror {
    pub name: Arc<str>,
    pub source: Arc<str>,
    pub source_cluster_id: Arc<str>,
    pub topics: Vec<String>,
    pub exclude_topics: Vec<String>,
    pub groups: Vec<String>,
    pub exclude_groups: Vec<String>,
    pub deleted_topics: BTreeSet<String>,
    /// The source's topic ids, for some of `deleted_topics`. Other entries are not recorded.
    pub deleted_copies: BTreeMap<String, TopicId>,
    pub rate_bytes_per_second: Option<u64>,
    pub configs: BTreeMap<String, String>,
    pub replication_factor: u32,
    pub is_paused: bool,
    pub is_pruning_groups: bool,
    pub version: u64,
}

/// A topic that is or was mirrored. [`MirroredTopicRecord`] describes the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirroredTopic {
    pub id: TopicId,
    /// `None` only for a promoted topic.
    pub mirror: Option<Arc<str>>,
    pub state: MirrorState,
    pub source_topic_id: Option<TopicId>,
    pub former_topic_ids: Vec<TopicId>,
    pub reason: String,
    pub ends: Vec<Offset>,
    pub is_failover: bool,
    pub is_demoted: bool,
    pub missed: Vec<MissedRange>,
    pub late_writes: String,
    pub may_lack_tombstones: bool,
    pub time_ms: Option<i64>,
    pub created_ms: Option<i64>,
    pub version: u64,
    pub truncations: LogTruncations,
}

/// Offsets that the source deleted before they were copied. The end is exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissedRange {
    pub partition: PartitionIndex,
    pub start: Offset,
    pub end: Offset,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorsImage {
    mirrors: OrdMap<Arc<str>, Arc<Mirror>>,
    topics: OrdMap<TopicId, Arc<MirroredTopic>>,
}

impl MirrorsImage {
    pub fn get(&self, name: &str) -> Option<&Arc<Mirror>> {
        self.mirrors.get(name)
    }

    /// All mirrors, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Mirror>> {
        self.mirrors.values()
    }

    pub fn topic(&self, id: TopicId) -> Option<&Arc<MirroredTopic>> {
        self.topics.get(&id)
    }

    /// All topics that are or were mirrored, by id. Deleted topics that can be restored are among them.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<MirroredTopic>> {
        self.topics.values()
    }

    /// Those of [`Self::topics`] that belong to one mirror.
    pub fn topics_of<'a>(&'a self, mirror: &'a str) -> impl Iterator<Item = &'a Arc<MirroredTopic>> {
        self.topics().filter(move |topic| topic.belongs_to(mirror))
    }

    pub fn state(&self, id: TopicId) -> Option<MirrorState> {
        self.topic(id).map(|topic| topic.state)
    }

    /// Whether the topic belongs to a mirror and has not been promoted.
    pub fn is_read_only(&self, id: TopicId) -> bool {
        self.state(id).is_some_and(MirrorState::is_read_only)
    }

    pub(super) fn replay(&mut self, record: &MirrorRecord) -> Result<(), RecordError> {
        if record.name.is_empty() {
            return Err(RecordError::Malformed("mirror name"));
        }
        let mirror = Mirror::from_record(record);
        self.mirrors.insert(mirror.name.clone(), Arc::new(mirror));
        Ok(())
    }

    pub(super) fn replay_removed(&mut self, name: &str) -> Result<(), RecordError> {
        if self.topics_of(name).next().is_some() {
            return Err(RecordError::Malformed("removal of a mirror that has topics"));
        }
        self.mirrors.remove(name).map(drop).ok_or_else(|| RecordError::Missing(format!("mirror {name}")))
    }

    pub(super) fn set_topic(&mut self, topic: MirroredTopic) -> Result<(), RecordError> {
        match &topic.mirror {
            Some(name) if self.get(name).is_none() => Err(RecordError::Missing(format!("mirror {name}"))),
            None if topic.state.is_read_only() => Err(RecordError::Malformed("mirror name")),
            _ => {
                self.topics.insert(topic.id, Arc::new(topic));
                Ok(())
            }
        }
    }

    pub(super) fn forget(&mut self, topic: TopicId) {
        self.topics.remove(&topic);
    }
}

impl Mirror {
    /// Keeps a mirror's record near the size of one Raft entry, even with the longest names.
    pub const DELETED_TOPICS_MAX: usize = 2_000;

    pub fn from_record(record: &MirrorRecord) -> Self {
        let deleted_topics: BTreeSet<_> = record.deleted_topics.iter().cloned().collect();
        let deleted_copies = record
            .deleted_copies
            .iter()
            .filter(|copy| deleted_topics.contains(&copy.name))
            .filter_map(|copy| Some((copy.name.clone(), TopicId::from_slice(&copy.source_topic_id)?)))
            .collect();
        Self {
            name: record.name.as_str().into(),
            source: record.source.as_str().into(),
            source_cluster_id: record.source_cluster_id.as_str().into(),
            topics: record.topics.clone(),
            exclude_topics: record.exclude_topics.clone(),
            groups: record.groups.clone(),
            exclude_groups: record.exclude_groups.clone(),
            deleted_topics,
            deleted_copies,
            rate_bytes_per_second: record.rate_bytes_per_second,
            configs: record
                .configs
                .iter()
                .map(|config| (config.name.clone(), config.value.clone()))
                .collect(),
            replication_factor: record.replication_factor,
            is_paused: record.paused,
            is_pruning_groups: record.prune_groups,
            version: record.version,
        }
    }

    pub fn to_record(&self) -> MirrorRecord {
        MirrorRecord {
            name: self.name.to_string(),
            source: self.source.to_string(),
            source_cluster_id: self.source_cluster_id.to_string(),
            topics: self.topics.clone(),
            exclude_topics: self.exclude_topics.clone(),
            groups: self.groups.clone(),
            exclude_groups: self.exclude_groups.clone(),
            deleted_topics: self.deleted_topics.iter().cloned().collect(),
            deleted_copies: self
                .deleted_copies
                .iter()
                .filter(|(name, _)| self.deleted_topics.contains(*name))
                .map(|(name, id)| v1::DeletedCopy { name: name.clone(), source_topic_id: id_bytes(*id) })
                .collect(),
            rate_bytes_per_second: self.rate_bytes_per_second,
            configs: self
                .configs
                .clone()
                .into_iter()
                .map(|(name, value)| KeptConfig { name, value })
                .collect(),
            replication_factor: self.replication_factor,
            paused: self.is_paused,
            prune_groups: self.is_pruning_groups,
            version: self.version,
        }
    }
}

impl MirroredTopic {
    /// Whether this cluster has taken over all topics, at least one of them without the source's consent. The source is
    /// then a former primary, whose state is outdated.
    pub fn have_failed_over<'a>(mut topics: impl Iterator<Item = &'a Arc<Self>>) -> bool {
        let mut has_failover = false;
        let are_taken_over = topics.all(|topic| {
            has_failover |= topic.has_failed_over();
            topic.has_failed_over() || topic.state == MirrorState::Promoted
        });
        are_taken_over && has_failover
    }

    /// It includes a topic with an offline partition, which stays stopped until its failover is repeated.
    pub fn has_failed_over(&self) -> bool {
        self.is_failover && !self.is_demoted
    }

    pub fn belongs_to(&self, mirror: &str) -> bool {
        self.mirror.as_deref() == Some(mirror)
    }

    /// The ids of this topic in other clusters, the newest first. Dead letters name their records by them.
    pub fn other_ids(&self) -> impl Iterator<Item = TopicId> {
        self.source_topic_id.into_iter().chain(self.former_topic_ids.iter().copied())
    }

    pub fn from_record(record: &MirroredTopicRecord) -> Result<Self, RecordError> {
        Ok(Self {
            id: topic_id(&record.topic_id)?,
            mirror: (!record.mirror.is_empty()).then(|| record.mirror.as_str().into()),
            state: record.state().to_model().ok_or(RecordError::Malformed("mirror state"))?,
            source_topic_id: (!record.source_topic_id.is_empty())
                .then(|| topic_id(&record.source_topic_id))
                .transpose()?,
            former_topic_ids: record
                .former_topic_ids
                .iter()
                .map(|id| topic_id(id))
                .collect::<Result<_, _>>()?,
            reason: record.reason.clone(),
            ends: record.ends.iter().copied().map(offset).collect::<Result<_, _>>()?,
            is_failover: record.failover,
            truncations: LogTruncations::from_proto(&record.cuts)?,
            is_demoted: record.demoted,
            late_writes: record.late_writes.clone(),
            may_lack_tombstones: record.may_lack_tombstones,
            time_ms: record.time_ms,
            created_ms: record.created_ms,
            missed: record.missed.iter().map(MissedRange::from_proto).collect::<Result<_, _>>()?,
            version: record.version,
        })
    }

    pub fn to_record(&self) -> MirroredTopicRecord {
        MirroredTopicRecord {
            topic_id: id_bytes(self.id),
            mirror: self.mirror.as_deref().unwrap_or_default().to_owned(),
            state: v1::MirrorState::from(self.state).into(),
            source_topic_id: self.source_topic_id.map(id_bytes).unwrap_or_default(),
            former_topic_ids: self.former_topic_ids.iter().copied().map(id_bytes).collect(),
            reason: self.reason.clone(),
            ends: self.ends.iter().map(|end| end.get()).collect(),
            failover: self.is_failover,
            cuts: self.truncations.to_proto(),
            demoted: self.is_demoted,
            late_writes: self.late_writes.clone(),
            may_lack_tombstones: self.may_lack_tombstones,
            time_ms: self.time_ms,
            created_ms: self.created_ms,
            missed: self.missed.iter().map(|range| range.to_proto()).collect(),
            version: self.version,
        }
    }
}

impl MissedRange {
    pub fn from_proto(range: &MissedOffsets) -> Result<Self, RecordError> {
        if range.start >= range.end {
            return Err(RecordError::Malformed("range of missed offsets"));
        }
        Ok(Self {
            partition: PartitionIndex::new(range.partition),
            start: offset(range.start)?,
            end: offset(range.end)?,
        })
    }

    pub fn to_proto(self) -> MissedOffsets {
        MissedOffsets { partition: self.partition.get(), start: self.start.get(), end: self.end.get() }
    }
}

fn topic_id(bytes: &[u8]) -> Result<TopicId, RecordError> {
    identity(bytes, "topic id", TopicId::from_slice)
}

fn id_bytes(id: TopicId) -> Bytes {
    id.to_wire()
}
