//! The memory for the unsent responses of gRPC calls.
//!
//! A connection may always hold one response. It gets further ones while it holds no more than remains free, so a
//! call waits only for other calls of its own connection. If one of those is not read, its memory moves to a pool for
//! stalled streams and the connection continues. A client that leaves one stream unread often leaves hundreds, so the
//! next ones get less time.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, Semaphore};
use vltava_model::locking::MutexExt;

use super::kib;

/// A response may have this size even if nothing is free.
const RESPONSE_BYTES_MIN: usize = 32 << 10;

/// The smallest share of a stream that has waited: one batch of the clients' default size.
const SHARE_BYTES_MIN: usize = 1 << 20;

/// How long an unread stream delays the others of its connection before it is set aside.
const SET_ASIDE_AFTER: Duration = Duration::from_secs(1);

/// The same before it is reset, if it cannot be set aside.
const RESET_AFTER: Duration = Duration::from_secs(3);

/// For how long one stream's stall also counts for the other stalled streams of its connection.
const STALL_LIFETIME: Duration = Duration::from_secs(3);

/// The connections that have open calls, by their numbers.
#[derive(Default)]
pub(super) struct ConnectionAccounts(Mutex<BTreeMap<u64, Weak<ConnectionAccount>>>);

pub(super) struct ConnectionAccount {
    responses: Arc<Semaphore>,
    stalled: Arc<Semaphore>,
    /// What its streams hold, except the stalled ones. It is locked after a stream's holding.
    active_kib: Mutex<usize>,
    waiters: AtomicUsize,
    /// Held by the waiter that is next.
    turn: tokio::sync::Mutex<()>,
    released: Notify,
    longest_stall: Mutex<Option<Stall>>,
}

#[derive(Clone, Copy)]
struct Stall {
    length: Duration,
    seen_at: Instant,
}

impl ConnectionAccount {
    pub fn new(responses: Arc<Semaphore>, stalled: Arc<Semaphore>) -> Self {
        Self {
            responses,
            stalled,
            active_kib: Mutex::new(0),
            waiters: AtomicUsize::new(0),
            turn: tokio::sync::Mutex::new(()),
            released: Notify::new(),
            longest_stall: Mutex::default(),
        }
    }

    fn has_waiters(&self) -> bool {
        self.waiters.load(Ordering::SeqCst) > 0
    }

    /// Returns the length of the longest recent stall.
    fn record_stall(&self, stall: Stall) -> Duration {
        let mut longest = self.longest_stall.locked();
        longest.take_if(|it| it.length <= stall.length || stall.seen_at - it.seen_at > STALL_LIFETIME);
        longest.get_or_insert(stall).length
    }
}

impl ConnectionAccounts {
    pub fn get_or_insert(
        &self,
        number: u64,
        new: impl FnOnce() -> Arc<ConnectionAccount>,
    ) -> Arc<ConnectionAccount> {
        let mut accounts = self.0.locked();
        if let Some(account) = accounts.get(&number).and_then(Weak::upgrade) {
            return account;
        }
        // Unused entries are removed only at certain sizes, so that the cost per call stays small.
        if accounts.len().is_power_of_two() && !accounts.contains_key(&number) {
            accounts.retain(|_, account| account.strong_count() > 0);
        }
        let account = new();
        accounts.insert(number, Arc::downgrade(&account));
        account
    }
}

/// Counts a stream as waiting until it is dropped.
struct Waiter<'a>(&'a ConnectionAccount);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, Ordering::SeqCst);
    }
}

/// One call's access to the memory for responses. Clones belong to the same call.
#[derive(Clone)]
pub struct StreamMemory(Arc<StreamAccount>);

struct StreamAccount {
    connection: Arc<ConnectionAccount>,
    holding: Mutex<Holding>,
    emptied: Notify,
}

#[derive(Default)]
struct Holding {
    kib: usize,
    /// The part that was taken from a pool. The rest was needed while the pool was empty.
    pooled_kib: usize,
    /// Whether that pool is the one for stalled streams. It lasts until the stream holds nothing.
    is_stalled: bool,
}

impl StreamMemory {
    pub(super) fn new(connection: Arc<ConnectionAccount>) -> Self {
        Self(Arc::new(StreamAccount { connection, holding: Mutex::default(), emptied: Notify::new() }))
    }

    /// Waits for memory for a response of up to `bytes`. The caller must not hold a permit of this stream meanwhile,
    /// and must not wait for records with the new one. It is cancel safe, but loses its turn.
    pub async fn acquire(&self, bytes: usize) -> ResponsePermit {
        if let Some(permit) = self.try_acquire(bytes) {
            return permit;
        }
        // A stream that is not read must not take a turn from those that are.
        loop {
            let emptied = self.0.emptied.notified();
            if self.0.holding.locked().kib == 0 {
                break;
            }
            emptied.await;
        }
        let connection = &*self.0.connection;
        connection.waiters.fetch_add(1, Ordering::SeqCst);
        let _waiter = Waiter(connection);
        let _turn = connection.turn.lock().await;
        loop {
            let released = connection.released.notified();
            // Any of the waiters may turn out not to be read, which delays the next ones. With smaller responses, more of
            // them are found out at once.
            let share = connection.responses.available_permits() * 1024
                / 2
                / connection.waiters.load(Ordering::SeqCst);
            if let Some(permit) = self.take(bytes.min(share.max(SHARE_BYTES_MIN))) {
                return permit;
            }
            released.await;
        }
    }

