//! Fetch: committed batches of several partitions, as they are stored, except for those without records.

mod responses;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::request_memory::MemoryPermit;
use vltava_broker_core::requests::read::{
    self, DeferredRead, DeferredReads, Isolation, Limits, Position, ReadRole, ReadWait, Slice,
};
use vltava_broker_core::requests::read_routing::{self, ClientLocation, Route};
use vltava_broker_core::requests::{Operation, TopicRef, inspect, target};
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::wake_set::{SlotTrigger, WakeSet};
use vltava_kafka::messages::fetch_request::FetchRequest;
use vltava_kafka::messages::fetch_response::{FetchResponse, FetchableTopicResponse, PartitionData};
use vltava_model::access::QuotaKey;
use vltava_model::epochs::EpochEnd;
use vltava_model::{ErrorCode, LeaderEpoch, NodeId, Offset, Refusal, TopicId};

use super::context::Context;
use super::fetch_sessions::{
    FetchContext, FetchTarget, INITIAL_EPOCH, PartitionFetchParams, PartitionKey, ReadConditions,
    SessionRequest, TargetResponse, TopicKey,
};
use super::fields::{epoch, isolation, partition};
use super::redirect_history::ReaderKey;
use super::{deferred_records, empty_batches, metadata};

/// The largest response, whatever the client allows. A single batch may exceed it.
pub const MAX_BYTES: usize = 64 * 1024 * 1024;
const _: () = assert!(MAX_BYTES <= deferred_records::READS_MAX * DeferredRead::BYTES_MIN);

pub const MAX_WAIT: Duration = Duration::from_secs(300);

/// The first version that has an error for the request as a whole.
const REQUEST_ERROR: i16 = 7;
/// The first version that names topics by id.
const BY_ID: i16 = 13;
/// The first version that has the addresses of new leaders.
const LEADER_ENDPOINTS: i16 = 16;

/// The replica id of consumers. Other ids are those of Kafka's own followers, which are not supported.
const CONSUMER_REPLICA_ID: i32 = -1;

/// The partitions of one fetch, as far as they have been looked up.
#[derive(Default)]
struct ResolvedTargets {
    /// The partitions that have to be read.
    positions: Vec<Position>,
    /// The responses of the others, by their place among the targets: errors, redirects and divergences.
    immediate: BTreeMap<usize, PartitionData>,
}

impl ResolvedTargets {
    fn len(&self) -> usize {
        self.positions.len() + self.immediate.len()
    }
}

/// What a fetch has read when its wait ends.
struct FetchedRecords {
    resolved: ResolvedTargets,
    /// One result for each of the resolved positions.
    slices: Vec<Result<Slice, Refusal>>,
    /// The reads that happen only while the response is sent.
    deferred: DeferredReads,
    permit: Option<MemoryPermit>,
    /// The bytes that the memory budget has allowed.
    granted: usize,
}

/// Responds when `min_bytes` are available or `max_wait_ms` has passed.
pub async fn handle(context: &Context, mut request: FetchRequest) -> FetchResponse {
    let replica = if context.version >= 15 { request.replica_state.replica_id } else { request.replica_id };
    if replica != CONSUMER_REPLICA_ID {
        return refuse(context, request, ErrorCode::InvalidRequest);
    }
    let isolation = match isolation(request.isolation_level) {
        Ok(isolation) => isolation,
        Err(refusal) => return refuse(context, request, refusal.code),
    };
    let session = SessionRequest {
        session: request.session_id,
        epoch: request.session_epoch,
        by_id: context.version >= BY_ID,
        caller: &context.caller,
        conditions: ReadConditions { metadata: context.state.image.load().offset(), isolation },
    };
    let partitions = requested_partitions(&mut request);
    let removed = forgotten_partitions(&mut request);
    let opened = context.server.sessions().open(session, partitions, &removed, Instant::now());
    let mut opened = match opened {
        Ok(opened) => opened,
        Err(code) => return error_response(code),
    };
    // A client over its quota gets no records, even on a connection that has not been throttled.
    let is_throttled = context.record_usage(QuotaKey::ConsumerByteRate, 0.0);
    let mut responses =
        if is_throttled { Vec::new() } else { read(context, &mut opened, &request, isolation).await };
    let closed = context.server.sessions().close(&mut opened, &mut responses, new_session_id, Instant::now());
    let session_id = match closed {
        Ok(session_id) => session_id,
        Err(code) => return error_response(code),
    };
    if session_id == 0 && request.session_epoch == INITIAL_EPOCH && !responses.is_empty() {
        context.state.metrics.refused_fetch_sessions.add(1);
    }
    if context.version < LEADER_ENDPOINTS {
        // A client that follows the hint may not know that broker, and then stops fetching the partition.
        responses.iter_mut().for_each(|it| it.data.current_leader = Default::default());
    }
    let leaders = responses.iter().filter_map(|it| u32::try_from(it.data.current_leader.leader_id).ok());
    let leaders: Vec<_> = leaders.map(NodeId::new).collect();
    let node_endpoints = metadata::endpoints(context, &leaders).map(Into::into).collect();
    let responses = by_topic(&opened.targets, responses);
    FetchResponse { session_id, responses, node_endpoints, ..FetchResponse::default() }
}

