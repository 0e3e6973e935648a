//! The local coordinators of one kind, started and stopped as leadership changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_model::{ErrorCode, LeaderEpoch, PartitionIndex, TopicPartition};

use super::host::{self, Host};
use super::job::{Job, StateMachine};
use super::log::StateLog;
use super::topic::InternalTopic;

/// Queue capacity of one coordinator; further requests block their connections.
const QUEUE_CAPACITY: usize = 1024;

pub struct Hosts<M: StateMachine> {
    running: Arc<ArcSwap<BTreeMap<PartitionIndex, RunningHost<M>>>>,
}

struct RunningHost<M: StateMachine> {
    partition: TopicPartition,
    epoch: LeaderEpoch,
    jobs: mpsc::Sender<Job<M>>,
}

impl<M: StateMachine> Clone for RunningHost<M> {
    fn clone(&self) -> Self {
        Self { partition: self.partition, epoch: self.epoch, jobs: self.jobs.clone() }
    }
}

impl<M: StateMachine> Default for Hosts<M> {
    fn default() -> Self {
        Self { running: Arc::default() }
    }
}

impl<M: StateMachine> Clone for Hosts<M> {
    fn clone(&self) -> Self {
        Self { running: self.running.clone() }
    }
}

impl<M: StateMachine> Hosts<M> {
    /// The queue of a partition's coordinator; `None` if it does not run here.
    pub fn of(&self, partition: PartitionIndex) -> Option<mpsc::Sender<Job<M>>> {
        self.running.load().get(&partition).map(|running| running.jobs.clone())
    }

    /// The queues of all local coordinators, by partition.
    pub fn all(&self) -> Vec<(PartitionIndex, mpsc::Sender<Job<M>>)> {
        self.running.load().iter().map(|(partition, running)| (*partition, running.jobs.clone())).collect()
    }

    /// Runs `action` on all local coordinators concurrently. Returns each result with the coordinator's
    /// partition.
    pub async fn ask_each<T: Send + 'static>(
        &self,
        action: impl Fn(&mut M::Turn<'_>) -> T + Send + Clone + 'static,
    ) -> Vec<(PartitionIndex, Result<T, ErrorCode>)> {
        let mut pending = Vec::new();
        for (partition, queue) in self.all() {
            let (job, response) = Job::new(action.clone());
            if queue.send(job).await.is_ok() {
                pending.push((partition, response));
            }
        }
        let mut all = Vec::with_capacity(pending.len());
        for (partition, response) in pending {
            match response.await {
                // Another broker coordinates this partition by now.
                Ok(Err(ErrorCode::NotCoordinator)) | Err(_) => {}
                Ok(response) => all.push((partition, response)),
            }
        }
        all
    }
}

/// Starts and stops the coordinators of a topic's partitions. The only writer of `hosts`.
pub async fn run<H: Host>(
    state: Arc<BrokerState>,
    topic: &'static InternalTopic,
    hosts: Hosts<H::StateMachine>,
    new: impl Fn(StateLog) -> H,
) {
    let mut published = state.metadata_published();
    let mut tasks = JoinSet::new();
    let mut known: BTreeMap<PartitionIndex, RunningHost<H::StateMachine>> = BTreeMap::new();
    loop {
        published.borrow_and_update();
        let led = led_partitions(&state, topic);
        let is_led = |index: &PartitionIndex, running: &RunningHost<H::StateMachine>| {
            led.get(index).is_some_and(|led| led.epoch == running.epoch && led.partition == running.partition)
        };
        if known.len() != led.len() || !known.iter().all(|(index, running)| is_led(index, running)) {
            // A coordinator that lost leadership finds its queue closed, and rejects the remaining requests.
            known.retain(|index, running| is_led(index, running));
            for (index, LedPartition { partition, epoch, handle }) in led {
                known.entry(index).or_insert_with(|| {
                    let (jobs, queue) = mpsc::channel(QUEUE_CAPACITY);
                    tasks.spawn(host::run(new(StateLog { state: state.clone(), handle, epoch }), queue));
                    RunningHost { partition, epoch, jobs }
                });
            }
            hosts.running.store(Arc::new(known.clone()));
        }
        tokio::select! {
            changed = published.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            Some(ended) = tasks.join_next(), if !tasks.is_empty() => {
                if let Err(error) = ended && error.is_panic() {
                    std::panic::resume_unwind(error.into_panic());
                }
            }
        }
    }
}

/// A partition of the topic that this broker leads.
struct LedPartition {
    partition: TopicPartition,
    epoch: LeaderEpoch,
    handle: PartitionHandle,
}

/// According to this broker's metadata.
fn led_partitions(state: &BrokerState, topic: &InternalTopic) -> BTreeMap<PartitionIndex, LedPartition> {
    let image = state.image();
    let Some(topic) = topic.find(&image) else { return BTreeMap::new() };
    let led = topic.partitions().filter(|(_, partition)| partition.leader == Some(state.node_id));
    led.filter_map(|(index, image)| {
        let partition = TopicPartition::new(topic.id, index);
        Some((
            index,
            LedPartition { partition, epoch: image.leader_epoch, handle: state.partition(partition)? },
        ))
    })
    .collect()
}

#[cfg(test)]
impl<M: StateMachine> Hosts<M> {
    /// Lets a test act as a partition's coordinator: it receives the requests.
    pub fn coordinate(&self, partition: TopicPartition) -> mpsc::Receiver<Job<M>> {
        let (jobs, queue) = mpsc::channel(QUEUE_CAPACITY);
        let running = RunningHost { partition, epoch: LeaderEpoch::ZERO, jobs };
        self.running.store(Arc::new([(partition.partition, running)].into()));
        queue
    }
}
