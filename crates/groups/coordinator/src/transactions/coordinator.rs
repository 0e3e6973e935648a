//! All transactional ids of one partition of `__transaction_state`: routes requests, runs timers, replays
//! records.

use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use vltava_model::{ErrorCode, Refusal, Time};

use super::record::TransactionRecord;
use super::request::{Context, Init, Outcome, Output, Producer, Reply, Request, Settings};
use super::transaction::{PendingRequest, Transaction, TransactionStep};
use crate::ids::TransactionalId;
use crate::offsets::OffsetKey;
use crate::output::Token;

/// The longest transactional id that a record can hold, in bytes.
const ID_MAX: usize = i16::MAX as usize;

/// The most ids that one sweep deletes, so that its tombstones do not delay the requests of the same turn.
const EXPIRED_MAX: usize = 2_048;

/// The transactional ids of one partition. Cloning is cheap: unchanged data is shared.
#[derive(Clone, Debug)]
pub struct Transactions {
    settings: Arc<Settings>,
    ids: OrdMap<TransactionalId, Arc<Transaction>>,
    /// The ids without a transaction, by the time of their last change. There may be millions, so no periodic
    /// work may visit all of them.
    idle: OrdSet<(i64, TransactionalId)>,
    /// The ids whose transaction is ongoing or ending.
    open: OrdSet<TransactionalId>,
    /// Each id's next deadline, earliest first.
    timers: OrdSet<(Time, TransactionalId)>,
    /// Increases with each step, and numbers its marker request.
    steps: u64,
}

impl Transactions {
    /// Starts without transactional ids: replay the log's records next.
    pub fn new(settings: Arc<Settings>) -> Self {
        Self {
            settings,
            ids: OrdMap::new(),
            idle: OrdSet::new(),
            open: OrdSet::new(),
            timers: OrdSet::new(),
            steps: 0,
        }
    }

    /// Replays a record of the log; `None` deletes a transactional id.
    pub fn replay(&mut self, id: TransactionalId, record: Option<TransactionRecord>) {
        self.remove(&id);
        if let Some(record) = record {
            self.insert(id, Transaction::from_record(record));
        }
    }

    fn insert(&mut self, id: TransactionalId, transaction: Transaction) {
        self.index(id.clone(), transaction.idle_since_ms());
        self.ids.insert(id, Arc::new(transaction));
    }

    fn remove(&mut self, id: &TransactionalId) {
        if let Some(transaction) = self.ids.remove(id) {
            self.unindex(id, transaction.idle_since_ms());
        }
    }

    fn index(&mut self, id: TransactionalId, idle_since_ms: Option<i64>) {
        match idle_since_ms {
            Some(since_ms) => _ = self.idle.insert((since_ms, id)),
            None => _ = self.open.insert(id),
        }
    }

    fn unindex(&mut self, id: &TransactionalId, idle_since_ms: Option<i64>) {
        match idle_since_ms {
            Some(since_ms) => _ = self.idle.remove(&(since_ms, id.clone())),
            None => _ = self.open.remove(id),
        }
    }

    /// Starts serving the replayed state. Outstanding markers are requested by the first tick, which is due
    /// at once.
    pub fn begin(&mut self, now: Time, wall_ms: i64) {
        let ids: Vec<_> = self.open.iter().cloned().collect();
        for id in ids {
            if let Some(transaction) = self.ids.get_mut(&id) {
                Arc::make_mut(transaction).begin(now, wall_ms);
            }
            self.schedule(&id);
        }
    }

    /// Runs a step on a transactional id, and emits a record if it changed. A step that breaks an invariant is undone, and
    /// the id waits for its next request.
    fn step(
        &mut self,
        context: &mut Context<'_>,
        id: &TransactionalId,
        output: &mut Output,
        action: impl FnOnce(&mut Transaction, &mut TransactionStep),
    ) {
        let Some(transaction) = self.ids.get_mut(id) else { return };
        let before = transaction.clone();
        let replies = output.replies.len();
        let transaction = Arc::make_mut(transaction);
        let settings = &*self.settings;
        let mut step = TransactionStep { settings, context, output, is_changed: false, violation: None };
        let was_idle_since_ms = transaction.idle_since_ms();
        action(transaction, &mut step);
        let is_changed = step.is_changed;
        let now = step.context.now;
        let [old, new] = [before.stored.producer, transaction.stored.producer];
        let lower_epoch =
            (new.id == old.id && new.epoch < old.epoch).then(|| "a producer's epoch falls".to_owned());
        if let Some(violation) = step.violation.or(lower_epoch) {
            let refusal = Refusal::broken_invariant(violation);
            output.replies[replies..].iter_mut().for_each(|(_, reply)| *reply = Err(refusal.code));
            output.violations.push(refusal);
            *transaction = Transaction::clone(&before);
            // Its timer would repeat the step at once.
            if let Some(due) = transaction.due.take() {
                self.timers.remove(&(due, id.clone()));
            }
            return;
        }
        self.steps += 1;
        output.markers.extend(transaction.marker(id, self.steps, now));
        if is_changed {
            output.records.insert(id.clone(), Some(transaction.stored.clone()));
        }
        let idle_since_ms = transaction.idle_since_ms();
        if idle_since_ms != was_idle_since_ms {
            self.unindex(id, was_idle_since_ms);
            self.index(id.clone(), idle_since_ms);
        }
        self.schedule(id);
    }

