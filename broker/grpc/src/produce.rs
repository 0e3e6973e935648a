//! Produce: converts the message to an append, and the result back.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::{Status, Streaming};
use vltava_broker_core::batch_admission::{BatchSequence, ClientKind};
use vltava_broker_core::produce_window::Admitted;
use vltava_broker_core::request_memory::RequestCharge;
use vltava_broker_core::requests::append::{self, Append};
use vltava_broker_core::requests::membership::{self, Membership};
use vltava_broker_core::requests::{Caller, Operation, target};
use vltava_broker_core::shard::command::Acks;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::transactions::{TransactionCoordinators, admission};
use vltava_coordinator::transactions::Producer;
use vltava_model::access::QuotaKey;
use vltava_model::batch::BatchHeader;
use vltava_model::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, Refusal};
use vltava_proto::v1::produce_request::Payload;
use vltava_proto::v1::{self, ProduceRequest, ProduceResponse};

use super::message_memory::MessageMemory;
use super::transactions::errors;
use super::{await_metadata, login, plain, quotas, topic_ref};

/// The most requests in flight on one stream.
pub const IN_FLIGHT_MAX: usize = 4096;

/// The most record bytes in flight on one stream, in KiB; a larger request is accepted alone.
const STREAM_KIB_MAX: u32 = 32 * 1024;

/// An append in flight.
struct PendingAppend {
    correlation_id: u64,
    /// Errors after which the producer must abort its transaction; empty without one.
    aborts: &'static [ErrorCode],
    append: append::PendingAppend,
}

pub struct AppendOutcome {
    pub response: ProduceResponse,
    /// Whether the batch was taken for a retry, and so not appended.
    pub is_duplicate: bool,
}

impl PendingAppend {
    fn new(
        state: &BrokerState,
        request: &ProduceRequest,
        append: append::PendingAppend,
        sequence: Option<BatchSequence>,
    ) -> Self {
        if let Ok(topic) = topic_ref(&request.topic_id, &request.topic) {
            append.record_refusal(state, topic, PartitionIndex::new(request.partition), sequence);
        }
        Self { correlation_id: request.correlation_id, aborts: aborts(request), append }
    }

    async fn outcome(self, state: &BrokerState) -> AppendOutcome {
        let correlation_id = self.correlation_id;
        let result = self.append.wait(state).await;
        let is_duplicate = result.as_ref().is_ok_and(|appended| appended.is_duplicate);
        let response = match result {
            Ok(appended) => ProduceResponse {
                correlation_id,
                base_offset: appended.base_offset.map(Offset::get),
                log_start_offset: appended.log_start.get(),
                append_time_ms: appended.append_time_ms,
                error: None,
            },
            Err(refusal) => ProduceResponse {
                correlation_id,
                error: Some(errors::detail(refusal, self.aborts)),
                ..ProduceResponse::default()
            },
        };
        AppendOutcome { response, is_duplicate }
    }
}

/// See [`PendingAppend::aborts`].
fn aborts(request: &ProduceRequest) -> &'static [ErrorCode] {
    if request.transactional_id.is_empty() { &[] } else { errors::ABORT_TRANSACTION }
}

/// Returns `None` without a valid producer. The append reports an invalid one.
fn batch_sequence(request: &ProduceRequest) -> Option<BatchSequence> {
    match request.payload.as_ref()? {
        Payload::Batch(batch) => BatchSequence::peek(batch),
        Payload::Records(records) => {
            let stamp = plain::producer(records).ok()??;
            Some(BatchSequence { stamp, records: records.len().try_into().ok()? })
        }
    }
}

/// Handles a unary Append.
pub async fn append_once(
    transactions: &TransactionCoordinators,
    caller: &Caller,
    memory: &MessageMemory,
    mut request: ProduceRequest,
) -> AppendOutcome {
    let state = &transactions.state;
    memory.apply_quota(caller, length(request.payload.as_ref())).await;
    await_metadata(state, caller, &request.topic_id, &request.topic, Some(request.partition)).await;
    let sequence = batch_sequence(&request);
    let payload = request.payload.take();
    let _shared_permit = memory.take_or_acquire(state, length(payload.as_ref())).await;
    let _admitted = state.admit_records(caller.connection_number(), length(payload.as_ref())).await;
    let now = Instant::now();
    let append = match prepare_append(transactions, caller, &request, payload.as_ref()).await {
        Ok(append) => {
            let encoded = |now_ms| encoded(payload, now_ms, append.transaction.is_some());
            append::begin(state, caller, &append, encoded, now).await
        }
        Err(refusal) => append::refused(refusal),
    };
    PendingAppend::new(state, &request, append, sequence).outcome(state).await
}

/// A stream's request in flight, with its memory permits. Responses must be awaited in request order.
pub struct InFlightRequest {
    pending: PendingAppend,
    _stream_permit: OwnedSemaphorePermit,
    /// From the budget that all streams share.
    _shared_permit: RequestCharge,
    _admitted: Admitted,
}

impl InFlightRequest {
    pub async fn response(self, state: &BrokerState) -> ProduceResponse {
        self.pending.outcome(state).await.response
    }
}

