//! Disk usage of this broker's replicas, and free space.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_commitlog::log::LogReader;
use vltava_model::locking::MutexExt;
use vltava_model::{DirectoryId, PartitionIndex, Time, TopicPartition};

use crate::directories::Usage;
use crate::move_queue::QueuedMove;
use crate::shard::shared::PartitionShared;
use crate::state::BrokerState;

/// How often free space is sampled to estimate the fill rate.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// Adding up the sizes of so many replicas takes a millisecond.
const MANY_REPLICAS: usize = 1_000;

/// A log directory.
#[derive(Clone, Debug)]
pub struct Directory {
    pub id: DirectoryId,
    pub path: String,
    /// Whether it is out of service.
    pub has_failed: bool,
    /// The size of its disk, in bytes.
    pub total: u64,
    /// The free space on that disk, in bytes.
    pub free: u64,
    /// The size of the selected replicas, in bytes.
    pub replica_bytes: u64,
    /// Sorted by topic and partition.
    pub replicas: Vec<Replica>,
    /// The unfinished copies of replicas that are moving here. Their lag is that behind the replica.
    pub future_replicas: Vec<Replica>,
}

/// A replica in a log directory.
#[derive(Clone, Debug)]
pub struct Replica {
    pub topic: Arc<str>,
    pub partition: PartitionIndex,
    /// The size of its segments; `None` if it can't be read.
    pub bytes: Option<u64>,
    /// How many committed records it lacks.
    pub lag: u64,
    /// Recent client throughput, writes and reads together, where this broker leads.
    pub client_bytes_per_second: u64,
    /// For how long that has been measured.
    pub measured_seconds: u64,
}

/// Describes this broker's log directories, with the replicas that `is_wanted` selects.
pub async fn describe_directories(
    state: Arc<BrokerState>,
    is_wanted: impl Fn(&str, PartitionIndex) -> bool + Send + 'static,
) -> Vec<Directory> {
    // These come first, so that a move that ends meanwhile does not look as if it had failed.
    let mut futures = future_replicas(&state);
    futures.retain(|(_, future)| is_wanted(&future.topic, future.partition));
    let directories = collect(state, move |directory, partition, shared, reader| {
        let topic = shared.topic_name();
        if is_wanted(&topic, partition) {
            let bytes = reader.size_bytes().ok();
            directory.replica_bytes += bytes.unwrap_or_default();
            directory.replicas.push(Replica {
                topic,
                partition,
                bytes,
                lag: shared.high_watermark().get().saturating_sub(shared.log_end().get()),
                client_bytes_per_second: shared.traffic().bytes_per_second(),
                measured_seconds: shared.traffic().measured_for().as_secs(),
            });
        }
    });
    let mut directories = directories.await;
    for (target, future) in futures {
        if let Some(directory) = directories.iter_mut().find(|directory| directory.id == target)
            && directory
                .replicas
                .binary_search_by_key(&(&future.topic, future.partition), |it| (&it.topic, it.partition))
                .is_err()
        {
            directory.future_replicas.push(future);
        }
    }
    directories
}

/// The queued and running moves whose replicas are not in their target directories yet.
pub fn unfinished_moves(state: &BrokerState) -> BTreeMap<TopicPartition, QueuedMove> {
    let mut moves = state.directory_moves.all();
    moves.retain(|partition, queued| state.directories.of(*partition).is_some_and(|id| id != queued.target));
    moves
}

fn future_replicas(state: &BrokerState) -> Vec<(DirectoryId, Replica)> {
    let futures = unfinished_moves(state).into_iter().filter_map(|(partition, queued)| {
        let handle = state.partition(partition).filter(|handle| !handle.shared().is_deleted())?;
        let shared = handle.shared();
        let future = Replica {
            topic: shared.topic_name(),
            partition: partition.partition,
            bytes: Some(queued.copied_bytes),
            lag: shared.log_end().get().saturating_sub(queued.copied_to.max(shared.local_log_start()).get()),
            client_bytes_per_second: 0,
            measured_seconds: 0,
        };
        Some((queued.target, future))
    });
    futures.collect()
}

/// Describes this broker's log directories with the size of all replicas, but without a list of them. Monitors
/// ask for it all the time, so with many replicas that size may be a little old.
pub async fn measure_directories(state: Arc<BrokerState>) -> Vec<Directory> {
    let lock = || state.metrics.replica_bytes.locked();
    let has_many = state.partitions().len() >= MANY_REPLICAS;
    let known = lock().clone().filter(|(measured_at, _)| has_many && measured_at.elapsed() < SAMPLE_INTERVAL);
    if let Some((_, sizes)) = known {
        let state = state.clone();
        let mut directories = offload(move || empty_directories(&state)).await;
        directories
            .iter_mut()
            .for_each(|it| it.replica_bytes = sizes.get(&it.id).copied().unwrap_or_default());
        return directories;
    }
    let directories = collect(state.clone(), |directory, _, _, reader| {
        directory.replica_bytes += reader.size_bytes().unwrap_or_default();
    });
    let directories = directories.await;
    *lock() = Some((Instant::now(), directories.iter().map(|it| (it.id, it.replica_bytes)).collect()));
    directories
}

