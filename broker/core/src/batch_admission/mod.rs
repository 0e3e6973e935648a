//! Decides whether a leader appends a producer's batch: see docs/adr/0005-unknown-producers.md.
//!
//! Pure: the caller passes the time, and what its log knows. [`Position::of`] places the batch among the producer's
//! others, and [`BatchAdmission::decide`] applies this table. The first row that matches decides.
//!
//! | position | evidence of an earlier outstanding batch | verdict |
//! |---|---|---|
//! | `Decided` | not needed | as the log says: append, duplicate, or a permanent error |
//! | `First`, `Unknown` | the previous batch was refused here, and the client has not been told to retry since | retry |
//! | `Gap` | the same, if that error was retriable | retry |
//! | `Unknown` | the first attempt at a new leader, unless the client is [`ClientKind::Legacy`] | retry |
//! | `Gap` | the first attempt at a new leader | retry |
//! | `First`, `Unknown` | none | append |
//! | `Gap` | none | `OUT_OF_ORDER_SEQUENCE_NUMBER` |
//!
//! The only state is the memory of refused batches. The caller records every refusal, whatever its cause, before it
//! passes on the producer's next batch.

mod position;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant};

use vltava_model::batch::{BatchHeader, ProducerStamp};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{
    ErrorClass, ErrorCode, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId,
};

pub use self::position::{LogFacts, Position};
use crate::recent_map::RecentMap;

/// The error of [`Verdict::Retry`]. Kafka's clients get `NOT_ENOUGH_REPLICAS`, which all of them retry.
pub const RETRY_CODE: ErrorCode = ErrorCode::ThrottlingQuotaExceeded;

/// How long a batch can still be outstanding after its refusal, or at a former leader. By default, a client uses its
/// metadata for five minutes, and waits at most one for a response.
const OUTSTANDING_PERIOD: Duration = Duration::from_secs(6 * 60);

/// A refusal is remembered for at least this many later ones. It is needed only until its producer's next attempt.
const GENERATION_ENTRIES: usize = 100_000;

/// What a client's protocol version says about its sequence numbers and retries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientKind {
    /// It speaks only the protocol before Kafka 2.4. That includes KafkaJS, which never has two batches in flight, and
    /// can lose records whenever one is refused.
    Legacy,
    /// It can have several batches in flight, and retries them in order.
    Pipelining,
    /// The same, and each of its transactions begins at sequence number 0 (KIP-890).
    TransactionsV2,
}

/// What the leader does with a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Append,
    /// It is in the log already: respond with its position.
    Duplicate {
        base_offset: Offset,
        last_offset: Offset,
    },
    /// An earlier batch may be outstanding, so the producer has to retry all of its batches in order.
    Retry,
    /// The producer gets this error.
    Reject(ErrorCode),
}

/// A topic as far as this broker could resolve it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum TopicKey {
    Id(TopicId),
    /// The hash of a name that no topic had. A collision only causes a retry.
    Name(u64),
}

impl TopicKey {
    pub fn unresolved(name: &str) -> Self {
        Self::Name(BuildHasherDefault::<DefaultHasher>::new().hash_one(name))
    }
}

/// The sequence numbers of an idempotent producer's batch.
#[derive(Clone, Copy, Debug)]
pub struct BatchSequence {
    pub stamp: ProducerStamp,
    pub records: u32,
}

impl BatchSequence {
    pub fn of(header: &BatchHeader) -> Option<Self> {
        Some(Self { stamp: header.producer()?, records: header.written_count() })
    }

    /// Returns `None` unless the bytes start with the header of an idempotent producer's batch.
    pub fn peek(batch: &[u8]) -> Option<Self> {
        Self::of(&BatchHeader::peek(batch).ok()??)
    }

    /// The first sequence number of the next batch.
    fn end(self) -> Sequence {
        self.stamp.base_sequence.advance(self.records)
    }
}

/// How a batch reached this broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchAttempt {
    /// Connections are numbered in the order of their opening.
    pub connection: u64,
    pub arrived_at: Instant,
}

/// The leader of the partition that a batch is for.
#[derive(Clone, Copy, Debug)]
pub struct Leader<'a> {
    pub topic: TopicId,
    pub topic_name: &'a str,
    pub partition: PartitionIndex,
    /// When it took over; `None` if the partition has had no other leader.
    pub took_over_at: Option<Instant>,
    /// `producer.id.expiration.ms`.
    pub producer_expiration: Duration,
}

/// The batches that this broker has refused, of all partitions: a request can be refused before its partition is known.
#[derive(Default)]
pub struct BatchAdmission {
    refusals: RecentMap<BatchEnd, RefusedBatch, GENERATION_ENTRIES>,
}

/// Identifies a batch by its end, so that the next batch can find it.
#[derive(PartialEq, Eq, Hash)]
struct BatchEnd {
    topic: TopicKey,
    partition: PartitionIndex,
    producer: ProducerId,
    epoch: ProducerEpoch,
    end: Sequence,
}

impl BatchEnd {
    fn new(topic: TopicKey, partition: PartitionIndex, stamp: ProducerStamp, end: Sequence) -> Self {
        Self { topic, partition, producer: stamp.id, epoch: stamp.epoch, end }
    }

    /// The keys under which a batch for this leader may have been refused: also before its topic existed.
    fn candidates(leader: &Leader<'_>, stamp: ProducerStamp, end: Sequence) -> [Self; 2] {
        [TopicKey::Id(leader.topic), TopicKey::unresolved(leader.topic_name)]
            .map(|topic| Self::new(topic, leader.partition, stamp, end))
    }
}

/// The last refusal of a batch.
#[derive(Clone, Copy)]
struct RefusedBatch {
    at: Instant,
    is_retriable: bool,
    /// The newest connection of any client at that time.
    latest_connection: u64,
    retries: CausedRetries,
}

