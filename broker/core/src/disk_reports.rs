//! Reports disk usage to the active controller, and queues the moves between log directories that it returns.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;
use vltava_model::{DirectoryId, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{DirectoryMove, DiskUsage, ReplicaUsage, ReportDisksRequest, ReportDisksResponse};
use vltava_storage::FileSystemSpace;
use vltava_threads::OffloadHandle;

use crate::move_queue::{MoveOrigin, QueuedMove};
use crate::requests::disks;
use crate::state::BrokerState;

const INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_secs(5);
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after a report, as a multiple of the time that listing its replicas took.
const PACING_FACTOR: u32 = 20;

struct DirectoryMeasurement {
    space: FileSystemSpace,
    replicas: Vec<ReplicaUsage>,
    cost: Duration,
}

#[derive(Default)]
struct DiskSurvey {
    /// Measurements that have timed out. A hanging disk occupies one thread, and delays only one report.
    overdue: BTreeMap<DirectoryId, OffloadHandle<Option<DirectoryMeasurement>>>,
    /// The time that the last report's measurements took together.
    cost: Duration,
}

/// Runs until the task is aborted.
pub async fn run(state: Arc<BrokerState>) {
    let mut survey = DiskSurvey::default();
    let mut wants_replicas = false;
    // Only an unfenced broker has opened its logs.
    while state.activity().wait_for(|is_active| *is_active).await.is_ok() {
        let has_replicas = std::mem::take(&mut wants_replicas);
        match send(&state, survey.report(&state, has_replicas).await).await {
            Ok(response) => {
                wants_replicas = response.wants_replicas;
                apply(&state, &response);
            }
            Err(status) => tracing::debug!(%status, "cannot report the disk usage to the controller"),
        }
        if has_replicas || !wants_replicas {
            sleep((survey.cost * PACING_FACTOR).clamp(INTERVAL, INTERVAL_MAX)).await;
        }
    }
}

async fn send(state: &BrokerState, request: ReportDisksRequest) -> Result<ReportDisksResponse, Status> {
    let call = async { state.controller.controller().await?.report_disks(request).await };
    Ok(timeout(REQUEST_TIMEOUT, call)
        .await
        .map_err(|_| Status::deadline_exceeded("no answer"))??
        .into_inner())
}

/// The controller has checked that the replicas fit, so this needs no disk.
fn apply(state: &BrokerState, response: &ReportDisksResponse) {
    if !response.is_healing_on {
        return state.directory_moves.cancel_automatic();
    }
    for planned in &response.moves {
        if let Some(topic) = TopicId::from_slice(&planned.topic_id)
            && let Some(target) = DirectoryId::from_slice(&planned.directory_id)
            && state.directories.is_working(target)
        {
            let partition = TopicPartition::new(topic, PartitionIndex::new(planned.partition));
            state.directory_moves.request(partition, QueuedMove::new(target, MoveOrigin::SelfHealing, 0));
        }
    }
}

impl DiskSurvey {
    async fn report(&mut self, state: &Arc<BrokerState>, has_replicas: bool) -> ReportDisksRequest {
        // These come first: what ends during the measurement may still be part of it.
        let moves = unfinished_moves(state);
        let was_deleting = state.directories.is_freeing();
        let filling = disks::filling(state);
        let mut by_device: BTreeMap<u64, DiskUsage> = BTreeMap::new();
        self.cost = Duration::ZERO;
        for (id, DirectoryMeasurement { space, replicas, cost }) in
            self.measure_all(state, has_replicas).await
        {
            let path = state.directories.path(id);
            let disk = by_device.entry(space.device).or_insert_with(|| DiskUsage {
                path: path.display().to_string(),
                used_bytes: space.used_bytes,
                free_bytes: space.free_bytes,
                min_free_bytes: state.options.min_free_bytes,
                is_deleting: was_deleting || state.directories.is_freeing(),
                full_in_seconds: filling.iter().find(|(of, _)| of == path).map(|(_, time)| time.as_secs()),
                ..DiskUsage::default()
            });
            disk.directory_ids.push(id.to_wire());
            disk.replicas.extend(replicas);
            self.cost += cost;
        }
        ReportDisksRequest {
            broker_id: state.node_id.get(),
            broker_epoch: state.broker_epoch().get(),
            disks: by_device.into_values().collect(),
            has_replicas,
            moves,
        }
    }

    async fn measure_all(
        &mut self,
        state: &Arc<BrokerState>,
        has_replicas: bool,
    ) -> Vec<(DirectoryId, DirectoryMeasurement)> {
        self.overdue.retain(|_, task| !task.is_finished());
        let mut tasks = Vec::new();
        for id in state.directories.working().into_iter().filter(|id| !self.overdue.contains_key(id)) {
            let state = state.clone();
            tasks.push((id, vltava_threads::offload(move || measure(&state, id, has_replicas))));
        }
        let deadline = Instant::now() + MEASUREMENT_TIMEOUT;
        let mut measured = Vec::new();
        for (id, mut task) in tasks {
            match timeout_at(deadline, &mut task).await {
                // An error means that the runtime is shutting down.
                Ok(result) => measured.extend(result.ok().flatten().map(|measurement| (id, measurement))),
                Err(_) => drop(self.overdue.insert(id, task)),
            }
        }
        measured
    }
}

/// Blocks. Returns `None` if the disk cannot be queried.
fn measure(state: &BrokerState, id: DirectoryId, has_replicas: bool) -> Option<DirectoryMeasurement> {
    let began_at = Instant::now();
    let replicas = if has_replicas { measure_replicas(state, id) } else { Vec::new() };
    let cost = began_at.elapsed();
    Some(DirectoryMeasurement { space: state.directories.space(id).ok()?, replicas, cost })
}

fn measure_replicas(state: &BrokerState, id: DirectoryId) -> Vec<ReplicaUsage> {
    let image = state.image();
    let usage = |partition: TopicPartition| {
        Some(ReplicaUsage {
            topic_id: partition.topic.to_wire(),
            partition: partition.partition.get(),
            is_in_sync: image.partition(partition)?.isr.contains(&state.node_id),
            bytes: state.partition(partition)?.shared().reader()?.size_bytes().ok()?,
        })
    };
    state.directories.partitions_in(id).into_iter().filter_map(usage).collect()
}

fn unfinished_moves(state: &BrokerState) -> Vec<DirectoryMove> {
    let moves = disks::unfinished_moves(state).into_iter().map(|(partition, queued)| DirectoryMove {
        topic_id: partition.topic.to_wire(),
        partition: partition.partition.get(),
        directory_id: queued.target.to_wire(),
        copied_bytes: queued.copied_bytes,
        is_automatic: queued.origin == MoveOrigin::SelfHealing,
    });
    moves.collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use vltava_storage::MemoryStorage;

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn a_report_has_one_entry_for_each_responsive_file_system() {
        let storage = MemoryStorage::new();
        storage.set_volume(Path::new("/one"), 1 << 30, 1 << 29);
        let state = testing::state_in(&storage, &["/one/a", "/one/b", "/hung", "/failed"]);
        let id = |path: &str| state.directories.with_path(Path::new(path)).unwrap();
        state.directories.fail(id("/failed"), "a test");
        let mut survey = DiskSurvey::default();
        let (_hung_until_dropped, hung) = std::sync::mpsc::channel();
        survey.overdue.insert(id("/hung"), vltava_threads::offload(move || hung.recv().ok()));
        let disks = survey.report(&state, false).await.disks;
        let [disk] = &disks[..] else { panic!("{disks:?}") };
        assert_eq!((disk.directory_ids.len(), disk.used_bytes + disk.free_bytes), (2, 1 << 30));
        assert!(disk.used_bytes > 1 << 29);
    }

    #[tokio::test]
    async fn replicas_are_listed_only_on_request() {
        let (state, handle) = testing::lead_internal(&MemoryStorage::new(), "orders").await;
        let bytes = testing::produce(&handle, &[b"x"]).await as u64;
        for (has_replicas, expected) in [(false, vec![]), (true, vec![(bytes, true)])] {
            let report = DiskSurvey::default().report(&state, has_replicas).await;
            let listed: Vec<_> =
                report.disks[0].replicas.iter().map(|it| (it.bytes, it.is_in_sync)).collect();
            assert_eq!(listed, expected);
        }
    }
}
