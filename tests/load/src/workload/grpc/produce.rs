//! Producers with several records in flight. They differ in their pace and in how they choose partitions.
//!
//! Each writes until the run is stopped, and returns when every record has an outcome.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rand::RngExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, MissedTickBehavior};
use vltava_client::producer::Acks;
use vltava_client::{Certainty, ClientError, Producer, ProducerOptions, Record, Written};
use vltava_history::event::{self, ClientRef, Outcome, PartitionRef, Produce, Role};
use vltava_history::keys::KeyValue;

use crate::workload::{BurstOptions, pause};
use crate::{Run, Topic};

/// The pause after a record was rejected at once: without it a producer would spin.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// Writes each burst to random partitions of a random topic. Linger and pipelining are random, too.
pub async fn produce_bursts(run: Run, name: String, bursts: BurstOptions) {
    let mut random = run.random(&name);
    let options = ProducerOptions {
        request_timeout: Duration::from_secs(5),
        linger: Duration::from_millis(random.random_range(0..10)),
        max_in_flight: random.random_range(1..=5),
        ..producer_options(bursts.delivery_timeout)
    };
    let mut producer = RecordingProducer::new(&run, name, options);
    while !run.is_stopped() {
        pause(&mut random, bursts.pause_max).await;
        let Some(topic) = run.pick_topic(&mut random) else { continue };
        for _ in 0..random.random_range(1..=bursts.records_max as u64) {
            let index = random.random_range(0..topic.partitions.len());
            producer.send(&topic, index, random.random_range(60..400), None).await;
        }
    }
    producer.finish().await;
}

/// Writes `rate` records a second to random partitions.
pub async fn produce_at_rate(run: Run, name: String, topic: Topic, rate: u32) {
    /// Records in flight for each partition, so that a stalled one does not block the others.
    const WINDOW: usize = 150;
    let mut random = run.random(&name);
    let mut producer = RecordingProducer::new(&run, name, producer_options(Duration::from_secs(40)));
    let windows: Vec<_> = topic.partitions.iter().map(|_| Arc::new(Semaphore::new(WINDOW))).collect();
    let started = Instant::now();
    let mut sent = 0;
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    run.until_stopped(async {
        loop {
            ticks.tick().await;
            let due = (started.elapsed().as_secs_f64() * f64::from(rate)) as u64;
            // After a stall it catches up by one second at most.
            for _ in sent.max(due.saturating_sub(u64::from(rate)))..due {
                let first = random.random_range(0..windows.len());
                let mut in_turn = (first..windows.len()).chain(0..first);
                let index = in_turn.find(|index| windows[*index].available_permits() > 0).unwrap_or(first);
                let permit = windows[index].clone().acquire_owned().await.ok();
                producer.send(&topic, index, random.random_range(60..500), permit).await;
            }
            sent = due;
        }
    })
    .await;
    producer.finish().await;
}

#[derive(Clone, Copy, Debug)]
pub struct RoundRobinOptions {
    /// Bytes of a record's value.
    pub size: usize,
    /// Records in flight, for all partitions together.
    pub window: usize,
    /// The pause after each record.
    pub pace: Duration,
    pub acks: Acks,
    pub delivery_timeout: Duration,
}

/// Writes to all partitions in turn. One stalled partition soon stops all acks, which makes it measurable.
pub async fn produce_round_robin(run: Run, name: String, topic: Topic, options: RoundRobinOptions) {
    let RoundRobinOptions { size, window, pace, acks, delivery_timeout } = options;
    let options = ProducerOptions { acks, ..producer_options(delivery_timeout) };
    let mut producer = RecordingProducer::new(&run, name, options);
    let window = Arc::new(Semaphore::new(window));
    for index in (0..topic.partitions.len()).cycle().take_while(|_| !run.is_stopped()) {
        producer.send(&topic, index, size, window.clone().acquire_owned().await.ok()).await;
        if !pace.is_zero() {
            tokio::time::sleep(pace).await;
        }
    }
    producer.finish().await;
}

