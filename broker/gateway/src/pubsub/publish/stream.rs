//! A publisher's stream. The requests that arrive during one round form the next, so batches grow with the load and
//! nothing waits for a timer.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::{Code, Status, Streaming};
use vltava_broker_core::request_memory::kib;
use vltava_broker_grpc::{login, quotas};
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::pubsub::{PublishRequest, PublishStreamResponse};

use super::outcome::{BatchFailure, RequestOutcome};
use super::publisher::{PreparedRequest, Publisher};
use crate::pubsub::status;

/// The most memory for a stream's requests in flight, in KiB. A larger request is accepted alone.
const STREAM_KIB_MAX: usize = 16 << 10;
/// A stream also gets at most this fraction of the memory of all publishers.
const STREAM_SHARE_DIVISOR: usize = 16;
/// A message gets no further response once it has this size.
const MESSAGE_BYTES: usize = 1 << 20;
/// How long a client that reads no responses keeps the memory of its queued requests.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

type Responses = mpsc::Sender<Result<PublishStreamResponse, Status>>;

struct QueuedRequest {
    request: PreparedRequest,
    stream_permit: OwnedSemaphorePermit,
}

/// Runs until the client has closed its side and has all responses, or until an error.
pub async fn serve_stream(publisher: Publisher, inbound: Streaming<PublishRequest>, out: Responses) {
    // The stream's permits bound this queue.
    let (queue, queued) = mpsc::unbounded_channel();
    let mut read_result = Ok(());
    let reading = async {
        read_result = tokio::select! {
            biased;
            end = publisher.caller.wait_for_session_end() => Err(login::gateway_status_of(end)),
            result = read_requests(&publisher, inbound, queue) => result,
        };
        // The earlier requests get their responses before the error.
        pending().await
    };
    let result = tokio::select! {
        biased;
        () = out.closed() => return,
        never = reading => never,
        result = run_rounds(&publisher, queued, &out) => result,
    };
    // It may hold the memory of a partly read message, and the client may never read the status.
    drop(publisher);
    if let Err(status) = result.and(read_result) {
        // The client may have disconnected.
        let _ = out.send(Err(status)).await;
    }
}

async fn read_requests(
    publisher: &Publisher,
    mut inbound: Streaming<PublishRequest>,
    queue: mpsc::UnboundedSender<QueuedRequest>,
) -> Result<(), Status> {
    let kib_max =
        STREAM_KIB_MAX.min(kib(publisher.state.memory.relay_records.max_bytes() / STREAM_SHARE_DIVISOR));
    let in_flight = Arc::new(Semaphore::new(kib_max));
    while let Some(request) = inbound.message().await? {
        let bytes = request.records().bytes();
        publisher.memory.release_buffer(&mut inbound, request.encoded_len());
        let request = publisher.prepare(request).await.map_err(status::from_refusal)?;
        let kib = request.memory.kib().min(kib_max) as u32;
        let stream_permit =
            in_flight.clone().acquire_many_owned(kib).await.expect("the semaphore is never closed");
        if queue.send(QueuedRequest { request, stream_permit }).is_err() {
            break;
        }
        quotas::pace_produced(&publisher.caller, bytes).await;
    }
    Ok(())
}

async fn run_rounds(
    publisher: &Publisher,
    mut queue: mpsc::UnboundedReceiver<QueuedRequest>,
    out: &Responses,
) -> Result<(), Status> {
    loop {
        let mut queued = Vec::new();
        if queue.recv_many(&mut queued, usize::MAX).await == 0 {
            return Ok(());
        }
        let (requests, _permits): (Vec<_>, Vec<_>) =
            queued.into_iter().map(|it| (it.request, it.stream_permit)).unzip();
        let rounds: Vec<_> = requests.chunk_by(|a, b| a.token.is_none() && b.token.is_none()).collect();
        for round in rounds {
            respond(publisher.run_round(round, None).await.map_err(status::from_refusal)?, out).await?;
        }
    }
}

/// Sends a round's responses. Fails afterwards if later requests could overtake failed records.
async fn respond(outcomes: Vec<RequestOutcome>, out: &Responses) -> Result<(), Status> {
    let mut result = Ok(());
    let mut message = PublishStreamResponse::default();
    let mut bytes = 0;
    for outcome in outcomes {
        if bytes >= MESSAGE_BYTES {
            send(std::mem::take(&mut message), out).await?;
            bytes = 0;
        }
        let failure = outcome.failure.clone().filter(|it| !it.is_rejection());
        // Without a token, a new stream can always continue.
        let failure =
            failure.map(|it| BatchFailure { is_retriable: it.is_retriable || !outcome.has_token(), ..it });
        // The client must not get the next token for a request that it should repeat.
        let response =
            if failure.is_some() && outcome.has_token() { outcome.into_result()? } else { outcome.response };
        result = result.and(failure.map_or(Ok(()), Err));
        bytes += response.encoded_len();
        message.responses.push(response);
    }
    send(message, out).await?;
    result.map_err(|failure| failure.into_status())
}

async fn send(message: PublishStreamResponse, out: &Responses) -> Result<(), Status> {
    out.send_timeout(Ok(message), SEND_TIMEOUT).await.map_err(|_| {
        let message = format!(
            "the publisher has read no response for {} s: read them while sending",
            SEND_TIMEOUT.as_secs()
        );
        status::with_code(Code::Aborted, Refusal::new(ErrorCode::RequestTimedOut, message))
    })
}
