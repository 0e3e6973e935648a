//! Loads and stores the state of a schedule, at the broker that keeps it.

use futures_util::future::BoxFuture;
use vltava_broker_core::peers::Route;
use vltava_broker_groups::coordinators::job::Job;
use vltava_metadata::LogTruncation;
use vltava_model::{ErrorCode, LeaderEpoch, NodeId, Refusal, TopicPartition};
use vltava_proto::v1::{
    LoadScheduleStateRequest, ScheduleProgress, StoreScheduleStateRequest, StoredScheduleState,
};
use vltava_schedule::ScheduleState;

use super::state_host::{States, TOPIC};
use super::{Schedules, records};

fn unavailable(code: ErrorCode) -> Refusal {
    Refusal::new(code, format!("a partition of {} has no leader, or rejects writes now", TOPIC.name))
}

/// `None` if it is this broker.
fn remote_keeper(schedules: &Schedules, partition: TopicPartition) -> Result<Option<NodeId>, Refusal> {
    let keeper = TOPIC.coordinator(&schedules.state.image(), &partition.to_string());
    let keeper = keeper.ok_or_else(|| unavailable(ErrorCode::CoordinatorNotAvailable))?;
    Ok(Some(keeper).filter(|node| *node != schedules.state.node_id))
}

/// With `leader`, the caller is the only writer of the state from now on, under the returned generation. Without, the
/// state may be an older one.
pub fn load(
    schedules: &Schedules,
    partition: TopicPartition,
    leader: Option<LeaderEpoch>,
) -> BoxFuture<'_, Result<(u64, ScheduleState), Refusal>> {
    Box::pin(async move {
        let state = &schedules.state;
        if leader.is_some() {
            TOPIC.ensure(state).await?;
        }
        let stored = match remote_keeper(schedules, partition)? {
            None => load_here(schedules, partition, leader).await?,
            Some(node) => {
                let request = LoadScheduleStateRequest {
                    topic_id: partition.topic.to_wire(),
                    partition: partition.partition.get(),
                    leader_epoch: leader.map(LeaderEpoch::get),
                };
                let call = async |route: Route| route.schedule_peer().load_schedule_state(request).await;
                state.peers.request(node, state.options.groups.commit_timeout, call).await?
            }
        };
        let loaded = records::from_proto(&stored.progress.unwrap_or_default());
        let mut loaded =
            loaded.map_err(|error| Refusal::new(ErrorCode::UnknownServerError, error.to_string()))?;
        // After a resync, the stored state is about the former log until the mirror replaces it.
        if let Some(mirrored) = state.image().mirrors().topic(partition.topic)
            && let Some(end) =
                LogTruncation::limit(mirrored.truncations.of(partition.partition), loaded.leader_epoch)
        {
            loaded.truncate(end);
        }
        Ok((stored.generation, loaded))
    })
}

/// Returns when every in-sync replica has the state.
pub async fn store(
    schedules: &Schedules,
    partition: TopicPartition,
    (generation, sequence): (u64, u64),
    saved: &ScheduleState,
) -> Result<(), Refusal> {
    let (state, progress) = (&schedules.state, records::to_proto(saved));
    let Some(node) = remote_keeper(schedules, partition)? else {
        return store_here(schedules, partition, (generation, sequence), progress).await;
    };
    let request = StoreScheduleStateRequest {
        topic_id: partition.topic.to_wire(),
        partition: partition.partition.get(),
        generation,
        sequence,
        progress: Some(progress),
    };
    let call = async |route: Route| route.schedule_peer().store_schedule_state(request).await;
    state.peers.request(node, state.options.groups.commit_timeout, call).await.map(drop)
}

/// [`load`] at the keeper.
pub async fn load_here(
    schedules: &Schedules,
    partition: TopicPartition,
    leader: Option<LeaderEpoch>,
) -> Result<StoredScheduleState, Refusal> {
    let load = move |states: &mut States| match leader {
        Some(epoch) => states.load(partition, epoch),
        None => Ok(states.read(partition)),
    };
    ask(schedules, partition, load).await
}

/// [`store`] at the keeper.
pub async fn store_here(
    schedules: &Schedules,
    partition: TopicPartition,
    write: (u64, u64),
    progress: ScheduleProgress,
) -> Result<(), Refusal> {
    let state = schedules.state.clone();
    let store = move |states: &mut States| {
        if progress.step.is_some()
            && let Some(current) = state.image().partition(partition)
        {
            states.check_step(partition, current.leader_epoch)?;
        }
        states.store(partition, write, progress)
    };
    ask(schedules, partition, store).await
}

async fn ask<T: Send + 'static>(
    schedules: &Schedules,
    partition: TopicPartition,
    action: impl FnOnce(&mut States) -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let kept_in = TOPIC.partition(&schedules.state.image(), &partition.to_string());
    let (job, response) = Job::<States>::new(action);
    if let Some(queue) = kept_in.and_then(|it| schedules.hosts.of(it.partition)) {
        // If its host has stopped, the job is dropped, and there is no response.
        let _ = queue.send(job).await;
    } else {
        drop(job);
    }
    response.await.unwrap_or(Err(ErrorCode::NotCoordinator)).map_err(unavailable)?
}
