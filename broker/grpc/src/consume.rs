//! Consume: a streaming fetch that pushes committed records as long as the client grants bytes.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Status, Streaming};
use vltava_broker_core::request_memory::{ResponsePermit, StreamMemory};
use vltava_broker_core::requests::read::Position;
use vltava_broker_core::requests::{Caller, Resource, offsets, read};
use vltava_broker_core::state::BrokerState;
use vltava_model::access::QuotaKey;
use vltava_model::{ErrorCode, Offset, Refusal};
use vltava_proto::status;
use vltava_proto::v1::{ConsumeRequest, FetchResponse};

use super::fetch::{self, BudgetedResponse, FetchParams, RecordSource};
use super::plain::Unpacker;
use super::{await_metadata, caller, login, quotas};

/// Responses that may wait for the connection; the grant limits their bytes.
const OUT_QUEUE: usize = 2;

/// While a slow client catches up, a decompressed batch stays in memory if it is at most this many bytes and
/// the budget allows; otherwise it is decompressed again.
const RETAINED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Serves one stream. Its first message must say where to start.
pub async fn serve(
    state: Arc<BrokerState>,
    caller: Caller,
    memory: StreamMemory,
    mut inbound: Streaming<ConsumeRequest>,
) -> Result<mpsc::Receiver<Result<BudgetedResponse, Status>>, Status> {
    let first = inbound.message().await?.ok_or_else(missing_start)?;
    let start = first.start.ok_or_else(missing_start)?;
    await_metadata(&state, &caller, &start.topic_id, &start.topic, Some(start.partition)).await;
    let params = fetch::parse_request(&state, &caller, &start).map_err(status::from_refusal)?;
    let (out, responses) = mpsc::channel(OUT_QUEUE);
    tokio::spawn(async move {
        let ended = run((state, caller), &memory, inbound, params, first.grant_bytes, &out).await;
        if let Some(last) = ended.transpose() {
            // The client may have disconnected.
            let _ = out.send(last.map(|redirect| (redirect, None))).await;
        }
    });
    Ok(responses)
}

fn missing_start() -> Status {
    status::status(ErrorCode::InvalidRequest, "the first message must say where to start")
}

/// Flow control: how many bytes the client still accepts.
#[derive(Debug, Default)]
struct Grant {
    /// Negative if the last response exceeded the grant. Cutting responses to the remaining grant would make
    /// them smaller and smaller.
    bytes: i128,
    /// Responses for which the client has not sent a grant yet.
    unacknowledged: u64,
}

impl Grant {
    /// Whether another response may be sent.
    fn is_open(&self) -> bool {
        self.bytes > 0
    }

    fn spend(&mut self, bytes: u64) {
        self.bytes -= i128::from(bytes);
        self.unacknowledged += 1;
    }

    /// A client that grants less than each response's size would stall forever: once it has sent a grant for
    /// all responses, its last grant replaces the deficit.
    fn add(&mut self, bytes: u64) {
        // Clients grant the size of each response, and responses without records are not counted.
        if bytes == 0 {
            return;
        }
        self.unacknowledged = self.unacknowledged.saturating_sub(1);
        self.bytes += i128::from(bytes);
        if self.bytes <= 0 && self.unacknowledged == 0 {
            self.bytes = i128::from(bytes);
        }
    }
}

/// The client's next message, if it has already arrived.
async fn try_receive(
    inbound: &mut Streaming<ConsumeRequest>,
) -> Option<Result<Option<ConsumeRequest>, Status>> {
    tokio::select! {
        biased;
        message = inbound.message() => Some(message),
        () = std::future::ready(()) => None,
    }
}

/// Checks that the caller is still allowed to read the topic. Only a refusal goes into the audit log.
fn check(caller: &Caller, topic: &str) -> Result<(), Status> {
    login::check(caller)?;
    caller::check_read(caller, &Resource::Topic(topic)).map_err(status::from_refusal)
}

/// Waits for memory for the next response. A download comes first, so that a slow remote store holds none.
async fn reserve(
    state: &Arc<BrokerState>,
    memory: &StreamMemory,
    position: &Position,
    max_bytes: usize,
) -> Result<ResponsePermit, Refusal> {
    if position.is_remote() {
        read::read_uncounted(state, &Position { max_bytes: 1, ..position.clone() }).await?;
    }
    Ok(memory.acquire(fetch::reserved_bytes(max_bytes)).await)
}

