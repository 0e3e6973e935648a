//! AlterReplicaLogDirs. Replicas cannot move between a broker's log directories, so every move is refused.

use std::collections::BTreeSet;
use std::path::Path;

use vltava_broker_core::requests::disks::{self, Directory};
use vltava_broker_core::requests::{Operation, Resource, authorise};
use vltava_kafka::messages::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use vltava_kafka::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsResponse,
};
use vltava_model::ErrorCode;

use super::context::Context;
use super::errors::{self, LOG_DIR_NOT_FOUND, NONE};
use super::fields;

/// Java clients raise the same exception for it as for an API that is not advertised. A replica that has yet
/// to arrive gets it too: REPLICA_NOT_AVAILABLE would promise that the broker remembers the directory, and
/// Kafka's reassignment tool would retry.
const MOVE_REFUSED: i16 = ErrorCode::UnsupportedVersion.number();

pub async fn alter(context: &Context, request: AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse {
    let directories = match authorise(&context.caller, Operation::Alter, &Resource::Cluster) {
        Ok(()) => {
            let topics = request.dirs.iter().flat_map(|dir| &dir.topics);
            let names: BTreeSet<String> = topics.map(|topic| topic.name.clone()).collect();
            Ok(disks::describe_directories(context.state.clone(), move |name, _| names.contains(name)).await)
        }
        Err(refusal) => Err(errors::code(&refusal)),
    };
    let mut results = Vec::new();
    for dir in request.dirs {
        let target = directories.as_deref().map_err(|code| *code).and_then(|all| find(all, &dir.path));
        for topic in dir.topics {
            let partitions = topic.partitions.iter().map(|&partition_index| {
                let error_code = match target {
                    Ok(target) if has_replica(target, &topic.name, partition_index) => NONE,
                    Ok(_) => MOVE_REFUSED,
                    Err(code) => code,
                };
                AlterReplicaLogDirPartitionResult { partition_index, error_code }
            });
            let partitions = partitions.collect();
            results.push(AlterReplicaLogDirTopicResult { topic_name: topic.name, partitions });
        }
    }
    AlterReplicaLogDirsResponse { results, ..AlterReplicaLogDirsResponse::default() }
}

/// The online directory with this path, or Kafka's error code.
fn find<'a>(directories: &'a [Directory], path: &str) -> Result<&'a Directory, i16> {
    match directories.iter().find(|directory| Path::new(&directory.path) == Path::new(path)) {
        None => Err(LOG_DIR_NOT_FOUND),
        Some(directory) if directory.has_failed => Err(ErrorCode::KafkaStorageError.number()),
        Some(directory) => Ok(directory),
    }
}

fn has_replica(directory: &Directory, topic: &str, index: i32) -> bool {
    fields::partition(index).is_ok_and(|index| {
        let replicas = &directory.replicas;
        replicas.binary_search_by(|replica| (&*replica.topic, replica.partition).cmp(&(topic, index))).is_ok()
    })
}
