//! A broker's memory with many segments, indexes, connections, producers and held-back streams.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio_stream::StreamExt;
use tonic::transport::Endpoint;
use vltava_client::Client;
use vltava_cluster::{Role, Signal};
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::produce_request::Payload;
use vltava_proto::v1::{
    FetchRequest, MetadataRequest, NewTopic, PlainRecords, ProduceRequest, Record, RecordFormat,
};

use super::Bench;
use crate::Fallible;
use crate::ack_probe::AckProbe;
use crate::cluster::Cluster;
use crate::report::{Row, Target};
use crate::topics;

const TOPIC: &str = "measured";

/// A node trims its caches of idle partitions, and its allocator returns memory, within this time.
pub const SETTLING_TIME: Duration = Duration::from_secs(12);

fn unreplicated(name: &str, partitions: u32, configs: &[(&str, &str)]) -> NewTopic {
    let configs: HashMap<_, _> =
        configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    NewTopic {
        name: name.to_owned(),
        partition_count: partitions,
        replication_factor: 1,
        configs,
        assignments: Vec::new(),
    }
}

fn request(topic: &str, partition: u32, value: Bytes, producer_id: Option<u64>) -> ProduceRequest {
    let mut records: PlainRecords =
        [Record { value: Some(value), ..Record::default() }].into_iter().collect();
    records.producer_id = producer_id;
    let payload = Some(Payload::Records(records));
    ProduceRequest {
        topic: topic.to_owned(),
        partition,
        timeout_ms: 120_000,
        payload,
        ..ProduceRequest::default()
    }
}

async fn connect(address: &str) -> Fallible<LogClient<tonic::transport::Channel>> {
    Ok(LogClient::new(Endpoint::from_shared(format!("http://{address}"))?.connect().await?))
}

/// Sends the requests on one stream, and fails if one is refused.
async fn produce(
    mut log: LogClient<tonic::transport::Channel>,
    requests: impl Iterator<Item = ProduceRequest> + Send + 'static,
) -> Fallible<()> {
    let mut responses = log.produce(tokio_stream::iter(requests)).await?.into_inner();
    while let Some(response) = responses.next().await {
        if let Some(error) = response?.error {
            return Err(error.message.into());
        }
    }
    Ok(())
}

fn produce_to(
    bench: &Bench,
    cluster: &Cluster,
    requests: impl Iterator<Item = ProduceRequest> + Send + 'static,
) -> Fallible<()> {
    bench.runtime.block_on(async { produce(connect(&cluster.grpc_address(1)).await?, requests).await })
}

/// The resident memory of node 1, in MB.
fn memory(cluster: &Cluster) -> Fallible<f64> {
    Ok(cluster.usage()?.first().ok_or("the node is not running")?.rss_mb)
}

fn settled_memory(cluster: &Cluster) -> Fallible<f64> {
    std::thread::sleep(SETTLING_TIME);
    memory(cluster)
}

