//! All queues that are open on this broker.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::Notify;
use vltava_broker_core::configs;
use vltava_broker_core::requests::target;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::GroupCoordinators;
use vltava_coordinator::{GroupId, MemberId};
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, PartitionIndex, Refusal, TopicId, TopicPartition};

use super::queue::Queue;

/// Each has a task, and a window of records.
const QUEUES_MAX: usize = 100_000;

vltava_model::send_and_sync! {
    pub struct Queues {
        pub state: Arc<BrokerState>,
        pub groups: Arc<GroupCoordinators>,
        /// Taken before the lock of a queue, never after it.
        open: Mutex<OpenQueues>,
        opened: Notify,
    }
}

#[derive(Default)]
struct OpenQueues {
    all: BTreeMap<(GroupId, TopicPartition), Arc<Queue>>,
    /// Those that have no task yet.
    new: Vec<Arc<Queue>>,
}

impl Queues {
    pub fn new(groups: Arc<GroupCoordinators>) -> Self {
        Self { state: groups.state.clone(), groups, open: Mutex::default(), opened: Notify::new() }
    }

    fn open(&self) -> MutexGuard<'_, OpenQueues> {
        self.open.locked()
    }

    /// Adds a member to a queue, and opens that if necessary.
    ///
    /// # Errors
    /// When this broker does not lead the partition, or has too many queues.
    pub fn join(
        &self,
        group: &GroupId,
        handle: &PartitionHandle,
        member: &MemberId,
    ) -> Result<Arc<Queue>, Refusal> {
        let (state, partition) = (&self.state, handle.partition());
        let (epoch, ..) =
            handle.shared().check_leader(None).map_err(|code| target::explain(state, partition, code))?;
        let key = (group.clone(), partition);
        let mut open = self.open();
        let queue = match open.all.get(&key) {
            Some(queue) if Arc::ptr_eq(queue.handle.shared(), handle.shared()) => queue.clone(),
            None if open.all.len() >= QUEUES_MAX => {
                let message = format!(
                    "node {} has reached its limit of {QUEUES_MAX} share partitions: add brokers",
                    state.node_id
                );
                return Err(Refusal::new(ErrorCode::PolicyViolation, message));
            }
            // The task of an earlier replica ends by itself.
            Some(_) | None => {
                let config = configs::share_group(&state.image(), &state.options, group.as_str());
                let queue = Arc::new(Queue::new(group.clone(), handle.clone(), epoch, config));
                open.all.insert(key, queue.clone());
                open.new.push(queue.clone());
                self.opened.notify_one();
                queue
            }
        };
        queue.join(member);
        Ok(queue)
    }

    /// Waits for queues that have no task yet.
    pub async fn next_opened(&self) -> Vec<Arc<Queue>> {
        self.opened.notified().await;
        std::mem::take(&mut self.open().new)
    }

    pub fn close(&self, queue: &Arc<Queue>, why: Refusal) {
        self.open().close(queue, why);
    }

    /// Returns whether it was. No member can join in between.
    pub fn close_if_idle(&self, queue: &Arc<Queue>) -> bool {
        // Nearly always it is not, and that needs no lock on all queues.
        if !queue.is_idle() {
            return false;
        }
        let mut open = self.open();
        let is_idle = queue.is_idle();
        if is_idle {
            open.close(queue, Refusal::new(ErrorCode::ShareSessionNotFound, "the share session has ended"));
        }
        is_idle
    }

    /// The first ones, by group and partition.
    pub fn first(&self, count: usize) -> Vec<Arc<Queue>> {
        self.open().all.values().take(count).cloned().collect()
    }

    pub fn of_group(&self, group: &GroupId) -> Vec<Arc<Queue>> {
        let first = (group.clone(), TopicPartition::new(TopicId::new(0), PartitionIndex::new(0)));
        let open = self.open();
        open.all.range(first..).map(|(_, queue)| queue).take_while(|it| it.group == *group).cloned().collect()
    }

    /// Those whose dead letters could not be written at the last attempt, by group.
    pub fn with_dead_letter_errors(&self) -> Vec<Arc<Queue>> {
        self.open().all.values().filter(|queue| queue.dead_letter_error.load().is_some()).cloned().collect()
    }
}

impl OpenQueues {
    fn close(&mut self, queue: &Arc<Queue>, why: Refusal) {
        let key = (queue.group.clone(), queue.handle.partition());
        if self.all.get(&key).is_some_and(|open| Arc::ptr_eq(open, queue)) {
            self.all.remove(&key);
        }
        queue.close(why);
    }
}
