//! The newest batches of a log, in memory, so that followers and consumers at its end need no disk access.
//!
//! There is a limit for each log and one budget for all logs of a process. When half of the budget is taken,
//! each log may keep less, so that all get some. The owner of an idle log frees its tail. The tail is a copy:
//! losing it loses nothing. Knows nothing of segments.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use vltava_model::Offset;

/// Memory shared by the tails of all logs. Clones share one budget.
#[derive(Clone, Debug)]
pub struct TailBudget {
    total: usize,
    left: Arc<AtomicUsize>,
}

/// When memory is scarce, the limit of each log is divided by this.
const SCARCE_DIVISOR: usize = 8;

/// The limit for committed batches is that of the log divided by this: consumers that keep up read only the
/// last of them, and memory that is soon used again is still in the processor's caches.
const COMMITTED_DIVISOR: usize = 128;

impl TailBudget {
    pub fn new(bytes: usize) -> Self {
        Self { total: bytes, left: Arc::new(AtomicUsize::new(bytes)) }
    }

    pub fn left(&self) -> usize {
        self.left.load(Ordering::Relaxed)
    }

    /// The limit for one log whose own maximum is `bytes_max`.
    fn share(&self, bytes_max: usize) -> usize {
        if self.left() >= self.total / 2 { bytes_max } else { bytes_max / SCARCE_DIVISOR }
    }

    fn take(&self, bytes: usize) -> bool {
        let take = |left: usize| left.checked_sub(bytes);
        self.left.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }

    fn release(&self, bytes: usize) {
        self.left.fetch_add(bytes, Ordering::Relaxed);
    }
}

struct TailEntry {
    base: Offset,
    end: Offset,
    bytes: Bytes,
}

/// The newest batches of one log, without a gap up to its end.
pub(crate) struct Tail {
    budget: TailBudget,
    bytes_max: usize,
    bytes: usize,
    entries: VecDeque<TailEntry>,
}

impl Tail {
    pub(crate) fn new(budget: TailBudget, bytes_max: usize) -> Self {
        Self { budget, bytes_max, bytes: 0, entries: VecDeque::new() }
    }

    pub(crate) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.evict_for(0, bytes_max);
    }

    /// Adds the batch just appended. If it does not fit even without the older ones, nothing is kept.
    pub(crate) fn push(&mut self, base: Offset, end: Offset, bytes: Bytes) {
        if self.entries.back().is_some_and(|last| last.end != base) {
            self.clear();
        }
        let share = self.budget.share(self.bytes_max);
        self.evict_for(bytes.len(), share);
        while !self.budget.take(bytes.len()) {
            if !self.drop_oldest() {
                return;
            }
        }
        // The newest batch may exceed the share, up to the log's own maximum.
        if self.bytes + bytes.len() > share.max(self.bytes_max.min(bytes.len())) {
            self.budget.release(bytes.len());
            return;
        }
        self.bytes += bytes.len();
        self.entries.push_back(TailEntry { base, end, bytes });
    }

    /// Everything below `end` is committed, so no follower in sync reads it: drops most of it, but not the
    /// last batch.
    pub(crate) fn commit(&mut self, end: Offset) {
        let kept = self.budget.share(self.bytes_max) / COMMITTED_DIVISOR;
        while self.bytes > kept && self.entries.get(1).is_some_and(|next| next.end <= end) {
            self.drop_oldest();
        }
    }

    /// Drops batches that end at or below `end`: they have to be read from the segments.
    pub(crate) fn release_below(&mut self, end: Offset) {
        while self.entries.front().is_some_and(|oldest| oldest.end <= end) {
            self.drop_oldest();
        }
    }

    fn evict_for(&mut self, bytes: usize, max: usize) {
        while self.bytes + bytes > max && self.drop_oldest() {}
    }

    fn drop_oldest(&mut self) -> bool {
        let Some(entry) = self.entries.pop_front() else { return false };
        self.forget(&entry);
        true
    }

    fn forget(&mut self, entry: &TailEntry) {
        self.bytes -= entry.bytes.len();
        self.budget.release(entry.bytes.len());
    }

    pub(crate) fn clear(&mut self) {
        while self.drop_oldest() {}
        self.entries.shrink_to_fit();
    }

    /// Drops batches that reach beyond the new end of the log.
    pub(crate) fn truncate_to(&mut self, end: Offset) {
        while let Some(entry) = self.entries.pop_back_if(|last| last.end > end) {
            self.forget(&entry);
        }
    }

    /// Batches from the one that holds `from`, at most `bytes_max` but at least one, none beyond `limit`,
    /// with the first one's base offset and the last one's end. `None` if the tail does not reach back to
    /// `from`.
    pub(crate) fn read(
        &self,
        from: Offset,
        bytes_max: usize,
        limit: Offset,
    ) -> Option<(Vec<Bytes>, Offset, Offset)> {
        if self.entries.front()?.base > from {
            return None;
        }
        let at = self.entries.partition_point(|entry| entry.end <= from);
        let mut len = 0;
        let mut count = 0;
        for entry in self.entries.range(at..) {
            if entry.end > limit || (count > 0 && len + entry.bytes.len() > bytes_max) {
                break;
            }
            len += entry.bytes.len();
            count += 1;
        }
        let last = self.entries.range(at..at + count).next_back()?;
        let batches = self.entries.range(at..at + count).map(|entry| entry.bytes.clone()).collect();
        Some((batches, self.entries[at].base, last.end))
    }
}

