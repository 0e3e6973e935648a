//! The partitions of one share session. Those without unfinished records are parked: fetches skip them until their log
//! or their queue changes (ADR 58).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use vltava_broker_core::requests::read::ReadRole;
use vltava_broker_core::wake_set::{SlotTrigger, WakeSet};
use vltava_coordinator::MemberId;
use vltava_model::{MetadataOffset, TopicPartition};

use super::queue::Queue;

struct ParkedQueue {
    queue: Arc<Queue>,
    _triggers: [SlotTrigger; 2],
}

#[derive(Default)]
pub struct SessionPartitions {
    /// Each with the queue that the member has joined.
    pub active: BTreeMap<TopicPartition, Option<Arc<Queue>>>,
    parked: BTreeMap<TopicPartition, ParkedQueue>,
    /// The metadata under which the parked partitions were authorized.
    metadata: MetadataOffset,
    /// Whether a fetch has looked at all partitions since one was added, or the metadata changed.
    is_checked: bool,
    /// The partitions that may have usage to report: the member has got records of them, and has not finished all.
    pub in_use: BTreeSet<TopicPartition>,
    /// The active partitions that the member no longer fetches from. They stay while it holds records of them.
    pub forgotten: BTreeSet<TopicPartition>,
}

impl SessionPartitions {
    /// How many there would be with `added`.
    pub fn count_with(&self, added: &[TopicPartition]) -> usize {
        let new = added.iter().filter(|it| !self.active.contains_key(it) && !self.parked.contains_key(it));
        self.active.len() + self.parked.len() + new.count()
    }

    /// A parked partition stays parked, because a fetch may be waiting for its change.
    pub fn add(&mut self, partition: TopicPartition) {
        self.forgotten.remove(&partition);
        if self.queue(partition).is_none() {
            self.active.insert(partition, None);
            self.is_checked = false;
        }
    }

    pub fn queue(&self, partition: TopicPartition) -> Option<&Arc<Queue>> {
        self.parked.get(&partition).map(|it| &it.queue).or_else(|| self.active.get(&partition)?.as_ref())
    }

    /// The member holds records only in these.
    pub fn active_queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.active.values().flatten()
    }

    /// The next `count` active partitions after `last`, which a fetch can try before it looks at all of them. `None` if there are
    /// hardly more, or if one may have an error or a queue to join.
    pub fn next_few(&self, last: Option<TopicPartition>, count: usize) -> Option<Vec<TopicPartition>> {
        let later = self.active.range((last.map_or(Unbounded, Excluded), Unbounded));
        let next = later.chain(&self.active).map(|(partition, _)| *partition).take(count);
        (self.is_checked && self.active.len() / 2 > count).then(|| next.collect())
    }

    /// For a fetch that looks at every active partition.
    pub fn check_all(&mut self) -> Vec<TopicPartition> {
        self.is_checked = true;
        self.active.keys().copied().collect()
    }

    pub fn all_queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.active_queues().chain(self.parked.values().map(|it| &it.queue))
    }

    /// Returns the queues of those that were parked.
    pub fn unpark(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) -> Vec<Arc<Queue>> {
        let unparked = partitions.into_iter().filter_map(|partition| {
            let queue = self.parked.remove(&partition)?.queue;
            self.active.insert(partition, Some(queue.clone()));
            Some(queue)
        });
        unparked.collect()
    }

    /// New metadata may have revoked a permission.
    pub fn unpark_if_older(&mut self, metadata: MetadataOffset) {
        if std::mem::replace(&mut self.metadata, metadata) != metadata {
            self.is_checked = false;
            self.unpark(self.parked.keys().copied().collect::<Vec<_>>());
        }
    }

    /// Parks a queue if it has nothing for `holder`, and returns whether it did. Its next change marks `changed`.
    pub fn try_park(
        &mut self,
        queue: &Arc<Queue>,
        holder: &MemberId,
        changed: &Arc<WakeSet<TopicPartition>>,
    ) -> bool {
        let shared = queue.handle.shared();
        let is_drained = || {
            let log_end = shared.readable_end(queue.isolation());
            queue.with(|machine, _| machine.is_drained_for(holder, log_end)) == Ok(Some(true))
                && shared.is_readable(ReadRole::Leader, Some(queue.epoch()))
        };
        if !is_drained() {
            return false;
        }
        let partition = shared.partition();
        let triggers =
            [shared.mark_when_changed(changed.clone(), partition), queue.mark_when_changed(changed.clone())];
        // A change before the triggers were set has marked nothing.
        if !is_drained() {
            return false;
        }
        self.active.remove(&partition);
        self.parked.insert(partition, ParkedQueue { queue: queue.clone(), _triggers: triggers });
        true
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use vltava_broker_testing as testing;
    use vltava_coordinator::share_partition::SharePartition;
    use vltava_model::configs::share::ShareConfig;
    use vltava_model::{Offset, PartitionIndex, TopicId};
    use vltava_storage::MemoryStorage;

    use super::*;

    #[test]
    fn a_fetch_tries_the_next_few_partitions_unless_one_is_new() {
        let partition = |index| TopicPartition::new(TopicId::new(1), PartitionIndex::new(index));
        let mut partitions = SessionPartitions::default();
        (0..10).for_each(|index| partitions.add(partition(index)));
        assert_eq!(partitions.next_few(None, 3), None);
        assert_eq!(partitions.check_all().len(), 10);
        assert_eq!(partitions.next_few(Some(partition(7)), 3), Some([8, 9, 0].map(partition).into()));
        assert_eq!(partitions.next_few(None, 5), None);
        partitions.unpark_if_older(MetadataOffset::new(7));
        assert_eq!(partitions.next_few(None, 3), None, "a permission may have been revoked");
    }

    #[tokio::test]
    async fn a_drained_queue_is_parked_until_its_log_grows() {
        let (_state, handle) = testing::lead_internal(&MemoryStorage::new(), "jobs").await;
        let (epoch, ..) = handle.shared().check_leader(None).unwrap();
        let queue = Arc::new(Queue::new("workers".into(), handle.clone(), epoch, ShareConfig::default()));
        let holder = MemberId::from("worker");
        let changed = Arc::default();
        let mut partitions = SessionPartitions::default();
        partitions.add(handle.partition());
        assert!(!partitions.try_park(&queue, &holder, &changed), "its state is still loading");

        queue.begin(SharePartition::starting_at(Offset::ZERO, (&ShareConfig::default()).into()));
        queue.with(|machine, _| machine.join(&holder)).unwrap();
        assert!(partitions.try_park(&queue, &holder, &changed));
        assert!(partitions.active.is_empty() && changed.wait().now_or_never().is_none());

        testing::produce(&handle, &[b"job"]).await;
        tokio::time::timeout(std::time::Duration::from_secs(60), changed.wait()).await.unwrap();
        assert_eq!(partitions.unpark([handle.partition()]).len(), 1);
        assert!(!partitions.try_park(&queue, &holder, &changed));
        partitions.check_all();
        partitions.add(handle.partition());
        assert!(partitions.is_checked, "Kafka's clients name a partition again with each acknowledgement");
    }
}
