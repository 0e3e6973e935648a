//! Keeps a retriable refusal from causing a sequence error for the producer's next batch.
//!
//! A producer has several batches in flight, so the one after a refused batch leaves a gap. librdkafka responds to
//! a sequence error by renumbering all its unacknowledged batches, including those that are already in a log.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Mutex;

use vltava_model::batch::{BatchHeader, ProducerStamp};
use vltava_model::locking::MutexExt;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{ErrorClass, ErrorCode, Refusal, Sequence};

use super::recent_map::RecentMap;

/// An entry survives at least this many later refusals. It is needed only until the producer's next response.
const GENERATION_ENTRIES: usize = 100_000;

/// The place of a batch among those that one producer sends to one partition on one connection.
#[derive(Clone, Copy, Debug)]
pub struct BatchSequence {
    pub stamp: ProducerStamp,
    start: SequenceKey,
    next: SequenceKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct SequenceKey {
    /// A hash of the route and the producer. A collision only causes one more retry.
    stream: u64,
    sequence: Sequence,
}

impl BatchSequence {
    /// `route` must have the connection, because an abandoned one can deliver the same batches as its successor. It
    /// has the partition as the request names it, because this broker may not know the topic yet.
    pub fn new(route: impl Hash, stamp: ProducerStamp, records: u32) -> Self {
        let stream = BuildHasherDefault::<DefaultHasher>::new().hash_one((route, stamp.id, stamp.epoch));
        Self {
            stamp,
            start: SequenceKey { stream, sequence: stamp.base_sequence },
            next: SequenceKey { stream, sequence: stamp.base_sequence.advance(records) },
        }
    }

    /// Returns `None` unless the bytes start with the header of an idempotent producer's batch.
    pub fn of_batch(route: impl Hash, batch: &[u8]) -> Option<Self> {
        let header = BatchHeader::peek(batch).ok()??;
        Some(Self::new(route, header.producer()?, header.record_count))
    }
}

/// The codes of recent retriable refusals, by the batch that follows each.
#[derive(Default)]
pub struct RefusedBatches(Mutex<RecentMap<SequenceKey, ErrorCode, GENERATION_ENTRIES>>);

impl RefusedBatches {
    /// Records a refusal, and replaces a sequence error by the retriable error that caused the gap. A producer's
    /// refusals must be passed in request order.
    ///
    /// Each refusal explains one gap. A producer that abandons the refused batch therefore gets the sequence error,
    /// which it needs to recover, at its next attempt.
    pub fn resolve(&self, batch: BatchSequence, refusal: &mut Refusal) {
        let mut codes = self.0.locked();
        if let Some(code) = codes.remove(&batch.start)
            && refusal.code == ErrorCode::OutOfOrderSequenceNumber
            && !seeded(SeededBug::ReportsGapAfterRefusal)
        {
            vltava_model::mark_branch!(GapAfterRefusal);
            let message =
                "nothing was written, because the producer's previous batch failed: retry both in order";
            *refusal = Refusal::new(code, message);
        }
        if refusal.code.class() != ErrorClass::GiveUp {
            codes.insert(batch.next, refusal.code);
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{ProducerEpoch, ProducerId};

    use super::*;

    const GAP: ErrorCode = ErrorCode::OutOfOrderSequenceNumber;
    const QUEUE_FULL: ErrorCode = ErrorCode::ThrottlingQuotaExceeded;

    /// Returns the code that the client gets for a batch of ten records.
    fn refuse(batches: &RefusedBatches, partition: usize, sequence: u32, code: ErrorCode) -> ErrorCode {
        let stamp = ProducerStamp {
            id: ProducerId::new(7),
            epoch: ProducerEpoch::ZERO,
            base_sequence: Sequence::new(sequence),
        };
        let mut refusal = Refusal::new(code, "");
        batches.resolve(BatchSequence::new(partition, stamp, 10), &mut refusal);
        refusal.code
    }

    #[test]
    fn all_batches_after_a_retriable_refusal_get_its_code() {
        for code in [QUEUE_FULL, ErrorCode::NotLeaderOrFollower, ErrorCode::UnknownTopicOrPartition] {
            let batches = RefusedBatches::default();
            refuse(&batches, 0, 0, code);
            assert_eq!(refuse(&batches, 1, 10, GAP), GAP, "another partition");
            assert_eq!([10, 20, 30].map(|sequence| refuse(&batches, 0, sequence, GAP)), [code; 3]);
        }
    }

    #[test]
    fn a_gap_that_no_retry_fills_is_reported() {
        let batches = RefusedBatches::default();
        refuse(&batches, 0, 0, QUEUE_FULL);
        assert_eq!([10, 10].map(|sequence| refuse(&batches, 0, sequence, GAP)), [QUEUE_FULL, GAP]);
        refuse(&batches, 1, 0, ErrorCode::MessageTooLarge);
        assert_eq!(refuse(&batches, 1, 10, GAP), GAP);
    }

    #[test]
    fn only_the_oldest_refusals_are_forgotten() {
        let batches = RefusedBatches::default();
        for partition in 0..=2 * GENERATION_ENTRIES {
            refuse(&batches, partition, 0, QUEUE_FULL);
        }
        assert_eq!(refuse(&batches, GENERATION_ENTRIES, 10, GAP), QUEUE_FULL);
        assert_eq!(refuse(&batches, 0, 10, GAP), GAP);
    }
}
