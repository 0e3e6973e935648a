//! Tests of a single broker through its gRPC listener.
//!
//! | module | what it tests |
//! |---|---|
//! | `authorisation` | the permissions of each call, and that a refused one changes nothing |
//! | `budget` | the memory that requests and responses take of the budget of all clients |
//! | `detour` | calls that are passed on to another broker |
//! | `listeners` | the addresses, services and health checks of each listener |
//! | `patterns` | subscriptions by regular expression |
//! | `pubsub` | publishing and subscribing |
//! | `streams` | when streams end, and their quotas |

mod authorisation;
mod budget;
mod detour;
mod listeners;
mod patterns;
mod pubsub;
mod streams;

use std::future::pending;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::service::Routes;
use tonic::transport::{Channel, Server};
use tonic::{Request, Status, Streaming};
use vltava_access::{Access, AccessSettings, ListenerAccess};
use vltava_broker_core::channel::GRPC;
use vltava_broker_core::controller_client::controller_channel::ControllerTarget;
use vltava_broker_core::options::BrokerOptions;
use vltava_broker_core::requests::{Caller, Operation};
use vltava_broker_core::shard::command::Command;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::requests as groups;
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_broker_groups::transactions::{TOPIC, requests as transactional};
use vltava_broker_grpc::listener::GrpcListeners;
use vltava_broker_registry::SchemaRegistry;
use vltava_broker_services::services::Services;
use vltava_broker_testing as testing;
use vltava_coordinator::transactions::{Init, Producer, Request as TransactionRequest};
use vltava_coordinator::{Commit, CommitOffset, GroupId, OffsetKey};
use vltava_metadata::{Image, record};
use vltava_model::access::ScramMechanism;
use vltava_model::{
    ClusterId, ErrorCode, Level, MetadataOffset, NodeId, Offset, PartitionIndex, Refusal, TopicId,
    TopicPartition,
};
use vltava_proto::v1::{MetadataRecord, ProducerIdentity};
use vltava_security::sasl::scram;
use vltava_storage::MemoryStorage;
use vltava_transport::{ConnectionLimits, Dialer, Listener};

/// The only client topic, the group that has read it, and a producer's transactional id.
const ORDERS: &str = "orders";
const WORKERS: &str = "workers";
const PAYER: &str = "payer";

/// The name of a listener that is only for clients.
const EXTERNAL: &str = "EXTERNAL";

/// A deleted topic that can be restored.
const GONE: &str = "gone";

/// The `authorization` header of the only user: `alice` with the password `secret`.
const ALICE: &str = "Basic YWxpY2U6c2VjcmV0";
static PASSWORD: LazyLock<MetadataRecord> = LazyLock::new(|| {
    let salt = Bytes::from_static(b"salt");
    let password = scram::credential(ScramMechanism::Sha256, "secret", salt, scram::ITERATIONS);
    record::scram("alice", &password.unwrap())
});

/// How long a test may take before it counts as hanging.
const TEST_TIMEOUT: Duration = Duration::from_secs(50);

/// Runs a test, and fails it if it hangs.
async fn with_timeout(test: impl Future<Output = ()>) {
    tokio::time::timeout(TEST_TIMEOUT, test).await.expect("the test timed out");
}

struct Broker {
    state: Arc<BrokerState>,
    services: Services,
    address: SocketAddr,
    channel: Channel,
    payer: ProducerIdentity,
    logs: Vec<PartitionHandle>,
    /// How many client requests it has forwarded to the controller.
    forwarded: Arc<AtomicUsize>,
    _tasks: JoinSet<()>,
}

