//! Places a client's batch among those that its producer has in the log. It needs no memory of refusals, so a batch
//! that continues its sequence takes no lock.

use vltava_commitlog::log::{ProducerCheck, ProducerState};
use vltava_model::batch::BatchHeader;
use vltava_model::{ErrorCode, LeaderEpoch, ProducerId, Sequence};

use super::{BatchSequence, ClientKind, Verdict};

#[derive(Clone, Copy, Debug)]
pub enum Position {
    /// No outstanding batch can change the verdict.
    Decided(Verdict),
    /// An unknown producer's sequence number 0. It has a predecessor only if the numbers have wrapped around.
    First(BatchSequence),
    /// The log cannot tell which sequence number comes next.
    Unknown(BatchSequence, ClientKind),
    /// It is neither the next batch nor a recent one.
    Gap(BatchSequence),
}

/// What a leader's log knows besides its check of the batch. Each is asked only for unusual batches.
pub trait LogFacts {
    fn leader_epoch(&self) -> LeaderEpoch;
    fn producer(&self, id: ProducerId) -> Option<&ProducerState>;
    /// Whether compaction can have removed batches that followed the producer's last known one.
    fn may_lack_last_batches(&self, producer: &ProducerState) -> bool;
}

impl Position {
    pub fn of(header: &BatchHeader, client: ClientKind, check: ProducerCheck, log: &impl LogFacts) -> Self {
        let Some(batch) = BatchSequence::of(header) else { return Self::Decided(check.into()) };
        let stamp = batch.stamp;
        match check {
            ProducerCheck::Append
                if stamp.base_sequence == Sequence::ZERO && log.producer(stamp.id).is_none() =>
            {
                Self::First(batch)
            }
            // After a takeover, producers of two clusters can have the same id if both were counted from 0. Equal sequence
            // numbers then do not prove a retry, so the timestamps must match too. A retry with new timestamps may be stored twice.
            ProducerCheck::Duplicate { timestamp_ms, .. }
                if header.max_timestamp != timestamp_ms
                    && stamp.id < ProducerId::FIRST_RANDOM
                    && log.leader_epoch() >= LeaderEpoch::FIRST_TAKEOVER =>
            {
                Self::Decided(Verdict::Reject(ErrorCode::OutOfOrderSequenceNumber))
            }
            ProducerCheck::Unknown if header.is_transactional && client == ClientKind::TransactionsV2 => {
                Self::Gap(batch)
            }
            ProducerCheck::Unknown => Self::Unknown(batch, client),
            ProducerCheck::OutOfOrder { .. } if !header.is_transactional && is_gap_compacted(batch, log) => {
                Self::Unknown(batch, client)
            }
            ProducerCheck::OutOfOrder { .. } => Self::Gap(batch),
            check => Self::Decided(check.into()),
        }
    }
}

fn is_gap_compacted(BatchSequence { stamp, .. }: BatchSequence, log: &impl LogFacts) -> bool {
    log.producer(stamp.id).is_some_and(|producer| {
        let is_later = stamp.epoch > producer.epoch
            || producer
                .batches
                .last()
                .is_some_and(|newest| newest.last_sequence.precedes(stamp.base_sequence));
        is_later && producer.open_from.is_none() && log.may_lack_last_batches(producer)
    })
}

/// The verdict if no other batch can be outstanding, as for markers and restored batches.
impl From<ProducerCheck> for Verdict {
    fn from(check: ProducerCheck) -> Self {
        match check {
            ProducerCheck::Append => Self::Append,
            ProducerCheck::Duplicate { base_offset, last_offset, .. } => {
                Self::Duplicate { base_offset, last_offset }
            }
            ProducerCheck::OutOfOrder { .. } | ProducerCheck::Unknown => {
                Self::Reject(ErrorCode::OutOfOrderSequenceNumber)
            }
            ProducerCheck::Fenced { .. } => Self::Reject(ErrorCode::InvalidProducerEpoch),
            ProducerCheck::WrongTransaction => Self::Reject(ErrorCode::InvalidTxnState),
            ProducerCheck::CoordinatorFenced => Self::Reject(ErrorCode::TransactionCoordinatorFenced),
        }
    }
}
