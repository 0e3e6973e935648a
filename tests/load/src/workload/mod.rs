//! Workloads: clients that run until their [`Run`](crate::Run) is stopped and record every outcome.
//!
//! A client's name selects its random numbers, and all waiting is on tokio's timers, so that a simulation
//! can replay it. Changing what a client draws, or in which order, changes the meaning of every kept seed.

pub mod client_metrics;
pub mod combined;
pub mod grpc;
pub mod kafka;
pub mod mirror;
pub mod pubsub;
pub mod queues;
pub mod quotas;
pub mod schedules;

use std::time::{Duration, SystemTime};

use rand::RngExt;
use rand::rngs::StdRng;

/// The pace of a producer that writes in bursts.
#[derive(Clone, Copy, Debug)]
pub struct BurstOptions {
    /// The longest pause between two bursts.
    pub pause_max: Duration,
    /// The most records in a burst.
    pub records_max: usize,
    /// How long a record may take before its outcome is unknown.
    pub delivery_timeout: Duration,
}

/// The clients' wall clock, which no fault changes.
fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("the clock is after 1970").as_millis() as i64
}

/// Sleeps between a millisecond and `max`.
pub(crate) async fn pause(random: &mut StdRng, max: Duration) {
    tokio::time::sleep(Duration::from_millis(random.random_range(1..=max.as_millis().max(1) as u64))).await;
}