fn new_session_id() -> i32 {
    rand::random_range(1..i32::MAX)
}

fn error_response(code: ErrorCode) -> FetchResponse {
    FetchResponse { error_code: code.number(), ..FetchResponse::default() }
}

/// Versions without a top-level error code carry it in each partition, or the refusal would look like success.
fn refuse(context: &Context, request: FetchRequest, code: ErrorCode) -> FetchResponse {
    if context.version >= REQUEST_ERROR {
        return error_response(code);
    }
    let refused = responses::refused(&Refusal::new(code, ""));
    let topics = request.topics.into_iter().map(|topic| FetchableTopicResponse {
        topic: topic.topic,
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|requested| PartitionData { partition_index: requested.partition, ..refused.clone() })
            .collect(),
    });
    FetchResponse { responses: topics.collect(), ..FetchResponse::default() }
}

fn requested_partitions(request: &mut FetchRequest) -> Vec<FetchTarget> {
    let mut partitions = Vec::new();
    for topic in std::mem::take(&mut request.topics) {
        let key = Arc::new(TopicKey { id: topic.topic_id, name: topic.topic });
        partitions.extend(topic.partitions.iter().map(|requested| {
            let params = PartitionFetchParams {
                offset: requested.fetch_offset,
                max_bytes: requested.partition_max_bytes,
                leader_epoch: requested.current_leader_epoch,
                last_epoch: requested.last_fetched_epoch,
            };
            FetchTarget::new(PartitionKey { topic: key.clone(), index: requested.partition }, params)
        }));
    }
    partitions
}

fn forgotten_partitions(request: &mut FetchRequest) -> Vec<PartitionKey> {
    let mut partitions = Vec::new();
    for topic in std::mem::take(&mut request.forgotten_topics_data) {
        let key = Arc::new(TopicKey { id: topic.topic_id, name: topic.topic });
        partitions
            .extend(topic.partitions.iter().map(|index| PartitionKey { topic: key.clone(), index: *index }));
    }
    partitions
}

/// One response for each target, in order.
async fn read(
    context: &Context,
    opened: &mut FetchContext<'_>,
    request: &FetchRequest,
    isolation: Isolation,
) -> Vec<TargetResponse> {
    let client = ClientLocation { rack: &request.rack_id, listener: &context.caller.listener };
    let mut records = wait_for_records(context, opened, client, isolation, limits(context, request)).await;
    prepare_batches(context, &mut records).await;
    charge(context, client, &mut records);
    respond(context, opened, records)
}

/// The client's limits, reduced to those of the broker and of the client's quota.
fn limits(context: &Context, request: &FetchRequest) -> Limits {
    let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(MAX_WAIT);
    let burst = context.caller.access.burst_limit(QuotaKey::ConsumerByteRate, &context.caller);
    Limits {
        min_bytes: request.min_bytes.max(0) as usize,
        // The cast saturates.
        max_bytes: (request.max_bytes.max(0) as usize)
            .min(context.state.options.fetch_max_bytes.min(MAX_BYTES))
            .min(burst.map_or(MAX_BYTES, |most| most as usize)),
        deadline: Instant::now() + wait,
    }
}

