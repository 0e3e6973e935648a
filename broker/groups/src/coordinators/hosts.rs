//! The local coordinators of one kind, started and stopped as leadership changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use vltava_broker_core::state::BrokerState;
use vltava_broker_core::supervisor::partitions::{LedPartition, led_partitions};
use vltava_broker_core::supervisor::{self, Handover, Service};
use vltava_model::{ErrorCode, PartitionIndex, TopicPartition};

use super::host::Host;
use super::job::{Job, StateMachine};
use super::life_cycle;
use super::log::StateLog;
use super::topic::InternalTopic;

/// Queue capacity of one coordinator; further requests block their connections.
const QUEUE_CAPACITY: usize = 1024;

type JobQueues<M> = imbl::OrdMap<PartitionIndex, mpsc::Sender<Job<M>>>;

pub struct Hosts<M: StateMachine> {
    running: Arc<ArcSwap<JobQueues<M>>>,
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
    /// Makes the caller the coordinator of a partition, and returns the queue of its requests.
    pub fn coordinate(&self, partition: TopicPartition) -> mpsc::Receiver<Job<M>> {
        let (jobs, queue) = mpsc::channel(QUEUE_CAPACITY);
        self.running.rcu(|running| running.update(partition.partition, jobs.clone()));
        queue
    }

    /// The queue of a partition's coordinator; `None` if it does not run here.
    pub fn of(&self, partition: PartitionIndex) -> Option<mpsc::Sender<Job<M>>> {
        self.running.load().get(&partition).cloned()
    }

    /// The queues of all local coordinators, by partition.
    pub fn all(&self) -> Vec<(PartitionIndex, mpsc::Sender<Job<M>>)> {
        self.running.load().iter().map(|(partition, jobs)| (*partition, jobs.clone())).collect()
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
    supervisor::run(state.metadata_published(), CoordinatorService::<H, _> { state, topic, hosts, new })
        .await;
}

struct CoordinatorService<H: Host, F> {
    state: Arc<BrokerState>,
    topic: &'static InternalTopic,
    hosts: Hosts<H::StateMachine>,
    new: F,
}

impl<H: Host, F: Fn(StateLog) -> H> Service for CoordinatorService<H, F> {
    type Duty = LedPartition;

    /// The leader epoch fences the previous coordinator's appends, so clients need not wait for it to end.
    const HANDOVER: Handover = Handover::Overlap;

    fn duties(&mut self) -> BTreeMap<TopicPartition, LedPartition> {
        led_partitions(&self.state, self.topic.find(&self.state.image()).map(|topic| topic.id))
    }

    fn start(&mut self, led: &LedPartition) -> BoxFuture<'static, ()> {
        let queue = self.hosts.coordinate(led.handle.partition());
        let log = StateLog { state: self.state.clone(), handle: led.handle.clone(), epoch: led.epoch };
        Box::pin(life_cycle::run((self.new)(log), queue))
    }

    /// The coordinator finds its queue closed, and rejects the remaining requests.
    fn release(&mut self, led: &LedPartition) {
        self.hosts.running.rcu(|running| running.without(&led.handle.partition().partition));
    }
}
