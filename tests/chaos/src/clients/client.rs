//! One instance of a library's client, which records its operations in the history.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use vltava_history::event::{
    Acks, Assign, At, ClientRef, Commit, Event, FetchedCommit, Member, Outcome, PartitionRef, Poll, Produce,
    Reading, Role, SentOffset, TransactionBegins, TransactionEnds,
};
use vltava_load::{Run, Topic};
use vltava_model::Offset;

use super::config::{ClientConfig, Workload};
use super::session::{CallError, DriverEvent, Session};
use crate::faults::CLIENT_SILENCE;

const VALUE_BYTES: usize = 100;
/// More records without an outcome make the producer wait.
const IN_FLIGHT_MAX: usize = 5_000;
/// Of a call that the library reports as retriable.
const ATTEMPTS_MAX: u32 = 10;
/// The libraries round times, and measure them with other clocks.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(100);

struct InFlightRecord {
    partition: PartitionRef,
    seq: u64,
    invoked: At,
}

pub struct RecordingClient<'a> {
    run: &'a Run,
    config: &'a ClientConfig,
    session: Session,
    producer: ClientRef,
    consumer: ClientRef,
    /// The topic that the consumer subscribes to.
    input: &'a Topic,
    sent: u64,
    last_seq: BTreeMap<PartitionRef, u64>,
    in_flight: BTreeMap<u64, InFlightRecord>,
    /// When a record last failed. Those that were queued behind it may fail with it.
    last_failure: Option<At>,
    /// The offsets that were read since each partition's last commit or rebalance.
    uncommitted: BTreeMap<usize, Range<Offset>>,
    /// The partitions whose committed offsets were fetched since their last rebalance.
    fetched: BTreeSet<usize>,
}

impl<'a> RecordingClient<'a> {
    pub async fn open(run: &'a Run, config: &'a ClientConfig, input: &'a Topic) -> Result<Self, CallError> {
        let is_transactional = config.workload.is_transactional();
        let declare = |role| run.recorder().client(&config.name(), role);
        let mut client = Self {
            run,
            config,
            session: Session::connect(config.driver_port).await?,
            producer: declare(if is_transactional {
                Role::TransactionalProducer
            } else {
                Role::IdempotentProducer
            }),
            consumer: declare(if is_transactional { Role::CommittedConsumer } else { Role::Consumer }),
            input,
            sent: 0,
            last_seq: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            last_failure: None,
            uncommitted: BTreeMap::new(),
            fetched: BTreeSet::new(),
        };
        run.log(&format!(
            "{} is producer {} and consumer {}",
            config.name(),
            client.producer,
            client.consumer
        ));
        if let Some(group) = config.group() {
            client.record(Event::Member(Member { client: client.consumer, group }));
        }
        client.call(&format!("open {} {}", input.name, config.properties())).await.map_err(inexcusable)?;
        if is_transactional {
            client.call_with_retries("init").await?;
        }
        Ok(client)
    }

    fn record(&self, event: Event) {
        self.run.recorder().record(event);
    }

    /// Logs an error after which the client continues, unless it is a violation.
    fn tolerate(&self, error: CallError) -> Result<(), CallError> {
        if let CallError::Violation(_) = error {
            return Err(error);
        }
        self.run.log(&format!("{}: {error}", self.config.name()));
        Ok(())
    }

    /// Whether the library may have abandoned a request since then, which can still reach the broker.
    fn may_have_retried_since(&self, invoked: At) -> bool {
        self.run.now().since(invoked) >= CLIENT_SILENCE
    }

    async fn call_with_retries(&mut self, command: &str) -> Result<(), CallError> {
        for _ in 1..ATTEMPTS_MAX {
            match self.call(command).await {
                Err(error @ CallError::Retriable(_)) => self.tolerate(error)?,
                result => return result,
            }
        }
        self.call(command).await
    }

