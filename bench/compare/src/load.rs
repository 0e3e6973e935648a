//! The limits of a load, and what it costs the brokers.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::Fallible;
use crate::systems::Cluster;

/// A load ends at whichever limit it reaches first.
#[derive(Clone, Copy, Debug)]
pub struct Span {
    pub time: Duration,
    /// Keeps the load from measuring the disk's writeback.
    pub bytes: u64,
}

impl fmt::Display for Span {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} s or {} GB", self.time.as_secs(), self.bytes / 1_000_000_000)
    }
}

/// How rows are measured, the same for both systems.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// How long each cluster gets small requests before its first row.
    pub warm_up: Duration,
    /// The limits of each repetition, and of the uncounted one before them.
    pub measured: Span,
    pub repetitions: u32,
}

impl fmt::Display for Plan {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { warm_up, measured, repetitions } = self;
        write!(
            out,
            "each cluster is warmed up for {} s; then {repetitions} + 1 loads a row, of {measured}",
            warm_up.as_secs()
        )
    }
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
            && self.requests.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }
}

/// Measures the time and the brokers' CPU use since it was started.
pub struct Meter<'a> {
    cluster: &'a Cluster<'a>,
    began: Instant,
    cpu_seconds: f64,
}

/// The elapsed time and CPU time of a load.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    pub seconds: f64,
    /// Summed over all brokers.
    pub cpu_seconds: f64,
}

impl<'a> Meter<'a> {
    pub fn start(cluster: &'a Cluster<'a>) -> Fallible<Self> {
        Ok(Self { cluster, began: Instant::now(), cpu_seconds: cluster.cpu_seconds()? })
    }

    pub fn stop(self) -> Fallible<Cost> {
        let seconds = self.began.elapsed().as_secs_f64();
        Ok(Cost { seconds, cpu_seconds: self.cluster.cpu_seconds()? - self.cpu_seconds })
    }
}

impl Cost {
    /// CPU seconds per gigabyte, and megabytes per second.
    pub fn of_bytes(self, bytes: u64) -> Vec<f64> {
        vec![self.cpu_seconds / (bytes as f64 / 1e9), bytes as f64 / 1e6 / self.seconds]
    }
}
