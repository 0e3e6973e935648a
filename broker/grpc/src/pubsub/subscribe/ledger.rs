//! Decides what a subscriber may be sent, and what is committed and released for it. Time is an argument.
//!
//! Records are delivered only under a *lease*, which starts when a successful commit was sent. A commit is
//! replicated, so unlike an open stream it proves that both the member and its coordinator are current. An idle
//! subscriber lets its lease expire, and writes nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::{Offset, TopicPartition};
use vltava_proto::v1::subscribe_request::Action;
use vltava_proto::v1::{CommitOffsets, NamedPartition, OffsetCommit, ReleasePartitions};

/// The shortest time between commits of acknowledged records.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// A message with this many partitions stays below the coordinator's size limit.
const MESSAGE_PARTITIONS_MAX: usize = 1000;

struct PartitionProgress {
    topic: Arc<str>,
    /// The offset after the delivered records; `None` until the start position is known.
    position: Option<Offset>,
    /// The first offset of each unacknowledged delivery, by its id.
    unacknowledged: BTreeMap<u64, Offset>,
}

struct OpenDelivery {
    partition: TopicPartition,
    records: usize,
}

pub struct DeliveryLedger {
    unacknowledged_max: usize,
    acknowledge_timeout: Duration,
    lease: Duration,
    partitions: BTreeMap<TopicPartition, PartitionProgress>,
    /// When each revoked partition is released even though deliveries are unacknowledged.
    revoked: BTreeMap<TopicPartition, Instant>,
    uncommitted: BTreeSet<TopicPartition>,
    deliveries: BTreeMap<u64, OpenDelivery>,
    last_delivery: u64,
    unacknowledged_records: usize,
    /// When the oldest delivery is overdue.
    acknowledge_deadline: Option<Instant>,
    /// For each commit in flight, the end of the lease that its success grants.
    commits: VecDeque<Option<Instant>>,
    next_commit: Instant,
    lease_end: Option<Instant>,
}

impl DeliveryLedger {
    pub fn new(
        unacknowledged_max: usize,
        acknowledge_timeout: Duration,
        lease: Duration,
        now: Instant,
    ) -> Self {
        Self {
            unacknowledged_max,
            acknowledge_timeout,
            lease,
            partitions: BTreeMap::new(),
            revoked: BTreeMap::new(),
            uncommitted: BTreeSet::new(),
            deliveries: BTreeMap::new(),
            last_delivery: 0,
            unacknowledged_records: 0,
            acknowledge_deadline: None,
            commits: VecDeque::new(),
            next_commit: now,
            lease_end: None,
        }
    }

    pub fn assign(&mut self, partition: TopicPartition, topic: Arc<str>, committed: Option<Offset>) {
        self.partitions.insert(
            partition,
            PartitionProgress { topic, position: committed, unacknowledged: BTreeMap::new() },
        );
    }

    /// The caller delivers no more of the partition's records.
    pub fn revoke(&mut self, partition: TopicPartition, now: Instant) {
        self.revoked.insert(partition, now + self.acknowledge_timeout);
    }

    pub fn topic(&self, partition: TopicPartition) -> &str {
        &self.partitions[&partition].topic
    }

    fn progress(&mut self, partition: TopicPartition) -> &mut PartitionProgress {
        self.partitions.get_mut(&partition).expect("only assigned partitions are read")
    }

    /// Sets the start of a partition without a committed offset. Delivery waits until that is committed: the next
    /// owner would otherwise start at a later end of the log, and skip unacknowledged records.
    pub fn start(&mut self, partition: TopicPartition, offset: Offset, now: Instant) {
        self.skip_to(partition, offset);
        self.lease_end = None;
        self.commits.iter_mut().for_each(|lease_end| *lease_end = None);
        self.next_commit = now;
    }

    /// Passes offsets that have nothing to deliver, such as transaction markers.
    pub fn skip_to(&mut self, partition: TopicPartition, offset: Offset) {
        self.progress(partition).position = Some(offset);
        self.uncommitted.insert(partition);
    }

    /// How many of a partition's `available` records may be delivered now. If only the lease is missing, a commit
    /// becomes due that renews it.
    pub fn allow(&mut self, partition: TopicPartition, available: usize, now: Instant) -> usize {
        // Filling the window exactly would make the deliveries smaller and smaller.
        let count = available.min((self.unacknowledged_max / 4).max(1));
        if self.unacknowledged_records + count > self.unacknowledged_max {
            return 0;
        }
        if self.lease_end.is_some_and(|end| now < end) {
            return count;
        }
        if self.commits.is_empty() {
            self.uncommitted.insert(partition);
            self.next_commit = now;
        }
        0
    }

