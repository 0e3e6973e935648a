//! `PubSub.PublishStream` without tokens, compared with idempotent `Log.Produce`.

use std::collections::VecDeque;
use std::time::Instant;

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

use super::{Route, TOPIC, TopicCluster, compare, megabytes, run_step};
use crate::load::{Latencies, Span};
use crate::report::{Row, Target};
use crate::rows::Bench;
use crate::{Fallible, topics};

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
    latencies: Latencies,
}

pub fn throughput(bench: &Bench, row: &mut Row) -> Fallible<()> {
    const PARTITIONS: u32 = 6;
    row.setting = format!(
        "3 nodes, {PARTITIONS} partitions, acks=all, {} requests of {} keyed records in flight per partition; one \
         PublishStream without tokens, alternating with an idempotent Log.Produce stream to each partition's leader",
        FULL_WINDOW.requests, FULL_WINDOW.records_per_request
    );
    let nodes = TopicCluster::start(bench, PARTITIONS)?;
    compare(bench, row, "MB/s", Target::AtLeast(0.6), |route| {
        let streams = write(bench, &nodes, route, FULL_WINDOW, bench.span)?;
        let records = streams.iter().map(|stream| stream.measured_records).sum();
        Ok(megabytes(records) / bench.span.measured.as_secs_f64())
    })
}

pub fn latency(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting =
        "3 nodes, 1 partition, acks=all, p50; PublishStream without tokens at a follower, alternating with \
                   idempotent Log.Produce at the leader"
            .to_owned();
    let nodes = TopicCluster::start(bench, 1)?;
    let window = SendWindow { requests: 1, records_per_request: 1 };
    compare(bench, row, "ms", Target::AtMost(1.6), |route| {
        Ok(write(bench, &nodes, route, window, bench.span)?[0].latencies.ms(0.5))
    })
}

/// Writes to all partitions, and verifies that the topic has grown by the acknowledged records.
pub(super) fn write(
    bench: &Bench,
    nodes: &TopicCluster,
    route: Route,
    window: SendWindow,
    span: Span,
) -> Fallible<Vec<StreamResult>> {
    let before: u64 = run_step(bench, topics::end_offsets(&nodes.client, TOPIC))?.values().sum();
    let streams: Vec<StreamResult> = run_step(bench, async {
        let mut tasks = JoinSet::new();
        match route {
            Route::Direct => {
                for (partition, record) in (0..).zip(nodes.records()) {
                    tasks.spawn(produce(nodes.leader(partition)?, partition, record, window, span));
                }
            }
            Route::PubSub => {
                tasks.spawn(publish(nodes.connect_pubsub()?, nodes.records(), window, span));
            }
        }
        tasks.join_all().await.into_iter().collect()
    })?;
    let acked: u64 = streams.iter().map(|stream| stream.acked_records).sum();
    topics::verify(&bench.runtime, &nodes.cluster.servers(), TOPIC, before + acked)?;
    Ok(streams)
}

async fn produce(
    mut log: LogClient<Channel>,
    partition: u32,
    record: Record,
    window: SendWindow,
    span: Span,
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
    keep_in_flight(triggers, acks, count as u64, span).await
}

async fn publish(
    mut pubsub: PubSubClient<Channel>,
    records: Vec<Record>,
    window: SendWindow,
    span: Span,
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
    keep_in_flight(triggers, acks, count as u64, span).await
}

/// Each trigger sends a request, and the channel's capacity is the number in flight. `acks` yields the number of
/// requests that each response acknowledges.
async fn keep_in_flight(
    triggers: mpsc::Sender<()>,
    mut acks: impl Stream<Item = Fallible<usize>> + Unpin,
    records_per_request: u64,
    span: Span,
) -> Fallible<StreamResult> {
    let mut result = StreamResult { acked_records: 0, measured_records: 0, latencies: Latencies::new()? };
    let mut send_times = VecDeque::new();
    let measured = span.warm_up..span.warm_up + span.measured;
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
                result.latencies.record(sent.elapsed());
            }
        }
    }
    if result.measured_records == 0 {
        return Err("no record was acknowledged during the measured time".into());
    }
    Ok(result)
}
