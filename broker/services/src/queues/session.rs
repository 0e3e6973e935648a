//! A share session: the partitions that one member fetches from this broker, and the records that it holds. They are
//! released when it ends.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use tokio::sync::Notify;
use tokio::time::Instant;
use vltava_broker_core::requests::{Caller, Operation, TopicRef, target};
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_coordinator::share_partition::{Acknowledgement, Version};
use vltava_coordinator::{GroupId, MemberId};
use vltava_model::{ErrorCode, Refusal, TopicPartition};

use super::delivery::{self, Budget, Delivery};
use super::downloads::{DownloadError, Downloads};
use super::queue::{Queue, not_held};
use super::registry::Queues;

const PARTITIONS_MAX: usize = 20_000;

pub struct ShareSession {
    queues: Arc<Queues>,
    group: GroupId,
    /// Not the member's id: its next session must not get or lose the records of this one.
    holder: MemberId,
    /// `None` once it has ended.
    partitions: Mutex<Option<BTreeMap<TopicPartition, SessionPartition>>>,
    /// Whether the member never asks for more records than it can work on.
    pub has_own_limit: bool,
    may_fetch: AtomicBool,
    is_interrupted: AtomicBool,
    /// One of the two has changed.
    fetching_stopped: Notify,
}

#[derive(Default)]
struct SessionPartition {
    /// The queue that it has joined.
    queue: Option<Arc<Queue>>,
    /// Set when the member no longer fetches from it. It stays while the member holds records of it.
    is_forgotten: bool,
}

/// What a fetch has found in a partition.
pub type Fetched = (TopicPartition, Result<Delivery, Refusal>);

/// Limits of a fetch, over all its partitions.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub records: usize,
    /// The first batch is returned even if it is larger.
    pub bytes: usize,
    pub deadline: Instant,
    /// Counts the member's fetches. Each begins with another partition, so that a busy one starves no other.
    pub turn: usize,
}

/// Acknowledgements that are applied, and not yet known to be stored.
pub struct PendingAcknowledgements {
    queue: Arc<Queue>,
    version: Version,
    applied_at: Instant,
}

impl PendingAcknowledgements {
    /// After an error they may or may not count.
    pub async fn wait(self, state: &BrokerState) -> Result<(), Refusal> {
        // Long enough for a second attempt, at the next coordinator.
        let deadline = self.applied_at + 2 * state.options.groups.commit_timeout;
        tokio::time::timeout_at(deadline, self.queue.stored(self.version)).await.unwrap_or_else(|_| {
            let message =
                format!("the coordinator of group '{}' has not stored them in time", self.queue.group);
            Err(Refusal::new(ErrorCode::RequestTimedOut, message))
        })
    }
}

impl ShareSession {
    pub fn new(queues: Arc<Queues>, group: GroupId) -> Self {
        static SESSIONS: AtomicU64 = AtomicU64::new(0);
        Self {
            queues,
            group,
            holder: format!("{:020}", SESSIONS.fetch_add(1, Ordering::Relaxed)).into(),
            partitions: Mutex::new(Some(BTreeMap::new())),
            has_own_limit: false,
            may_fetch: AtomicBool::new(true),
            is_interrupted: AtomicBool::new(false),
            fetching_stopped: Notify::new(),
        }
    }

