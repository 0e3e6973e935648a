//! A realistic mix: many partitions, compression, two groups that keep up and one that catches up.
//!
//! All rates are fixed, so both systems do the same work and their costs and latencies can be compared.

use rdkafka::config::ClientConfig;

use super::events::{self, Reader, Writer};
use super::{Load, bare, clients, tls};
use crate::Fallible;
use crate::load::Meter;
use crate::topics::Topic;

const PARTITIONS: usize = 1_000;
/// Records per second.
pub const FULL_RATE: usize = 5_000;
/// For comparing latencies, because the full rate nearly saturates two cores with Kafka.
pub const LIGHT_RATE: usize = 2_000;
/// Consecutive records for one partition, as a sticky partitioner sends them. Much smaller batches saturate three
/// Kafka nodes on two cores, and their latency would then only measure a growing queue.
const BURST: usize = 100;
/// The size of the backlog, as a multiple of what is produced during the measurement.
const BACKLOG_FACTOR: usize = 3;

pub fn plain(load: &mut Load<'_, '_>, rate: usize) -> Fallible<Vec<f64>> {
    mix(load, rate, &clients::config(&load.cluster.bootstrap()))
}

pub fn secured(load: &mut Load<'_, '_>, rate: usize) -> Fallible<Vec<f64>> {
    mix(load, rate, &tls::secured(load.cluster)?)
}

/// CPU per gigabyte of produced values, end-to-end p50 and p99, memory per broker, and the time to catch up.
/// At the light rate: the p50, the p99, and the brokers' CPU use.
fn mix(load: &Load<'_, '_>, rate: usize, config: &ClientConfig) -> Fallible<Vec<f64>> {
    let topic = Topic::create(load.cluster, "mix", load.span.scale(PARTITIONS), load.is_synced)?;
    let lead_in = rate * load.span.time.as_secs() as usize;
    let measured = 3 * lead_in;
    let backlog = BACKLOG_FACTOR * measured;
    let mut writer = Writer::new(config.clone(), &topic, BURST)?;
    writer.write(backlog - lead_in, None)?;
    let join = |group| Reader::join(config.clone(), &topic.name, group);
    let current = [join("first")?, join("second")?];
    let late = join("late")?;
    for reader in &current {
        reader.read(backlog - lead_in, None)?;
    }
    // Keeps the rebalance and the backlog's writeback out of the measurement.
    late.read(1, None)?;
    rustix::fs::sync();
    events::stream(&mut writer, &current, lead_in, rate)?;

    let meter = Meter::start(load.cluster)?;
    let latencies = std::thread::scope(|scope| -> Fallible<_> {
        // At this rate, the late group reaches the end of the log when the producer stops.
        let catching_up =
            scope.spawn(|| late.read(backlog + measured - 1, Some((BACKLOG_FACTOR + 1) * rate)));
        let latencies = events::stream(&mut writer, &current, measured, rate)?;
        catching_up.join().expect("the thread does not panic")?;
        Ok(bare::quantiles(&latencies))
    })?;
    let cost = meter.stop()?;
    let memory = load.cluster.resident_mb_per_node()?;
    writer.finish()?;
    drop((current, late));
    topic.delete(load.cluster)?;
    if rate == LIGHT_RATE {
        return Ok(vec![latencies[0], latencies[1], cost.percent_of_core()]);
    }
    let cpu = cost.of_bytes((measured * events::RECORD) as u64)[0];
    Ok(vec![cpu, latencies[0], latencies[1], memory, cost.seconds])
}
