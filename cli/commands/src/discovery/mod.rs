//! Lets `--server` name Kafka listeners, by routing the client's connections to the gRPC listeners behind them.
//!
//! Discovery is part of connecting, so the retries and timeouts of each command apply to it, and a broker that is
//! still starting needs no special case.
//!
//! | module | contents |
//! |---|---|
//! | `protection` | the TLS settings of discovered connections, which never weaken those of the Kafka listener |
//! | `targets` | the addresses at which a broker's gRPC listener may be, and the check that it is the right one |

mod protection;
mod targets;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, OnceCell};
use vltava_client::{Client, ClientError, ClientOptions, Security};
use vltava_kafka_client::{Error, GrpcListeners, KafkaListener, PropertiesFile, Protocol};
use vltava_model::ErrorCode;
use vltava_proto::v1::MetadataRequest;
use vltava_transport::{Dialer, Route, RouteFuture, Router};

use self::protection::Protection;
use self::targets::Target;
use crate::exit::{CliError, CliResult, Failure};

/// Addresses with the default gRPC port are used without a check.
const GRPC_PORT_SUFFIX: &str = ":7092";

/// The same limits as those of a gRPC channel: for connecting, and for a server that is silent afterwards.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The head start of a broker's advertised address over its published one, as RFC 8305 recommends.
const FALLBACK_DELAY: Duration = Duration::from_millis(250);

/// Clones share what has been discovered.
#[derive(Clone)]
pub struct Discovery(Arc<State>);

struct State {
    /// Without the router.
    security: Security,
    properties: Option<Arc<PropertiesFile>>,
    protection: Protection,
    servers: BTreeMap<String, Server>,
    /// Set when a server has answered in HTTP/2. All are then used as they are.
    is_grpc: AtomicBool,
    /// Set when a Kafka listener has answered.
    cluster: OnceLock<Cluster>,
    /// Notified when a server gets its `failure`.
    failures: Notify,
}

#[derive(Default)]
struct Server {
    route: OnceCell<Route>,
    /// An error that a retry would only repeat.
    failure: OnceLock<CliError>,
}

struct Cluster {
    dialer: Dialer,
    /// By advertised gRPC address.
    brokers: BTreeMap<String, Broker>,
}

struct Broker {
    target: Target,
    route: OnceCell<Route>,
}

enum RouteError {
    /// The client retries, or reports it as a network error.
    Transient(String),
    /// The TLS settings do not fit the server. The client reports that as it does without discovery.
    Tls(String),
    Permanent(CliError),
}

impl Discovery {
    /// `None` if there is nothing to discover.
    pub fn new(servers: &[String], security: &Security, properties: Option<PropertiesFile>) -> Option<Self> {
        if servers.iter().any(|server| server.ends_with(GRPC_PORT_SUFFIX)) {
            return None;
        }
        let properties = properties.map(Arc::new);
        Some(Self(Arc::new(State {
            security: security.clone(),
            protection: Protection::new(security.dialer().clone(), properties.clone()),
            properties,
            servers: servers.iter().map(|server| (server.clone(), Server::default())).collect(),
            is_grpc: AtomicBool::new(false),
            cluster: OnceLock::new(),
            failures: Notify::new(),
        })))
    }

    /// The settings for clients whose connections this discovery routes.
    pub fn routed_security(&self) -> Security {
        let security = self.0.security.clone();
        let dialer = security.dialer().clone().with_router(Arc::new(self.clone()));
        security.with_dialer(dialer)
    }

    /// Runs a command. If discovery fails permanently, the result is that error with its own exit code: the command
    /// would see only a network error, and retry.
    pub async fn supervise(&self, command: LocalBoxFuture<'_, CliResult>) -> CliResult {
        let servers = || self.0.servers.values();
        let all_failed = async {
            while !servers().all(|server| server.failure.get().is_some()) {
                self.0.failures.notified().await;
            }
        };
        let result = tokio::select! {
            result = command => result,
            () = all_failed => Err(CliError::new(Failure::Unavailable, "no server can be used")),
        };
        if servers().any(|server| server.route.initialized()) {
            return result;
        }
        result.map_err(|error| servers().find_map(|server| server.failure.get().cloned()).unwrap_or(error))
    }
}

impl fmt::Debug for Discovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Discovery").field(&self.0.servers.keys()).finish()
    }
}

