//! The notices that wait to be sent to a subscriber.

use std::collections::{BTreeSet, VecDeque};

use prost::Message;
use vltava_model::TopicPartition;
use vltava_proto::pubsub::{Notice, NoticeKind};

/// Notices are not charged to the memory budget, so their responses stay small.
const RESPONSE_BYTES_MAX: usize = 32 << 10;
/// The tag and length of a notice in its response.
const FRAMING_BYTES: usize = 3;
/// How many notices may wait, in addition to those that a rebalance causes.
const SPARE_NOTICES: usize = 1000;
const REBALANCE_NOTICES_PER_PARTITION: usize = 4;

pub fn notice(kind: NoticeKind, topic: &str, partition: TopicPartition) -> Notice {
    Notice {
        kind: kind.into(),
        topic: topic.to_owned(),
        partition: partition.partition.get(),
        ..Notice::default()
    }
}

pub struct NoticeQueue {
    /// Whether the subscriber has asked for the changes of its partitions.
    pub is_enabled: bool,
    waiting: VecDeque<Notice>,
    offline: BTreeSet<TopicPartition>,
    /// The most partitions that the member has owned at once.
    partitions_max: usize,
}

impl NoticeQueue {
    pub fn new(is_enabled: bool) -> Self {
        Self { is_enabled, waiting: VecDeque::new(), offline: BTreeSet::new(), partitions_max: 0 }
    }

    pub fn push(&mut self, notice: Notice) {
        if self.is_enabled {
            self.waiting.push_back(notice);
        }
    }

    /// Records are never skipped silently. To a subscriber that ignores notices, the response is a heartbeat.
    pub fn push_skip(&mut self, notice: Notice) {
        self.waiting.push_back(notice);
    }

    /// Reports whether an assigned partition has a leader, if that has changed.
    pub fn set_online(&mut self, topic: &str, partition: TopicPartition, is_online: bool) {
        if is_online && self.offline.remove(&partition) {
            self.push(notice(NoticeKind::Online, topic, partition));
        } else if !is_online && self.offline.insert(partition) {
            self.push(notice(NoticeKind::Offline, topic, partition));
        }
    }

    pub fn release(&mut self, topic: &str, partition: TopicPartition) {
        self.offline.remove(&partition);
        self.push(notice(NoticeKind::Revoked, topic, partition));
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether a subscriber with this many partitions has left too many notices unread.
    pub fn is_overflowing(&mut self, partitions: usize) -> bool {
        self.partitions_max = self.partitions_max.max(partitions);
        self.waiting.len() > SPARE_NOTICES + REBALANCE_NOTICES_PER_PARTITION * self.partitions_max
    }

    /// The oldest notices that fit into one response.
    pub fn take(&mut self, bytes_max: usize) -> Vec<Notice> {
        let mut bytes = 0;
        let fitting = self.waiting.iter().take_while(|notice| {
            bytes += notice.encoded_len() + FRAMING_BYTES;
            bytes <= bytes_max.min(RESPONSE_BYTES_MAX)
        });
        let count = fitting.count();
        self.waiting.drain(..count).collect()
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;

    const A: TopicPartition = TopicPartition::new(TopicId::new(1), PartitionIndex::new(0));

    #[test]
    fn a_subscriber_that_has_not_asked_for_notices_gets_only_those_of_skips() {
        let mut queue = NoticeQueue::new(false);
        queue.push_skip(notice(NoticeKind::SkippedDeleted, "a", A));
        queue.release("a", A);
        let kinds: Vec<_> = queue.take(usize::MAX).iter().map(Notice::kind).collect();
        assert_eq!(kinds, [NoticeKind::SkippedDeleted]);
    }

    #[test]
    fn only_changes_of_the_leader_are_reported_and_unread_ones_are_bounded() {
        let mut queue = NoticeQueue::new(true);
        for is_online in [true, false, false, true, false] {
            queue.set_online("a", A, is_online);
        }
        queue.release("a", A);
        queue.set_online("a", A, true);
        let kinds: Vec<_> = queue.take(usize::MAX).iter().map(Notice::kind).collect();
        assert_eq!(
            kinds,
            [NoticeKind::Offline, NoticeKind::Online, NoticeKind::Offline, NoticeKind::Revoked]
        );

        for round in 0..=SPARE_NOTICES + REBALANCE_NOTICES_PER_PARTITION {
            assert!(!queue.is_overflowing(1));
            queue.set_online("a", A, round % 2 == 1);
        }
        assert!(queue.is_overflowing(1));
        assert_eq!(queue.take(80).len(), 10);
    }
}
