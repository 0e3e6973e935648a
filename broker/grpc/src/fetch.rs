//! Fetch: converts the message to a read, and the result back.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use tokio::time::Instant;
use vltava_broker_core::request_memory::ResponsePermit;
use vltava_broker_core::requests::read::{self, Isolation, Limits, Position, ReadRole, Slice};
use vltava_broker_core::requests::read_routing::{self, ClientLocation, Route};
use vltava_broker_core::requests::{Caller, Operation, target};
use vltava_broker_core::state::BrokerState;
use vltava_model::access::QuotaKey;
use vltava_model::{ErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, Refusal};
use vltava_proto::v1::{FetchRequest, FetchResponse, IsolationLevel, RecordFormat};

use super::committed::only_committed;
use super::plain::{RecordChunk, RecordsError, Unpacker};
use super::{budgeted, quotas, topic_ref};

const DEFAULT_BYTES: usize = 1024 * 1024;
const MAX_BYTES: usize = 16 * 1024 * 1024;
/// The number of the field `FetchResponse.batches`.
const BATCHES_FIELD: u32 = 2;
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Where to read, and the record format of the response.
pub struct FetchParams {
    pub position: Position,
    pub format: RecordFormat,
    /// Empty if the client has none.
    rack: String,
    listener: Arc<str>,
    /// Whether the client follows redirects.
    pub is_routed: bool,
}

impl FetchParams {
    /// Returns a redirect if another broker should serve the next read.
    pub fn route(&mut self, state: &BrokerState) -> Result<Option<FetchResponse>, Refusal> {
        if !self.is_routed {
            return Ok(None);
        }
        let client = ClientLocation { rack: &self.rack, listener: &self.listener };
        Ok(match read_routing::route(state, client, &mut self.position)? {
            Route::Local => None,
            Route::ToFollower(node) | Route::ToLeader(node) => Some(self.redirect(node)),
        })
    }

    /// Replaces a follower's error by a redirect to the leader, where possible.
    pub fn fall_back(&self, state: &BrokerState, refusal: Refusal) -> Result<FetchResponse, Refusal> {
        read_routing::fallback(state, &self.position).map(|leader| self.redirect(leader)).ok_or(refusal)
    }

    fn redirect(&self, node: NodeId) -> FetchResponse {
        FetchResponse {
            preferred_read_replica: Some(node.get()),
            next_offset: self.position.offset.get(),
            ..FetchResponse::default()
        }
    }

    pub fn count_sent(&self, state: &BrokerState, response: &FetchResponse) {
        // `response.bytes` includes an allowance for the memory of each plain record.
        let plain_bytes: usize = response.records.iter().map(Message::encoded_len).sum();
        let bytes = (response.batches.len() + plain_bytes) as u64;
        state.metrics.racks.sent_to_consumer(&state.image.load(), &self.rack, bytes);
    }
}

/// Validates a request and resolves its partition.
pub fn parse_request(
    state: &BrokerState,
    caller: &Caller,
    request: &FetchRequest,
) -> Result<FetchParams, Refusal> {
    let topic = topic_ref(&request.topic_id, &request.topic)?;
    let partition = PartitionIndex::new(request.partition);
    let handle = target::partition(state, caller, Operation::Read, topic, partition)?;
    let format = record_format(request.format)?;
    let max_bytes = quotas::limit_to_burst(caller, max_bytes(request.max_bytes));
    let offset = Offset::new(request.offset);
    let epoch = request.leader_epoch.map(LeaderEpoch::new);
    let isolation = isolation(request.isolation_level)?;
    Ok(FetchParams {
        position: Position { handle, offset, max_bytes, epoch, isolation, role: ReadRole::Leader },
        format,
        rack: request.client_rack.clone(),
        listener: caller.listener.clone(),
        is_routed: !request.client_rack.is_empty() && !request.is_leader_only,
    })
}

pub fn record_format(format: i32) -> Result<RecordFormat, Refusal> {
    RecordFormat::try_from(format)
        .map_err(|_| Refusal::new(ErrorCode::InvalidRequest, "unknown record format"))
}

pub fn max_bytes(requested: u32) -> usize {
    match requested as usize {
        0 => DEFAULT_BYTES,
        bytes => bytes.min(MAX_BYTES),
    }
}

/// The memory to reserve for a read. Its first batch can be larger than `max_bytes`, and usually fits the default.
pub fn reserved_bytes(max_bytes: usize) -> usize {
    max_bytes.max(DEFAULT_BYTES)
}

pub fn isolation(level: i32) -> Result<Isolation, Refusal> {
    match IsolationLevel::try_from(level) {
        Ok(IsolationLevel::ReadUncommitted) => Ok(Isolation::ReadUncommitted),
        Ok(IsolationLevel::ReadCommitted) => Ok(Isolation::ReadCommitted),
        Err(_) => Err(Refusal::new(ErrorCode::InvalidRequest, "unknown isolation level")),
    }
}

/// A response, and its share of the memory budget of all clients, held until it is sent.
pub type BudgetedResponse = (FetchResponse, Option<ResponsePermit>);