impl Router for Discovery {
    fn route(&self, address: &str) -> RouteFuture {
        let state = self.0.clone();
        let address = address.to_owned();
        // A task, because a channel stops polling when its request times out, and other channels may be waiting.
        let task = tokio::spawn(async move {
            state.route(&address).await.map_err(|error| match error {
                RouteError::Transient(message) => io::Error::other(message),
                RouteError::Tls(message) => io::Error::new(io::ErrorKind::InvalidData, message),
                RouteError::Permanent(error) => io::Error::other(error.to_string()),
            })
        });
        Box::pin(async move { task.await.map_err(io::Error::other)? })
    }
}

impl State {
    fn direct(&self, address: &str) -> Route {
        Route::direct(address, self.security.dialer().clone())
    }

    async fn route(&self, address: &str) -> Result<Route, RouteError> {
        if self.is_grpc.load(Ordering::Relaxed) {
            return Ok(self.direct(address));
        }
        if let Some(server) = self.servers.get(address) {
            return self.route_to_server(address, server).await;
        }
        let Some(cluster) = self.cluster.get() else { return Ok(self.direct(address)) };
        match cluster.brokers.get(address) {
            Some(broker) => self.route_to_broker(broker, &cluster.dialer).await,
            // A controller, or a broker that has joined since.
            None => Ok(Route::direct(address, cluster.dialer.clone())),
        }
    }

    async fn route_to_server(&self, address: &str, server: &Server) -> Result<Route, RouteError> {
        if let Some(failure) = server.failure.get() {
            return Err(RouteError::Permanent(failure.clone()));
        }
        let route = server.route.get_or_try_init(|| self.identify(address)).await;
        if let Err(RouteError::Permanent(failure)) = &route {
            server.failure.get_or_init(|| failure.clone());
            self.failures.notify_one();
        }
        route.cloned()
    }

    async fn identify(&self, address: &str) -> Result<Route, RouteError> {
        match self.detect(address).await? {
            Protocol::Kafka(listener) => return self.discover(address, *listener).await,
            Protocol::Http2 => {}
            Protocol::Unknown => self.check_is_grpc(address).await?,
        }
        self.is_grpc.store(self.cluster.get().is_none(), Ordering::Relaxed);
        Ok(self.direct(address))
    }

    /// Makes a gRPC call without credentials. A proxy may close a connection that is not HTTP/2, but so does the
    /// Kafka listener of a broker that is starting, which must get neither credentials nor the command's request.
    async fn check_is_grpc(&self, address: &str) -> Result<(), RouteError> {
        let options = ClientOptions { servers: vec![address.to_owned()], request_timeout: CONNECT_TIMEOUT };
        let log = Client::secured(options, self.security.clone()).and_then(|client| client.log(address));
        let mut log = log.map_err(|error| RouteError::Permanent(CliError::usage(error)))?;
        let call = log.metadata(MetadataRequest { topics: Vec::new(), brokers_only: true });
        let problem = match tokio::time::timeout(CONNECT_TIMEOUT, call).await {
            Err(_) => "does not respond",
            // Only the errors of a connection have a source. A refusal is a response too.
            Ok(Err(status)) if std::error::Error::source(&status).is_some() => {
                let error = ClientError::from(status);
                if error.code() == ErrorCode::InvalidConfig {
                    return Err(RouteError::Tls(error.message().to_owned()));
                }
                "closed the connection, as a broker does while it starts or has too many connections"
            }
            Ok(_) => return Ok(()),
        };
        Err(RouteError::Transient(format!("{address} {problem}")))
    }

