//! The state of producers in a log: their latest batches, so that a retried one is appended only once, and
//! their open transactions.
//!
//! Pure: it depends on the batches in the log, and on the times of their appends for expiry. It survives a
//! move of the log start, because a retry may come after `delete-records`. Knows no files, no clock.

use std::collections::{BTreeMap, BTreeSet};

use vltava_model::batch::{Author, Batch, BatchHeader, EndMarker, ProducerStamp, TransactionResult};
use vltava_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};

use super::recent_batches::{ProducedBatch, RecentBatches};

/// How many idle producers are remembered, each by its newest batch: those that wrote last. There may be many
/// partitions, and each start of a client makes a new producer.
pub const IDLE_PRODUCERS_MAX: usize = 50;

/// What the leader has to do with a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProducerCheck {
    /// It comes next, or is not from an idempotent producer: append it.
    Append,
    /// It is in the log already: respond with its position.
    Duplicate { base_offset: Offset, last_offset: Offset, timestamp_ms: i64 },
    /// Batches before it are missing, or it is older than what is remembered. The two can't be told apart: an
    /// old batch may have been refused while a later one, of a producer not yet known, was accepted.
    OutOfOrder {
        /// The sequence number that should come next; `None` if a new producer or epoch has to begin at 0.
        expected: Option<Sequence>,
    },
    /// The log does not know the producer's sequence numbers, and this is not its first batch. It may be appended
    /// unless an earlier batch is still outstanding, which it would overtake.
    Unknown,
    /// The producer has written with a newer epoch.
    Fenced { current: ProducerEpoch },
    /// It is part of a transaction, but the producer has none open here; or the reverse.
    WrongTransaction,
    /// A newer transaction coordinator has written a marker for the producer.
    CoordinatorFenced,
}

/// What happens to a producer's epoch when a transaction ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EpochRule {
    /// It stays, as in the first version of Kafka's transactions.
    Kept,
    /// It is increased, and the marker has the new one, so that a late batch can't become part of the next
    /// transaction (KIP-890).
    Raised,
}

/// The last transaction marker of a producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastMarker {
    pub offset: Offset,
    /// The epoch of the coordinator that wrote it.
    pub coordinator_epoch: LeaderEpoch,
}

/// A transaction that a marker has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct EndedTransaction {
    pub producer: ProducerId,
    pub result: TransactionResult,
    pub first: Offset,
    /// The offset of the marker.
    pub marker: Offset,
    /// The first offset of all transactions that were open before the marker.
    pub unstable_from: Offset,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProducerState {
    pub epoch: ProducerEpoch,
    /// The last batches of that epoch; none if there was only a marker.
    pub batches: RecentBatches,
    /// When the last batch or marker was appended here, by this broker's clock.
    pub last_append_ms: i64,
    /// The first offset of its open transaction.
    pub open_from: Option<Offset>,
    /// The marker of the last transaction that ended.
    pub marker: Option<LastMarker>,
}

/// All producers that a log remembers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Producers {
    /// Boxed, because ids ascend, which leaves the nodes of the tree half empty.
    by_id: BTreeMap<ProducerId, Box<ProducerState>>,
    /// Open transactions by their first offsets.
    open: BTreeSet<(Offset, ProducerId)>,
}

impl Producers {
    pub const fn new() -> Self {
        Self { by_id: BTreeMap::new(), open: BTreeSet::new() }
    }

    /// Decides about a batch that a client sends to the leader. Changes nothing.
    pub fn check(&self, header: &BatchHeader) -> ProducerCheck {
        self.check_joined(header, None)
    }

