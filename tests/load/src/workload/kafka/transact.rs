//! A producer that writes to several partitions in each transaction. Some incarnations die within a
//! transaction, or continue as zombies after another one has taken their transactional id.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;
use vltava_history::event::{
    Acks, ClientRef, Event, Outcome, PartitionRef, Produce, Role, TransactionBegins, TransactionEnds,
};

use super::PAYMENTS;
use crate::transactional::{PartitionRecords, TransactionalProducer, Version};
use crate::workload::{BurstOptions, pause};
use crate::{RequestError, Run, Topic};

/// Writes payments until the run is stopped. `name` is the transactional id.
pub async fn transact(run: Run, name: String, version: Version, bursts: BurstOptions) {
    run.expect_commits(&name);
    let mut random = run.random(&name);
    let mut zombie: Option<RecordingProducer<'_>> = None;
    let mut incarnation = 0;
    while !run.is_stopped() {
        pause(&mut random, bursts.pause_max).await;
        incarnation += 1;
        let mut producer = RecordingProducer::new(&run, &name, incarnation, version, bursts.delivery_timeout);
        // If it can't begin, the next incarnation tries.
        let mut is_open = producer.begin().await.is_ok();
        if let Some(mut zombie) = zombie.take().filter(|_| is_open) {
            // It was only paused, and does not know that it is fenced.
            zombie.end(true).await;
        }
        for _ in 0..random.random_range(1..30) {
            let Some(topic) = run.topic(PAYMENTS).filter(|_| is_open && !run.is_stopped()) else { break };
            let can_continue = write_and_end(&mut producer, &topic, &mut random, bursts).await;
            pause(&mut random, bursts.pause_max).await;
            is_open = can_continue && producer.begin().await.is_ok();
        }
        if run.is_stopped() && is_open {
            producer.end(false).await;
        }
        let Some(topic) = run.topic(PAYMENTS).filter(|_| is_open && !run.is_stopped()) else { continue };
        // The next incarnation or the coordinator has to abort this.
        let is_written = producer.write(&topic, draw_counts(&topic, &mut random, bursts)).await.is_ok();
        zombie = (is_written && random.random_bool(0.5)).then_some(producer);
    }
}

/// Writes records in the open transaction and ends it. Returns whether the producer can continue.
async fn write_and_end(
    producer: &mut RecordingProducer<'_>,
    topic: &Topic,
    random: &mut StdRng,
    bursts: BurstOptions,
) -> bool {
    let mut is_commit = random.random_bool(0.8);
    for _ in 0..random.random_range(1..=3) {
        if producer.write(topic, draw_counts(topic, random, bursts)).await.is_err() {
            is_commit = false;
            break;
        }
    }
    !producer.is_fenced() && producer.end(is_commit).await && !producer.is_fenced()
}

/// Up to three partitions, each with a number of records.
fn draw_counts(topic: &Topic, random: &mut StdRng, bursts: BurstOptions) -> Vec<(usize, u64)> {
    let indexes: BTreeSet<usize> = (0..3).map(|_| random.random_range(0..topic.partitions.len())).collect();
    let count_max = bursts.records_max.max(1) as u64;
    indexes.into_iter().map(|index| (index, random.random_range(1..=count_max))).collect()
}

/// One incarnation of a transactional producer, which records every step.
pub(super) struct RecordingProducer<'a> {
    run: &'a Run,
    pub client: ClientRef,
    pub producer: TransactionalProducer,
    transactional_id: String,
    next_seq: BTreeMap<PartitionRef, u64>,
    delivery_timeout: Duration,
}

impl<'a> RecordingProducer<'a> {
    pub fn new(
        run: &'a Run,
        id: &str,
        incarnation: u32,
        version: Version,
        delivery_timeout: Duration,
    ) -> Self {
        let name = format!("{id}.{incarnation}");
        Self {
            run,
            client: run.recorder().client(&name, Role::TransactionalProducer),
            producer: TransactionalProducer::new(run.kafka_cluster(&name), id, version),
            transactional_id: id.to_owned(),
            next_seq: BTreeMap::new(),
            delivery_timeout,
        }
    }

    pub fn is_fenced(&self) -> bool {
        self.producer.is_fenced()
    }

    pub fn deadline(&self) -> Instant {
        Instant::now() + self.delivery_timeout
    }

    pub fn report_invalid(&self, error: &RequestError) {
        if let RequestError::InvalidResponse(reason) = error {
            self.run.report(format!("a transactional producer: {reason}"));
        }
    }

    pub async fn begin(&mut self) -> Result<(), RequestError> {
        self.producer.begin(self.deadline()).await.inspect_err(|error| self.report_invalid(error))?;
        let begins = TransactionBegins { producer: self.client, at: self.run.now() };
        self.run.recorder().record(Event::TransactionBegins(begins));
        Ok(())
    }

    /// `counts` has the index of each partition to write to, and its number of records.
    pub async fn write(&mut self, topic: &Topic, counts: Vec<(usize, u64)>) -> Result<(), RequestError> {
        let Self { run, client, .. } = *self;
        let invoked = run.now();
        let mut ranges: Vec<(PartitionRef, u64, u32)> = Vec::new();
        let mut batches = Vec::new();
        for (index, count) in counts {
            let partition = topic.partitions[index];
            let next_seq = self.next_seq.entry(partition).or_default();
            let place = run.recorder().partition_identity(partition);
            let records = (*next_seq..*next_seq + count).map(|seq| place.contents(client, seq, 80)).collect();
            ranges.push((partition, *next_seq, count as u32));
            *next_seq += count;
            batches.push(PartitionRecords { topic: topic.clone(), index, records });
        }
        let on_outcome = |batch: usize, outcome| {
            let (partition, seq, count) = ranges[batch];
            run.record_kafka_produce(Produce {
                producer: client,
                partition,
                seq,
                count,
                acks: Acks::All,
                invoked,
                completed: run.now(),
                outcome,
            });
        };
        let written = self.producer.write(batches, self.deadline(), on_outcome).await;
        written.inspect_err(|error| self.report_invalid(error))
    }

    /// Commits or aborts; returns whether that was acknowledged.
    pub async fn end(&mut self, is_commit: bool) -> bool {
        let invoked = self.run.now();
        let outcome = match self.producer.end(is_commit, self.deadline()).await {
            Ok(()) => Outcome::Ok(()),
            Err((error, is_unknown)) => {
                self.report_invalid(&error);
                if is_unknown {
                    Outcome::Unknown(error.to_string())
                } else {
                    Outcome::Failed(error.to_string())
                }
            }
        };
        let is_acked = outcome == Outcome::Ok(());
        if is_acked && is_commit {
            self.run.note_commit(&self.transactional_id);
        }
        self.run.recorder().record(Event::TransactionEnds(TransactionEnds {
            producer: self.client,
            commits: is_commit,
            invoked,
            completed: self.run.now(),
            outcome,
        }));
        is_acked
    }
}
