//! A consume-transform-produce loop: it reads payments in a group, and writes a receipt for each of them in
//! one transaction with the group's offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;
use vltava_history::event::{ClientRef, Event, Outcome, Reading, Role, SentOffset};
use vltava_model::{ErrorCode, Offset};

use super::transact::RecordingProducer;
use super::{
    FETCH_WAIT, HEARTBEAT_INTERVAL, PAYMENTS, PROCESSORS, RECEIPTS, REJOIN_BACKOFF_MAX, join_and_assign,
};
use crate::committed::Isolation;
use crate::consumer::Consumer;
use crate::member::Member;
use crate::transactional::Version;
use crate::workload::pause;
use crate::{RequestError, Run, Topic};

/// The longest pause between two incarnations.
const DOWNTIME_MAX: Duration = Duration::from_secs(3);

/// Runs one processor after the other until the run is stopped. `name` is the transactional id.
pub async fn process(run: Run, name: String, version: Version, delivery_timeout: Duration) {
    run.expect_commits(PROCESSORS.id);
    let mut random = run.random(&name);
    let mut incarnation = 0;
    let mut transactions = 0;
    while !run.is_stopped() {
        pause(&mut random, DOWNTIME_MAX).await;
        let Some((payments, receipts)) = run.topic(PAYMENTS).zip(run.topic(RECEIPTS)) else { continue };
        incarnation += 1;
        let reader = format!("{name} reader.{incarnation}");
        let mut processor = Processor {
            run: &run,
            client: PROCESSORS.declare_member(&run, &reader, Role::CommittedConsumer),
            member: Member::new(run.kafka_cluster(&name), PROCESSORS.protocol, PROCESSORS.id, None),
            consumer: Consumer::with_isolation(run.kafka_cluster(&name), Isolation::ReadCommitted),
            writer: RecordingProducer::new(&run, &name, incarnation, version, delivery_timeout),
            payments,
            receipts,
            committed: BTreeMap::new(),
            transactions: &mut transactions,
            ends_at: Instant::now() + Duration::from_millis(random.random_range(5_000..40_000)),
        };
        while !processor.has_ended() {
            if let Err(error) = processor.join_and_process(&mut random).await {
                processor.writer.report_invalid(&error);
                pause(&mut random, REJOIN_BACKOFF_MAX).await;
            }
        }
        if random.random_bool(0.5) {
            // If the coordinator can't be reached, the session expires later.
            let _ = processor.member.leave().await;
        }
    }
}

/// One incarnation of the loop.
struct Processor<'a> {
    run: &'a Run,
    client: ClientRef,
    member: Member,
    consumer: Consumer,
    writer: RecordingProducer<'a>,
    payments: Topic,
    receipts: Topic,
    /// For each partition of the payments, the offset up to which receipts are committed.
    committed: BTreeMap<usize, Offset>,
    /// How many all incarnations have begun.
    transactions: &'a mut usize,
    ends_at: Instant,
}

impl Processor<'_> {
    fn has_ended(&self) -> bool {
        self.run.is_stopped() || self.writer.is_fenced() || Instant::now() >= self.ends_at
    }

    /// Joins, and processes the assigned partitions until the next rebalance or error.
    async fn join_and_process(&mut self, random: &mut StdRng) -> Result<(), RequestError> {
        self.committed.clear();
        let Self { run, client, member, consumer, payments, committed, .. } = self;
        join_and_assign(run, *client, member, consumer, payments, committed).await?;
        let mut heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        while !self.has_ended() {
            let records = self.poll().await?;
            if records > 0 {
                self.write_receipts(records, random).await?;
            }
            if Instant::now() >= heartbeat_at {
                self.member.heartbeat().await?;
                heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
            }
        }
        Ok(())
    }

    /// Returns the number of records read.
    async fn poll(&mut self) -> Result<u64, RequestError> {
        let invoked = self.run.now();
        let partitions = match self.consumer.poll(FETCH_WAIT).await {
            Ok(partitions) => partitions,
            Err(error) if !error.is_retriable() => return Err(error),
            // A partition without a leader is no reason to leave the group.
            Err(_) => {
                tokio::time::sleep(FETCH_WAIT).await;
                return Ok(0);
            }
        };
        let mut total = 0;
        for fetched in &partitions {
            fetched.record(self.run, self.client, Reading::DuringLoad, invoked);
            match &fetched.records {
                Ok(records) => total += records.len() as u64,
                Err(error @ RequestError::InvalidResponse(_)) => return Err(error.clone()),
                Err(error @ RequestError::Refused(ErrorCode::OffsetOutOfRange)) => {
                    let partition = fetched.partition;
                    self.run.report(format!("a group's offset of partition {partition} is out of range"));
                    return Err(error.clone());
                }
                Err(_) => tokio::time::sleep(FETCH_WAIT).await,
            }
        }
        Ok(total)
    }

    /// Writes `count` receipts and the offsets in one transaction.
    async fn write_receipts(&mut self, count: u64, random: &mut StdRng) -> Result<(), RequestError> {
        self.writer.begin().await?;
        // In turn, because a run has recovered only once each partition has been written, and chance can miss one for long.
        let index = *self.transactions % self.receipts.partitions.len();
        *self.transactions += 1;
        let written = match self.writer.write(&self.receipts, vec![(index, count)]).await {
            Ok(()) => self.send_offsets().await,
            failed => failed,
        };
        let is_commit = written.is_ok() && random.random_bool(0.9);
        let has_ended = self.writer.end(is_commit).await;
        written?;
        if !(has_ended && is_commit) {
            // Makes it rejoin and resume at the group's offsets, whichever those are.
            return Err(RequestError::Refused(ErrorCode::TransactionAbortable));
        }
        self.committed.extend(self.consumer.positions().map(|(_, index, next)| (index, next)));
        self.run.note_commit(self.member.group());
        Ok(())
    }

    async fn send_offsets(&mut self) -> Result<(), RequestError> {
        let positions = self.consumer.positions().map(|(_, index, next)| (index, next));
        let offsets: Vec<_> =
            positions.filter(|(index, next)| self.committed.get(index) != Some(next)).collect();
        let invoked = self.run.now();
        let deadline = self.writer.deadline();
        let producer = &mut self.writer.producer;
        let sent = producer.send_offsets(&mut self.member, &self.payments, &offsets, deadline).await;
        let outcome = match &sent {
            Ok(()) => Outcome::Ok(()),
            // The transaction is aborted then, so the real outcome does not matter.
            Err(error) => Outcome::Unknown(error.to_string()),
        };
        let completed = self.run.now();
        for (index, to) in offsets {
            self.run.recorder().record(Event::SentOffset(SentOffset {
                producer: self.writer.client,
                consumer: self.client,
                partition: self.payments.partitions[index],
                from: self.committed.get(&index).copied().unwrap_or(to),
                to,
                invoked,
                completed,
                outcome: outcome.clone(),
            }));
        }
        sent
    }
}
