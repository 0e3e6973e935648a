//! Reserves the memory for a large produce request before it is read. A stream that waits for memory then
//! holds its receive window and one frame, but not a whole request as well.
//!
//! A request that arrives slowly gives the memory back, and waits for it again when it is complete. Otherwise
//! one slow connection could hold all memory with the beginnings of its requests.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body::{Body, Frame};
use tokio::time::Sleep;
use tonic::codec::Codec;
use tonic::codegen::http;
use tonic::server::NamedService;
use tonic::{Request, Status, Streaming};
use tower_service::Service;
use vltava_broker_core::request_memory::{MemoryPermit, RequestMemory};
use vltava_broker_core::requests::Caller;
use vltava_broker_core::state::BrokerState;
use vltava_model::access::QuotaKey;
use vltava_proto::codec::SizedCodec;
use vltava_threads::lock;
use vltava_transport::{MessageSplitBody, PeerInfo};

use super::connection_shares::ConnectionShares;
use super::gzip::{self, CompressedBody, GzipBudget, GzipOptions};
use super::quotas;
use super::reauthentication::CredentialsReader;

const PRODUCE: &str = "/vltava.v1.Log/Produce";
const APPEND: &str = "/vltava.v1.Log/Append";
const PUBLISH: &str = "/vltava.pubsub.v1.PubSub/Publish";
const PUBLISH_STREAM: &str = "/vltava.pubsub.v1.PubSub/PublishStream";

/// A message of up to this size is read first, and its handler waits for the memory.
const SMALL_MESSAGE_BYTES: usize = 32 << 10;

/// How long a message that has not arrived completely keeps its memory.
const ARRIVAL_TIME_MAX: Duration = Duration::from_millis(250);

/// Whether the requests of a call have [`MessageMemory`].
pub fn carries_records(path: &str) -> bool {
    [PRODUCE, APPEND, PUBLISH, PUBLISH_STREAM].contains(&path)
}

/// Passes what was done for the newest message from a request's body to its handler.
#[derive(Clone, Default)]
pub struct MessageMemory(Arc<Mutex<Reservation>>);

#[derive(Default)]
struct Reservation {
    body: Weak<Mutex<LimitedBody>>,
    permit: Option<MemoryPermit>,
    is_quota_applied: bool,
    is_relayed: bool,
}

impl MessageMemory {
    pub fn of<T>(request: &Request<T>) -> Self {
        request.extensions().get().cloned().unwrap_or_default()
    }

    /// Returns `None` for calls that carry no records.
    fn for_call(path: &str) -> Option<Self> {
        let is_relayed = [PUBLISH, PUBLISH_STREAM].contains(&path);
        let reservation = Reservation { is_relayed, ..Reservation::default() };
        carries_records(path).then(|| Self(Arc::new(Mutex::new(reservation))))
    }

    fn budget<'a>(&self, state: &'a BrokerState) -> &'a RequestMemory {
        if lock(&self.0).is_relayed { &state.relay_memory } else { &state.memory }
    }

    /// The permit for the message that was just read, whose records have this size. A small or slow message has none
    /// yet, and waits for it here.
    pub async fn take_or_acquire(&self, state: &BrokerState, bytes: usize) -> MemoryPermit {
        let permit = lock(&self.0).permit.take();
        match permit {
            Some(permit) => permit,
            None => self.budget(state).acquire_for_grpc_records(bytes).await,
        }
    }

    /// Applies the quota to a unary call, once. A large one does that before it takes memory, so that it holds
    /// none while it is throttled.
    pub async fn apply_quota(&self, caller: &Caller, bytes: usize) {
        let is_applied = std::mem::replace(&mut lock(&self.0).is_quota_applied, true);
        if !is_applied {
            quotas::wait(caller, QuotaKey::ProducerByteRate).await;
            quotas::record_bytes(caller, QuotaKey::ProducerByteRate, bytes);
        }
    }

    /// Frees the decoder's buffer if the message that was just read had many `bytes`. tonic would keep it until the
    /// stream ends. A new decoder misses nothing, because the body is split where each message ends.
    pub fn release_buffer<T: prost::Message + Default + 'static>(
        &self,
        inbound: &mut Streaming<T>,
        bytes: usize,
    ) {
        if bytes <= SMALL_MESSAGE_BYTES {
            return;
        }
        let body = lock(&self.0).body.upgrade();
        if let Some(body) = body {
            *inbound = SharedBody(body).into_messages();
        }
    }

    fn release(&self) {
        lock(&self.0).permit = None;
    }

    fn is_reserved(&self) -> bool {
        lock(&self.0).permit.is_some()
    }
}

/// Exchanges the permit of a compressed message for one of its real size.
struct DecompressionBudget {
    memory: MessageMemory,
    state: Arc<BrokerState>,
    appender: Option<Caller>,
}

