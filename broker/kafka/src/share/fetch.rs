//! ShareFetch and ShareAcknowledge: a member of a share group gets records, and says what has become of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::configs;
use vltava_broker_core::requests::{Operation, Resource, authorise};
use vltava_broker_groups::groups::consumer_records::partitions;
use vltava_broker_groups::groups::share_requests;
use vltava_broker_queues::queues::delivery::Delivery;
use vltava_broker_queues::queues::session::{FetchLimits, PendingAcknowledgements, ShareSession};
use vltava_coordinator::GroupId;
use vltava_coordinator::share_partition::{AcknowledgeType, Acknowledgement, AcquiredRecords, Demand};
use vltava_kafka::messages::share_acknowledge_request::ShareAcknowledgeRequest;
use vltava_kafka::messages::share_acknowledge_response::{self as acknowledged, ShareAcknowledgeResponse};
use vltava_kafka::messages::share_fetch_request::ShareFetchRequest;
use vltava_kafka::messages::share_fetch_response::{self as fetched, ShareFetchResponse};
use vltava_model::access::QuotaKey;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{
    ErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, Refusal, TopicId, TopicPartition,
};

use super::invalid;
use super::sessions::{FINAL_EPOCH, OPEN_EPOCH, SessionKey};
use crate::context::Context;
use crate::fetch::{MAX_BYTES, MAX_WAIT};
use crate::{errors, fields, metadata};

/// The `ShareAcquireMode` in which `MaxRecords` is rounded up to whole batches.
const BATCH_OPTIMIZED: i8 = 0;

/// A partition of a request, with its acknowledgements as they were sent: first offset, last offset, types.
type Requested = (TopicPartition, Vec<(i64, i64, Vec<i8>)>);

/// The two requests have types of their own with the same fields.
macro_rules! requested {
    ($topics:expr) => {{
        let mut all: Vec<Requested> = Vec::new();
        for topic in $topics {
            for partition in topic.partitions {
                let batches = partition.acknowledgement_batches.into_iter();
                let batches = batches.map(|it| (it.first_offset, it.last_offset, it.acknowledge_types));
                all.push((partition_of(topic.topic_id, partition.partition_index), batches.collect()));
            }
        }
        all
    }};
}

/// What a response says of a partition.
#[derive(Default)]
struct Outcome {
    delivery: Delivery,
    fetch_error: Option<Refusal>,
    acknowledge_error: Option<Refusal>,
}

type Outcomes = BTreeMap<TopicPartition, Outcome>;

pub async fn fetch(context: &Context, request: ShareFetchRequest) -> ShareFetchResponse {
    let acquisition_lock_timeout_ms = lock_duration_ms(context, request.group_id.as_deref());
    let outcomes = match handle_fetch(context, request).await {
        Ok(outcomes) => outcomes,
        Err(refusal) => {
            let (error_code, error_message) = code_and_message(Some(refusal));
            return ShareFetchResponse { error_code, error_message, ..ShareFetchResponse::default() };
        }
    };
    let node_endpoints = metadata::endpoints(context, &new_leaders(&outcomes))
        .map(|it| fetched::NodeEndpoint { node_id: it.id, host: it.host, port: it.port, rack: it.rack })
        .collect();
    let topic = |(topic_id, partitions)| fetched::ShareFetchableTopicResponse { topic_id, partitions };
    let responses = by_topic(outcomes, fetched_partition).into_iter().map(topic).collect();
    ShareFetchResponse {
        acquisition_lock_timeout_ms,
        responses,
        node_endpoints,
        ..ShareFetchResponse::default()
    }
}

async fn handle_fetch(context: &Context, request: ShareFetchRequest) -> Result<Outcomes, Refusal> {
    let key = session_key(context, request.group_id, request.member_id)?;
    let amounts = [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms];
    if request.is_renew_ack && amounts != [0; 4] {
        return Err(invalid("with IsRenewAck, MaxBytes, MinBytes, MaxRecords and MaxWaitMs must be 0"));
    }
    let [bytes, min_bytes, records, wait_ms] = amounts.map(|amount| amount.max(0) as usize);
    let deadline = Instant::now() + Duration::from_millis(wait_ms as u64).min(MAX_WAIT);
    let requested = requested!(request.topics);
    let epoch = request.share_session_epoch;
    let session = match epoch {
        OPEN_EPOCH => open_session(context, key, &requested, deadline).await?,
        _ => context.server.share_sessions().advance(&key, epoch)?,
    };
    let added: Vec<_> = requested.iter().map(|(partition, _)| *partition).collect();
    let (mut outcomes, pending) = apply(context, &session, requested, request.is_renew_ack);
    if epoch == FINAL_EPOCH {
        session.end();
    } else {
        let forgotten = request.forgotten_topics_data.into_iter();
        let forgotten: Vec<_> =
            forgotten.flat_map(|topic| partitions(topic.topic_id, topic.partitions)).collect();
        session.update(&added, &forgotten)?;
        // A client over its quota gets no records, even on a connection that has not been throttled.
        if bytes > 0 && records > 0 && !context.record_usage(QuotaKey::ConsumerByteRate, 0.0) {
            let batch_size =
                (request.share_acquire_mode == BATCH_OPTIMIZED).then_some(request.batch_size.max(1) as usize);
            let demand = Demand { records, has_own_limit: false, batch_size };
            let limits = FetchLimits { demand, bytes, deadline, min_bytes };
            acquire(context, &session, limits, &mut outcomes).await;
        }
    }
    // They are stored while records are read.
    confirm(context, pending, &mut outcomes).await;
    Ok(outcomes)
}

