//! Producers of jobs. Each writes until the run is stopped.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use vltava_client::{
    Certainty, Client, ClientError, Producer, ProducerOptions, Record, TransactionError,
    TransactionalOptions, TransactionalProducer, Written,
};
use vltava_history::combined::{Feature, Job, JobId, WriteOutcome};
use vltava_model::ErrorCode;

use super::{CombinedTopic, JOB_HEADER, POLL_INTERVAL, REQUEST_TIMEOUT, TIME_TO_LIVE_MS};
use crate::workload::{now_ms, pause};

const PAUSE_MAX: Duration = Duration::from_millis(1_000);
const BURST_MAX: usize = 4;
const DELAY_MAX_MS: i64 = 2_500;
/// Few, so that compaction and key order have work to do.
const SHARED_KEYS: u32 = 6;
/// The header form of id 1, which the harness registers for the topic.
const SCHEMA_ID: &[u8] = &[0, 0, 0, 0, 1];

pub(super) struct NewJob {
    pub id: JobId,
    pub record: Record,
    /// Whether it is scheduled, and no other job has its key.
    pub is_cancellable: bool,
}

fn producer_options() -> ProducerOptions {
    ProducerOptions {
        delivery_timeout: REQUEST_TIMEOUT,
        max_block: REQUEST_TIMEOUT / 2,
        request_timeout: REQUEST_TIMEOUT / 2,
        ..ProducerOptions::default()
    }
}

/// The value of a job's record, unless it is a tombstone.
pub(super) fn value_of(job: JobId) -> String {
    format!("value of job {job}")
}

impl CombinedTopic {
    /// Adds a job to the history.
    pub(super) fn draw_job(&self, random: &mut StdRng, is_transactional: bool) -> NewJob {
        let mut history = self.history();
        let id = history.jobs.len();
        let sent_ms = now_ms();
        let is_scheduled = self.setup.has(Feature::Schedules) && random.random();
        // Compaction never excuses the absence of such a job.
        let has_own_key = random.random_ratio(1, 3);
        let shared_key = random.random_range(0..SHARED_KEYS);
        let job = Job {
            key: if has_own_key { format!("own {id}") } else { format!("shared {shared_key}") },
            sent_ms,
            is_tombstone: self.setup.has(Feature::Compaction) && random.random_ratio(1, 6),
            is_transactional,
            is_stale: self.setup.has(Feature::TimeToLive) && random.random_ratio(1, 5),
            due_ms: is_scheduled.then(|| sent_ms + random.random_range(0..DELAY_MAX_MS)),
            ..Job::default()
        };
        let mut record = match job.due_ms {
            Some(due_ms) => Record::new(self.scheduled_topic()).header("deliver-at", due_ms.to_string()),
            None => Record::new(self.name.clone()).topic_id(self.id()),
        };
        record = record.key(job.key.clone()).header(JOB_HEADER, id.to_string());
        if !job.is_tombstone {
            record = record.value(value_of(id));
        }
        if self.setup.has(Feature::SchemaValidation) && !job.is_tombstone {
            record = record.header("__value_schema_id", SCHEMA_ID);
        }
        if job.is_stale {
            record = record.timestamp_ms(sent_ms - 2 * TIME_TO_LIVE_MS);
        }
        history.jobs.push(job);
        NewJob { id, record, is_cancellable: is_scheduled && has_own_key }
    }

    /// Writes bursts of jobs, and cancels some of the scheduled ones after a pause.
    pub(super) async fn produce(&self, host: u32) {
        let mut random = self.random(&format!("producer {host}"));
        let client = self.run.grpc_client();
        let producer = Producer::new(client.clone(), producer_options());
        while self.wait_to_produce(&client).await {
            let mut pending = Vec::new();
            for _ in 0..random.random_range(1..=BURST_MAX) {
                let NewJob { id, record, is_cancellable } = self.draw_job(&mut random, false);
                pending.push((id, is_cancellable, producer.send(record).await));
            }
            let mut cancelled = Vec::new();
            for (id, is_cancellable, delivery) in pending {
                let result: Result<Written, ClientError> = async { delivery?.await }.await;
                let outcome = self.write_outcome(&result);
                self.history().jobs[id].outcome = outcome;
                // A job with an unknown outcome could be appended after its cancellation.
                if let Ok(written) = result
                    && is_cancellable
                    && random.random_ratio(2, 3)
                {
                    cancelled.push((id, written.partition));
                }
            }
            if self.setup.has(Feature::SchemaValidation) {
                self.produce_without_schema(&client, &mut random).await;
            }
            pause(&mut random, PAUSE_MAX).await;
            for (id, partition) in cancelled {
                let key = self.history().jobs[id].key.clone();
                // The partition is explicit, because a producer that races with an expansion has no guarantee.
                let record = Record::new(self.scheduled_topic()).partition(partition.get()).key(key);
                let result =
                    async { producer.send(record.header("deliver-replace", "true")).await?.await }.await;
                let outcome = self.write_outcome(&result);
                self.history().jobs[id].cancellation = Some(outcome);
            }
        }
    }

