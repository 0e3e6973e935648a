//! Orders the requests that wait for a shared resource by fair queueing: each connection gets the same share of bytes, so one
//! that sends little goes first.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use vltava_model::locking::MutexExt;

/// How often a waiter tries again without being woken.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A waiter that has not tried for this long is not being polled, and is passed over until it is again.
const ABSENCE_MAX: Duration = RETRY_INTERVAL.saturating_mul(2);

#[derive(Default)]
pub struct FairQueue(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    waiting: BTreeMap<Ticket, Waiter>,
    /// The last tag of each connection that has a waiter.
    last_tags: BTreeMap<Option<u64>, u64>,
    /// The bytes that each waiting connection would have had if all were served at once.
    virtual_time: u64,
    tickets: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Ticket {
    /// How many bytes every busy connection would have had when this request is through.
    tag: u64,
    number: u64,
}

struct Waiter {
    since: Instant,
    tried_at: Instant,
    wake: Arc<Notify>,
}

impl Queue {
    fn next_ticket(&mut self, connection: Option<u64>, bytes: usize) -> Ticket {
        let tag = self.last_tags.entry(connection).or_default();
        *tag = self.virtual_time.max(*tag) + bytes as u64;
        self.tickets += 1;
        Ticket { tag: *tag, number: self.tickets }
    }

    /// Lists a waiter that is trying now, and returns whether it is the first.
    fn attend(&mut self, ticket: Ticket, waiter: Waiter) -> bool {
        let now = waiter.tried_at;
        self.waiting.insert(ticket, waiter);
        while let Some(first) = self.waiting.first_entry()
            && now - first.get().tried_at > ABSENCE_MAX
        {
            first.remove();
            self.wake_first();
        }
        self.waiting.keys().next() == Some(&ticket)
    }

    fn wake_first(&self) {
        if let Some(first) = self.waiting.values().next() {
            first.wake.notify_one();
        }
    }
}

/// Leaves the queue on drop.
struct QueueEntry<'a> {
    queue: &'a Mutex<Queue>,
    connection: Option<u64>,
    ticket: Ticket,
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        let mut queue = self.queue.locked();
        queue.waiting.remove(&self.ticket);
        // An earlier ticket of the connection may remain, but then costs its successors nothing.
        if queue.last_tags.get(&self.connection) == Some(&self.ticket.tag) {
            queue.last_tags.remove(&self.connection);
        }
        queue.wake_first();
    }
}

impl FairQueue {
    /// Waits until this request is the first and `take` gets the resource. `take` runs under the queue's lock, and again after each
    /// [`Self::wake_first`] and at intervals. Requests without a connection share one. It is cancel safe.
    pub async fn wait<T>(
        &self,
        connection: Option<u64>,
        bytes: usize,
        mut take: impl FnMut() -> Option<T>,
    ) -> T {
        let entry = {
            let mut queue = self.0.locked();
            if queue.waiting.is_empty()
                && let Some(taken) = take()
            {
                return taken;
            }
            QueueEntry { queue: &self.0, connection, ticket: queue.next_ticket(connection, bytes) }
        };
        let (since, wake) = (Instant::now(), Arc::new(Notify::new()));
        loop {
            {
                let mut queue = self.0.locked();
                if queue.attend(entry.ticket, Waiter { since, tried_at: Instant::now(), wake: wake.clone() })
                    && let Some(taken) = take()
                {
                    queue.virtual_time += bytes.div_ceil(queue.last_tags.len().max(1)) as u64;
                    return taken;
                }
            }
            let _ = timeout(RETRY_INTERVAL, wake.notified()).await;
        }
    }

    /// Call it after more of the resource has become free, and without a lock that `take` needs.
    pub fn wake_first(&self) {
        self.0.locked().wake_first();
    }

    pub fn waiters(&self) -> usize {
        self.0.locked().waiting.len()
    }

    pub fn longest_wait(&self) -> Duration {
        let oldest = self.0.locked().waiting.values().map(|waiter| waiter.since).min();
        oldest.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_waiter_that_is_not_polled_holds_up_nobody_for_long_and_keeps_its_place() {
        let queue = FairQueue::default();
        let is_free = Cell::new(false);
        let take = || is_free.get().then_some(());
        let mut absent = Box::pin(queue.wait(Some(1), 1, take));
        assert!((&mut absent).now_or_never().is_none());
        is_free.set(true);
        queue.wake_first();
        assert!(timeout(2 * ABSENCE_MAX, queue.wait(Some(2), 1_000, take)).await.is_ok());
        assert_eq!(queue.waiters(), 0);
        assert!(absent.now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_connection_overtakes_a_busy_one_and_a_cancelled_waiter_passes_its_turn_on() {
        let queue = FairQueue::default();
        let free = Cell::new(0_u32);
        let take = || free.get().checked_sub(1).map(|rest| free.set(rest));
        let [mut first, mut second, mut third, mut quiet] =
            [1, 1, 1, 2].map(|connection| Box::pin(queue.wait(Some(connection), 1_000, take)));
        for waiter in [&mut first, &mut second, &mut third, &mut quiet] {
            assert!(waiter.now_or_never().is_none());
        }
        free.set(2);
        queue.wake_first();
        assert!((&mut quiet).now_or_never().is_none() && (&mut second).now_or_never().is_none());
        drop(first);
        assert!((&mut second).now_or_never().is_none() && quiet.now_or_never().is_some());
        assert!(second.now_or_never().is_some() && third.now_or_never().is_none());
        assert!(queue.waiters() == 0 && queue.0.locked().last_tags.is_empty());
    }
}
