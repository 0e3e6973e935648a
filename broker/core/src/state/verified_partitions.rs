//! The partitions led here that the transaction coordinator has verified to be part of a producer's open
//! transaction (KIP-890), so that it is asked once and not for each batch.
//!
//! An entry is removed when an end marker of the producer is written. Removing it early is safe: the
//! coordinator is then asked again.

use std::collections::HashMap;
use std::sync::Mutex;

use vltava_coordinator::transactions::Producer;
use vltava_model::locking::MutexExt;
use vltava_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};

const ENTRIES_MAX: usize = 50_000;

/// The log end of a partition that is led here, at some point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    pub epoch: LeaderEpoch,
    pub offset: Offset,
}

#[derive(Default)]
pub struct VerifiedPartitions(Mutex<HashMap<(TopicPartition, ProducerId), Verification>>);

struct Verification {
    producer: ProducerEpoch,
    /// Where the log ended when the coordinator was asked.
    requested_at: LogEnd,
    is_confirmed: bool,
}

impl VerifiedPartitions {
    /// The log end when the coordinator was asked, if it has confirmed this producer in this leader epoch.
    pub fn confirmed(
        &self,
        partition: TopicPartition,
        producer: Producer,
        epoch: LeaderEpoch,
    ) -> Option<LogEnd> {
        let all = self.0.locked();
        let entry = all.get(&(partition, producer.id))?;
        let is_valid =
            entry.is_confirmed && entry.producer == producer.epoch && entry.requested_at.epoch == epoch;
        is_valid.then_some(entry.requested_at)
    }

    /// Whether a verification has begun since the producer's last marker.
    pub fn contains(&self, partition: TopicPartition, producer: ProducerId) -> bool {
        self.0.locked().contains_key(&(partition, producer))
    }

    /// Call before sending the verification request.
    pub fn begin_verification(&self, partition: TopicPartition, producer: Producer, requested_at: LogEnd) {
        let mut all = self.0.locked();
        if all.len() >= ENTRIES_MAX {
            all.clear();
        }
        all.insert(
            (partition, producer.id),
            Verification { producer: producer.epoch, requested_at, is_confirmed: false },
        );
    }

    /// Records the coordinator's confirmation. Returns whether it is valid, which it is unless a marker was
    /// written meanwhile.
    pub fn confirm(&self, partition: TopicPartition, producer: Producer, requested_at: LogEnd) -> bool {
        let mut all = self.0.locked();
        let entry = all.get_mut(&(partition, producer.id));
        let entry = entry.filter(|it| it.producer == producer.epoch && it.requested_at == requested_at);
        entry.is_some_and(|entry| {
            entry.is_confirmed = true;
            true
        })
    }

    /// A marker of the producer was written, or may have been.
    pub fn forget(&self, partition: TopicPartition, producer: ProducerId) {
        self.0.locked().remove(&(partition, producer));
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn a_confirmation_is_valid_for_one_transaction_and_leader_epoch() {
        let verified = VerifiedPartitions::default();
        let partition = TopicPartition::new(TopicId::new(1), PartitionIndex::new(0));
        let producer = |epoch| Producer { id: ProducerId::new(7), epoch: ProducerEpoch::new(epoch) };
        let first = LeaderEpoch::new(1);
        let second = LeaderEpoch::new(2);
        let log_end = LogEnd { epoch: first, offset: Offset::new(5) };
        let known = |epoch, leader| verified.confirmed(partition, producer(epoch), leader);

        verified.begin_verification(partition, producer(0), log_end);
        assert_eq!(known(0, first), None, "no response yet");
        assert!(verified.confirm(partition, producer(0), log_end));
        assert_eq!(known(0, first), Some(log_end));
        assert_eq!((known(1, first), known(0, second)), (None, None));
        verified.forget(partition, ProducerId::new(7));
        assert_eq!(known(0, first), None);

        verified.begin_verification(partition, producer(0), log_end);
        verified.forget(partition, ProducerId::new(7));
        assert!(
            !verified.confirm(partition, producer(0), log_end),
            "the response may be about the transaction that has ended"
        );
        assert_eq!(known(0, first), None);
    }
}
