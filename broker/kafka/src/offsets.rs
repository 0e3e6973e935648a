//! ListOffsets and DeleteRecords.

use futures_util::future::join_all;
use vltava_broker_core::requests::offsets::{self, OffsetLookup, OffsetSpec};
use vltava_broker_core::requests::read::Isolation;
use vltava_broker_core::requests::{Operation, TopicRef, target};
use vltava_kafka::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest};
use vltava_kafka::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use vltava_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use vltava_kafka::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use vltava_model::{ErrorCode, LeaderEpoch, Offset, Refusal};

use super::context::Context;
use super::errors::{self, NONE};
use super::fields::{epoch, isolation, offset, partition};
use super::new_leaders;

/// How many partitions of a DeleteRecords request wait for their disks and followers together.
const CONCURRENT_DELETIONS: usize = 64;

/// The replica id with which tools ask for the offsets of this replica's log, even if it is a follower's.
const DEBUGGING_REPLICA_ID: i32 = -2;

/// Converts a timestamp. Negative ones are Kafka's special values, which every version accepts here.
fn parse_timestamp(timestamp: i64) -> Result<OffsetSpec, Refusal> {
    match timestamp {
        -1 => Ok(OffsetSpec::Latest),
        -2 => Ok(OffsetSpec::Earliest),
        -3 => Ok(OffsetSpec::MaxTimestamp),
        -4 => Ok(OffsetSpec::EarliestLocal),
        -5 => Ok(OffsetSpec::LatestTiered),
        -6 => Ok(OffsetSpec::EarliestPendingUpload),
        other if other < 0 => {
            Err(Refusal::new(ErrorCode::InvalidRequest, format!("timestamp {other} is invalid")))
        }
        other => Ok(OffsetSpec::Timestamp(other)),
    }
}

/// Each partition succeeds or fails independently.
pub async fn list(context: &Context, request: ListOffsetsRequest) -> ListOffsetsResponse {
    new_leaders::wait_for_ends(context, &request).await;
    let isolation = isolation(request.isolation_level);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let found = match &isolation {
                Ok(isolation) => {
                    find(context, TopicRef::named(&topic.name), requested, *isolation, request.replica_id)
                        .await
                }
                Err(refusal) => Err(refusal.clone()),
            };
            let error_code = found.as_ref().map_or_else(errors::code, |_| NONE);
            let found = found.unwrap_or_default();
            partitions.push(ListOffsetsPartitionResponse {
                partition_index: requested.partition_index,
                error_code,
                timestamp: found.timestamp_ms.unwrap_or(-1),
                offset: found.offset.map_or(-1, offset),
                leader_epoch: found.leader_epoch.map_or(-1, |epoch: LeaderEpoch| epoch.get() as i32),
            });
        }
        topics.push(ListOffsetsTopicResponse { name: topic.name, partitions });
    }
    ListOffsetsResponse { topics, ..ListOffsetsResponse::default() }
}

async fn find(
    context: &Context,
    topic: TopicRef<'_>,
    requested: &ListOffsetsPartition,
    isolation: Isolation,
    replica_id: i32,
) -> Result<OffsetLookup, Refusal> {
    let handle = target::partition(
        &context.state,
        &context.caller,
        Operation::Describe,
        topic,
        partition(requested.partition_index)?,
    )?;
    let at = parse_timestamp(requested.timestamp)?;
    if replica_id == DEBUGGING_REPLICA_ID
        && let Some(found) = offsets::find_in_replica(handle.shared(), at)
    {
        return Ok(found);
    }
    offsets::find(&context.state, &handle, epoch(requested.current_leader_epoch), at, isolation).await
}

/// Deletes the records below an offset; -1 means the high watermark.
pub async fn delete_records(context: &Context, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in topic.partitions.chunks(CONCURRENT_DELETIONS) {
            partitions.extend(join_all(requested.iter().map(|it| delete_in(context, &topic.name, it))).await);
        }
        topics.push(DeleteRecordsTopicResult { name: topic.name, partitions });
    }
    DeleteRecordsResponse { topics, ..DeleteRecordsResponse::default() }
}

async fn delete_in(
    context: &Context,
    topic: &str,
    requested: &DeleteRecordsPartition,
) -> DeleteRecordsPartitionResult {
    let deleted = async {
        let before =
            match requested.offset {
                -1 => None,
                offset => Some(Offset::new(u64::try_from(offset).map_err(|_| {
                    Refusal::new(ErrorCode::OffsetOutOfRange, "an offset must not be below -1")
                })?)),
            };
        let index = partition(requested.partition_index)?;
        offsets::delete_records(&context.state, &context.caller, TopicRef::named(topic), index, before).await
    };
    let deleted = deleted.await;
    DeleteRecordsPartitionResult {
        partition_index: requested.partition_index,
        low_watermark: deleted.as_ref().map_or(-1, |start| offset(*start)),
        error_code: deleted.as_ref().map_or_else(errors::code, |_| NONE),
    }
}
