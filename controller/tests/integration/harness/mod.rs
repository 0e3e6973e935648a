//! Controllers in one process, each with its own port and directory, and fake brokers that only follow the
//! metadata.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Take};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use vltava_access::ListenerAccess;
use vltava_controller::{
    ConfiguredVoter, Controller, ControllerHandle, ControllerOptions, ControllerSettings, FatalHook,
    FirstUser, Listen, StartError,
};
use vltava_metadata::Image;
use vltava_model::{ClusterId, MetadataOffset, NodeId};
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::*;
use vltava_transport::{Dialer, Listener, ServerTls};

pub const DEADLINE: Duration = Duration::from_secs(20);

/// Waits until `get` returns `Some`.
pub async fn until<T>(what: &str, mut get: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        if let Some(found) = get().await {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub fn channel(address: SocketAddr) -> Channel {
    Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy()
}

pub fn settings() -> ControllerSettings {
    ControllerSettings {
        heartbeat_interval: Duration::from_millis(100),
        election_timeout: Duration::from_millis(600),
        ..ControllerSettings::default()
    }
    .with_configs(&[
        ("broker.heartbeat.interval.ms", "50"),
        ("broker.session.timeout.ms", "2000"),
        ("leader.imbalance.check.interval.seconds", "1"),
    ])
}

pub trait WithConfigs {
    /// The same with these values in the config file.
    fn with_configs(self, configs: &[(&str, &str)]) -> Self;
}

impl WithConfigs for ControllerSettings {
    fn with_configs(mut self, configs: &[(&str, &str)]) -> Self {
        let owned = configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        self.decisions.file.extend(owned);
        self
    }
}

/// A TCP proxy in front of a controller's listener; while it is cut, the controller is unreachable.
pub struct Proxy {
    pub address: SocketAddr,
    pub cut: watch::Sender<bool>,
    /// The latency of data sent to the controller.
    pub delay: watch::Sender<Duration>,
    /// A new connection breaks after it has carried this many bytes to the controller. Others are then refused for a
    /// moment, so that an immediate retry fails too.
    pub byte_limit: watch::Sender<u64>,
    task: JoinHandle<()>,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Proxy {
    pub async fn start(to: SocketAddr) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (cut, is_cut) = watch::channel(false);
        let (delay, delayed) = watch::channel(Duration::ZERO);
        let (byte_limit, limited) = watch::channel(u64::MAX);
        let task = tokio::spawn(async move {
            let refuses_until = Arc::new(Mutex::new(Instant::now()));
            loop {
                let (mut from, _) = listener.accept().await.unwrap();
                let refuses_until = refuses_until.clone();
                let mut is_cut = is_cut.clone();
                let delayed = delayed.clone();
                let limit = *limited.borrow();
                tokio::spawn(async move {
                    if *is_cut.borrow() || Instant::now() < *refuses_until.lock().unwrap() {
                        return;
                    }
                    let Ok(mut to) = tokio::net::TcpStream::connect(to).await else { return };
                    let ((from_read, mut from_write), (mut to_read, to_write)) = (from.split(), to.split());
                    let mut from_read = from_read.take(limit);
                    tokio::select! {
                        _ = copy_delayed(&mut from_read, to_write, delayed) => {}
                        _ = tokio::io::copy(&mut to_read, &mut from_write) => {}
                        _ = is_cut.wait_for(|cut| *cut) => {}
                    }
                    if from_read.limit() == 0 {
                        *refuses_until.lock().unwrap() = Instant::now() + Duration::from_millis(300);
                    }
                });
            }
        });
        Self { address, cut, delay, byte_limit, task }
    }
}

/// Copies bytes with a latency; chunks are pipelined, so throughput is not limited.
async fn copy_delayed(
    from: &mut Take<ReadHalf<'_>>,
    mut to: WriteHalf<'_>,
    delay: watch::Receiver<Duration>,
) -> std::io::Result<()> {
    let (sent, mut arriving) = mpsc::channel::<(tokio::time::Instant, Vec<u8>)>(1024);
    let read = async move {
        let mut buffer = vec![0; 16 << 10];
        loop {
            let count = from.read(&mut buffer).await?;
            let due = tokio::time::Instant::now() + *delay.borrow();
            if count == 0 || sent.send((due, buffer[..count].to_vec())).await.is_err() {
                return Ok(());
            }
        }
    };
    let write = async move {
        while let Some((due, bytes)) = arriving.recv().await {
            tokio::time::sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(|((), ())| ())
}

pub struct Node {
    pub id: u32,
    pub directory: TempDir,
    pub address: SocketAddr,
    /// If set, the other controllers connect through it.
    pub proxy: Option<Proxy>,
    pub handle: Option<ControllerHandle>,
}

pub struct Cluster {
    pub nodes: Vec<Node>,
    pub voters: Vec<ConfiguredVoter>,
    pub settings: ControllerSettings,
    pub cluster_id: Option<ClusterId>,
    /// Applies to all controllers that are started from now on.
    pub listener_access: ListenerAccess,
    /// If set, they listen with TLS.
    pub tls: Option<ServerTls>,
    pub dialer: Dialer,
    pub first_user: Option<FirstUser>,
    pub fatal_errors: Arc<Mutex<Vec<String>>>,
}

impl Cluster {
    /// Starts `count` controllers that form a cluster.
    pub async fn start(count: u32, settings: ControllerSettings) -> Self {
        let mut cluster = Self::prepare(count, settings);
        for id in 1..=count {
            cluster.run(id).await.unwrap();
        }
        cluster
    }

    /// Prepares directories and ports.
    pub fn prepare(count: u32, settings: ControllerSettings) -> Self {
        // `RUST_LOG=info` shows the controllers' logs.
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
        let nodes: Vec<Node> = (1..=count).map(node).collect();
        let voter =
            |node: &Node| ConfiguredVoter { node: NodeId::new(node.id), address: node.address.to_string() };
        let voters = nodes.iter().map(voter).collect();
        let listener_access = ListenerAccess::open("CONTROLLER");
        Self {
            nodes,
            voters,
            settings,
            cluster_id: None,
            listener_access,
            tls: None,
            dialer: Dialer::default(),
            first_user: None,
            fatal_errors: Arc::default(),
        }
    }

    /// As [`Self::start`], with a proxy in front of each.
    pub async fn start_behind_proxies(count: u32, settings: ControllerSettings) -> Self {
        let mut cluster = Self::prepare(count, settings);
        cluster.add_proxies().await;
        for id in 1..=count {
            cluster.run(id).await.unwrap();
        }
        cluster
    }

    pub async fn add_proxies(&mut self) {
        for (node, voter) in self.nodes.iter_mut().zip(&mut self.voters) {
            let proxy = Proxy::start(node.address).await;
            voter.address = proxy.address.to_string();
            node.proxy = Some(proxy);
        }
    }

    /// Adds a node that is no configured voter.
    pub fn add_node(&mut self, id: u32) {
        self.nodes.push(node(id));
    }

    pub fn node(&mut self, id: u32) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).unwrap()
    }

    pub fn handle(&self, id: u32) -> Option<&ControllerHandle> {
        self.nodes.iter().find(|node| node.id == id).and_then(|node| node.handle.as_ref())
    }

    /// Starts one controller.
    pub async fn run(&mut self, id: u32) -> Result<(), StartError> {
        let fatal_errors = self.fatal_errors.clone();
        let fatal: FatalHook = Arc::new(move |why| fatal_errors.lock().unwrap().push(why));
        let voters = self.voters.clone();
        let settings = self.settings.clone();
        let cluster_id = self.cluster_id;
        let listener_access = self.listener_access.clone();
        let dialer = self.dialer.clone();
        let first_user = self.first_user.clone();
        let tls = self.tls.clone();
        let node = self.node(id);
        let listen = match tls {
            None => Listen::Address(node.address),
            Some(tls) => {
                let socket = tokio::net::TcpListener::bind(node.address).await.unwrap();
                Listen::Other(node.address, Listener::from(socket).with_tls(tls))
            }
        };
        let options = ControllerOptions {
            node_id: NodeId::new(id),
            storage: vltava_storage::RealStorage::shared(),
            directory: node.directory.path().join("metadata"),
            log_engine: None,
            cluster_id,
            voters,
            listen,
            advertised: node.proxy.as_ref().map_or(node.address, |proxy| proxy.address).to_string(),
            settings,
            listener_access,
            dialer,
            first_user,
            on_duplicate: fatal.clone(),
            condition: None,
            diagnostics: Arc::new(|_| String::new()),
            fatal,
        };
        node.handle = Some(Controller::start(options).await?);
        Ok(())
    }

    pub async fn kill(&mut self, id: u32) {
        self.node(id).handle.take().unwrap().kill().await;
    }

    /// Gives a killed controller another port, and updates the voters that all controllers use from their
    /// next start on.
    pub fn move_node(&mut self, id: u32) {
        self.node(id).address = free_address();
        let address = self.node(id).address.to_string();
        if let Some(voter) = self.voters.iter_mut().find(|voter| voter.node.get() == id) {
            voter.address = address;
        }
    }

    /// Wipes a killed controller's disk.
    pub fn wipe(&mut self, id: u32) {
        self.node(id).directory = TempDir::new().unwrap();
    }

    /// Waits for an active controller and returns its node id.
    pub async fn active(&self) -> u32 {
        until("an active controller", async || {
            let running = self
                .nodes
                .iter()
                .filter(|node| node.handle.as_ref().is_some_and(|it| it.metrics().is_active));
            running.map(|node| node.id).next()
        })
        .await
    }

    /// Waits until all running controllers have applied as much as the active one.
    pub async fn wait_until_settled(&self) {
        let active = self.active().await;
        until("all have applied the same", async || {
            let offset = self.handle(active)?.published().image().offset();
            let mut running = self.nodes.iter().filter_map(|node| node.handle.as_ref());
            running.all(|it| it.published().image().offset() == offset).then_some(())
        })
        .await;
    }

    pub fn admin_of(&self, id: u32) -> AdminClient<Channel> {
        AdminClient::new(channel(self.nodes.iter().find(|node| node.id == id).unwrap().address))
    }

    /// The log end that a controller reports.
    pub async fn log_end_of(&self, id: u32) -> RaftPosition {
        let address = self.nodes.iter().find(|node| node.id == id).unwrap().address;
        let response = ControllerClient::new(channel(address)).identify(IdentifyRequest::default()).await;
        response.unwrap().into_inner().last_log.unwrap()
    }

    pub async fn admin(&self) -> AdminClient<Channel> {
        self.admin_of(self.active().await)
    }

    /// Creates a topic on the active controller, retrying while there is none.
    pub async fn create_topic(&self, name: &str, partitions: u32) -> CreatedTopic {
        until("a topic is created", async || {
            let topic = NewTopic {
                name: name.into(),
                partition_count: partitions,
                replication_factor: 1,
                ..NewTopic::default()
            };
            let request =
                CreateTopicsRequest { topics: vec![topic], validate_only: false, topic_ids: Vec::new() };
            let response = unless_retriable(self.admin().await.create_topics(request).await)?.into_inner();
            let created = response.topics.into_iter().next().unwrap();
            match &created.error {
                None => Some(created),
                // An earlier attempt whose response was lost.
                Some(error) if error.name == "TOPIC_ALREADY_EXISTS" => Some(created),
                // The broker is not there yet.
                Some(error)
                    if ["BROKER_NOT_AVAILABLE", "INVALID_REPLICATION_FACTOR"].contains(&&*error.name) =>
                {
                    None
                }
                Some(error) => panic!("{error:?}"),
            }
        })
        .await
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.address).collect()
    }

    pub fn assert_no_fatal_errors(&self) {
        assert_eq!(*self.fatal_errors.lock().unwrap(), Vec::<String>::new());
    }
}

/// A unique address, which stays free while its node is down: connections come from 127.0.0.1 and take ports
/// there only.
fn free_address() -> SocketAddr {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    let [.., high, low] = std::process::id().to_be_bytes();
    SocketAddr::from(([127, high, low, 2], 7000 + TAKEN.fetch_add(1, Ordering::Relaxed)))
}

fn node(id: u32) -> Node {
    Node { id, directory: TempDir::new().unwrap(), address: free_address(), proxy: None, handle: None }
}

/// The state of a fake broker.
#[derive(Clone, Debug, Default)]
pub struct BrokerView {
    pub image: Image,
    pub epoch: u64,
    pub state: i32,
    pub sessions: u32,
    pub snapshots: u32,
    /// How many messages the last snapshot had.
    pub snapshot_parts: usize,
    pub may_shut_down: bool,
    /// The heartbeat interval and the session timeout, in milliseconds.
    pub timing: (u32, u32),
    /// How many heartbeats were answered.
    pub answered: u32,
    pub last_error: String,
}

/// A broker that registers, sends heartbeats and follows the feed, from session to session.
pub struct FakeBroker {
    pub view: watch::Receiver<BrokerView>,
    pub wants_shutdown: watch::Sender<bool>,
    /// While this is `false`, the broker keeps its session open but sends no heartbeats.
    pub sends_heartbeats: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Drop for FakeBroker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl FakeBroker {
    pub fn start(id: u32, incarnation: u128, controllers: Vec<SocketAddr>) -> Self {
        let (sender, view) = watch::channel(BrokerView::default());
        let (wants_shutdown, wants) = watch::channel(false);
        let (sends_heartbeats, beating) = watch::channel(true);
        let task = tokio::spawn(async move {
            loop {
                if let Some(leader) = find_leader(&controllers).await {
                    let error = session(id, incarnation, leader, &sender, wants.clone(), beating.clone())
                        .await
                        .unwrap_err();
                    sender.send_modify(|view| view.last_error = error.to_string());
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        Self { view, wants_shutdown, sends_heartbeats, task }
    }

    pub async fn until(&self, what: &str, condition: impl Fn(&BrokerView) -> bool) -> BrokerView {
        until(what, async || Some(self.view.borrow().clone()).filter(|view| condition(view))).await
    }

    pub async fn active(&self) -> BrokerView {
        self.until("the broker is active", |view| view.state == BrokerState::Active as i32).await
    }
}

pub async fn find_leader(controllers: &[SocketAddr]) -> Option<SocketAddr> {
    for address in controllers {
        let result = ControllerClient::new(channel(*address)).identify(IdentifyRequest::default()).await;
        if let Ok(response) = result
            && let Ok(leader) = response.get_ref().leader_address.parse()
        {
            return Some(leader);
        }
    }
    None
}

async fn session(
    id: u32,
    incarnation: u128,
    leader: SocketAddr,
    view: &watch::Sender<BrokerView>,
    wants_shutdown: watch::Receiver<bool>,
    sends_heartbeats: watch::Receiver<bool>,
) -> Result<(), Status> {
    let (out, outbound) = mpsc::channel(16);
    let register = RegisterBroker {
        node_id: id,
        incarnation_id: incarnation.to_be_bytes().to_vec().into(),
        endpoints: vec![grpc_endpoint(id)],
        directories: vec![(u128::from(id) << 64 | 1).to_be_bytes().to_vec().into()],
        metadata_offset: view.borrow().image.offset().get(),
        levels: Some(vltava_model::LevelRange::SUPPORTED.into()),
        ..RegisterBroker::default()
    };
    out.send(BrokerMessage { message: Some(broker_message::Message::Register(register)) }).await.unwrap();
    let mut client = ControllerClient::new(channel(leader)).max_decoding_message_size(64 << 20);
    let mut inbound = client.session(Request::new(ReceiverStream::new(outbound))).await?.into_inner();
    let mut beat = tokio::time::interval(Duration::from_millis(50));
    let mut snapshot_parts = Vec::new();
    view.send_modify(|view| view.sessions += 1);
    loop {
        tokio::select! {
            _ = beat.tick() => {
                if !*sends_heartbeats.borrow() {
                    continue;
                }
                let heartbeat = Heartbeat {
                    metadata_offset: view.borrow().image.offset().get(),
                    wants_shutdown: *wants_shutdown.borrow(),
                    ..Heartbeat::default()
                };
                let _ = out.try_send(BrokerMessage { message: Some(broker_message::Message::Heartbeat(heartbeat)) });
            }
            message = inbound.message() => {
                let Some(message) = message? else { return Err(Status::unavailable("closed")) };
                handle_message(view, &mut snapshot_parts, message.message.unwrap())?;
            }
        }
    }
}

fn grpc_endpoint(id: u32) -> vltava_proto::v1::Endpoint {
    vltava_proto::v1::Endpoint { listener: "GRPC".into(), host: "127.0.0.1".into(), port: 7000 + id }
}

fn handle_message(
    view: &watch::Sender<BrokerView>,
    snapshot_parts: &mut Vec<vltava_proto::v1::MetadataSnapshot>,
    message: controller_message::Message,
) -> Result<(), Status> {
    use controller_message::Message;
    match message {
        Message::Registered(registered) => view.send_modify(|view| view.epoch = registered.broker_epoch),
        Message::Heartbeat(reply) => view.send_modify(|view| {
            view.state = reply.state;
            view.may_shut_down = reply.may_shut_down;
            view.answered += 1;
            view.timing = (reply.heartbeat_interval_ms, reply.session_timeout_ms);
        }),
        Message::Records(records) => view.send_modify(|view| {
            view.image.apply(MetadataOffset::new(records.base_offset), &records.records).unwrap();
        }),
        Message::SnapshotPart(part) => snapshot_parts.push(part),
        Message::Snapshot(mut snapshot) => view.send_modify(|view| {
            view.snapshot_parts = snapshot_parts.len() + 1;
            snapshot.records.splice(..0, snapshot_parts.drain(..).flat_map(|part| part.records));
            view.image.load_snapshot(&snapshot).unwrap();
            view.snapshots += 1;
        }),
        Message::Error(error) => return Err(vltava_proto::status::from_detail(error)),
    }
    Ok(())
}

/// `None` for an error that a client would retry. Any other error fails the test.
pub fn unless_retriable<T>(result: Result<T, tonic::Status>) -> Option<T> {
    let check = |status: &tonic::Status| {
        let refusal = vltava_proto::status::refusal_of(status);
        assert_ne!(refusal.code.class(), vltava_model::ErrorClass::GiveUp, "{refusal}");
    };
    result.inspect_err(check).ok()
}
