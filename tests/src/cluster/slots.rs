//! Limits how many scenarios run clusters at a time. The test runner starts a test for each logical CPU, but each
//! of them runs several multi-threaded nodes, and all of those fsync to one disk.

use std::sync::{Condvar, Mutex, PoisonError};
use std::thread;

static IN_USE: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

thread_local! {
    /// Held until the test's thread ends, so that a scenario with two clusters cannot wait for itself.
    static SLOT: Slot = Slot::acquire();
}

/// Blocks until the calling test may run clusters.
pub(super) fn wait_for_turn() {
    // The runner names its threads. An unnamed one was spawned by a test, which may already hold the last slot.
    if thread::current().name().is_some() {
        SLOT.with(|_| ());
    }
}

fn limit() -> usize {
    match std::env::var("VLTAVA_CLUSTERS") {
        Ok(text) => {
            text.parse().ok().filter(|limit| *limit > 0).expect("VLTAVA_CLUSTERS is a positive number")
        }
        Err(_) => (thread::available_parallelism().map_or(1, usize::from) / 2).clamp(3, 6),
    }
}

struct Slot;

impl Slot {
    fn acquire() -> Self {
        let limit = limit();
        let in_use = IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
        *RELEASED.wait_while(in_use, |in_use| *in_use >= limit).unwrap_or_else(PoisonError::into_inner) += 1;
        Self
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        *IN_USE.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        RELEASED.notify_one();
    }
}