pub async fn fetch(
    state: &Arc<BrokerState>,
    caller: &Caller,
    request: FetchRequest,
) -> Result<BudgetedResponse, Refusal> {
    quotas::wait(caller, QuotaKey::ConsumerByteRate).await;
    let mut params = parse_request(state, caller, &request)?;
    if let Some(redirect) = params.route(state)? {
        return Ok((redirect, None));
    }
    let wait = Duration::from_millis(request.max_wait_ms.into()).min(MAX_WAIT);
    let limits = Limits {
        min_bytes: request.min_bytes.max(1) as usize,
        max_bytes: params.position.max_bytes,
        deadline: Instant::now() + wait,
    };
    wait_for_records(&params.position, limits).await;
    let mut permit = None;
    let mut slices = if params.position.is_caught_up() {
        read::count_as_fetched(&params.position, &[]);
        vec![Ok(Slice { next: params.position.offset, ..Slice::default() })]
    } else {
        let granted =
            budgeted::memory(&state.memory.responses, caller).acquire(reserved_bytes(limits.max_bytes)).await;
        params.position.max_bytes = granted.bytes().min(limits.max_bytes);
        permit = Some(granted);
        let limits = Limits { deadline: Instant::now(), ..limits };
        read::read_any(state, std::slice::from_ref(&params.position), limits, std::convert::identity).await
    };
    let slice = match slices.pop().expect("one position has one result") {
        Ok(slice) => slice,
        Err(refusal) => return Ok((params.fall_back(state, refusal)?, None)),
    };
    let (response, _) = respond(&params, RecordSource::Stored(slice)).await?;
    quotas::record_bytes(caller, QuotaKey::ConsumerByteRate, response.bytes as usize);
    params.count_sent(state, &response);
    let permit = permit.map(|permit| permit.resized(response.bytes as usize));
    Ok((response, permit))
}

/// Waits without memory until a read has enough records or an error, or until the deadline.
async fn wait_for_records(position: &Position, limits: Limits) {
    loop {
        // Register before checking, so that no wakeup is missed.
        let changed = position.handle.shared().changed();
        if Instant::now() >= limits.deadline
            || read::has_min_bytes(std::slice::from_ref(position), limits).await
            || tokio::time::timeout_at(limits.deadline, changed).await.is_err()
        {
            return;
        }
    }
}

/// Removes batches that exceed `max_bytes`. The high watermark still shows that there are records.
pub fn omit_oversized(response: FetchResponse, offset: u64, max_bytes: u32) -> FetchResponse {
    if response.batches.len() <= max_bytes as usize {
        return response;
    }
    FetchResponse { batches: Default::default(), bytes: 0, next_offset: offset, ..response }
}

/// Encodes a response without copying its batches.
pub fn encode(mut response: FetchResponse) -> Vec<Bytes> {
    let batches = std::mem::take(&mut response.batches);
    let mut head = response.encode_to_vec();
    if !batches.is_empty() {
        encode_key(BATCHES_FIELD, WireType::LengthDelimited, &mut head);
        encode_varint(batches.len() as u64, &mut head);
    }
    vec![Bytes::from(head), batches]
}

/// The records for a response.
pub enum RecordSource {
    /// Just read from the log.
    Stored(Slice),
    /// Left over from the previous response.
    Rest(Box<Unpacker>),
}

/// Builds a response in the client's format, within the position's `max_bytes`. Also returns the records that
/// did not fit.
pub async fn respond(
    params: &FetchParams,
    source: RecordSource,
) -> Result<(FetchResponse, Option<Box<Unpacker>>), Refusal> {
    let shared = params.position.handle.shared();
    let response = FetchResponse {
        high_watermark: params.position.reported_end(params.position.isolation).get(),
        log_start_offset: shared.log_start().get(),
        ..FetchResponse::default()
    };
    let from = params.position.offset;
    let max_bytes = params.position.max_bytes;
    let source = match source {
        RecordSource::Stored(slice) if params.position.isolation == Isolation::ReadCommitted => {
            let bytes = only_committed(slice.bytes, &slice.aborted).map_err(RecordsError::from)?;
            RecordSource::Stored(Slice { bytes, ..slice })
        }
        source => source,
    };
    let unpacker = match source {
        RecordSource::Stored(Slice { bytes, next, .. })
            if params.format == RecordFormat::Batches || bytes.is_empty() =>
        {
            let next_offset = next.get();
            let size = bytes.len() as u64;
            return Ok((FetchResponse { next_offset, bytes: size, batches: bytes, ..response }, None));
        }
        RecordSource::Stored(Slice { bytes, next, .. }) => Box::new(Unpacker::new(bytes, from, next)?),
        RecordSource::Rest(rest) => rest,
    };
    // A few bytes may decompress to many, which must not block a runtime worker.
    let unpack = move || {
        let mut unpacker = unpacker;
        let chunk = unpacker.next_chunk(max_bytes)?;
        Ok::<_, RecordsError>((chunk, Some(unpacker).filter(|rest| !rest.is_done())))
    };
    let unpacked = vltava_threads::offload(unpack).await;
    let (chunk, rest) = unpacked.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
    let RecordChunk { records, next, bytes } = chunk;
    Ok((FetchResponse { records, next_offset: next.get(), bytes: bytes as u64, ..response }, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_response_shares_its_batches() {
        let batches = Bytes::from(vec![7_u8; 300]);
        let response = FetchResponse { batches: batches.clone(), next_offset: 5, ..FetchResponse::default() };
        let pieces = encode(response.clone());
        assert_eq!(pieces[1].as_ptr(), batches.as_ptr());
        assert_eq!(FetchResponse::decode(pieces.concat().as_slice()).unwrap(), response);
    }
}
