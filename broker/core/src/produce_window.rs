//! Backpressure on producers: limits the bytes that are admitted and not yet acknowledged to what the broker acknowledges in
//! a quarter of a second. The queues behind it then stay that short, whichever disk or link is the bottleneck.
//!
//! A connection whose request waits here is not read. Waiting requests are admitted by fair queueing, so each
//! connection gets the same share of bytes, and one that sends little goes first.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use vltava_model::locking::MutexExt;

/// How long admitted bytes should wait.
const PERIOD: Duration = Duration::from_millis(250);

/// Bytes count for this many periods at most. Those of a stalled partition then no longer hold up the others.
const PERIODS: usize = 4;

/// Enough to keep a disk busy whose fsyncs alone take longer than a period.
const WINDOW_BYTES_MIN: usize = 8 << 20;

/// What a request costs besides its records.
const REQUEST_BYTES: usize = 1 << 10;

/// Small requests need neither a lock nor a turn while they hold no more than [`EXPRESS_BYTES`] together.
const SMALL_BYTES: usize = 64 << 10;
const EXPRESS_BYTES: usize = 1 << 20;

#[derive(Default)]
pub struct ProduceWindow(Arc<Shared>);

#[derive(Default)]
struct Shared {
    express_bytes: AtomicUsize,
    window: Mutex<Window>,
}

#[derive(Default)]
struct Window {
    origin: Option<Instant>,
    /// The number of the current period.
    current: u64,
    /// Indexed by their numbers, modulo their count.
    periods: [Period; PERIODS],
    waiting: BTreeMap<Ticket, Waiter>,
    /// The last tag of each connection that has a waiter.
    last_tags: BTreeMap<u64, u64>,
    /// The bytes that each waiting connection would have had if all were served at once.
    virtual_time: u64,
    tickets: u64,
}

#[derive(Clone, Copy, Default)]
struct Period {
    /// Of the bytes that were admitted in this period.
    unacknowledged: usize,
    acknowledged: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Ticket {
    /// How many bytes every busy connection would have had when this request is through.
    tag: u64,
    number: u64,
}

struct Waiter {
    since: Instant,
    wake: Arc<Notify>,
}

impl Window {
    fn advance(&mut self, now: Instant) {
        let number = ((now - *self.origin.get_or_insert(now)).as_millis() / PERIOD.as_millis()) as u64;
        for begun in (self.current + 1..=number).take(PERIODS) {
            *self.period(begun) = Period::default();
        }
        self.current = self.current.max(number);
    }

    fn period(&mut self, number: u64) -> &mut Period {
        &mut self.periods[number as usize % PERIODS]
    }

    fn unacknowledged(&self) -> usize {
        self.periods.iter().map(|period| period.unacknowledged).sum()
    }

    fn size(&self) -> usize {
        WINDOW_BYTES_MIN.max(self.periods.iter().map(|period| period.acknowledged).sum::<usize>() / PERIODS)
    }

    fn has_room(&self) -> bool {
        self.unacknowledged() < self.size()
    }

    /// Returns the current period.
    fn add(&mut self, bytes: usize) -> u64 {
        self.period(self.current).unacknowledged += bytes;
        self.current
    }

    fn enqueue(&mut self, connection: u64, bytes: usize, waiter: Waiter) -> Ticket {
        let tag = self.last_tags.entry(connection).or_default();
        *tag = self.virtual_time.max(*tag) + bytes as u64;
        self.tickets += 1;
        let ticket = Ticket { tag: *tag, number: self.tickets };
        self.waiting.insert(ticket, waiter);
        ticket
    }

    fn wake_first(&self) {
        if let Some(first) = self.waiting.values().next().filter(|_| self.has_room()) {
            first.wake.notify_one();
        }
    }
}

/// A place in the queue, given up on drop.
struct Place<'a> {
    window: &'a Mutex<Window>,
    connection: u64,
    ticket: Ticket,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut window = self.window.locked();
        window.waiting.remove(&self.ticket);
        // An earlier ticket of the connection may remain, but then costs its successors nothing.
        if window.last_tags.get(&self.connection) == Some(&self.ticket.tag) {
            window.last_tags.remove(&self.connection);
        }
        window.wake_first();
    }
}

/// Admitted bytes. Drop it when the request has its response.
pub struct Admitted {
    shared: Arc<Shared>,
    bytes: usize,
    /// `None` for the express lane.
    period: Option<u64>,
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let Some(period) = self.period else {
            self.shared.express_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
            return;
        };
        let mut window = self.shared.window.locked();
        window.advance(Instant::now());
        let current = window.current;
        if current - period < PERIODS as u64 {
            window.period(period).unacknowledged -= self.bytes;
        }
        window.period(current).acknowledged += self.bytes;
        window.wake_first();
    }
}

pub struct WindowUsage {
    pub size_bytes: usize,
    pub used_bytes: usize,
    pub longest_wait: Duration,
}

