//! Validates and queues an administrator's moves between this broker's log directories.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use vltava_model::{DirectoryId, ErrorCode, NodeId, PartitionIndex, Refusal, TopicPartition};
use vltava_proto::v1::LogDirMove;
use vltava_threads::{joined, offload};

use super::{Caller, disks};
use crate::move_queue::{MoveOrigin, QueuedMove};
use crate::state::BrokerState;

/// Why a move has not started. Kafka's protocol has codes for some of these that [`ErrorCode`] lacks.
#[derive(Debug, thiserror::Error)]
pub enum LogDirMoveError {
    #[error("broker {node} has no such log directory: choose one of {known}")]
    UnknownDirectory { node: NodeId, known: String },
    #[error("the topic or partition does not exist")]
    UnknownPartition,
    #[error(
        "broker {0} has no replica of the partition. If it gets one before it restarts, it uses this directory"
    )]
    NoReplica(NodeId),
    #[error("the target directory is offline: choose another one")]
    TargetOffline,
    #[error("the replica is offline, so it cannot be copied: see `vltava cluster health`")]
    ReplicaOffline,
    #[error(
        "the replica has {needed} bytes, but the target directory can take only {available}: free some space or choose another one"
    )]
    NoRoom { needed: u64, available: u64 },
}

impl From<LogDirMoveError> for Refusal {
    fn from(error: LogDirMoveError) -> Self {
        let code = match error {
            LogDirMoveError::UnknownDirectory { .. } => ErrorCode::InvalidRequest,
            LogDirMoveError::UnknownPartition | LogDirMoveError::NoReplica(_) => {
                ErrorCode::UnknownTopicOrPartition
            }
            LogDirMoveError::TargetOffline
            | LogDirMoveError::ReplicaOffline
            | LogDirMoveError::NoRoom { .. } => ErrorCode::KafkaStorageError,
        };
        Self::new(code, error.to_string())
    }
}

/// Returns one result for each move. The caller must be authorised to alter the cluster.
pub async fn start(
    state: &Arc<BrokerState>,
    caller: &Caller,
    moves: Vec<LogDirMove>,
) -> Vec<Result<(), LogDirMoveError>> {
    let state = state.clone();
    let caller = caller.clone();
    joined(offload(move || {
        let mut rooms = BTreeMap::new();
        let results = moves.iter().map(|requested| {
            let result = start_one(&state, requested, &mut rooms);
            if matches!(result, Ok(()) | Err(LogDirMoveError::NoReplica(_))) {
                audit(&caller, state.node_id, requested);
            }
            result
        });
        results.collect()
    }))
    .await
}

pub fn audit(caller: &Caller, node: NodeId, LogDirMove { topic, partition, path }: &LogDirMove) {
    caller.log_change(
        "alter_replica_log_dirs",
        &format!("broker {node}"),
        &format!("{topic}-{partition} to {path}"),
    );
}

/// `rooms` has the space that the request's earlier moves have left in their targets.
fn start_one(
    state: &BrokerState,
    requested: &LogDirMove,
    rooms: &mut BTreeMap<DirectoryId, u64>,
) -> Result<(), LogDirMoveError> {
    let queue = &state.directory_moves;
    let target = find_directory(state, Path::new(&requested.path))?;
    let image = state.image();
    let index = PartitionIndex::new(requested.partition);
    let topic = image.topic_named(&requested.topic).filter(|topic| topic.partition(index).is_some());
    let partition = TopicPartition::new(topic.ok_or(LogDirMoveError::UnknownPartition)?.id, index);
    let is_there = state.directories.of(partition) == Some(target);
    // It is remembered first, so that a replica that arrives right now is not missed.
    queue.remember(partition, target);
    let handle = state.partition(partition).ok_or(LogDirMoveError::NoReplica(state.node_id))?;
    queue.take_remembered(partition);
    let mut needed = 0;
    if !is_there && queue.target_of(partition) != Some(target) {
        let size = handle.shared().reader().and_then(|reader| reader.size_bytes().ok());
        needed = size.ok_or(LogDirMoveError::ReplicaOffline)?;
        let room = rooms.entry(target).or_insert_with(|| unreserved_room(state, target));
        if needed >= *room {
            return Err(LogDirMoveError::NoRoom { needed, available: *room });
        }
        *room -= needed;
    }
    queue.request(partition, QueuedMove::new(target, MoveOrigin::Administrator, needed));
    Ok(())
}

fn unreserved_room(state: &BrokerState, target: DirectoryId) -> u64 {
    let incoming = disks::unfinished_moves(state).into_values().filter(|queued| queued.target == target);
    let reserved = incoming.map(|queued| queued.total_bytes.saturating_sub(queued.copied_bytes)).sum();
    state.directories.room_for_moves(target).saturating_sub(reserved)
}

fn find_directory(state: &BrokerState, path: &Path) -> Result<DirectoryId, LogDirMoveError> {
    let configured = &state.options.log_dirs;
    match state.directories.with_path(path) {
        Some(id) if state.directories.is_working(id) => Ok(id),
        None if !configured.iter().any(|known| known == path) => {
            let known: Vec<_> = configured.iter().map(|known| known.display().to_string()).collect();
            Err(LogDirMoveError::UnknownDirectory { node: state.node_id, known: known.join(", ") })
        }
        Some(_) | None => Err(LogDirMoveError::TargetOffline),
    }
}

#[cfg(test)]
mod tests {
    use vltava_metadata::{Image, record};
    use vltava_model::{ClusterId, Level, MetadataOffset, TopicId};
    use vltava_storage::MemoryStorage;

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn a_move_needs_a_working_target_with_room() {
        let storage = MemoryStorage::new();
        let state = testing::state_in(&storage, &["/one", "/two"]);
        let id = |path: &str| state.directories.with_path(Path::new(path)).unwrap();
        let partition = TopicPartition::new(TopicId::new(1), PartitionIndex::new(0));
        state.directories.place(partition, Some(id("/one")));
        testing::produce(&testing::lead(&state, partition, "t").await, &[b"x"]).await;
        let request = |path: &str| {
            let records = [
                record::cluster(ClusterId::new(5)),
                record::level(Level::HIGHEST),
                record::partition(partition, &testing::single_replica()),
                record::topic_of_kind(partition.topic, "t", false),
            ];
            state.image.store(Arc::new(Image::empty().replayed(MetadataOffset::ZERO, &records).unwrap()));
            start_one(
                &state,
                &LogDirMove { topic: "t".into(), partition: 0, path: path.into() },
                &mut BTreeMap::new(),
            )
        };
        for (path, unfinished) in [("/one", 0), ("/two/", 1), ("/one", 0)] {
            request(path).unwrap();
            assert_eq!(disks::unfinished_moves(&state).len(), unfinished);
        }
        storage.set_volume(Path::new("/two"), 1_000, 1_000);
        assert!(matches!(request("/two"), Err(LogDirMoveError::NoRoom { .. })));
        state.directories.fail(id("/two"), "a test");
        assert!(matches!(request("/two"), Err(LogDirMoveError::TargetOffline)));
    }
}
