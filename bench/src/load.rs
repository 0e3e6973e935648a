//! Load generators, and the timing of their acks.
//!
//! An open loop sends on a fixed schedule and times each record from when it was due, so that a stalled
//! server is charged for every record that it delayed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use tokio::runtime::Runtime;
use vltava_client::{Client, Producer, ProducerOptions, Record};

use crate::Fallible;

/// Bytes of a record's value in every load.
pub const RECORD_BYTES: usize = 1024;

/// Latencies are clipped to ten minutes, which is longer than any record is retried.
const LATENCY_MAX_NANOS: u64 = 600_000_000_000;

/// The duration of a load.
#[derive(Debug, Clone, Copy)]
pub struct Span {
    /// Records sent during the warm-up are not counted.
    pub warm_up: Duration,
    pub measured: Duration,
}

/// A histogram of latencies.
pub struct Latencies {
    nanos: Histogram<u64>,
}

impl Latencies {
    pub fn new() -> Fallible<Self> {
        // Fixed bounds: an auto-resizing histogram would clip in `saturating_record` instead of growing.
        Ok(Self { nanos: Histogram::new_with_bounds(1, LATENCY_MAX_NANOS, 3)? })
    }

    pub fn record(&mut self, time: Duration) {
        self.nanos.saturating_record(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }

    /// A quantile, in ms.
    pub fn ms(&self, quantile: f64) -> f64 {
        self.nanos.value_at_quantile(quantile) as f64 / 1e6
    }
}

/// Locks a mutex, ignoring poison.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn value() -> Bytes {
    (0..RECORD_BYTES).map(|n| (n * 31 % 251) as u8).collect::<Vec<u8>>().into()
}

/// Producer options without lingering, for measuring latency.
pub fn no_linger() -> ProducerOptions {
    ProducerOptions { linger: Duration::ZERO, ..ProducerOptions::default() }
}

/// Sends each record when the previous one is acknowledged. Returns the latencies and the number sent.
pub fn one_in_flight(
    runtime: &Runtime,
    servers: &str,
    topic: &str,
    span: Span,
) -> Fallible<(Latencies, u64)> {
    let servers = servers.to_owned();
    let topic = topic.to_owned();
    let task = async move {
        let producer = Producer::new(Client::connect(&servers)?, no_linger());
        let value = value();
        let mut latencies = Latencies::new()?;
        let mut sent = 0;
        let start = Instant::now();
        while start.elapsed() < span.warm_up + span.measured {
            let began = Instant::now();
            let record = Record::new(&topic).value(value.clone()).partition(0);
            producer.send(record).await?.await?;
            sent += 1;
            if began - start >= span.warm_up {
                latencies.record(began.elapsed());
            }
        }
        Fallible::Ok((latencies, sent))
    };
    // Run on a worker, next to the producer's own tasks, as an application would.
    runtime.block_on(runtime.spawn(task))?
}

pub struct OpenLoopResult {
    /// From when a record was due to its ack.
    pub latencies: Latencies,
    /// Includes the warm-up.
    pub sent: u64,
    /// The sender's own largest delay against its schedule.
    pub worst_lag: Duration,
}

/// The parameters of an open loop.
#[derive(Debug, Clone, Copy)]
pub struct OpenLoopOptions {
    /// Records per second.
    pub rate: u32,
    /// Records go round-robin to this many partitions.
    pub partitions: u32,
    /// Records come round-robin from this many producers.
    pub producers: u32,
    pub span: Span,
}

/// Sends on schedule; `value_for` makes each value from the time when the record is due.
pub fn open_loop(
    runtime: &Runtime,
    servers: &str,
    topic: &str,
    pace: OpenLoopOptions,
    value_for: impl Fn(Instant) -> Bytes,
) -> Fallible<OpenLoopResult> {
    open_loop_while(runtime, servers, topic, pace, |_| true, value_for)
}

