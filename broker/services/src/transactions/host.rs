//! One partition's transactional ids: loads them, runs requests on them, stores the changes, and then
//! responds and writes markers.
//!
//! As with groups, at most one append is in flight, and if it fails, the transactions are rolled back.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_coordinator::transactions::{Context, Output, Producer, Settings, Transactions};
use vltava_model::{ErrorCode, Refusal, Time};

use super::deleted_topics::TransactionTimes;
use super::job::{Job, Turn};
use super::markers::{self, MarkerOutcomes};
use super::{TransactionCoordinators, records};
use crate::coordinators::host::{Host, RETRY_BACKOFF};
use crate::coordinators::job::{ExecutedJob, PendingReplies};
use crate::coordinators::log::{AppendOutcome, StateLog};
use crate::coordinators::topic::record_max;

/// Also limits the marker outcomes of one turn.
const MAX_JOBS_PER_TURN: usize = 256;
/// How many marker outcomes may be queued; further ones block their senders.
const OUTCOME_QUEUE_CAPACITY: usize = 1024;
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// How often idle transactional ids are expired.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60 * 60);

pub struct TransactionHost {
    coordinators: Arc<TransactionCoordinators>,
    log: StateLog,
    settings: Arc<Settings>,
    started_at: Instant,
    waiting: PendingReplies<Producer>,
}

impl TransactionHost {
    /// The coordinator of a partition that this broker leads.
    pub fn new(coordinators: Arc<TransactionCoordinators>, log: StateLog, settings: Arc<Settings>) -> Self {
        Self { coordinators, log, settings, started_at: Instant::now(), waiting: PendingReplies::default() }
    }

    fn now(&self) -> Time {
        Time::new(self.started_at.elapsed())
    }

    /// Applies marker outcomes, runs the queued requests in order, and then the timers.
    fn turn(
        &mut self,
        transactions: &mut Transactions,
        jobs: &mut VecDeque<Job>,
        written: &[MarkerOutcomes],
        is_expiry_due: bool,
    ) -> (Output, Vec<ExecutedJob>) {
        let mut output = Output::default();
        let mut all_executed = Vec::new();
        let mut lacks_ids = false;
        let state = self.log.state.clone();
        let mut fresh = || {
            let id = state.producer_ids.take();
            lacks_ids |= id.is_none();
            id
        };
        let context =
            Context { now: self.now(), wall_ms: state.clock.now_ms(), next_producer_id: &mut fresh };
        let waiting = &mut self.waiting;
        let mut turn = Turn { transactions, context, output: &mut output, waiting };
        for MarkerOutcomes { id, number, outcomes } in written {
            turn.transactions.on_marker_outcomes(
                &mut turn.context,
                id,
                *number,
                outcomes.clone(),
                turn.output,
            );
        }
        for job in jobs.drain(..) {
            let complete = job.run(&mut turn);
            all_executed.extend(complete.map(|complete| ExecutedJob { complete, after: None }));
        }
        turn.transactions.tick(&mut turn.context, turn.output);
        if is_expiry_due {
            turn.transactions.expire(turn.context.wall_ms, turn.output);
        }
        if lacks_ids {
            // Clients that needed one will retry.
            let state = state.clone();
            tokio::spawn(async move { state.producer_ids.refill().await });
        }
        (output, all_executed)
    }

