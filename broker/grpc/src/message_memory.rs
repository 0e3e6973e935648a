//! Passes the memory and the quota of a produce request from its body, which reserves them as it arrives, to its handler.

use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http_body::{Body, Frame};
use tokio::time::{Sleep, sleep};
use tonic::codec::Codec;
use tonic::codegen::http;
use tonic::server::NamedService;
use tonic::{Request, Status, Streaming};
use tower_service::Service;
use vltava_broker_core::request_memory::{OVERDUE_CHECK_INTERVAL, Received, RequestCharge, RequestPool};
use vltava_broker_core::requests::Caller;
use vltava_broker_core::state::BrokerState;
use vltava_model::access::QuotaKey;
use vltava_proto::codec::SizedCodec;
use vltava_threads::lock;
use vltava_transport::{MessageSplitBody, OpenConnection};

use super::gzip::{self, CompressedBody, GzipBudget, GzipOptions};
use super::quotas;
use super::reauthentication::CredentialsReader;

const PRODUCE: &str = "/vltava.v1.Log/Produce";
const APPEND: &str = "/vltava.v1.Log/Append";
const PUBLISH: &str = "/vltava.pubsub.v1.PubSub/Publish";
const PUBLISH_STREAM: &str = "/vltava.pubsub.v1.PubSub/PublishStream";

/// A message of up to this size is read first, and its handler waits for the memory.
const SMALL_MESSAGE_BYTES: usize = 32 << 10;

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
    permit: Option<RequestCharge>,
    is_quota_applied: bool,
    is_relayed: bool,
    connection: Option<Arc<OpenConnection>>,
}

impl MessageMemory {
    pub fn of<T>(request: &Request<T>) -> Self {
        request.extensions().get().cloned().unwrap_or_default()
    }

    /// Returns `None` for calls that carry no records.
    fn for_call(path: &str, caller: Option<&Caller>) -> Option<Self> {
        carries_records(path).then(|| {
            let is_relayed = [PUBLISH, PUBLISH_STREAM].contains(&path);
            let connection = caller.and_then(|it| it.open_connection.clone());
            Self(Arc::new(Mutex::new(Reservation { is_relayed, connection, ..Reservation::default() })))
        })
    }

