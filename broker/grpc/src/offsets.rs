//! ListOffsets and DeleteRecords: converts messages to requests, and the results back.

use vltava_broker_core::requests::offsets::{self, OffsetSpec};
use vltava_broker_core::requests::read::Isolation;
use vltava_broker_core::requests::{Caller, Operation, TopicRef, target};
use vltava_broker_core::shard::shared::PartitionShared;
use vltava_broker_core::state::BrokerState;
use vltava_metadata::TopicImage;
use vltava_model::{LeaderEpoch, NodeId, Offset, PartitionIndex, Refusal};
use vltava_proto::v1::{
    DeleteRecordsRequest, DeleteRecordsResponse, ListOffsetsRequest, ListOffsetsResponse, OffsetAnswer,
    OffsetQuery, RemoteLog, offset_query,
};

use super::fetch::isolation;
use super::topic_ref;

/// Each query succeeds or fails independently.
pub async fn list(state: &BrokerState, caller: &Caller, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let topic = topic_ref(&request.topic_id, &request.topic);
    let isolation = isolation(request.isolation_level);
    let mut partitions = Vec::with_capacity(request.partitions.len());
    for query in request.partitions {
        let found = match (&topic, &isolation) {
            (Ok(topic), Ok(isolation)) => find_offset(state, caller, *topic, query, *isolation).await,
            (Err(refusal), _) | (_, Err(refusal)) => Err(refusal.clone()),
        };
        let result = found.unwrap_or_else(|refusal| OffsetAnswer {
            error: Some(refusal.into()),
            ..OffsetAnswer::default()
        });
        partitions.push(OffsetAnswer { partition: query.partition, ..result });
    }
    ListOffsetsResponse { partitions }
}

/// Sends the queries to `leader`, which may be this broker. They are this node's own, so authorise the client first.
pub async fn ask_leader(
    state: &BrokerState,
    leader: NodeId,
    topic: &TopicImage,
    partitions: Vec<OffsetQuery>,
) -> Result<Vec<OffsetAnswer>, Refusal> {
    if leader != state.node_id {
        return state.peers.list_offsets(leader, topic, partitions).await;
    }
    let topic_id = topic.id.to_wire();
    let request =
        ListOffsetsRequest { topic: topic.name.to_string(), partitions, topic_id, ..Default::default() };
    Ok(list(state, &Caller::node(), request).await.partitions)
}

async fn find_offset(
    state: &BrokerState,
    caller: &Caller,
    topic: TopicRef<'_>,
    query: OffsetQuery,
    isolation: Isolation,
) -> Result<OffsetAnswer, Refusal> {
    let partition = PartitionIndex::new(query.partition);
    let handle = target::partition(state, caller, Operation::Describe, topic, partition)?;
    let at = match query.at {
        Some(offset_query::At::Earliest(_)) => OffsetSpec::Earliest,
        Some(offset_query::At::Latest(_)) | None => OffsetSpec::Latest,
        Some(offset_query::At::TimestampMs(timestamp)) => OffsetSpec::Timestamp(timestamp),
    };
    let found = offsets::find(state, &handle, None, at, isolation).await?;
    Ok(OffsetAnswer {
        offset: found.offset.map(Offset::get),
        timestamp_ms: found.timestamp_ms,
        leader_epoch: found.leader_epoch.map(LeaderEpoch::get),
        remote_log: (at == OffsetSpec::Earliest).then(|| remote_log(state, handle.shared())).flatten(),
        ..OffsetAnswer::default()
    })
}

/// `None` unless this broker leads a tiered partition, and has read its manifest.
pub fn remote_log(state: &BrokerState, shared: &PartitionShared) -> Option<RemoteLog> {
    let (manifest, status) = (shared.led_tier()?.manifest, shared.tier().status());
    Some(RemoteLog {
        local_log_start_offset: shared.local_log_start().max(shared.log_start()).get(),
        end_offset: manifest.end().get(),
        segments: manifest.segments().count() as u64,
        bytes: manifest.bytes(),
        unsaved_bytes: status.unsaved_bytes,
        unsaved_age_ms: status.unsaved_age_ms(state.clock.now_ms()),
    })
}

/// Deletes the records below an offset, on the leader. After an error it may be unknown whether they were
/// deleted.
pub async fn delete_records(
    state: &BrokerState,
    caller: &Caller,
    request: DeleteRecordsRequest,
) -> Result<DeleteRecordsResponse, Refusal> {
    let topic = topic_ref(&request.topic_id, &request.topic)?;
    let partition = PartitionIndex::new(request.partition);
    let before = request.before_offset.map(Offset::new);
    let log_start = offsets::delete_records(state, caller, topic, partition, before).await?;
    Ok(DeleteRecordsResponse { log_start_offset: log_start.get() })
}
