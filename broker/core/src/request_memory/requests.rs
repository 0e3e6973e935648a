//! A pool for requests, which are charged from their first byte to their response.
//!
//! A request is charged for its buffer, which grows as it arrives. Partial requests can therefore fill the pool, and none
//! could finish. So a request that finds the pool full waits for the *reserve*, from which it takes all that it still needs.
//! It then never waits again. While partial requests keep others waiting, those that arrive slowly are given up.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use vltava_model::locking::MutexExt;

use super::{kib, permits};

/// The reserve is this fraction of the pool.
const RESERVE_DIVISOR: usize = 4;

/// While at least half of the pool is free, a buffer starts with up to this size. Growing it would copy it, and clients'
/// requests have about 1 MiB by default.
const GENEROUS_BYTES: usize = 2 << 20;

/// Otherwise it starts with this size.
const FIRST_BYTES: usize = 4 << 10;

/// A request is slow once it has fallen behind that rate by this time. A burst earns no more than that.
const ARRIVAL_GRACE: Duration = Duration::from_secs(1);
const ARRIVAL_BYTES_PER_SECOND: f64 = 128.0 * 1024.0;

/// How often a reader that waits for its client must ask [`RequestCharge::is_overdue`].
pub const OVERDUE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Counts in KiB. Clones share the pool.
#[derive(Clone)]
pub struct RequestPool(Arc<Pool>);

struct Pool {
    main: Arc<Semaphore>,
    main_kib: usize,
    reserve: Arc<Semaphore>,
    reserve_kib: usize,
    /// The part of `main` that is held by requests which have not arrived yet.
    partial_kib: AtomicUsize,
    /// When each waiter began to wait, in that order.
    waiters: Mutex<BTreeMap<u64, Instant>>,
    next_waiter: AtomicU64,
}

struct Waiter<'a> {
    pool: &'a Pool,
    id: u64,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.pool.waiters.locked().remove(&self.id);
    }
}

impl RequestPool {
    pub fn new(bytes: usize) -> Self {
        let all_kib = (bytes / 1024).clamp(RESERVE_DIVISOR, Semaphore::MAX_PERMITS);
        let reserve_kib = all_kib / RESERVE_DIVISOR;
        let main_kib = all_kib - reserve_kib;
        Self(Arc::new(Pool {
            main: Arc::new(Semaphore::new(main_kib)),
            main_kib,
            reserve: Arc::new(Semaphore::new(reserve_kib)),
            reserve_kib,
            partial_kib: AtomicUsize::new(0),
            waiters: Mutex::default(),
            next_waiter: AtomicU64::new(0),
        }))
    }

    /// The charge of a request that is about to arrive, and takes `factor` times its `length`. It holds nothing yet.
    pub fn begin(&self, length: usize, factor: usize) -> RequestCharge {
        RequestCharge {
            pool: self.0.clone(),
            length,
            factor,
            capacity: 0,
            main: None,
            reserved: None,
            is_partial: true,
            arrival: None,
        }
    }

    /// Waits for memory for a request that has arrived. The caller must hold no other charge of this pool.
    pub async fn acquire(&self, bytes: usize) -> RequestCharge {
        let mut charge = self.begin(bytes, 1);
        charge.mark_arrived();
        charge.extend(bytes).await;
        charge
    }

    pub fn max_bytes(&self) -> usize {
        (self.0.main_kib + self.0.reserve_kib).saturating_mul(1024)
    }

    pub fn used_bytes(&self) -> usize {
        self.max_bytes()
            - (self.0.main.available_permits() + self.0.reserve.available_permits()).saturating_mul(1024)
    }

    /// Whether only the reserve is left.
    pub fn is_short(&self) -> bool {
        self.max_bytes() - self.used_bytes() <= self.0.reserve_kib * 1024
    }

    /// How long the first waiter has been waiting.
    pub fn longest_wait(&self) -> Duration {
        self.0.waiters.locked().values().next().map_or(Duration::ZERO, Instant::elapsed)
    }
}

/// The memory of one request, released on drop.
pub struct RequestCharge {
    pool: Arc<Pool>,
    length: usize,
    factor: usize,
    capacity: usize,
    main: Option<OwnedSemaphorePermit>,
    reserved: Option<OwnedSemaphorePermit>,
    is_partial: bool,
    /// `None` until the first check after it has got memory, so that its own waits do not count.
    arrival: Option<Arrival>,
}

