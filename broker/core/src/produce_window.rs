//! Backpressure on producers: limits the bytes that are admitted and not yet acknowledged to what the broker acknowledges in
//! a quarter of a second. The queues behind it then stay that short, whichever disk or link is the bottleneck.
//!
//! A connection whose request waits here is not read. Waiting requests are admitted by fair queueing.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::locking::MutexExt;

use crate::fair_queue::FairQueue;

/// How long admitted bytes should wait.
const PERIOD: Duration = Duration::from_millis(250);

/// The throughput is measured over this many periods, and admitted bytes count for at least as many.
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
    waiting: FairQueue,
}

#[derive(Default)]
struct Window {
    origin: Option<Instant>,
    /// The number of the current period.
    current: u64,
    /// The bytes of the last periods, indexed by their numbers modulo their count.
    acknowledged: [usize; PERIODS],
    /// By the period of their admission.
    unacknowledged: BTreeMap<u64, usize>,
}

fn periods(time: Duration) -> u64 {
    time.div_duration_f64(PERIOD) as u64
}

impl Window {
    fn advance(&mut self, now: Instant) {
        let number = periods(now - *self.origin.get_or_insert(now));
        for begun in (self.current + 1..=number).take(PERIODS) {
            self.acknowledged[begun as usize % PERIODS] = 0;
        }
        self.current = self.current.max(number);
    }

    fn used(&self) -> usize {
        self.unacknowledged.values().sum()
    }

    fn size(&self) -> usize {
        WINDOW_BYTES_MIN.max(self.acknowledged.iter().sum::<usize>() / PERIODS)
    }

    /// Returns the current period, or `None` if the window is full.
    fn try_add(&mut self, bytes: usize, now: Instant, stall_limit: impl Fn() -> Duration) -> Option<u64> {
        self.advance(now);
        if self.used() >= self.size() {
            let lifetime = periods(stall_limit()).max(PERIODS as u64);
            self.unacknowledged.retain(|period, _| self.current - period < lifetime);
        }
        (self.used() < self.size()).then(|| {
            *self.unacknowledged.entry(self.current).or_default() += bytes;
            self.current
        })
    }

    fn acknowledge(&mut self, period: u64, bytes: usize, now: Instant) {
        self.advance(now);
        if let Entry::Occupied(mut rest) = self.unacknowledged.entry(period) {
            *rest.get_mut() -= bytes;
            if *rest.get() == 0 {
                rest.remove();
            }
        }
        self.acknowledged[self.current as usize % PERIODS] += bytes;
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
        self.shared.window.locked().acknowledge(period, self.bytes, Instant::now());
        self.shared.waiting.wake_first();
    }
}

pub struct WindowUsage {
    pub size_bytes: usize,
    pub used_bytes: usize,
    pub longest_wait: Duration,
}

impl ProduceWindow {
    /// Waits until a client's records may be appended. Bytes that have waited for longer than `stall_limit` no longer count, so
    /// that a stalled partition does not hold up the others.
    pub(crate) async fn admit(
        &self,
        connection: Option<u64>,
        bytes: usize,
        stall_limit: impl Fn() -> Duration,
    ) -> Admitted {
        let bytes = bytes + REQUEST_BYTES;
        let fits = |held: usize| Some(held + bytes).filter(|sum| *sum <= EXPRESS_BYTES);
        let is_express = bytes <= SMALL_BYTES
            && self.0.express_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_ok();
        let try_add = || self.0.window.locked().try_add(bytes, Instant::now(), &stall_limit);
        let period =
            if is_express { None } else { Some(self.0.waiting.wait(connection, bytes, try_add).await) };
        Admitted { shared: self.0.clone(), bytes, period }
    }

    pub fn usage(&self) -> WindowUsage {
        let longest_wait = self.0.waiting.longest_wait();
        let mut window = self.0.window.locked();
        window.advance(Instant::now());
        WindowUsage { size_bytes: window.size(), used_bytes: window.used(), longest_wait }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::{mpsc, oneshot};
    use tokio::time::sleep;
    use vltava_model::FAR_SLOWER;

    use super::*;

    const MB: usize = 1_000_000;

    const FAST: usize = 100 * MB;

    /// Acknowledges writes in order.
    #[derive(Clone)]
    struct Disk {
        bytes_per_second: usize,
        window: Arc<ProduceWindow>,
        queue: mpsc::UnboundedSender<(Admitted, oneshot::Sender<()>)>,
    }

    impl Disk {
        fn start(bytes_per_second: usize) -> Self {
            let (queue, mut requests) = mpsc::unbounded_channel::<(Admitted, oneshot::Sender<()>)>();
            tokio::spawn(async move {
                while let Some((admitted, done)) = requests.recv().await {
                    sleep(Duration::from_millis((1000 * admitted.bytes / bytes_per_second) as u64)).await;
                    drop(admitted);
                    let _ = done.send(());
                }
            });
            Self { bytes_per_second, window: Arc::default(), queue }
        }

        async fn write(&self, connection: u64, bytes: usize) -> oneshot::Receiver<()> {
            let (done, acknowledged) = oneshot::channel();
            // A commit has up to 4 MB.
            let stall_limit =
                || FAR_SLOWER * Duration::from_secs(4) * MB as u32 / self.bytes_per_second as u32;
            let admitted = self.window.admit(Some(connection), bytes, stall_limit).await;
            assert!(self.queue.send((admitted, done)).is_ok());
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
        let disk = Disk::start(FAST);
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
    async fn the_queue_of_a_disk_that_needs_seconds_for_the_smallest_window_does_not_grow() {
        let disk = Disk::start(4 * MB);
        let _floods: Vec<_> = (1..=8).map(|connection| disk.flood(connection, MB, 1)).collect();
        sleep(Duration::from_secs(60)).await;
        let began = Instant::now();
        disk.write(0, 100).await.await.unwrap();
        assert!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn connections_get_equal_shares_whatever_their_requests_and_calls() {
        let disk = Disk::start(FAST);
        let floods = [disk.flood(1, MB, 1), disk.flood(2, MB / 5, 1), disk.flood(3, MB, 50)];
        sleep(Duration::from_secs(30)).await;
        let shares = floods.map(|it| it.load(Ordering::Relaxed) / MB);
        assert!(shares.iter().all(|share| (800..1_200).contains(share)), "{shares:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_bytes_hold_up_large_requests_for_a_second_and_small_ones_not_at_all() {
        let window = ProduceWindow::default();
        let admit = |connection, bytes| window.admit(Some(connection), bytes, Duration::default);
        let stalled = admit(1, 100 * MB).await;
        assert!(admit(2, 100).now_or_never().is_some());
        assert!(admit(2, MB).now_or_never().is_none());
        let began = Instant::now();
        drop(admit(2, MB).await);
        assert!(began.elapsed() <= PERIOD * (PERIODS as u32 + 1));
        drop(stalled);
        assert_eq!(window.usage().used_bytes, 0);
    }
}
