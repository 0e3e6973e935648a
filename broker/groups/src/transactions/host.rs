//! One partition's transactional ids: loads them, runs requests on them, stores the changes, and then
//! responds and writes markers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_coordinator::Token;
use vltava_coordinator::transactions::{Context, Output, Producer, Settings, Transactions};
use vltava_model::{ErrorCode, Refusal, Time};

use super::deleted_topics::TransactionTimes;
use super::job::{Announcement, Job, Turn};
use super::markers::{self, MarkerOutcomes};
use super::{TransactionCoordinators, announcements, records};
use crate::coordinators::host::{Host, TurnResult};
use crate::coordinators::job::{self, PendingReplies};
use crate::coordinators::log::{AppendOutcome, StateLog};
use crate::coordinators::topic::record_max;

const MAX_OUTCOMES_PER_TURN: usize = 256;
/// How many marker outcomes may be queued; further ones block their senders.
const OUTCOME_QUEUE_CAPACITY: usize = 1024;
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The bounds of the time between sweeps for expired ids, and before the first one. A sweep after a start is not
/// immediate, so that a clock that was wrong at boot can be corrected first.
const EXPIRY_INTERVAL_MIN: Duration = Duration::from_secs(1);
const EXPIRY_INTERVAL_MAX: Duration = Duration::from_secs(60);

pub struct TransactionHost {
    coordinators: Arc<TransactionCoordinators>,
    log: StateLog,
    settings: Arc<Settings>,
    started_at: Instant,
    /// When the coordinator started, by the cluster's time, which may have been corrected since.
    started_ms: i64,
    waiting: PendingReplies<Producer>,
    announcements: BTreeMap<Token, Announcement>,
    reports: mpsc::Sender<MarkerOutcomes>,
    outcomes: mpsc::Receiver<MarkerOutcomes>,
    /// Received outcomes. They stay here until a turn that applied them is durable.
    written: Vec<MarkerOutcomes>,
    /// Whether the last sweep left expired ids for the next turn.
    is_sweeping: bool,
}

impl TransactionHost {
    /// The coordinator of a partition that this broker leads.
    pub fn new(coordinators: Arc<TransactionCoordinators>, log: StateLog, settings: Arc<Settings>) -> Self {
        let (reports, outcomes) = mpsc::channel(OUTCOME_QUEUE_CAPACITY);
        let topic = log.handle.partition().topic;
        let partitions = log.state.image().topic(topic).map_or(1, |topic| topic.partition_count().max(1));
        let ids_max = settings.ids_max.div_ceil(partitions as usize);
        let settings = Arc::new(Settings { ids_max, ..Settings::clone(&settings) });
        Self {
            started_ms: log.state.clock.now_ms(),
            coordinators,
            log,
            settings,
            started_at: Instant::now(),
            waiting: PendingReplies::default(),
            announcements: BTreeMap::new(),
            reports,
            outcomes,
            written: Vec::new(),
            is_sweeping: false,
        }
    }

    /// Runs before the turn is durable, so that the announcements travel while it is replicated. The leaders'
    /// verifications are answered in a later turn.
    fn announce_additions(&mut self, output: &Output) {
        for (token, reply) in &output.replies {
            if let Some(Announcement { id, add }) = self.announcements.remove(token)
                && reply.is_ok()
            {
                announcements::announce(&self.coordinators, &id, add);
            }
        }
        self.announcements.retain(|token, _| self.waiting.contains(*token));
    }

    fn now(&self) -> Time {
        Time::new(self.started_at.elapsed())
    }
}

impl Host for TransactionHost {
    type StateMachine = Transactions;
    type Reply = Producer;
    type Record = (Bytes, Option<Bytes>);
    type Effects = Output;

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

    fn on_unloaded(&mut self) {
        // Outcomes are valid only for one state machine: the next one numbers its markers differently.
        (self.reports, self.outcomes) = mpsc::channel(OUTCOME_QUEUE_CAPACITY);
        self.written.clear();
    }

    fn pending_replies(&mut self) -> &mut PendingReplies<Producer> {
        &mut self.waiting
    }

    fn expiry_interval(&self) -> Duration {
        (self.settings.expiration / 2).clamp(EXPIRY_INTERVAL_MIN, EXPIRY_INTERVAL_MAX)
    }

    fn next_tick(&self, transactions: &Transactions) -> Option<Instant> {
        if self.is_sweeping {
            return Some(Instant::now());
        }
        transactions.next_tick().map(|due| self.started_at + due.since_start())
    }

    async fn wait_for_input(&mut self) {
        if self.written.is_empty() {
            self.written.extend(self.outcomes.recv().await);
        }
    }

    /// Deletes expired ids, applies marker outcomes, runs the queued requests in order, and then the timers.
    fn turn(
        &mut self,
        transactions: &mut Transactions,
        jobs: &mut VecDeque<Job>,
        is_expiry_due: bool,
    ) -> TurnResult<Self> {
        while self.written.len() < MAX_OUTCOMES_PER_TURN
            && let Ok(outcome) = self.outcomes.try_recv()
        {
            self.written.push(outcome);
        }
        let mut output = Output::default();
        // Each request may bring a new id, which must not be refused while an expired one takes its place.
        let is_sweep_due = is_expiry_due || self.is_sweeping || !transactions.has_room_for(jobs.len());
        self.is_sweeping = false;
        if is_sweep_due
            && let Some(now_ms) = self.log.state.clock.expiry_ms(self.started_ms, self.settings.expiration)
        {
            let now_ms = self.log.state.image().expiry_time_ms(now_ms, self.settings.expiration);
            transactions.expire(now_ms, &mut output);
            self.is_sweeping = transactions.has_expired_ids(now_ms);
        }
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
        let mut turn = Turn {
            transactions,
            context,
            output: &mut output,
            waiting,
            announcements: &mut self.announcements,
        };
        for MarkerOutcomes { id, number, outcomes } in &self.written {
            turn.transactions.on_marker_outcomes(
                &mut turn.context,
                id,
                *number,
                outcomes.clone(),
                turn.output,
            );
        }
        let executed = job::run_all(jobs, &mut turn);
        turn.transactions.tick(&mut turn.context, turn.output);
        for refusal in &output.violations {
            tracing::error!(%refusal, "a change of a transaction was rolled back");
        }
        self.announce_additions(&output);
        if lacks_ids {
            // Clients that needed one will retry.
            let state = state.clone();
            tokio::spawn(async move { state.producer_ids.refill().await });
        }
        let records =
            output.records.iter().map(|(id, record)| records::encode(id, record.as_ref())).collect();
        TurnResult { records, executed, effects: output }
    }

    async fn append(&self, records: Vec<Self::Record>) -> AppendOutcome {
        self.log.store(records, record_max(&self.log.state.options), APPEND_TIMEOUT).await
    }

    async fn apply_effects(&mut self, transactions: &mut Transactions, output: Output) {
        self.written.clear();
        for (token, reply) in output.replies {
            self.waiting.respond(token, reply);
        }
        for marker in output.markers {
            let record = transactions.describe(&marker.id);
            let started_ms = record.and_then(|record| record.started_ms);
            let decided_ms = record.map_or(0, |record| record.updated_ms);
            let marker = (marker, TransactionTimes { started_ms, decided_ms });
            self.written.extend(markers::write(&self.coordinators, self.log.epoch, marker, &self.reports));
        }
    }

    fn discard_effects(&mut self, _output: Output, _code: ErrorCode) -> bool {
        // While the log rejects appends, tombstones would also fail the requests that only read.
        self.is_sweeping = false;
        !self.written.is_empty()
    }
}
