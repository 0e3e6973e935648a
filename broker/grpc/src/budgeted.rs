//! Responses whose messages hold memory of the budget until they are sent.

use std::task::{Poll, ready};

use bytes::Bytes;
use futures_util::stream::{BoxStream, Stream, StreamExt, poll_fn};
use prost::Message;
use tonic::{Response, Status};
use vltava_broker_core::request_memory::{ResponseMemory, ResponsePermit, StreamMemory};
use vltava_broker_core::requests::Caller;
use vltava_transport::{ResponseGuards, StallHandler, StallVerdict};

/// Smaller messages go through tonic's encoder, which joins them into few frames.
const LARGE_MESSAGE_BYTES: usize = 16 << 10;

/// The memory for one call of `caller`.
pub fn memory(budget: &ResponseMemory, caller: &Caller) -> StreamMemory {
    budget.stream(caller.connection_number())
}

/// The response of a unary call. Its service must be wrapped in `WithResponseGuards`.
pub fn unary<T>(message: T, permit: Option<ResponsePermit>) -> Response<T> {
    let Some(permit) = permit else { return Response::new(message) };
    let memory = permit.stream().clone();
    let guards = ResponseGuards::default();
    guards.attach(permit);
    response(message, memory, guards)
}

/// The response of a streaming call, from messages with their permits. Its service must be wrapped in
/// `WithResponseGuards`.
pub fn stream<T: Message + 'static, P: Send + 'static>(
    memory: StreamMemory,
    messages: impl Stream<Item = Result<(T, P), Status>> + Send + 'static,
) -> Response<BoxStream<'static, Result<T, Status>>> {
    stream_with_encoder(memory, messages, |message: T| vec![Bytes::from(message.encode_to_vec())])
}

/// Like [`stream`]. `encode` returns the pieces of a large message, so that it need not copy them.
pub fn stream_with_encoder<T: Message + 'static, P: Send + 'static>(
    memory: StreamMemory,
    messages: impl Stream<Item = Result<(T, P), Status>> + Send + 'static,
    encode: fn(T) -> Vec<Bytes>,
) -> Response<BoxStream<'static, Result<T, Status>>> {
    let guards = ResponseGuards::default();
    let stream_guards = guards.clone();
    let mut messages = Box::pin(messages);
    let small_messages = poll_fn(move |context| match ready!(messages.poll_next_unpin(context)) {
        Some(Ok((message, permit))) if message.encoded_len() >= LARGE_MESSAGE_BYTES => {
            stream_guards.send_encoded(encode(message), permit);
            Poll::Pending
        }
        Some(Ok((message, permit))) => {
            stream_guards.attach(permit);
            Poll::Ready(Some(Ok(message)))
        }
        Some(Err(status)) => Poll::Ready(Some(Err(status))),
        None => Poll::Ready(None),
    });
    response(small_messages.boxed(), memory, guards)
}

fn response<T>(message: T, memory: StreamMemory, guards: ResponseGuards) -> Response<T> {
    let mut response = Response::new(message);
    response.extensions_mut().insert(guards);
    response.extensions_mut().insert(StallHandler::new(move |stall| {
        if memory.set_aside(stall, std::time::Instant::now()) {
            return StallVerdict::Wait;
        }
        tracing::warn!(
            "a gRPC stream that its client does not read was reset, because its other streams need the memory: \
             read all open streams, or raise queued.max.request.bytes"
        );
        StallVerdict::Reset
    }));
    response
}
