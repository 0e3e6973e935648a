//! A pool for requests, which are charged from their first byte to their response.
//!
//! A request is charged for its buffer, which grows as it arrives. Partial requests can therefore fill the pool, and none
//! could finish. So a request that finds the pool full waits for the *reserve*, from which it takes all that it still needs.
//! It then never waits again. While partial requests keep others waiting, those of a stalled connection are given up.
//!
//! Waiting connections get equal shares, so a flood that fills the pool hardly delays a client that sends little.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::kib;
use crate::fair_queue::FairQueue;

/// The reserve is this fraction of the pool.
const RESERVE_DIVISOR: usize = 4;

/// While at least half of the pool is free, a buffer starts with up to this size. Growing it would copy it, and clients'
/// requests have about 1 MiB by default.
const GENEROUS_BYTES: usize = 2 << 20;

/// Otherwise it starts with this size.
const FIRST_BYTES: usize = 4 << 10;

/// The lowest rate at which a connection makes progress. At it, a request of 1 MB outlasts the default timeouts of clients.
pub const ARRIVAL_BYTES_PER_SECOND_MIN: u32 = 16 << 10;

/// A connection has stalled once it has fallen behind that rate by this time. A burst earns no more than that.
const ARRIVAL_GRACE: Duration = Duration::from_secs(1);

/// How often a reader that waits for its client must ask [`RequestCharge::is_overdue`].
pub const OVERDUE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Counts in KiB. Clones share the pool.
#[derive(Clone)]
pub struct RequestPool(Arc<Shared>);

struct Shared {
    main: FairSemaphore,
    /// Every waiter waits for this one too.
    reserve: FairSemaphore,
    /// The part of `main` that is held by requests which have not arrived yet.
    partial_kib: AtomicUsize,
}

struct FairSemaphore {
    max_kib: usize,
    free_kib: AtomicUsize,
    waiting: FairQueue,
}

impl FairSemaphore {
    fn new(max_kib: usize) -> Self {
        Self { max_kib, free_kib: AtomicUsize::new(max_kib), waiting: FairQueue::default() }
    }

    async fn acquire(&self, connection: Option<u64>, kib: usize) {
        let take = || {
            self.free_kib.try_update(Ordering::SeqCst, Ordering::SeqCst, |free| free.checked_sub(kib)).ok()
        };
        self.waiting.wait(connection, kib * 1024, take).await;
    }

    fn release(&self, kib: usize) {
        if kib > 0 {
            self.free_kib.fetch_add(kib, Ordering::SeqCst);
            self.waiting.wake_first();
        }
    }

    fn free_kib(&self) -> usize {
        self.free_kib.load(Ordering::Relaxed)
    }
}

impl RequestPool {
    pub fn new(bytes: usize) -> Self {
        let all_kib = RESERVE_DIVISOR.max(bytes / 1024);
        let reserve_kib = all_kib / RESERVE_DIVISOR;
        Self(Arc::new(Shared {
            main: FairSemaphore::new(all_kib - reserve_kib),
            reserve: FairSemaphore::new(reserve_kib),
            partial_kib: AtomicUsize::new(0),
        }))
    }

    /// The charge of a request that is about to arrive, and takes `factor` times its `length`. It holds nothing yet.
    pub fn begin(&self, connection: Option<u64>, length: usize, factor: usize) -> RequestCharge {
        RequestCharge {
            pool: self.0.clone(),
            connection,
            length,
            factor,
            capacity: 0,
            main_kib: 0,
            reserved_kib: 0,
            is_partial: true,
            arrival: None,
        }
    }

    /// Waits for memory for a request that has arrived. The caller must hold no other charge of this pool.
    pub async fn acquire(&self, connection: Option<u64>, bytes: usize) -> RequestCharge {
        let mut charge = self.begin(connection, bytes, 1);
        charge.mark_arrived();
        charge.extend(bytes).await;
        charge
    }

    pub fn max_bytes(&self) -> usize {
        (self.0.main.max_kib + self.0.reserve.max_kib) * 1024
    }

    pub fn used_bytes(&self) -> usize {
        self.max_bytes() - (self.0.main.free_kib() + self.0.reserve.free_kib()) * 1024
    }

    /// Whether only the reserve is left.
    pub fn is_short(&self) -> bool {
        self.max_bytes() - self.used_bytes() <= self.0.reserve.max_kib * 1024
    }

