//! Produce: hands each batch to its shard, and collects the results.

use std::time::{Duration, Instant};

use bytes::Bytes;
use vltava_broker_core::batch_admission::{BatchSequence, ClientKind};
use vltava_broker_core::requests::append::{self, Append, AppendFailure, AppendResult};
use vltava_broker_core::requests::membership::Membership;
use vltava_broker_core::requests::{Operation, TopicRef, target};
use vltava_broker_core::shard::command::Acks;
use vltava_broker_groups::transactions::admission;
use vltava_coordinator::TransactionalId;
use vltava_coordinator::transactions::Producer;
use vltava_kafka::messages::produce_request::ProduceRequest;
use vltava_kafka::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, PartitionProduceResponse, ProduceResponse,
    TopicProduceResponse,
};
use vltava_model::access::QuotaKey;
use vltava_model::batch::BatchHeader;
use vltava_model::{ErrorClass, ErrorCode, PartitionIndex, Refusal, TopicId};

use super::context::{Context, PendingReply, Reply};
use super::errors;
use super::fields::{self, offset};
use super::handled_errors::in_doubt_code;
use super::metadata;

/// The version of Kafka 2.4, which also lets a client name its software (KIP-511).
const KAFKA_2_4: i16 = 8;
/// The first version that names topics by id.
const BY_ID: i16 = 13;
/// The first version that has an error for transactions that can only be aborted.
const KNOWS_ABORTABLE: i16 = 11;
/// The first version that makes partitions part of the producer's transaction.
const ADDS_PARTITIONS: i16 = 12;

/// The pending appends of one topic.
struct TopicAppends {
    name: String,
    id: [u8; 16],
    partitions: Vec<(i32, append::PendingAppend)>,
}

/// Submits every batch to its shard; the returned future responds when all are done. Transactional batches
/// may first wait for their coordinator, which delays the requests behind them.
pub async fn begin(context: Context, request: ProduceRequest) -> PendingReply {
    let memberships = match &request.transactional_id {
        Some(id) => Some(memberships(&context, &id.as_str().into(), &request).await),
        None => None,
    };
    submit_all(context, request, memberships).await
}

/// Each partition's membership in the producer's transaction, in the order of the request.
async fn memberships(
    context: &Context,
    id: &TransactionalId,
    request: &ProduceRequest,
) -> Result<Vec<Membership>, Refusal> {
    let mut memberships = Vec::new();
    let mut to_verify = Vec::new();
    let mut producer = None;
    for topic in &request.topic_data {
        let topic_ref = to_topic_ref(context, &topic.topic_id, &topic.name);
        for data in &topic.partition_data {
            memberships.push(Membership::Unverified);
            let header = data.records.as_deref().and_then(|records| BatchHeader::peek(records).ok()?);
            let stamp = header.filter(|header| header.is_transactional).and_then(|header| header.producer());
            // Invalid batches are skipped here: the append reports their errors.
            let (Some(stamp), Ok(index)) = (stamp, u32::try_from(data.index)) else { continue };
            let index = PartitionIndex::new(index);
            let write = Operation::Write;
            let found = target::partition(&context.state, &context.caller, write, topic_ref, index);
            let Ok(handle) = found else {
                // The replica may be available by the time of the append.
                *memberships.last_mut().expect("one was just added") = Membership::NotLeader;
                continue;
            };
            let stamp = Producer { id: stamp.id, epoch: stamp.epoch };
            if *producer.get_or_insert(stamp) != stamp {
                let message = "the transactional batches of a request must be of one producer";
                return Err(Refusal::new(ErrorCode::InvalidProducerIdMapping, message));
            }
            to_verify.push((memberships.len() - 1, handle));
        }
    }
    let Some(producer) = producer else { return Ok(memberships) };
    let (indexes, handles): (Vec<_>, Vec<_>) = to_verify.into_iter().unzip();
    let may_add = context.version >= ADDS_PARTITIONS;
    let transactions = context.transactions();
    let caller = &context.caller;
    let admitted = admission::admit(transactions, caller, id, producer, &handles, may_add).await;
    for (index, membership) in
        indexes.into_iter().zip(admitted.map_err(|refusal| as_partition_error(context.version, refusal))?)
    {
        memberships[index] = membership;
    }
    Ok(memberships)
}