/// Reads until the limits are met. Parked partitions that change during the wait become targets too.
async fn wait_for_records(
    context: &Context,
    opened: &mut FetchContext<'_>,
    client: ClientLocation<'_>,
    isolation: Isolation,
    mut limits: Limits,
) -> FetchedRecords {
    let mut permit = None;
    let mut granted = 0;
    let mut grant = |bytes| {
        granted = context.state.memory.responses.take_for_records(bytes, &mut permit);
        granted
    };
    // A request quota must include the time for reading, and the throttle time precedes the records.
    let may_defer = context.caller.access.burst_limit(QuotaKey::RequestPercentage, &context.caller).is_none();
    let mut deferred = DeferredReads::new();
    let mut resolved = ResolvedTargets::default();
    let mut wait = ReadWait::new(opened.changed.clone());
    // A request without partitions ends a session.
    let mut may_wait = !opened.targets.is_empty() || opened.changed.is_some();
    let slices = loop {
        resolve_all(context, client, &opened.targets[resolved.len()..], isolation, &mut resolved).await;
        if !may_wait || !resolved.immediate.is_empty() {
            limits.min_bytes = 0;
        } else if std::mem::take(&mut opened.is_refresh) {
            park_unchanged(context, opened, &mut resolved.positions);
        }
        let deferred = may_defer.then_some(&mut deferred);
        let read =
            read::read_or_defer(&context.state, &resolved.positions, limits, &mut grant, deferred, &mut wait);
        if let Some(slices) = read.await {
            break slices;
        }
        if !context.server.sessions().add_changed(opened) {
            may_wait = false;
            // A download is still waited for, and the marks are no longer taken.
            wait = ReadWait::default();
        }
    };
    FetchedRecords { resolved, slices, deferred, permit, granted }
}

/// Removes the batches without records, and puts a placeholder where a deferred read will be sent.
async fn prepare_batches(context: &Context, records: &mut FetchedRecords) {
    let FetchedRecords { resolved, slices, deferred, granted, .. } = records;
    let deferred_bytes: usize = deferred.values().map(DeferredRead::bytes).sum();
    empty_batches::omit(
        &context.state,
        context.version,
        &resolved.positions,
        slices,
        *granted,
        deferred_bytes,
    )
    .await;
    for (index, planned) in std::mem::take(deferred) {
        if let Ok(slice) = &mut slices[index] {
            slice.bytes = context.defer(planned);
        }
    }
}

/// Counts the response's bytes against the memory budget and the quota, and in the metrics.
fn charge(context: &Context, client: ClientLocation<'_>, records: &mut FetchedRecords) {
    let bytes = records.slices.iter().flatten().map(|slice| slice.bytes.len()).sum();
    context.hold_memory(records.permit.take(), bytes);
    context.record_usage(QuotaKey::ConsumerByteRate, bytes as f64);
    context.state.metrics.racks.sent_to_consumer(&context.state.image.load(), client.rack, bytes as u64);
}

/// Merges the records with the immediate responses, and parks the partitions that have been read to their end.
fn respond(context: &Context, opened: &FetchContext<'_>, records: FetchedRecords) -> Vec<TargetResponse> {
    let ResolvedTargets { positions, mut immediate } = records.resolved;
    let mut slices = positions.iter().zip(records.slices);
    let responses = opened.targets.iter().enumerate().map(|(place, target)| {
        let mut trigger = None;
        let mut data = immediate.remove(&place).unwrap_or_else(|| {
            match slices.next().expect("each position has a result") {
                (position, Ok(slice)) => {
                    // Before the offsets of the response are read, so that no later change is missed.
                    trigger =
                        opened.changed.as_ref().and_then(|changed| park(position, changed, target.slot));
                    responses::records(position, slice)
                }
                (position, Err(refusal)) => fall_back(context, position, &refusal),
            }
        });
        data.partition_index = target.key.index;
        TargetResponse { data, trigger }
    });
    responses.collect()
}

/// Drops the targets that a refresh has found unchanged, with their positions. Otherwise each append during the wait
/// would cost as much as the session has partitions.
fn park_unchanged(context: &Context, opened: &mut FetchContext<'_>, positions: &mut Vec<Position>) {
    let Some(changed) = &opened.changed else { return };
    let responses = opened.targets.iter().zip(&*positions).map(|(target, position)| {
        let trigger = park(position, changed, target.slot);
        TargetResponse { trigger, data: responses::records(position, Slice::default()) }
    });
    let responses: Vec<_> = responses.collect();
    let mut sessions = context.server.sessions();
    let Some(partitions) = sessions.partitions_of(opened) else { return };
    let targets = std::mem::take(&mut opened.targets).into_iter().zip(std::mem::take(positions));
    for ((target, position), response) in targets.zip(responses) {
        if partitions.park_if_unchanged(target.slot, response) {
            read::count_as_fetched(&position, &[]);
        } else {
            opened.targets.push(target);
            positions.push(position);
        }
    }
}

