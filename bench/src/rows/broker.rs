//! A single broker's CPU cost per byte produced and per byte fetched.

use std::time::Instant;

use vltava_client::producer::Acks;
use vltava_client::{Client, Producer, ProducerOptions};
use vltava_model::NodeId;
use vltava_proto::v1::{FetchRequest, NewTopic, RecordFormat};

use super::Bench;
use crate::Fallible;
use crate::cluster::Cluster;
use crate::load;
use crate::report::{Figure, Row, Target};
use crate::topics;

const PARTITIONS: u32 = 6;

/// `max_bytes` of each fetch.
const FETCH_BYTES: u32 = 1 << 20;

/// How often the backlog is read per sample: less CPU time would be too coarse to measure.
const PASSES: u32 = 3;

/// A topic with one replica that is acknowledged on append and never synced explicitly, as in Kafka by
/// default.
fn unsynced_topic(name: &str) -> NewTopic {
    let mut topic = topics::replicated(name, PARTITIONS);
    topic.replication_factor = 1;
    topic.configs = [("min.insync.replicas", "1"), ("flush.messages", "9223372036854775807")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
    topic
}

fn fill(bench: &Bench, cluster: &Cluster, topic: &str, batch_size: usize) -> Fallible<load::FloodResult> {
    let servers = cluster.servers();
    topics::create(&bench.runtime, &servers, unsynced_topic(topic))?;
    let producer = {
        let _entered = bench.runtime.enter();
        // The request size keeps the batches from growing.
        let options = ProducerOptions {
            acks: Acks::Leader,
            batch_size,
            max_request_size: batch_size,
            ..ProducerOptions::default()
        };
        Producer::new(Client::connect(&servers)?, options)
    };
    let cpu = || cluster.cpu_seconds();
    let result = load::flood(&bench.runtime, &producer, topic, PARTITIONS, bench.span, cpu)?;
    topics::verify(&bench.runtime, &servers, topic, result.acked)?;
    Ok(result)
}

pub fn unsynced(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting = format!(
        "1 node, 1 replica, acks=1, flush.messages unlimited, batch.size 16384, {PARTITIONS} partitions, 1 connection"
    );
    row.measures = vec![
        Figure::new("CPU of the broker", "CPU-s/GB", Target::AtMost(1.3)),
        Figure::new("rate", "MB/s", Target::Unset),
    ];
    let cluster = Cluster::start(&bench.site, 1)?;
    for n in 0..bench.repetitions {
        let result = fill(bench, &cluster, &format!("relaxed-{n}"), 16 * 1024)?;
        let gigabytes = result.bytes as f64 / 1e9;
        row.measures[0].samples.push(result.cpu_seconds / gigabytes);
        row.measures[1].samples.push(gigabytes * 1e3 / result.time.as_secs_f64());
    }
    Ok(())
}

pub fn backlog(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting = format!(
        "1 node, written in batches of 64 KiB for {:?}, then read from the start by Fetch calls of 1 MiB, one at a time, {PASSES} passes, files in the page cache",
        bench.span.measured
    );
    row.measures = vec![
        Figure::new("CPU of the broker", "CPU-s/GB", Target::AtMost(1.5)),
        Figure::new("rate", "MB/s", Target::Unset),
    ];
    let cluster = Cluster::start(&bench.site, 1)?;
    let written = fill(bench, &cluster, "backlog", 64 * 1024)?;
    for _ in 0..bench.repetitions {
        let before = cluster.cpu_seconds()?;
        let began = Instant::now();
        let mut bytes = 0;
        for _ in 0..PASSES {
            for partition in 0..PARTITIONS {
                bytes += bench.runtime.block_on(read_all(&cluster.servers(), partition))?;
            }
        }
        let spent = cluster.cpu_seconds()? - before;
        let time = began.elapsed().as_secs_f64();
        let least = u64::from(PASSES) * written.acked * load::RECORD_BYTES as u64;
        if bytes < least {
            return Err(format!("{bytes} bytes were read where {least} were written").into());
        }
        row.measures[0].samples.push(spent / (bytes as f64 / 1e9));
        row.measures[1].samples.push(bytes as f64 / 1e6 / time);
    }
    Ok(())
}

/// Reads a partition to its end. Returns the bytes of its batches.
async fn read_all(servers: &str, partition: u32) -> Fallible<u64> {
    let client = Client::connect(servers)?;
    // There is only one node.
    client.refresh_topic("backlog").await?;
    let address = client.broker_address(NodeId::new(1)).ok_or("node 1 is not known")?;
    let mut log = client.log(&address)?;
    let mut bytes = 0;
    let mut offset = 0;
    loop {
        let request = FetchRequest {
            topic: "backlog".to_owned(),
            partition,
            offset,
            max_bytes: FETCH_BYTES,
            format: RecordFormat::Batches.into(),
            ..FetchRequest::default()
        };
        let response = log.fetch(request).await?.into_inner();
        if response.batches.is_empty() {
            return Ok(bytes);
        }
        bytes += response.batches.len() as u64;
        offset = response.next_offset;
    }
}