    async fn call(&mut self, command: &str) -> Result<(), CallError> {
        let invoked = self.run.now();
        let mut events = Vec::new();
        let result = self.session.call(command, &mut events).await;
        let consumer = self.consumer;
        for event in events {
            match event {
                DriverEvent::Delivered { number, offset } => self.complete(number, Outcome::Ok(offset)),
                DriverEvent::Undelivered { number, reason } => self.fail(number, reason),
                DriverEvent::Record { index, offset, value } => {
                    let poll =
                        self.run.empty_poll(consumer, self.input.partitions[index], Reading::DuringLoad);
                    self.run
                        .record_poll(Poll { invoked, ..poll }, [(offset, None, Some(&*value))].into_iter());
                    self.uncommitted.entry(index).or_insert(offset..offset).end = offset.next();
                }
                DriverEvent::Rebalanced { index } => self.forget_position(index),
                DriverEvent::CommittedOffset { index, offset } if result.is_ok() => {
                    let partition = self.input.partitions[index];
                    let completed = self.run.now();
                    self.record(Event::FetchedCommit(FetchedCommit {
                        consumer,
                        partition,
                        offset,
                        invoked,
                        completed,
                    }));
                    self.fetched.insert(index);
                }
                DriverEvent::CommittedOffset { .. }
                | DriverEvent::Row(_)
                | DriverEvent::Unreliable { .. } => {}
            }
        }
        result
    }
}

/// Producing.
impl RecordingClient<'_> {
    pub async fn send(&mut self, topic: &Topic, index: usize) -> Result<(), CallError> {
        if self.in_flight.len() >= IN_FLIGHT_MAX {
            self.flush().await?;
        }
        let partition = topic.partitions[index];
        let seq = *self.last_seq.entry(partition).and_modify(|seq| *seq += 1).or_default();
        let record =
            self.run.recorder().partition_identity(partition).contents(self.producer, seq, VALUE_BYTES);
        let value = BASE64_STANDARD.encode(record.value.unwrap_or_default());
        self.sent += 1;
        self.in_flight.insert(self.sent, InFlightRecord { partition, seq, invoked: self.run.now() });
        self.call(&format!("send {} {} {index} {value}", self.sent, topic.name)).await
    }

    pub async fn flush(&mut self) -> Result<(), CallError> {
        self.call("flush").await
    }

    /// The outcome is unknown whatever the reason, because an earlier attempt may have been written.
    fn fail(&mut self, number: u64, reason: String) {
        let Some(&InFlightRecord { invoked, .. }) = self.in_flight.get(&number) else { return };
        let age = self.run.now().since(invoked);
        if self.last_failure.is_none_or(|failure| failure < invoked) {
            let message = format!("{}: a record failed after {age:.1?}: {reason}", self.config.name());
            // A transactional producer may have been fenced, but the others have only transient errors.
            if self.config.workload == Workload::Idempotent
                && age + CLOCK_TOLERANCE < self.config.delivery_timeout()
            {
                self.run.report(message);
            } else {
                self.run.log(&message);
            }
        }
        self.last_failure = Some(self.run.now());
        self.complete(number, Outcome::Unknown(reason));
    }

    fn complete(&mut self, number: u64, outcome: Outcome<Option<Offset>>) {
        let Some(InFlightRecord { partition, seq, invoked }) = self.in_flight.remove(&number) else { return };
        if self.config.workload == Workload::Idempotent && matches!(outcome, Outcome::Ok(_)) {
            self.run.note_commit(&self.config.name());
        }
        self.run.record_kafka_produce(Produce {
            producer: self.producer,
            partition,
            seq,
            count: 1,
            acks: Acks::All,
            invoked,
            completed: self.run.now(),
            outcome,
        });
    }

    fn abandon_records(&mut self) {
        while let Some(&number) = self.in_flight.keys().next() {
            self.complete(number, Outcome::Unknown("the producer reported no outcome".to_owned()));
        }
    }
}

/// Consuming.
impl RecordingClient<'_> {
    /// Returns whether there are offsets to commit.
    pub async fn poll(&mut self) -> Result<bool, CallError> {
        self.call("poll").await.map_err(inexcusable)?;
        Ok(!self.uncommitted.is_empty())
    }

    fn forget_position(&mut self, index: usize) {
        self.uncommitted.remove(&index);
        self.fetched.remove(&index);
        let partition = self.input.partitions[index];
        self.record(Event::Assign(Assign {
            consumer: self.consumer,
            partition,
            from: None,
            at: self.run.now(),
        }));
    }

    /// The checker takes a member's last fetch of an offset for the time since which it owns the partition, so
    /// one precedes the first commit after each rebalance. `should_verify` asks for one in any case.
    pub async fn commit_offsets(&mut self, should_verify: bool) -> Result<(), CallError> {
        if should_verify || self.uncommitted.keys().any(|index| !self.fetched.contains(index)) {
            let indexes: Vec<String> = self.uncommitted.keys().map(usize::to_string).collect();
            if let Err(error) = self.call(&format!("fetch-offsets {}", indexes.join(" "))).await {
                return self.tolerate(error);
            }
        }
        let offsets = std::mem::take(&mut self.uncommitted);
        if offsets.is_empty() {
            return Ok(());
        }
        let invoked = self.run.now();
        let result = self.call(&format!("commit-offsets {}", format_offsets(&offsets))).await;
        for (index, read) in offsets {
            let commit = Commit {
                consumer: self.consumer,
                partition: self.input.partitions[index],
                offset: read.end,
                invoked,
                completed: self.run.now(),
                outcome: outcome(&result),
            };
            if result.is_ok() && self.may_have_retried_since(invoked) {
                let outcome = Outcome::Unknown("an earlier attempt may still arrive".to_owned());
                self.record(Event::Commit(Commit { outcome, ..commit.clone() }));
            }
            self.record(Event::Commit(commit));
        }
        result.map(|()| self.run.note_commit(&self.config.name())).or_else(|error| self.tolerate(error))
    }
}

