//! Reserves the memory for a large produce request before it is read. A stream that waits for memory then
//! holds its receive window and one frame, but not a whole request as well.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body::{Body, Frame};
use tokio::time::{Instant, Sleep};
use tonic::codegen::http;
use tonic::server::NamedService;
use tonic::{Request, Status};
use tower_service::Service;
use vltava_broker_core::request_memory::{MemoryPermit, STALL_TIMEOUT, transfer_timeout};
use vltava_broker_core::requests::Caller;
use vltava_broker_core::state::BrokerState;
use vltava_model::access::QuotaKey;
use vltava_threads::lock;
use vltava_transport::MessageSplitBody;

use super::quotas;

const PRODUCE: &str = "/vltava.v1.Log/Produce";
const APPEND: &str = "/vltava.v1.Log/Append";

/// A message of up to this size is read first, and its handler waits for the memory.
const SMALL_MESSAGE_BYTES: usize = 32 << 10;

/// Passes the permit for the newest message from a request's body to its handler.
#[derive(Clone, Default)]
pub struct MessageMemory(Arc<Mutex<Option<MemoryPermit>>>);

impl MessageMemory {
    pub fn of<T>(request: &Request<T>) -> Self {
        request.extensions().get().cloned().unwrap_or_default()
    }

    /// The permit for the message that was just read, whose records have this size. A small message has none
    /// yet, and waits for it here.
    pub async fn take_or_acquire(&self, state: &BrokerState, bytes: usize) -> MemoryPermit {
        let permit = lock(&self.0).take();
        match permit {
            Some(permit) => permit,
            None => state.memory.acquire_for_grpc_records(bytes).await,
        }
    }

    /// Whether a message has a permit that its handler has not taken yet.
    pub fn is_reserved(&self) -> bool {
        lock(&self.0).is_some()
    }
}

/// A service whose produce requests have [`MessageMemory`] in their extensions.
#[derive(Clone)]
pub struct WithMessageMemory<S> {
    pub service: S,
    pub state: Arc<BrokerState>,
    /// The service refuses larger messages without reading them.
    pub message_bytes_max: usize,
}

impl<S: NamedService> NamedService for WithMessageMemory<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<tonic::body::Body>> for WithMessageMemory<S>
where
    S: Service<http::Request<ReservingBody>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<tonic::body::Body>) -> Self::Future {
        let path = request.uri().path();
        let memory = [PRODUCE, APPEND].contains(&path).then(MessageMemory::default);
        let appender = request.extensions().get().filter(|_| path == APPEND).cloned();
        if let Some(memory) = &memory {
            request.extensions_mut().insert(memory.clone());
        }
        self.service.call(request.map(|body| ReservingBody {
            body: MessageSplitBody::new(body),
            state: self.state.clone(),
            memory,
            appender,
            message_bytes_max: self.message_bytes_max,
            stage: Stage::Unreserved,
        }))
    }
}

/// A body that withholds the prefix of a large message until there is memory for the message.
pub struct ReservingBody {
    body: MessageSplitBody<tonic::body::Body>,
    state: Arc<BrokerState>,
    /// `None` for calls that carry no records.
    memory: Option<MessageMemory>,
    /// The caller of an Append. It waits for its quota first, so that it holds no memory meanwhile.
    appender: Option<Caller>,
    message_bytes_max: usize,
    stage: Stage,
}

enum Stage {
    /// Between messages, or within a small one.
    Unreserved,
    Waiting {
        prefix: Bytes,
        permit: BoxFuture<'static, MemoryPermit>,
    },
    /// Lasts until the handler has the permit. A stalled client must not withhold the memory from others.
    Reserved {
        deadline: Instant,
        /// Expires at the deadline, or earlier if no bytes arrive.
        timer: Pin<Box<Sleep>>,
    },
}

impl Body for ReservingBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let Some(memory) = &this.memory else { return Pin::new(&mut this.body).poll_frame(context) };
        loop {
            match &mut this.stage {
                Stage::Unreserved => {
                    let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
                    let bytes = this.body.message_bytes_left();
                    if bytes <= SMALL_MESSAGE_BYTES || bytes > this.message_bytes_max {
                        return Poll::Ready(frame);
                    }
                    let Some(Ok(frame)) = frame else { return Poll::Ready(frame) };
                    let permit = Box::pin(acquire(this.state.clone(), this.appender.take(), bytes));
                    this.stage = Stage::Waiting { prefix: frame.into_data().unwrap_or_default(), permit };
                }
                Stage::Waiting { prefix, permit } => {
                    let permit = ready!(permit.as_mut().poll(context));
                    *lock(&memory.0) = Some(permit);
                    let prefix = Frame::data(std::mem::take(prefix));
                    let deadline = Instant::now() + transfer_timeout(this.body.message_bytes_left());
                    this.stage =
                        Stage::Reserved { deadline, timer: Box::pin(tokio::time::sleep(STALL_TIMEOUT)) };
                    return Poll::Ready(Some(Ok(prefix)));
                }
                Stage::Reserved { .. } if !memory.is_reserved() => this.stage = Stage::Unreserved,
                Stage::Reserved { deadline, timer } => {
                    if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) {
                        timer.as_mut().reset((Instant::now() + STALL_TIMEOUT).min(*deadline));
                        return Poll::Ready(frame);
                    }
                    ready!(timer.as_mut().poll(context));
                    let message = "the rest of the request did not arrive in time";
                    return Poll::Ready(Some(Err(Status::deadline_exceeded(message))));
                }
            }
        }
    }
}

async fn acquire(state: Arc<BrokerState>, appender: Option<Caller>, bytes: usize) -> MemoryPermit {
    if let Some(caller) = appender {
        quotas::wait(&caller, QuotaKey::ProducerByteRate).await;
    }
    state.memory.acquire_for_grpc_records(bytes).await
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use vltava_broker_testing as testing;
    use vltava_storage::MemoryStorage;

    use super::*;

    /// Delivers its bytes, and then nothing, without ending.
    struct Stalling(Option<Bytes>);

    impl Body for Stalling {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
            self.0.take().map_or(Poll::Pending, |bytes| Poll::Ready(Some(Ok(Frame::data(bytes)))))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_request_fails_whether_or_not_its_message_is_complete() {
        const LENGTH: u32 = 1 << 20;
        let storage = MemoryStorage::new();
        let state = Arc::new(
            BrokerState::new(testing::options(&storage), Arc::new(testing::open(&storage))).unwrap(),
        );
        for sent in [10, LENGTH as usize] {
            let bytes = [&[0][..], &LENGTH.to_be_bytes(), &vec![0; sent]].concat();
            let memory = MessageMemory::default();
            let mut body = ReservingBody {
                body: MessageSplitBody::new(tonic::body::Body::new(Stalling(Some(bytes.into())))),
                state: state.clone(),
                memory: Some(memory.clone()),
                appender: None,
                message_bytes_max: usize::MAX,
                stage: Stage::Unreserved,
            };
            let began = Instant::now();
            let status = loop {
                if let Err(status) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await.unwrap()
                {
                    break status;
                }
                assert!(memory.is_reserved());
            };
            assert_eq!((status.code(), began.elapsed().as_secs()), (tonic::Code::DeadlineExceeded, 60));
        }
    }
}