/// Converts a coordinator's refusal into a partition's error. A transient one is retriable, and nothing was
/// written.
fn as_partition_error(version: i16, refusal: Refusal) -> Refusal {
    let code = match refusal.code {
        code if code.class() != ErrorClass::GiveUp => ErrorCode::NotEnoughReplicas,
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::InvalidTxnState if version >= KNOWS_ABORTABLE => ErrorCode::TransactionAbortable,
        code => code,
    };
    Refusal { code, ..refusal }
}

fn to_topic_ref<'a>(context: &Context, id: &[u8; 16], name: &'a str) -> TopicRef<'a> {
    TopicRef { id: TopicId::from_slice(id).filter(|_| context.version >= BY_ID), name }
}

async fn submit_all(
    context: Context,
    request: ProduceRequest,
    memberships: Option<Result<Vec<Membership>, Refusal>>,
) -> PendingReply {
    let acks = match request.acks {
        0 => Ok(Acks::None),
        1 => Ok(Acks::Leader),
        -1 => Ok(Acks::All),
        other => Err(Refusal::new(
            ErrorCode::InvalidRequiredAcks,
            format!("invalid acks {other}: it must be 0, 1 or -1"),
        )),
    };
    let is_acks_zero = request.acks == 0;
    let timeout = Duration::from_millis(request.timeout_ms.max(0) as u64);
    let now = Instant::now();
    let (memberships, refused) = match memberships.transpose() {
        Ok(memberships) => (memberships, None),
        Err(refusal) => (None, Some(refusal)),
    };
    let acks = refused.map_or(acks, Err);
    let mut memberships = memberships.into_iter().flatten();
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for topic in request.topic_data {
        let requested = to_topic_ref(&context, &topic.topic_id, &topic.name);
        let mut partitions = Vec::with_capacity(topic.partition_data.len());
        for data in topic.partition_data {
            let transaction = memberships.next();
            let sequence = data.records.as_deref().and_then(BatchSequence::peek);
            let pending = match &acks {
                Ok(acks) => {
                    let how = (*acks, timeout, transaction);
                    let what = (data.index, data.records);
                    submit(&context, requested, how, what, now).await
                }
                Err(refusal) => append::refused(refusal.clone()),
            };
            let index = PartitionIndex::new(data.index.max(0).cast_unsigned());
            let sequence = sequence.filter(|_| data.index >= 0);
            pending.record_refusal(&context.state, requested, index, sequence);
            partitions.push((data.index, pending));
        }
        topics.push(TopicAppends { partitions, id: topic.topic_id, name: topic.name });
    }
    Box::pin(await_results(context, topics, is_acks_zero, now.elapsed()))
}

async fn submit(
    context: &Context,
    topic: TopicRef<'_>,
    (acks, timeout, transaction): (Acks, Duration, Option<Membership>),
    (partition, records): (i32, Option<Bytes>),
    now: Instant,
) -> append::PendingAppend {
    let Ok(partition) = u32::try_from(partition) else {
        let message = format!("partition {partition} is negative");
        return append::refused(Refusal::new(ErrorCode::UnknownTopicOrPartition, message));
    };
    let append = Append {
        topic,
        partition: PartitionIndex::new(partition),
        acks,
        timeout: timeout.max(Duration::from_millis(1)),
        expected_epoch: None,
        transaction,
        client: client_kind(context),
    };
    let encoded =
        |_| records.ok_or_else(|| Refusal::new(ErrorCode::InvalidRecord, "the request carries no records"));
    append::begin(&context.state, &context.caller, &append, encoded, now).await
}

fn client_kind(context: &Context) -> ClientKind {
    match context.version {
        ADDS_PARTITIONS.. => ClientKind::TransactionsV2,
        KAFKA_2_4.. => ClientKind::Pipelining,
        // librdkafka named its software for years before it left version 7.
        _ if context.caller.open_connection.as_ref().is_some_and(|it| it.software().is_some()) => {
            ClientKind::Pipelining
        }
        _ => ClientKind::Legacy,
    }
}

