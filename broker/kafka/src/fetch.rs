//! Fetch: committed batches of several partitions, as they are stored, except for those without records.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_broker_core::requests::read::{
    self, DeferredRead, DeferredReads, Isolation, Limits, Position, ReadRole, Slice,
};
use vltava_broker_core::requests::read_routing::{self, ClientLocation, Route};
use vltava_broker_core::requests::{Operation, TopicRef, inspect, target};
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_kafka::messages::fetch_request::FetchRequest;
use vltava_kafka::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch,
    PartitionData,
};
use vltava_model::access::QuotaKey;
use vltava_model::epochs::EpochEnd;
use vltava_model::{ErrorCode, LeaderEpoch, NodeId, Offset, Refusal, TopicId};

use super::context::Context;
use super::fetch_sessions::{FetchParams, PartitionKey, SessionRequest, TopicKey};
use super::fields;
use super::fields::offset;
use super::fields::{epoch, isolation, partition};
use super::redirect_history::ReaderKey;
use super::{deferred_records, empty_batches, errors, metadata};

/// The largest response, whatever the client allows. A single batch may exceed it.
pub const MAX_BYTES: usize = 64 * 1024 * 1024;
const _: () = assert!(MAX_BYTES <= deferred_records::READS_MAX * DeferredRead::BYTES_MIN);

pub const MAX_WAIT: Duration = Duration::from_secs(300);

/// The first version that names topics by id.
const BY_ID: i16 = 13;

/// The replica id of consumers. Other ids are those of Kafka's own followers, which are not supported.
const CONSUMER_REPLICA_ID: i32 = -1;

/// The result for one partition.
enum PartitionResult {
    /// Records; empty if there are none yet.
    Slice(Position, Slice),
    /// The client has read records that this log does not have. The two agree up to this point.
    Diverging(Position, EpochEnd),
    ToFollower(Position, NodeId),
    ToLeader(NodeId),
}

/// Responds when `min_bytes` are available or `max_wait_ms` has passed.
pub async fn handle(context: &Context, mut request: FetchRequest) -> FetchResponse {
    let replica = if context.version >= 15 { request.replica_state.replica_id } else { request.replica_id };
    if replica != CONSUMER_REPLICA_ID {
        return error_response(ErrorCode::InvalidRequest);
    }
    let isolation = match isolation(request.isolation_level) {
        Ok(isolation) => isolation,
        Err(refusal) => return error_response(refusal.code),
    };
    let by_id = context.version >= BY_ID;
    let session = SessionRequest { session: request.session_id, epoch: request.session_epoch, by_id };
    let partitions = requested_partitions(&mut request);
    let removed = forgotten_partitions(&mut request);
    let opened = context.server.sessions().open(session, partitions, &removed, Instant::now());
    let opened = match opened {
        Ok(opened) => opened,
        Err(code) => return error_response(code),
    };
    // A client over its quota gets no records, even on a connection that has not been throttled.
    let is_throttled = context.record_usage(QuotaKey::ConsumerByteRate, 0.0);
    let results =
        if is_throttled { Vec::new() } else { read(context, &opened.partitions, &request, isolation).await };
    let refusals = results.iter().filter_map(|result| result.as_ref().err());
    let leaders: Vec<_> =
        refusals.filter_map(|refusal| errors::new_leader(refusal).map(|(leader, _)| leader)).collect();
    let responses = opened
        .partitions
        .iter()
        .zip(results)
        .map(|(((_, index), _), result)| partition_response(*index, result))
        .collect();
    let closed = context.server.sessions().close(opened, responses, new_session_id, Instant::now());
    let (session_id, responses) = match closed {
        Ok(closed) => closed,
        Err(code) => return error_response(code),
    };
    let node_endpoints = metadata::endpoints(context, &leaders).map(Into::into).collect();
    FetchResponse { session_id, responses: by_topic(responses), node_endpoints, ..FetchResponse::default() }
}

fn new_session_id() -> i32 {
    rand::random_range(1..i32::MAX)
}

