//! A pool for requests, which are charged from their first byte to their response.
//!
//! A request is charged for its buffer, which grows as it arrives. Partial requests can therefore fill the pool, and none
//! could finish. So a request that finds the pool full waits for a *reserve*, from which it takes all that it still needs.
//! It then never waits again.
//!
//! *Slow* requests are kept out of the way of the others: they leave a quarter of the main part free, and have a reserve
//! of their own. A request is known to be slow only once it holds memory. If that does not fit into the share of the slow
//! ones, and others wait for it, the request is given up.
//!
//! Waiting connections get equal shares, so a flood that fills the pool hardly delays a client that sends little.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use vltava_threads::Pauses;

use super::arrival::{Arrival, Received};
use super::kib;
use crate::fair_queue::FairQueue;

/// Each reserve is this fraction of the pool.
const RESERVE_DIVISOR: usize = 8;

/// While at least half of the pool is free, a buffer starts with up to this size. Growing it would copy it, and clients'
/// requests have about 1 MiB by default.
const GENEROUS_BYTES: usize = 2 << 20;

/// Otherwise it starts with this size.
const FIRST_BYTES: usize = 4 << 10;

/// How often a reader that waits for its client must ask [`RequestCharge::is_overdue`].
pub const OVERDUE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Counts in KiB. Clones share the pool.
#[derive(Clone)]
pub struct RequestPool(Arc<Shared>);

