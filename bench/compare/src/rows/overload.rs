//! Producers that offer more than a cluster can store, and disks that become slow.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rdkafka::config::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, Producer, ThreadedProducer};

use super::clients::{self, CountingContext};
use super::{Load, bare, faults};
use crate::Fallible;
use crate::connection::Connection;
use crate::topics::{Roles, Topic};

const PARTITIONS: usize = 24;
const RECORD_BYTES: usize = 10_000;
/// So many producers offer the capacity. A higher load has more of them.
const PRODUCERS: usize = 8;
const LOADS: [usize; 2] = [2, 5];
/// The default `buffer.memory` of Java's producer, in KiB.
const BUFFER_KIB: usize = 32 << 10;
const QUIET_RATE: u32 = 100;
const SEND_INTERVAL: Duration = Duration::from_millis(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// librdkafka's default `message.timeout.ms`.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(300);

/// What happened at one load.
struct Measurement {
    records_per_second: f64,
    quiet_p99_ms: f64,
    changes: RoleChanges,
    duplicates: u64,
}

#[derive(Default)]
struct RoleChanges {
    isrs: usize,
    elections: i32,
}

/// Finds the capacity with producers that send as fast as they can, and then offers multiples of it.
pub fn flood(load: &mut Load<'_, '_>, fsync_delay: Duration) -> Fallible<Vec<f64>> {
    let mut measurements = vec![offer(load, fsync_delay, PRODUCERS, None)?];
    let rate = measurements[0].records_per_second / PRODUCERS as f64;
    for times in LOADS {
        measurements.push(offer(load, fsync_delay, times * PRODUCERS, Some(rate))?);
    }
    let peak = measurements.iter().map(|it| it.records_per_second).fold(0.0, f64::max);
    let highest = &measurements[LOADS.len()];
    // More producers raise the peak if the first ones were limited by latency. The highest load must still be an overload.
    let offered = rate * (LOADS[LOADS.len() - 1] * PRODUCERS) as f64 / peak;
    let sum = |count: fn(&Measurement) -> f64| measurements.iter().map(count).sum();
    Ok(vec![
        offered,
        highest.records_per_second * RECORD_BYTES as f64 / 1e6,
        highest.records_per_second / peak,
        highest.quiet_p99_ms,
        highest.quiet_p99_ms / 1e3,
        sum(|it| it.changes.isrs as f64),
        sum(|it| it.changes.elections.into()),
        sum(|it| it.duplicates as f64),
    ])
}

/// The producers have librdkafka's defaults, so they are not idempotent. Each offers `rate` records per second.
fn offer(
    load: &Load<'_, '_>,
    fsync_delay: Duration,
    producers: usize,
    rate: Option<f64>,
) -> Fallible<Measurement> {
    let cluster = &*load.cluster;
    let busy = Topic::create(cluster, "busy", PARTITIONS, load.is_synced)?;
    let quiet = Topic::create(cluster, "quiet", cluster.count(), load.is_synced)?;
    let counts = CountingContext::default();
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", cluster.bootstrap())
        .set("queue.buffering.max.kbytes", BUFFER_KIB.to_string());
    let connect = |_| -> Fallible<ThreadedProducer<CountingContext>> {
        let producer: ThreadedProducer<_> = config.create_with_context(counts.clone())?;
        producer.client().fetch_metadata(Some(&busy.name), FLUSH_TIMEOUT)?;
        Ok(producer)
    };
    let producers = (0..producers).map(connect).collect::<Fallible<Vec<_>>>()?;
    let delay_all = |delay| (1..=cluster.count()).try_for_each(|id| cluster.delay_fsyncs(id, delay));
    let first_term = faults::quorum_leader(cluster)?.term;
    delay_all(fsync_delay)?;
    let is_over = AtomicBool::new(false);
    let is_sending = || !is_over.load(Ordering::Relaxed);
    let (measured, quiet_loop, changes) = std::thread::scope(|scope| {
        let quiet_loop = scope.spawn(|| clients::steady_to(load, &quiet, QUIET_RATE, &|_| is_sending()));
        let watching = scope.spawn(|| watch_roles(cluster.address(), [&busy, &quiet], is_sending));
        let sending = scope.spawn(|| send(&producers, &busy.name, rate, is_sending));
        let measured = delivery_rate(&counts, load.span.time);
        is_over.store(true, Ordering::Relaxed);
        let sent = sending.join().expect("the thread does not panic");
        (
            sent.and(measured),
            quiet_loop.join().expect("the thread does not panic"),
            watching.join().expect("the thread does not panic"),
        )
    });
    delay_all(Duration::ZERO)?;
    producers.iter().try_for_each(|producer| producer.flush(FLUSH_TIMEOUT))?;
    let (records_per_second, quiet_loop, mut changes) = (measured?, quiet_loop?, changes?);
    changes.elections += faults::quorum_leader(cluster)?.term - first_term;
    let stored = |topic: &Topic| Topic::wait_for(cluster, &topic.name, topic.leaders.len())?.records();
    let surplus = |topic, delivered| -> Fallible<u64> {
        Ok(stored(topic)?.checked_sub(delivered).ok_or("acknowledged records are missing")?)
    };
    let duplicates = surplus(&busy, counts.delivered()?)? + surplus(&quiet, quiet_loop.records)?;
    drop(producers);
    Topic::delete_all(&[busy, quiet], cluster)?;
    Ok(Measurement {
        records_per_second,
        quiet_p99_ms: bare::quantiles(&quiet_loop.latencies)[1],
        changes,
        duplicates,
    })
}

/// Measures for twice `time`, after queues have had `time` to fill.
fn delivery_rate(counts: &CountingContext, time: Duration) -> Fallible<f64> {
    sleep(time);
    let (began, before) = (Instant::now(), counts.delivered()?);
    sleep(2 * time);
    Ok((counts.delivered()? - before) as f64 / began.elapsed().as_secs_f64())
}

/// A producer with a full buffer skips the records that are due.
fn send(
    producers: &[ThreadedProducer<CountingContext>],
    topic: &str,
    rate: Option<f64>,
    is_sending: impl Fn() -> bool,
) -> Fallible<()> {
    let value = [b'v'; RECORD_BYTES];
    let began = Instant::now();
    let mut offered = 0;
    while is_sending() {
        let due = rate.map(|rate| (rate * began.elapsed().as_secs_f64()) as usize);
        let records =
            due.map_or(BUFFER_KIB * 1024 / RECORD_BYTES, |due| due - std::mem::replace(&mut offered, due));
        for producer in producers {
            for _ in 0..records {
                match producer.send(BaseRecord::<[u8], [u8]>::to(topic).payload(&value)) {
                    Ok(()) => {}
                    Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => break,
                    Err((error, _)) => return Err(error.into()),
                }
            }
        }
        sleep(SEND_INTERVAL);
    }
    Ok(())
}

fn watch_roles(address: &str, topics: [&Topic; 2], is_running: impl Fn() -> bool) -> Fallible<RoleChanges> {
    let mut connection = Connection::open(address)?;
    let mut known: [BTreeMap<i32, Roles>; 2] = Default::default();
    let mut changes = RoleChanges::default();
    while is_running() {
        for (topic, known) in topics.iter().zip(&mut known) {
            for (partition, now) in topic.roles(&mut connection)? {
                if let Some(before) = known.get(&partition) {
                    changes.isrs += usize::from(now.isr != before.isr);
                    changes.elections += now.leader_epoch - before.leader_epoch;
                }
                known.insert(partition, now);
            }
        }
        sleep(POLL_INTERVAL);
    }
    Ok(changes)
}

/// The longest time without an active controller under a light load, first with one slow node and then with all.
pub fn slow_controller(load: &mut Load<'_, '_>, fsync_delay: Duration) -> Fallible<Vec<f64>> {
    const OBSERVED_TIME: Duration = Duration::from_secs(20);
    let topic = Topic::create(load.cluster, "light", PARTITIONS, true)?;
    let (load, cluster) = (&*load, &*load.cluster);
    let longest_gap = |slow: &[usize]| -> Fallible<f64> {
        topic.wait_for_replicas(cluster, |_| true)?;
        slow.iter().try_for_each(|id| cluster.delay_fsyncs(*id, fsync_delay))?;
        let began = Instant::now();
        let (mut active_at, mut longest) = (began, Duration::ZERO);
        // A gap that is open at the end counts in full, up to a limit.
        while active_at - began < OBSERVED_TIME && longest < 3 * OBSERVED_TIME {
            let gauges = (1..=cluster.count()).map(|id| cluster.metric(id, "vltava_controller_active"));
            if gauges.sum::<Fallible<f64>>()? > 0.0 {
                active_at = Instant::now();
            }
            longest = longest.max(active_at.elapsed());
            sleep(POLL_INTERVAL / 2);
        }
        slow.iter().try_for_each(|id| cluster.delay_fsyncs(*id, Duration::ZERO))?;
        Ok(longest.as_secs_f64())
    };
    let nodes = faults::controller_first(cluster)?;
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writing = scope
            .spawn(|| clients::steady_to(load, &topic, QUIET_RATE, &|_| !is_over.load(Ordering::Relaxed)));
        let gaps = [&nodes[..1], &nodes].into_iter().map(longest_gap).collect();
        is_over.store(true, Ordering::Relaxed);
        writing.join().expect("the thread does not panic").and(gaps)
    })
}