async fn await_results(
    context: Context,
    topics: Vec<TopicAppends>,
    is_acks_zero: bool,
    spent: Duration,
) -> Reply {
    let mut responses = Vec::with_capacity(topics.len());
    let mut refused = None;
    let mut leaders = Vec::new();
    for topic in topics {
        let mut partition_responses = Vec::with_capacity(topic.partitions.len());
        for (index, pending) in topic.partitions {
            let mut result = pending.outcome(&context.state).await;
            if let Err(AppendFailure { refusal, .. }) = &mut result {
                // Producers send no epoch: it has changed since the transaction's coordinator was asked.
                if matches!(refusal.code, ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownLeaderEpoch) {
                    refusal.code = ErrorCode::NotLeaderOrFollower;
                }
                leaders.extend(errors::new_leader(refusal).map(|(leader, _)| leader));
                refused.get_or_insert_with(|| refusal.clone());
            }
            partition_responses.push(partition_response(index, result));
        }
        responses.push(TopicProduceResponse { name: topic.name, topic_id: topic.id, partition_responses });
    }
    context.record_usage(QuotaKey::ProducerByteRate, context.length as f64);
    context.record_request_time(spent);
    match refused {
        // With acks=0, only a closed connection makes the client look up the leader again.
        Some(refusal) if is_acks_zero => Reply::Close(refusal),
        _ if is_acks_zero => {
            context.throttle.begin();
            Reply::Nothing
        }
        _ => {
            let node_endpoints = metadata::endpoints(&context, &leaders);
            let node_endpoints = node_endpoints.map(Into::into).collect();
            context.reply(&mut ProduceResponse { responses, throttle_time_ms: 0, node_endpoints })
        }
    }
}

fn partition_response(index: i32, result: Result<AppendResult, AppendFailure>) -> PartitionProduceResponse {
    let blank =
        PartitionProduceResponse { index, base_offset: -1, error_message: None, ..Default::default() };
    match result {
        Ok(appended) => PartitionProduceResponse {
            base_offset: appended.base_offset.map_or(-1, offset),
            log_append_time_ms: appended.append_time_ms.unwrap_or(-1),
            log_start_offset: offset(appended.log_start),
            ..blank
        },
        Err(AppendFailure { refusal, records, is_in_doubt }) => PartitionProduceResponse {
            error_code: if is_in_doubt {
                in_doubt_code(refusal.code).number()
            } else {
                errors::code(&refusal)
            },
            log_start_offset: refusal.log_start.map_or(-1, offset),
            current_leader: errors::new_leader(&refusal).map_or_else(
                LeaderIdAndEpoch::default,
                |(id, epoch)| LeaderIdAndEpoch {
                    leader_id: fields::node_id(id),
                    leader_epoch: epoch.get() as i32,
                },
            ),
            error_message: Some(refusal.message),
            record_errors: records
                .into_iter()
                .map(|record| BatchIndexAndErrorMessage {
                    batch_index: i32::try_from(record.index).unwrap_or(i32::MAX),
                    batch_index_error_message: Some(record.message),
                })
                .collect(),
            ..blank
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_throttled_duplicate_is_not_reported_as_unwritten() {
        let code_for = |is_in_doubt| {
            let refusal = Refusal::new(ErrorCode::ThrottlingQuotaExceeded, "");
            partition_response(0, Err(AppendFailure { refusal, records: Vec::new(), is_in_doubt })).error_code
        };
        assert_eq!(code_for(false), ErrorCode::NotEnoughReplicas.number());
        assert_eq!(code_for(true), ErrorCode::NotEnoughReplicasAfterAppend.number());
    }

    #[test]
    fn producers_retry_transient_errors_of_the_coordinator() {
        let code_for = |version, code| as_partition_error(version, Refusal::new(code, "")).code;
        for transient in
            [ErrorCode::ConcurrentTransactions, ErrorCode::NotCoordinator, ErrorCode::BrokerNotAvailable]
        {
            assert_eq!(code_for(11, transient), ErrorCode::NotEnoughReplicas);
        }
        assert_eq!(code_for(11, ErrorCode::ProducerFenced), ErrorCode::InvalidProducerEpoch);
        assert_eq!(code_for(10, ErrorCode::InvalidTxnState), ErrorCode::InvalidTxnState);
        assert_eq!(code_for(11, ErrorCode::InvalidTxnState), ErrorCode::TransactionAbortable);
    }
}
