//! Assembles a node: listeners, HTTP, controller and broker. They are stopped in the opposite order.
//!
//! `server` runs one node, `dev` several. Each component gets all of its dependencies here.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use vltava_access::Access;
use vltava_broker::{Broker, BrokerHandle};
use vltava_broker_core::options::{BrokerOptions, TieringOptions};
use vltava_controller::{Controller, ControllerHandle};
use vltava_model::NodeId;
use vltava_model::locking::MutexExt;
use vltava_node::bind::BindError;
use vltava_node::config::{Config, ListenerName, Listeners};
use vltava_node::fatal::{Fatal, FatalHandler};
use vltava_node::health::{Component, Health, Readiness};
use vltava_node::http::{self, Pages};
use vltava_node::limits::Descriptors;
use vltava_node::metrics::Metrics;
use vltava_node::shutdown::Stages;
use vltava_node::watchdog::Watchdog;
use vltava_proto::diagnostics::DiagnosticsHook;
use vltava_remote_log::Store;
use vltava_storage::{FilePool, RealStorage, Storage};
use vltava_threads::SideRuntime;

use super::console_access::ConsoleAccess;
use super::disk_metrics::{self, DiskMetrics};
use super::file_access::{self, ForbiddenFiles};
use super::listeners::{HttpServer, open};
use super::mounts::{self, MissingMounts};
use super::open_listeners::OpenListeners;
use super::security::{Security, SecurityError};
use super::{diagnostics, metrics, options, schema_registry};