#[tonic::async_trait]
impl GzipBudget for DecompressionBudget {
    async fn reserve(&mut self, bytes: usize) -> Option<MemoryPermit> {
        // Holders that wait for more could deadlock.
        self.memory.release();
        if let Some(caller) = &self.appender {
            self.memory.apply_quota(caller, bytes).await;
        }
        let permit = self.memory.budget(&self.state).acquire_for_grpc_records(bytes).await;
        lock(&self.memory.0).permit = Some(permit);
        None
    }
}

/// A service whose produce requests have [`MessageMemory`] in their extensions.
#[derive(Clone)]
pub struct WithMessageMemory<S> {
    pub service: S,
    pub state: Arc<BrokerState>,
    pub shares: Arc<ConnectionShares>,
    /// The service refuses larger messages without reading them.
    pub message_bytes_max: usize,
}

impl<S: NamedService> NamedService for WithMessageMemory<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<tonic::body::Body>> for WithMessageMemory<S>
where
    S: Service<http::Request<SharedBody>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<tonic::body::Body>) -> Self::Future {
        let path = request.uri().path();
        let memory = MessageMemory::for_call(path);
        let is_unary = [APPEND, PUBLISH].contains(&path);
        let appender: Option<Caller> = request.extensions().get().filter(|_| is_unary).cloned();
        let is_compressed = request.extensions().get::<CompressedBody>().is_some();
        let credentials_reader = request.extensions_mut().remove::<CredentialsReader>();
        let client = request.extensions().get().and_then(PeerInfo::address);
        if let Some(memory) = &memory {
            request.extensions_mut().insert(memory.clone());
        }
        let request = request.map(|body| {
            let mut body = tonic::body::Body::new(ReservingBody {
                body: MessageSplitBody::new(body),
                state: self.state.clone(),
                shares: self.shares.clone(),
                client,
                memory: memory.clone(),
                // Quotas count the decompressed size.
                appender: appender.clone().filter(|_| !is_compressed),
                message_bytes_max: self.message_bytes_max,
                stage: Stage::Unreserved,
            });
            if is_compressed && let Some(memory) = memory.clone() {
                let budget = Box::new(DecompressionBudget { memory, state: self.state.clone(), appender });
                body = gzip::decompress(
                    body,
                    GzipOptions { budget, message_bytes_max: self.message_bytes_max, is_unary },
                );
            }
            if let Some(reader) = credentials_reader {
                body = reader.read_from(body);
            }
            SharedBody::new(LimitedBody { body, message_bytes_max: self.message_bytes_max }, memory.as_ref())
        });
        self.service.call(request)
    }
}

/// A body that can outlive its decoder: see [`MessageMemory::release_buffer`].
pub struct SharedBody(Arc<Mutex<LimitedBody>>);

struct LimitedBody {
    body: tonic::body::Body,
    message_bytes_max: usize,
}

impl SharedBody {
    fn new(body: LimitedBody, memory: Option<&MessageMemory>) -> Self {
        let body = Arc::new(Mutex::new(body));
        if let Some(memory) = memory {
            lock(&memory.0).body = Arc::downgrade(&body);
        }
        Self(body)
    }

    fn into_messages<T: prost::Message + Default + 'static>(self) -> Streaming<T> {
        let bytes_max = lock(&self.0).message_bytes_max;
        Streaming::new_request(SizedCodec::<(), T>::default().decoder(), self, None, Some(bytes_max))
    }
}

impl Body for SharedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut limited = lock(&self.0);
        Pin::new(&mut limited.body).poll_frame(context)
    }
}

/// A body that withholds the prefix of a large message until there is memory for the message.
pub struct ReservingBody {
    body: MessageSplitBody<tonic::body::Body>,
    state: Arc<BrokerState>,
    shares: Arc<ConnectionShares>,
    client: Option<SocketAddr>,
    /// `None` for calls that carry no records.
    memory: Option<MessageMemory>,
    /// The caller of a unary call. A stream is throttled between its messages instead.
    appender: Option<Caller>,
    message_bytes_max: usize,
    stage: Stage,
}

/// Held until a message has arrived.
struct ArrivalPermits {
    _of_connection: MemoryPermit,
    _of_broker: MemoryPermit,
}

