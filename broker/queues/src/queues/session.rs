//! A share session: the partitions that one member fetches from this broker, and the records that it holds. They are
//! released when it ends.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;

use tokio::sync::Notify;
use tokio::time::Instant;
use vltava_broker_core::requests::read::{self, Position, ReadRole};
use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, may, target};
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_broker_core::wake_set::WakeSet;
use vltava_coordinator::share_partition::{Acknowledgement, Allowance, Demand, Quota, Settings, Version};
use vltava_coordinator::{GroupId, MemberId};
use vltava_model::configs::share::AcquirePolicy;
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, Refusal, TopicPartition};
use vltava_threads::lock;

use super::delivery::{self, Budget, Delivery};
use super::downloads::{DownloadError, Downloads};
use super::queue::{Queue, not_held};
use super::registry::Queues;
use super::session_partitions::SessionPartitions;

const PARTITIONS_MAX: usize = 20_000;
/// The least number of partitions that a fetch tries before it looks at all of them.
const FIRST_PARTITIONS_MIN: usize = 8;

pub struct ShareSession {
    queues: Arc<Queues>,
    group: GroupId,
    /// Not the member's id: its next session must not get or lose the records of this one.
    holder: MemberId,
    /// `None` once it has ended.
    partitions: Mutex<Option<SessionPartitions>>,
    /// The parked partitions that have changed.
    changed: Arc<WakeSet<TopicPartition>>,
    allowance: Mutex<Allowance>,
    /// The next fetch starts after this partition, so that a busy one starves no other.
    last_served: Mutex<Option<TopicPartition>>,
    /// Whether its end says nothing about the process that works on its records.
    pub is_relay: bool,
    may_fetch: AtomicBool,
    is_interrupted: AtomicBool,
    /// One of the two has changed.
    fetching_stopped: Notify,
}

/// What a fetch has found in a partition.
pub type Fetched = (TopicPartition, Result<Delivery, Refusal>);

struct FetchQueues {
    /// In the order of their partitions.
    queues: Vec<Arc<Queue>>,
    /// Of the partitions that have no queue.
    errors: Vec<Fetched>,
    are_all: bool,
}