/// Watches a partition for its session, if the consumer has read all of it.
fn park(position: &Position, changed: &Arc<WakeSet<u64>>, slot: u64) -> Option<SlotTrigger> {
    if position.has_records() {
        return None;
    }
    let trigger = position.handle.shared().mark_when_changed(changed.clone(), slot);
    position.is_caught_up().then_some(trigger)
}

/// Looks up further targets. Consecutive partitions of a topic share its lookup and authorization.
async fn resolve_all(
    context: &Context,
    client: ClientLocation<'_>,
    targets: &[FetchTarget],
    isolation: Isolation,
    resolved: &mut ResolvedTargets,
) {
    let state = &context.state;
    let image = state.image();
    resolved.positions.reserve(targets.len());
    for of_topic in targets.chunk_by(is_same_topic) {
        let key = &of_topic[0].key.topic;
        let id = TopicId::from_slice(&key.id).filter(|_| context.version >= BY_ID);
        let topic =
            target::topic(state, &image, &context.caller, Operation::Read, TopicRef { id, name: &key.name });
        for FetchTarget { key, params, skipped_fetches, .. } in of_topic {
            let found = partition(key.index).and_then(|index| {
                let handle = target::partition_of(state, &image, Operation::Read, topic.clone()?, index)?;
                handle.shared().traffic().skipped(*skipped_fetches);
                position(handle, params, isolation)
            });
            let response = match found {
                Ok(mut position) => {
                    match resolve(context, client, &mut position, epoch(params.last_epoch)).await {
                        Ok(None) => {
                            resolved.positions.push(position);
                            continue;
                        }
                        Ok(Some(response)) => response,
                        Err(refusal) => responses::refused(&refusal),
                    }
                }
                Err(refusal) => responses::refused(&refusal),
            };
            resolved.immediate.insert(resolved.len(), response);
        }
    }
}

/// Returns the response if it is known without reading: a redirect or a divergence.
async fn resolve(
    context: &Context,
    client: ClientLocation<'_>,
    position: &mut Position,
    last_epoch: Option<LeaderEpoch>,
) -> Result<Option<PartitionData>, Refusal> {
    let state = &context.state;
    let partition = position.handle.partition();
    let route = read_routing::route(state, client, position)?;
    if let Route::ToLeader(leader) = route {
        return Ok(Some(responses::to_leader(leader)));
    }
    if position.role != ReadRole::Leader {
        if let Some(last_epoch) = last_epoch
            && !read_routing::has_last_fetched(state, position, last_epoch).await
        {
            let refusal = target::explain(state, partition, ErrorCode::NotLeaderOrFollower);
            return Ok(Some(fall_back(context, position, &refusal)));
        }
        return Ok(None);
    }
    if let Some(end) = diverging(context, position, last_epoch).await? {
        return Ok(Some(responses::diverging(position, end)));
    }
    let Route::ToFollower(follower) = route else { return Ok(None) };
    let reader = ReaderKey { connection: context.caller.connection, partition };
    let is_redirected = context.server.redirects().try_redirect(reader, position.offset, Instant::now());
    Ok(is_redirected.then(|| responses::to_follower(position, follower)))
}

/// Replaces a follower's error by a redirect to the leader, where possible.
fn fall_back(context: &Context, position: &Position, refusal: &Refusal) -> PartitionData {
    read_routing::fallback(&context.state, position)
        .map_or_else(|| responses::refused(refusal), responses::to_leader)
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
    if position.offset > shared.log_end() {
        read::confirm_leadership(&context.state, position).await?;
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
fn by_topic(targets: &[FetchTarget], responses: Vec<TargetResponse>) -> Vec<FetchableTopicResponse> {
    // A throttled client gets no responses.
    let topics = targets[..responses.len()].chunk_by(is_same_topic);
    let mut responses = responses.into_iter().map(|response| response.data);
    let topics = topics.map(|of_topic| FetchableTopicResponse {
        topic: of_topic[0].key.topic.name.clone(),
        topic_id: of_topic[0].key.topic.id,
        partitions: responses.by_ref().take(of_topic.len()).collect(),
    });
    topics.collect()
}

fn is_same_topic(one: &FetchTarget, other: &FetchTarget) -> bool {
    one.key.topic == other.key.topic
}

fn position(
    handle: PartitionHandle,
    params: &PartitionFetchParams,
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
