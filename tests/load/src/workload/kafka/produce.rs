//! A producer that writes each burst to one random partition, with several batches in flight.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;
use vltava_history::event::{Acks, PartitionRef, Produce, Role};
use vltava_history::keys::KeyValue;

use crate::producer::{Pipeline, Producer};
use crate::workload::{BurstOptions, pause};
use crate::{Run, Topic};

/// As many batches as brokers remember of an idempotent producer.
const IN_FLIGHT_MAX: usize = 5;

/// Writes until the run is stopped, and returns when every record has an outcome.
pub async fn produce(run: Run, name: String, bursts: BurstOptions) {
    produce_to(run, name, bursts, Acks::All, Run::pick_topic, |_| None).await;
}

/// The same with `acks=1`, the default of many clients. The topics must not relax their durability.
pub async fn produce_with_leader_acks(run: Run, name: String, bursts: BurstOptions) {
    produce_to(run, name, bursts, Acks::Leader, Run::pick_topic, |_| None).await;
}

/// The same to the topics that `pick_topic` returns. `key_of` takes the sequence number of a record that needs
/// no key for compaction.
pub async fn produce_to(
    run: Run,
    name: String,
    bursts: BurstOptions,
    acks: Acks,
    pick_topic: fn(&Run, &mut StdRng) -> Option<Topic>,
    key_of: fn(u64) -> Option<Vec<u8>>,
) {
    let mut random = run.random(&name);
    let client = run.recorder().client(&name, Role::IdempotentProducer);
    let mut producer = Producer::new(run.kafka_cluster(&name));
    if acks == Acks::Leader {
        producer = producer.with_leader_acks();
    }
    let mut next_seq: BTreeMap<PartitionRef, u64> = BTreeMap::new();
    while !run.is_stopped() {
        pause(&mut random, bursts.pause_max).await;
        let Some(topic) = pick_topic(&run, &mut random) else { continue };
        let index = random.random_range(0..topic.partitions.len());
        let partition = topic.partitions[index];
        let place = run.recorder().partition_identity(partition);
        let next_seq = next_seq.entry(partition).or_default();
        let mut ranges = Vec::new();
        let mut batches = Vec::new();
        for _ in 0..random.random_range(1..=IN_FLIGHT_MAX.min(bursts.records_max)) {
            let count = random.random_range(1..=bursts.records_max.div_ceil(IN_FLIGHT_MAX));
            ranges.push((*next_seq, count as u32));
            let record = |seq| {
                let KeyValue { key, value } = place.contents(client, seq, random.random_range(60..400));
                KeyValue { key: key.or_else(|| key_of(seq)), value }
            };
            batches.push((*next_seq..).take(count).map(record).collect());
            *next_seq += count as u64;
        }
        let invoked = run.now();
        let on_outcome = |batch: usize, outcome| {
            let (seq, count) = ranges[batch];
            run.record_kafka_produce(Produce {
                producer: client,
                partition,
                seq,
                count,
                acks,
                invoked,
                completed: run.now(),
                outcome,
            });
        };
        producer.write((&topic, index), batches, Instant::now() + bursts.delivery_timeout, on_outcome).await;
    }
}

/// Writes to one partition as librdkafka does, until the run is stopped and every record is acknowledged. The topic
/// must not be deleted.
pub async fn produce_pipelined(run: Run, name: String, topic: Topic, index: usize, bursts: BurstOptions) {
    let mut random = run.random(&name);
    let producer = run.recorder().client(&name, Role::IdempotentProducer);
    let partition = topic.partitions[index];
    let place = run.recorder().partition_identity(partition);
    let mut pipeline = Pipeline::new(run.kafka_cluster(&name), topic, index);
    // Each batch has one record, so its number is that record's sequence number.
    let mut invoked = Vec::new();
    while !run.is_stopped() || pipeline.unacknowledged() > 0 {
        if pipeline.unacknowledged() == 0 {
            pause(&mut random, bursts.pause_max).await;
        }
        let room = if run.is_stopped() { 0 } else { IN_FLIGHT_MAX - pipeline.unacknowledged() };
        // The pipeline fills slowly during an outage, so that old and new batches meet different refusals.
        let is_adding = pipeline.unacknowledged() == 0 || random.random_bool(0.5);
        let count = if is_adding { random.random_range(1..=3) } else { 0 };
        for _ in 0..room.min(count) {
            let record = place.contents(producer, invoked.len() as u64, random.random_range(60..400));
            pipeline.push(invoked.len(), vec![record]);
            invoked.push(run.now());
        }
        let on_outcome = |number: usize, outcome| {
            run.record_kafka_produce(Produce {
                producer,
                partition,
                seq: number as u64,
                count: 1,
                acks: Acks::All,
                invoked: invoked[number],
                completed: run.now(),
                outcome,
            });
        };
        if let Err(code) = pipeline.send(on_outcome).await {
            return run.report(format!("{name} got {code} at {}, which is fatal to librdkafka", run.now()));
        }
    }
}
