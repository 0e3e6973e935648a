//! Releases the previous process's journal files once all their records are in segments, including those of
//! logs that a full disk has kept from opening.

use std::collections::BTreeSet;

use vltava_commitlog::durability::StoredFrames;
use vltava_model::{DirectoryId, TopicPartition};
use vltava_threads::lock;

use super::Directories;

/// The progress of replaying one directory's journal.
#[derive(Default)]
pub(super) struct ReplayProgress {
    /// Logs with journal frames that are waiting for disk space.
    waiting: BTreeSet<TopicPartition>,
    /// Whether all other logs are replayed.
    is_done: bool,
}

impl Directories {
    /// All recovered frames were applied, and synced or left to the journal ([`Self::ensure_durable`]),
    /// except those of logs that wait for disk space.
    pub fn replay_done(&self) {
        let mut waiting = BTreeSet::new();
        for directory in self.all.values() {
            let mut replay = lock(&directory.replay);
            replay.is_done = true;
            waiting.extend(replay.waiting.iter().copied());
            if replay.waiting.is_empty()
                && let Some(journal) = &*lock(&directory.journal)
            {
                journal.replay_done();
            }
        }
        let mut frames = lock(&self.frames);
        lock(&self.removed).extend(frames.keys().filter(|(_, partition)| !waiting.contains(partition)));
        frames.retain(|(_, partition), _| waiting.contains(partition));
    }

    /// The memory that a log's journal frames take while it is opened.
    pub fn replay_bytes(&self, id: DirectoryId, partition: TopicPartition) -> usize {
        lock(&self.frames).get(&(id, partition)).map_or(0, StoredFrames::size_bytes)
    }

    /// Keeps the frames of a log that could not be opened until there is disk space.
    pub(super) fn postpone(&self, id: DirectoryId, partition: TopicPartition, frames: StoredFrames) {
        if !frames.is_empty() {
            lock(&self.get(id).replay).waiting.insert(partition);
            lock(&self.frames).insert((id, partition), frames);
        }
    }

    /// A log needs no more recovery: it is open and durable, marked as damaged, or deleted.
    pub(super) fn finish_recovery(&self, id: DirectoryId, partition: TopicPartition) {
        let directory = self.get(id);
        lock(&directory.unopened).remove(&partition);
        let mut replay = lock(&directory.replay);
        if !replay.waiting.remove(&partition) {
            return;
        }
        lock(&self.frames).remove(&(id, partition));
        if replay.is_done
            && replay.waiting.is_empty()
            && let Some(journal) = &*lock(&directory.journal)
        {
            journal.replay_done();
        }
    }
}
