//! Limits connections that have not logged in yet. They are cheap to open, so a flood of them must not lock
//! others out: a new one evicts the oldest, unless that one is within its grace period.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use vltava_model::locking::MutexExt;

/// After this time a connection may be evicted. Honest clients log in within milliseconds, even when a
/// thousand start at once.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

pub struct UnauthenticatedConnections {
    max: usize,
    slots: Mutex<Slots>,
}

#[derive(Default)]
struct Slots {
    next: u64,
    /// In order of arrival: the time, and the sender whose drop evicts the connection.
    waiting: BTreeMap<u64, (Instant, oneshot::Sender<()>)>,
}

/// One connection's slot; dropped when it has logged in or closed.
pub struct UnauthenticatedSlot<'a> {
    unauthenticated: &'a UnauthenticatedConnections,
    id: u64,
    evicted: oneshot::Receiver<()>,
}

impl UnauthenticatedConnections {
    pub fn new(max: usize) -> Self {
        Self { max, slots: Mutex::default() }
    }

    /// Takes a slot, evicting another connection if necessary. `None` if none can be evicted yet.
    pub fn acquire(&self) -> Option<UnauthenticatedSlot<'_>> {
        let mut slots = self.lock();
        let now = Instant::now();
        if slots.waiting.len() >= self.max {
            let oldest = slots.waiting.first_entry()?;
            if now - oldest.get().0 < GRACE_PERIOD {
                return None;
            }
            // Dropping its sender evicts it.
            oldest.remove();
        }
        let (sender, evicted) = oneshot::channel();
        let id = slots.next;
        slots.next += 1;
        slots.waiting.insert(id, (now, sender));
        Some(UnauthenticatedSlot { unauthenticated: self, id, evicted })
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.slots.locked()
    }
}

impl UnauthenticatedSlot<'_> {
    /// Completes when the connection is evicted.
    pub async fn evicted(&mut self) {
        // Nothing is ever sent.
        let _ = (&mut self.evicted).await;
    }
}

impl Drop for UnauthenticatedSlot<'_> {
    fn drop(&mut self) {
        self.unauthenticated.lock().waiting.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_oldest_connection_is_evicted_for_a_new_one() {
        let unauthenticated = UnauthenticatedConnections::new(2);
        let mut first = unauthenticated.acquire().expect("there is room");
        let _second = unauthenticated.acquire().expect("there is room");
        assert!(unauthenticated.acquire().is_none(), "both may be about to log in");
        tokio::time::sleep(GRACE_PERIOD).await;
        let third = unauthenticated.acquire().expect("the first one is evicted");
        first.evicted().await;
        drop(first);
        drop(third);
        assert!(unauthenticated.acquire().is_some(), "a login frees a slot, too");
        assert_eq!(unauthenticated.lock().waiting.len(), 1);
    }
}