struct Arrival {
    received: usize,
    /// When the request is slow unless more arrives.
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
        let is_roomy = self.pool.main.available_permits()
            >= self.pool.main_kib / 2 + kib(self.length.min(GENEROUS_BYTES) * self.factor);
        let smallest = if is_roomy { GENEROUS_BYTES } else { FIRST_BYTES };
        self.extend(smallest.max(2 * received).min(self.length)).await;
    }

    async fn extend(&mut self, capacity: usize) {
        self.arrival = None;
        let pool = self.pool.clone();
        let held = self.main_kib();
        let more = kib(capacity.saturating_mul(self.factor)).saturating_sub(held);
        if let Ok(permit) = pool.main.clone().try_acquire_many_owned(permits(more)) {
            return self.add(permit, capacity);
        }
        let id = pool.next_waiter.fetch_add(1, Ordering::Relaxed);
        pool.waiters.locked().insert(id, Instant::now());
        let _waiter = Waiter { pool: &pool, id };
        // A request that exceeds the reserve takes all of it, so only one at a time exceeds the pool.
        let rest = (kib(self.length.saturating_mul(self.factor)) - held).min(pool.reserve_kib);
        tokio::select! {
            biased;
            Ok(permit) = pool.main.clone().acquire_many_owned(permits(more)), if held + more <= pool.main_kib => self.add(permit, capacity),
            permit = pool.reserve.clone().acquire_many_owned(permits(rest)) => {
                self.reserved = Some(permit.expect("the semaphore is never closed"));
                self.capacity = self.length;
            }
        }
    }

    fn add(&mut self, permit: OwnedSemaphorePermit, capacity: usize) {
        if self.is_partial {
            self.pool.partial_kib.fetch_add(permit.num_permits(), Ordering::Relaxed);
        }
        match &mut self.main {
            Some(held) => held.merge(permit),
            None => self.main = Some(permit),
        }
        self.capacity = capacity;
    }

    fn main_kib(&self) -> usize {
        self.main.as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }

    pub fn kib(&self) -> usize {
        self.main_kib() + self.reserved.as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }

    /// Whether the request must be given up: it arrives slowly, while partial requests keep others waiting.
    pub fn is_overdue(&mut self, received: usize) -> bool {
        let now = Instant::now();
        let arrival = self.arrival.get_or_insert(Arrival { received, deadline: now + ARRIVAL_GRACE });
        let arrived = received.saturating_sub(std::mem::replace(&mut arrival.received, received));
        let earned = Duration::from_secs_f64(arrived as f64 / ARRIVAL_BYTES_PER_SECOND);
        // An old debt is forgiven, so that a client that has resumed soon counts as fast.
        let debt = now.saturating_duration_since(arrival.deadline).saturating_sub(ARRIVAL_GRACE);
        arrival.deadline = (arrival.deadline + debt + earned).min(now + ARRIVAL_GRACE);
        self.is_partial
            && arrival.deadline < now
            && self.pool.partial_kib.load(Ordering::Relaxed) >= self.pool.main_kib / 2
            && !self.pool.waiters.locked().is_empty()
    }

    pub fn mark_arrived(&mut self) {
        if std::mem::take(&mut self.is_partial) {
            self.pool.partial_kib.fetch_sub(self.main_kib(), Ordering::Relaxed);
        }
    }
}

impl Drop for RequestCharge {
    fn drop(&mut self) {
        self.mark_arrived();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const MIB: usize = 1 << 20;

    /// A request of which `received` bytes arrive, if there is memory for them now.
    fn partial(pool: &RequestPool, length: usize, received: usize) -> Option<RequestCharge> {
        let mut charge = pool.begin(length, 1);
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
        assert!(partial(&pool, 50 * MIB, 50 * MIB).is_some_and(|it| it.is_whole() && it.reserved.is_none()));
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
        let mut waiting = Box::pin(pool.acquire(3 * MIB));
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
    async fn a_slow_request_is_not_given_up_because_complete_ones_fill_the_pool() {
        let pool = RequestPool::new(16 * MIB);
        let _complete = pool.acquire(12 * MIB - 1024).await;
        let mut slow = partial(&pool, 8 * MIB, 1).unwrap();
        assert!(!slow.is_overdue(1));
        let mut waiting = Box::pin(pool.acquire(MIB));
        assert!((&mut waiting).now_or_never().is_none());
        tokio::time::advance(60 * ARRIVAL_GRACE).await;
        assert!(!slow.is_overdue(1));
    }

    #[tokio::test]
    async fn only_one_request_at_a_time_exceeds_the_pool() {
        let pool = RequestPool::new(MIB);
        let first = pool.acquire(10 * MIB).await;
        assert!(pool.acquire(10 * MIB).now_or_never().is_none());
        assert!(pool.acquire(MIB / 2).now_or_never().is_some());
        drop(first);
        assert!(pool.acquire(10 * MIB).now_or_never().is_some());
    }
}