pub fn reference_broker(bench: &Bench, row: &mut Row) -> Fallible<()> {
    const TOPICS: u32 = 2;
    const PARTITIONS: u32 = 10_000;
    const CONNECTIONS: u32 = 2_000;
    row.setting = format!(
        "1 node with {} written partitions of two segments each: more segments and indexes than 8 TB take in segments of 1 GiB; then \
         {CONNECTIONS} idle gRPC connections",
        TOPICS * PARTITIONS
    );
    let count = f64::from(TOPICS * PARTITIONS);
    let names: Vec<_> = (0..TOPICS).map(|topic| format!("{TOPIC}-{topic}")).collect();
    let mut cluster = Cluster::start(&bench.site, 1)?;
    let empty = memory(&cluster)?;
    let began = Instant::now();
    for name in &names {
        topics::create(
            &bench.runtime,
            &cluster.servers(),
            unreplicated(name, PARTITIONS, &[("segment.ms", "1000")]),
        )?;
    }
    row.record("created and serving", "s", Target::Unset, began.elapsed().as_secs_f64());
    let add_segments = |row: &mut Row| {
        let began = Instant::now();
        for name in &names {
            let name = name.clone();
            let requests =
                (0..PARTITIONS).map(move |partition| request(&name, partition, crate::load::value(), None));
            produce_to(bench, &cluster, requests)?;
        }
        row.record("a new segment in each", "s", Target::Unset, began.elapsed().as_secs_f64());
        settled_memory(&cluster)
    };
    let one_segment = add_segments(row)?;
    let two_segments = add_segments(row)?;
    row.record("memory per partition", "kB", Target::Unset, (one_segment - empty) * 1e3 / count);
    row.record("memory per segment", "kB", Target::Unset, (two_segments - one_segment) * 1e3 / count);
    row.record("fsyncs to close files", "", Target::Unset, cluster.metric(1, "vltava_files_synced_total")?);

    let began = Instant::now();
    cluster.kill(1)?;
    cluster.spawn(1)?;
    cluster.wait_ready(1)?;
    row.record("ready after kill -9", "s", Target::AtMost(30.0), began.elapsed().as_secs_f64());
    for name in &names {
        topics::verify(&bench.runtime, &cluster.servers(), name, 2 * u64::from(PARTITIONS))?;
    }

    let cluster = Cluster::start(&bench.site, 1)?;
    let empty = memory(&cluster)?;
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        let mut log = bench.runtime.block_on(connect(&cluster.grpc_address(1)))?;
        bench.runtime.block_on(log.metadata(MetadataRequest::default()))?;
        connections.push(log);
    }
    row.record(
        "memory per connection",
        "kB",
        Target::Unset,
        (memory(&cluster)? - empty) * 1e3 / f64::from(CONNECTIONS),
    );
    Ok(())
}

pub fn indexes(bench: &Bench, row: &mut Row) -> Fallible<()> {
    const PARTITIONS: u32 = 10;
    const BATCHES: u32 = 100_000;
    row.setting = format!(
        "1 node, log.index.cache.bytes 1 MiB, an index entry for every batch; {BATCHES} batches are written and read, then ten times \
         as many. That many entries index 4 GB of ordinary batches"
    );
    let cluster = Cluster::start_with(&bench.site, 1, Role::Both, "log.index.cache.bytes = 1048576\n")?;
    let configs = [("index.interval.bytes", "1"), ("segment.bytes", "1048576")];
    topics::create(&bench.runtime, &cluster.servers(), unreplicated(TOPIC, PARTITIONS, &configs))?;
    for (what, batches) in [("memory", BATCHES), ("memory with ten times", 9 * BATCHES)] {
        produce_to(
            bench,
            &cluster,
            (0..batches).map(|n| request(TOPIC, n % PARTITIONS, "value".into(), None)),
        )?;
        bench.runtime.block_on(read_all(&cluster))?;
        row.record(what, "MB", Target::Unset, settled_memory(&cluster)?);
        row.record(
            "of which indexes",
            "MB",
            Target::AtMost(1.1),
            cluster.metric(1, "vltava_index_cache_bytes")? / 1e6,
        );
    }
    Ok(())
}

async fn read_all(cluster: &Cluster) -> Fallible<()> {
    let mut log = connect(&cluster.grpc_address(1)).await?;
    for (partition, end) in topics::end_offsets(&Client::connect(&cluster.servers())?, TOPIC).await? {
        let format = RecordFormat::Batches.into();
        let mut fetch =
            FetchRequest { topic: TOPIC.to_owned(), partition, format, ..FetchRequest::default() };
        while fetch.offset < end {
            fetch.offset = log.fetch(fetch.clone()).await?.into_inner().next_offset;
        }
    }
    Ok(())
}