impl ProduceWindow {
    /// Waits until a client's records may be appended.
    pub async fn admit(&self, connection: u64, bytes: usize) -> Admitted {
        let bytes = bytes + REQUEST_BYTES;
        let fits = |held: usize| Some(held + bytes).filter(|sum| *sum <= EXPRESS_BYTES);
        let is_express = bytes <= SMALL_BYTES
            && self.0.express_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_ok();
        let period = if is_express { None } else { Some(self.wait_for_room(connection, bytes).await) };
        Admitted { shared: self.0.clone(), bytes, period }
    }

    async fn wait_for_room(&self, connection: u64, bytes: usize) -> u64 {
        let since = Instant::now();
        let (place, wake) = {
            let mut window = self.0.window.locked();
            window.advance(since);
            if window.waiting.is_empty() && window.has_room() {
                return window.add(bytes);
            }
            let wake = Arc::new(Notify::new());
            let ticket = window.enqueue(connection, bytes, Waiter { since, wake: wake.clone() });
            (Place { window: &self.0.window, connection, ticket }, wake)
        };
        loop {
            {
                let mut window = self.0.window.locked();
                window.advance(Instant::now());
                if window.waiting.keys().next() == Some(&place.ticket) && window.has_room() {
                    window.virtual_time += bytes.div_ceil(window.last_tags.len().max(1)) as u64;
                    return window.add(bytes);
                }
            }
            // The end of a period can make room too.
            let _ = timeout(PERIOD, wake.notified()).await;
        }
    }

    pub fn usage(&self) -> WindowUsage {
        let mut window = self.0.window.locked();
        window.advance(Instant::now());
        let longest_wait =
            window.waiting.values().map(|waiter| waiter.since.elapsed()).max().unwrap_or_default();
        WindowUsage { size_bytes: window.size(), used_bytes: window.unacknowledged(), longest_wait }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::{mpsc, oneshot};
    use tokio::time::sleep;

    use super::*;

    const MB: usize = 1_000_000;

    /// Acknowledges 100 MB per second, in order.
    #[derive(Clone)]
    struct Disk {
        window: Arc<ProduceWindow>,
        queue: mpsc::UnboundedSender<(Admitted, oneshot::Sender<()>)>,
    }

    impl Disk {
        fn start() -> Self {
            let (queue, mut requests) = mpsc::unbounded_channel::<(Admitted, oneshot::Sender<()>)>();
            tokio::spawn(async move {
                while let Some((admitted, done)) = requests.recv().await {
                    sleep(Duration::from_millis((admitted.bytes / 100_000) as u64)).await;
                    drop(admitted);
                    let _ = done.send(());
                }
            });
            Self { window: Arc::default(), queue }
        }

        async fn write(&self, connection: u64, bytes: usize) -> oneshot::Receiver<()> {
            let (done, acknowledged) = oneshot::channel();
            assert!(self.queue.send((self.window.admit(connection, bytes).await, done)).is_ok());
            acknowledged
        }

        /// Returns the counter of the admitted bytes.
        fn flood(&self, connection: u64, bytes: usize, callers: usize) -> Arc<AtomicUsize> {
            let admitted = Arc::new(AtomicUsize::new(0));
            for _ in 0..callers {
                let (disk, admitted) = (self.clone(), admitted.clone());
                tokio::spawn(async move {
                    loop {
                        drop(disk.write(connection, bytes).await);
                        admitted.fetch_add(bytes, Ordering::Relaxed);
                    }
                });
            }
            admitted
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_keeps_the_disk_busy_and_a_quiet_producer_fast() {
        let disk = Disk::start();
        let floods: Vec<_> = (1..=300).map(|connection| disk.flood(connection, MB, 1)).collect();
        sleep(Duration::from_secs(10)).await;
        let admitted: usize = floods.iter().map(|it| it.load(Ordering::Relaxed)).sum();
        assert!(admitted > 900 * MB, "{admitted}");
        assert!(disk.window.usage().longest_wait > Duration::from_secs(2));
        for bytes in [100, 100_000] {
            let began = Instant::now();
            disk.write(0, bytes).await.await.unwrap();
            assert!(began.elapsed() < 3 * PERIOD, "{bytes} bytes took {:?}", began.elapsed());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connections_get_equal_shares_whatever_their_requests_and_calls() {
        let disk = Disk::start();
        let floods = [disk.flood(1, MB, 1), disk.flood(2, MB / 5, 1), disk.flood(3, MB, 50)];
        sleep(Duration::from_secs(30)).await;
        let shares = floods.map(|it| it.load(Ordering::Relaxed) / MB);
        assert!(shares.iter().all(|share| (800..1_200).contains(share)), "{shares:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_bytes_hold_up_large_requests_for_a_second_and_small_ones_not_at_all() {
        let window = ProduceWindow::default();
        let stalled = window.admit(1, 100 * MB).await;
        assert!(window.admit(2, 100).now_or_never().is_some());
        assert!(window.admit(2, MB).now_or_never().is_none());
        let began = Instant::now();
        drop(window.admit(2, MB).await);
        assert!(began.elapsed() <= PERIOD * (PERIODS as u32 + 1));
        drop(stalled);
        assert_eq!(window.usage().used_bytes, 0);
        assert!(window.0.window.locked().last_tags.is_empty());
    }
}