impl Broker {
    async fn start(settings: AccessSettings) -> Self {
        let storage = MemoryStorage::new();
        let directories = Arc::new(testing::open(&storage));
        directories.replay_done();
        let listener_access = ListenerAccess { access: Access::new(settings), ..ListenerAccess::open(GRPC) };
        let options = BrokerOptions {
            listener_access,
            client_grpc_listeners: vec![EXTERNAL.to_owned()],
            ..testing::options(&storage)
        };
        let state = Arc::new(BrokerState::new(options, directories).unwrap());
        let logs = lead_topics(&state).await;
        let mut tasks = JoinSet::new();
        let services = crate::features::services(&state, Arc::new(SchemaRegistry::new(state.clone())));
        tasks.spawn(services.groups.clone().run());
        tasks.spawn(services.transactions.clone().run());
        let forwarded = Arc::<AtomicUsize>::default();
        let counting = testing::count_forwarded(&forwarded);
        // A controller that rejects every request at once.
        let controller = serve(&mut tasks, |listener| async move {
            let incoming = listener.incoming(ConnectionLimits::new(10));
            Server::builder()
                .layer(counting)
                .add_routes(Routes::default())
                .serve_with_incoming(incoming)
                .await
        });
        let channel = connect(controller.await);
        let committed = state.image().offset();
        state.controller.set(Some(ControllerTarget { node: NodeId::new(2), channel, committed }));
        testing::serve_clients(&state);
        let listeners = GrpcListeners::new(&services);
        let address = serve(&mut tasks, |listener| async move {
            let serving = listeners.serve(listener, Box::pin(pending()));
            serving.await;
            Ok(())
        });
        let address = address.await;
        let payer = populate(&services).await;
        Self { state, services, address, channel: connect(address), payer, logs, forwarded, _tasks: tasks }
    }

    /// Replaces the access records of earlier calls with these. [`ALICE`] always exists.
    fn set_access(&self, records: &[MetadataRecord]) {
        self.set_access_without_users(&[records, std::slice::from_ref(&*PASSWORD)].concat());
    }

    fn set_access_without_users(&self, records: &[MetadataRecord]) {
        let image = self.state.image();
        let image = image.replayed(image.offset(), records).unwrap();
        self.state.access().apply_metadata(image.access());
    }

    /// Adds records to the metadata, for all parts of the broker to see.
    fn publish(&self, records: &[MetadataRecord]) {
        let image = self.state.image();
        let image = image.replayed(image.offset(), records).unwrap();
        self.state.access().apply_metadata(image.access());
        let offset = image.offset();
        self.state.image.store(Arc::new(image));
        self.state.published.send_replace(offset);
    }

    /// Sends one message; with `keep_open` the request stream is not closed after it.
    async fn call(
        &self,
        method: &str,
        request: Request<Bytes>,
        keep_open: bool,
    ) -> Result<Streaming<Bytes>, Status> {
        let package = if method.starts_with("PubSub/") { "vltava.pubsub.v1" } else { "vltava.v1" };
        let path: PathAndQuery = format!("/{package}.{method}").parse().unwrap();
        let mut client = tonic::client::Grpc::new(self.channel.clone());
        client.ready().await.unwrap();
        let (sender, messages) = tokio::sync::mpsc::channel(1);
        let (metadata, extensions, message) = request.into_parts();
        sender.try_send(message).unwrap();
        match keep_open {
            true => _ = tokio::spawn(async move { sender.closed().await }),
            false => drop(sender),
        }
        let messages = tokio_stream::wrappers::ReceiverStream::new(messages);
        let request = Request::from_parts(metadata, extensions, messages);
        Ok(client.streaming(request, path, RawCodec).await?.into_inner())
    }

    /// Changes whenever a request has a lasting effect: the end offsets of all logs (including those of
    /// groups and transactions), and the number of requests forwarded to the controller.
    fn effects(&self) -> (Vec<Offset>, usize) {
        let ends = self.logs.iter().map(|log| log.shared().log_end()).collect();
        (ends, self.forwarded.load(Ordering::Relaxed))
    }

