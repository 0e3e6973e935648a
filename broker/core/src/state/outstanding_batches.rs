//! Decides where a producer may continue in a partition that does not know it: see docs/adr/0005-unknown-producers.md.
//!
//! Its batch could overtake an earlier one that was refused here, or that is still on its way to a former leader.
//! Clients retry in order, so the leader refuses the first attempt, and then accepts only the earliest batch that it
//! has refused.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use vltava_model::batch::ProducerStamp;
use vltava_model::locking::MutexExt;
use vltava_model::{ProducerEpoch, ProducerId, Sequence, TopicPartition};

use super::recent_map::RecentMap;

/// How long later batches wait for a refused one that is not sent again. It is Kafka's default `request.timeout.ms`.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The same after a permanent error. Most clients continue without that batch, but some split it and send the parts at once.
const WAIT_AFTER_REJECTION: Duration = Duration::from_secs(1);

/// A forgotten entry only costs its producer another retry.
const GENERATION_ENTRIES: usize = 25_000;

/// The earliest refused batch of each producer in each partition.
#[derive(Default)]
pub struct OutstandingBatches(Mutex<RecentMap<ProducerKey, RefusedBatch, GENERATION_ENTRIES>>);

#[derive(PartialEq, Eq, Hash)]
struct ProducerKey {
    partition: TopicPartition,
    id: ProducerId,
    epoch: ProducerEpoch,
}

struct RefusedBatch {
    sequence: Sequence,
    /// From then on, its producer is assumed to have given it up.
    abandoned_at: Instant,
}

impl RefusedBatch {
    fn holds_up(&self, sequence: Sequence, now: Instant) -> bool {
        self.sequence.precedes(sequence) && now < self.abandoned_at
    }
}

impl ProducerKey {
    fn new(partition: TopicPartition, stamp: ProducerStamp) -> Self {
        Self { partition, id: stamp.id, epoch: stamp.epoch }
    }
}

/// How long later batches wait for a refused one. The wait ends within `producer_expiration`, so that a batch which is
/// appended after all cannot hold up its producer once that has been forgotten.
pub fn wait_after_refusal(is_retriable: bool, producer_expiration: Duration) -> Duration {
    producer_expiration.min(if is_retriable { WAIT_MAX } else { WAIT_AFTER_REJECTION })
}

impl OutstandingBatches {
    /// Records a batch that was not appended, and for which later ones are to `wait`. This must precede the decision
    /// about the producer's next batch.
    pub fn record_refusal(
        &self,
        partition: TopicPartition,
        stamp: ProducerStamp,
        wait: Duration,
        now: Instant,
    ) {
        let key = ProducerKey::new(partition, stamp);
        let sequence = stamp.base_sequence;
        let mut earliest = self.0.locked();
        if !earliest.get(&key).is_some_and(|it| it.holds_up(sequence, now)) {
            earliest.insert(key, RefusedBatch { sequence, abandoned_at: now + wait });
        }
    }

    /// Whether the batch follows one that is still expected.
    pub fn is_held_up(&self, partition: TopicPartition, stamp: ProducerStamp, now: Instant) -> bool {
        let earliest = self.0.locked();
        earliest
            .get(&ProducerKey::new(partition, stamp))
            .is_some_and(|it| it.holds_up(stamp.base_sequence, now))
    }

    /// Whether this is a retry of the producer's earliest outstanding batch.
    pub fn is_earliest(&self, partition: TopicPartition, stamp: ProducerStamp) -> bool {
        let earliest = self.0.locked();
        earliest.get(&ProducerKey::new(partition, stamp)).is_some_and(|it| it.sequence == stamp.base_sequence)
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    struct Leader {
        batches: OutstandingBatches,
        now: Instant,
    }

    fn partition(topic: u128) -> TopicPartition {
        TopicPartition::new(TopicId::new(topic), PartitionIndex::new(0))
    }

    fn stamp(sequence: u32) -> ProducerStamp {
        ProducerStamp {
            id: ProducerId::new(7),
            epoch: ProducerEpoch::ZERO,
            base_sequence: Sequence::new(sequence),
        }
    }

    impl Leader {
        fn new() -> Self {
            Self { batches: OutstandingBatches::default(), now: Instant::now() }
        }

        fn refuse(&self, topic: u128, sequence: u32) {
            self.batches.record_refusal(
                partition(topic),
                stamp(sequence),
                wait_after_refusal(true, DAY),
                self.now,
            );
        }

        fn accepts(&self, topic: u128, sequence: u32) -> bool {
            let is_accepted = self.batches.is_earliest(partition(topic), stamp(sequence));
            if !is_accepted {
                self.refuse(topic, sequence);
            }
            is_accepted
        }
    }

    #[test]
    fn only_the_earliest_batch_is_accepted_at_its_retry() {
        let leader = Leader::new();
        assert_eq!([20, 30, 30].map(|sequence| leader.accepts(1, sequence)), [false; 3]);
        // This one was still on its way to the former leader.
        assert_eq!([10, 20, 10].map(|sequence| leader.accepts(1, sequence)), [false, false, true]);
        assert_eq!([50, 50].map(|sequence| leader.accepts(2, sequence)), [false, true], "another topic");
    }

    #[test]
    fn later_batches_wait_for_a_refused_one_until_it_is_abandoned() {
        let mut leader = Leader::new();
        for _ in 0..5 {
            leader.refuse(1, 0);
            leader.now += WAIT_MAX / 2;
            assert_eq!([10, 10].map(|sequence| leader.accepts(1, sequence)), [false; 2]);
        }
        leader.now += WAIT_MAX / 2;
        assert_eq!([10, 20, 10].map(|sequence| leader.accepts(1, sequence)), [false, false, true]);
    }

    #[test]
    fn a_permanent_error_or_a_short_expiration_ends_the_wait_sooner() {
        let second = Duration::from_secs(1);
        for wait in [wait_after_refusal(false, DAY), wait_after_refusal(true, second)] {
            let mut leader = Leader::new();
            leader.batches.record_refusal(partition(1), stamp(0), wait, leader.now);
            assert_eq!([10, 10].map(|sequence| leader.accepts(1, sequence)), [false; 2]);
            leader.now += second;
            assert_eq!([10, 10].map(|sequence| leader.accepts(1, sequence)), [false, true]);
        }
    }
}
