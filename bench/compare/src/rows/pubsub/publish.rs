//! `PubSub.PublishStream` without tokens, compared with idempotent `Log.Produce`.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::transport::Channel;
use vltava_proto::pubsub::PublishRequest;
use vltava_proto::pubsub::pub_sub_client::PubSubClient;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::produce_request::Payload;
use vltava_proto::v1::{InitProducerRequest, PlainRecords, ProduceRequest, Record};

use super::{AccessPath, TOPIC, TopicCluster, compare, megabytes};
use crate::Fallible;
use crate::rows::{Load, bare};
use crate::runtime::run_step;

/// The data in flight for each partition.
#[derive(Clone, Copy)]
pub(super) struct SendWindow {
    requests: usize,
    records_per_request: usize,
}

/// An idempotent producer can retry at most five batches of a partition safely.
pub(super) const FULL_WINDOW: SendWindow = SendWindow { requests: 5, records_per_request: 100 };

pub(super) struct StreamResult {
    /// Includes the warm-up.
    pub acked_records: u64,
    measured_records: u64,
    latencies: Histogram<u64>,
}

pub fn throughput(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let nodes = TopicCluster::new(load.cluster, 6)?;
    let time = load.span.time / 2;
    compare(|route| {
        let records =
            write(&nodes, route, FULL_WINDOW, time)?.iter().map(|stream| stream.measured_records).sum();
        Ok(megabytes(records) / time.as_secs_f64())
    })
}

pub fn latency(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let nodes = TopicCluster::new(load.cluster, 1)?;
    let window = SendWindow { requests: 1, records_per_request: 1 };
    compare(|route| Ok(bare::quantiles(&write(&nodes, route, window, load.span.time / 2)?[0].latencies)[0]))
}

/// Writes to all partitions, and verifies that the topic has grown by the acknowledged records.
pub(super) fn write(
    nodes: &TopicCluster,
    route: AccessPath,
    window: SendWindow,
    time: Duration,
) -> Fallible<Vec<StreamResult>> {
    let before = nodes.topic.records()?;
    let streams: Vec<StreamResult> = run_step(async {
        let mut tasks = JoinSet::new();
        match route {
            AccessPath::Direct => {
                for (partition, record) in (0..).zip(nodes.records()) {
                    tasks.spawn(produce(nodes.leader(partition)?, partition, record, window, time));
                }
            }
            AccessPath::PubSub => {
                tasks.spawn(publish(nodes.connect_pubsub()?, nodes.records(), window, time));
            }
        }
        tasks.join_all().await.into_iter().collect::<Fallible<_>>()
    })?;
    let acked: u64 = streams.iter().map(|stream| stream.acked_records).sum();
    bare::expect(&nodes.topic, before + acked)?;
    Ok(streams)
}

async fn produce(
    mut log: LogClient<Channel>,
    partition: u32,
    record: Record,
    window: SendWindow,
    time: Duration,
) -> Fallible<StreamResult> {
    let producer = log.init_producer(InitProducerRequest {}).await?.into_inner();
    let count = window.records_per_request;
    let mut records: PlainRecords = std::iter::repeat_n(record, count).collect();
    records.producer_id = Some(producer.producer_id);
    records.producer_epoch = producer.producer_epoch;
    let (triggers, triggered) = mpsc::channel(window.requests);
    let requests = ReceiverStream::new(triggered).map(move |()| {
        let payload = Some(Payload::Records(records.clone()));
        records.base_sequence += count as u32;
        ProduceRequest { topic: TOPIC.to_owned(), partition, payload, ..ProduceRequest::default() }
    });
    let acks = log.produce(requests).await?.into_inner().map(|response| match response?.error {
        Some(error) => Err(error.message.into()),
        None => Ok(1),
    });
    keep_in_flight(triggers, acks, count as u64, time).await
}

async fn publish(
    mut pubsub: PubSubClient<Channel>,
    records: Vec<Record>,
    window: SendWindow,
    time: Duration,
) -> Fallible<StreamResult> {
    let count = records.len() * window.records_per_request;
    let request = PublishRequest::new(TOPIC, records.into_iter().cycle().take(count));
    let (triggers, triggered) = mpsc::channel(window.requests);
    let requests = ReceiverStream::new(triggered).map(move |()| request.clone());
    let acks = pubsub.publish_stream(requests).await?.into_inner().map(|message| {
        let responses = message?.responses;
        match responses.iter().find_map(|response| response.failures.first()) {
            Some(failure) => Err(failure.message.clone().into()),
            None => Ok(responses.len()),
        }
    });
    keep_in_flight(triggers, acks, count as u64, time).await
}

/// Each trigger sends a request, and the channel's capacity is the number in flight. `acks` yields the number of
/// requests that each response acknowledges.
async fn keep_in_flight(
    triggers: mpsc::Sender<()>,
    mut acks: impl Stream<Item = Fallible<usize>> + Unpin,
    records_per_request: u64,
    time: Duration,
) -> Fallible<StreamResult> {
    let mut result = StreamResult { acked_records: 0, measured_records: 0, latencies: bare::latencies()? };
    let mut send_times = VecDeque::new();
    let warm_up = time / 3;
    let measured = warm_up..warm_up + time;
    let start = Instant::now();
    loop {
        while send_times.len() < triggers.max_capacity() && start.elapsed() < measured.end {
            send_times.push_back(Instant::now());
            triggers.send(()).await?;
        }
        if send_times.is_empty() {
            break;
        }
        let count = acks.next().await.ok_or("the stream ended early")??;
        for _ in 0..count {
            let sent = send_times.pop_front().ok_or("there are more responses than requests")?;
            result.acked_records += records_per_request;
            if measured.contains(&start.elapsed()) {
                result.measured_records += records_per_request;
                result.latencies.saturating_record(sent.elapsed().as_micros() as u64);
            }
        }
    }
    if result.measured_records == 0 {
        return Err("no record was acknowledged during the measured time".into());
    }
    Ok(result)
}
