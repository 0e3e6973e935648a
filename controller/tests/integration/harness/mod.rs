//! Controllers in one process, each with its own port and directory.

mod fake_broker;
mod proxy;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tonic::transport::{Channel, Endpoint};
use vltava_access::ListenerAccess;
use vltava_controller::{
    ConfiguredVoter, Controller, ControllerHandle, ControllerOptions, ControllerSettings, FatalHook,
    FirstUser, Listen, StartError,
};
use vltava_model::{ClusterId, NodeId};
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::*;
use vltava_transport::{Dialer, Listener, ServerTls};

pub use fake_broker::*;
pub use proxy::Proxy;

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

/// `None` for an error that a client would retry. Any other error fails the test.
pub fn unless_retriable<T>(result: Result<T, tonic::Status>) -> Option<T> {
    let check = |status: &tonic::Status| {
        let refusal = vltava_proto::status::refusal_of(status);
        assert_ne!(refusal.code.class(), vltava_model::ErrorClass::GiveUp, "{refusal}");
    };
    result.inspect_err(check).ok()
}