    async fn produce_without_schema(&self, client: &Client, random: &mut StdRng) {
        let is_scheduled = self.setup.has(Feature::Schedules) && random.random();
        let topic = if is_scheduled { self.scheduled_topic() } else { self.name.clone() };
        let producer = Producer::new(client.clone(), producer_options());
        let record = Record::new(topic.clone()).key("invalid").value("no schema id");
        let result: Result<Written, ClientError> = async { producer.send(record).await?.await }.await;
        match result {
            Ok(_) => self.run.report(format!("{topic} accepted a record without a schema id")),
            Err(error) => self.history().has_schema_refusal |= error.code() == ErrorCode::InvalidRecord,
        }
    }

    /// Waits while producers are paused. Returns `false` when the run is stopped.
    async fn wait_to_produce(&self, client: &Client) -> bool {
        while !self.producers.is_open() && self.run.sleep(POLL_INTERVAL).await {}
        self.discover_partitions(client).await;
        !self.run.is_stopped()
    }

    /// Refreshes a producer's metadata as soon as partitions were added: their first records are at risk.
    async fn discover_partitions(&self, client: &Client) {
        let count = self.partitions.load(Ordering::SeqCst) as usize;
        if client.topic(&self.name).await.is_ok_and(|topic| topic.partitions.len() < count) {
            let mut topics = vec![self.name.clone()];
            topics.extend(self.setup.has(Feature::Schedules).then(|| self.scheduled_topic()));
            self.note_error("metadata", client.refresh(&topics).await);
        }
    }

    fn write_outcome(&self, result: &Result<Written, ClientError>) -> WriteOutcome {
        let outcome = match result {
            Ok(_) => WriteOutcome::Committed(now_ms()),
            Err(error) if matches!(error.certainty(), Certainty::NotDone) => WriteOutcome::Failed,
            Err(_) => WriteOutcome::Unknown,
        };
        self.note_error("produce", result.as_ref().map_err(Clone::clone));
        outcome
    }

    /// Writes transactions that span the topic and its scheduled topic, and aborts some.
    pub(super) async fn produce_transactions(&self) {
        let mut random = self.random("transactions");
        let client = self.run.grpc_client();
        let options = TransactionalOptions {
            timeout: REQUEST_TIMEOUT,
            producer: producer_options(),
            ..TransactionalOptions::new(self.name.clone())
        };
        while self.run.sleep(POLL_INTERVAL).await {
            let created = TransactionalProducer::new(client.clone(), options.clone()).await;
            let Some(mut producer) = self.note_error("transactions", created) else { continue };
            while self.run.sleep(POLL_INTERVAL).await && self.wait_to_produce(&client).await {
                let mut jobs = Vec::new();
                let result = self.transact(&mut producer, &mut random, &mut jobs).await;
                let outcome = match result {
                    Ok(outcome) => outcome,
                    Err(TransactionError::Aborted(_)) => WriteOutcome::Failed,
                    Err(_) => WriteOutcome::Unknown,
                };
                for id in jobs {
                    self.history().jobs[id].outcome = outcome;
                }
                if result.is_err() {
                    break;
                }
            }
        }
    }

    async fn transact(
        &self,
        producer: &mut TransactionalProducer,
        random: &mut StdRng,
        jobs: &mut Vec<JobId>,
    ) -> Result<WriteOutcome, TransactionError> {
        let mut transaction = producer.begin().await?;
        for _ in 0..random.random_range(1..=BURST_MAX) {
            let job = self.draw_job(random, true);
            jobs.push(job.id);
            transaction.send(job.record).await?;
        }
        pause(random, PAUSE_MAX).await;
        if random.random() {
            transaction.abort().await.map(|()| WriteOutcome::Failed)
        } else {
            transaction.commit().await.map(|()| WriteOutcome::Committed(now_ms()))
        }
    }
}
