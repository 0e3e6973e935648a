//! Committed offsets of one group.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicId};

use crate::transactions::Producer;

/// A partition, by its topic's name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OffsetKey {
    pub topic: Arc<str>,
    pub partition: PartitionIndex,
}

/// A committed offset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetAndMetadata {
    /// The next offset to read.
    pub offset: Offset,
    /// The leader epoch of the last record read.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Opaque to the server.
    pub metadata: Arc<str>,
    /// When it was committed, in milliseconds since 1970.
    pub at_ms: i64,
    /// When it expires, if the client set a retention time.
    pub expires_ms: Option<i64>,
    /// The topic's id at the time of the commit.
    pub topic_id: Option<TopicId>,
    /// Whether a mirror copied it from its source. Such an offset does not expire, and the mirror may replace it.
    pub is_mirrored: bool,
    /// Commits inherit it, so that a mirror can tell whether the group has also continued at the source.
    pub source: Option<SourceOffset>,
}

/// A group's offset at a mirror's source when the two clusters last agreed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SourceOffset {
    pub offset: Offset,
    /// Set on a former primary's own offset until the source is seen to have one. `offset` is the local one then.
    pub is_assumed: bool,
}

/// The committed and pending offsets of a group.
///
/// For each partition the last record in the log wins, however late its transaction ends: compaction keeps no
/// other.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offsets {
    committed: OrdMap<OffsetKey, OffsetAndMetadata>,
    /// Offsets of open transactions, in log order, all after the committed one.
    pending: OrdMap<OffsetKey, Vec<(Producer, OffsetAndMetadata)>>,
}

impl Offsets {
    pub fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.pending.is_empty()
    }

    pub fn committed(&self) -> &OrdMap<OffsetKey, OffsetAndMetadata> {
        &self.committed
    }

    /// The committed offset, unless it belongs to a deleted topic of the same name.
    pub fn in_topic(&self, key: &OffsetKey, topic: Option<TopicId>) -> Option<&OffsetAndMetadata> {
        self.committed.get(key).filter(|it| it.topic_id.is_none() || it.topic_id == topic)
    }

    pub fn pending(&self) -> impl Iterator<Item = (&OffsetKey, &(Producer, OffsetAndMetadata))> {
        self.pending.iter().flat_map(|(key, pending)| pending.iter().map(move |one| (key, one)))
    }

    /// The committed offsets, each replaced by a lower pending offset of the same topic id if there is one.
    pub fn lowest(&self) -> impl Iterator<Item = (&OffsetKey, &OffsetAndMetadata)> {
        self.committed.iter().map(move |(key, committed)| {
            let pending = self.pending.get(key).into_iter().flatten().map(|(_, value)| value);
            let same = pending.filter(|value| value.topic_id == committed.topic_id);
            (key, same.chain([committed]).min_by_key(|value| value.offset).unwrap_or(committed))
        })
    }

    /// Whether an open transaction may change the offset.
    pub fn is_pending(&self, key: &OffsetKey) -> bool {
        self.pending.contains_key(key)
    }

    /// All partitions with a committed or pending offset.
    pub fn keys(&self) -> impl Iterator<Item = &OffsetKey> {
        self.committed.keys().chain(self.pending.keys().filter(|key| !self.committed.contains_key(*key)))
    }

    /// Searches the larger collection for each entry of the smaller one.
    pub fn has_any_topic(&self, topics: &BTreeSet<Arc<str>>) -> bool {
        if self.committed.len() + self.pending.len() < topics.len() {
            return self.keys().any(|key| topics.contains(&key.topic));
        }
        topics.iter().any(|topic| {
            let first = OffsetKey { topic: topic.clone(), partition: PartitionIndex::new(0) };
            self.committed.get_next(&first).is_some_and(|(key, _)| key.topic == *topic)
                || self.pending.get_next(&first).is_some_and(|(key, _)| key.topic == *topic)
        })
    }

    /// Replaces an offset, or deletes it. Returns whether there was one.
    pub fn put(&mut self, key: OffsetKey, value: Option<OffsetAndMetadata>) -> bool {
        let was_pending = self.pending.remove(&key).is_some();
        let before = match value {
            Some(value) => self.committed.insert(key, value),
            None => self.committed.remove(&key),
        };
        was_pending || before.is_some()
    }

    /// Adds an offset that takes effect when its producer's transaction commits.
    pub fn put_pending(&mut self, key: OffsetKey, producer: Producer, value: OffsetAndMetadata) {
        let pending = self.pending.entry(key).or_default();
        pending.retain(|(other, _)| other.id != producer.id);
        pending.push((producer, value));
    }

    /// Ends a producer's transaction.
    pub fn end(&mut self, producer: ProducerId, is_commit: bool) {
        let position_in = |pending: &[(Producer, OffsetAndMetadata)]| {
            pending.iter().position(|(other, _)| other.id == producer)
        };
        let keys = self.pending.iter().filter(|(_, pending)| position_in(pending).is_some());
        let keys: Vec<_> = keys.map(|(key, _)| key.clone()).collect();
        for key in keys {
            let Some(pending) = self.pending.get_mut(&key) else { continue };
            let Some(position) = position_in(pending) else { continue };
            let (_, value) = pending.remove(position);
            if is_commit {
                // Earlier pending offsets are superseded, whether their transactions commit or not.
                pending.drain(..position);
                self.committed.insert(key.clone(), value);
            }
            if pending.is_empty() {
                self.pending.remove(&key);
            }
        }
    }
}

/// Which offsets of a group may expire.
pub(crate) enum Expiry {
    /// None: members are consuming.
    Never,
    /// All, counted from the commit or from when the group became empty, whichever is later.
    All {
        /// When the last member left, in milliseconds since 1970.
        empty_since_ms: Option<i64>,
    },
    /// Those of topics other than these subscribed ones, which are sorted.
    Unsubscribed(Vec<Arc<str>>),
}

impl Expiry {
    /// Whether an offset has expired.
    pub fn is_expired(
        &self,
        key: &OffsetKey,
        committed: &OffsetAndMetadata,
        now_ms: i64,
        retention_ms: i64,
    ) -> bool {
        let base = match self {
            _ if committed.is_mirrored => return false,
            Self::Never => return false,
            Self::All { empty_since_ms } => {
                empty_since_ms.map_or(committed.at_ms, |since| since.max(committed.at_ms))
            }
            Self::Unsubscribed(topics)
                if topics.binary_search(&key.topic).is_ok() && !seeded(SeededBug::ExpiresOffsetsInUse) =>
            {
                return false;
            }
            Self::Unsubscribed(_) => committed.at_ms,
        };
        committed.expires_ms.unwrap_or_else(|| base.saturating_add(retention_ms)) <= now_ms
    }
}