impl Tail {
    /// The size of the batches from the one that holds `from`, none beyond `limit`, and where the last one
    /// ends. `None` if the tail does not reach back to `from`.
    pub(crate) fn measure(&self, from: Offset, limit: Offset) -> Option<(usize, Offset)> {
        if self.entries.front()?.base > from {
            return None;
        }
        let at = self.entries.partition_point(|entry| entry.end <= from);
        let entries = self.entries.range(at..).take_while(|entry| entry.end <= limit);
        Some(entries.fold((0, from), |(bytes, _), entry| (bytes + entry.bytes.len(), entry.end)))
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u64) -> Offset {
        Offset::new(offset)
    }

    fn push(tail: &mut Tail, base: u64, len: usize) {
        tail.push(at(base), at(base + 10), Bytes::from(vec![base as u8; len]));
    }

    #[test]
    fn keeps_the_newest_within_its_bounds_and_gives_memory_back() {
        let budget = TailBudget::new(1000);
        let mut tail = Tail::new(budget.clone(), 250);
        for base in (0..100).step_by(10) {
            push(&mut tail, base, 100);
        }
        assert_eq!(budget.left(), 800);
        assert!(tail.read(at(79), 1000, at(100)).is_none());
        let (bytes, first, end) = tail.read(at(85), 1000, at(100)).unwrap();
        assert_eq!((bytes.concat().len(), first, end), (200, at(80), at(100)));
        assert_eq!(tail.read(at(85), 1, at(100)).unwrap().2, at(90));
        assert_eq!(tail.measure(at(85), at(99)), Some((100, at(90))));
        assert_eq!(tail.measure(at(80), at(100)), Some((200, at(100))));
        assert_eq!(
            (tail.measure(at(100), at(100)), tail.measure(at(79), at(100))),
            (Some((0, at(100))), None)
        );
        assert_eq!(tail.read(at(85), 1000, at(99)).unwrap().2, at(90));
        assert!(tail.read(at(100), 1000, at(100)).is_none());
        push(&mut tail, 100, 251);
        assert_eq!(budget.left(), 1000, "what is too large is not kept, nor what would leave a gap");
        push(&mut tail, 110, 10);
        tail.truncate_to(at(115));
        assert!(tail.read(at(110), 1, at(200)).is_none());
        push(&mut tail, 110, 10);
        drop(tail);
        assert_eq!(budget.left(), 1000);
    }

    #[test]
    fn each_tail_keeps_less_when_memory_is_scarce() {
        let budget = TailBudget::new(1000);
        let mut hot: Vec<Tail> = (0..4).map(|_| Tail::new(budget.clone(), 400)).collect();
        for base in (0..100).step_by(10) {
            hot.iter_mut().for_each(|tail| push(tail, base, 50));
        }
        // Each has its share although memory is scarce, and some is left for another log.
        assert!(hot.iter().all(|tail| tail.read(at(95), 1, at(100)).is_some()));
        assert!(budget.left() >= 400, "{} are left", budget.left());
        let mut late = Tail::new(budget.clone(), 400);
        push(&mut late, 0, 50);
        assert!(late.read(at(0), 1, at(10)).is_some());
    }

    #[test]
    fn committed_batches_are_evicted_except_the_last() {
        let budget = TailBudget::new(100 * COMMITTED_DIVISOR);
        let mut tail = Tail::new(budget.clone(), 25 * COMMITTED_DIVISOR);
        for base in (0..50).step_by(10) {
            push(&mut tail, base, 10);
        }
        tail.commit(at(25));
        assert_eq!(
            tail.read(at(10), 1000, at(50)).unwrap().0.len(),
            4,
            "the newest of two that are committed"
        );
        tail.commit(at(50));
        assert_eq!(tail.read(at(30), 1000, at(50)).unwrap().0.len(), 2, "25 bytes are few enough");
        push(&mut tail, 50, 100);
        tail.commit(at(60));
        assert_eq!(tail.read(at(50), 1000, at(60)).unwrap().0.len(), 1, "whatever it takes");
        assert!(tail.read(at(40), 1000, at(60)).is_none());
    }

    #[test]
    fn a_spent_budget_keeps_nothing() {
        let budget = TailBudget::new(100);
        let mut one = Tail::new(budget.clone(), 100);
        let mut two = Tail::new(budget.clone(), 100);
        push(&mut one, 0, 80);
        push(&mut two, 0, 40);
        assert!(two.read(at(0), 1, at(10)).is_none());
        push(&mut one, 10, 80);
        assert!(one.read(at(0), 1, at(20)).is_none());
        assert!(one.read(at(10), 1, at(20)).is_some());
    }
}
