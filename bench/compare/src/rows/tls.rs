//! The cost of TLS for librdkafka: its throughput over an encrypted connection relative to a plain one.

use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::{Offset, TopicPartitionList};

use super::{Load, bare, clients};
use crate::Fallible;
use crate::load::{Cost, Meter, RequestBudget, Span};
use crate::systems::Cluster;
use crate::topics::Topic;

const PARTITIONS: usize = 6;
const BACKLOG: Span = Span { time: Duration::from_secs(60), bytes: 1_000_000_000 };
const TIMEOUT: Duration = Duration::from_secs(60);

pub fn secured(cluster: &Cluster<'_>) -> Fallible<ClientConfig> {
    let authority = cluster.authority();
    let authority = authority.to_str().ok_or("librdkafka takes no path that is not UTF-8")?;
    let mut config = clients::config(&cluster.secured_bootstrap());
    config.set("security.protocol", "ssl").set("ssl.ca.location", authority);
    Ok(config)
}

/// The ratio of the rate with TLS to that without, both in MB/s, and the broker's CPU per gigabyte with TLS.
fn figures(with: (Cost, u64), without: (Cost, u64)) -> Vec<f64> {
    let [with, without] = [with, without].map(|(cost, bytes)| cost.of_bytes(bytes));
    vec![with[1] / without[1], with[1], without[1], with[0]]
}

pub fn produce(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let cost = |config| -> Fallible<_> {
        let (records, cost) = clients::produce(load, config, bare::RECORD, clients::BATCH)?;
        Ok((cost, records * bare::RECORD as u64))
    };
    let without = cost(clients::config(&load.cluster.bootstrap()))?;
    Ok(figures(cost(secured(load.cluster)?)?, without))
}

pub fn fetch(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let topic = Topic::create(load.cluster, "fetched", PARTITIONS, load.is_synced)?;
    bare::fill(&topic, 1, &RequestBudget::new(BACKLOG, bare::BATCH))?;
    // Keeps writeback out of the measurement.
    rustix::fs::sync();
    let without = read(load.cluster, &topic, clients::config(&load.cluster.bootstrap()))?;
    let with = read(load.cluster, &topic, secured(load.cluster)?)?;
    topic.delete(load.cluster)?;
    Ok(figures(with, without))
}

/// Reads all partitions from start to end; fails unless every record arrives. Returns the cost and the bytes
/// read.
pub fn read(cluster: &Cluster<'_>, topic: &Topic, mut config: ClientConfig) -> Fallible<(Cost, u64)> {
    // By default, librdkafka sleeps for a second whenever its queue is full, and the partitions that it then holds
    // back also wait for the long poll of those that have ended.
    config.set("fetch.queue.backoff.ms", "10").set("fetch.wait.max.ms", "10");
    let consumer: BaseConsumer =
        config.set("group.id", "none").set("enable.auto.commit", "false").create()?;
    // An offset lookup before the leaders are known would be retried only after half a second.
    consumer.fetch_metadata(Some(&topic.name), TIMEOUT)?;
    let mut from = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        from.add_partition_offset(&topic.name, partition as i32, Offset::Offset(0))?;
    }
    let records = topic.records()?;
    let mut bytes = 0;
    let meter = Meter::start(cluster)?;
    consumer.assign(&from)?;
    for _ in 0..records {
        let record = consumer.poll(TIMEOUT).ok_or("no record for a minute")??;
        bytes += record.payload_len() as u64;
    }
    Ok((meter.stop()?, bytes))
}
