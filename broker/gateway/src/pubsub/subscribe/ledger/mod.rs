//! Decides what a subscriber may be sent, and what is committed and released for it. Time is an argument.
//!
//! Records are delivered only under a *lease*, which starts when a successful commit was sent. A commit is
//! replicated, so unlike an open stream it proves that both the member and its coordinator are current. An idle
//! subscriber lets its lease expire, and writes nothing.
//!
//! A revoked partition is released only when all its deliveries are acknowledged, because the subscriber would
//! otherwise process them at the same time as the next owner.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_groups::groups::reader::{metadata_of, reported_reason};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{Offset, TopicPartition};
use vltava_proto::pubsub::NoticeKind;
use vltava_proto::v1::subscribe_request::Action;
use vltava_proto::v1::{
    AssignedPartition, CommitOffsets, LagReason, NamedPartition, OffsetCommit, ReleasePartitions,
};

use super::notices::{NoticeQueue, notice};
use super::pace::Work;
use super::window::{Allowance, DeliveryWindow, Guess};

/// The shortest time between commits of acknowledged records.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// A message with this many partitions stays below the coordinator's size limit.
const MESSAGE_PARTITIONS_MAX: usize = 1000;
/// How long skipped records are reported as the reason for a lag.
const SKIP_REPORT_TIME: Duration = Duration::from_secs(600);

struct PartitionProgress {
    topic: Arc<str>,
    /// The offset after the delivered records; `None` until the start position is known.
    position: Option<Offset>,
    /// The ids of its unacknowledged deliveries.
    unacknowledged: BTreeSet<u64>,
    /// Whether its next record was overdue, also on an earlier stream.
    is_overdue: bool,
    skipped_at: Option<Instant>,
}

impl PartitionProgress {
    fn lag_reason(&self, now: Instant) -> LagReason {
        if self.is_overdue {
            LagReason::Overdue
        } else if self.skipped_at.is_some_and(|at| now < at + SKIP_REPORT_TIME) {
            LagReason::Skipped
        } else {
            LagReason::None
        }
    }
}

/// The unacknowledged part of a delivery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenDelivery {
    pub partition: TopicPartition,
    pub first: Offset,
    pub last: Offset,
    pub work: Work,
}

/// The only partition whose records may be delivered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Confinement {
    pub partition: TopicPartition,
    /// When to ask again.
    pub until: Instant,
}

pub struct DeliveryLedger {
    pub notices: NoticeQueue,
    window: DeliveryWindow,
    /// The partition that was chosen for a guess, until the window has room again.
    guessed: Option<TopicPartition>,
    lease: Duration,
    partitions: BTreeMap<TopicPartition, PartitionProgress>,
    revoked: BTreeSet<TopicPartition>,
    uncommitted: BTreeSet<TopicPartition>,
    deliveries: BTreeMap<u64, OpenDelivery>,
    last_delivery: u64,
    /// Since when the oldest delivery has been the oldest, without progress.
    oldest_since: Instant,
    /// For each commit in flight, the end of the lease that its success grants.
    commits: VecDeque<Option<Instant>>,
    next_commit: Instant,
    lease_end: Option<Instant>,
}

impl DeliveryLedger {
    pub fn new(window: DeliveryWindow, notices: NoticeQueue, lease: Duration, now: Instant) -> Self {
        Self {
            notices,
            window,
            guessed: None,
            lease,
            partitions: BTreeMap::new(),
            revoked: BTreeSet::new(),
            uncommitted: BTreeSet::new(),
            deliveries: BTreeMap::new(),
            last_delivery: 0,
            oldest_since: now,
            commits: VecDeque::new(),
            next_commit: now,
            lease_end: None,
        }
    }

    pub fn assign(&mut self, partition: TopicPartition, assigned: &AssignedPartition) {
        let progress = PartitionProgress {
            topic: assigned.topic.as_str().into(),
            position: assigned.committed_offset.map(Offset::new),
            unacknowledged: BTreeSet::new(),
            is_overdue: reported_reason(&assigned.metadata) == LagReason::Overdue,
            skipped_at: None,
        };
        self.partitions.insert(partition, progress);
        self.notices.push(notice(NoticeKind::Assigned, &assigned.topic, partition));
    }