    /// As [`Self::check`], for a producer that may begin a transaction. Its first batch is accepted only if
    /// the coordinator has confirmed that the partition is part of the transaction; `joined_at` is the log
    /// end at the time of that request. If a marker was written since, the response may be about the previous
    /// transaction.
    pub fn check_joined(&self, header: &BatchHeader, joined_at: Option<Offset>) -> ProducerCheck {
        let Some(stamp) = header.producer() else { return ProducerCheck::Append };
        let Some(state) = self.by_id.get(&stamp.id) else {
            return match stamp.base_sequence {
                _ if header.is_transactional && joined_at.is_none() => ProducerCheck::WrongTransaction,
                Sequence::ZERO => ProducerCheck::Append,
                _ => ProducerCheck::Unknown,
            };
        };
        if stamp.epoch < state.epoch {
            return ProducerCheck::Fenced { current: state.epoch };
        }
        let check = match stamp.base_sequence {
            _ if stamp.epoch == state.epoch => {
                state.check_sequence(&stamp, stamp.last_sequence(header.written_count()))
            }
            Sequence::ZERO => ProducerCheck::Append,
            _ => ProducerCheck::OutOfOrder { expected: None },
        };
        match check {
            ProducerCheck::Append | ProducerCheck::Unknown
                if !state.fits_transaction(header, stamp.epoch, joined_at) =>
            {
                ProducerCheck::WrongTransaction
            }
            check => check,
        }
    }

    /// As [`Self::check_joined`], for a batch that follows `pending` ones, which are not in the log yet.
    /// `None` if those do not decide it: ask again once they are appended.
    pub fn check_after_pending(
        &self,
        pending: &[Batch],
        header: &BatchHeader,
        joined_at: Option<Offset>,
    ) -> Option<ProducerCheck> {
        let Some(stamp) = header.producer() else { return Some(ProducerCheck::Append) };
        let Some(last) = last_of(pending, stamp.id) else {
            return Some(self.check_joined(header, joined_at));
        };
        let before = last.producer()?;
        let is_next = stamp.epoch == before.epoch
            && stamp.base_sequence == before.last_sequence(last.written_count()).advance(1)
            && header.is_transactional == last.is_transactional;
        is_next.then_some(ProducerCheck::Append)
    }

    /// As [`Self::check_after_pending`], for offsets that the coordinator of a consumer group writes for a producer.
    /// As in Kafka, each of these batches begins at sequence number 0, so only the transaction is checked.
    pub fn check_offsets(
        &self,
        pending: &[Batch],
        header: &BatchHeader,
        joined_at: Offset,
    ) -> Option<ProducerCheck> {
        let Some(stamp) = header.producer() else { return Some(ProducerCheck::Append) };
        if last_of(pending, stamp.id).is_some() {
            return None;
        }
        Some(match self.by_id.get(&stamp.id) {
            Some(state) if stamp.epoch < state.epoch => ProducerCheck::Fenced { current: state.epoch },
            Some(state) if !state.fits_transaction(header, stamp.epoch, Some(joined_at)) => {
                ProducerCheck::WrongTransaction
            }
            _ => ProducerCheck::Append,
        })
    }

    /// Decides about a marker that a transaction coordinator sends to the leader, after `pending` batches;
    /// `None` as for [`Self::check_after_pending`]. A marker is accepted although no transaction is open: the
    /// coordinator repeats markers whose outcome it does not know, and a late batch must not begin a
    /// transaction that has ended.
    pub fn check_marker(
        &self,
        pending: &[Batch],
        marker: &EndMarker,
        rule: EpochRule,
    ) -> Option<ProducerCheck> {
        if last_of(pending, marker.producer).is_some() {
            return None;
        }
        let Some(state) = self.by_id.get(&marker.producer) else { return Some(ProducerCheck::Append) };
        if state.marker.is_some_and(|last| last.coordinator_epoch > marker.coordinator_epoch) {
            return Some(ProducerCheck::CoordinatorFenced);
        }
        let is_late = match rule {
            EpochRule::Kept => marker.epoch < state.epoch,
            // If the epoch is the marker's own, the open records belong to the next transaction.
            EpochRule::Raised => {
                marker.epoch < state.epoch || (marker.epoch == state.epoch && state.open_from.is_some())
            }
        };
        Some(if is_late { ProducerCheck::Fenced { current: state.epoch } } else { ProducerCheck::Append })
    }

    /// Updates the state with an appended batch. Returns the transaction that it ends, if it is a marker.
    pub(crate) fn apply_batch(&mut self, batch: &Batch, append_ms: i64) -> Option<EndedTransaction> {
        let header = batch.header();
        match header.author {
            Author::Anonymous => None,
            Author::Producer(stamp) => {
                self.record_batch(header, stamp, append_ms);
                None
            }
            Author::Coordinator { .. } => self.end(&batch.end_marker()?, header.last_offset(), append_ms),
        }
    }

