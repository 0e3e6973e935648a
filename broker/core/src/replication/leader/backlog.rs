//! The slots of a stream that may have data to send, in the order in which the sender looks at them.

use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct Backlog {
    ready: BTreeSet<u32>,
    /// Slots whose data is only on disk, where a stream reads for one slot at a time. Looking at all of them
    /// after every read would make a follower's catch-up quadratic in its number of partitions.
    waiting_for_disk: BTreeSet<u32>,
}

impl Backlog {
    pub(super) fn extend(&mut self, slots: impl IntoIterator<Item = u32>) {
        self.ready.extend(slots);
    }

    /// Holds back a slot that was just removed, until no disk read is in flight.
    pub(super) fn wait_for_disk(&mut self, slot: u32) {
        self.waiting_for_disk.insert(slot);
    }

    pub(super) fn remove(&mut self, slot: u32) {
        self.ready.remove(&slot);
        self.waiting_for_disk.remove(&slot);
    }

    /// The lowest slot that could make progress.
    pub(super) fn first(&self, is_disk_free: bool) -> Option<u32> {
        let waiting = self.waiting_for_disk.first().filter(|_| is_disk_free);
        self.ready.first().into_iter().chain(waiting).min().copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.waiting_for_disk.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_that_waits_for_the_disk_is_skipped_until_the_disk_is_free() {
        let mut backlog = Backlog::default();
        backlog.wait_for_disk(1);
        assert!(!backlog.is_empty());
        assert_eq!(backlog.first(false), None);
        backlog.extend([2]);
        assert_eq!(backlog.first(false), Some(2));
        assert_eq!(backlog.first(true), Some(1));
        backlog.remove(1);
        assert_eq!(backlog.first(true), Some(2));
    }
}
