//! Vltava's gRPC listener with the Rust client, relative to its Kafka listener with librdkafka.
//!
//! The clients differ and may limit the rates, so the broker's CPU time is reported for both.

use std::time::Duration;

use vltava_client::producer::Acks;
use vltava_client::{Consumer, ConsumerOptions, Producer, ProducerOptions, Record, StartAt};

use super::{Load, bare, clients, tls};
use crate::Fallible;
use crate::load::{Meter, RequestBudget, Span};
use crate::runtime::run_step;
use crate::topics::Topic;

const PARTITIONS: usize = 6;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The ratio of the rates, both rates and both CPU costs, from the results of `Cost::of_bytes`.
fn figures(grpc: &[f64], kafka: &[f64]) -> Vec<f64> {
    vec![grpc[1] / kafka[1], grpc[1], kafka[1], grpc[0], kafka[0]]
}

pub fn produce(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let config = clients::config(&load.cluster.bootstrap());
    let (records, cost) = clients::produce(load, config, bare::RECORD, clients::BATCH)?;
    let kafka = cost.of_bytes(records * bare::RECORD as u64);
    let topic = Topic::create(load.cluster, "grpc", PARTITIONS, load.is_synced)?;
    let grpc = run_step(write(load, &topic))?;
    topic.delete(load.cluster)?;
    Ok(figures(&grpc, &kafka))
}

async fn write(load: &Load<'_, '_>, topic: &Topic) -> Fallible<Vec<f64>> {
    // The same settings as librdkafka has.
    let options = ProducerOptions {
        acks: Acks::Leader,
        idempotence: false,
        batch_size: clients::BATCH,
        ..ProducerOptions::default()
    };
    let producer = Producer::new(load.cluster.client()?, options);
    let record = || Record::new(&topic.name).value(bare::VALUE.clone());
    // The first record also connects.
    producer.send(record()).await?.await?;
    let meter = Meter::start(load.cluster)?;
    let budget = RequestBudget::new(load.span, bare::RECORD);
    let mut sent = 0;
    while budget.take() {
        // A failed record shows when the end offsets are verified.
        producer.send_with(record(), Box::new(drop)).await?;
        sent += 1;
    }
    producer.flush().await;
    let cost = meter.stop()?;
    bare::expect(topic, sent + 1)?;
    Ok(cost.of_bytes(sent * bare::RECORD as u64))
}

pub fn consume(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let topic = Topic::create(load.cluster, "grpc", PARTITIONS, load.is_synced)?;
    let backlog = Span { time: TIMEOUT, bytes: load.span.bytes / 2 };
    bare::fill(&topic, 1, &RequestBudget::new(backlog, bare::BATCH))?;
    // Keeps writeback out of the measurement.
    rustix::fs::sync();
    let config = clients::config(&load.cluster.bootstrap());
    let (cost, bytes) = tls::read(load.cluster, &topic, config)?;
    let grpc = run_step(read(load, &topic, bytes))?;
    topic.delete(load.cluster)?;
    Ok(figures(&grpc, &cost.of_bytes(bytes)))
}

async fn read(load: &Load<'_, '_>, topic: &Topic, expected: u64) -> Fallible<Vec<f64>> {
    let mut consumer = Consumer::new(load.cluster.client()?, ConsumerOptions::default());
    let meter = Meter::start(load.cluster)?;
    consumer.assign_topic(&topic.name, StartAt::Earliest).await?;
    let mut bytes = 0;
    while bytes < expected {
        let records = consumer.poll(TIMEOUT).await?;
        if records.is_empty() {
            return Err(format!("only {bytes} of {expected} bytes arrived").into());
        }
        bytes += records.iter().flat_map(|record| &record.value).map(|value| value.len() as u64).sum::<u64>();
    }
    Ok(meter.stop()?.of_bytes(bytes))
}
