//! Produce throughput while many clients push their metrics, and the brokers' CPU time for a push.
//!
//! Producers and clients send pre-encoded requests, so that the row measures the brokers' work. Short slices with
//! and without pushes alternate, because throughput drifts by more than the pushes cost.

use std::time::{Duration, Instant};

use vltava_client::Admin;
use vltava_kafka::messages::get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest;
use vltava_kafka::messages::push_telemetry_request::PushTelemetryRequest;
use vltava_model::batch::Compression;
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget};
use vltava_telemetry::otlp::encode_gauge;

use super::{Load, alternate, bare};
use crate::Fallible;
use crate::connection::{self, Connection};
use crate::load::{Meter, RequestBudget, Span};
use crate::runtime::run_step;
use crate::systems::Cluster;
use crate::topics::Topic;

const CLIENTS: usize = 1_000;
const INTERVAL: Duration = Duration::from_secs(10);
/// The slices with pushes add up to one interval, in which each client pushes once and each node is scraped once.
const SLICES: usize = 40;
/// More than a Java producer or consumer of one topic has.
const SERIES: u32 = 200;
const PARTITIONS: usize = 6;

struct MetricsPusher {
    connection: Connection,
    push: Vec<u8>,
}

pub fn throughput(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let cluster = &*load.cluster;
    run_step(Admin::new(cluster.client()?).alter_configs(AlterConfigsRequest {
        target: Some(ConfigTarget { resource: ConfigResource::ClientMetrics.into(), name: "all".into() }),
        set:
            [("metrics".into(), "*".into()), ("interval.ms".into(), INTERVAL.as_millis().to_string())].into(),
        ..AlterConfigsRequest::default()
    }))?;
    // When all brokers serve the topic, they also know the subscription.
    let topic = Topic::create(cluster, "flood", PARTITIONS, load.is_synced)?;
    let mut clients = connect(cluster)?;
    let costs = idle_costs(cluster, &mut clients)?;

    // The byte limit only protects the disk of a fast machine.
    let slice = Span { time: INTERVAL / SLICES as u32, bytes: 2 * load.span.bytes / SLICES as u64 };
    let flood = |span| -> Fallible<f64> {
        let began = Instant::now();
        let records =
            bare::flood(&topic, -1, bare::RECORDS_PER_BATCH, &RequestBudget::new(span, bare::BATCH))?;
        Ok(records as f64 * bare::RECORD as f64 / 1e6 / began.elapsed().as_secs_f64())
    };
    flood(load.span)?;
    let mut turns = (1..).zip(clients.chunks_mut(CLIENTS / SLICES));
    let rates = alternate(SLICES, |has_pushes| {
        if !has_pushes {
            return flood(slice);
        }
        let (turn, clients) = turns.next().ok_or("all clients have pushed")?;
        std::thread::scope(|scope| {
            let pushing = scope.spawn(|| push(clients));
            let flooding = scope.spawn(|| flood(slice));
            if turn <= cluster.count() {
                scrape(cluster, turn)?;
            }
            pushing.join().expect("the thread does not panic")?;
            flooding.join().expect("the thread does not panic")
        })
    })?;
    Ok([rates.ratio_and_means(), costs, vec![accepted_share(&mut clients)?]].concat())
}

/// The CPU time of otherwise idle brokers for a push in microseconds, and for a scrape in milliseconds.
fn idle_costs(cluster: &Cluster<'_>, clients: &mut [MetricsPusher]) -> Fallible<Vec<f64>> {
    let meter = Meter::start(cluster)?;
    std::thread::sleep(INTERVAL / 5);
    let idle = meter.stop()?;
    let meter = Meter::start(cluster)?;
    push(clients)?;
    let accepted = accepted_share(clients)? * CLIENTS as f64;
    let pushes = meter.stop()?;
    let added = pushes.cpu_seconds - idle.cpu_seconds * pushes.seconds / idle.seconds;
    let meter = Meter::start(cluster)?;
    scrape(cluster, 1)?;
    Ok(vec![1e6 * added / accepted, 1e3 * meter.stop()?.cpu_seconds])
}

fn scrape(cluster: &Cluster<'_>, node: usize) -> Fallible<()> {
    cluster.metric(node, "vltava_telemetry_clients").map(drop)
}

fn connect(cluster: &Cluster<'_>) -> Fallible<Vec<MetricsPusher>> {
    let gauges = (0..SERIES).flat_map(|number| {
        let name = format!("org.apache.kafka.producer.node.request.latency.{}", number * 37 % SERIES);
        encode_gauge(&name, &[("node_id", "node-1"), ("topic", "flood")], f64::from(number).sqrt())
    });
    let mut payload = Vec::new();
    Compression::Gzip.compress(&gauges.collect::<Vec<u8>>(), &mut payload);
    let subscribe = |address: &str| {
        let mut connection = Connection::open(address)?;
        let subscription = connection.call(0, &GetTelemetrySubscriptionsRequest::default())?;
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
        Ok(MetricsPusher { connection, push: connection::frame(0, &push) })
    };
    cluster.bootstrap().split(',').cycle().take(CLIENTS).map(subscribe).collect()
}

/// Spreads the pushes evenly. Responses are read later, so that slow ones do not lower the load.
fn push(clients: &mut [MetricsPusher]) -> Fallible<()> {
    let began = Instant::now();
    (0..).zip(clients).try_for_each(|(number, client)| {
        std::thread::sleep((INTERVAL * number / CLIENTS as u32).saturating_sub(began.elapsed()));
        client.connection.send(&client.push)
    })
}

fn accepted_share(clients: &mut [MetricsPusher]) -> Fallible<f64> {
    let each = clients.iter_mut().map(|client| {
        client
            .connection
            .response::<PushTelemetryRequest, _>(0, |response| Ok(f64::from(response.error_code == 0)))
    });
    Ok(each.sum::<Fallible<f64>>()? / CLIENTS as f64)
}