    fn partitions(&self) -> MutexGuard<'_, Option<BTreeMap<TopicPartition, SessionPartition>>> {
        self.partitions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes which partitions are fetched.
    ///
    /// # Errors
    /// When they would be too many.
    pub fn update(&self, added: &[TopicPartition], forgotten: &[TopicPartition]) -> Result<(), Refusal> {
        let mut partitions = self.partitions();
        let Some(partitions) = &mut *partitions else { return Ok(()) };
        if partitions.len() + added.iter().filter(|it| !partitions.contains_key(it)).count() > PARTITIONS_MAX
        {
            let message =
                format!("a share session has {PARTITIONS_MAX} partitions at most: start more members");
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        for partition in added {
            partitions.entry(*partition).or_default().is_forgotten = false;
        }
        for partition in forgotten {
            partitions.entry(*partition).and_modify(|known| known.is_forgotten = true);
        }
        partitions.retain(|_, known| {
            let is_held =
                |queue: &Arc<Queue>| queue.with(|it, _| it.is_held_by(&self.holder)) == Ok(Some(true));
            let stays = !known.is_forgotten || known.queue.as_ref().is_some_and(is_held);
            if !stays && let Some(queue) = &known.queue {
                queue.leave(&self.holder);
            }
            stays
        });
        Ok(())
    }

    /// Applies all acknowledgements for a partition, or none.
    pub fn acknowledge(
        &self,
        caller: &Caller,
        partition: TopicPartition,
        acknowledgements: &[Acknowledgement],
    ) -> Result<PendingAcknowledgements, Refusal> {
        let state = &self.queues.state;
        let handle = readable(state, caller, partition)?;
        handle.shared().check_leader(None).map_err(|code| target::explain(state, partition, code))?;
        let queue = self.partitions().as_ref().and_then(|all| all.get(&partition)?.queue.clone());
        let queue = queue.ok_or_else(not_held)?;
        queue.check_leader(state)?;
        let version = queue.acknowledge(&self.holder, acknowledgements)?;
        Ok(PendingAcknowledgements { queue, version, applied_at: Instant::now() })
    }

    /// Acquires records. Returns when there are some, a partition has an error, or the deadline has passed; without
    /// the partitions that have neither. `grant` is called before reading with the number of bytes, and may allow
    /// fewer; with 0 before waiting.
    ///
    /// It waits for the remote store only while no partition has records, and then at least `remote.fetch.max.wait.ms`.
    pub async fn fetch(
        &self,
        caller: &Caller,
        limits: FetchLimits,
        mut grant: impl FnMut(usize) -> usize,
    ) -> Vec<Fetched> {
        let (mut queues, mut results) = self.open_queues(caller);
        let first = limits.turn.checked_rem(queues.len()).unwrap_or(0);
        queues.rotate_left(first);
        let state = &self.queues.state;
        let download_wait = state.remote.as_ref().map(|remote| remote.config.fetch_wait).unwrap_or_default();
        let download_deadline = limits.deadline.max(Instant::now() + download_wait);
        loop {
            // Register before checking, so that no wakeup is missed.
            let signals = queues.iter().flat_map(|queue| [queue.changed(), queue.handle.shared().changed()]);
            let mut signals: Vec<_> =
                signals.chain([self.fetching_stopped.notified()]).map(Box::pin).collect();
            if !self.may_fetch.load(Ordering::Acquire) || self.is_interrupted.swap(false, Ordering::AcqRel) {
                return results;
            }
            let (bytes, has_own_limit) = (grant(limits.bytes), self.has_own_limit);
            let mut budget = Budget { records: limits.records, bytes, is_unused: true, has_own_limit };
            let mut downloads = Downloads::default();
            for queue in &queues {
                let Some(result) =
                    delivery::acquire(state, queue, &self.holder, budget, &mut downloads).await.transpose()
                else {
                    continue;
                };
                if let Ok(delivery) = &result {
                    budget.records -= delivery.count() as usize;
                    budget.bytes = budget.bytes.saturating_sub(delivery.batches.len());
                    budget.is_unused = false;
                }
                results.push((queue.handle.partition(), result));
                if !budget.is_unused && (budget.records == 0 || budget.bytes == 0) {
                    break;
                }
            }
            if !results.is_empty() {
                return results;
            }
            grant(0);
            let any = poll_fn(|context| {
                let is_signalled = signals.iter_mut().any(|signal| signal.as_mut().poll(context).is_ready());
                if is_signalled { Poll::Ready(()) } else { Poll::Pending }
            });
            let deadline = if downloads.is_empty() { limits.deadline } else { download_deadline };
            if Instant::now() >= deadline {
                return results;
            }
            tokio::select! {
                biased;
                () = any => {}
                downloaded = downloads.wait_for_one(state) => {
                    if let Err(DownloadError { partition, refusal }) = downloaded {
                        return vec![(partition, Err(refusal))];
                    }
                }
                () = tokio::time::sleep_until(deadline) => return results,
            }
        }
    }

    /// The queues of the partitions that are fetched, and the errors of those that have none.
    fn open_queues(&self, caller: &Caller) -> (Vec<Arc<Queue>>, Vec<Fetched>) {
        let state = &self.queues.state;
        let (mut queues, mut errors) = (Vec::new(), Vec::new());
        for (partition, known) in
            self.partitions().iter_mut().flatten().filter(|(_, known)| !known.is_forgotten)
        {
            let is_over = |queue: &mut Arc<Queue>| queue.is_closed() || queue.check_leader(state).is_err();
            if let Some(over) = known.queue.take_if(is_over) {
                over.leave(&self.holder);
            }
            let queue = readable(state, caller, *partition).and_then(|handle| match &known.queue {
                Some(queue) => Ok(queue.clone()),
                None => self.queues.join(&self.group, &handle, &self.holder),
            });
            match queue {
                Ok(queue) => queues.push(known.queue.insert(queue).clone()),
                Err(refusal) => errors.push((*partition, Err(refusal))),
            }
        }
        (queues, errors)
    }

    /// Has waiting and later fetches return at once, without records: the member would not get them.
    pub fn stop_fetching(&self) {
        self.may_fetch.store(false, Ordering::Release);
        self.fetching_stopped.notify_waiters();
    }

    /// Has the fetch that waits, or else the next one, return at once: its limits or partitions are out of date.
    pub fn interrupt(&self) {
        self.is_interrupted.store(true, Ordering::Release);
        self.fetching_stopped.notify_waiters();
    }

    /// Takes back the records that the member holds, without counting their attempts.
    pub fn take_back(&self) {
        for queue in self.partitions().iter().flatten().filter_map(|(_, known)| known.queue.as_ref()) {
            // A closed queue holds none.
            let _ = queue.change(|machine, _| machine.take_back(&self.holder));
        }
    }

    /// Releases all records that the member holds.
    pub fn end(&self) {
        self.stop_fetching();
        let partitions = self.partitions().take().unwrap_or_default();
        partitions.into_values().filter_map(|known| known.queue).for_each(|queue| queue.leave(&self.holder));
    }
}

impl Drop for ShareSession {
    fn drop(&mut self) {
        self.end();
    }
}

/// Checked with each request, so that a permission that is taken away counts at once.
fn readable(
    state: &BrokerState,
    caller: &Caller,
    partition: TopicPartition,
) -> Result<PartitionHandle, Refusal> {
    target::partition(state, caller, Operation::Read, TopicRef::with_id(partition.topic), partition.partition)
}