    /// Records a delivery of the records in `offsets`, and returns its id.
    pub fn deliver(
        &mut self,
        partition: TopicPartition,
        offsets: std::ops::Range<Offset>,
        records: usize,
        now: Instant,
    ) -> u64 {
        self.last_delivery += 1;
        let id = self.last_delivery;
        let progress = self.progress(partition);
        progress.unacknowledged.insert(id, offsets.start);
        progress.position = Some(offsets.end);
        self.deliveries.insert(id, OpenDelivery { partition, records });
        self.unacknowledged_records += records;
        self.acknowledge_deadline.get_or_insert(now + self.acknowledge_timeout);
        id
    }

    /// Returns `false` if no delivery has had this id.
    pub fn acknowledge(&mut self, id: u64, now: Instant) -> bool {
        let Some(delivery) = self.deliveries.remove(&id) else { return id <= self.last_delivery };
        self.unacknowledged_records -= delivery.records;
        let oldest = self.deliveries.keys().next();
        if oldest.is_none_or(|oldest| *oldest > id) {
            self.acknowledge_deadline = oldest.map(|_| now + self.acknowledge_timeout);
        }
        // The partition may have been released, and even assigned again.
        if let Some(progress) = self.partitions.get_mut(&delivery.partition)
            && progress.unacknowledged.remove(&id).is_some()
        {
            self.uncommitted.insert(delivery.partition);
        }
        true
    }

    /// The delivery that has exceeded the acknowledgement timeout.
    pub fn overdue_delivery(&self, now: Instant) -> Option<u64> {
        self.acknowledge_deadline
            .filter(|deadline| *deadline <= now)
            .and(self.deliveries.keys().next().copied())
    }

    /// The commits and releases that are due, for the coordinator.
    pub fn take_actions(&mut self, now: Instant) -> Vec<Action> {
        let finished = self.revoked.extract_if(.., |partition, deadline| {
            *deadline <= now || self.partitions.get(partition).is_none_or(|it| it.unacknowledged.is_empty())
        });
        let finished: Vec<_> = finished.map(|(partition, _)| partition).collect();
        if finished.is_empty() && self.commit_due().is_none_or(|due| now < due) {
            return Vec::new();
        }
        let mut actions = self.take_commits(now);
        for chunk in finished.chunks(MESSAGE_PARTITIONS_MAX) {
            let partitions = chunk.iter().filter_map(|partition| {
                let topic = self.partitions.remove(partition)?.topic.to_string();
                Some(NamedPartition { topic, partition: partition.partition.get() })
            });
            actions.push(Action::Release(ReleasePartitions { partitions: partitions.collect() }));
        }
        actions
    }

    /// Commits each changed partition up to its first unacknowledged record, regardless of the interval.
    pub fn take_commits(&mut self, now: Instant) -> Vec<Action> {
        let mut actions = Vec::new();
        while !self.uncommitted.is_empty() {
            let changed = std::iter::from_fn(|| self.uncommitted.pop_first()).take(MESSAGE_PARTITIONS_MAX);
            let offsets = changed.map(|partition| {
                let progress = &self.partitions[&partition];
                let offset = progress.unacknowledged.values().next().copied().or(progress.position);
                OffsetCommit {
                    topic: progress.topic.to_string(),
                    partition: partition.partition.get(),
                    offset: offset.expect("a partition is read only from a known position").get(),
                    metadata: String::new(),
                }
            });
            actions.push(Action::Commit(CommitOffsets { correlation_id: 0, partitions: offsets.collect() }));
            self.commits.push_back(self.uncommitted.is_empty().then_some(now + self.lease));
            self.next_commit = now + COMMIT_INTERVAL;
        }
        actions
    }

    /// The oldest commit in flight has succeeded. After a failed one, the ledger must not be used any more.
    pub fn confirm_commit(&mut self) {
        self.lease_end = self.lease_end.max(self.commits.pop_front().flatten());
    }

    /// Whether there are partitions, and each has a committed position.
    pub fn is_positioned(&self) -> bool {
        let is_committed = self.uncommitted.is_empty() && self.commits.is_empty();
        is_committed
            && !self.partitions.is_empty()
            && self.partitions.values().all(|it| it.position.is_some())
    }

    pub fn has_commits_in_flight(&self) -> bool {
        !self.commits.is_empty()
    }