async fn open_session(
    context: &Context,
    key: SessionKey,
    requested: &[Requested],
    deadline: Instant,
) -> Result<Arc<ShareSession>, Refusal> {
    if requested.iter().any(|(_, batches)| !batches.is_empty()) {
        return Err(invalid("a request that opens a share session must not contain acknowledgements"));
    }
    let session = Arc::new(ShareSession::new(context.server.services.queues.clone(), key.0.clone()));
    let max = context.state.options.groups.share_sessions_max;
    let open =
        || context.server.share_sessions().open(key.clone(), context.caller.connection, session.clone(), max);
    if open().is_err() {
        // A client would try again at once, so the request waits and then tries again itself.
        tokio::time::sleep_until(deadline).await;
        open()?;
    }
    Ok(session)
}

async fn acquire(context: &Context, session: &ShareSession, limits: FetchLimits, outcomes: &mut Outcomes) {
    let burst = context.caller.access.burst_limit(QuotaKey::ConsumerByteRate, &context.caller);
    // The cast saturates.
    let bytes = limits.bytes.min(MAX_BYTES).min(burst.map_or(MAX_BYTES, |most| most as usize));
    let mut permit = None;
    let grant = |bytes| Some(context.state.memory.responses.take_for_records(bytes, &mut permit));
    let results = session.fetch(&context.caller, FetchLimits { bytes, ..limits }, grant).await;
    let mut bytes = 0;
    for (partition, result) in results {
        let outcome = outcomes.entry(partition).or_default();
        match result {
            Ok(delivery) => outcome.delivery = delivery,
            Err(refusal) => outcome.fetch_error = Some(refusal),
        }
        bytes += outcome.delivery.batches.len();
    }
    context.hold_memory(permit, bytes);
    context.record_usage(QuotaKey::ConsumerByteRate, bytes as f64);
}

pub async fn acknowledge(context: &Context, request: ShareAcknowledgeRequest) -> ShareAcknowledgeResponse {
    let acquisition_lock_timeout_ms = lock_duration_ms(context, request.group_id.as_deref());
    let key = session_key(context, request.group_id, request.member_id);
    let session = match key
        .and_then(|key| context.server.share_sessions().advance(&key, request.share_session_epoch))
    {
        Ok(session) => session,
        Err(refusal) => {
            let (error_code, error_message) = code_and_message(Some(refusal));
            return ShareAcknowledgeResponse {
                error_code,
                error_message,
                ..ShareAcknowledgeResponse::default()
            };
        }
    };
    let (mut outcomes, pending) = apply(context, &session, requested!(request.topics), request.is_renew_ack);
    if request.share_session_epoch == FINAL_EPOCH {
        session.end();
    }
    confirm(context, pending, &mut outcomes).await;
    let node_endpoints = metadata::endpoints(context, &new_leaders(&outcomes))
        .map(|it| acknowledged::NodeEndpoint { node_id: it.id, host: it.host, port: it.port, rack: it.rack })
        .collect();
    let topic = |(topic_id, partitions)| acknowledged::ShareAcknowledgeTopicResponse { topic_id, partitions };
    let responses = by_topic(outcomes, acknowledged_partition).into_iter().map(topic).collect();
    ShareAcknowledgeResponse { acquisition_lock_timeout_ms, responses, node_endpoints, ..Default::default() }
}

fn session_key(
    context: &Context,
    group: Option<String>,
    member: Option<String>,
) -> Result<SessionKey, Refusal> {
    context.state.require_metadata()?;
    let group = group.filter(|id| !id.is_empty()).ok_or_else(|| invalid("GroupId must not be empty"))?;
    authorise(&context.caller, Operation::Read, &Resource::Group(&group))?;
    Ok((GroupId::from(group), share_requests::member_id(&member.unwrap_or_default())?))
}

/// A negative index becomes one that no topic has, and is the same again in the response.
fn partition_of(topic: [u8; 16], index: i32) -> TopicPartition {
    TopicPartition::new(
        TopicId::from_slice(&topic).unwrap_or_default(),
        PartitionIndex::new(index.cast_unsigned()),
    )
}

/// Applies acknowledgements. Every partition of the request gets an outcome.
fn apply(
    context: &Context,
    session: &ShareSession,
    requested: Vec<Requested>,
    may_renew: bool,
) -> (Outcomes, Vec<(TopicPartition, PendingAcknowledgements)>) {
    let (mut outcomes, mut pending) = (Outcomes::new(), Vec::new());
    for (partition, batches) in requested {
        let outcome = outcomes.entry(partition).or_default();
        if batches.is_empty() {
            continue;
        }
        let parsed: Result<Vec<_>, _> = batches.into_iter().map(|it| parse_batch(it, may_renew)).collect();
        match parsed.and_then(|parsed| session.acknowledge(&context.caller, partition, &parsed)) {
            Ok(applied) => pending.push((partition, applied)),
            Err(refusal) => outcome.acknowledge_error = Some(refusal),
        }
    }
    (outcomes, pending)
}

