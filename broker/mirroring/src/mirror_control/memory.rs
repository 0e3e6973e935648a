//! What a broker keeps of each mirror between rounds. Losing it only delays the copy.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use vltava_kafka_client::TopicPartition as SourcePartition;
use vltava_mirror::deferred::Deferred;
use vltava_model::locking::MutexExt;
use vltava_model::{Refusal, TopicId, TopicPartition};
use vltava_proto::v1::{CatalogPartition, GroupPosition, MirrorGroupStatus, MirrorProblem};

/// For the deferred states of all mirrors. It is apart from the budget of the responses that release them.
const DEFERRED_BYTES: usize = 32 << 20;

pub(super) struct Memories {
    by_mirror: Mutex<BTreeMap<Arc<str>, Arc<Memory>>>,
    deferred_bytes: Arc<Semaphore>,
}

impl Default for Memories {
    fn default() -> Self {
        Self { by_mirror: Mutex::default(), deferred_bytes: Arc::new(Semaphore::new(DEFERRED_BYTES)) }
    }
}

pub(super) struct Memory {
    /// Rounds take turns, so that an older state never overwrites a newer one.
    pub state_turn: Semaphore,
    pub topic_turn: Semaphore,
    /// A hash of each group's configs at the source when they were last copied. It outlasts a pause.
    /// `None` has them copied again.
    pub group_configs: Mutex<BTreeMap<String, Option<u64>>>,
    contents: Mutex<Contents>,
}

#[derive(Default)]
pub(super) struct Contents {
    pub groups: Vec<MirrorGroupStatus>,
    pub state_problems: Vec<MirrorProblem>,
    pub topic_problems: Vec<MirrorProblem>,
    pub paused_ends: BTreeMap<TopicPartition, SourceEnd>,
    pub last_commits: BTreeMap<String, LastCommit>,
    pub share_groups: BTreeMap<String, DeferredQueue>,
    pub last_round: Option<StateRound>,
    pub log_start_holds: BTreeMap<TopicId, LogStartHold>,
    pub schedules: BTreeMap<TopicId, Deferred<SourcePartition, Vec<CatalogPartition>>>,
}

#[derive(Default)]
pub(super) struct DeferredQueue {
    pub jobs: Deferred<SourcePartition, Vec<GroupPosition>>,
    pub done_dead_letters: Deferred<SourcePartition, Vec<GroupPosition>>,
}

#[derive(Clone)]
pub(super) struct StateRound {
    pub started_at: Instant,
    pub ended_at: Instant,
    /// Set if the round has to be retried.
    pub error: Option<Refusal>,
}

/// Why a topic keeps records that the source has deleted.
pub(super) struct LogStartHold {
    pub since: Instant,
    pub cause: String,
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
        let mut all = self.by_mirror.locked();
        all.entry(mirror.clone()).or_insert_with(Memory::new).clone()
    }

    pub fn reserve_deferred(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.deferred_bytes.clone().try_acquire_many_owned(bytes.try_into().ok()?).ok()
    }

    pub fn forget(&self, mirror: &str) {
        self.by_mirror.locked().remove(mirror);
    }
}

impl Memory {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            state_turn: Semaphore::new(1),
            topic_turn: Semaphore::new(1),
            group_configs: Mutex::default(),
            contents: Mutex::default(),
        })
    }

    pub fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.locked()
    }
}