    pub fn waiters(&self) -> usize {
        self.0.reserve.waiting.waiters()
    }

    pub fn longest_wait(&self) -> Duration {
        self.0.reserve.waiting.longest_wait()
    }
}

/// The memory of one request, released on drop.
pub struct RequestCharge {
    pool: Arc<Shared>,
    connection: Option<u64>,
    length: usize,
    factor: usize,
    capacity: usize,
    main_kib: usize,
    reserved_kib: usize,
    is_partial: bool,
    /// `None` until the first check after it has got memory, so that its own waits do not count.
    arrival: Option<Arrival>,
}

struct Arrival {
    received: usize,
    /// When the connection has stalled unless more arrives.
    deadline: Instant,
}

impl RequestCharge {
    /// How many bytes of the request may be kept.
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    pub fn is_whole(&self) -> bool {
        self.capacity == self.length
    }

    /// Waits until the capacity is above the `received` bytes, or covers the request.
    pub async fn grow(&mut self, received: usize) {
        let is_roomy = self.pool.main.free_kib()
            >= self.pool.main.max_kib / 2 + kib(self.length.min(GENEROUS_BYTES) * self.factor);
        let smallest = if is_roomy { GENEROUS_BYTES } else { FIRST_BYTES };
        self.extend(smallest.max(2 * received).min(self.length)).await;
    }

    async fn extend(&mut self, capacity: usize) {
        self.arrival = None;
        let Shared { main, reserve, partial_kib } = &*self.pool;
        let held = self.main_kib;
        let more = kib(capacity.saturating_mul(self.factor)).saturating_sub(held);
        // A request that exceeds the reserve takes all of it, so only one at a time exceeds the pool.
        let rest = (kib(self.length.saturating_mul(self.factor)) - held).min(reserve.max_kib);
        tokio::select! {
            biased;
            () = main.acquire(self.connection, more), if held + more <= main.max_kib => {
                if self.is_partial {
                    partial_kib.fetch_add(more, Ordering::Relaxed);
                }
                self.main_kib += more;
                self.capacity = capacity;
            }
            () = reserve.acquire(self.connection, rest) => {
                self.reserved_kib += rest;
                self.capacity = self.length;
            }
        }
    }

    pub fn kib(&self) -> usize {
        self.main_kib + self.reserved_kib
    }

    /// Whether the request must be given up: its connection has stalled, while partial requests keep others waiting. `received`
    /// counts the connection's bytes from any origin.
    pub fn is_overdue(&mut self, received: usize) -> bool {
        let now = Instant::now();
        let arrival = self.arrival.get_or_insert(Arrival { received, deadline: now + ARRIVAL_GRACE });
        let arrived = received.saturating_sub(std::mem::replace(&mut arrival.received, received));
        let earned = Duration::from_secs(arrived as u64) / ARRIVAL_BYTES_PER_SECOND_MIN;
        // An old debt is forgiven, so that a client that has resumed soon counts as fast.
        let debt = now.saturating_duration_since(arrival.deadline).saturating_sub(ARRIVAL_GRACE);
        arrival.deadline = (arrival.deadline + debt + earned).min(now + ARRIVAL_GRACE);
        self.is_partial
            && arrival.deadline < now
            && self.pool.partial_kib.load(Ordering::Relaxed) >= self.pool.main.max_kib / 2
            && self.pool.reserve.waiting.waiters() > 0
    }

    pub fn mark_arrived(&mut self) {
        if std::mem::take(&mut self.is_partial) {
            self.pool.partial_kib.fetch_sub(self.main_kib, Ordering::Relaxed);
        }
    }
}