    fn pool<'a>(&self, state: &'a BrokerState) -> &'a RequestPool {
        if lock(&self.0).is_relayed { &state.memory.relay_records } else { &state.memory.grpc_records }
    }

    fn connection(&self) -> Option<u64> {
        lock(&self.0).connection.as_ref().map(|it| it.number)
    }

    /// The charge of the message that was just read, whose records have this size. A small message has none yet, and waits for
    /// it here.
    pub async fn take_or_acquire(&self, state: &BrokerState, bytes: usize) -> RequestCharge {
        let Some(mut charge) = self.take() else {
            return self.pool(state).acquire(self.connection(), bytes).await;
        };
        charge.mark_arrived();
        charge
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

    fn take(&self) -> Option<RequestCharge> {
        lock(&self.0).permit.take()
    }

    /// `None` if the handler has the charge.
    fn is_overdue(&self, own_bytes: usize) -> Option<bool> {
        let Reservation { permit, connection, .. } = &mut *lock(&self.0);
        let connection = connection.as_ref().map_or(own_bytes, |it| it.received_bytes() as usize);
        permit.as_mut().map(|charge| charge.is_overdue(Received { request: own_bytes, connection }))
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
    async fn reserve(&mut self, bytes: usize) -> Option<RequestCharge> {
        // Holders that wait for more could deadlock.
        drop(self.memory.take());
        if let Some(caller) = &self.appender {
            self.memory.apply_quota(caller, bytes).await;
        }
        let permit = self.memory.pool(&self.state).acquire(self.memory.connection(), bytes).await;
        lock(&self.memory.0).permit = Some(permit);
        None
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
        let memory = MessageMemory::for_call(path, request.extensions().get());
        let is_unary = [APPEND, PUBLISH].contains(&path);
        let appender: Option<Caller> = request.extensions().get().filter(|_| is_unary).cloned();
        let is_compressed = request.extensions().get::<CompressedBody>().is_some();
        let credentials_reader = request.extensions_mut().remove::<CredentialsReader>();
        if let Some(memory) = &memory {
            request.extensions_mut().insert(memory.clone());
        }
        let request = request.map(|body| {
            let mut body = tonic::body::Body::new(ReservingBody {
                body: MessageSplitBody::new(body),
                state: self.state.clone(),
                memory: memory.clone(),
                // Quotas count the decompressed size.
                appender: appender.clone().filter(|_| !is_compressed),
                message_bytes_max: self.message_bytes_max,
                message: ArrivingMessage::default(),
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

/// A body that withholds the beginning of a large message until the memory for all of it is reserved, because the decoder
/// allocates the announced length.
pub struct ReservingBody {
    body: MessageSplitBody<tonic::body::Body>,
    state: Arc<BrokerState>,
    /// `None` for calls that carry no records.
    memory: Option<MessageMemory>,
    /// The caller of a unary call. A stream is throttled between its messages instead.
    appender: Option<Caller>,
    message_bytes_max: usize,
    message: ArrivingMessage,
}

/// The latest large message.
#[derive(Default)]
struct ArrivingMessage {
    length: usize,
    withheld: BytesMut,
    capacity: usize,
    growing: Option<BoxFuture<'static, RequestCharge>>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl ReservingBody {
    fn received(&self) -> usize {
        self.message.length.saturating_sub(self.body.message_bytes_left())
    }

    fn begin(&mut self, memory: MessageMemory, prefix: &[u8], length: usize) {
        // A unary call with a second message must not wait for the memory of its first.
        drop(memory.take());
        let mut charge = memory.pool(&self.state).begin(memory.connection(), length, 1);
        let appender = self.appender.clone();
        let growing = Box::pin(async move {
            if let Some(caller) = appender {
                memory.apply_quota(&caller, length).await;
            }
            charge.grow(0).await;
            charge
        });
        self.message = ArrivingMessage {
            length,
            withheld: prefix.into(),
            growing: Some(growing),
            ..ArrivingMessage::default()
        };
    }

    fn withhold(&mut self, memory: &MessageMemory, data: &[u8]) {
        self.message.withheld.extend_from_slice(data);
        let received = self.received();
        if received >= self.message.capacity
            && let Some(mut charge) = memory.take()
        {
            self.message.growing = Some(Box::pin(async move {
                charge.grow(received).await;
                charge
            }));
        }
    }

    /// Ready if the message must be given up. This lasts until the handler has the charge, which for a unary call needs the
    /// end of the request.
    fn poll_overdue(&mut self, memory: &MessageMemory, context: &mut Context<'_>) -> Poll<Status> {
        while memory.is_overdue(self.received()) == Some(false) {
            let timer = self.message.timer.get_or_insert_with(|| Box::pin(sleep(OVERDUE_CHECK_INTERVAL)));
            ready!(timer.as_mut().poll(context));
            self.message.timer = None;
        }
        match memory.take() {
            Some(_) => Poll::Ready(Status::unavailable(
                "the request arrives slowly, while others wait for its memory",
            )),
            None => Poll::Pending,
        }
    }
}

impl Body for ReservingBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        loop {
            if let Some((growing, memory)) = this.message.growing.as_mut().zip(this.memory.as_ref()) {
                let charge = ready!(growing.as_mut().poll(context));
                this.message.growing = None;
                this.message.capacity = charge.capacity();
                lock(&memory.0).permit = Some(charge);
                if this.message.capacity == this.message.length {
                    return Poll::Ready(Some(Ok(Frame::data(
                        std::mem::take(&mut this.message.withheld).freeze(),
                    ))));
                }
            }
            let is_in_prefix = this.body.message_bytes_left() == 0;
            let polled = Pin::new(&mut this.body).poll_frame(context);
            let Some(memory) = this.memory.clone() else { return polled };
            let Poll::Ready(frame) = polled else {
                return this.poll_overdue(&memory, context).map(|status| Some(Err(status)));
            };
            let length = this.body.message_bytes_left();
            let is_withheld = !this.message.withheld.is_empty();
            match frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
                Some(data) if is_withheld => this.withhold(&memory, data),
                Some(data)
                    if is_in_prefix
                        && (SMALL_MESSAGE_BYTES + 1..=this.message_bytes_max).contains(&length) =>
                {
                    this.begin(memory, data, length);
                }
                None if is_withheld && !matches!(frame, Some(Err(_))) => {
                    return Poll::Ready(Some(Err(Status::internal("the request ended within a message"))));
                }
                _ => return Poll::Ready(frame),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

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
        let values = [(1_u8, 2 * SMALL_MESSAGE_BYTES), (2, 5 << 20), (3, 2 * SMALL_MESSAGE_BYTES)]
            .map(|(byte, length)| Bytes::from(vec![byte; length]));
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
            appender: None,
            message_bytes_max: usize::MAX,
            message: ArrivingMessage::default(),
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
            assert!(memory.take().is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_requests_are_charged_for_what_they_hold_and_give_up_the_reserve() {
        const LENGTH: u32 = 16 << 20;
        let storage = MemoryStorage::new();
        let state = Arc::new(
            BrokerState::new(testing::options(&storage), Arc::new(testing::open(&storage))).unwrap(),
        );
        let pool = &state.memory.grpc_records;
        let mut stalled = tokio::task::JoinSet::new();
        let mut stall = async |sent: usize| {
            let bytes = [&[0][..], &LENGTH.to_be_bytes(), &vec![0; sent]].concat();
            let mut body = ReservingBody {
                body: MessageSplitBody::new(tonic::body::Body::new(Stalling(Some(bytes.into())))),
                state: state.clone(),
                memory: Some(MessageMemory::default()),
                appender: None,
                message_bytes_max: usize::MAX,
                message: ArrivingMessage::default(),
            };
            stalled.spawn(async move {
                while let Some(Ok(_)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {}
            });
            sleep(Duration::from_millis(1)).await;
        };
        for _ in 0..100 {
            stall(10).await;
        }
        assert!(pool.used_bytes() < pool.max_bytes() / 2);
        for sent in [4 << 20, LENGTH as usize, LENGTH as usize] {
            stall(sent).await;
        }
        assert_eq!(pool.waiters(), 1, "they hold the reserve too");
        let whole = tokio::time::timeout(Duration::from_secs(3), pool.acquire(None, 6 << 20)).await;
        assert!(whole.is_ok() && stalled.len() == 103);
        assert!(stalled.join_next().await.is_some());
    }
}