fn parse_batch(
    (first, last, types): (i64, i64, Vec<i8>),
    may_renew: bool,
) -> Result<Acknowledgement, Refusal> {
    let offset = |number| Offset::from_wire(number).ok_or_else(|| invalid("an offset must not be negative"));
    let parse_type = |number| match number {
        0 => Ok(AcknowledgeType::Gap),
        1 => Ok(AcknowledgeType::Accept),
        2 => Ok(AcknowledgeType::Release),
        3 => Ok(AcknowledgeType::Reject),
        4 if may_renew => Ok(AcknowledgeType::Renew),
        _ => Err(invalid(format!("an acknowledge type must be 0 to 3, or 4 with IsRenewAck, not {number}"))),
    };
    let types = types.into_iter().map(parse_type).collect::<Result<_, _>>()?;
    Ok(Acknowledgement { first: offset(first)?, last: offset(last)?, types, reason: None })
}

/// Waits until the acknowledgements are stored.
async fn confirm(
    context: &Context,
    pending: Vec<(TopicPartition, PendingAcknowledgements)>,
    outcomes: &mut Outcomes,
) {
    if seeded(SeededBug::ConfirmsBeforeStoring) {
        return;
    }
    for (partition, applied) in pending {
        if let Err(refusal) = applied.wait(&context.state).await {
            outcomes.entry(partition).or_default().acknowledge_error = Some(refusal);
        }
    }
}

fn lock_duration_ms(context: &Context, group: Option<&str>) -> i32 {
    let config =
        configs::share_group(&context.state.image(), &context.state.options, group.unwrap_or_default());
    i32::try_from(config.lock_duration.as_millis()).unwrap_or(i32::MAX)
}

impl Outcome {
    fn new_leader(&self) -> Option<(NodeId, LeaderEpoch)> {
        self.fetch_error.iter().chain(&self.acknowledge_error).find_map(errors::new_leader)
    }

    /// The id and the epoch; -1 for both where no other leader is known.
    fn current_leader(&self) -> (i32, i32) {
        self.new_leader().map_or((-1, -1), |(id, epoch)| (fields::node_id(id), epoch.get() as i32))
    }
}

fn new_leaders(outcomes: &Outcomes) -> Vec<NodeId> {
    outcomes.values().filter_map(Outcome::new_leader).map(|(leader, _)| leader).collect()
}

fn by_topic<T>(outcomes: Outcomes, convert: fn(i32, Outcome) -> T) -> BTreeMap<[u8; 16], Vec<T>> {
    let mut topics: BTreeMap<_, Vec<T>> = BTreeMap::new();
    for (TopicPartition { topic, partition }, outcome) in outcomes {
        topics.entry(topic.to_bytes()).or_default().push(convert(partition.get().cast_signed(), outcome));
    }
    topics
}

fn code_and_message(error: Option<Refusal>) -> (i16, Option<String>) {
    errors::code_and_message(&error.map_or(Ok(()), Err))
}

fn fetched_partition(partition_index: i32, outcome: Outcome) -> fetched::PartitionData {
    let (leader_id, leader_epoch) = outcome.current_leader();
    // Clients know no error for a group that was deleted. They join again, which creates it.
    let fetch_error = outcome.fetch_error.map(|refusal| match refusal.code {
        ErrorCode::GroupIdNotFound => Refusal { code: ErrorCode::UnknownTopicOrPartition, ..refusal },
        _ => refusal,
    });
    let (error_code, error_message) = code_and_message(fetch_error);
    let (acknowledge_error_code, acknowledge_error_message) = code_and_message(outcome.acknowledge_error);
    let Delivery { batches, acquired, .. } = outcome.delivery;
    let run = |run: AcquiredRecords| fetched::AcquiredRecords {
        first_offset: fields::offset(run.first),
        last_offset: fields::offset(run.last),
        delivery_count: i16::try_from(run.deliveries).unwrap_or(i16::MAX),
    };
    fetched::PartitionData {
        partition_index,
        error_code,
        error_message,
        acknowledge_error_code,
        acknowledge_error_message,
        current_leader: fetched::LeaderIdAndEpoch { leader_id, leader_epoch },
        records: Some(batches),
        acquired_records: acquired.into_iter().map(run).collect(),
    }
}

fn acknowledged_partition(partition_index: i32, outcome: Outcome) -> acknowledged::PartitionData {
    let (leader_id, leader_epoch) = outcome.current_leader();
    let (error_code, error_message) = code_and_message(outcome.acknowledge_error);
    let current_leader = acknowledged::LeaderIdAndEpoch { leader_id, leader_epoch };
    acknowledged::PartitionData { partition_index, error_code, error_message, current_leader }
}