impl Drop for RequestCharge {
    fn drop(&mut self) {
        self.mark_arrived();
        self.pool.main.release(self.main_kib);
        self.pool.reserve.release(self.reserved_kib);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const MIB: usize = 1 << 20;

    /// A request of which `received` bytes arrive, if there is memory for them now.
    fn partial(pool: &RequestPool, length: usize, received: usize) -> Option<RequestCharge> {
        let mut charge = pool.begin(None, length, 1);
        while charge.capacity() < received {
            tokio::task::unconstrained(charge.grow(charge.capacity())).now_or_never()?;
        }
        Some(charge)
    }

    #[tokio::test]
    async fn announcements_leave_half_of_the_pool() {
        let pool = RequestPool::new(256 * MIB);
        let truncated: Vec<_> = (0..1_000).map(|_| partial(&pool, 90 * MIB, 1_000).unwrap()).collect();
        assert!(pool.used_bytes() < 128 * MIB, "{}", pool.used_bytes());
        assert!(partial(&pool, 50 * MIB, 50 * MIB).is_some_and(|it| it.is_whole() && it.reserved_kib == 0));
        drop(truncated);
        assert_eq!((pool.used_bytes(), pool.0.partial_kib.load(Ordering::Relaxed)), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn the_reserve_lets_a_request_finish_and_is_taken_from_one_that_does_not() {
        let pool = RequestPool::new(16 * MIB);
        let mut stalled = Vec::from_iter(std::iter::from_fn(|| partial(&pool, 8 * MIB, MIB)));
        let mut holder = stalled.pop().unwrap();
        assert!(holder.is_whole() && stalled.iter().all(|it| !it.is_whole()));
        assert!(!holder.is_overdue(0) && !holder.is_overdue(4 * MIB) && !stalled[0].is_overdue(MIB));
        tokio::time::advance(2 * ARRIVAL_GRACE).await;
        assert!(!holder.is_overdue(4 * MIB), "nobody is waiting");
        let mut waiting = Box::pin(pool.acquire(None, 3 * MIB));
        assert!((&mut waiting).now_or_never().is_none());
        assert!(holder.is_overdue(4 * MIB), "its burst has earned no silence");
        assert!(stalled[0].is_overdue(MIB) && !holder.is_overdue(5 * MIB));
        tokio::time::advance(ARRIVAL_GRACE).await;
        assert_eq!(pool.longest_wait(), ARRIVAL_GRACE);
        drop(holder);
        assert!(waiting.now_or_never().is_some());
        assert_eq!(pool.longest_wait(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_link_of_256_kbit_per_second_has_not_stalled() {
        let pool = RequestPool::new(16 * MIB);
        let mut requests = Vec::from_iter(std::iter::from_fn(|| partial(&pool, 8 * MIB, MIB)));
        let mut waiting = Box::pin(pool.acquire(None, 3 * MIB));
        assert!((&mut waiting).now_or_never().is_none());
        for half_seconds in 0..100 {
            tokio::time::advance(Duration::from_millis(500)).await;
            assert!(!requests[0].is_overdue(half_seconds * 16_000));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_request_is_not_given_up_because_complete_ones_fill_the_pool() {
        let pool = RequestPool::new(16 * MIB);
        let _complete = pool.acquire(None, 12 * MIB - 1024).await;
        let mut slow = partial(&pool, 8 * MIB, 1).unwrap();
        assert!(!slow.is_overdue(1));
        let mut waiting = Box::pin(pool.acquire(None, MIB));
        assert!((&mut waiting).now_or_never().is_none());
        tokio::time::advance(60 * ARRIVAL_GRACE).await;
        assert!(!slow.is_overdue(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_connections_or_of_calls_hardly_delays_a_quiet_connection() {
        const HOLD: Duration = Duration::from_millis(100);
        for connections in [1, 1_000] {
            let pool = RequestPool::new(16 * MIB);
            let mut flood = tokio::task::JoinSet::new();
            for call in 0..1_000 {
                let pool = pool.clone();
                flood.spawn(async move {
                    loop {
                        let _charge = pool.acquire(Some(1 + call % connections), MIB - 1).await;
                        tokio::time::sleep(HOLD).await;
                    }
                });
            }
            tokio::time::sleep(200 * HOLD + HOLD / 2).await;
            assert!(pool.longest_wait() > 40 * HOLD);
            let began = Instant::now();
            drop(pool.acquire(Some(0), 10_000).await);
            assert!(began.elapsed() <= 2 * HOLD, "{:?} beside {connections} connections", began.elapsed());
        }
    }

    #[tokio::test]
    async fn only_one_request_at_a_time_exceeds_the_pool() {
        let pool = RequestPool::new(MIB);
        let first = pool.acquire(None, 10 * MIB).await;
        assert!(pool.acquire(None, 10 * MIB).now_or_never().is_none());
        assert!(pool.acquire(None, MIB / 2).now_or_never().is_some());
        drop(first);
        assert!(pool.acquire(None, 10 * MIB).now_or_never().is_some());
    }
}
