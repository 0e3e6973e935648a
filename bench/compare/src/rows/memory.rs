//! A broker's memory with many segments, indexes, connections, producers and held-back streams.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio_stream::StreamExt;
use tonic::transport::{Channel, Endpoint};
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::produce_request::Payload;
use vltava_proto::v1::{FetchRequest, MetadataRequest, PlainRecords, ProduceRequest, Record, RecordFormat};

use super::wide::SETTLING_TIME;
use super::{Load, bare, faults};
use crate::Fallible;
use crate::runtime::{RUNTIME, run_step};
use crate::systems::Cluster;
use crate::topics::{Topic, led_by};

const TOPIC: &str = "measured";

fn request(topic: &str, partition: usize, value: Bytes, producer_id: Option<u64>) -> ProduceRequest {
    let mut records: PlainRecords =
        [Record { value: Some(value), ..Record::default() }].into_iter().collect();
    records.producer_id = producer_id;
    let payload = Some(Payload::Records(records));
    ProduceRequest {
        topic: topic.to_owned(),
        partition: partition as u32,
        timeout_ms: 120_000,
        payload,
        ..ProduceRequest::default()
    }
}

/// Opens a new connection to node 1.
fn connect(cluster: &Cluster) -> Fallible<LogClient<Channel>> {
    let endpoint = Endpoint::from_shared(format!("http://{}", cluster.grpc_address(1)))?;
    Ok(LogClient::new(run_step(endpoint.connect())?))
}

/// Sends the requests on one stream, and fails if one is refused.
async fn produce(
    mut log: LogClient<Channel>,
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

/// The resident memory of node 1, in MB.
fn memory(cluster: &Cluster) -> Fallible<f64> {
    Ok(cluster.memory_kb("VmRSS")?.first().ok_or("the node is not running")? / 1e3)
}

fn settled_memory(cluster: &Cluster) -> Fallible<f64> {
    std::thread::sleep(SETTLING_TIME);
    memory(cluster)
}

/// It has more segments and indexes than 8 TB take in segments of 1 GiB.
pub fn reference_broker(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    const CONNECTIONS: usize = 2_000;
    let cluster = &mut *load.cluster;
    let partitions = load.span.scale(10_000);
    let names = ["first", "second"];
    let empty = memory(cluster)?;
    for name in names {
        Topic::create_configured(cluster, name, partitions, &[("segment.ms", "1000")])?;
    }
    let add_segments = || {
        for name in names {
            let requests =
                (0..partitions).map(move |partition| request(name, partition, bare::VALUE.clone(), None));
            run_step(produce(connect(cluster)?, requests))?;
        }
        settled_memory(cluster)
    };
    let one_segment = add_segments()?;
    let two_segments = add_segments()?;
    let [per_partition, per_segment] = [one_segment - empty, two_segments - one_segment]
        .map(|added| added * 1e3 / (names.len() * partitions) as f64);

    let began = Instant::now();
    cluster.kill(1);
    cluster.spawn(1)?;
    cluster.wait_ready()?;
    let restart = began.elapsed().as_secs_f64();
    for name in names {
        bare::expect(&Topic::wait_for(cluster, name, partitions)?, 2 * partitions as u64)?;
    }

    cluster.renew()?;
    let empty = memory(cluster)?;
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        let mut log = connect(cluster)?;
        run_step(log.metadata(MetadataRequest::default()))?;
        connections.push(log);
    }
    Ok(vec![per_partition, per_segment, (memory(cluster)? - empty) * 1e3 / CONNECTIONS as f64, restart])
}

/// Every batch gets an index entry. A million entries would index 4 GB of ordinary batches.
pub fn indexes(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    const PARTITIONS: usize = 10;
    let configs = [("index.interval.bytes", "1"), ("segment.bytes", "1048576")];
    let topic = Topic::create_configured(load.cluster, TOPIC, PARTITIONS, &configs)?;
    let mut log = connect(load.cluster)?;
    let mut write_and_read = |batches| {
        let requests =
            (0..load.span.scale(batches)).map(|n| request(TOPIC, n % PARTITIONS, "value".into(), None));
        run_step(produce(log.clone(), requests))?;
        for partition in 0..PARTITIONS as u32 {
            let end = topic.end(partition as usize)?;
            let format = RecordFormat::Batches.into();
            let mut fetch =
                FetchRequest { topic: TOPIC.to_owned(), partition, format, ..FetchRequest::default() };
            while fetch.offset < end {
                fetch.offset = run_step(log.fetch(fetch.clone()))?.into_inner().next_offset;
            }
        }
        settled_memory(load.cluster)
    };
    Ok(vec![
        write_and_read(100_000)?,
        write_and_read(900_000)?,
        load.cluster.metric(1, "vltava_index_cache_bytes")? / 1e6,
    ])
}

pub fn producer_ids(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let producers = load.span.scale(1_000_000) as u64;
    let topic = Topic::create_configured(load.cluster, TOPIC, 1, &[("segment.bytes", "16777216")])?;
    let other = Topic::create(load.cluster, "other", 1, true)?;
    let mut added = 0.0;
    let gap = faults::longest_gap(load, &other, |cluster| {
        let empty = memory(cluster)?;
        let requests = (0..producers).map(|id| request(TOPIC, 0, "value".into(), Some(id + 1_000_000)));
        run_step(produce(connect(cluster)?, requests))?;
        added = settled_memory(cluster)? - empty;
        Ok(())
    })?;
    bare::expect(&topic, producers)?;
    Ok(vec![added * 1e6 / producers as f64, gap])
}

pub fn held_back_streams(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    const STREAMS: usize = 200;
    const BYTES_PER_STREAM: usize = 3 << 20;
    let cluster = &mut *load.cluster;
    let mut added_memory = |record_bytes: usize, connections| -> Fallible<f64> {
        cluster.renew()?;
        let topic = Topic::create_assigned(cluster, TOPIC, &[led_by(1)])?;
        let clients = (0..connections).map(|_| connect(cluster)).collect::<Fallible<Vec<_>>>()?;
        let idle = memory(cluster)?;
        cluster.pause(3, true)?;
        let count = BYTES_PER_STREAM / record_bytes;
        let requests = std::iter::repeat_n(request(TOPIC, 0, vec![7; record_bytes].into(), None), count);
        let start = |log| RUNTIME.spawn(produce(log, requests.clone()));
        let streams: Vec<_> = clients.iter().cycle().take(STREAMS).cloned().map(start).collect();
        std::thread::sleep(Duration::from_secs(4));
        let added = memory(cluster)? - idle;
        if streams.iter().any(tokio::task::JoinHandle::is_finished) {
            return Err("a stream was not held back".into());
        }
        cluster.pause(3, false)?;
        for stream in streams {
            run_step(stream)??;
        }
        bare::expect(&topic, (STREAMS * count) as u64)?;
        Ok(added)
    };
    Ok(vec![added_memory(16_000, 1)?, added_memory(500_000, 1)?, added_memory(16_000, STREAMS)?])
}
