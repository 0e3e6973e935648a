//! Writes the responses of one connection in request order.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::Instant;
use vltava_broker_core::produce_window::Admitted;
use vltava_broker_core::request_memory::RequestCharge;
use vltava_broker_core::requests::read::YIELD_BYTES;
use vltava_commitlog::log::ReadError;

use super::context::{PendingReply, Reply};
use super::deferred_records::ResponsePart;
use super::lazy_timeout::lazy_timeout;

/// The most requests in flight on one connection. Clients send five at once.
pub(crate) const IN_FLIGHT_MAX: usize = 64;

/// How long a streamed response keeps deleted segments readable. A paused consumer must not keep a disk full.
const PIN_TIME: Duration = Duration::from_secs(3);

/// What a request holds of the resources that all clients share, until its response is ready.
#[derive(Default)]
pub(crate) struct SharedResources {
    pub memory: Vec<RequestCharge>,
    pub admitted: Option<Admitted>,
}

/// A request that has started, with its memory permits.
pub(crate) struct InFlightRequest {
    pub reply: PendingReply,
    /// A Produce request is already running, so its reply may be polled before earlier responses are sent.
    pub is_produce: bool,
    pub shared: SharedResources,
    /// The connection's own permit, released when the response is sent.
    pub connection_permit: OwnedSemaphorePermit,
}

/// Must run in the task that fills `in_flight`, and be polled after each change to it.
pub(crate) async fn write_responses(
    client: &str,
    mut output: impl AsyncWrite + Unpin,
    mut in_flight: mpsc::Receiver<InFlightRequest>,
    idle_max: Duration,
) {
    let mut next = None;
    loop {
        if next.is_none() {
            next = next_request(&mut in_flight).await;
        }
        let Some(InFlightRequest { reply, shared, connection_permit: _held, .. }) = next.take() else {
            break;
        };
        let reply = reply.await;
        drop(shared);
        let (mut parts, _permit) = match reply {
            Reply::Send(pieces, permit) => (BufferChain::from(pieces.into_vec()), permit),
            Reply::Stream(parts, _permit) => match stream(&mut output, parts, idle_max).await {
                Ok(()) => continue,
                Err(StreamError::Read { partition, error }) => {
                    tracing::info!(client, partition, %error, "closing a Kafka client's connection so that it repeats its fetch: records were deleted, compacted or found unreadable while the response was sent");
                    break;
                }
                Err(StreamError::Write(error)) => {
                    tracing::debug!(client, %error, "a Kafka client's connection broke");
                    return;
                }
            },
            Reply::Nothing => continue,
            Reply::Close(refusal) => {
                tracing::debug!(client, %refusal, "closing a Kafka client's connection in place of a response");
                break;
            }
        };
        let mut permits = Vec::new();
        next = append_ready_acks(&mut in_flight, &mut parts, &mut permits).await;
        if let Err(error) = send(&mut output, &mut parts, idle_max).await {
            tracing::debug!(client, %error, "a Kafka client's connection broke");
            return;
        }
    }
    // The client may have disconnected first.
    let _ = output.shutdown().await;
}

/// Registers no waker. The sender would wake its own task, which Tokio treats as a yield: it queues the task
/// again and wakes another worker thread to steal it.
async fn next_request(in_flight: &mut mpsc::Receiver<InFlightRequest>) -> Option<InFlightRequest> {
    poll_fn(|_| match in_flight.try_recv() {
        Err(TryRecvError::Empty) => Poll::Pending,
        received => Poll::Ready(received.ok()),
    })
    .await
}

/// Appends the Produce responses that are ready, so that requests which shared an fsync also share a write.
/// Never waits. Returns the request that it took from the queue but could not append.
async fn append_ready_acks(
    in_flight: &mut mpsc::Receiver<InFlightRequest>,
    parts: &mut BufferChain,
    permits: &mut Vec<OwnedSemaphorePermit>,
) -> Option<InFlightRequest> {
    for _ in 0..IN_FLIGHT_MAX {
        let mut request = in_flight.try_recv().ok()?;
        if !request.is_produce {
            return Some(request);
        }
        let polled = poll_fn(|context| Poll::Ready(request.reply.as_mut().poll(context))).await;
        match polled {
            Poll::Ready(Reply::Send(pieces, permit)) => {
                parts.0.extend(pieces.into_vec());
                permits.extend(permit);
                permits.push(request.connection_permit);
            }
            Poll::Ready(other) => {
                request.reply = Box::pin(std::future::ready(other));
                return Some(request);
            }
            Poll::Pending => return Some(request),
        }
    }
    None
}

/// Sends a response. Fails if the client reads nothing for as long as `timeout`.
async fn send(
    output: &mut (impl AsyncWrite + Unpin),
    parts: &mut BufferChain,
    timeout: Duration,
) -> io::Result<()> {
    while parts.has_remaining() {
        if lazy_timeout(timeout, output.write_buf(parts)).await.map_err(timed_out)?? == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
    }
    // TLS may still have bytes in its buffer.
    lazy_timeout(timeout, output.flush()).await.map_err(timed_out)?
}