/// The interval of readiness checks while a component is not ready.
const HEALTH_INTERVAL: Duration = Duration::from_millis(100);
/// The interval while it is ready.
const HEALTH_INTERVAL_READY: Duration = Duration::from_millis(500);
/// The limit for closing a broker, after its leaderships were handed over.
const CLOSE_BROKER_TIMEOUT: Duration = Duration::from_secs(30);
const CLOSE_CONTROLLER_TIMEOUT: Duration = Duration::from_secs(20);
/// The limit for HTTP responses that are being sent.
const CLOSE_HTTP_TIMEOUT: Duration = Duration::from_secs(2);
/// With a second thread, heartbeats continue during a long decision.
const CONTROL_THREADS: usize = 2;
/// The schema registry may use one in this many of the broker's connections.
const REGISTRY_CONNECTION_SHARE: usize = 4;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Security(#[from] SecurityError),
    #[error(transparent)]
    Ownership(#[from] ForbiddenFiles),
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error("cannot set up a listener or start a thread: {0}")]
    Listener(#[from] io::Error),
    #[error("the controller did not start: {0}")]
    Controller(#[from] vltava_controller::StartError),
    #[error("{0}: check remote.log.storage.url, and the settings for it in the environment")]
    RemoteStore(#[from] vltava_remote_log::StoreError),
    #[error("the broker did not start: {0}")]
    Broker(#[from] vltava_broker::StartError),
    #[error("the node did not start: {0}")]
    Interrupted(#[from] tokio::task::JoinError),
}

/// A component that other tasks read until [`Self::take`] removes it to be stopped.
struct SharedComponent<T>(Arc<Mutex<Option<T>>>);

impl<T> Clone for SharedComponent<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> SharedComponent<T> {
    fn new(part: Option<T>) -> Self {
        Self(Arc::new(Mutex::new(part)))
    }

    fn set(&self, part: T) {
        *self.0.locked() = Some(part);
    }

    /// `None` after the component was removed.
    fn read<R>(&self, read: impl FnOnce(&T) -> R) -> Option<R> {
        self.0.locked().as_ref().map(read)
    }

    fn take(&self) -> Option<T> {
        self.0.locked().take()
    }
}

pub struct NodeHandle {
    id: NodeId,
    listeners: Listeners,
    health: Health,
    components: Vec<Component>,
    watchers: Vec<JoinHandle<()>>,
    controller: SharedComponent<ControllerHandle>,
    broker: SharedComponent<BrokerHandle>,
    http: Option<HttpServer>,
    schema_registry: Option<HttpServer>,
    hand_over_limit: Duration,
    /// Runs until it is dropped.
    _watchdog: Watchdog,
    _control_runtime: Arc<SideRuntime>,
}

/// Starts a node. Its ports are bound when this returns; `health()` has its readiness. `descriptors`
/// limits its open files and connections. `state` receives the reason while the start waits for a volume. The node
/// remembers its volumes in `mount_notes_dir`.
pub fn run_node(
    config: Config,
    version: &'static str,
    descriptors: Descriptors,
    fatal: FatalHandler,
    state: watch::Sender<String>,
    mount_notes_dir: Option<PathBuf>,
) -> LocalBoxFuture<'static, Result<NodeHandle, StartError>> {
    // Unless it is boxed, a future is compiled in the crate that polls it, and the binary is recompiled for every commit.
    Box::pin(start(config, version, descriptors, fatal, state, mount_notes_dir))
}

async fn start(
    mut config: Config,
    version: &'static str,
    descriptors: Descriptors,
    fatal: FatalHandler,
    state: watch::Sender<String>,
    mount_notes_dir: Option<PathBuf>,
) -> Result<NodeHandle, StartError> {
    let configured = config.clone();
    let (security, console) = vltava_threads::offload_waiting(move || {
        let security = Security::open(&configured)?;
        Ok::<_, StartError>((Arc::new(security), ConsoleAccess::open(&configured)?))
    })
    .await??;
    let unmounted_dirs = wait_for_mounts(&config, mount_notes_dir, &security, &state).await?;
    let mut storage = config.storage.clone();
    storage.log_dirs.retain(|dir| !unmounted_dirs.contains(dir));
    let roles = config.roles;
    vltava_threads::offload_waiting(move || file_access::check(&storage, roles)).await??;
    for warning in config.warnings.iter().chain(&security.warnings) {
        tracing::warn!(node = %config.node_id, "{warning}");
    }
    // Listeners first, so that a port in use is reported before any file is opened.
    let OpenListeners { http, grpc, client_grpc, kafka, registry, control } =
        OpenListeners::open::<StartError>(&mut config).await?;
    if let Some(bytes) = vltava_node::memory::limit() {
        vltava_schemas::limit_decoders(bytes);
    }
    let health = Health::new();
    // Register all components before HTTP serves the health, so that the node is not ready before a slow one
    // is.
    let controller_health = control.is_some().then(|| health.component("controller"));
    let broker_health = grpc.is_some().then(|| health.component("broker"));
    let metrics = Metrics::new();
    let watchdog = Watchdog::start(&Handle::current(), &metrics)?;
    let diagnostics = diagnostics::hook(&config, version, health.clone(), metrics.clone());
    // One each, since controller and broker follow the metadata by themselves.
    let control = control.map(|listener| (listener, security.access()));
    let grpc = grpc.map(|listener| (listener, security.access()));
    let of_broker = grpc.iter().map(|(_, access)| access.clone());
    let rules: Vec<Arc<Access>> = of_broker.chain(control.iter().map(|(_, access)| access.clone())).collect();
    let metrics_check = rules.first().and_then(|access| security.metrics_check(access));
    let controller = SharedComponent::new(None);
    let console = console.map(|console| {
        let controller = controller.clone();
        let image = move || controller.read(|controller: &ControllerHandle| controller.published().image());
        vltava_console::router(console.options(&config, image))
    });
    let console = console.transpose()?;
    let pages = Pages { health: health.clone(), metrics: metrics.clone(), metrics_check, console };
    let certificates = &security.certificates;
    let http = http.map(|listener| {
        let listener = certificates.secure(&ListenerName::Http, listener);
        HttpServer::spawn(ListenerName::Http, |stop| http::serve(listener, pages, stop))
    });
    let mut components = Vec::new();
    let mut watchers = Vec::new();
    metrics.source(move || metrics::access(&rules));
    let key_dir = config.storage.log_dirs.iter().find(|dir| !unmounted_dirs.contains(dir));
    watchers.extend(security.issuers.spawn_readers(key_dir));
    let issuers = security.issuers.clone();
    metrics.source(move || issuers.samples());
    if !certificates.is_empty() {
        let shown = certificates.clone();
        metrics.source(move || shown.samples());
        watchers.push(tokio::spawn(certificates.clone().watch()));
    }

    let tiering = match config.tiering.clone().filter(|_| config.roles.broker()) {
        Some(config) => Some(TieringOptions { store: Store::open(&config.url)?, config }),
        None => None,
    };
    let files = FilePool::new(RealStorage::shared(), descriptors.files, std::thread::sleep);
    let control_runtime = Arc::new(SideRuntime::start(|builder| {
        builder
            .worker_threads(CONTROL_THREADS)
            .thread_name("vltava-control")
            .on_thread_park(vltava_threads::run_idle_hook)
    })?);
    if let Some((listener, access)) = control {
        let starter = ControllerStarter {
            runtime: control_runtime.clone(),
            config: config.clone(),
            security: security.clone(),
            access,
            storage: files.storage(),
            diagnostics: diagnostics.clone(),
            fatal: fatal.clone(),
        };
        controller.set(starter.start(listener).await?);
        watchers.push(tokio::spawn(renew_controller(starter, controller.clone())));
    }
    if let Some(component) = controller_health {
        components.push(component.clone());
        let (watched, counted) = (controller.clone(), controller.clone());
        watchers.push(watch_readiness(component, move || {
            Some(watched.read(ControllerHandle::readiness).unwrap_or_else(|| Err("starting over".to_owned())))
        }));
        metrics.source(move || counted.read(metrics::controller).unwrap_or_default());
    }

    let mut registry_server = None;
    let broker = SharedComponent::new(match grpc {
        None => None,
        Some((listener, access)) => {
            let options = options::broker(
                &config,
                &security,
                &access,
                files,
                descriptors.connections,
                &diagnostics,
                &fatal,
            );
            let control_runtime = control_runtime.handle().cloned();
            let options = BrokerOptions { tiering, unmounted_dirs, control_runtime, ..options };
            let listener = certificates.secure(&ListenerName::Grpc, listener);
            // Reads journals, which blocks.
            let start = tokio::task::spawn_blocking(move || Broker::start(options, listener));
            let started = start.await.map_err(StartError::from).and_then(|started| Ok(started?));
            let mut broker = match started {
                Ok(broker) => broker,
                Err(error) => {
                    if let Some(controller) = controller.take() {
                        controller.shutdown().await;
                    }
                    return Err(error);
                }
            };
            watchers.extend(security.issuers.spawn_writers(broker.state(), key_dir));
            for (name, listener) in client_grpc {
                let listener = certificates.secure(&name, listener);
                broker.serve_grpc_clients(security.listener_access(&name, &access), listener);
            }
            for (name, port) in kafka {
                let listener_access = security.listener_access(&name, &access);
                let certificates = certificates.clone();
                let fatal = fatal.clone();
                let listen = move || match port.listen() {
                    Ok(listener) => Some(certificates.secure(&name, listener)),
                    Err(error) => {
                        fatal.die(Fatal::Broker, format!("cannot open the listener {name}: {error}"));
                        None
                    }
                };
                broker.serve_kafka_once_started(listener_access, Box::new(listen));
            }
            let name = ListenerName::SchemaRegistry;
            let api = schema_registry::install(&config, &broker, security.listener_access(&name, &access));
            registry_server = registry.map(|listener| {
                let incoming = certificates
                    .secure(&name, listener)
                    .incoming(broker.client_connection_limits(name.as_str()));
                let router = vltava_registry_api::router(api);
                let connections_max = descriptors.connections / REGISTRY_CONNECTION_SHARE;
                HttpServer::spawn(name, |stop| http::serve_router(incoming, connections_max, router, stop))
            });
            Some(broker)
        }
    });
    if let Some(component) = broker_health {
        components.push(component.clone());
        let (watched, counted) = (broker.clone(), broker.clone());
        let issuers = security.issuers.clone();
        watchers.push(watch_readiness(component, move || {
            Some(watched.read(BrokerHandle::ready)?.and(issuers.readiness()))
        }));
        metrics.source(move || counted.read(metrics::broker).unwrap_or_default());
        let (measured, shown) = (DiskMetrics::default(), broker.clone());
        watchers.push(tokio::spawn(measure(broker.clone(), measured.clone())));
        // Only while the broker runs.
        metrics.source(move || shown.read(|_| measured.samples()).unwrap_or_default());
    }

    for listener in config.listeners.iter() {
        tracing::info!(node = %config.node_id, "listening on {listener}");
    }
    Ok(NodeHandle {
        id: config.node_id,
        listeners: config.listeners,
        health,
        components,
        watchers,
        controller,
        broker,
        http,
        schema_registry: registry_server,
        hand_over_limit: config.broker.controlled_shutdown_timeout,
        _watchdog: watchdog,
        _control_runtime: control_runtime,
    })
}

/// Returns the log directories that stay offline. While the node waits, it serves only `/health/live`, so that a
/// platform does not replace the machine, and other nodes find its ports closed.
async fn wait_for_mounts(
    config: &Config,
    notes_dir: Option<PathBuf>,
    security: &Security,
    state: &watch::Sender<String>,
) -> Result<Vec<PathBuf>, StartError> {
    let mut missing = MissingMounts::find(config, notes_dir.as_deref()).await;
    if missing.required.is_some() {
        let health = Health::new();
        let readiness = health.component("volumes");
        let metrics_check = security.metrics_check(&security.access());
        let pages = Pages { health, metrics: Metrics::new(), metrics_check, console: None };
        let http = open(&mut config.clone(), &ListenerName::Http).await?.map(|listener| {
            let listener = security.certificates.secure(&ListenerName::Http, listener);
            HttpServer::spawn(ListenerName::Http, |stop| http::serve(listener, pages, stop))
        });
        missing = mounts::wait(config, notes_dir.as_deref(), &readiness, state).await;
        if let Some(server) = http {
            Stages::new().then("closing HTTP", CLOSE_HTTP_TIMEOUT, server.close()).run().await;
        }
    }
    for dir in &missing.log_dirs {
        tracing::error!(
            directory = %dir.display(),
            "a log directory is offline because its volume is not mounted: mount it, then restart the node. If it \
             is no longer on a volume, {}",
            missing.remedy
        );
    }
    mounts::update_notes(config, notes_dir).await;
    Ok(missing.log_dirs)
}

/// Starts the controller again whenever its metadata directory has to take a new identity. The broker keeps running.
async fn renew_controller(starter: ControllerStarter, controller: SharedComponent<ControllerHandle>) {
    while let Some(due) = controller.read(ControllerHandle::retirement_due) {
        due.await;
        let Some(retiring) = controller.take() else { return };
        match starter.renew(retiring).await {
            Ok(renewed) => controller.set(renewed),
            Err(error) => starter.fatal.die(Fatal::Controller, error),
        }
    }
}

/// What every start of a node's controller needs.
#[derive(Clone)]
struct ControllerStarter {
    runtime: Arc<SideRuntime>,
    config: Config,
    security: Arc<Security>,
    access: Arc<Access>,
    storage: Arc<dyn Storage>,
    diagnostics: DiagnosticsHook,
    fatal: FatalHandler,
}

impl ControllerStarter {
    async fn start(&self, listener: TcpListener) -> Result<ControllerHandle, StartError> {
        let Self { config, security, access, storage, diagnostics, fatal, .. } = self.clone();
        // A socket is polled by the runtime in which it was registered.
        let listener = listener.into_std()?;
        let start = async move {
            let listener = TcpListener::from_std(listener)?;
            let options =
                options::controller(&config, &security, &access, storage, listener, &diagnostics, &fatal)?;
            Ok(Controller::start(options).await?)
        };
        self.runtime.run(start).await
    }

    async fn renew(&self, retiring: ControllerHandle) -> Result<ControllerHandle, StartError> {
        retiring.retire().await.map_err(vltava_controller::StartError::from)?;
        let listener = open(&mut self.config.clone(), &ListenerName::Controller).await?;
        self.start(listener.expect("a controller has this listener")).await
    }
}

/// Measures the broker's disks until the broker is stopped.
async fn measure(broker: SharedComponent<BrokerHandle>, sizes: DiskMetrics) {
    while let Some(measuring) = broker.read(BrokerHandle::measure) {
        sizes.set(measuring.await);
        tokio::time::sleep(disk_metrics::MEASURE_INTERVAL).await;
    }
}

/// Updates the readiness of a component until the component is stopped.
fn watch_readiness(
    component: Component,
    ask: impl Fn() -> Option<Result<(), String>> + Send + 'static,
) -> JoinHandle<()> {
    tokio::spawn(async move {
        loop {
            let pause = match ask() {
                Some(Ok(())) => {
                    component.set(Readiness::Ready);
                    HEALTH_INTERVAL_READY
                }
                Some(Err(reason)) => {
                    component.set(Readiness::NotReady(reason));
                    HEALTH_INTERVAL
                }
                None => return,
            };
            vltava_threads::next_tick(pause).await;
        }
    })
}

impl NodeHandle {
    pub fn id(&self) -> NodeId {
        self.id
    }

    pub fn listeners(&self) -> &Listeners {
        &self.listeners
    }

    pub fn health(&self) -> &Health {
        &self.health
    }

    /// Hands over leaderships, and stops the broker. The node is not ready from then on, and the process is expected to exit.
    pub async fn stop_broker(&mut self) {
        self.watchers.drain(..).for_each(|watcher| watcher.abort());
        self.components.iter().for_each(|component| component.not_ready("stopping"));
        if let Some(server) = self.schema_registry.take() {
            Stages::new().then("closing the schema registry", CLOSE_HTTP_TIMEOUT, server.close()).run().await;
        }
        let Some(broker) = self.broker.take() else { return };
        // The exit frees this memory at once. Dropping it takes seconds with many partitions, because each has several
        // `ArcSwap`s, and dropping one visits the slots of every thread that has used any.
        std::mem::forget(broker.state().partitions());
        let limit = self.hand_over_limit + CLOSE_BROKER_TIMEOUT;
        // The broker has logged whether all leaderships were handed over.
        let close = async move { _ = broker.shutdown().await };
        Stages::new().then("handing over and closing the broker", limit, close).run().await;
    }

    /// Stops the broker, then the controller, then HTTP.
    pub async fn stop(mut self) {
        self.stop_broker().await;
        let mut stages = Stages::new();
        if let Some(controller) = self.controller.take() {
            stages = stages.then("closing the controller", CLOSE_CONTROLLER_TIMEOUT, controller.shutdown());
        }
        if let Some(server) = self.http.take() {
            stages = stages.then("closing HTTP", CLOSE_HTTP_TIMEOUT, server.close());
        }
        stages.run().await;
    }
}
