//! One transactional id: its producer, and its current or last transaction.

use std::time::Duration;

use imbl::OrdSet;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{ErrorCode, ProducerEpoch, Time};

use super::markers::PendingMarkers;
use super::record::{LAST_EPOCH, RetryState, TransactionRecord, TransactionState};
use super::request::{
    Add, Context, End, Init, Marker, Outcome, Output, Producer, Reply, Request, Settings, Version,
};
use crate::ids::TransactionalId;
use crate::offsets::OffsetKey;
use crate::output::Token;

/// How many requests may wait for one transaction to end. A transactional id never has more than a few
/// producers at a time.
const WAITING_MAX: usize = 8;

#[derive(Clone, Debug)]
pub(super) struct Transaction {
    pub stored: TransactionRecord,
    /// When an ongoing transaction is aborted.
    expires: Time,
    /// Set while the transaction is ending.
    markers: Option<PendingMarkers>,
    /// Requests that wait for the markers.
    waiting: Vec<PendingRequest>,
    /// When its next tick is scheduled.
    pub due: Option<Time>,
}

/// A request that waits for the end of the last transaction.
#[derive(Clone, Debug)]
pub(super) struct PendingRequest {
    pub token: Token,
    pub request: Request,
    /// When it fails with `CONCURRENT_TRANSACTIONS`.
    pub deadline: Time,
}

impl Transaction {
    /// The first producer of a transactional id.
    pub fn new(context: &mut Context, init: &Init) -> Result<Self, ErrorCode> {
        let id = (context.next_producer_id)().ok_or(ErrorCode::CoordinatorLoadInProgress)?;
        let stored = TransactionRecord {
            producer: Producer { id, epoch: ProducerEpoch::ZERO },
            previous_id: None,
            next_id: None,
            version: Version::V1,
            timeout: init.timeout,
            state: TransactionState::Empty,
            partitions: OrdSet::new(),
            updated_ms: context.wall_ms,
            started_ms: None,
            retries: RetryState { previous: init.current, aborted: None },
        };
        Ok(Self::from_record(stored))
    }

    /// Restores it from the log; see [`Self::begin`].
    pub fn from_record(mut stored: TransactionRecord) -> Self {
        if !stored.state.is_ending() && stored.state != TransactionState::Ongoing {
            // The last transaction's partitions would count as part of the next one.
            stored.partitions.clear();
        }
        Self { stored, expires: Time::default(), markers: None, waiting: Vec::new(), due: None }
    }

    /// Starts serving the replayed state.
    pub fn begin(&mut self, now: Time, wall_ms: i64) {
        // Whatever the clock skew, the time left is at most its timeout.
        let since = wall_ms.saturating_sub(self.stored.started_ms.unwrap_or(wall_ms));
        let passed = Duration::from_millis(u64::try_from(since).unwrap_or(0));
        self.expires = now.after(self.stored.timeout.saturating_sub(passed));
        let has_markers = self.stored.state.is_ending() && !seeded(SeededBug::ForgetsMarkers);
        if has_markers {
            vltava_model::mark_branch!(MarkersResumedAfterFailover);
        }
        self.markers = has_markers.then(|| PendingMarkers::new(&self.stored.partitions, now));
    }

    /// When the next tick is due.
    pub fn next_due(&self) -> Option<Time> {
        let expires = (self.stored.state == TransactionState::Ongoing).then_some(self.expires);
        let markers = self.markers.as_ref().map(PendingMarkers::due);
        self.waiting.iter().map(|waiting| waiting.deadline).chain(expires).chain(markers).min()
    }

    /// Whether no transaction is ongoing or ending.
    pub fn is_idle(&self) -> bool {
        self.stored.state == TransactionState::Empty || self.stored.state.is_ended()
    }

    /// When it last changed; `None` while a transaction is ongoing or ending.
    pub fn idle_since_ms(&self) -> Option<i64> {
        self.is_idle().then_some(self.stored.updated_ms)
    }

    /// Partitions that may not have their marker.
    pub fn missing(&self) -> impl Iterator<Item = &OffsetKey> {
        self.markers.iter().flat_map(PendingMarkers::missing)
    }

    /// Handles a request now, or once the previous transaction has ended.
    pub fn handle(&mut self, step: &mut TransactionStep, waiting: PendingRequest) {
        match self.try_handle(step, &waiting.request) {
            Err(ErrorCode::ConcurrentTransactions)
                if self.waiting.len() < WAITING_MAX && !seeded(SeededBug::RefusesWhileEnding) =>
            {
                self.waiting.push(waiting);
            }
            reply => step.output.replies.push((waiting.token, reply)),
        }
    }

    /// `CONCURRENT_TRANSACTIONS` means that the request must be retried once the previous transaction has
    /// ended.
    fn try_handle(&mut self, step: &mut TransactionStep, request: &Request) -> Reply {
        // Before comparing ids and epochs: the producer may already know its next ones.
        if self.stored.state.is_ending() {
            if let (Request::End(end), true) = (request, seeded(SeededBug::ComparesEpochsFirst)) {
                self.check_producer(end.producer)?;
            }
            return Err(ErrorCode::ConcurrentTransactions);
        }
        match request {
            Request::Init(init) => self.init(step, init),
            Request::Add(add) => self.add(step, add),
            Request::End(end) => self.end(step, end),
            Request::Abort(producer) => self.abort(step, *producer),
        }
    }

