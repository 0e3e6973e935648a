//! Tracks waits for space on a full disk. A wait ends when there is enough, or when the store is closed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// The time between retries on a full disk.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Shared by all parts of one store.
#[derive(Clone, Debug, Default)]
pub(crate) struct SpaceWaits(Arc<WaitState>);

#[derive(Debug, Default)]
struct WaitState {
    snapshots: AtomicUsize,
    is_given_up: AtomicBool,
}

/// Counts a snapshot as waiting until it is dropped.
#[derive(Debug)]
pub(crate) struct WaitingSnapshot(SpaceWaits);

impl SpaceWaits {
    /// Ends all current and future waits.
    pub(crate) fn give_up(&self) {
        self.0.is_given_up.store(true, Ordering::Release);
    }

    pub(crate) fn is_given_up(&self) -> bool {
        self.0.is_given_up.load(Ordering::Acquire)
    }

    pub(crate) fn register_waiting_snapshot(&self) -> WaitingSnapshot {
        self.0.snapshots.fetch_add(1, Ordering::AcqRel);
        WaitingSnapshot(self.clone())
    }

    pub(crate) fn has_waiting_snapshot(&self) -> bool {
        self.0.snapshots.load(Ordering::Acquire) > 0
    }
}

impl Drop for WaitingSnapshot {
    fn drop(&mut self) {
        self.0.0.snapshots.fetch_sub(1, Ordering::AcqRel);
    }
}