fn error_response(code: ErrorCode) -> FetchResponse {
    FetchResponse { error_code: code.number(), ..FetchResponse::default() }
}

fn requested_partitions(request: &mut FetchRequest) -> Vec<(PartitionKey, FetchParams)> {
    let mut partitions = Vec::new();
    for topic in std::mem::take(&mut request.topics) {
        let key = Arc::new(TopicKey { id: topic.topic_id, name: topic.topic });
        partitions.extend(topic.partitions.iter().map(|requested| {
            let params = FetchParams {
                offset: requested.fetch_offset,
                max_bytes: requested.partition_max_bytes,
                leader_epoch: requested.current_leader_epoch,
                last_epoch: requested.last_fetched_epoch,
            };
            ((key.clone(), requested.partition), params)
        }));
    }
    partitions
}

fn forgotten_partitions(request: &mut FetchRequest) -> Vec<PartitionKey> {
    let mut partitions = Vec::new();
    for topic in std::mem::take(&mut request.forgotten_topics_data) {
        let key = Arc::new(TopicKey { id: topic.topic_id, name: topic.topic });
        partitions.extend(topic.partitions.iter().map(|partition| (key.clone(), *partition)));
    }
    partitions
}

/// One result for each partition, in order.
async fn read(
    context: &Context,
    partitions: &[(PartitionKey, FetchParams)],
    request: &FetchRequest,
    isolation: Isolation,
) -> Vec<Result<PartitionResult, Refusal>> {
    let mut positions = Vec::with_capacity(partitions.len());
    let client = ClientLocation { rack: &request.rack_id, listener: &context.caller.listener };
    // Results that are known without reading.
    let mut early_results = Vec::with_capacity(partitions.len());
    for (found, (_, params)) in find_positions(context, partitions, isolation).into_iter().zip(partitions) {
        let early_result = match found {
            Ok(mut position) => match resolve(context, client, &mut position, epoch(params.last_epoch)).await
            {
                Ok(None) => {
                    positions.push(position);
                    None
                }
                result => result.transpose(),
            },
            Err(refusal) => Some(Err(refusal)),
        };
        early_results.push(early_result);
    }
    let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(MAX_WAIT);
    // A request without partitions ends a session.
    let may_wait = !positions.is_empty() && early_results.iter().all(Option::is_none);
    let burst = context.caller.access.burst_limit(QuotaKey::ConsumerByteRate, &context.caller);
    let limits = Limits {
        min_bytes: if may_wait { request.min_bytes.max(0) as usize } else { 0 },
        // The cast saturates.
        max_bytes: (request.max_bytes.max(0) as usize)
            .min(MAX_BYTES)
            .min(burst.map_or(MAX_BYTES, |most| most as usize)),
        deadline: Instant::now() + wait,
    };
    let mut permit = None;
    let mut granted = 0;
    let grant = |bytes| {
        granted = context.state.memory.take_for_records(bytes, &mut permit);
        granted
    };
    // A request quota must include the time for reading, and the throttle time precedes the records.
    let may_defer = context.caller.access.burst_limit(QuotaKey::RequestPercentage, &context.caller).is_none();
    let mut deferred = DeferredReads::new();
    let mut slices =
        read::read_or_defer(&context.state, &positions, limits, grant, may_defer.then_some(&mut deferred))
            .await;
    let deferred_bytes: usize = deferred.values().map(DeferredRead::bytes).sum();
    empty_batches::omit(&context.state, context.version, &positions, &mut slices, granted, deferred_bytes)
        .await;
    for (index, planned) in deferred {
        if let Ok(slice) = &mut slices[index] {
            slice.bytes = context.defer(planned);
        }
    }
    let bytes = slices.iter().flatten().map(|slice| slice.bytes.len()).sum();
    context.hold_memory(permit, bytes);
    context.record_usage(QuotaKey::ConsumerByteRate, bytes as f64);
    context.state.metrics.racks.sent_to_consumer(&context.state.image.load(), client.rack, bytes as u64);
    let mut slices = positions.into_iter().zip(slices);
    let results = early_results.into_iter().map(|early_result| {
        early_result.unwrap_or_else(|| {
            let (position, slice) = slices.next().expect("each position has a result");
            match slice {
                Ok(slice) => Ok(PartitionResult::Slice(position, slice)),
                Err(refusal) => fall_back(context, &position, refusal),
            }
        })
    });
    results.collect()
}