    fn init(&mut self, step: &mut TransactionStep, init: &Init) -> Reply {
        let active = self.stored.producer;
        let is_repeated = init.current.is_some() && init.current == self.stored.retries.previous;
        if init.current.is_some_and(|current| current != active) && !is_repeated {
            return Err(ErrorCode::ProducerFenced);
        }
        if self.stored.state == TransactionState::Ongoing {
            self.prepare(step, false, Version::V2)?;
            if seeded(SeededBug::RaisesEpochTwice) {
                self.stored.producer.epoch = self.stored.producer.epoch.next();
            }
            if init.current.is_none() {
                // The next epoch belongs to the new producer, so the old one can't even retry the abort.
                self.stored.retries.previous = None;
            }
            return Err(ErrorCode::ConcurrentTransactions);
        }
        if !is_repeated {
            self.bump_epoch(step.context)?;
            self.stored.retries.previous = init.current;
        }
        self.stored.timeout = init.timeout;
        self.stored.version = Version::V1;
        self.transition(step, TransactionState::Empty);
        self.stored.started_ms = None;
        Ok(self.stored.producer)
    }

    fn add(&mut self, step: &mut TransactionStep, add: &Add) -> Reply {
        let active = self.check_producer(add.producer)?;
        let mut partitions = self.stored.partitions.clone();
        let before = self.stored.partitions.len();
        partitions.extend(add.partitions.iter().cloned());
        if partitions.len() == before {
            return Ok(active);
        }
        if partitions.len() > step.settings.partitions_max {
            return Err(ErrorCode::PolicyViolation);
        }
        self.stored.partitions = partitions;
        let is_new = self.stored.state != TransactionState::Ongoing;
        self.transition(step, TransactionState::Ongoing);
        if is_new {
            self.stored.started_ms = Some(step.context.wall_ms);
            self.expires = step.context.now.after(self.stored.timeout);
            // A producer that writes knows the current epoch.
            self.stored.retries.previous = None;
        }
        Ok(active)
    }