/// Limits of a fetch, over all its partitions.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub demand: Demand,
    /// The first batch is returned even if it is larger.
    pub bytes: usize,
    pub deadline: Instant,
    /// With Kafka's acquire policy, it waits until so many bytes are available.
    pub min_bytes: usize,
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
            let message = format!(
                "the coordinator of group '{}' has not stored the acknowledgements in time",
                self.queue.group
            );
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
            partitions: Mutex::new(Some(SessionPartitions::default())),
            changed: Arc::default(),
            allowance: Mutex::default(),
            last_served: Mutex::default(),
            is_relay: false,
            may_fetch: AtomicBool::new(true),
            is_interrupted: AtomicBool::new(false),
            fetching_stopped: Notify::new(),
        }
    }

    fn partitions(&self) -> MutexGuard<'_, Option<SessionPartitions>> {
        self.partitions.locked()
    }

    /// Changes which partitions are fetched.
    ///
    /// # Errors
    /// When they would be too many.
    pub fn update(&self, added: &[TopicPartition], forgotten: &[TopicPartition]) -> Result<(), Refusal> {
        let mut partitions = self.partitions();
        let Some(partitions) = &mut *partitions else { return Ok(()) };
        if partitions.count_with(added) > PARTITIONS_MAX {
            let message =
                format!("a share session can have at most {PARTITIONS_MAX} partitions: start more members");
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        for partition in added {
            partitions.add(*partition);
        }
        partitions.unpark(forgotten.iter().copied());
        let SessionPartitions { active, forgotten: all_forgotten, .. } = partitions;
        all_forgotten.extend(forgotten);
        all_forgotten.retain(|partition| {
            let queue = active.get(partition).and_then(Option::as_ref);
            let is_held =
                queue.is_some_and(|it| it.with(|it, _| it.is_held_by(&self.holder)) == Ok(Some(true)));
            if !is_held && let Some(queue) = active.remove(partition).flatten() {
                queue.leave(&self.holder);
            }
            is_held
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
        let queue = self.partitions().as_ref().and_then(|all| all.queue(partition).cloned());
        let queue = queue.ok_or_else(not_held)?;
        queue.check_leader(state)?;
        let version = queue.acknowledge(&self.holder, acknowledgements)?;
        Ok(PendingAcknowledgements { queue, version, applied_at: Instant::now() })
    }

    /// Acquires records. Returns when there are some, a partition has an error, or the deadline has passed; without
    /// the partitions that have neither. `grant` is called before reading with the number of bytes, and may allow
    /// fewer, or end the fetch with `None`; it is called with 0 before waiting.
    ///
    /// It waits for the remote store only while no partition has records, and then at least `remote.fetch.max.wait.ms`.
    pub async fn fetch(
        &self,
        caller: &Caller,
        limits: FetchLimits,
        mut grant: impl FnMut(usize) -> Option<usize>,
    ) -> Vec<Fetched> {
        // With a backlog in many partitions, a small fetch then costs no more than with one.
        let first_count = (limits.min_bytes <= 1).then(|| limits.demand.records.max(FIRST_PARTITIONS_MIN));
        let FetchQueues { mut queues, errors: mut results, mut are_all } =
            self.open_queues(caller, first_count);
        let state = &self.queues.state;
        let download_wait = state.remote.as_ref().map(|remote| remote.config.fetch_wait).unwrap_or_default();
        let download_deadline = limits.deadline.max(Instant::now() + download_wait);
        let mut has_waited = false;
        loop {
            let joined = self.joined(if are_all { None } else { Some(&queues) });
            // Register before checking, so that no wakeup is missed.
            let signals = joined.iter().flat_map(|queue| [queue.changed(), queue.handle.shared().changed()]);
            let mut signals: Vec<_> =
                signals.chain([self.fetching_stopped.notified()]).map(Box::pin).collect();
            if !self.may_fetch.load(Ordering::Acquire) || self.is_interrupted.swap(false, Ordering::AcqRel) {
                return results;
            }
            // The next request reports the missing permission.
            if has_waited && !self.may_read(caller, &queues) {
                return results;
            }
            let mut downloads = Downloads::default();
            let is_ready = Instant::now() >= limits.deadline || has_min_bytes(&queues, limits).await;
            if is_ready && let Some(quota) = self.quota(&joined, limits.demand) {
                let Some(bytes) = grant(limits.bytes) else { return results };
                let budget = Budget { quota, bytes, is_unused: true };
                results.extend(self.acquire(&queues, budget, &mut downloads).await);
            }
            if !results.is_empty() {
                return results;
            }
            grant(0);
            if !are_all {
                FetchQueues { queues, errors: results, are_all } = self.open_queues(caller, None);
                continue;
            }
            let any = poll_fn(|context| {
                let is_signalled = signals.iter_mut().any(|signal| signal.as_mut().poll(context).is_ready());
                if is_signalled { Poll::Ready(()) } else { Poll::Pending }
            });
            let deadline = if downloads.is_empty() { limits.deadline } else { download_deadline };
            if is_ready && Instant::now() >= deadline {
                return results;
            }
            has_waited = true;
            tokio::select! {
                biased;
                () = self.changed.wait() => {
                    let changed = self.changed.take();
                    if let Some(partitions) = &mut *self.partitions() {
                        queues.extend(partitions.unpark(changed));
                        queues.sort_by_key(|queue| queue.handle.partition());
                    }
                }
                () = any => {}
                downloaded = downloads.wait_for_one(state) => {
                    if let Err(DownloadError { partition, refusal }) = downloaded {
                        return vec![(partition, Err(*refusal))];
                    }
                }
                () = tokio::time::sleep_until(deadline) => {
                    if is_ready {
                        return results;
                    }
                }
            }
        }
    }

    /// A permission may be revoked while a fetch waits.
    fn may_read(&self, caller: &Caller, queues: &[Arc<Queue>]) -> bool {
        let mut topics = queues.chunk_by(|a, b| a.handle.partition().topic == b.handle.partition().topic);
        may(caller, Operation::Read, &Resource::Group(self.group.as_str()))
            && topics.all(|queues| {
                let shared = queues[0].handle.shared();
                shared.is_deleted() || may(caller, Operation::Read, &Resource::Topic(&shared.topic_name()))
            })
    }

    /// The queues that count towards the allowance, including those that are no longer fetched. If a fetch tries `only` some,
    /// the others count if they are in use.
    fn joined(&self, only: Option<&[Arc<Queue>]>) -> Vec<Arc<Queue>> {
        let partitions = self.partitions();
        let Some(partitions) = &*partitions else { return Vec::new() };
        let Some(only) = only else { return partitions.active_queues().cloned().collect() };
        let is_tried = |partition: &TopicPartition| {
            only.binary_search_by_key(partition, |it| it.handle.partition()).is_ok()
        };
        let others =
            partitions.in_use.iter().filter(|it| !is_tried(it)).filter_map(|it| partitions.queue(*it));
        only.iter().chain(others).cloned().collect()
    }

    /// `None` without any queue.
    fn quota(&self, joined: &[Arc<Queue>], demand: Demand) -> Option<Quota> {
        let settings = Settings::from(&**joined.first()?.config.load());
        let mut in_use = BTreeSet::new();
        let usages = joined.iter().filter_map(|queue| {
            let log_end = queue.handle.shared().readable_end(queue.isolation());
            let usage = queue.with(|machine, _| {
                in_use.extend(machine.is_held_by(&self.holder).then(|| queue.handle.partition()));
                machine.take_usage(&self.holder, log_end)
            });
            // The member holds nothing in a closed queue.
            usage.ok().flatten()
        });
        let usage = usages.sum();
        self.partitions().as_mut()?.in_use = in_use;
        Some(self.allowance.locked().quota(usage, demand, &settings))
    }

    /// Tries each queue once, until the budget is used up.
    async fn acquire(
        &self,
        queues: &[Arc<Queue>],
        mut budget: Budget,
        downloads: &mut Downloads,
    ) -> Vec<Fetched> {
        let mut results = Vec::new();
        let last_served = *lock(&self.last_served);
        let first = queues.partition_point(|queue| Some(queue.handle.partition()) <= last_served);
        for queue in queues[first..].iter().chain(&queues[..first]) {
            let result =
                delivery::acquire(&self.queues.state, queue, &self.holder, &mut budget, downloads).await;
            let Some(result) = result.transpose() else { continue };
            if results.is_empty() {
                *lock(&self.last_served) = Some(queue.handle.partition());
            }
            if let Some(partitions) = &mut *self.partitions() {
                partitions.in_use.insert(queue.handle.partition());
            }
            results.push((queue.handle.partition(), result));
            if !budget.is_unused && (budget.quota.is_used_up() || budget.bytes == 0) {
                break;
            }
        }
        results
    }

    /// Opens the partitions that are fetched and not parked, or if possible only the next `count` of them.
    fn open_queues(&self, caller: &Caller, count: Option<usize>) -> FetchQueues {
        let state = &self.queues.state;
        let mut queues = Vec::new();
        let mut errors = Vec::new();
        let mut partitions = self.partitions();
        let Some(partitions) = &mut *partitions else { return FetchQueues { queues, errors, are_all: true } };
        partitions.unpark_if_older(state.image.load().offset());
        partitions.unpark(self.changed.take());
        let next_few = count.and_then(|count| partitions.next_few(*lock(&self.last_served), count));
        let are_all = next_few.is_none();
        let mut wanted = next_few.unwrap_or_else(|| partitions.check_all());
        wanted.retain(|partition| !partitions.forgotten.contains(partition));
        wanted.sort_unstable();
        for partition in wanted {
            let joined = partitions.active.entry(partition).or_default();
            let is_over = |queue: &mut Arc<Queue>| queue.is_closed() || queue.check_leader(state).is_err();
            if let Some(over) = joined.take_if(is_over) {
                over.leave(&self.holder);
            }
            let queue = readable(state, caller, partition).and_then(|handle| match joined {
                Some(queue) => Ok(queue.clone()),
                None => self.queues.join(&self.group, &handle, &self.holder),
            });
            match queue {
                Ok(queue) => queues.push(joined.insert(queue).clone()),
                Err(refusal) => errors.push((partition, Err(refusal))),
            }
        }
        queues.retain(|queue| !partitions.try_park(queue, &self.holder, &self.changed));
        FetchQueues { queues, errors, are_all }
    }

    /// Makes waiting and later fetches return at once without records, which the member would not receive.
    pub fn stop_fetching(&self) {
        self.may_fetch.store(false, Ordering::Release);
        self.fetching_stopped.notify_waiters();
    }

    /// Makes the waiting fetch, or else the next one, return at once, because its limits or partitions are outdated.
    pub fn interrupt(&self) {
        self.is_interrupted.store(true, Ordering::Release);
        self.fetching_stopped.notify_waiters();
    }

    /// Takes back the records that the member holds, without counting their attempts.
    pub fn take_back(&self) {
        for queue in self.partitions().iter().flat_map(SessionPartitions::active_queues) {
            // A closed queue holds none.
            let _ = queue.change(|machine, _| machine.take_back(&self.holder));
        }
    }

    /// Releases all records that the member holds. The attempts count, unless a broker has caused the end.
    pub fn end(&self) {
        self.stop_fetching();
        if self.is_relay || self.queues.state.is_stopping.load(Ordering::Acquire) {
            self.take_back();
        }
        let partitions = self.partitions().take().unwrap_or_default();
        partitions.all_queues().for_each(|queue| queue.leave(&self.holder));
    }
}

impl Drop for ShareSession {
    fn drop(&mut self) {
        self.end();
    }
}

/// Whether `fetch.min.bytes` is satisfied or does not apply, or an error must be returned at once.
async fn has_min_bytes(queues: &[Arc<Queue>], limits: FetchLimits) -> bool {
    let FetchLimits { min_bytes, bytes: max_bytes, deadline, .. } = limits;
    if min_bytes <= 1
        || queues.first().is_none_or(|queue| queue.config.load().acquire_policy != AcquirePolicy::Kafka)
    {
        return true;
    }
    let mut positions = Vec::new();
    for queue in queues {
        let Ok(next) = queue.with(|machine, _| machine.next_offset()) else { return true };
        if let Some(offset) = next.flatten() {
            positions.push(Position {
                handle: queue.handle.clone(),
                offset,
                max_bytes,
                epoch: None,
                isolation: queue.isolation(),
                role: ReadRole::Leader,
            });
        }
    }
    read::has_min_bytes(&positions, read::Limits { min_bytes, max_bytes, deadline }).await
}

/// Checked with each request, so that a permission that is taken away counts at once.
fn readable(
    state: &BrokerState,
    caller: &Caller,
    partition: TopicPartition,
) -> Result<PartitionHandle, Refusal> {
    target::partition(state, caller, Operation::Read, TopicRef::with_id(partition.topic), partition.partition)
}