fn producer_options(delivery_timeout: Duration) -> ProducerOptions {
    ProducerOptions {
        delivery_timeout,
        max_block: delivery_timeout,
        request_timeout: Duration::from_secs(10),
        ..ProducerOptions::default()
    }
}

/// A producer that numbers its records and records their outcomes.
struct RecordingProducer {
    /// Each [`PendingRecord`] holds a clone, so the reference count tells how many are left.
    run: Arc<Run>,
    name: String,
    client: ClientRef,
    acks: event::Acks,
    delivery_timeout: Duration,
    producer: Producer,
    next_seq: BTreeMap<PartitionRef, u64>,
}

impl RecordingProducer {
    fn new(run: &Run, name: String, options: ProducerOptions) -> Self {
        Self {
            run: Arc::new(run.clone()),
            client: run.recorder().client(&name, Role::IdempotentProducer),
            name,
            acks: match options.acks {
                Acks::All => event::Acks::All,
                Acks::Leader => event::Acks::Leader,
                Acks::None => event::Acks::None,
            },
            delivery_timeout: options.delivery_timeout,
            producer: Producer::new(run.grpc_client(), options),
            next_seq: BTreeMap::new(),
        }
    }

    /// Queues a record. The permit is released when its outcome is recorded.
    async fn send(&mut self, topic: &Topic, index: usize, size: usize, permit: Option<OwnedSemaphorePermit>) {
        let partition = topic.partitions[index];
        let next_seq = self.next_seq.entry(partition).or_default();
        let seq = std::mem::replace(next_seq, *next_seq + 1);
        let KeyValue { key, value } =
            self.run.recorder().partition_identity(partition).contents(self.client, seq, size);
        let mut record = Record::new(&topic.name).partition(index as u32);
        if let Some(id) = topic.known_id() {
            record = record.topic_id(id);
        }
        record.key = key.map(Into::into);
        record.value = value.map(Into::into);
        let produce = Produce {
            producer: self.client,
            partition,
            seq,
            count: 1,
            acks: self.acks,
            invoked: self.run.now(),
            completed: self.run.now(),
            outcome: Outcome::Unknown("the callback was not called".to_owned()),
        };
        let pending = Arc::new(PendingRecord {
            run: self.run.clone(),
            produce,
            result: OnceLock::new(),
            _permit: permit,
        });
        // A rejected record's callback is dropped before the error is returned, so both hold it.
        let in_callback = pending.clone();
        let callback = Box::new(move |result| drop(in_callback.result.set(result)));
        if let Err(error) = self.producer.send_with(record, callback).await {
            drop(pending.result.set(Err(error)));
            drop(pending);
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Waits for all outcomes.
    async fn finish(self) {
        let outcomes = async {
            self.producer.flush().await;
            while Arc::strong_count(&self.run) > 1 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        if tokio::time::timeout(2 * self.delivery_timeout, outcomes).await.is_err() {
            self.run.report(format!("{} has records without an outcome long after their timeout", self.name));
        }
    }
}

/// A record in flight, which is recorded when it is dropped. Without a result, as when its process is
/// killed, the outcome is unknown.
struct PendingRecord {
    run: Arc<Run>,
    produce: Produce,
    result: OnceLock<Result<Written, ClientError>>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Drop for PendingRecord {
    fn drop(&mut self) {
        let outcome = match self.result.take() {
            Some(Ok(written)) => Outcome::Ok(written.offset),
            Some(Err(error)) if error.certainty() == Certainty::NotDone => Outcome::Failed(error.to_string()),
            Some(Err(error)) => Outcome::Unknown(error.to_string()),
            None => self.produce.outcome.clone(),
        };
        self.run.record_produce(Produce { completed: self.run.now(), outcome, ..self.produce });
    }
}