/// Lets `add` see each open replica with its directory.
async fn collect(
    state: Arc<BrokerState>,
    add: impl Fn(&mut Directory, PartitionIndex, &PartitionShared, &LogReader) + Send + 'static,
) -> Vec<Directory> {
    offload(move || {
        let mut directories = empty_directories(&state);
        for (partition, handle) in state.partitions().iter() {
            let shared = handle.shared();
            let id = state.directories.of(*partition).filter(|_| !shared.is_deleted());
            let directory = directories.iter_mut().find(|directory| Some(directory.id) == id);
            if let (Some(directory), Some(reader)) = (directory, shared.reader()) {
                add(directory, partition.partition, shared, &reader);
            }
        }
        for directory in &mut directories {
            directory.replicas.sort_unstable_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        }
        directories
    })
    .await
}

/// Blocks.
fn empty_directories(state: &BrokerState) -> Vec<Directory> {
    let unusable =
        state.directories.unusable().iter().map(|path| {
            (DirectoryId::new(0), Usage { path: path.clone(), total: 0, free: 0, has_failed: true })
        });
    let directories = state.directories.usage().into_iter().chain(unusable).map(|(id, usage)| Directory {
        id,
        path: usage.path.display().to_string(),
        has_failed: usage.has_failed,
        total: usage.total,
        free: usage.free,
        replica_bytes: 0,
        replicas: Vec::new(),
        future_replicas: Vec::new(),
    });
    directories.collect()
}

async fn offload(work: impl FnOnce() -> Vec<Directory> + Send + 'static) -> Vec<Directory> {
    vltava_threads::offload(work).await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// Samples free space periodically, for as long as the broker runs.
pub async fn watch(state: Arc<BrokerState>) {
    let started_at = Instant::now();
    loop {
        let task_state = state.clone();
        let task = vltava_threads::offload(move || {
            let usage = task_state.directories.usage();
            let now = Time::new(started_at.elapsed());
            let mut known = task_state.metrics.free_space.locked();
            for (_, usage) in usage {
                let free_bytes = usage.free.saturating_sub(task_state.options.min_free_bytes);
                known.entry(usage.path).or_default().measure(free_bytes, now);
            }
        });
        // An error means that the runtime is shutting down.
        if task.await.is_err() {
            return;
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

/// The log directories that are filling up, each with the time until it is full at the current rate.
pub fn filling(state: &BrokerState) -> Vec<(PathBuf, Duration)> {
    let known = state.metrics.free_space.locked();
    known.iter().filter_map(|(path, free)| Some((path.clone(), free.full_in()?))).collect()
}

#[cfg(test)]
mod tests {
    use vltava_storage::{Fault, FaultPoint, MemoryStorage};

    use super::*;
    use crate::shard::command::Command;
    use crate::testing;

    #[tokio::test]
    async fn a_directory_that_cannot_be_opened_is_listed_as_failed() {
        let storage = MemoryStorage::new();
        let error = std::io::ErrorKind::Other;
        storage.inject(Fault { at: FaultPoint::Name, path: "/two".into(), after: 0, times: u64::MAX, error });
        let found = empty_directories(&testing::state_in(&storage, &["/one", "/two"]));
        let found: Vec<_> = found.iter().map(|it| (it.path.as_str(), it.has_failed)).collect();
        assert_eq!(found, [("/one", false), ("/two", true)]);
    }

    #[tokio::test]
    async fn a_leader_reports_recent_client_throughput() {
        let (state, handle) = testing::lead_internal(&MemoryStorage::new(), "orders").await;
        let load = async || {
            describe_directories(state.clone(), |_, _| true).await[0].replicas[0].client_bytes_per_second
        };
        handle.send_waiting(Command::Maintain { retention: false }).await;
        testing::produce(&handle, &[&[b'x'; 500_000]]).await;
        assert_eq!(load().await, 0);
        handle.send_waiting(Command::Maintain { retention: false }).await;
        // The shard has measured by the time it acknowledges this.
        testing::produce(&handle, &[b"x"]).await;
        // Averaged over at least ten seconds.
        assert!((49_000..51_000).contains(&load().await), "{}", load().await);
    }
}