/// Returns the redirect that ends the stream, if any.
async fn run(
    (state, caller): (Arc<BrokerState>, Caller),
    memory: &StreamMemory,
    mut inbound: Streaming<ConsumeRequest>,
    mut params: FetchParams,
    granted: u64,
    out: &mpsc::Sender<Result<BudgetedResponse, Status>>,
) -> Result<Option<FetchResponse>, Status> {
    let shared = params.position.handle.shared().clone();
    let mut grant = Grant { bytes: granted.into(), unacknowledged: 0 };
    let max_bytes = params.position.max_bytes;
    let mut rest: Option<Box<Unpacker>> = None;
    let mut rest_permit = None;
    let mut is_input_closed = false;
    // The client's quota allows no records before this time.
    let mut not_before: Option<Instant> = None;
    let mut logged_out = std::pin::pin!(login::end(&caller));
    // A drain or a change of the ISR also moves the consumers of an idle partition.
    let mut metadata = state.metadata_published();
    loop {
        let changed = shared.changed();
        let has_stale_watermark = offsets::has_stale_watermark(&shared);
        // Read grants even while there is more to send: unread messages could exhaust the connection's
        // window.
        while !is_input_closed && let Some(received) = try_receive(&mut inbound).await {
            match received? {
                Some(message) => grant.add(message.grant_bytes),
                None => is_input_closed = true,
            }
        }
        let pause = not_before.filter(|at| *at > Instant::now());
        let may_send = grant.is_open() && pause.is_none();
        if may_send {
            check(&caller, &shared.topic_name())?;
            if rest.is_none()
                && let Some(redirect) = params.route(&state).map_err(status::from_refusal)?
            {
                return Ok(Some(redirect));
            }
        }
        if may_send && (rest.is_some() || !params.position.is_caught_up()) {
            let mut has_room =
                |bytes| state.memory.responses.take_for_records(bytes, &mut rest_permit) == bytes;
            rest = rest.filter(|rest| has_room(rest.open_bytes()));
            let Ok(slot) = out.reserve().await else { return Ok(None) };
            let permit = tokio::select! {
                biased;
                permit = reserve(&state, memory, &params.position, max_bytes) => permit.map_err(status::from_refusal)?,
                () = out.closed() => return Ok(None),
                status = &mut logged_out => return Err(status),
            };
            rest_permit = None;
            params.position.max_bytes = permit.bytes().min(max_bytes);
            let source = match rest.take() {
                Some(rest) => Some(RecordSource::Rest(rest)),
                None => {
                    let slice = match read::read(&state, &params.position).await {
                        Ok(slice) => slice,
                        Err(refusal) => {
                            return params.fall_back(&state, refusal).map(Some).map_err(status::from_refusal);
                        }
                    };
                    Some(slice).filter(|slice| !slice.bytes.is_empty()).map(RecordSource::Stored)
                }
            };
            if let Some(source) = source {
                let (response, more) = fetch::respond(&params, source).await.map_err(status::from_refusal)?;
                rest = more;
                // A response that only advances the offset needs no grant.
                if response.bytes > 0 {
                    grant.spend(response.bytes);
                    params.count_sent(&state, &response);
                    let wait =
                        quotas::record_bytes(&caller, QuotaKey::ConsumerByteRate, response.bytes as usize);
                    not_before = (!wait.is_zero()).then(|| Instant::now() + wait);
                }
                params.position.offset = Offset::new(response.next_offset);
                let permit = permit.resized(response.bytes as usize);
                slot.send(Ok((response, Some(permit))));
                continue;
            }
        } else if may_send {
            read::count_as_fetched(&params.position, &[]);
        } else if rest_permit.is_none() {
            let mut has_room =
                |bytes| state.memory.responses.take_for_records(bytes, &mut rest_permit) == bytes;
            rest = rest.filter(|rest| rest.open_bytes() <= RETAINED_BYTES_MAX && has_room(rest.open_bytes()));
        }
        // A client that has closed its side gets what is available now.
        if is_input_closed && (pause.is_none() || !grant.is_open()) {
            if grant.is_open() && has_stale_watermark {
                let message = "the new leader does not know the end of the committed records yet: retry";
                return Err(status::status(ErrorCode::OffsetNotAvailable, message));
            }
            return Ok(None);
        }
        tokio::select! {
            message = inbound.message(), if !is_input_closed => match message? {
                Some(message) => grant.add(message.grant_bytes),
                None => is_input_closed = true,
            },
            () = changed, if may_send => {}
            Ok(()) = metadata.changed(), if params.is_routed => {}
            () = tokio::time::sleep_until(pause.unwrap_or_else(Instant::now)), if pause.is_some() => {}
            status = &mut logged_out => return Err(status),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_larger_than_the_grant_does_not_make_it_grow() {
        let mut grant = Grant { bytes: 100, unacknowledged: 0 };
        for _ in 0..10 {
            grant.spend(70);
            grant.spend(70);
            assert!(!grant.is_open());
            grant.add(70);
            assert_eq!(grant.bytes, 30);
            grant.add(70);
            assert_eq!(grant.bytes, 100);
        }
    }

    #[test]
    fn a_zero_grant_acknowledges_no_response() {
        let mut grant = Grant { bytes: 100, unacknowledged: 0 };
        for _ in 0..10 {
            grant.spend(140);
            grant.add(0);
            assert!(!grant.is_open());
            grant.add(140);
            assert_eq!(grant.bytes, 100);
        }
    }

    #[test]
    fn a_client_that_grants_too_little_does_not_stall() {
        let mut grant = Grant { bytes: 10, unacknowledged: 0 };
        grant.spend(1000);
        grant.add(10);
        assert!(grant.is_open());
        grant.add(u64::MAX);
        grant.add(u64::MAX);
        assert!(grant.is_open());
    }
}