pub fn producer_ids(bench: &Bench, row: &mut Row) -> Fallible<()> {
    const PRODUCERS: u64 = 1_000_000;
    row.setting = format!(
        "1 node with one shard; {PRODUCERS} producers write one record each to a partition with segments of 16 MiB, beside a record \
         per millisecond to another topic"
    );
    let cluster = Cluster::start_with(&bench.site, 1, Role::Both, "num.io.threads = 1\n")?;
    let servers = cluster.servers();
    topics::create(&bench.runtime, &servers, unreplicated(TOPIC, 1, &[("segment.bytes", "16777216")]))?;
    topics::create(&bench.runtime, &servers, unreplicated("other", 1, &[]))?;
    let probe = AckProbe::start(bench.runtime.handle(), &servers, "other")?;
    probe.settle(Duration::from_millis(500), Duration::from_secs(10))?;
    probe.reset();
    let empty = memory(&cluster)?;
    produce_to(
        bench,
        &cluster,
        (0..PRODUCERS).map(|id| request(TOPIC, 0, "value".into(), Some(id + 1_000_000))),
    )?;
    let full = settled_memory(&cluster)?;
    row.record("memory", "MB", Target::AtMost(200.0), full);
    row.record("memory per producer", "bytes", Target::Unset, (full - empty) * 1e6 / PRODUCERS as f64);
    row.record("other topic's longest wait", "s", Target::AtMost(0.2), probe.longest_gap().as_secs_f64());
    probe.finish()?;
    topics::verify(&bench.runtime, &servers, TOPIC, PRODUCERS)
}

pub fn held_back_streams(bench: &Bench, row: &mut Row) -> Fallible<()> {
    const STREAMS: usize = 200;
    const BUDGET: usize = 16 << 20;
    const BYTES_PER_STREAM: usize = 3 << 20;
    row.setting = format!(
        "3 nodes, queued.max.request.bytes 16 MiB; {STREAMS} produce streams while a follower is paused; the leader's memory above \
         idle, relative to that budget"
    );
    // The paused follower has to stay in the ISR.
    let patience = ["broker.session.timeout.ms", "replica.lag.time.max.ms", "replica.stall.time.max.ms"];
    let patience = patience.map(|name| format!("{name} = 60000\n")).concat();
    let settings = format!("queued.max.request.bytes = {BUDGET}\n{patience}");
    let cases = [
        ("16 kB, 1 connection", 16_000, 1),
        ("500 kB, 1 connection", 500_000, 1),
        ("16 kB, 200 connections", 16_000, STREAMS),
    ];
    for (what, record_bytes, connections) in cases {
        let mut cluster = Cluster::start_with(&bench.site, 3, Role::Both, &settings)?;
        topics::create(&bench.runtime, &cluster.servers(), topics::led_by(TOPIC, 1, &cluster.ids()))?;
        let address = cluster.grpc_address(1);
        let clients = (0..connections)
            .map(|_| bench.runtime.block_on(connect(&address)))
            .collect::<Fallible<Vec<_>>>()?;
        let idle = memory(&cluster)?;
        cluster.signal(3, Signal::STOP)?;
        let count = BYTES_PER_STREAM / record_bytes;
        let requests = std::iter::repeat_n(request(TOPIC, 0, vec![7; record_bytes].into(), None), count);
        let start = |log| bench.runtime.spawn(produce(log, requests.clone()));
        let streams: Vec<_> = clients.iter().cycle().take(STREAMS).cloned().map(start).collect();
        std::thread::sleep(Duration::from_secs(4));
        row.record(what, "", Target::AtMost(2.0), (memory(&cluster)? - idle) * 1e6 / BUDGET as f64);
        if streams.iter().any(tokio::task::JoinHandle::is_finished) {
            return Err("a stream was not held back".into());
        }
        cluster.signal(3, Signal::CONT)?;
        for stream in streams {
            bench.runtime.block_on(stream)??;
        }
        topics::verify(&bench.runtime, &cluster.servers(), TOPIC, (STREAMS * count) as u64)?;
    }
    Ok(())
}
