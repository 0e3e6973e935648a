//! OffsetForLeaderEpoch, DescribeProducers and DescribeLogDirs.

use std::collections::{BTreeMap, BTreeSet};

use vltava_broker_core::requests::{
    Operation, Resource, TopicRef, authorise, disks, inspect, may, read, target,
};
use vltava_kafka::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use vltava_kafka::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use vltava_kafka::messages::describe_producers_request::DescribeProducersRequest;
use vltava_kafka::messages::describe_producers_response::{
    DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
};
use vltava_kafka::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use vltava_kafka::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use vltava_model::{ErrorCode, PartitionIndex, Refusal};

use super::context::Context;
use super::errors::{self, NONE};
use super::fields::{epoch, offset, partition};

/// Returns the end offsets of leader epochs, by which clients detect truncation.
pub async fn epoch_ends(
    context: &Context,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let found = epoch_end(context, &topic.topic, requested).await;
            let error_code = found.as_ref().map_or_else(errors::code, |_| NONE);
            let (leader_epoch, end_offset) = found.unwrap_or((-1, -1));
            partitions.push(EpochEndOffset {
                error_code,
                partition: requested.partition,
                leader_epoch,
                end_offset,
            });
        }
        topics.push(OffsetForLeaderTopicResult { topic: topic.topic, partitions });
    }
    OffsetForLeaderEpochResponse { topics, ..OffsetForLeaderEpochResponse::default() }
}

/// The largest epoch up to the requested one, and its end offset. Both are -1 if there is none, or if the
/// requested epoch is newer than this log's.
async fn epoch_end(
    context: &Context,
    topic: &str,
    requested: &OffsetForLeaderPartition,
) -> Result<(i32, i64), Refusal> {
    let index = partition(requested.partition)?;
    let handle = target::partition(
        &context.state,
        &context.caller,
        Operation::Describe,
        TopicRef::named(topic),
        index,
    )?;
    let Some(requested_epoch) = epoch(requested.leader_epoch) else { return Ok((-1, -1)) };
    let expected = epoch(requested.current_leader_epoch);
    let found = inspect::epoch_end(&context.state, &handle, expected, requested_epoch).await?;
    // A consumer that has read beyond the answer would go back or fail, although another replica may have its records.
    // An error would also stall the consumers that have not. With an open end, each one's fetch decides.
    let is_log_end = found.is_some_and(|found| found.end == handle.shared().log_end());
    if is_log_end && read::may_lack_records(&context.state, handle.shared()) {
        return Ok((requested.leader_epoch, i64::MAX));
    }
    Ok(found.map_or((-1, -1), |found| (found.epoch.get() as i32, offset(found.end))))
}

/// Returns the idempotent producers of each partition that have not expired.
pub async fn producers(context: &Context, request: DescribeProducersRequest) -> DescribeProducersResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        for partition_index in topic.partition_indexes {
            let found = active_producers(context, &topic.name, partition_index).await;
            let (error_code, error_message) = errors::code_and_message(&found);
            let active_producers = found.unwrap_or_default();
            partitions.push(PartitionResponse {
                partition_index,
                error_code,
                error_message,
                active_producers,
            });
        }
        topics.push(TopicResponse { name: topic.name, partitions });
    }
    DescribeProducersResponse { topics, ..DescribeProducersResponse::default() }
}

async fn active_producers(context: &Context, topic: &str, index: i32) -> Result<Vec<ProducerState>, Refusal> {
    let index = partition(index)?;
    let handle =
        target::partition(&context.state, &context.caller, Operation::Read, TopicRef::named(topic), index)?;
    let led = handle.shared().check_leader(None);
    led.map_err(|code| target::explain(&context.state, handle.partition(), code))?;
    inspect::log(&context.state, &handle, producer_states).await
}

fn producer_states(log: &vltava_commitlog::log::Log) -> Vec<ProducerState> {
    log.producers().iter().filter(|(_, state)| !log.has_expired(state)).map(producer_state).collect()
}

fn producer_state(
    (id, state): (vltava_model::ProducerId, &vltava_commitlog::log::ProducerState),
) -> ProducerState {
    ProducerState {
        producer_id: i64::try_from(id.get()).unwrap_or(i64::MAX),
        producer_epoch: i32::from(state.epoch.get()),
        last_sequence: state.batches.last().map_or(-1, |batch| batch.last_sequence.get() as i32),
        last_timestamp: state.batches.last().map_or(-1, |batch| batch.timestamp_ms),
        coordinator_epoch: state.marker.map_or(-1, |marker| marker.coordinator_epoch.get() as i32),
        current_txn_start_offset: state.open_from.map_or(-1, offset),
    }
}

/// Returns the sizes of this broker's replicas, and the free space of its log directories.
pub async fn log_dirs(context: &Context, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
    let state = context.state.clone();
    if let Err(refusal) = authorise(&context.caller, Operation::Describe, &Resource::Cluster) {
        return DescribeLogDirsResponse { error_code: errors::code(&refusal), ..Default::default() };
    }
    let selection: Option<BTreeMap<String, BTreeSet<i32>>> = request.topics.map(|topics| {
        topics.into_iter().map(|topic| (topic.topic, topic.partitions.into_iter().collect())).collect()
    });
    let caller = context.caller.clone();
    let is_selected = move |topic: &str, index: PartitionIndex| {
        let of_topic = selection.as_ref().map(|selection| selection.get(topic));
        of_topic.is_none_or(|indexes| indexes.is_some_and(|all| all.contains(&(index.get() as i32))))
            && may(&caller, Operation::Describe, &Resource::Topic(topic))
    };
    let is_cordoned = state.image().is_cordoned(state.node_id);
    let results = disks::describe_directories(state, is_selected).await.into_iter().map(|directory| {
        let mut topics: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
        let current = directory.replicas.iter().map(|replica| (replica, false));
        for (replica, is_future_key) in current.chain(directory.future_replicas.iter().map(|it| (it, true))) {
            topics.entry(&replica.topic).or_default().push(DescribeLogDirsPartition {
                partition_index: replica.partition.get() as i32,
                partition_size: replica.bytes.map_or(-1, saturating_i64),
                offset_lag: saturating_i64(replica.lag),
                is_future_key,
            });
        }
        DescribeLogDirsResult {
            error_code: if directory.has_failed { ErrorCode::KafkaStorageError.number() } else { NONE },
            topics: topics
                .into_iter()
                .map(|(name, partitions): (&str, _)| DescribeLogDirsTopic {
                    name: name.to_owned(),
                    partitions,
                })
                .collect(),
            log_dir: directory.path,
            total_bytes: i64::try_from(directory.total).unwrap_or(i64::MAX),
            usable_bytes: i64::try_from(directory.free).unwrap_or(i64::MAX),
            is_cordoned,
        }
    });
    DescribeLogDirsResponse { results: results.collect(), ..DescribeLogDirsResponse::default() }
}

fn saturating_i64(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