/// Like [`open_loop`], but stops early when `should_continue` rejects the elapsed time.
pub fn open_loop_while(
    runtime: &Runtime,
    servers: &str,
    topic: &str,
    pace: OpenLoopOptions,
    should_continue: impl Fn(Duration) -> bool,
    value_for: impl Fn(Instant) -> Bytes,
) -> Fallible<OpenLoopResult> {
    let _entered = runtime.enter();
    let connect = |_| Ok(Producer::new(Client::connect(servers)?, no_linger()));
    let producers = (0..pace.producers).map(connect).collect::<Fallible<Vec<_>>>()?;
    let latencies = Arc::new(Mutex::new(Latencies::new()?));
    let failure = Arc::new(Mutex::new(None));
    let start = Instant::now() + Duration::from_millis(10);
    let count =
        u64::from(pace.rate) * u64::try_from((pace.span.warm_up + pace.span.measured).as_millis())? / 1000;
    let mut worst_lag = Duration::ZERO;
    let mut sent = 0;
    for n in 0..count {
        let due = start + Duration::from_nanos(n * 1_000_000_000 / u64::from(pace.rate));
        if !should_continue(due - start) {
            break;
        }
        sent = n + 1;
        // A thread's sleep is accurate to about 0.1 ms, a runtime's timer only to 1 ms.
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let is_measured = due - start >= pace.span.warm_up;
        if is_measured {
            worst_lag = worst_lag.max(due.elapsed());
        }
        let partition = u32::try_from(n % u64::from(pace.partitions))?;
        let record = Record::new(topic).value(value_for(due)).partition(partition);
        let latencies = latencies.clone();
        let failure = failure.clone();
        let on_ack = move |outcome: Result<_, vltava_client::ClientError>| match outcome {
            Ok(_) if is_measured => lock(&latencies).record(due.elapsed()),
            Ok(_) => {}
            Err(error) => *lock(&failure) = Some(error),
        };
        let producer = &producers[n as usize % producers.len()];
        runtime.block_on(producer.send_with(record, Box::new(on_ack)))?;
    }
    for producer in &producers {
        runtime.block_on(producer.flush());
    }
    if let Some(error) = lock(&failure).take() {
        return Err(error.into());
    }
    let latencies = std::mem::replace(&mut *lock(&latencies), Latencies::new()?);
    Ok(OpenLoopResult { latencies, sent, worst_lag })
}

pub struct FloodResult {
    /// Bytes of values acknowledged during the measured time.
    pub bytes: u64,
    pub time: Duration,
    /// The brokers' CPU seconds during the measured time.
    pub cpu_seconds: f64,
    /// Records acknowledged, including the warm-up.
    pub acked: u64,
}

/// Sends as fast as the producer accepts records, round-robin over the partitions.
pub fn flood(
    runtime: &Runtime,
    producer: &Producer,
    topic: &str,
    partitions: u32,
    span: Span,
    cpu_seconds: impl Fn() -> Fallible<f64>,
) -> Fallible<FloodResult> {
    let acked = Arc::new(AtomicU64::new(0));
    let failed = Arc::new(AtomicU64::new(0));
    let stop = Arc::new(AtomicBool::new(false));
    let sending = {
        let acked = acked.clone();
        let failed = failed.clone();
        let stop = stop.clone();
        let producer = producer.clone();
        let topic = topic.to_owned();
        let value = value();
        runtime.spawn(async move {
            for n in 0.. {
                if stop.load(Ordering::Relaxed) {
                    break;
                }
                let acked = acked.clone();
                let failed = failed.clone();
                let on_ack = move |outcome: Result<_, _>| {
                    let counter = if outcome.is_ok() { acked } else { failed };
                    counter.fetch_add(1, Ordering::Relaxed);
                };
                let record = Record::new(&topic).value(value.clone()).partition(n % partitions);
                producer.send_with(record, Box::new(on_ack)).await?;
            }
            producer.flush().await;
            Ok::<(), vltava_client::ClientError>(())
        })
    };
    std::thread::sleep(span.warm_up);
    let before = (Instant::now(), acked.load(Ordering::Relaxed), cpu_seconds()?);
    std::thread::sleep(span.measured);
    let after = (Instant::now(), acked.load(Ordering::Relaxed), cpu_seconds()?);
    stop.store(true, Ordering::Relaxed);
    runtime.block_on(sending)??;
    match failed.load(Ordering::Relaxed) {
        0 => Ok(FloodResult {
            bytes: (after.1 - before.1) * RECORD_BYTES as u64,
            time: after.0 - before.0,
            cpu_seconds: after.2 - before.2,
            acked: acked.load(Ordering::Relaxed),
        }),
        failed => Err(format!("{failed} records failed").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_times_are_not_clipped() {
        for order in [[1_u64, 13, 900_000, 30_000_000], [30_000_000, 900_000, 13, 1]] {
            let mut latencies = Latencies::new().expect("the bounds exist");
            order.iter().for_each(|micros| latencies.record(Duration::from_micros(*micros)));
            let close = |ms: f64, wanted: f64| (ms / wanted - 1.0).abs() < 0.002;
            assert!(close(latencies.ms(1.0), 30_000.0), "{}", latencies.ms(1.0));
            assert!(close(latencies.ms(0.75), 900.0), "{}", latencies.ms(0.75));
            assert!(close(latencies.ms(0.5), 0.013), "{}", latencies.ms(0.5));
        }
    }
}