/// Starts the requests of a stream in order, within the limits on those in flight. A client over its quota is
/// not read from for a while. An error that ends the stream is queued last.
pub async fn stream(
    transactions: Arc<TransactionCoordinators>,
    caller: Caller,
    memory: MessageMemory,
    mut inbound: Streaming<ProduceRequest>,
    queue: mpsc::Sender<Result<InFlightRequest, Status>>,
) {
    let state = &transactions.state;
    let connection = caller.connection_number();
    // An abandoned stream can deliver the same batches as its successor.
    let caller = Caller { connection: Caller::next_connection(), ..caller };
    let bytes = Arc::new(Semaphore::new(STREAM_KIB_MAX as usize));
    let mut logged_out = std::pin::pin!(login::end(&caller));
    loop {
        // Reserve a slot first: a request that was read must be submitted, and one that was submitted must
        // get its response.
        let Ok(slot) = queue.reserve().await else { return };
        let message = tokio::select! {
            message = inbound.message() => message,
            // A request that waits for memory does not notice by itself that its client is gone.
            () = queue.closed() => return,
            status = &mut logged_out => {
                slot.send(Err(status));
                return;
            }
        };
        let mut request = match message {
            Ok(Some(request)) => request,
            Ok(None) => return,
            Err(status) => {
                tracing::debug!(%status, "produce stream ended");
                slot.send(Err(status));
                return;
            }
        };
        let sequence = batch_sequence(&request);
        let payload = request.payload.take();
        let length = length(payload.as_ref());
        memory.release_buffer(&mut inbound, length);
        let kib = u32::try_from(length / 1024 + 1).unwrap_or(u32::MAX).min(STREAM_KIB_MAX);
        let permit = bytes.clone().acquire_many_owned(kib).await.expect("the semaphore is never closed");
        let shared_permit = memory.take_or_acquire(state, length).await;
        await_metadata(state, &caller, &request.topic_id, &request.topic, Some(request.partition)).await;
        let admitted = state.admit_records(connection, length).await;
        let now = Instant::now();
        let append = match prepare_append(&transactions, &caller, &request, payload.as_ref()).await {
            Ok(append) => {
                let encoded = |now_ms| encoded(payload, now_ms, append.transaction.is_some());
                append::begin_at_once(state, &caller, &append, encoded, now).await
            }
            Err(refusal) => append::refused(refusal),
        };
        let pending = PendingAppend::new(state, &request, append, sequence);
        slot.send(Ok(InFlightRequest {
            pending,
            _stream_permit: permit,
            _shared_permit: shared_permit,
            _admitted: admitted,
        }));
        let wait = quotas::record_bytes(&caller, QuotaKey::ProducerByteRate, length);
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }
}

/// The size of a request's records, in bytes.
fn length(payload: Option<&Payload>) -> usize {
    match payload {
        Some(Payload::Batch(batch)) => batch.len(),
        Some(Payload::Records(records)) => records.bytes(),
        None => 0,
    }
}

/// Converts a request. A transaction's first records for a partition wait until its coordinator has added the
/// partition.
async fn prepare_append<'a>(
    transactions: &TransactionCoordinators,
    caller: &Caller,
    request: &'a ProduceRequest,
    payload: Option<&Payload>,
) -> Result<Append<'a>, Refusal> {
    let acks = match v1::Acks::try_from(request.acks) {
        Ok(v1::Acks::All) => Acks::All,
        Ok(v1::Acks::Leader) => Acks::Leader,
        Ok(v1::Acks::None) => Acks::None,
        Err(_) => {
            let message = format!("invalid acks {}: it must be 0, 1 or 2", request.acks);
            return Err(Refusal::new(ErrorCode::InvalidRequiredAcks, message));
        }
    };
    let append = Append {
        topic: topic_ref(&request.topic_id, &request.topic)?,
        partition: PartitionIndex::new(request.partition),
        acks,
        timeout: Duration::from_millis(request.timeout_ms.into()),
        expected_epoch: request.leader_epoch.map(LeaderEpoch::new),
        transaction: None,
        client: ClientKind::TransactionsV2,
    };
    if request.transactional_id.is_empty() {
        return Ok(append);
    }
    let membership =
        join_transaction(transactions, caller, &request.transactional_id, &append, payload).await?;
    Ok(Append { transaction: Some(membership), ..append })
}

/// Adds the partition to the transaction that its records belong to.
async fn join_transaction(
    transactions: &TransactionCoordinators,
    caller: &Caller,
    transactional_id: &str,
    append: &Append<'_>,
    payload: Option<&Payload>,
) -> Result<Membership, Refusal> {
    if append.acks != Acks::All {
        // The leader could lose them, and the transaction would be committed without them.
        let message = "transactional records require ACKS_ALL";
        return Err(Refusal::new(ErrorCode::InvalidRequiredAcks, message));
    }
    let stamp = match payload {
        Some(Payload::Batch(batch)) => {
            let header = BatchHeader::peek(batch).map_err(plain::RecordsError::from)?;
            let header = header.filter(|header| header.is_transactional);
            header.and_then(|header| header.producer()).ok_or_else(|| {
                let message = "the batch is not marked as part of a producer's transaction";
                Refusal::new(ErrorCode::InvalidRecord, message)
            })?
        }
        Some(Payload::Records(records)) => {
            plain::producer(records)?.ok_or(plain::RecordsError::NoProducer)?
        }
        None => return Err(no_records()),
    };
    let state = &transactions.state;
    let partition = target::partition(state, caller, Operation::Write, append.topic, append.partition)?;
    // The append is pinned to the leader epoch in which the coordinator is asked, so check the client's epoch
    // first.
    membership::log_end(state, &partition, append.expected_epoch)?;
    let producer = Producer { id: stamp.id, epoch: stamp.epoch };
    let memberships =
        admission::admit(transactions, caller, &transactional_id.into(), producer, &[partition], true)
            .await?;
    Ok(memberships.into_iter().next().unwrap_or(Membership::Unverified))
}

fn encoded(payload: Option<Payload>, now_ms: i64, is_transactional: bool) -> Result<Bytes, Refusal> {
    match payload {
        Some(Payload::Batch(bytes)) => Ok(bytes),
        Some(Payload::Records(records)) => Ok(plain::encode(&records, now_ms, is_transactional)?),
        None => Err(no_records()),
    }
}

fn no_records() -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, "the request carries no records")
}