/// How often a refusal has made the next batch retry.
#[derive(Clone, Copy)]
enum CausedRetries {
    None,
    One { connection: u64 },
    Two,
}

impl RefusedBatch {
    /// Counts an attempt of the next batch. Returns `None` if it shows that the client has given up this batch.
    fn after_attempt(self, attempt: BatchAttempt) -> Option<Self> {
        let retries = match self.retries {
            // It was still queued at the refusal, so the client may have sent both batches again.
            retries if attempt.arrived_at < self.at => retries,
            CausedRetries::None => CausedRetries::One { connection: attempt.connection },
            // An abandoned connection can deliver the same batches as its successor.
            CausedRetries::One { connection }
                if attempt.connection != connection && attempt.connection <= self.latest_connection =>
            {
                CausedRetries::Two
            }
            CausedRetries::One { .. } | CausedRetries::Two => return None,
        };
        Some(Self { retries, ..self })
    }
}

impl BatchAdmission {
    /// Records a batch that was not appended.
    pub fn record_refusal(
        &mut self,
        topic: TopicKey,
        partition: PartitionIndex,
        batch: BatchSequence,
        code: ErrorCode,
        latest_connection: u64,
        now: Instant,
    ) {
        let is_retriable = code.class() != ErrorClass::GiveUp;
        let refusal = RefusedBatch { at: now, is_retriable, latest_connection, retries: CausedRetries::None };
        self.refusals.insert(BatchEnd::new(topic, partition, batch.stamp, batch.end()), refusal);
    }

    /// Applies the module's table to a batch.
    pub fn decide(
        &mut self,
        position: Position,
        attempt: BatchAttempt,
        leader: &Leader<'_>,
        now: Instant,
    ) -> Verdict {
        match position {
            Position::Decided(verdict) => verdict,
            Position::Unknown(batch, client)
                if client != ClientKind::Legacy
                    && self.is_first_attempt_at_new_leader(batch, leader, now) =>
            {
                // One retry serves both reasons.
                self.claim_previous_refusal(batch, attempt, leader, now);
                Verdict::Retry
            }
            Position::First(batch) | Position::Unknown(batch, _) => self.resume(batch, attempt, leader, now),
            Position::Gap(batch) => self.explain_gap(batch, attempt, leader, now),
        }
    }

    /// Lets a producer whose sequence numbers the log lacks continue, unless the batch would overtake a refused one. After a
    /// permanent error, a client may split that batch, or take this one for refused too.
    fn resume(
        &mut self,
        batch: BatchSequence,
        attempt: BatchAttempt,
        leader: &Leader<'_>,
        now: Instant,
    ) -> Verdict {
        // A batch that was appended after all must not hold up its producer once that has expired.
        let previous = self.claim_previous_refusal(batch, attempt, leader, now);
        if previous.is_some_and(|previous| now < previous.at + leader.producer_expiration) {
            return Verdict::Retry;
        }
        // A refusal under the topic's name would also hold up the producer in a recreated topic.
        for key in BatchEnd::candidates(leader, batch.stamp, batch.end()) {
            self.refusals.remove(&key);
        }
        Verdict::Append
    }

    /// Reports a gap only if no retry will fill it. librdkafka responds to a sequence error by renumbering all its
    /// unacknowledged batches, including those that are already in a log.
    fn explain_gap(
        &mut self,
        batch: BatchSequence,
        attempt: BatchAttempt,
        leader: &Leader<'_>,
        now: Instant,
    ) -> Verdict {
        let previous = self.claim_previous_refusal(batch, attempt, leader, now);
        let is_previous_awaited = previous.is_some_and(|previous| previous.is_retriable);
        if (is_previous_awaited || self.is_first_attempt_at_new_leader(batch, leader, now))
            && !seeded(SeededBug::ReportsGapAfterRefusal)
        {
            vltava_model::mark_branch!(GapAfterRefusal);
            return Verdict::Retry;
        }
        Verdict::Reject(ErrorCode::OutOfOrderSequenceNumber)
    }

    /// The refusal of the previous batch, unless this is already the retry that it caused. Clients retry in order, so
    /// one that repeats only the later batch has given up the earlier one.
    fn claim_previous_refusal(
        &mut self,
        batch: BatchSequence,
        attempt: BatchAttempt,
        leader: &Leader<'_>,
        now: Instant,
    ) -> Option<RefusedBatch> {
        let (key, previous) = self.last_refusal(leader, batch.stamp, batch.stamp.base_sequence)?;
        let previous = previous.after_attempt(attempt).filter(|_| now < previous.at + OUTSTANDING_PERIOD)?;
        self.refusals.insert(key, previous);
        Some(previous)
    }

    /// A new leader cannot see a batch that went to its predecessor. One refusal reveals it, because clients retry in order.
    fn is_first_attempt_at_new_leader(
        &self,
        batch: BatchSequence,
        leader: &Leader<'_>,
        now: Instant,
    ) -> bool {
        leader.took_over_at.is_some_and(|since| {
            now < since + OUTSTANDING_PERIOD
                && self.last_refusal(leader, batch.stamp, batch.end()).is_none_or(|(_, own)| own.at < since)
        })
    }

    fn last_refusal(
        &self,
        leader: &Leader<'_>,
        stamp: ProducerStamp,
        end: Sequence,
    ) -> Option<(BatchEnd, RefusedBatch)> {
        let keys = BatchEnd::candidates(leader, stamp, end).into_iter();
        let refusals = keys.filter_map(|key| self.refusals.get(&key).copied().map(|refusal| (key, refusal)));
        refusals.max_by_key(|(_, refusal)| refusal.at)
    }
}