/// Why a response was sent only in part.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StreamError {
    #[error("reading {partition}: {error}")]
    Read { partition: String, error: ReadError },
    #[error(transparent)]
    Write(#[from] io::Error),
}

/// Sends a response, and reads each piece of its records once the socket has accepted the previous one.
pub(crate) async fn stream(
    output: &mut (impl AsyncWrite + Unpin),
    parts: Vec<ResponsePart>,
    timeout: Duration,
) -> Result<(), StreamError> {
    let mut unsent = BufferChain(VecDeque::new());
    let mut has_piece = false;
    let mut since_yield = 0;
    let unpin_at = Instant::now() + PIN_TIME;
    let mut parts = parts.into_iter();
    while let Some(part) = parts.next() {
        match part {
            ResponsePart::Encoded(bytes) => unsent.0.push_back(bytes),
            ResponsePart::Records(mut records) => {
                while !records.is_finished() {
                    // A piece is sent only now, so that the fields after it need no write of their own.
                    if std::mem::replace(&mut has_piece, true) {
                        since_yield += unsent.remaining();
                        let mut sending = pin!(send(output, &mut unsent, timeout));
                        match lazy_timeout(unpin_at - Instant::now(), &mut sending).await {
                            Ok(sent) => sent?,
                            Err(_) => {
                                records.unpin();
                                unpin_all(parts.as_mut_slice());
                                sending.await?;
                            }
                        }
                    }
                    // Yielding between a read and its write would let other connections evict the piece.
                    if since_yield >= YIELD_BYTES {
                        since_yield = 0;
                        tokio::task::yield_now().await;
                    }
                    let pieces = records.next_pieces().await;
                    unsent.0.extend(
                        pieces.map_err(|error| StreamError::Read {
                            partition: records.partition_name(),
                            error,
                        })?,
                    );
                }
            }
        }
    }
    send(output, &mut unsent, timeout).await.map_err(StreamError::Write)
}

fn unpin_all(parts: &mut [ResponsePart]) {
    for part in parts {
        if let ResponsePart::Records(records) = part {
            records.unpin();
        }
    }
}

fn timed_out(_: tokio::time::error::Elapsed) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the client does not read its responses")
}

/// Buffers that are sent in sequence without being copied into one.
struct BufferChain(VecDeque<Bytes>);

impl From<Vec<Bytes>> for BufferChain {
    fn from(parts: Vec<Bytes>) -> Self {
        Self(parts.into())
    }
}

impl Buf for BufferChain {
    fn remaining(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    fn chunk(&self) -> &[u8] {
        self.0.front().map_or(&[], |part| part)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let filled = slices.iter_mut().zip(&self.0);
        filled.map(|(slice, part)| *slice = IoSlice::new(part)).count()
    }

    fn advance(&mut self, mut bytes: usize) {
        while let Some(first) = self.0.front_mut() {
            if first.len() > bytes {
                first.advance(bytes);
                return;
            }
            bytes -= first.len();
            self.0.pop_front();
        }
        assert_eq!(bytes, 0, "advanced past the end of the response");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::{Semaphore, oneshot};
    use vltava_kafka::Pieces;

    use super::*;

    fn response(text: &str) -> Reply {
        let mut pieces = Pieces::default();
        pieces.put(text.as_bytes());
        Reply::Send(pieces, None)
    }

    fn produce(reply: impl Future<Output = Reply> + Send + 'static) -> InFlightRequest {
        let connection_permit = Arc::new(Semaphore::new(1)).try_acquire_owned().expect("it is free");
        InFlightRequest {
            reply: Box::pin(reply),
            is_produce: true,
            shared: SharedResources::default(),
            connection_permit,
        }
    }

    #[tokio::test]
    async fn ready_acks_are_batched_in_order_without_waiting_for_later_ones() {
        let (queue, mut in_flight) = mpsc::channel(IN_FLIGHT_MAX);
        let (finish, finished) = oneshot::channel::<&'static str>();
        for request in [
            produce(async { response("a") }),
            produce(async { response("b") }),
            produce(async move { response(finished.await.unwrap()) }),
            produce(async { response("d") }),
            produce(async { Reply::Nothing }),
            InFlightRequest { is_produce: false, ..produce(async { response("e") }) },
            produce(async { response("f") }),
        ] {
            assert!(queue.try_send(request).is_ok());
        }
        drop(queue);
        let mut parts = BufferChain(VecDeque::new());
        let pending = append_ready_acks(&mut in_flight, &mut parts, &mut Vec::new()).await.unwrap();
        assert_eq!(Vec::from(parts.0).concat(), b"ab");
        finish.send("c").unwrap();
        assert!(matches!(pending.reply.await, Reply::Send(..)));

        let mut sent = Vec::<u8>::new();
        write_responses("test", &mut sent, in_flight, Duration::from_secs(30)).await;
        assert_eq!(sent, b"def");
    }
}
