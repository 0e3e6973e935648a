//! Backpressure on producers: limits the bytes that are admitted and not yet acknowledged to what the broker acknowledges in
//! a quarter of a second. The queues behind it then stay that short, whichever disk or link is the bottleneck.
//!
//! A connection whose request waits here is not read. Waiting requests are admitted by fair queueing.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::locking::MutexExt;

use crate::fair_queue::FairQueue;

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
    waiting: FairQueue,
}

#[derive(Default)]
struct Window {
    origin: Option<Instant>,
    /// The number of the current period.
    current: u64,
    /// Indexed by their numbers, modulo their count.
    periods: [PeriodBytes; PERIODS],
}

#[derive(Clone, Copy, Default)]
struct PeriodBytes {
    /// Of the bytes that were admitted in this period.
    unacknowledged: usize,
    acknowledged: usize,
}

impl Window {
    fn advance(&mut self, now: Instant) {
        let number = ((now - *self.origin.get_or_insert(now)).as_millis() / PERIOD.as_millis()) as u64;
        for begun in (self.current + 1..=number).take(PERIODS) {
            *self.period(begun) = PeriodBytes::default();
        }
        self.current = self.current.max(number);
    }

    fn period(&mut self, number: u64) -> &mut PeriodBytes {
        &mut self.periods[number as usize % PERIODS]
    }

    fn unacknowledged(&self) -> usize {
        self.periods.iter().map(|period| period.unacknowledged).sum()
    }

    fn size(&self) -> usize {
        WINDOW_BYTES_MIN.max(self.periods.iter().map(|period| period.acknowledged).sum::<usize>() / PERIODS)
    }

    /// Returns the current period, or `None` if the window is full.
    fn try_add(&mut self, bytes: usize, now: Instant) -> Option<u64> {
        self.advance(now);
        (self.unacknowledged() < self.size()).then(|| {
            self.period(self.current).unacknowledged += bytes;
            self.current
        })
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
        drop(window);
        self.shared.waiting.wake_first();
    }
}

pub struct WindowUsage {
    pub size_bytes: usize,
    pub used_bytes: usize,
    pub longest_wait: Duration,
}

impl ProduceWindow {
    /// Waits until a client's records may be appended.
    pub async fn admit(&self, connection: Option<u64>, bytes: usize) -> Admitted {
        let bytes = bytes + REQUEST_BYTES;
        let fits = |held: usize| Some(held + bytes).filter(|sum| *sum <= EXPRESS_BYTES);
        let is_express = bytes <= SMALL_BYTES
            && self.0.express_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_ok();
        let try_add = || self.0.window.locked().try_add(bytes, Instant::now());
        let period =
            if is_express { None } else { Some(self.0.waiting.wait(connection, bytes, try_add).await) };
        Admitted { shared: self.0.clone(), bytes, period }
    }

    pub fn usage(&self) -> WindowUsage {
        let longest_wait = self.0.waiting.longest_wait();
        let mut window = self.0.window.locked();
        window.advance(Instant::now());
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
            assert!(self.queue.send((self.window.admit(Some(connection), bytes).await, done)).is_ok());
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
        let stalled = window.admit(Some(1), 100 * MB).await;
        assert!(window.admit(Some(2), 100).now_or_never().is_some());
        assert!(window.admit(Some(2), MB).now_or_never().is_none());
        let began = Instant::now();
        drop(window.admit(Some(2), MB).await);
        assert!(began.elapsed() <= PERIOD * (PERIODS as u32 + 1));
        drop(stalled);
        assert_eq!(window.usage().used_bytes, 0);
    }
}