impl ReservingBody {
    /// Reserves memory for a message that has yet to arrive.
    fn reserve(&self, memory: MessageMemory, bytes: usize) -> BoxFuture<'static, ArrivalPermits> {
        let state = self.state.clone();
        let shares = self.shares.clone();
        let client = self.client;
        let appender = self.appender.clone();
        Box::pin(async move {
            // A unary call with a second message must not wait for the memory of its first.
            memory.release();
            if let Some(caller) = appender {
                memory.apply_quota(&caller, bytes).await;
            }
            let permits = ArrivalPermits {
                _of_connection: shares.acquire(client, bytes).await,
                _of_broker: memory.budget(&state).acquire_for_arriving_message(bytes).await,
            };
            let permit = memory.budget(&state).acquire_for_grpc_records(bytes).await;
            lock(&memory.0).permit = Some(permit);
            permits
        })
    }
}

enum Stage {
    /// Between messages, or within a small or slow one.
    Unreserved,
    Waiting {
        prefix: Bytes,
        arriving: BoxFuture<'static, ArrivalPermits>,
    },
    /// Lasts until the handler has the permit, which for an Append needs the end of the request.
    Reserved {
        arriving: Option<ArrivalPermits>,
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
                    let is_in_prefix = this.body.message_bytes_left() == 0;
                    let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
                    let bytes = this.body.message_bytes_left();
                    if !is_in_prefix || bytes <= SMALL_MESSAGE_BYTES || bytes > this.message_bytes_max {
                        return Poll::Ready(frame);
                    }
                    let Some(Ok(frame)) = frame else { return Poll::Ready(frame) };
                    let arriving = this.reserve(memory.clone(), bytes);
                    this.stage = Stage::Waiting { prefix: frame.into_data().unwrap_or_default(), arriving };
                }
                Stage::Waiting { prefix, arriving } => {
                    let arriving = Some(ready!(arriving.as_mut().poll(context)));
                    let prefix = Frame::data(std::mem::take(prefix));
                    this.stage =
                        Stage::Reserved { arriving, timer: Box::pin(tokio::time::sleep(ARRIVAL_TIME_MAX)) };
                    return Poll::Ready(Some(Ok(prefix)));
                }
                Stage::Reserved { .. } if !memory.is_reserved() => this.stage = Stage::Unreserved,
                Stage::Reserved { arriving, timer } => {
                    if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) {
                        if this.body.message_bytes_left() == 0 {
                            *arriving = None;
                        }
                        return Poll::Ready(frame);
                    }
                    ready!(timer.as_mut().poll(context));
                    memory.release();
                }
            }
        }
    }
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
    async fn a_stream_keeps_no_large_message_and_continues_with_the_next() {
        let storage = MemoryStorage::new();
        let state = BrokerState::new(testing::options(&storage), Arc::new(testing::open(&storage))).unwrap();
        let values = [1_u8, 2, 3].map(|byte| Bytes::from(vec![byte; 2 * SMALL_MESSAGE_BYTES]));
        let mut sent: Vec<u8> = Vec::new();
        for value in &values {
            let message = prost::Message::encode_to_vec(value);
            sent.push(0);
            sent.extend((message.len() as u32).to_be_bytes());
            sent.extend(message);
        }
        let memory = MessageMemory::default();
        let body = tonic::body::Body::new(ReservingBody {
            body: MessageSplitBody::new(tonic::body::Body::new(Stalling(Some(sent.into())))),
            state: Arc::new(state),
            memory: Some(memory.clone()),
            shares: Arc::new(ConnectionShares::new(1 << 20)),
            client: None,
            appender: None,
            message_bytes_max: usize::MAX,
            stage: Stage::Unreserved,
        });
        let body = SharedBody::new(LimitedBody { body, message_bytes_max: usize::MAX }, Some(&memory));
        let mut inbound = body.into_messages::<Bytes>();
        for value in values {
            let reading = tokio::time::timeout(Duration::from_secs(60), inbound.message());
            let received = reading.await.unwrap().unwrap().unwrap();
            assert_eq!(received, value);
            assert!(!received.is_unique(), "the decoder shares the buffer");
            memory.release_buffer(&mut inbound, received.len());
            assert!(received.is_unique());
            memory.release();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_request_returns_its_memory_whether_or_not_its_message_is_complete() {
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
                shares: Arc::new(ConnectionShares::new(1 << 20)),
                client: None,
                appender: None,
                message_bytes_max: usize::MAX,
                stage: Stage::Unreserved,
            };
            let began = tokio::time::Instant::now();
            poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await.unwrap().unwrap();
            assert!(memory.is_reserved());
            let reading =
                async { while poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await.is_some() {} };
            let all_memory = async {
                let _arriving = state.memory.acquire_for_arriving_message(usize::MAX).await;
                state.memory.acquire_for_grpc_records(usize::MAX).await
            };
            tokio::select! {
                () = reading => panic!("the request has no end"),
                all = tokio::time::timeout(Duration::from_secs(60), all_memory) => drop(all.expect("the memory is not returned")),
            }
            assert!(began.elapsed() >= ARRIVAL_TIME_MAX);
        }
    }
}