struct Shared {
    main: FairSemaphore,
    /// Every waiter for `main` waits for this one too.
    reserve: FairSemaphore,
    /// Slow requests wait only for this one.
    slow_reserve: FairSemaphore,
    /// The part of `main` that is held by requests which have not arrived yet.
    partial_kib: AtomicUsize,
    /// The part of that which slow requests hold.
    slow_kib: AtomicUsize,
    pauses: Pauses,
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
        self.waiting.wait(connection, kib * 1024, || self.take(kib, 0).then_some(())).await;
    }

    /// Takes `kib` ahead of all waiters, if that leaves `spare_kib`.
    fn take(&self, kib: usize, spare_kib: usize) -> bool {
        let rest = |free: usize| free.checked_sub(kib).filter(|rest| *rest >= spare_kib);
        self.free_kib.try_update(Ordering::SeqCst, Ordering::SeqCst, rest).is_ok()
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
    pub fn new(bytes: usize, pauses: Pauses) -> Self {
        let all_kib = RESERVE_DIVISOR.max(bytes / 1024);
        let reserve_kib = all_kib / RESERVE_DIVISOR;
        Self(Arc::new(Shared {
            main: FairSemaphore::new(all_kib - 2 * reserve_kib),
            reserve: FairSemaphore::new(reserve_kib),
            slow_reserve: FairSemaphore::new(reserve_kib),
            partial_kib: AtomicUsize::new(0),
            slow_kib: AtomicUsize::new(0),
            pauses,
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
            is_slow: false,
            arrival: Arrival::default(),
            step_began: None,
        }
    }

    /// Waits for memory for a request that has arrived. The caller must hold no other charge of this pool.
    pub async fn acquire(&self, connection: Option<u64>, bytes: usize) -> RequestCharge {
        let mut charge = self.begin(connection, bytes, 1);
        charge.mark_arrived();
        charge.extend(bytes).await;
        charge
    }

    fn parts(&self) -> impl Iterator<Item = &FairSemaphore> {
        [&self.0.main, &self.0.reserve, &self.0.slow_reserve].into_iter()
    }

    pub fn max_bytes(&self) -> usize {
        self.parts().map(|part| part.max_kib * 1024).sum()
    }

    pub fn used_bytes(&self) -> usize {
        self.parts().map(|part| (part.max_kib - part.free_kib()) * 1024).sum()
    }

    /// Whether only the reserves are left.
    pub fn is_short(&self) -> bool {
        self.0.main.free_kib() + self.0.reserve.free_kib() <= self.0.reserve.max_kib
    }

    pub fn waiters(&self) -> usize {
        self.0.reserve.waiting.waiters() + self.0.slow_reserve.waiting.waiters()
    }

    pub fn longest_wait(&self) -> Duration {
        self.0.reserve.waiting.longest_wait().max(self.0.slow_reserve.waiting.longest_wait())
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
    /// Whether its memory counts for the share of the slow requests.
    is_slow: bool,
    arrival: Arrival,
    /// When it last got memory. `None` while it waits for more.
    step_began: Option<Instant>,
}

/// Where a request has got memory.
enum PoolPart {
    Main,
    Reserve,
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
        let step = self.step();
        self.set_aside_if_slow(step);
        self.arrival.finish_step(step);
        self.step_began = None;
        let is_roomy = self.pool.main.free_kib()
            >= self.pool.main.max_kib / 2 + kib(self.length.min(GENEROUS_BYTES) * self.factor);
        let smallest = if is_roomy || self.is_slow { GENEROUS_BYTES } else { FIRST_BYTES };
        self.extend(smallest.max(2 * received).min(self.length)).await;
        self.step_began = Some(Instant::now());
    }

    /// For how long it has waited for its client since it last got memory.
    fn step(&self) -> Duration {
        self.step_began.map_or(Duration::ZERO, |began| self.pool.pauses.elapsed(began))
    }

    async fn extend(&mut self, capacity: usize) {
        let Shared { main, reserve, slow_reserve, partial_kib, slow_kib, .. } = &*self.pool;
        let held = self.main_kib;
        let more = kib(capacity.saturating_mul(self.factor)).saturating_sub(held);
        // A request that exceeds its reserve takes all of it, so for each reserve only one at a time exceeds the pool.
        let rest = (kib(self.length.saturating_mul(self.factor)) - held).min(reserve.max_kib);
        let part = if self.is_slow {
            let take = || {
                let of_main = main.take(more, main.max_kib / 4).then_some(PoolPart::Main);
                of_main.or_else(|| slow_reserve.take(rest, 0).then_some(PoolPart::Reserve))
            };
            slow_reserve.waiting.wait(self.connection, rest * 1024, take).await
        } else {
            tokio::select! {
                biased;
                () = main.acquire(self.connection, more), if held + more <= main.max_kib => PoolPart::Main,
                () = reserve.acquire(self.connection, rest) => PoolPart::Reserve,
            }
        };
        match part {
            PoolPart::Main => {
                if self.is_partial {
                    partial_kib.fetch_add(more, Ordering::Relaxed);
                }
                if self.is_slow {
                    slow_kib.fetch_add(more, Ordering::Relaxed);
                }
                self.main_kib += more;
                self.capacity = capacity;
            }
            PoolPart::Reserve => {
                self.reserved_kib += rest;
                self.capacity = self.length;
            }
        }
    }

    /// Moves what a slow request holds into the share of the slow ones, if it fits: seven eighths of `main`, and their reserve.
    fn set_aside_if_slow(&mut self, step: Duration) {
        if self.is_slow || !self.arrival.is_slow(self.capacity, self.length, step) {
            return;
        }
        let Shared { main, reserve, slow_reserve, slow_kib, .. } = &*self.pool;
        let share = slow_kib.fetch_add(self.main_kib, Ordering::Relaxed) + self.main_kib;
        self.is_slow = share <= main.max_kib - main.max_kib / 8 && slow_reserve.take(self.reserved_kib, 0);
        if self.is_slow {
            reserve.release(self.reserved_kib);
        } else {
            slow_kib.fetch_sub(self.main_kib, Ordering::Relaxed);
        }
    }

    pub fn kib(&self) -> usize {
        self.main_kib + self.reserved_kib
    }

    /// Whether the request must be given up, because it keeps requests of its own kind waiting: a slow one once it has stalled,
    /// and any other once it is late.
    pub fn is_overdue(&mut self, received: Received) -> bool {
        if !self.is_partial {
            return false;
        }
        let step = self.step();
        self.set_aside_if_slow(step);
        let has_stalled = self.arrival.has_stalled(received, step);
        let Shared { main, reserve, slow_reserve, partial_kib, .. } = &*self.pool;
        if self.is_slow {
            return has_stalled && slow_reserve.waiting.waiters() > 0;
        }
        // If complete requests fill the pool instead, its memory would hardly help.
        self.arrival.is_late(step)
            && partial_kib.load(Ordering::Relaxed) >= main.max_kib / 2
            && reserve.waiting.waiters() > 0
    }

    pub fn mark_arrived(&mut self) {
        if std::mem::take(&mut self.is_partial) {
            self.pool.partial_kib.fetch_sub(self.main_kib, Ordering::Relaxed);
            if self.is_slow {
                self.pool.slow_kib.fetch_sub(self.main_kib, Ordering::Relaxed);
            }
        }
    }
}

impl Drop for RequestCharge {
    fn drop(&mut self) {
        self.mark_arrived();
        let Shared { main, reserve, slow_reserve, .. } = &*self.pool;
        main.release(self.main_kib);
        if self.is_slow { slow_reserve } else { reserve }.release(self.reserved_kib);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::task::JoinSet;

    use super::*;

    const MIB: usize = 1 << 20;

    fn pool_of(bytes: usize) -> RequestPool {
        RequestPool::new(bytes, Pauses::default())
    }

    fn received(bytes: usize) -> Received {
        Received { request: bytes, connection: bytes }
    }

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
        let pool = pool_of(256 * MIB);
        let truncated: Vec<_> = (0..1_000).map(|_| partial(&pool, 90 * MIB, 1_000).unwrap()).collect();
        assert!(pool.used_bytes() < 128 * MIB, "{}", pool.used_bytes());
        assert!(partial(&pool, 50 * MIB, 50 * MIB).is_some_and(|it| it.is_whole() && it.reserved_kib == 0));
        drop(truncated);
        assert_unused(&pool);
    }

    /// A client that sends the first `burst` bytes at once, and then keeps to its rate.
    #[derive(Clone, Copy)]
    struct SendingClient {
        length: usize,
        burst: usize,
        bytes_per_second: usize,
    }

    impl SendingClient {
        fn prompt(length: usize) -> Self {
            Self { length, burst: length, bytes_per_second: 0 }
        }

        /// Reads its request as the listeners do. Returns how long that took, unless it was given up.
        async fn send(self, pool: RequestPool, connection: u64) -> Option<Duration> {
            const STEPS_PER_SECOND: u32 = 20;
            let began = Instant::now();
            let mut charge = pool.begin(Some(connection), self.length, 1);
            let mut sent = self.burst;
            while sent < self.length || !charge.is_whole() {
                assert!(began.elapsed() < Duration::from_secs(3_600), "it neither arrives nor is given up");
                if sent >= charge.capacity() {
                    charge.grow(charge.capacity()).await;
                } else if charge.is_overdue(received(sent)) {
                    return None;
                } else {
                    tokio::time::sleep(Duration::from_secs(1) / STEPS_PER_SECOND).await;
                    sent += self.bytes_per_second / STEPS_PER_SECOND as usize;
                }
            }
            Some(began.elapsed())
        }

        fn send_all(self, pool: &RequestPool, count: u64) -> JoinSet<Option<Duration>> {
            (1..=count).map(|connection| self.send(pool.clone(), connection)).collect()
        }
    }

    const ANY_LENGTH: [usize; 4] = [100, MIB, 20 * MIB, 100 * MIB];

    /// The longest time that complete requests take, of which one is sent each second.
    async fn longest_delay(pool: &RequestPool, lengths: &[usize]) -> Duration {
        let mut longest = Duration::ZERO;
        for length in lengths.repeat(8) {
            longest = longest.max(SendingClient::prompt(length).send(pool.clone(), 0).await.unwrap());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        longest
    }

    fn assert_unused(pool: &RequestPool) {
        let counters = [&pool.0.partial_kib, &pool.0.slow_kib].map(|it| it.load(Ordering::Relaxed));
        assert_eq!((pool.used_bytes(), counters, pool.waiters()), (0, [0, 0], 0));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_links_delay_no_complete_request_and_all_finish() {
        for bytes_per_second in [32_000, 100_000, 500_000] {
            let pool = pool_of(256 * MIB);
            let links = SendingClient { length: MIB, burst: 0, bytes_per_second }.send_all(&pool, 1_000);
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert!(pool.waiters() > 500, "they exceed the pool");
            assert_eq!(
                longest_delay(&pool, &ANY_LENGTH).await,
                Duration::ZERO,
                "at {bytes_per_second} bytes per second"
            );
            assert!(links.join_all().await.iter().all(Option::is_some));
            assert_unused(&pool);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_links_can_use_two_thirds_of_the_pool_at_once() {
        let pool = pool_of(256 * MIB);
        let links = SendingClient { length: MIB, burst: 0, bytes_per_second: 25_000 }.send_all(&pool, 170);
        assert!(links.join_all().await.iter().all(|took| took.unwrap() < Duration::from_secs(45)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_the_broker_makes_no_request_slow() {
        let pauses = Pauses::default();
        tokio::spawn(pauses.clone().track());
        tokio::task::yield_now().await;
        let mut charge = partial(&RequestPool::new(16 * MIB, pauses), MIB, 1).unwrap();
        tokio::time::advance(Duration::from_secs(5)).await;
        assert!(!charge.is_overdue(received(1)) && !charge.is_slow);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(!charge.is_overdue(received(1)) && charge.is_slow);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_that_fill_the_pool_and_then_trickle_delay_complete_ones_briefly() {
        for (length, burst, count) in [(90 * MIB, 50 * MIB, 6), (90 * MIB, MIB, 150), (8 * MIB, 3 * MIB, 200)]
        {
            let pool = pool_of(256 * MIB);
            let mut trickling =
                SendingClient { length, burst, bytes_per_second: 20_000 }.send_all(&pool, count);
            tokio::time::sleep(Duration::from_millis(1)).await;
            let assert_brief = async |lengths| {
                let delay = longest_delay(&pool, lengths).await;
                assert!(delay < Duration::from_millis(1_200), "{delay:?} for {lengths:?} beside {count}");
            };
            // Until the last of them has been read, they look like a flood, and only smaller requests overtake them.
            for _ in 0..3 {
                assert_brief(&ANY_LENGTH[..2]).await;
            }
            assert!(pool.used_bytes() > pool.max_bytes() / 2);
            assert_brief(&ANY_LENGTH).await;
            trickling.shutdown().await;
            assert_unused(&pool);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_requests_are_given_up_only_when_a_slow_one_waits() {
        let pool = pool_of(16 * MIB);
        let mut stalled =
            SendingClient { length: 8 * MIB, burst: 3 * MIB, bytes_per_second: 0 }.send_all(&pool, 1);
        stalled.spawn(
            SendingClient { length: 8 * MIB, burst: 5 * MIB, bytes_per_second: 0 }.send(pool.clone(), 2),
        );
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert!(stalled.try_join_next().is_none());
        let mut links = SendingClient { length: MIB, burst: 0, bytes_per_second: 100_000 }.send_all(&pool, 3);
        while let Some(took) = links.join_next().await {
            assert!(took.unwrap().unwrap() < Duration::from_secs(13));
        }
        assert_eq!(stalled.try_join_next().unwrap().unwrap(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_request_is_not_given_up_because_complete_ones_fill_the_pool() {
        let pool = pool_of(16 * MIB);
        let _complete = pool.acquire(None, 12 * MIB - 1024).await;
        let mut slow = partial(&pool, 8 * MIB, 1).unwrap();
        assert!(!slow.is_overdue(received(1)));
        let mut waiting = Box::pin(pool.acquire(None, MIB));
        assert!((&mut waiting).now_or_never().is_none());
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(pool.longest_wait(), Duration::from_secs(60));
        assert!(!slow.is_overdue(received(1)));
        assert!(waiting.now_or_never().is_some(), "the slow one has moved to its own reserve");
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_connections_or_of_calls_hardly_delays_a_quiet_connection() {
        const HOLD: Duration = Duration::from_millis(100);
        for connections in [1, 1_000] {
            let pool = pool_of(16 * MIB);
            let mut flood = JoinSet::new();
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
        let pool = pool_of(MIB);
        let first = pool.acquire(None, 10 * MIB).await;
        assert!(pool.acquire(None, 10 * MIB).now_or_never().is_none());
        assert!(pool.acquire(None, MIB / 2).now_or_never().is_some());
        drop(first);
        assert!(pool.acquire(None, 10 * MIB).now_or_never().is_some());
    }
}