    /// Schedules the next tick of a transactional id.
    fn schedule(&mut self, id: &TransactionalId) {
        let Some(transaction) = self.ids.get_mut(id) else { return };
        let due = transaction.next_due();
        if due != transaction.due {
            if let Some(before) = std::mem::replace(&mut Arc::make_mut(transaction).due, due) {
                self.timers.remove(&(before, id.clone()));
            }
            if let Some(due) = due {
                self.timers.insert((due, id.clone()));
            }
        }
    }

    /// Handles a request. The response is in this output, or in a later one if the previous transaction is
    /// still ending.
    pub fn handle(
        &mut self,
        context: &mut Context<'_>,
        token: Token,
        id: &TransactionalId,
        request: Request,
        output: &mut Output,
    ) {
        let reply = match &request {
            _ if id.as_str().is_empty() || id.as_str().len() > ID_MAX => Err(ErrorCode::InvalidRequest),
            Request::Init(init) if !self.is_valid_timeout(init.timeout) => {
                Err(ErrorCode::InvalidTransactionTimeout)
            }
            _ if self.ids.contains_key(id) => {
                let deadline = context.now.after(self.settings.max_wait);
                let waiting = PendingRequest { token, request, deadline };
                return self.step(context, id, output, |transaction, step| transaction.handle(step, waiting));
            }
            Request::Init(init) => self.create(context, id, init, output),
            Request::Add(_) | Request::End(_) => Err(ErrorCode::InvalidProducerIdMapping),
            Request::Abort(_) => Err(ErrorCode::TransactionalIdNotFound),
        };
        output.replies.push((token, reply));
    }

    fn is_valid_timeout(&self, timeout: Duration) -> bool {
        !timeout.is_zero() && timeout <= self.settings.timeout_max
    }

    fn create(
        &mut self,
        context: &mut Context<'_>,
        id: &TransactionalId,
        init: &Init,
        output: &mut Output,
    ) -> Reply {
        if !self.has_room_for(1) {
            return Err(ErrorCode::PolicyViolation);
        }
        let new = Transaction::new(context, init)?;
        let producer = new.stored.producer;
        output.records.insert(id.clone(), Some(new.stored.clone()));
        self.insert(id.clone(), new);
        Ok(producer)
    }

    /// Whether each partition is part of the producer's current transaction: `AddPartitionsToTxn` with
    /// `verify_only`.
    ///
    /// # Errors
    /// When this is not the current producer, or its previous transaction is still ending.
    pub fn verify(
        &self,
        id: &TransactionalId,
        producer: Producer,
        partitions: &[OffsetKey],
    ) -> Result<Vec<bool>, ErrorCode> {
        let transaction = self.ids.get(id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        transaction.verify(producer, partitions)
    }

    /// Handles the outcomes of a marker, identified by its transactional id and number.
    pub fn on_marker_outcomes(
        &mut self,
        context: &mut Context<'_>,
        id: &TransactionalId,
        number: u64,
        outcomes: Vec<(OffsetKey, Outcome)>,
        output: &mut Output,
    ) {
        self.step(context, id, output, |transaction, step| transaction.written(step, number, outcomes));
    }

    /// When [`Self::tick`] is due.
    pub fn next_tick(&self) -> Option<Time> {
        self.timers.get_min().map(|(due, _)| *due)
    }

    /// Aborts timed-out transactions, retries markers, and fails requests that have waited too long.
    pub fn tick(&mut self, context: &mut Context<'_>, output: &mut Output) {
        let now = context.now;
        let due: Vec<_> = self.timers.iter().take_while(|(due, _)| *due <= now).cloned().collect();
        for (_, id) in due {
            self.step(context, &id, output, Transaction::tick);
        }
    }

    /// Deletes the oldest of the transactional ids that have been idle for too long. Call it again while
    /// [`Self::has_expired_ids`].
    pub fn expire(&mut self, wall_ms: i64, output: &mut Output) {
        let expired: Vec<_> = self.expired(wall_ms).take(EXPIRED_MAX).cloned().collect();
        for id in expired {
            self.remove(&id);
            output.records.insert(id, None);
        }
    }

    pub fn has_expired_ids(&self, wall_ms: i64) -> bool {
        self.expired(wall_ms).next().is_some()
    }

    fn expired(&self, wall_ms: i64) -> impl Iterator<Item = &TransactionalId> {
        let expiration = i64::try_from(self.settings.expiration.as_millis()).unwrap_or(i64::MAX);
        let oldest = self.idle.iter();
        oldest
            .take_while(move |(since_ms, _)| since_ms.saturating_add(expiration) <= wall_ms)
            .map(|(_, id)| id)
    }

    pub fn id_count(&self) -> usize {
        self.ids.len()
    }

    pub fn ids_max(&self) -> usize {
        self.settings.ids_max
    }

    pub fn has_room_for(&self, new_ids: usize) -> bool {
        self.ids.len().saturating_add(new_ids) <= self.settings.ids_max
    }

    /// The ids whose transaction is ongoing or ending.
    pub fn list_open(&self) -> impl Iterator<Item = (&TransactionalId, &TransactionRecord)> {
        self.open.iter().filter_map(|id| Some((id, self.describe(id)?)))
    }

    pub fn describe(&self, id: &TransactionalId) -> Option<&TransactionRecord> {
        self.ids.get(id).map(|transaction| &transaction.stored)
    }

    pub fn list(&self) -> impl Iterator<Item = (&TransactionalId, &TransactionRecord)> {
        self.ids.iter().map(|(id, transaction)| (id, &transaction.stored))
    }

    /// The partitions that keep a transaction from ending, since they may not have its marker yet.
    pub fn missing(&self, id: &TransactionalId) -> impl Iterator<Item = &OffsetKey> {
        self.ids.get(id).into_iter().flat_map(|transaction| transaction.missing())
    }
}