/// Returns the result if it is known without reading: a redirect or a divergence.
async fn resolve(
    context: &Context,
    client: ClientLocation<'_>,
    position: &mut Position,
    last_epoch: Option<LeaderEpoch>,
) -> Result<Option<PartitionResult>, Refusal> {
    let state = &context.state;
    let partition = position.handle.partition();
    let route = read_routing::route(state, client, position)?;
    if let Route::ToLeader(leader) = route {
        return Ok(Some(PartitionResult::ToLeader(leader)));
    }
    if position.role != ReadRole::Leader {
        if let Some(last_epoch) = last_epoch
            && !read_routing::has_last_fetched(state, position, last_epoch).await
        {
            let refusal = target::explain(state, partition, ErrorCode::NotLeaderOrFollower);
            return fall_back(context, position, refusal).map(Some);
        }
        return Ok(None);
    }
    if let Some(end) = diverging(context, position, last_epoch).await? {
        return Ok(Some(PartitionResult::Diverging(position.clone(), end)));
    }
    let Route::ToFollower(follower) = route else { return Ok(None) };
    let reader = ReaderKey { connection: context.caller.connection, partition };
    let is_redirected = context.server.redirects().try_redirect(reader, position.offset, Instant::now());
    Ok(is_redirected.then(|| PartitionResult::ToFollower(position.clone(), follower)))
}

/// Replaces a follower's error by a redirect to the leader, where possible.
fn fall_back(context: &Context, position: &Position, refusal: Refusal) -> Result<PartitionResult, Refusal> {
    read_routing::fallback(&context.state, position).map(PartitionResult::ToLeader).ok_or(refusal)
}

/// Where the client's log diverges from this one, if the last record that it has read is not here.
async fn diverging(
    context: &Context,
    position: &Position,
    last: Option<LeaderEpoch>,
) -> Result<Option<EpochEnd>, Refusal> {
    let (Some(last), shared) = (last, position.handle.shared()) else { return Ok(None) };
    if position.offset < shared.log_start() {
        // The read fails with OFFSET_OUT_OF_RANGE, whatever the client has read.
        return Ok(None);
    }
    if shared.leader_epoch() == Some(last) && position.offset <= shared.log_end() {
        return Ok(None);
    }
    let end = inspect::epoch_end(&context.state, &position.handle, position.epoch, last).await?;
    let Some(end) = end else {
        read::confirm_leadership(&context.state, position).await?;
        let message = format!("the client's last fetched leader epoch {last} is not known here");
        return Err(Refusal::new(ErrorCode::OffsetOutOfRange, message));
    };
    Ok(Some(end).filter(|end| end.epoch < last || end.end < position.offset))
}

/// Groups consecutive partitions of the same topic.
fn by_topic(responses: Vec<(PartitionKey, PartitionData)>) -> Vec<FetchableTopicResponse> {
    let mut topics: Vec<FetchableTopicResponse> = Vec::new();
    let mut last: Option<Arc<TopicKey>> = None;
    for ((topic, _), response) in responses {
        match topics.last_mut().filter(|_| last.as_ref() == Some(&topic)) {
            Some(same) => same.partitions.push(response),
            None => topics.push(FetchableTopicResponse {
                topic: topic.name.clone(),
                topic_id: topic.id,
                partitions: vec![response],
            }),
        }
        last = Some(topic);
    }
    topics
}