    async fn detect(&self, address: &str) -> Result<Protocol, RouteError> {
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, self.security.dialer().dial(address)).await;
        match stream.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(stream) => Ok(Protocol::detect(address, stream, RESPONSE_TIMEOUT).await),
            // The TLS handshake failed.
            Err(error)
                if matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) =>
            {
                Ok(Protocol::Unknown)
            }
            Err(error) => Err(RouteError::Transient(format!("cannot connect to {address}: {error}"))),
        }
    }

    /// The route to the gRPC listener of the broker that has this Kafka listener.
    async fn discover(&self, address: &str, listener: KafkaListener) -> Result<Route, RouteError> {
        let listeners = listener.grpc_listeners(self.properties.clone()).await;
        let listeners = listeners.map_err(|error| self.kafka_error(address, error))?.ok_or_else(|| {
            RouteError::Permanent(CliError::usage(format!(
                "{address} is a Kafka listener that names no gRPC listener, so it is not Vltava, or is Vltava 0.4 or \
                 earlier\n  for Vltava, give --server the GRPC listener's address (usually port 7092); for Apache \
                 Kafka, use its own tools, or `vltava mirror` to migrate"
            )))
        })?;
        let target = Target::of_responder(&listeners, address)
            .ok_or_else(|| RouteError::Transient(format!("the broker at {address} is still starting")))?;
        let dialer = self.protection.grpc_dialer(address).await.map_err(RouteError::Permanent)?;
        let cluster = self.cluster.get_or_init(|| Cluster::new(&listeners, dialer));
        let route = self.find_route(&target, &cluster.dialer).await?;
        if let Some(broker) = cluster.brokers.get(&target.advertised)
            && (route.address == target.advertised || broker.target.published.is_some())
        {
            // It fails only if another task has a route to this broker already.
            let _ = broker.route.set(route.clone());
        }
        Ok(route)
    }

    fn kafka_error(&self, address: &str, error: Error) -> RouteError {
        match error {
            Error::Properties(message) => RouteError::Permanent(CliError::usage(message)),
            Error::Authentication { reason, .. } => RouteError::Permanent(CliError::failed(format!(
                "{}: the Kafka listener {address} refuses the login: {reason}",
                ErrorCode::SaslAuthenticationFailed
            ))),
            Error::Unreachable { reason, .. } => RouteError::Transient(format!(
                "the Kafka listener {address} did not name its gRPC listener: {reason}; if it requires SASL, give \
                 the credentials in --command-config"
            )),
            error => RouteError::Transient(format!("cannot discover the gRPC listener: {error}")),
        }
    }

    async fn route_to_broker(&self, broker: &Broker, dialer: &Dialer) -> Result<Route, RouteError> {
        broker.route.get_or_try_init(|| self.find_route(&broker.target, dialer)).await.cloned()
    }

    /// The first of a broker's possible addresses at which its cluster answers.
    async fn find_route(&self, target: &Target, dialer: &Dialer) -> Result<Route, RouteError> {
        let mut untried = target.addresses();
        let mut attempts = FuturesUnordered::new();
        let mut rejections = Vec::new();
        loop {
            attempts.extend(untried.next().map(|address| {
                let advertised = target.advertised.clone();
                self.check(target, Route { address, advertised, dialer: dialer.clone() })
            }));
            match tokio::time::timeout(FALLBACK_DELAY, attempts.next()).await {
                Ok(Some(Ok(route))) => return Ok(route),
                Ok(Some(Err(rejection))) => rejections.push(rejection),
                Ok(None) => return Err(self.explain(target, &rejections)),
                Err(_) => {}
            }
        }
    }

    async fn check(&self, target: &Target, route: Route) -> Result<Route, ClientError> {
        let dialer = route.dialer.clone().with_router(Arc::new(route.clone()));
        let options =
            ClientOptions { servers: vec![route.address.clone()], request_timeout: RESPONSE_TIMEOUT };
        let client = Client::secured(options, self.security.clone().with_dialer(dialer))?;
        if target.is_described_by(&client.brokers_at(&route.address).await?) {
            return Ok(route);
        }
        let message = format!("{} belongs to another cluster", route.address);
        Err(ClientError::new(ErrorCode::InconsistentClusterId, message))
    }

    fn explain(&self, target: &Target, rejections: &[ClientError]) -> RouteError {
        let with_code = |code| rejections.iter().find(|rejection| rejection.code() == code);
        let id = target.id;
        if let Some(error) = with_code(ErrorCode::BrokerNotAvailable) {
            return RouteError::Transient(error.message().to_owned());
        }
        if let Some(error) = with_code(ErrorCode::InvalidConfig) {
            return RouteError::Permanent(self.protection.mismatch(id, error.message()));
        }
        if let Some(error) = with_code(ErrorCode::SaslAuthenticationFailed) {
            return RouteError::Permanent(CliError::failed(format!(
                "{error}\n  this is the gRPC listener of broker {id}, which commands use: give credentials that it \
                 accepts in --command-config"
            )));
        }
        let reasons: Vec<_> = rejections.iter().map(ClientError::message).collect();
        let message = format!(
            "the gRPC listener of broker {id}, which commands use, is unreachable: {}\n  {}",
            reasons.join("; "),
            target.remedy()
        );
        match with_code(ErrorCode::RequestTimedOut) {
            Some(_) => RouteError::Transient(message),
            None => RouteError::Permanent(CliError::new(Failure::Unavailable, message)),
        }
    }
}

impl Cluster {
    fn new(listeners: &GrpcListeners, dialer: Dialer) -> Self {
        let brokers = Target::of_all(listeners)
            .map(|target| (target.advertised.clone(), Broker { target, route: OnceCell::new() }));
        Self { dialer, brokers: brokers.collect() }
    }
}