    async fn close(self) {
        for log in &self.logs {
            let (done, closed) = tokio::sync::oneshot::channel();
            log.send_waiting(Command::Close { done }).await;
            let _ = closed.await;
        }
    }
}

/// Starts a server on its own port, and returns its address.
async fn serve<F>(tasks: &mut JoinSet<()>, server: impl FnOnce(Listener) -> F) -> SocketAddr
where
    F: Future<Output = Result<(), tonic::transport::Error>> + Send + 'static,
{
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    let server = server(socket.into());
    tasks.spawn(async { server.await.unwrap() });
    address
}

fn connect(address: SocketAddr) -> Channel {
    Dialer::default().connect_lazy(&Channel::from_shared(format!("http://{address}")).unwrap())
}

/// Makes the broker lead [`ORDERS`] and the coordinators' topics, each with one partition.
async fn lead_topics(state: &Arc<BrokerState>) -> Vec<PartitionHandle> {
    let topics = [(1, OFFSETS.name, true), (2, TOPIC.name, true), (3, ORDERS, false)];
    let topics = topics.map(|(id, name, internal)| {
        (TopicPartition::new(TopicId::new(id), PartitionIndex::new(0)), name, internal)
    });
    let mut records = vec![record::cluster(ClusterId::new(5)), record::level(Level::HIGHEST)];
    for (partition, name, internal) in topics {
        records.push(record::partition(partition, &testing::single_replica()));
        records.push(record::topic_of_kind(partition.topic, name, internal));
    }
    let gone = TopicId::new(4);
    let deletion = vltava_metadata::Deletion {
        offset: MetadataOffset::ZERO,
        time_ms: None,
        is_by_hand: false,
        configs: Default::default(),
    };
    records.extend([record::topic(gone, GONE), record::topic_state(gone, GONE, Some(&deletion), &[])]);
    let mut image = Image::empty();
    image.apply(MetadataOffset::ZERO, &records).unwrap();
    state.image.store(Arc::new(image));
    let mut logs = Vec::new();
    for (partition, name, _) in topics {
        logs.push(testing::lead(state, partition, name).await);
    }
    logs
}

/// Commits an offset for [`WORKERS`], and initialises the producer of [`PAYER`].
async fn populate(services: &Services) -> ProducerIdentity {
    services.state.producer_ids.grant(10..1_000);
    let node = Caller::node();
    let group = GroupId::from(WORKERS);
    let offset = CommitOffset {
        key: OffsetKey { topic: ORDERS.into(), partition: PartitionIndex::new(0) },
        topic_id: Some(TopicId::new(3)),
        offset: Some(Offset::new(0)),
        leader_epoch: None,
        metadata: "".into(),
    };
    let commit =
        Commit { member: None, instance: None, generation: None, retention: None, offsets: vec![offset] };
    once_loaded(|| {
        let own = group.clone();
        let commit = commit.clone();
        groups::ask(&services.groups, &node, Operation::Read, &group, move |turn| {
            turn.groups.commit(&mut turn.context, &own, commit, turn.output).unwrap()
        })
    })
    .await;
    let init = Init { timeout: Duration::from_secs(60), current: None };
    let id = PAYER.into();
    let producer: Producer = once_loaded(|| {
        transactional::ask(&services.transactions, &node, &id, TransactionRequest::Init(init.clone()))
    })
    .await;
    ProducerIdentity {
        transactional_id: PAYER.into(),
        producer_id: producer.id.get(),
        producer_epoch: producer.epoch.get().into(),
    }
}

/// Retries a request until the coordinator has loaded its partition.
async fn once_loaded<T, F: Future<Output = Result<T, Refusal>>>(ask: impl Fn() -> F) -> T {
    loop {
        match ask().await {
            Err(refusal) if refusal.code == ErrorCode::CoordinatorLoadInProgress => {
                tokio::task::yield_now().await;
            }
            result => return result.unwrap(),
        }
    }
}

/// A codec of raw bytes, so that one function can call every method.
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