    /// Like [`Self::acquire`], but `None` instead of waiting.
    pub fn try_acquire(&self, bytes: usize) -> Option<ResponsePermit> {
        if self.0.connection.has_waiters() { None } else { self.take(bytes) }
    }

    fn take(&self, bytes: usize) -> Option<ResponsePermit> {
        let connection = &self.0.connection;
        let mut holding = self.0.holding.locked();
        let mut active_kib = connection.active_kib.locked();
        let free_kib = connection.responses.available_permits();
        if holding.is_stalled || (*active_kib > 0 && *active_kib + 2 * kib(bytes) > free_kib) {
            return None;
        }
        *active_kib += kib(bytes);
        holding.kib += kib(bytes);
        holding.pooled_kib += connection.responses.forget_permits(kib(bytes));
        let affordable = (free_kib / 2).saturating_mul(1024).max(RESPONSE_BYTES_MIN);
        Some(ResponsePermit { stream: self.clone(), kib: kib(bytes), bytes: bytes.min(affordable) })
    }

    /// Counts memory that is in use already. Further responses of the connection wait for it.
    pub fn charge(&self, bytes: usize) -> ResponsePermit {
        self.add(kib(bytes));
        ResponsePermit { stream: self.clone(), kib: kib(bytes), bytes }
    }

    /// Lets the connection's other streams continue while the client has not read this one for `stall`. Returns false if
    /// they are waiting and the pool for stalled streams is full, so that only the end of this stream can help them.
    pub fn set_aside(&self, stall: Duration, now: Instant) -> bool {
        let connection = &self.0.connection;
        let mut holding = self.0.holding.locked();
        if holding.is_stalled || holding.kib == 0 || !connection.has_waiters() {
            return true;
        }
        let stall = connection.record_stall(Stall { length: stall, seen_at: now });
        if stall < SET_ASIDE_AFTER {
            return true;
        }
        let Ok(permit) = connection.stalled.try_acquire_many(super::permits(holding.kib)) else {
            return stall < RESET_AFTER;
        };
        connection.responses.add_permits(holding.pooled_kib);
        holding.pooled_kib = permit.num_permits();
        permit.forget();
        holding.is_stalled = true;
        *connection.active_kib.locked() -= holding.kib;
        drop(holding);
        connection.released.notify_waiters();
        true
    }

    fn pool(&self, holding: &Holding) -> &Semaphore {
        if holding.is_stalled { &self.0.connection.stalled } else { &self.0.connection.responses }
    }

    fn add(&self, kib: usize) {
        let mut holding = self.0.holding.locked();
        let pooled_kib = self.pool(&holding).forget_permits(kib);
        holding.kib += kib;
        holding.pooled_kib += pooled_kib;
        if !holding.is_stalled {
            *self.0.connection.active_kib.locked() += kib;
        }
    }

    fn remove(&self, kib: usize) {
        let mut holding = self.0.holding.locked();
        holding.kib -= kib;
        let surplus = holding.pooled_kib.saturating_sub(holding.kib);
        holding.pooled_kib -= surplus;
        self.pool(&holding).add_permits(surplus);
        if !holding.is_stalled {
            *self.0.connection.active_kib.locked() -= kib;
        }
        let is_empty = holding.kib == 0;
        holding.is_stalled &= !is_empty;
        drop(holding);
        if is_empty {
            self.0.emptied.notify_waiters();
        }
        self.0.connection.released.notify_waiters();
    }
}

/// The memory of one response, released on drop.
pub struct ResponsePermit {
    stream: StreamMemory,
    kib: usize,
    bytes: usize,
}

impl ResponsePermit {
    /// How large the response should be. It is less than was asked for while memory is short.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn stream(&self) -> &StreamMemory {
        &self.stream
    }

    /// Sets the real size, which is larger if a single batch or record is.
    #[must_use]
    pub fn resized(mut self, bytes: usize) -> Self {
        let before = std::mem::replace(&mut self.kib, kib(bytes));
        self.bytes = bytes;
        match self.kib.cmp(&before) {
            std::cmp::Ordering::Greater => self.stream.add(self.kib - before),
            std::cmp::Ordering::Less => self.stream.remove(before - self.kib),
            std::cmp::Ordering::Equal => {}
        }
        self
    }
}