    /// Updates the state with an appended batch.
    pub fn update(&mut self, batch: &Batch, append_ms: i64) {
        self.apply_batch(batch, append_ms);
    }

    fn record_batch(&mut self, header: &BatchHeader, stamp: ProducerStamp, append_ms: i64) {
        let state = self.by_id.entry(stamp.id).or_insert_with(|| Box::new(ProducerState::new(stamp.epoch)));
        if stamp.epoch != state.epoch
            && let Some(first) = state.open_from.take()
        {
            // That transaction has ended: if a follower was away for long, compaction may have removed the
            // marker.
            self.open.remove(&(first, stamp.id));
        }
        state.begin(stamp.epoch, append_ms);
        state.batches.push(ProducedBatch {
            base_sequence: stamp.base_sequence,
            last_sequence: stamp.last_sequence(header.written_count()),
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            timestamp_ms: header.max_timestamp,
        });
        if header.is_transactional && state.open_from.is_none() {
            state.open_from = Some(header.base_offset);
            self.open.insert((header.base_offset, stamp.id));
        }
    }

    fn end(&mut self, marker: &EndMarker, offset: Offset, append_ms: i64) -> Option<EndedTransaction> {
        let EndMarker { producer, epoch, result, coordinator_epoch } = *marker;
        let state = self.by_id.entry(producer).or_insert_with(|| Box::new(ProducerState::new(epoch)));
        state.begin(epoch, append_ms);
        state.marker = Some(LastMarker { offset, coordinator_epoch });
        let first = state.open_from.take()?;
        let unstable_from = self.first_open().unwrap_or(first);
        self.open.remove(&(first, producer));
        Some(EndedTransaction { producer, result, first, marker: offset, unstable_from })
    }

    /// The first offset of all open transactions.
    pub fn first_open(&self) -> Option<Offset> {
        self.open.first().map(|(first, _)| *first)
    }

    /// Forgets transactions that began below `log_start`, before the log is read from there on: they may have
    /// ended. One that goes on is noticed again.
    pub(crate) fn begin_at(&mut self, log_start: Offset) {
        while let Some((_, producer)) = self.open.first().copied().filter(|(first, _)| *first < log_start) {
            self.open.pop_first();
            if let Some(state) = self.by_id.get_mut(&producer) {
                state.open_from = None;
            }
        }
    }

    /// What is still remembered of the batches and markers below `offset`. A producer that has written five batches since has
    /// had the answers to all earlier ones, and is left out.
    pub(crate) fn below(&self, offset: Offset) -> Self {
        let mut below = Self::new();
        for (id, state) in &self.by_id {
            let has_no_batches = state.batches.is_empty();
            let state = ProducerState {
                batches: state.batches.iter().copied().filter(|batch| batch.last_offset < offset).collect(),
                open_from: state.open_from.filter(|first| *first < offset),
                marker: state.marker.filter(|marker| marker.offset < offset),
                ..**state
            };
            // A state without batches says that there was none since the marker.
            if !state.batches.is_empty() || (has_no_batches && state.marker.is_some()) {
                below.restore(*id, state);
            }
        }
        below
    }

    /// Forgets all but the newest batch of producers that last wrote at or before `oldest_ms` and have no
    /// open transaction: nothing of them is in flight, and they may continue only after that batch. If there
    /// are more than [`IDLE_PRODUCERS_MAX`], those that have been idle for longest are forgotten
    /// altogether.
    pub fn expire(&mut self, oldest_ms: i64) {
        let mut idle = Vec::new();
        self.by_id.retain(|id, state| {
            if !state.is_idle_since(oldest_ms) {
                return true;
            }
            // A producer with only a marker has no batch that it could retry.
            let Some(newest) = state.batches.last().copied() else { return false };
            state.batches = RecentBatches::One(newest);
            idle.push((state.last_append_ms, *id));
            true
        });
        if idle.len() > IDLE_PRODUCERS_MAX {
            let forgotten = idle.len() - IDLE_PRODUCERS_MAX;
            idle.select_nth_unstable(forgotten);
            for (_, id) in &idle[..forgotten] {
                self.by_id.remove(id);
            }
        }
    }

