//! The limits of a load, and what it costs the brokers.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::Fallible;
use crate::counters::{Counters, Counts};
use crate::systems::Cluster;

/// A load ends at whichever limit it reaches first.
#[derive(Clone, Copy, Debug)]
pub struct Span {
    pub time: Duration,
    /// Keeps the load from measuring the disk's writeback.
    pub bytes: u64,
}

impl Span {
    /// The byte limit of a real measurement, as opposed to a smoke test.
    pub const FULL_BYTES: u64 = 2_000_000_000;

    /// Reduces a number of partitions for a smoke test.
    pub const fn scale(self, full: usize) -> usize {
        (full as u64 * self.bytes / Self::FULL_BYTES) as usize
    }
}

impl fmt::Display for Span {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} s or {} GB", self.time.as_secs(), self.bytes as f64 / 1e9)
    }
}

/// How rows are measured, the same for both systems.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The time after which no further warm-up load starts, for each cluster and again for each row.
    pub warm_up: Duration,
    /// The limits of each repetition, and of the uncounted ones before them.
    pub measured: Span,
    pub repetitions: u32,
}

/// The requests that all threads of a load may still send.
pub struct RequestBudget {
    requests: AtomicU64,
    until: Instant,
}

impl RequestBudget {
    pub fn new(span: Span, bytes_per_request: usize) -> Self {
        Self {
            requests: AtomicU64::new(span.bytes / bytes_per_request as u64),
            until: Instant::now() + span.time,
        }
    }

    /// Takes one request from the budget; false if it is used up or the time is over.
    pub fn take(&self) -> bool {
        let take = |left: u64| left.checked_sub(1);
        Instant::now() < self.until
            && self.requests.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }
}

/// CPU time in seconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct CpuTime {
    pub total: f64,
    /// The part that JIT compilers used.
    pub jit: f64,
}

impl CpuTime {
    pub fn since(self, earlier: Self) -> Self {
        Self { total: self.total - earlier.total, jit: self.jit - earlier.jit }
    }
}

/// Measures the time and the brokers' CPU use since it was started.
pub struct Meter<'a> {
    cluster: &'a Cluster<'a>,
    began: Instant,
    cpu: CpuTime,
    counters: Option<Counters>,
}

/// The elapsed time and CPU time of a load.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    pub seconds: f64,
    /// Summed over all brokers.
    pub cpu_seconds: f64,
    pub counts: Option<Counts>,
}

impl<'a> Meter<'a> {
    pub fn start(cluster: &'a Cluster<'a>) -> Fallible<Self> {
        let counters = cluster.site().has_counters.then(|| Counters::start(&cluster.pids())).transpose()?;
        Ok(Self { cluster, counters, cpu: cluster.cpu_time()?, began: Instant::now() })
    }

    pub fn stop(self) -> Fallible<Cost> {
        let seconds = self.began.elapsed().as_secs_f64();
        let used = self.cluster.cpu_time()?.since(self.cpu);
        let mut metered = self.cluster.metered();
        let sum = metered.get_or_insert_default();
        sum.total += used.total;
        sum.jit += used.jit;
        Ok(Cost { seconds, cpu_seconds: used.total, counts: self.counters.map(Counters::stop).transpose()? })
    }
}

impl Cost {
    /// Prints the kernel events for each of `amount` units of work, if they were counted.
    pub fn print_counts(self, unit: &str, amount: f64) {
        if let Some(Counts { system_calls, context_switches, page_faults }) = self.counts {
            println!(
                "  per {unit}: {:.2} system calls, {:.2} context switches, {:.2} page faults",
                system_calls / amount,
                context_switches / amount,
                page_faults / amount
            );
        }
    }

    /// The CPU use of all brokers.
    pub fn percent_of_core(self) -> f64 {
        100.0 * self.cpu_seconds / self.seconds
    }

    /// CPU seconds per gigabyte, and megabytes per second.
    pub fn of_bytes(self, bytes: u64) -> Vec<f64> {
        vec![self.cpu_seconds / (bytes as f64 / 1e9), bytes as f64 / 1e6 / self.seconds]
    }
}
