//! The slots of one replication stream or fetch session that have something to send or must be ended, and the wake-up
//! of the task that waits for them.
//!
//! Marking a slot takes a short lock and wakes the task at most once, however many threads mark. The number
//! of slots limits the set's size.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Wake, Waker};

use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use vltava_model::locking::MutexExt;

pub struct WakeSet<Slot = u32> {
    marks: Mutex<Marks<Slot>>,
    notify: Notify,
}

impl<Slot> Default for WakeSet<Slot> {
    fn default() -> Self {
        Self {
            marks: Mutex::new(Marks { ready: BTreeSet::new(), ended: BTreeSet::new() }),
            notify: Notify::new(),
        }
    }
}

struct Marks<Slot> {
    ready: BTreeSet<Slot>,
    ended: BTreeSet<Slot>,
}

/// Marks a slot at the next notification, unless it is dropped first. It needs no task, and it fires only once, so an
/// abandoned set costs the notifier nothing.
pub struct SlotTrigger {
    _registration: Pin<Box<OwnedNotified>>,
}

impl SlotTrigger {
    pub fn new<Slot: Ord + Copy + Send + Sync + 'static>(
        notify: Arc<Notify>,
        set: Arc<WakeSet<Slot>>,
        slot: Slot,
    ) -> Self {
        let waker = Waker::from(Arc::new(SlotWaker { set, slot }));
        let mut notified = Box::pin(notify.notified_owned());
        if notified.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
        Self { _registration: notified }
    }
}

struct SlotWaker<Slot> {
    set: Arc<WakeSet<Slot>>,
    slot: Slot,
}

impl<Slot: Ord + Copy> Wake for SlotWaker<Slot> {
    fn wake(self: Arc<Self>) {
        self.set.mark(self.slot);
    }
}

impl<Slot: Ord> WakeSet<Slot> {
    /// Marks `slot` as having something to send, and wakes the task.
    pub fn mark(&self, slot: Slot) {
        if self.note(slot) {
            self.wake();
        }
    }

    /// Ends `slot`; the task then tells the follower.
    pub fn end(&self, slot: Slot) {
        self.marks().ended.insert(slot);
        self.wake();
    }

    fn marks(&self) -> MutexGuard<'_, Marks<Slot>> {
        self.marks.locked()
    }

    /// Marks `slot` without waking the task; a [`Self::wake`] must follow soon. Returns whether the mark is
    /// new.
    pub fn note(&self, slot: Slot) -> bool {
        self.marks().ready.insert(slot)
    }

    pub fn wake(&self) {
        self.notify.notify_one();
    }

    /// Takes all marked slots, without waiting.
    pub fn take(&self) -> BTreeSet<Slot> {
        std::mem::take(&mut self.marks().ready)
    }

    /// Takes all ended slots, without waiting.
    pub fn take_ended(&self) -> BTreeSet<Slot> {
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