    /// The caller delivers no more of the partition's records.
    pub fn revoke(&mut self, partition: TopicPartition) {
        if let Some(progress) = self.partitions.get(&partition) {
            self.revoked.insert(partition);
            self.notices.push(notice(NoticeKind::Revoking, &progress.topic, partition));
        }
    }

    /// Adds notices for the partitions that have lost or regained their leader.
    pub fn check_leaders(&mut self, has_leader: impl Fn(TopicPartition) -> bool) {
        if self.notices.is_enabled {
            for (partition, progress) in &self.partitions {
                self.notices.set_online(&progress.topic, *partition, has_leader(*partition));
            }
        }
    }

    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// Empty for a partition that is not assigned.
    pub fn topic(&self, partition: TopicPartition) -> &str {
        self.partitions.get(&partition).map_or("", |it| &it.topic)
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

    /// Passes records that should have been delivered.
    pub fn skip_records(&mut self, partition: TopicPartition, next: Offset, now: Instant) {
        self.skip_to(partition, next);
        let progress = self.progress(partition);
        progress.is_overdue = false;
        progress.skipped_at = Some(now);
    }

    /// The offset after the delivered records of a partition that is being read.
    pub fn position(&self, partition: TopicPartition) -> Offset {
        self.partitions[&partition].position.expect("a partition is read only from a known position")
    }

    /// Keeps all that is sent on a guess in one partition, so that the others can be handed over at any time.
    pub fn confinement(
        &mut self,
        now: Instant,
        choose: impl FnOnce() -> Option<TopicPartition>,
    ) -> Option<Confinement> {
        let until = match self.window.guess(now) {
            Guess::Needless => {
                self.guessed = None;
                return None;
            }
            Guess::Later(until) => until,
            Guess::Confined(until) => {
                self.guessed = self.guessed.or_else(choose);
                until
            }
            Guess::Unconfined => return None,
        };
        let partition = self.guessed?;
        self.window.extend_timeout();
        Some(Confinement { partition, until })
    }

    /// How much of a partition's `available` records may be delivered now. If only the lease is missing, a commit
    /// becomes due that renews it.
    pub fn allow(&mut self, partition: TopicPartition, available: usize, now: Instant) -> Allowance {
        let allowance = self.window.allow(available, now);
        if matches!(allowance, Allowance::Later(_)) || self.lease_end.is_some_and(|end| now < end) {
            return allowance;
        }
        if self.commits.is_empty() {
            self.uncommitted.insert(partition);
            self.next_commit = now;
        }
        Allowance::Later(None)
    }

    pub fn next_delivery_id(&self) -> u64 {
        self.last_delivery + 1
    }

    /// Records a delivery after which the partition continues at `next`, and returns its id.
    pub fn deliver(&mut self, delivery: OpenDelivery, next: Offset, now: Instant) -> u64 {
        self.last_delivery += 1;
        let id = self.last_delivery;
        let progress = self.progress(delivery.partition);
        progress.unacknowledged.insert(id);
        progress.position = Some(next);
        if self.deliveries.is_empty() {
            self.oldest_since = now;
        }
        self.deliveries.insert(id, delivery);
        self.window.record_delivery(id, delivery.work, now);
        id
    }

    /// Returns `false` if no delivery has had this id.
    pub fn acknowledge(&mut self, id: u64, now: Instant) -> bool {
        self.finish(id, Offset::MAX, now);
        id <= self.last_delivery
    }

    /// Acknowledges a partition's records up to and including `offset`. Returns `false` if they are not delivered yet.
    pub fn acknowledge_offset(&mut self, partition: TopicPartition, offset: Offset, now: Instant) -> bool {
        // A released partition had no unacknowledged records, so this is a repetition.
        let Some(progress) = self.partitions.get(&partition) else { return true };
        let open = progress.unacknowledged.iter().map(|id| (*id, &self.deliveries[id]));
        // After a reset of the offset, the position can be before records that were delivered.
        let is_delivered =
            progress.position.is_some_and(|it| offset < it) || open.clone().any(|(_, it)| offset <= it.last);
        if is_delivered {
            let ids: Vec<_> = open.take_while(|(_, it)| it.first <= offset).map(|(id, _)| id).collect();
            ids.into_iter().for_each(|id| self.finish(id, offset, now));
        }
        is_delivered
    }

    /// Acknowledges the records of one delivery up to and including `offset`.
    fn finish(&mut self, id: u64, offset: Offset, now: Instant) {
        let Some(&OpenDelivery { partition, last, work, .. }) = self.deliveries.get(&id) else { return };
        if self.deliveries.keys().next() == Some(&id) {
            self.oldest_since = now;
            self.window.reset_timeout();
        }
        // Gaps between the offsets make this an overestimate, which keeps the limit on unacknowledged records.
        let records = work.records.min(last.get().saturating_sub(offset.get()) as usize);
        let rest = Work { records, bytes: work.bytes * records / work.records };
        self.window.record_acknowledgement(id, work.minus(rest), now);
        if records == 0 {
            self.deliveries.remove(&id);
        } else {
            let first = Offset::new(offset.get() + 1);
            self.deliveries.insert(id, OpenDelivery { partition, first, last, work: rest });
        }
        let Some(progress) = self.partitions.get_mut(&partition) else { return };
        progress.is_overdue &= progress.unacknowledged.first() != Some(&id);
        if records == 0 {
            progress.unacknowledged.remove(&id);
        }
        self.uncommitted.insert(partition);
    }

    /// The oldest unacknowledged delivery, and its id.
    pub fn oldest_delivery(&self) -> Option<(u64, OpenDelivery)> {
        self.deliveries.first_key_value().map(|(id, delivery)| (*id, *delivery))
    }

    pub fn open_deliveries(&self) -> impl Iterator<Item = &OpenDelivery> {
        self.deliveries.values()
    }

    fn acknowledge_deadline(&self) -> Option<Instant> {
        (!self.deliveries.is_empty()).then(|| self.oldest_since + self.window.timeout())
    }

    /// Whether the oldest delivery has exceeded the acknowledgement timeout. The next commit then reports that.
    pub fn check_overdue(&mut self, now: Instant) -> bool {
        let is_overdue = self.acknowledge_deadline().is_some_and(|deadline| deadline <= now);
        if let Some((_, OpenDelivery { partition, .. })) = self.oldest_delivery().filter(|_| is_overdue)
            && let Some(progress) = self.partitions.get_mut(&partition)
        {
            progress.is_overdue = true;
            self.uncommitted.insert(partition);
        }
        is_overdue
    }

    /// The commits and releases that are due, for the coordinator.
    pub fn take_actions(&mut self, now: Instant) -> Vec<Action> {
        let finished = self.revoked.extract_if(.., |partition| {
            self.partitions[partition].unacknowledged.is_empty()
                || seeded(SeededBug::ReleasesUnfinishedPartition)
        });
        let finished: Vec<_> = finished.collect();
        if finished.is_empty() && self.commit_due().is_none_or(|due| now < due) {
            return Vec::new();
        }
        let mut actions = self.take_commits(now);
        for chunk in finished.chunks(MESSAGE_PARTITIONS_MAX) {
            let partitions = chunk.iter().filter_map(|partition| {
                let topic = self.partitions.remove(partition)?.topic.to_string();
                self.notices.release(&topic, *partition);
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
                let offset =
                    progress.unacknowledged.first().map(|id| self.deliveries[id].first).or(progress.position);
                OffsetCommit {
                    topic: progress.topic.to_string(),
                    partition: partition.partition.get(),
                    offset: offset.expect("a partition is read only from a known position").get(),
                    metadata: metadata_of(progress.lag_reason(now)).to_owned(),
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
        self.commit_due().into_iter().chain(self.acknowledge_deadline()).min()
    }
}

#[cfg(test)]
mod tests;