impl Drop for ResponsePermit {
    fn drop(&mut self) {
        self.stream.remove(self.kib);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::request_memory::ResponseMemory;

    const BATCH: usize = 1_000_000;
    const BUDGET: usize = 8 << 20;

    /// A stream with one unsent batch.
    struct Unsent {
        stream: StreamMemory,
        _permit: ResponsePermit,
    }

    fn unsent(memory: &ResponseMemory, connection: u64) -> Option<Unsent> {
        let stream = memory.stream(Some(connection));
        Some(Unsent { _permit: stream.try_acquire(BATCH)?, stream })
    }

    fn fill(memory: &ResponseMemory, connection: u64) -> Vec<Unsent> {
        (0..200).map_while(|_| unsent(memory, connection)).collect()
    }

    #[test]
    fn a_connection_leaves_half_of_the_memory_and_always_gets_one_batch() {
        let memory = ResponseMemory::new(BUDGET, BUDGET);
        let held: Vec<_> = (0..6).map(|connection| fill(&memory, connection)).collect();
        assert_eq!(held.iter().map(Vec::len).collect::<Vec<_>>(), [4, 2, 1, 1, 1, 1]);
        drop(held);
        assert_eq!(memory.used_bytes(), 0);
    }

    #[test]
    fn a_batch_counts_with_its_real_size() {
        let memory = ResponseMemory::new(BUDGET, BUDGET);
        let large = memory.stream(Some(1)).try_acquire(1).unwrap().resized(2 * BUDGET);
        assert!(unsent(&memory, 1).is_none());
        assert!(unsent(&memory, 2).is_some());
        let _small = large.resized(1);
        assert_eq!(memory.used_bytes(), 1024);
    }

    #[test]
    fn streams_wait_in_turn() {
        let memory = ResponseMemory::new(BUDGET, BUDGET);
        let mut held = fill(&memory, 1);
        let streams = [(); 2].map(|()| memory.stream(Some(1)));
        let mut first = Box::pin(streams[0].acquire(BATCH));
        let mut second = Box::pin(streams[1].acquire(BATCH));
        assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
        held.pop();
        assert!(unsent(&memory, 1).is_none(), "a newcomer does not overtake");
        assert!((&mut second).now_or_never().is_none());
        let permit = first.now_or_never().unwrap();
        assert!((&mut second).now_or_never().is_none());
        drop(permit);
        assert!(second.now_or_never().is_some());
    }

    #[test]
    fn waiters_for_large_responses_share_the_memory() {
        let memory = ResponseMemory::new(64 * BUDGET, 0);
        let first = memory.stream(Some(1)).try_acquire(64 * BUDGET).unwrap();
        let streams = [(); 100].map(|()| memory.stream(Some(1)));
        let mut waiting = streams.each_ref().map(|stream| Box::pin(stream.acquire(2 * BUDGET)));
        assert!(waiting.iter_mut().all(|it| it.now_or_never().is_none()));
        drop(first);
        let served = Vec::from_iter(waiting.into_iter().map_while(FutureExt::now_or_never));
        assert!(served.len() > 50, "{}", served.len());
    }

    #[test]
    fn a_stall_that_delays_others_shortens_the_next_ones_for_a_while() {
        let memory = ResponseMemory::new(BUDGET, 0);
        let unread = fill(&memory, 1);
        let (brief, now) = (Duration::from_millis(1), Instant::now());
        let is_kept = |at: usize, stall, now| unread[at].stream.set_aside(stall, now);
        assert!(is_kept(0, RESET_AFTER, now), "nobody is waiting yet");
        let stream = memory.stream(Some(1));
        let mut waiting = Box::pin(stream.acquire(BATCH));
        assert!((&mut waiting).now_or_never().is_none());
        assert!(is_kept(0, RESET_AFTER - brief, now) && is_kept(1, brief, now));
        assert!(!is_kept(0, RESET_AFTER, now) && !is_kept(1, brief, now + STALL_LIFETIME));
        assert!(is_kept(2, brief, now + STALL_LIFETIME + brief));
    }

    #[test]
    fn unread_streams_make_way_until_their_pool_is_full() {
        let memory = ResponseMemory::new(BUDGET, BUDGET);
        let mut active = fill(&memory, 1);
        let mut stalled = Vec::new();
        assert!(
            active[0].stream.set_aside(RESET_AFTER, Instant::now()) && unsent(&memory, 1).is_none(),
            "nobody is waiting yet"
        );
        loop {
            let stream = memory.stream(Some(1));
            let mut waiting = Box::pin(stream.acquire(BATCH));
            assert!((&mut waiting).now_or_never().is_none());
            let unread = active.remove(0);
            if !unread.stream.set_aside(RESET_AFTER, Instant::now()) {
                drop(unread);
                assert!(waiting.now_or_never().is_some());
                break;
            }
            active.push(Unsent { _permit: waiting.now_or_never().unwrap(), stream: stream.clone() });
            stalled.push(unread);
        }
        assert_eq!(stalled.len(), BUDGET / BATCH);
        drop(active);
        assert!(stalled[0].stream.try_acquire(1).is_none(), "it gets no more before it is read");
        drop(stalled);
        assert_eq!(memory.used_bytes(), 0);
    }
}
