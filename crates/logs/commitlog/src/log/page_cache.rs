//! Decides which pages of a log leave the kernel's page cache.
//!
//! A page is evicted only after its segment's own fsync has succeeded. Until then, the journal may have the only durable copy.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, Weak};

use vltava_model::Offset;
use vltava_model::locking::MutexExt;
use vltava_storage::StorageFile;

/// The limits of the end that stays cached, so that consumers find it after a failover. The minimum is what a consumer
/// fetches at once by default.
const TAIL_BYTES_MIN: u64 = 1 << 20;
const TAIL_BYTES_MAX: u64 = 8 << 20;

/// Bounds the work after an fsync if the segments are tiny.
const TAIL_SEGMENTS_MAX: usize = 8;

/// What a log leaves in the page cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Caching {
    /// Only the kernel evicts pages.
    #[default]
    Everything,
    /// What is appended and what consumers read, but not what background readers load.
    ForConsumers,
    /// Of what is appended from now on, only the end, because no consumer reads this replica.
    Tail,
}

/// A byte position in the segment that begins at `base`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct LogPosition {
    pub base: Offset,
    pub bytes: u64,
}

#[derive(Default)]
pub(crate) struct PageCache(Mutex<CacheState>);

#[derive(Default)]
struct CacheState {
    caching: Caching,
    /// The log's end when `caching` was set. Earlier pages are left to the kernel, because a leader that steps down for a
    /// restart soon gets its consumers back.
    since: LogPosition,
    /// The synced segments that are still cached, by base offset.
    tail: BTreeMap<Offset, FileRange>,
    /// The bytes that were synced in this period and in the one before. They size the tail, because thousands of quiet
    /// logs would fill the cache if each kept the maximum.
    recent_bytes: u64,
    previous_bytes: u64,
}

struct FileRange {
    file: Weak<dyn StorageFile>,
    range: Range<u64>,
}

impl FileRange {
    const fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }
}

impl PageCache {
    pub fn caching(&self) -> Caching {
        self.0.locked().caching
    }

    pub fn set_caching(&self, caching: Caching, log_end: LogPosition) {
        let mut state = self.0.locked();
        if state.caching != caching {
            *state = CacheState { caching, since: log_end, ..CacheState::default() };
        }
    }

    /// What is written from `log_end` on is new, even where the log had records when its caching was set.
    pub fn truncated(&self, log_end: LogPosition) {
        let mut state = self.0.locked();
        state.since = state.since.min(log_end);
    }

    pub fn begin_period(&self) {
        let mut state = self.0.locked();
        state.previous_bytes = std::mem::take(&mut state.recent_bytes);
    }

    /// The first `bytes` of the segment that begins at `base` are durable in `file`.
    pub fn synced(&self, base: Offset, file: Arc<dyn StorageFile>, bytes: u64) {
        let unneeded = self.0.locked().extend_tail(Arc::downgrade(&file), LogPosition { base, bytes });
        for FileRange { file, range } in unneeded {
            file.upgrade().inspect(|file| file.evict(range));
        }
    }
}

