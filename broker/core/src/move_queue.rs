//! The requested moves of replicas between this broker's log directories, and their progress. A restart forgets them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use tokio::sync::watch;
use vltava_model::{DirectoryId, Offset, TopicPartition};
use vltava_threads::lock;

/// The most directories that are remembered for replicas that have yet to arrive.
const REMEMBERED_MAX: usize = 20_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MoveOrigin {
    Administrator,
    SelfHealing,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueuedMove {
    /// It may be the replica's own directory: a cancellation that is too late for the swap moves the replica back.
    pub target: DirectoryId,
    pub origin: MoveOrigin,
    /// The replica's size when the move was requested, or 0 if it was not measured.
    pub total_bytes: u64,
    pub copied_bytes: u64,
    pub copied_to: Offset,
}

impl QueuedMove {
    pub fn new(target: DirectoryId, origin: MoveOrigin, total_bytes: u64) -> Self {
        Self { target, origin, total_bytes, copied_bytes: 0, copied_to: Offset::ZERO }
    }
}

#[derive(Default)]
pub struct MoveQueue {
    state: Mutex<MoveQueueState>,
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct MoveQueueState {
    moves: BTreeMap<TopicPartition, QueuedMove>,
    running: BTreeSet<TopicPartition>,
    remembered: BTreeMap<TopicPartition, DirectoryId>,
}

impl MoveQueue {
    /// Only an administrator replaces an unfinished move. A repeated request keeps its progress.
    pub fn request(&self, partition: TopicPartition, requested: QueuedMove) {
        let mut state = lock(&self.state);
        if requested.origin == MoveOrigin::SelfHealing && state.moves.contains_key(&partition) {
            return;
        }
        let same = state.moves.get(&partition).copied().filter(|known| known.target == requested.target);
        state.moves.insert(partition, QueuedMove { origin: requested.origin, ..same.unwrap_or(requested) });
        self.changed.send_replace(());
    }

    pub fn cancel_automatic(&self) {
        let mut state = lock(&self.state);
        if state.moves.extract_if(.., |_, queued| queued.origin == MoveOrigin::SelfHealing).count() > 0 {
            self.changed.send_replace(());
        }
    }

    /// Forgets the move of a replica that has left this broker.
    pub fn cancel(&self, partition: TopicPartition) {
        if lock(&self.state).moves.remove(&partition).is_some() {
            self.changed.send_replace(());
        }
    }

    pub fn all(&self) -> BTreeMap<TopicPartition, QueuedMove> {
        lock(&self.state).moves.clone()
    }

    pub fn target_of(&self, partition: TopicPartition) -> Option<DirectoryId> {
        lock(&self.state).moves.get(&partition).map(|queued| queued.target)
    }

    pub fn is_running(&self, partition: TopicPartition) -> bool {
        lock(&self.state).running.contains(&partition)
    }

    /// Signals new, changed and cancelled moves.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Takes a waiting move, until [`Self::release`].
    pub fn claim(&self) -> Option<(TopicPartition, DirectoryId)> {
        let state = &mut *lock(&self.state);
        let (partition, queued) =
            state.moves.iter().find(|(partition, _)| !state.running.contains(partition))?;
        state.running.insert(*partition);
        Some((*partition, queued.target))
    }

    pub fn release(&self, partition: TopicPartition) {
        lock(&self.state).running.remove(&partition);
    }

    pub fn record_progress(&self, partition: TopicPartition, target: DirectoryId, bytes: u64, end: Offset) {
        if let Some(queued) =
            lock(&self.state).moves.get_mut(&partition).filter(|queued| queued.target == target)
        {
            queued.copied_bytes = bytes;
            queued.copied_to = end;
        }
    }

    /// Removes a move, unless its target has changed.
    pub fn end(&self, partition: TopicPartition, target: DirectoryId) {
        let mut state = lock(&self.state);
        if state.moves.get(&partition).is_some_and(|queued| queued.target == target) {
            state.moves.remove(&partition);
        }
    }

    /// Remembers the directory for a replica that has yet to arrive. At the limit, another one is forgotten.
    pub fn remember(&self, partition: TopicPartition, directory: DirectoryId) {
        let remembered = &mut lock(&self.state).remembered;
        if remembered.len() >= REMEMBERED_MAX && !remembered.contains_key(&partition) {
            remembered.pop_first();
        }
        remembered.insert(partition, directory);
    }

    pub fn remembered(&self, partition: TopicPartition) -> Option<DirectoryId> {
        lock(&self.state).remembered.get(&partition).copied()
    }

    pub fn take_remembered(&self, partition: TopicPartition) -> Option<DirectoryId> {
        lock(&self.state).remembered.remove(&partition)
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{PartitionIndex, TopicId};

    use super::MoveOrigin::{Administrator, SelfHealing};
    use super::*;

    const ONE: DirectoryId = DirectoryId::new(1);
    const OTHER: DirectoryId = DirectoryId::new(2);

    fn partition(index: u32) -> TopicPartition {
        TopicPartition::new(TopicId::new(7), PartitionIndex::new(index))
    }

    #[test]
    fn self_healing_yields_to_an_administrator() {
        let queue = MoveQueue::default();
        let request = |target, origin| {
            queue.request(partition(0), QueuedMove::new(target, origin, 1));
            queue.target_of(partition(0))
        };
        assert_eq!(request(ONE, SelfHealing), Some(ONE));
        assert_eq!(request(OTHER, Administrator), Some(OTHER));
        queue.cancel_automatic();
        queue.end(partition(0), ONE);
        assert_eq!(request(ONE, SelfHealing), Some(OTHER));
        queue.end(partition(0), OTHER);
        assert_eq!(request(ONE, SelfHealing), Some(ONE));
        queue.cancel_automatic();
        assert_eq!(queue.claim(), None);
    }

    #[test]
    fn a_replica_has_one_running_move() {
        let queue = MoveQueue::default();
        queue.request(partition(0), QueuedMove::new(ONE, Administrator, 1));
        assert_eq!(queue.claim(), Some((partition(0), ONE)));
        queue.request(partition(0), QueuedMove::new(OTHER, Administrator, 1));
        assert_eq!(queue.claim(), None);
        queue.release(partition(0));
        assert_eq!(queue.claim(), Some((partition(0), OTHER)));
    }

    #[test]
    fn remembered_directories_are_bounded() {
        let queue = MoveQueue::default();
        let all = (0..REMEMBERED_MAX as u32 + 5).map(partition);
        all.clone().for_each(|of| queue.remember(of, ONE));
        assert_eq!(all.filter_map(|of| queue.take_remembered(of)).count(), REMEMBERED_MAX);
    }
}