    /// Whether each partition is part of the current transaction.
    pub fn verify(&self, producer: Producer, partitions: &[OffsetKey]) -> Result<Vec<bool>, ErrorCode> {
        if self.stored.state.is_ending() {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        self.check_producer(producer)?;
        Ok(partitions.iter().map(|partition| self.stored.partitions.contains(partition)).collect())
    }

    fn end(&mut self, step: &mut TransactionStep, end: &End) -> Reply {
        let state = self.stored.state;
        let requested_state =
            if end.is_commit { TransactionState::CompleteCommit } else { TransactionState::CompleteAbort };
        match end.version {
            Version::V1 => {
                let active = self.check_producer(end.producer)?;
                match state {
                    TransactionState::Ongoing => self.prepare(step, end.is_commit, Version::V1),
                    _ if state == requested_state => Ok(active),
                    _ => Err(ErrorCode::InvalidTxnState),
                }
            }
            Version::V2 if state.is_ended() && self.stored.retries.previous == Some(end.producer) => {
                if state == requested_state {
                    Ok(self.stored.producer)
                } else {
                    Err(ErrorCode::InvalidTxnState)
                }
            }
            Version::V2 => {
                let active = self.check_producer(end.producer)?;
                match state {
                    TransactionState::Ongoing => self.prepare(step, end.is_commit, Version::V2),
                    _ if end.is_commit => Err(ErrorCode::InvalidTxnState),
                    // Nothing was written, or the write was rejected before it got here. Bump the epoch
                    // anyway: a write may still be in flight.
                    _ => {
                        self.bump_epoch(step.context)?;
                        self.stored.retries = RetryState { previous: Some(active), aborted: Some(active) };
                        self.stored.version = Version::V2;
                        self.stored.started_ms = Some(step.context.wall_ms);
                        self.transition(step, TransactionState::CompleteAbort);
                        Ok(if seeded(SeededBug::FencesAfterEmptyAbort) {
                            active
                        } else {
                            self.stored.producer
                        })
                    }
                }
            }
        }
    }

    fn abort(&mut self, step: &mut TransactionStep, producer: Producer) -> Reply {
        let is_aborted = self.stored.retries.aborted == Some(producer);
        let (is_open, is_complete) = match self.stored.state {
            TransactionState::Ongoing => (self.stored.producer == producer, false),
            state => (false, is_aborted && state == TransactionState::CompleteAbort),
        };
        if is_open || is_complete {
            // Same as for a newer producer, so that the old one is fenced, also by the next coordinator.
            return self.init(step, &Init { timeout: self.stored.timeout, current: None });
        }
        if is_aborted { Ok(self.stored.producer) } else { Err(ErrorCode::InvalidTxnState) }
    }

    /// Rejects all but the current producer.
    fn check_producer(&self, producer: Producer) -> Reply {
        let active = self.stored.producer;
        if producer.id != active.id {
            Err(ErrorCode::InvalidProducerIdMapping)
        } else if producer.epoch != active.epoch {
            Err(ErrorCode::ProducerFenced)
        } else {
            Ok(active)
        }
    }

    /// After the last epoch, the producer gets a new id instead.
    fn bump_epoch(&mut self, context: &mut Context) -> Result<(), ErrorCode> {
        let active = self.stored.producer;
        if active.epoch < LAST_EPOCH {
            self.stored.producer.epoch = active.epoch.next();
        } else {
            let id = (context.next_producer_id)().ok_or(ErrorCode::CoordinatorLoadInProgress)?;
            self.stored.producer = Producer { id, epoch: ProducerEpoch::ZERO };
            self.stored.previous_id = Some(active.id);
        }
        Ok(())
    }

    /// Decides how the ongoing transaction ends. Returns the producer's id and epoch from then on.
    fn prepare(&mut self, step: &mut TransactionStep, is_commit: bool, version: Version) -> Reply {
        let active = self.stored.producer;
        let mut after = active;
        if version == Version::V2 {
            self.bump_epoch(step.context)?;
            after = self.stored.producer;
            if after.id != active.id {
                // Partitions know the transaction by the old id until it has ended.
                self.stored.next_id = Some(after.id);
                self.stored.producer = Producer { id: active.id, epoch: LAST_EPOCH.next() };
            }
        }
        self.stored.retries.previous = (version == Version::V2).then_some(active);
        self.stored.retries.aborted = (!is_commit).then_some(active);
        self.stored.version = version;
        let state = if is_commit { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort };
        self.transition(step, state);
        self.markers = Some(PendingMarkers::new(&self.stored.partitions, step.context.now));
        Ok(if seeded(SeededBug::AnswersOldProducerId) { Producer { id: active.id, ..after } } else { after })
    }

    /// Handles expired timers.
    pub fn tick(&mut self, step: &mut TransactionStep) {
        let now = step.context.now;
        let is_timed_out = self.stored.state == TransactionState::Ongoing && self.expires <= now;
        if is_timed_out && self.prepare(step, false, Version::V2).is_err() {
            // No producer id is available yet.
            self.expires = now.after(Duration::from_secs(1));
        }
        // A transaction without partitions gets no outcomes. Kafka's brokers store such records.
        self.complete(step);
        for waiting in self.waiting.extract_if(.., |waiting| waiting.deadline <= now) {
            step.output.replies.push((waiting.token, Err(ErrorCode::ConcurrentTransactions)));
        }
    }

    /// The marker to write now, if any is due.
    pub fn marker(&mut self, id: &TransactionalId, number: u64, now: Time) -> Option<Marker> {
        let markers = self.markers.as_mut()?;
        let partitions = markers.take_due(number, now);
        (!partitions.is_empty()).then(|| Marker {
            id: id.clone(),
            number,
            producer: self.stored.producer,
            is_commit: self.stored.state == TransactionState::PrepareCommit,
            version: self.stored.version,
            partitions,
        })
    }

    /// Handles the outcomes of a marker.
    pub fn written(&mut self, step: &mut TransactionStep, number: u64, outcomes: Vec<(OffsetKey, Outcome)>) {
        if let Some(markers) = &mut self.markers {
            markers.record_outcomes(number, outcomes, step.context.now);
            self.complete(step);
        }
    }

    /// Completes the transaction if every partition has its marker.
    fn complete(&mut self, step: &mut TransactionStep) {
        let Some(markers) = &self.markers else { return };
        let has_first = || markers.missing().count() < self.stored.partitions.len();
        let is_complete = markers.are_written() || seeded(SeededBug::EndsAtFirstMarker) && has_first();
        if !is_complete {
            return;
        }
        self.markers = None;
        if let Some(next) = self.stored.next_id.take() {
            self.stored.previous_id = Some(self.stored.producer.id);
            self.stored.producer = Producer { id: next, epoch: ProducerEpoch::ZERO };
        }
        self.stored.partitions.clear();
        let is_commit = self.stored.state == TransactionState::PrepareCommit;
        let state =
            if is_commit { TransactionState::CompleteCommit } else { TransactionState::CompleteAbort };
        self.transition(step, state);
        for waiting in std::mem::take(&mut self.waiting) {
            self.handle(step, waiting);
        }
    }

    fn transition(&mut self, step: &mut TransactionStep, state: TransactionState) {
        if !self.stored.state.may_precede(state) {
            step.violation = Some(format!("a transaction goes from {} to {state}", self.stored.state));
        }
        self.stored.state = state;
        self.stored.updated_ms = step.context.wall_ms;
        step.is_changed = true;
    }
}

/// Settings, time and output, for one step of a transactional id.
pub(super) struct TransactionStep<'a, 'b> {
    pub settings: &'a Settings,
    pub context: &'a mut Context<'b>,
    pub output: &'a mut Output,
    /// Set when there is something to store.
    pub is_changed: bool,
    /// An invariant that the step has broken.
    pub violation: Option<String>,
}
