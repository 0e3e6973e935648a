//! The offsets that a shard publishes to readers without a lock. The order of the loads and stores keeps them
//! consistent, which `tests/interleavings` checks.

use std::sync::atomic::{AtomicU64, Ordering};

use vltava_model::Offset;

/// The value of `first_unstable` when no transaction is open.
const STABLE: u64 = u64::MAX;

pub(crate) struct PublishedOffsets {
    log_start: AtomicU64,
    high_watermark: AtomicU64,
    first_unstable: AtomicU64,
    log_end: AtomicU64,
}

impl PublishedOffsets {
    pub fn new() -> Self {
        Self {
            log_start: AtomicU64::new(0),
            high_watermark: AtomicU64::new(0),
            first_unstable: AtomicU64::new(STABLE),
            log_end: AtomicU64::new(0),
        }
    }

    pub fn log_start(&self) -> Offset {
        Offset::new(self.log_start.load(Ordering::Acquire))
    }

    pub fn high_watermark(&self) -> Offset {
        Offset::new(self.high_watermark.load(Ordering::Acquire))
    }

    pub fn last_stable(&self) -> Offset {
        // In this order: a transaction that begins meanwhile lies above this watermark.
        let committed = self.high_watermark();
        let unstable = Offset::new(self.first_unstable.load(Ordering::Acquire));
        committed.min(unstable.max(self.log_start()))
    }

    pub fn log_end(&self) -> Offset {
        Offset::new(self.log_end.load(Ordering::Acquire))
    }

    pub fn set_first_unstable(&self, first: Option<Offset>) {
        self.first_unstable.store(first.map_or(STABLE, Offset::get), Ordering::Release);
    }

    /// Returns whether the log start or the high watermark has changed.
    pub fn set(&self, log_start: Offset, high_watermark: Offset, log_end: Offset) -> bool {
        self.log_end.store(log_end.get(), Ordering::Release);
        let old_start = self.log_start.swap(log_start.get(), Ordering::AcqRel);
        let old_watermark = self.high_watermark.swap(high_watermark.get(), Ordering::AcqRel);
        old_start != log_start.get() || old_watermark != high_watermark.get()
    }
}
