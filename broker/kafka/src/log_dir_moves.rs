//! AlterReplicaLogDirs.

use std::collections::BTreeMap;

use vltava_broker_core::requests::log_dir_moves::{self, LogDirMoveError};
use vltava_broker_core::requests::{Operation, Resource, authorise};
use vltava_kafka::messages::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use vltava_kafka::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsResponse,
};
use vltava_proto::v1::LogDirMove;

use super::context::Context;
use super::errors::{self, LOG_DIR_NOT_FOUND, NONE, REPLICA_NOT_AVAILABLE};

/// Each move gets a copy of its path and topic, so a request is converted in parts.
const MOVES_PER_PART: usize = 256;

pub async fn alter(context: &Context, request: AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse {
    let authorised = authorise(&context.caller, Operation::Alter, &Resource::Cluster);
    if authorised.is_ok() {
        // The client may have just reassigned these partitions through another broker.
        context.state.read_index.catch_up_once().await;
    }
    let mut by_topic: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for dir in request.dirs {
        for topic in dir.topics {
            let codes = match &authorised {
                Ok(()) => start(context, &dir.path, &topic.name, &topic.partitions).await,
                Err(refusal) => vec![errors::code(refusal); topic.partitions.len()],
            };
            let partitions = topic.partitions.into_iter().zip(codes).map(|(partition_index, error_code)| {
                AlterReplicaLogDirPartitionResult { partition_index, error_code }
            });
            by_topic.entry(topic.name).or_default().extend(partitions);
        }
    }
    let results = by_topic
        .into_iter()
        .map(|(topic_name, partitions)| AlterReplicaLogDirTopicResult { topic_name, partitions })
        .collect();
    AlterReplicaLogDirsResponse { results, ..AlterReplicaLogDirsResponse::default() }
}

async fn start(context: &Context, path: &str, topic: &str, partitions: &[i32]) -> Vec<i16> {
    let mut codes = Vec::new();
    for part in partitions.chunks(MOVES_PER_PART) {
        // A negative index becomes one that no topic has.
        let moves = part.iter().map(|index| LogDirMove {
            topic: topic.to_owned(),
            partition: index.cast_unsigned(),
            path: path.to_owned(),
        });
        let moves = moves.collect();
        let results = log_dir_moves::start(&context.state, &context.caller, moves).await;
        codes.extend(results.into_iter().map(|result| match result {
            Ok(()) => NONE,
            Err(LogDirMoveError::UnknownDirectory { .. }) => LOG_DIR_NOT_FOUND,
            Err(LogDirMoveError::NoReplica(_)) => REPLICA_NOT_AVAILABLE,
            Err(error) => errors::code(&error.into()),
        }));
    }
    codes
}
