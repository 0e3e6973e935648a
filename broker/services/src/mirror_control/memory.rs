//! What a broker keeps of each mirror between rounds. Losing it only delays the copy.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Semaphore;
use tokio::time::Instant;
use vltava_kafka_client::TopicPartition as SourcePartition;
use vltava_mirror::deferred::Deferred;
use vltava_model::{TopicId, TopicPartition};
use vltava_proto::v1::{CatalogPartition, GroupPosition, MirrorGroupStatus, MirrorProblem};

#[derive(Default)]
pub(super) struct Memories(Mutex<BTreeMap<Arc<str>, Arc<Memory>>>);

pub(super) struct Memory {
    /// Rounds take turns, so that an older state never overwrites a newer one.
    pub state_turn: Semaphore,
    pub topic_turn: Semaphore,
    contents: Mutex<Contents>,
}

#[derive(Default)]
pub(super) struct Contents {
    pub groups: Vec<MirrorGroupStatus>,
    pub state_problems: Vec<MirrorProblem>,
    pub topic_problems: Vec<MirrorProblem>,
    pub paused_ends: BTreeMap<TopicPartition, SourceEnd>,
    pub last_commits: BTreeMap<String, LastCommit>,
    pub share_groups: BTreeMap<String, Deferred<SourcePartition, Vec<GroupPosition>>>,
    pub schedules: BTreeMap<TopicId, Deferred<SourcePartition, Vec<CatalogPartition>>>,
}

/// When a group's offsets at the source were first seen as they are now.
pub(super) struct LastCommit {
    pub offsets_hash: u64,
    pub seen_at: Instant,
}

/// A high watermark of the source.
pub(super) struct SourceEnd {
    pub end: u64,
    pub seen_at: Instant,
}

impl Memories {
    pub fn of(&self, mirror: &Arc<str>) -> Arc<Memory> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.entry(mirror.clone()).or_insert_with(Memory::new).clone()
    }

    pub fn forget(&self, mirror: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(mirror);
    }
}

impl Memory {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            state_turn: Semaphore::new(1),
            topic_turn: Semaphore::new(1),
            contents: Mutex::default(),
        })
    }

    pub fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