/// Transactions.
impl RecordingClient<'_> {
    pub async fn begin(&mut self) -> Result<(), CallError> {
        self.call("begin").await?;
        self.last_failure = None;
        self.record(Event::TransactionBegins(TransactionBegins {
            producer: self.producer,
            at: self.run.now(),
        }));
        Ok(())
    }

    /// Sends a record to each of the partitions, and returns whether the transaction can still commit.
    pub async fn write(&mut self, topic: &Topic, indexes: &[usize]) -> Result<bool, CallError> {
        let sent = async {
            for index in indexes {
                self.send(topic, *index).await?;
            }
            self.flush().await
        };
        match sent.await {
            Ok(()) => Ok(self.last_failure.is_none()),
            Err(error) => self.tolerate(error).map(|()| false),
        }
    }

    /// Commits or aborts, together with the offsets of the records that were read. After an error, the client
    /// must be replaced.
    pub async fn end(&mut self, should_commit: bool) -> Result<(), CallError> {
        let invoked = self.run.now();
        let is_processor = self.config.workload == Workload::Processor;
        let has_offsets = !is_processor || self.send_offsets().await?;
        let mut commits = should_commit && has_offsets;
        let mut result = self.call_with_retries(if commits { "commit" } else { "abort" }).await;
        if commits && let Err(CallError::Failed(reason)) = &result {
            self.run.log(&format!("{}: {reason}", self.config.name()));
            result = self.call_with_retries("abort").await;
            // If the library lets the application abort, the failed commit must never take effect.
            commits = result.is_err();
        }
        self.abandon_records();
        self.record(Event::TransactionEnds(TransactionEnds {
            producer: self.producer,
            commits,
            invoked,
            completed: self.run.now(),
            outcome: outcome(&result),
        }));
        result?;
        if commits {
            self.run.note_commit(&self.config.name());
        }
        if is_processor && !commits {
            (0..self.input.partitions.len()).for_each(|index| self.forget_position(index));
            self.call_with_retries("rewind").await?;
        }
        Ok(())
    }

    /// Returns whether the transaction can still commit.
    async fn send_offsets(&mut self) -> Result<bool, CallError> {
        let offsets = std::mem::take(&mut self.uncommitted);
        if offsets.is_empty() {
            return Ok(false);
        }
        let invoked = self.run.now();
        let result = self.call_with_retries(&format!("send-offsets {}", format_offsets(&offsets))).await;
        for (index, read) in offsets {
            self.record(Event::SentOffset(SentOffset {
                producer: self.producer,
                consumer: self.consumer,
                partition: self.input.partitions[index],
                from: read.start,
                to: read.end,
                invoked,
                completed: self.run.now(),
                outcome: outcome(&result),
            }));
        }
        result.map(|()| true).or_else(|error| self.tolerate(error).map(|()| false))
    }
}

impl Drop for RecordingClient<'_> {
    fn drop(&mut self) {
        self.abandon_records();
    }
}

pub fn inexcusable(error: CallError) -> CallError {
    CallError::Violation(error.to_string())
}

fn outcome(result: &Result<(), CallError>) -> Outcome<()> {
    result.as_ref().map_or_else(|error| Outcome::Unknown(error.to_string()), |()| Outcome::Ok(()))
}

fn format_offsets(offsets: &BTreeMap<usize, Range<Offset>>) -> String {
    offsets.iter().map(|(index, read)| format!("{index}={}", read.end)).collect::<Vec<_>>().join(" ")
}