impl CacheState {
    /// Returns what is no longer part of the tail.
    fn extend_tail(&mut self, file: Weak<dyn StorageFile>, end: LogPosition) -> Vec<FileRange> {
        let mut unneeded = Vec::new();
        if self.caching != Caching::Tail || end <= self.since {
            return unneeded;
        }
        let start = if end.base == self.since.base { self.since.bytes } else { 0 };
        let synced = FileRange { file, range: start..end.bytes };
        self.recent_bytes +=
            synced.bytes().saturating_sub(self.tail.get(&end.base).map_or(0, FileRange::bytes));
        self.tail.insert(end.base, synced);
        // A truncation may have removed segments.
        self.tail.retain(|_, segment| segment.file.strong_count() > 0);
        let tail_bytes = (self.recent_bytes + self.previous_bytes).clamp(TAIL_BYTES_MIN, TAIL_BYTES_MAX);
        let mut surplus = self.tail.values().map(FileRange::bytes).sum::<u64>().saturating_sub(tail_bytes);
        while let Some((_, oldest)) = self.tail.first_key_value() {
            if oldest.bytes() > surplus && self.tail.len() <= TAIL_SEGMENTS_MAX {
                let range = oldest.range.start..oldest.range.start + surplus;
                unneeded.push(FileRange { file: oldest.file.clone(), range });
                break;
            }
            surplus = surplus.saturating_sub(oldest.bytes());
            unneeded.extend(self.tail.pop_first().map(|(_, oldest)| oldest));
        }
        unneeded
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::LeaderEpoch;
    use vltava_storage::{MemoryStorage, Storage};

    use super::*;
    use crate::log::testing::{batch_at, log_context};
    use crate::log::{Log, LogConfig, RecoveryInput};

    fn at(base: u64, bytes: u64) -> LogPosition {
        LogPosition { base: Offset::new(base), bytes }
    }

    #[test]
    fn a_former_leader_keeps_what_it_wrote_as_leader() {
        const MIB: u64 = 1 << 20;
        let file = MemoryStorage::new().create("/segment".as_ref()).unwrap();
        let cache = PageCache::default();
        let evicted = |base, mib| -> Vec<Range<u64>> {
            let evicted = cache.0.locked().extend_tail(Arc::downgrade(&file), at(base, mib * MIB));
            evicted.iter().map(|it| it.range.start / MIB..it.range.end / MIB).collect()
        };
        cache.set_caching(Caching::Tail, at(5, 100 * MIB));
        assert_eq!(evicted(4, 500), []);
        assert_eq!(evicted(5, 90), []);
        assert_eq!(evicted(5, 120)[0], 100..112);
        assert_eq!(evicted(6, 10), [100..120, 0..2]);
    }

    #[test]
    fn what_replaces_truncated_records_can_be_evicted() {
        let context = log_context(Arc::new(MemoryStorage::new()));
        let mut log = Log::open(context, LogConfig::default(), RecoveryInput::default()).unwrap();
        for base in 0..10 {
            log.append(&batch_at(base, 1, 1), 5).unwrap();
        }
        log.set_caching(Caching::Tail);
        let assert_next_batch_is_evictable = |log: &mut Log, epoch| {
            let before = log.end_position().bytes;
            log.append(&batch_at(log.log_end().get(), epoch, 1), 5).unwrap();
            log.sync_point().unwrap().files.iter().for_each(|file| file.sync_data().unwrap());
            let state = log.location.page_cache.0.locked();
            let evictable = state.tail.get(&log.end_position().base).map(|it| it.range.clone());
            assert_eq!(evictable, Some(before..log.end_position().bytes), "in epoch {epoch}");
        };
        log.truncate_to(Offset::new(4), LeaderEpoch::new(2), 5).unwrap();
        assert_next_batch_is_evictable(&mut log, 2);
        log.delete_all_and_start_at(Offset::ZERO, LeaderEpoch::new(3)).unwrap();
        assert_next_batch_is_evictable(&mut log, 3);
    }

    #[test]
    fn the_tail_spans_segments_and_shrinks_when_the_log_is_quiet() {
        let file = MemoryStorage::new().create("/segment".as_ref()).unwrap();
        let cache = PageCache::default();
        let evicted_kib = |base, kib: u64| -> Vec<u64> {
            let evicted = cache.0.locked().extend_tail(Arc::downgrade(&file), at(base, kib << 10));
            evicted.iter().map(|it| it.bytes() >> 10).collect()
        };
        cache.set_caching(Caching::ForConsumers, at(0, 0));
        assert!(evicted_kib(0, 20_000).is_empty());
        cache.set_caching(Caching::Tail, at(0, 0));
        assert_eq!(evicted_kib(0, 20_000), [20_000 - 8192]);
        cache.begin_period();
        assert_eq!(evicted_kib(1, 3000), [23_000 - 8192]);
        assert_eq!(evicted_kib(1, 9000), [20_000, 9000 - 8192]);
        cache.begin_period();
        cache.begin_period();
        assert_eq!(evicted_kib(1, 9100), [9100 - 1024]);
        for base in 2..100 {
            evicted_kib(base, 1);
        }
        assert_eq!(cache.0.locked().tail.len(), TAIL_SEGMENTS_MAX);
    }
}