/// One result for each partition. Consecutive partitions of a topic share its lookup and authorization.
fn find_positions(
    context: &Context,
    partitions: &[(PartitionKey, FetchParams)],
    isolation: Isolation,
) -> Vec<Result<Position, Refusal>> {
    let state = &context.state;
    let image = state.image();
    let mut positions = Vec::with_capacity(partitions.len());
    for of_topic in partitions.chunk_by(|((one, _), _), ((next, _), _)| one == next) {
        let ((key, _), _) = &of_topic[0];
        let id = TopicId::from_slice(&key.id).filter(|_| context.version >= BY_ID);
        let topic =
            target::topic(state, &image, &context.caller, Operation::Read, TopicRef { id, name: &key.name });
        positions.extend(of_topic.iter().map(|((_, index), params)| {
            let index = partition(*index)?;
            let handle = target::partition_of(state, &image, Operation::Read, topic.clone()?, index)?;
            position(handle, params, isolation)
        }));
    }
    positions
}

fn position(
    handle: PartitionHandle,
    params: &FetchParams,
    isolation: Isolation,
) -> Result<Position, Refusal> {
    Ok(Position {
        handle,
        offset: Offset::new(u64::try_from(params.offset).map_err(|_| negative_offset())?),
        max_bytes: params.max_bytes.max(0) as usize,
        epoch: epoch(params.leader_epoch),
        isolation,
        role: ReadRole::Leader,
    })
}

fn negative_offset() -> Refusal {
    Refusal::new(ErrorCode::OffsetOutOfRange, "an offset must not be negative")
}

fn partition_response(partition_index: i32, result: Result<PartitionResult, Refusal>) -> PartitionData {
    let blank = PartitionData {
        partition_index,
        high_watermark: -1,
        aborted_transactions: None,
        records: Some(Bytes::new()),
        ..PartitionData::default()
    };
    let readable = |position: &Position| {
        let shared = position.handle.shared();
        // Read before the high watermark, so that it is never above it.
        let last_stable_offset = offset(position.reported_end(Isolation::ReadCommitted));
        PartitionData {
            high_watermark: offset(position.reported_end(Isolation::ReadUncommitted)),
            last_stable_offset,
            log_start_offset: offset(shared.log_start()),
            ..blank.clone()
        }
    };
    match result {
        Ok(PartitionResult::Slice(position, slice)) => {
            let aborted_transactions = match position.isolation {
                Isolation::ReadUncommitted => None,
                Isolation::ReadCommitted => Some(slice.aborted.iter().map(aborted_transaction).collect()),
            };
            PartitionData { records: Some(slice.bytes), aborted_transactions, ..readable(&position) }
        }
        Ok(PartitionResult::Diverging(position, EpochEnd { epoch, end })) => {
            let diverging_epoch = EpochEndOffset { epoch: epoch.get() as i32, end_offset: offset(end) };
            PartitionData { diverging_epoch, ..readable(&position) }
        }
        Ok(PartitionResult::ToFollower(position, follower)) => {
            PartitionData { preferred_read_replica: fields::node_id(follower), ..readable(&position) }
        }
        // This replica's offsets may be stale, and clients would compute their lag from them.
        Ok(PartitionResult::ToLeader(leader)) => {
            PartitionData { preferred_read_replica: fields::node_id(leader), ..blank }
        }
        Err(refusal) => PartitionData {
            error_code: errors::code(&refusal),
            high_watermark: refusal.high_watermark.map_or(-1, offset),
            log_start_offset: refusal.log_start.map_or(-1, offset),
            current_leader: errors::new_leader(&refusal).map_or_else(
                LeaderIdAndEpoch::default,
                |(id, epoch)| LeaderIdAndEpoch {
                    leader_id: fields::node_id(id),
                    leader_epoch: epoch.get() as i32,
                },
            ),
            ..blank
        },
    }
}

fn aborted_transaction(it: &vltava_commitlog::log::AbortedTransaction) -> AbortedTransaction {
    AbortedTransaction {
        producer_id: i64::try_from(it.producer.get()).unwrap_or(i64::MAX),
        first_offset: offset(it.first),
    }
}
