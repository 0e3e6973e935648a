//! Produce throughput while many clients push their metrics.
//!
//! The clients are connections that send a prepared payload, so that the row measures the brokers' work.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use vltava_client::{Admin, Client, Producer, ProducerOptions};
use vltava_kafka::client::{Call, decode_response, frame_request};
use vltava_kafka::messages::get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest;
use vltava_kafka::messages::push_telemetry_request::PushTelemetryRequest;
use vltava_model::batch::Compression;
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget};
use vltava_telemetry::otlp::encode_gauge;

use super::Bench;
use crate::cluster::{Cluster, TIMEOUT};
use crate::report::{Row, Target};
use crate::{Fallible, idle_disk, load, topics};

const CLIENTS: u32 = 1_000;
const INTERVAL: Duration = Duration::from_secs(10);
/// More than a Java producer or consumer of one topic has.
const SERIES: u32 = 200;
const TOPIC: &str = "flood";
const PARTITIONS: u32 = 6;

pub fn throughput(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting = format!(
        "acks=all, synced, {PARTITIONS} partitions; {CLIENTS} connections each push {SERIES} series with gzip every {INTERVAL:?}, and /metrics is scraped as often"
    );
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    for repetition in 0..bench.repetitions {
        let mut rates = [0.0; 2];
        // The order alternates, so that a disk that slows down favours neither.
        for has_telemetry in [repetition % 2 == 1, repetition % 2 == 0] {
            row.notes.extend(idle_disk::wait(&bench.site.dir)?);
            rates[usize::from(has_telemetry)] = measure(bench, row, has_telemetry)?;
        }
        row.record("without telemetry", "MB/s", Target::Unset, rates[0]);
        row.record("with telemetry", "MB/s", Target::Unset, rates[1]);
        row.record("with / without", "x", Target::AtLeast(0.95), rates[1] / rates[0]);
    }
    Ok(())
}

/// The throughput of a new cluster, in MB/s.
fn measure(bench: &Bench, row: &mut Row, has_telemetry: bool) -> Fallible<f64> {
    let cluster = Cluster::start_with_kafka(&bench.site, 3)?;
    let servers = cluster.servers();
    let _entered = bench.runtime.enter();
    let client = Client::connect(&servers)?;
    if has_telemetry {
        bench.runtime.block_on(
            Admin::new(client.clone()).alter_configs(AlterConfigsRequest {
                target: Some(ConfigTarget {
                    resource: ConfigResource::ClientMetrics.into(),
                    name: "all".into(),
                }),
                set: [
                    ("metrics".into(), "*".into()),
                    ("interval.ms".into(), INTERVAL.as_millis().to_string()),
                ]
                .into(),
                ..Default::default()
            }),
        )?;
    }
    // When all brokers serve the topic, they also know the subscription.
    topics::create(&bench.runtime, &servers, topics::replicated(TOPIC, PARTITIONS))?;
    let clients = if has_telemetry { connect(&cluster)? } else { Vec::new() };
    let producer = Producer::new(client, ProducerOptions::default());
    let result = std::thread::scope(|scope| {
        let flood =
            scope.spawn(|| load::flood(&bench.runtime, &producer, TOPIC, PARTITIONS, bench.span, || Ok(0.0)));
        if has_telemetry {
            let rate = push_until(&cluster, &clients, || flood.is_finished())?;
            row.record("accepted pushes", "1/s", Target::AtLeast(95.0), rate);
        }
        flood.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?;
    topics::verify(&bench.runtime, &servers, TOPIC, result.acked)?;
    Ok(result.bytes as f64 / 1e6 / result.time.as_secs_f64())
}

struct TelemetryClient {
    stream: TcpStream,
    push: PushTelemetryRequest,
}

fn connect(cluster: &Cluster) -> Fallible<Vec<TelemetryClient>> {
    let gauges = (0..SERIES).flat_map(|number| {
        let name = format!("org.apache.kafka.producer.node.request.latency.{}", number * 37 % SERIES);
        encode_gauge(&name, &[("node_id", "node-1"), ("topic", TOPIC)], f64::from(number).sqrt())
    });
    let mut payload = Vec::new();
    Compression::Gzip.compress(&gauges.collect::<Vec<u8>>(), &mut payload);
    let mut clients = Vec::new();
    for port in cluster.kafka_ports().into_iter().cycle().take(CLIENTS as usize) {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        send(&stream, &GetTelemetrySubscriptionsRequest::default())?;
        let subscription = receive::<GetTelemetrySubscriptionsRequest>(&stream)?;
        if subscription.requested_metrics != ["*"] {
            return Err(format!("unexpected subscription: {subscription:?}").into());
        }
        let push = PushTelemetryRequest {
            client_instance_id: subscription.client_instance_id,
            subscription_id: subscription.subscription_id,
            terminating: false,
            compression_type: Compression::Gzip.number().cast_signed(),
            metrics: Some(payload.clone().into()),
        };
        clients.push(TelemetryClient { stream, push });
    }
    Ok(clients)
}

/// Returns the accepted pushes per second. Responses are read at the end, so that slow ones do not lower the load.
fn push_until(cluster: &Cluster, clients: &[TelemetryClient], is_done: impl Fn() -> bool) -> Fallible<f64> {
    let started_at = Instant::now();
    let mut sent = 0;
    for client in clients.iter().cycle().take_while(|_| !is_done()) {
        send(&client.stream, &client.push)?;
        sent += 1;
        if sent % CLIENTS == 0 {
            for id in cluster.ids() {
                cluster.metric(id, "vltava_telemetry_clients")?;
            }
        }
        std::thread::sleep((INTERVAL * sent / CLIENTS).saturating_sub(started_at.elapsed()));
    }
    let elapsed = started_at.elapsed();
    let mut accepted = 0;
    for client in clients.iter().cycle().take(sent as usize) {
        accepted += u32::from(receive::<PushTelemetryRequest>(&client.stream)?.error_code == 0);
    }
    Ok(f64::from(accepted) / elapsed.as_secs_f64())
}

fn send(mut stream: &TcpStream, request: &impl Call) -> Fallible<()> {
    Ok(stream.write_all(&frame_request(0, 0, Some("bench"), request).into_vec().concat())?)
}

fn receive<R: Call>(mut stream: &TcpStream) -> Fallible<R::Response> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame)?;
    Ok(decode_response::<R>(0, frame.into())?.1)
}