    /// Serves requests until the log's content is uncertain. Returns the error for the pending requests.
    async fn run(&mut self, mut transactions: Transactions, queue: &mut mpsc::Receiver<Job>) -> ErrorCode {
        // Outcomes are valid only for this state machine: a later one numbers its markers differently.
        let (reports, mut outcomes) = mpsc::channel(OUTCOME_QUEUE_CAPACITY);
        let mut written = Vec::new();
        let mut jobs = VecDeque::new();
        let mut expire = Instant::now() + EXPIRY_INTERVAL;
        loop {
            if written.is_empty() {
                let due = transactions.next_tick().map(|due| self.started_at + due.since_start());
                tokio::select! {
                    biased;
                    job = queue.recv() => match job {
                        Some(job) => jobs.push_back(job),
                        None => return ErrorCode::NotCoordinator,
                    },
                    Some(outcome) = outcomes.recv() => written.push(outcome),
                    () = tokio::time::sleep_until(due.map_or(expire, |due| due.min(expire))) => {}
                }
            }
            while jobs.len() < MAX_JOBS_PER_TURN
                && let Ok(job) = queue.try_recv()
            {
                jobs.push_back(job);
            }
            while written.len() < MAX_JOBS_PER_TURN
                && let Ok(outcome) = outcomes.try_recv()
            {
                written.push(outcome);
            }
            let is_expiry_due = expire <= Instant::now();
            if is_expiry_due {
                expire = Instant::now() + EXPIRY_INTERVAL;
            }
            let before = transactions.clone();
            let first_token = self.waiting.next_token();
            let (output, executed) = self.turn(&mut transactions, &mut jobs, &written, is_expiry_due);
            let records = output.records.iter().map(|(id, record)| records::encode(id, record.as_ref()));
            let records: Vec<_> = records.collect();
            let batch_max = record_max(&self.log.state.options);
            match self.log.store(records, batch_max, APPEND_TIMEOUT).await {
                AppendOutcome::Durable => {
                    written.clear();
                    executed.into_iter().for_each(|executed| executed.complete(Ok(())));
                    for (token, reply) in output.replies {
                        self.waiting.respond(token, reply);
                    }
                    let coordinators = &self.coordinators;
                    let epoch = self.log.epoch;
                    let markers = output.markers.into_iter().map(|marker| {
                        let record = transactions.describe(&marker.id);
                        let started_ms = record.and_then(|record| record.started_ms);
                        let decided_ms = record.map_or(0, |record| record.updated_ms);
                        (marker, TransactionTimes { started_ms, decided_ms })
                    });
                    written.extend(
                        markers.filter_map(|marker| markers::write(coordinators, epoch, marker, &reports)),
                    );
                }
                AppendOutcome::Rejected(code) => {
                    // Requests that were pending before this turn stay pending, and the outcomes are applied
                    // again.
                    transactions = before;
                    executed.into_iter().for_each(|executed| executed.complete(Err(code)));
                    self.waiting.refuse_from(first_token, code);
                    if !written.is_empty() || transactions.next_tick().is_some_and(|due| due <= self.now()) {
                        // The log would reject their records again at once.
                        tokio::time::sleep(RETRY_BACKOFF).await;
                    }
                }
                AppendOutcome::Unknown(code) => {
                    executed.into_iter().for_each(|executed| executed.complete(Err(code)));
                    return code;
                }
            }
        }
    }
}

impl Host for TransactionHost {
    type StateMachine = Transactions;

    const WHAT: &'static str = "transactions";

    fn log(&self) -> &StateLog {
        &self.log
    }

    async fn load(&self) -> Result<Transactions, Refusal> {
        let started = Instant::now();
        let mut transactions = Transactions::new(self.settings.clone());
        let count = self.log.read(|batch, record| {
            if let Some(key) = record.key.filter(|_| !batch.header().is_control)
                && let Some((id, record)) = records::decode(key, record.value)?
            {
                transactions.replay(id, record);
            }
            Ok::<_, records::RecordError>(())
        });
        let count = count.await?;
        transactions.begin(self.now(), self.log.state.clock.now_ms());
        let partition = self.log.handle.partition();
        let took_ms = started.elapsed().as_millis();
        tracing::debug!(%partition, records = count, took_ms, "coordinating transactions");
        Ok(transactions)
    }

    async fn serve(&mut self, transactions: Transactions, queue: &mut mpsc::Receiver<Job>) {
        let code = self.run(transactions, queue).await;
        self.waiting.refuse_from(0, code);
    }
}
