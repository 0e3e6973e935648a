//! Detects workers of the async runtime that a long task blocks.
//!
//! Reads the runtime's own counters on a separate thread, so that it does not delay the runtime. Knows
//! nothing of tasks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, RuntimeMetrics};

use crate::metrics::{MetricValue, Metrics, Sample};

/// The interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// The interval between checks while all workers sleep, so that an idle node stays idle.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A worker that runs one task for longer than this is stalled: all other tasks of this worker wait.
const STALL_THRESHOLD: Duration = Duration::from_millis(50);

/// The shortest time between two warnings. On an overloaded machine, every stall would otherwise add a line.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
struct StallCounters {
    stalls: AtomicU64,
    longest_nanos: AtomicU64,
}

/// Watches a runtime until it is dropped.
pub struct Watchdog {
    stop: Arc<AtomicBool>,
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl Watchdog {
    /// Watches the runtime and adds its findings to `metrics`.
    ///
    /// # Errors
    /// If the thread can't be started.
    pub fn start(runtime: &Handle, metrics: &Metrics) -> std::io::Result<Self> {
        let (stop, counters) = (Arc::new(AtomicBool::new(false)), Arc::new(StallCounters::default()));
        let reported = counters.clone();
        metrics.source(move || reported.samples());
        let (workers, stopped) = (runtime.metrics(), stop.clone());
        std::thread::Builder::new().name("watchdog".to_owned()).spawn(move || {
            let mut states = vec![Worker::default(); workers.num_workers()];
            let mut before = Instant::now();
            let mut interval = CHECK_INTERVAL;
            let mut warnings = StallWarnings::default();
            while !stopped.load(Ordering::Relaxed) {
                std::thread::sleep(interval);
                // If this thread got no processor time, the workers got none, either, and are not to blame.
                let is_late = before.elapsed() > interval + CHECK_INTERVAL;
                before = Instant::now();
                for (index, state) in states.iter_mut().enumerate() {
                    if let Some(stalled_for) = state.check(progress_mark(&workers, index), before, is_late, &counters)
                        && let Some(stalls) = warnings.admit(before)
                    {
                        tracing::warn!(
                            stalls,
                            "a task has blocked a runtime worker for {stalled_for:?}, which delays requests: check \
                             for CPU starvation or swapping, and otherwise report a bug"
                        );
                    }
                }
                interval =
                    if states.iter().all(Worker::is_parked) { IDLE_CHECK_INTERVAL } else { CHECK_INTERVAL };
            }
        })?;
        Ok(Self { stop })
    }
}

/// Values that change whenever a worker gets to its next task: how often it has slept, and its busy time.
fn progress_mark(workers: &RuntimeMetrics, index: usize) -> (u64, Duration) {
    (workers.worker_park_unpark_count(index), workers.worker_total_busy_duration(index))
}

/// A worker when it last made progress.
#[derive(Clone, Default)]
struct Worker {
    mark: (u64, Duration),
    since: Option<Instant>,
    /// Whether the current stall was counted.
    is_counted: bool,
}

impl Worker {
    /// Whether the worker was asleep at the last check: then the count is odd.
    fn is_parked(&self) -> bool {
        self.mark.0 % 2 == 1
    }

    /// Returns how long the worker has been stalled, once for each stall.
    fn check(
        &mut self,
        mark: (u64, Duration),
        at: Instant,
        is_late: bool,
        counters: &StallCounters,
    ) -> Option<Duration> {
        let is_unchanged = mark == self.mark && self.since.is_some();
        if !is_unchanged || is_late || self.is_parked() {
            *self = Self { mark, since: Some(at), is_counted: false };
            return None;
        }
        let stalled_for = self.since.map(|since| at - since).filter(|it| *it >= STALL_THRESHOLD)?;
        let nanos = u64::try_from(stalled_for.as_nanos()).unwrap_or(u64::MAX);
        counters.longest_nanos.fetch_max(nanos, Ordering::Relaxed);
        if std::mem::replace(&mut self.is_counted, true) {
            return None;
        }
        counters.stalls.fetch_add(1, Ordering::Relaxed);
        Some(stalled_for)
    }
}

#[derive(Default)]
struct StallWarnings {
    warned_at: Option<Instant>,
    unreported: u64,
}

impl StallWarnings {
    /// Counts a stall. If a warning is due, returns the number of stalls since the previous one.
    fn admit(&mut self, at: Instant) -> Option<u64> {
        self.unreported += 1;
        if self.warned_at.is_some_and(|warned_at| at - warned_at < WARNING_INTERVAL) {
            return None;
        }
        self.warned_at = Some(at);
        Some(std::mem::take(&mut self.unreported))
    }
}

impl StallCounters {
    fn samples(&self) -> Vec<Sample> {
        let longest = Duration::from_nanos(self.longest_nanos.load(Ordering::Relaxed));
        vec![
            Sample {
                name: "vltava_runtime_stalls_total",
                help: "Times that one task blocked a network thread for more than 50 ms.",
                value: MetricValue::Counter(self.stalls.load(Ordering::Relaxed) as f64),
            },
            Sample {
                name: "vltava_runtime_longest_stall_seconds",
                help: "Longest network thread stall since startup, in seconds.",
                value: MetricValue::Gauge(longest.as_secs_f64()),
            },
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stalls(metrics: &Metrics) -> f64 {
        let page = metrics.render();
        let line = page.lines().find_map(|line| line.strip_prefix("vltava_runtime_stalls_total "));
        line.unwrap().parse().unwrap()
    }

    #[test]
    fn one_warning_a_minute_counts_all_stalls() {
        let start = Instant::now();
        let mut warnings = StallWarnings::default();
        let admitted = [0, 1, 59, 60].map(|seconds| warnings.admit(start + Duration::from_secs(seconds)));
        assert_eq!(admitted, [Some(1), None, None, Some(3)]);
    }

    #[test]
    fn a_blocked_worker_is_detected_and_an_idle_one_is_not() {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let metrics = Metrics::new();
        let _watchdog = Watchdog::start(runtime.handle(), &metrics).unwrap();
        let waits = async { tokio::time::sleep(Duration::from_millis(300)).await };
        runtime.block_on(runtime.spawn(waits)).unwrap();
        assert_eq!(stalls(&metrics), 0.0);
        let deadline = Instant::now() + Duration::from_secs(20);
        // A stall is missed if the watchdog gets no processor time during it, so it is repeated.
        while stalls(&metrics) == 0.0 {
            assert!(Instant::now() < deadline, "no stall was seen");
            runtime
                .block_on(runtime.spawn(async { std::thread::sleep(Duration::from_millis(200)) }))
                .unwrap();
        }
    }
}