    fn commit_due(&self) -> Option<Instant> {
        (self.commits.is_empty() && !self.uncommitted.is_empty()).then_some(self.next_commit)
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.revoked.values().copied().chain(self.commit_due()).chain(self.acknowledge_deadline).min()
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;

    const A: TopicPartition = TopicPartition::new(TopicId::new(1), PartitionIndex::new(0));
    const B: TopicPartition = TopicPartition::new(TopicId::new(2), PartitionIndex::new(0));
    const TIMEOUT: Duration = Duration::from_secs(60);
    const LEASE: Duration = Duration::from_secs(5);

    /// Has delivered this many times ten records of `A`, out of a window of 40.
    fn ledger(deliveries: u64, now: Instant) -> DeliveryLedger {
        let mut ledger = DeliveryLedger::new(40, TIMEOUT, LEASE, now);
        ledger.assign(A, "a".into(), Some(Offset::ZERO));
        assert_eq!(ledger.allow(A, 100, now), 0);
        assert_eq!(confirmed_actions(&mut ledger, now), ["commit a 0"]);
        for index in 0..deliveries {
            assert_eq!(ledger.allow(A, 100, now), 10);
            ledger.deliver(A, Offset::new(index * 10)..Offset::new(index * 10 + 10), 10, now);
        }
        ledger
    }

    fn confirmed_actions(ledger: &mut DeliveryLedger, now: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        for action in ledger.take_actions(now) {
            match action {
                Action::Commit(commit) => {
                    ledger.confirm_commit();
                    lines.extend(
                        commit.partitions.iter().map(|it| format!("commit {} {}", it.topic, it.offset)),
                    );
                }
                Action::Release(release) => {
                    lines.extend(release.partitions.iter().map(|it| format!("release {}", it.topic)))
                }
                other => panic!("unexpected {other:?}"),
            }
        }
        lines
    }

    #[test]
    fn nothing_is_committed_past_an_unacknowledged_record() {
        let now = Instant::now();
        let mut ledger = ledger(3, now);
        ledger.skip_to(A, Offset::new(35));
        assert!([3, 1, 1, 0].into_iter().all(|id| ledger.acknowledge(id, now)));
        assert!(!ledger.acknowledge(4, now));
        assert!(ledger.take_actions(now).is_empty());
        assert_eq!(ledger.next_deadline(), Some(now + COMMIT_INTERVAL));
        assert_eq!(confirmed_actions(&mut ledger, now + COMMIT_INTERVAL), ["commit a 10"]);
        ledger.acknowledge(2, now);
        assert_eq!(confirmed_actions(&mut ledger, now + LEASE), ["commit a 35"]);
        assert_eq!(ledger.next_deadline(), None, "an idle subscriber needs no timer");
    }

    #[test]
    fn a_full_window_waits_for_an_acknowledgement() {
        let now = Instant::now();
        let mut ledger = ledger(4, now);
        assert_eq!(ledger.allow(A, 1, now), 0);
        ledger.acknowledge(3, now);
        assert_eq!(ledger.allow(A, 100, now), 10);
    }

    #[test]
    fn a_lease_starts_when_its_commit_is_sent() {
        let now = Instant::now();
        let mut ledger = ledger(1, now);
        assert_eq!(ledger.allow(A, 1, now + LEASE), 0);
        assert_eq!(ledger.take_actions(now + LEASE).len(), 1);
        assert_eq!(ledger.allow(A, 1, now + LEASE), 0);
        // The broker was frozen while the confirmation waited in its socket.
        ledger.confirm_commit();
        assert_eq!(ledger.allow(A, 1, now + 2 * LEASE), 0);
        assert_eq!(confirmed_actions(&mut ledger, now + 2 * LEASE), ["commit a 0"]);
        assert_eq!(ledger.allow(A, 1, now + 2 * LEASE), 1);
    }

    #[test]
    fn a_start_position_is_committed_before_its_first_delivery() {
        let now = Instant::now();
        let mut ledger = ledger(1, now);
        ledger.acknowledge(1, now);
        assert_eq!(ledger.take_commits(now).len(), 1);
        ledger.assign(B, "b".into(), None);
        ledger.start(B, Offset::new(7), now);
        ledger.confirm_commit();
        assert_eq!(ledger.allow(B, 1, now), 0);
        assert_eq!(confirmed_actions(&mut ledger, now), ["commit b 7"]);
        assert_eq!(ledger.allow(B, 1, now), 1);
    }

    #[test]
    fn a_revoked_partition_is_released_after_its_last_acknowledgement() {
        let now = Instant::now();
        let mut ledger = ledger(1, now);
        ledger.revoke(A, now);
        assert!(ledger.take_actions(now).is_empty());
        ledger.acknowledge(1, now);
        assert_eq!(confirmed_actions(&mut ledger, now), ["commit a 10", "release a"]);
    }

    #[test]
    fn a_slow_subscriber_loses_a_revoked_partition_and_cannot_commit_it_later() {
        let now = Instant::now();
        let mut ledger = ledger(2, now);
        ledger.revoke(A, now);
        ledger.acknowledge(1, now + TIMEOUT / 2);
        assert_eq!(confirmed_actions(&mut ledger, now + TIMEOUT), ["commit a 10", "release a"]);
        ledger.assign(A, "a".into(), Some(Offset::new(15)));
        assert!(ledger.acknowledge(2, now + TIMEOUT));
        assert!(ledger.take_commits(now + TIMEOUT).is_empty());
    }

    #[test]
    fn only_acknowledging_the_oldest_delivery_restarts_the_timeout() {
        let now = Instant::now();
        let mut ledger = ledger(3, now);
        ledger.acknowledge(1, now + LEASE);
        ledger.acknowledge(3, now + TIMEOUT);
        assert_eq!(ledger.overdue_delivery(now + TIMEOUT), None);
        assert_eq!(ledger.overdue_delivery(now + LEASE + TIMEOUT), Some(2));
    }
}
