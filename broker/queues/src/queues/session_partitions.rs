//! The partitions of one share session. Those without unfinished records are parked: fetches skip them until their log
//! or their queue changes (ADR 58).

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_broker_core::requests::read::ReadRole;
use vltava_broker_core::wake_set::{SlotTrigger, WakeSet};
use vltava_coordinator::MemberId;
use vltava_model::{MetadataOffset, TopicPartition};

use super::queue::Queue;

#[derive(Default)]
pub struct ActivePartition {
    /// The queue that it has joined.
    pub queue: Option<Arc<Queue>>,
    /// Set when the member no longer fetches from it. It stays while the member holds records of it.
    pub is_forgotten: bool,
}

struct ParkedQueue {
    queue: Arc<Queue>,
    _triggers: [SlotTrigger; 2],
}

#[derive(Default)]
pub struct SessionPartitions {
    pub active: BTreeMap<TopicPartition, ActivePartition>,
    parked: BTreeMap<TopicPartition, ParkedQueue>,
    /// The metadata under which the parked partitions were authorized.
    metadata: MetadataOffset,
}

impl SessionPartitions {
    /// How many there would be with `added`.
    pub fn count_with(&self, added: &[TopicPartition]) -> usize {
        let new = added.iter().filter(|it| !self.active.contains_key(it) && !self.parked.contains_key(it));
        self.active.len() + self.parked.len() + new.count()
    }

    /// A parked partition stays parked, because a fetch may be waiting for its change.
    pub fn add(&mut self, partition: TopicPartition) {
        if !self.parked.contains_key(&partition) {
            self.active.entry(partition).or_default().is_forgotten = false;
        }
    }

    pub fn queue(&self, partition: TopicPartition) -> Option<&Arc<Queue>> {
        self.parked
            .get(&partition)
            .map(|it| &it.queue)
            .or_else(|| self.active.get(&partition)?.queue.as_ref())
    }

    /// The member holds records only in these.
    pub fn active_queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.active.values().filter_map(|known| known.queue.as_ref())
    }

    pub fn all_queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.active_queues().chain(self.parked.values().map(|it| &it.queue))
    }

    /// Returns the queues of those that were parked.
    pub fn unpark(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) -> Vec<Arc<Queue>> {
        let unparked = partitions.into_iter().filter_map(|partition| {
            let queue = self.parked.remove(&partition)?.queue;
            self.active
                .insert(partition, ActivePartition { queue: Some(queue.clone()), is_forgotten: false });
            Some(queue)
        });
        unparked.collect()
    }

    /// New metadata may have revoked a permission.
    pub fn unpark_if_older(&mut self, metadata: MetadataOffset) {
        if std::mem::replace(&mut self.metadata, metadata) != metadata {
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
    use vltava_model::Offset;
    use vltava_model::configs::share::ShareConfig;
    use vltava_storage::MemoryStorage;

    use super::*;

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
    }
}