    /// Keeps at most `max` producers: those with an open transaction, and then those that wrote last.
    pub(crate) fn keep_most_recent(&mut self, max: usize) {
        let rank =
            |(id, state): (ProducerId, &ProducerState)| (state.open_from.is_some(), state.last_append_ms, id);
        let mut ranked: Vec<_> = self.iter().map(rank).collect();
        ranked.sort_unstable();
        for (.., id) in &ranked[..ranked.len().saturating_sub(max)] {
            self.by_id.remove(id);
        }
        self.open.retain(|(_, id)| self.by_id.contains_key(id));
    }

    /// Lets no batch count as appended before `at_ms`.
    pub fn restamp(&mut self, at_ms: i64) {
        for state in self.by_id.values_mut() {
            state.last_append_ms = state.last_append_ms.max(at_ms);
        }
    }

    /// Lets no producer count as active after the time that `appended_by` returns for its last offset.
    pub(crate) fn backdate(&mut self, appended_by: impl Fn(Offset) -> Option<i64>) {
        for state in self.by_id.values_mut() {
            let batch = state.batches.last().map(|batch| batch.last_offset);
            if let Some(at_ms) = batch.max(state.marker.map(|marker| marker.offset)).and_then(&appended_by) {
                state.last_append_ms = state.last_append_ms.min(at_ms);
            }
        }
    }

    pub fn get(&self, id: ProducerId) -> Option<&ProducerState> {
        self.by_id.get(&id).map(|state| &**state)
    }

    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &ProducerState)> {
        self.by_id.iter().map(|(id, state)| (*id, &**state))
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Adds a producer that was read from a snapshot.
    pub(crate) fn restore(&mut self, id: ProducerId, state: ProducerState) {
        self.open.extend(state.open_from.map(|first| (first, id)));
        self.by_id.insert(id, Box::new(state));
    }
}

/// The last of the pending batches from this producer.
fn last_of(pending: &[Batch], producer: ProducerId) -> Option<&BatchHeader> {
    pending.iter().rev().map(Batch::header).find(|header| header.producer_id() == Some(producer))
}

impl ProducerState {
    pub(super) fn is_idle_since(&self, time_ms: i64) -> bool {
        self.last_append_ms <= time_ms && self.open_from.is_none()
    }

    fn new(epoch: ProducerEpoch) -> Self {
        Self { epoch, batches: RecentBatches::Empty, last_append_ms: 0, open_from: None, marker: None }
    }

    /// Notes an append in `epoch`. Sequence numbers restart in each epoch.
    fn begin(&mut self, epoch: ProducerEpoch, append_ms: i64) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches = RecentBatches::Empty;
        }
        self.last_append_ms = append_ms;
    }

    /// Whether the producer's next batch fits its transaction.
    fn fits_transaction(
        &self,
        header: &BatchHeader,
        epoch: ProducerEpoch,
        joined_at: Option<Offset>,
    ) -> bool {
        match (self.open_from, header.is_transactional) {
            (None, false) => true,
            (Some(_), false) => false,
            (Some(_), true) => epoch == self.epoch,
            (None, true) => joined_at.is_some_and(|at| self.marker.is_none_or(|marker| marker.offset < at)),
        }
    }

    fn check_sequence(&self, stamp: &ProducerStamp, last_sequence: Sequence) -> ProducerCheck {
        let same = |batch: &&ProducedBatch| {
            batch.base_sequence == stamp.base_sequence && batch.last_sequence == last_sequence
        };
        if let Some(batch) = self.batches.iter().find(same) {
            return ProducerCheck::Duplicate {
                base_offset: batch.base_offset,
                last_offset: batch.last_offset,
                timestamp_ms: batch.timestamp_ms,
            };
        }
        let expected = self.batches.last().map(|newest| newest.last_sequence.advance(1));
        match expected {
            _ if stamp.base_sequence == expected.unwrap_or(Sequence::ZERO) => ProducerCheck::Append,
            // Only a marker is left, or was written after the producer had been forgotten.
            None => ProducerCheck::Unknown,
            Some(_) => ProducerCheck::OutOfOrder { expected },
        }
    }
}

#[cfg(test)]
mod tests;
