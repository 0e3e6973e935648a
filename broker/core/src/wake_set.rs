//! The slots of one replication stream that have something to send or must be ended, and the wake-up of the
//! task that waits for them.
//!
//! Marking a slot takes a short lock and wakes the task at most once, however many threads mark. The number
//! of slots limits the set's size.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

#[derive(Default)]
pub struct WakeSet {
    marks: Mutex<Marks>,
    notify: Notify,
}

#[derive(Default)]
struct Marks {
    ready: BTreeSet<u32>,
    ended: BTreeSet<u32>,
}

impl WakeSet {
    /// Marks `slot` as having something to send, and wakes the task.
    pub fn mark(&self, slot: u32) {
        if self.note(slot) {
            self.wake();
        }
    }

    /// Ends `slot`; the task then tells the follower.
    pub fn end(&self, slot: u32) {
        self.marks().ended.insert(slot);
        self.wake();
    }

    fn marks(&self) -> MutexGuard<'_, Marks> {
        self.marks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Marks `slot` without waking the task; a [`Self::wake`] must follow soon. Returns whether the mark is
    /// new.
    pub fn note(&self, slot: u32) -> bool {
        self.marks().ready.insert(slot)
    }

    pub fn wake(&self) {
        self.notify.notify_one();
    }

    /// Takes all marked slots, without waiting.
    pub fn take(&self) -> BTreeSet<u32> {
        std::mem::take(&mut self.marks().ready)
    }

    /// Takes all ended slots, without waiting.
    pub fn take_ended(&self) -> BTreeSet<u32> {
        std::mem::take(&mut self.marks().ended)
    }

    /// Waits until something is marked. Safe to drop at any await: marks stay until taken.
    pub async fn wait(&self) {
        loop {
            let notified = self.notify.notified();
            {
                let marks = self.marks();
                if !marks.ready.is_empty() || !marks.ended.is_empty() {
                    return;
                }
            }
            notified.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn marks_coalesce_and_survive_a_dropped_wait() {
        let set = WakeSet::default();
        set.mark(3);
        set.mark(3);
        set.mark(1);
        drop(Box::pin(set.wait()));
        set.wait().await;
        assert_eq!(set.take().into_iter().collect::<Vec<_>>(), [1, 3]);
        assert!(set.take().is_empty());
        assert!(set.note(7) && !set.note(7));
        set.wake();
        set.wait().await;
        assert_eq!(set.take().into_iter().collect::<Vec<_>>(), [7]);
        set.end(2);
        set.wait().await;
        assert!(set.take().is_empty());
        assert_eq!(set.take_ended().into_iter().collect::<Vec<_>>(), [2]);
    }
}
