//! A broker's lifecycle: starts directories, shards, session and listener, and stops them in reverse order.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use vltava_access::ListenerAccess;
use vltava_broker_core::connectivity::{isolation, suspects};
use vltava_broker_core::controller_client::producer_ids;
use vltava_broker_core::directories::{Directories, OpenError, OpenInput};
use vltava_broker_core::options::BrokerOptions;
use vltava_broker_core::quorum::reconcile::{FEED_QUEUE, Reconciler};
use vltava_broker_core::quorum::session::{self, SessionControl};
use vltava_broker_core::quorum::{
    damage, deleted_topics, directory_reports, duplicates, isr, repair_sources,
};
use vltava_broker_core::requests::disks::{self, Directory};
use vltava_broker_core::shard::Shards;
use vltava_broker_core::shard::command::Command;
use vltava_broker_core::shard::handle::ShardHandle;
use vltava_broker_core::shard::proposal::Proposals;
use vltava_broker_core::shard::worker::Worker;
use vltava_broker_core::state::BrokerState;
use vltava_broker_core::{directory_mover, directory_upkeep, disk_reports, scrubber};
use vltava_broker_grpc::listener::GrpcListeners;
use vltava_broker_registry::SchemaRegistry;
use vltava_broker_services::services::Services;
use vltava_node::metrics::Sample;
use vltava_threads::{JoinHandle, Notifier, queue};
use vltava_transport::{ConnectionLimits, Listener};

use crate::kafka_listeners::KafkaListeners;
use crate::{features, samples};

/// How long in-flight requests get to finish at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a pending shutdown logs what it waits for.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(2);

/// Why a broker does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Directories(#[from] OpenError),
    #[error("cannot start a shard's thread: {0}")]
    Thread(std::io::Error),
}

pub struct Broker;

/// The outcome of handing over leadership at shutdown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandOver {
    /// The controller moved the broker's leaderships and ISR places to others, and allowed the shutdown.
    Done,
    /// No controller was reachable, or none allowed the shutdown in time. The broker stopped anyway.
    NotDone,
}

pub struct BrokerHandle {
    state: Arc<BrokerState>,
    services: Services,
    schema_registry: Arc<SchemaRegistry>,
    grpc: GrpcListeners,
    kafka: KafkaListeners,
    shards: Shards,
    threads: Vec<JoinHandle>,
    tasks: JoinSet<()>,
    /// How many of `tasks` run until they are aborted.
    permanent_tasks: usize,
    wants_shutdown: watch::Sender<bool>,
    may_shut_down: watch::Receiver<bool>,
    stopping: watch::Sender<bool>,
}

impl Broker {
    /// Opens the directories, starts shards and services, and begins to look for the active controller.
    /// Blocks while the journals are read.
    pub fn start(options: BrokerOptions, listener: Listener) -> Result<BrokerHandle, StartError> {
        let directories = Arc::new(Directories::open(&OpenInput {
            files: options.files.clone(),
            paths: &options.log_dirs,
            unmounted: &options.unmounted_dirs,
            node: options.node_id,
            cluster: options.cluster_id,
            journal_file_bytes: options.journal_file_bytes,
            min_free_bytes: options.min_free_bytes,
            tail_bytes: options.tail_bytes,
            index_cache_bytes: options.index_cache_bytes,
            evicts_pages: options.evicts_pages,
        })?);
        let state = Arc::new(BrokerState::new(options, directories)?);
        let mut tasks = JoinSet::new();
        // Boxed, so that the runtime's code for tasks is compiled once and not for each of them.
        let mut spawn = |task: Pin<Box<dyn Future<Output = ()> + Send>>| tasks.spawn(task);
        let (proposals, proposed) = mpsc::unbounded_channel();
        spawn(Box::pin(isr::run(state.clone(), proposed)));
        let (shards, threads) = start_shards(&state, &proposals)?;
        let (moved, moves) = mpsc::unbounded_channel();
        spawn(Box::pin(directory_reports::run(state.clone(), moves)));
        let (feed, received) = mpsc::channel(FEED_QUEUE);
        spawn(Box::pin(Reconciler::new(state.clone(), shards.clone(), moved).run(received)));
        let (wants_shutdown, shutdown_requests) = watch::channel(false);
        let (allowed, may_shut_down) = watch::channel(false);
        let control = SessionControl { wants_shutdown: shutdown_requests, may_shut_down: allowed };
        spawn(Box::pin(suspects::run(state.clone())));
        spawn(Box::pin(duplicates::run(state.clone())));
        spawn(Box::pin(damage::run(state.clone())));
        spawn(Box::pin(repair_sources::run(state.clone())));
        spawn(Box::pin(deleted_topics::run(state.clone())));
        let schema_registry = Arc::new(SchemaRegistry::new(state.clone()));
        let services = features::services(&state, schema_registry.clone());
        spawn(Box::pin(directory_upkeep::watch_failures(state.clone(), shards.clone())));
        spawn(Box::pin(directory_upkeep::save_checkpoints(state.clone())));
        spawn(Box::pin(directory_upkeep::clean_up_replicas(state.clone())));
        spawn(Box::pin(disks::watch(state.clone())));
        spawn(Box::pin(disk_reports::run(state.clone())));
        spawn(Box::pin(directory_mover::run(state.clone())));
        spawn(Box::pin(scrubber::run(state.clone())));
        for task in services.background_tasks(&shards) {
            spawn(task);
        }
        spawn(Box::pin(producer_ids::keep_reserve(state.producer_ids.clone())));
        spawn(Box::pin(crate::sampler::run(services.clone())));
        let control_runtime = state.options.control_runtime.clone().unwrap_or_else(Handle::current);
        tasks.spawn_on(session::run(state.clone(), feed, control), &control_runtime);
        tasks.spawn_on(isolation::run(state.clone()), &control_runtime);
        tasks.spawn_on(state.pauses.clone().track(), &control_runtime);
        let permanent_tasks = tasks.len();
        let (stopping, stop) = watch::channel(false);
        let grpc = GrpcListeners::new(&services);
        tasks.spawn(grpc.serve(listener, Box::pin(stopped(stop))));
        let kafka = KafkaListeners::new(services.clone());
        Ok(BrokerHandle {
            state,
            services,
            schema_registry,
            grpc,
            kafka,
            shards,
            threads,
            tasks,
            permanent_tasks,
            wants_shutdown,
            may_shut_down,
            stopping,
        })
    }
}

fn start_shards(
    state: &Arc<BrokerState>,
    proposals: &Proposals,
) -> Result<(Shards, Vec<JoinHandle>), StartError> {
    let origin = Instant::now();
    let mut handles = Vec::new();
    let mut threads = Vec::new();
    for index in 0..state.options.shards.max(1) {
        let notifier = Notifier::new();
        let (sender, commands) = queue::bounded(&notifier, state.options.shard_queue.max(1));
        let handle = ShardHandle::new(sender);
        let worker =
            Worker::new(state.clone(), handle.clone(), proposals.clone(), (notifier, commands), origin);
        let run = move || worker.run();
        let thread = vltava_threads::spawn(&format!("shard-{index}"), run).map_err(StartError::Thread)?;
        handles.push(handle);
        threads.push(thread);
    }
    Ok((Shards::new(handles), threads))
}

/// Waits until the broker stops.
async fn stopped(mut stop: watch::Receiver<bool>) {
    // A dropped handle also means stop.
    let _ = stop.wait_for(|stop| *stop).await;
}

impl BrokerHandle {
    /// Also serves gRPC clients, but not other brokers, on one of the options' `client_grpc_listeners`.
    pub fn serve_grpc_clients(&mut self, listener_access: ListenerAccess, listener: Listener) {
        let stop = Box::pin(stopped(self.stopping.subscribe()));
        let limits = self.client_connection_limits(&listener_access.listener);
        self.tasks.spawn(self.grpc.serve_clients(listener_access, listener, limits, stop));
    }

    /// Also serves the Kafka protocol. `listener_access` has the listener's advertised name, and the
    /// [`Access`](vltava_access::Access) of the broker's options.
    pub fn serve_kafka(&mut self, listener_access: ListenerAccess, listener: Listener) {
        let stop = Box::pin(stopped(self.stopping.subscribe()));
        self.tasks.spawn(self.kafka.serve(
            listener_access,
            Box::pin(std::future::ready(Some(listener))),
            stop,
        ));
    }

    /// Like [`Self::serve_kafka`], but calls `listen` only when the broker serves clients, or has waited for that
    /// for some time.
    pub fn serve_kafka_once_started(
        &mut self,
        listener_access: ListenerAccess,
        listen: Box<dyn FnOnce() -> Option<Listener> + Send>,
    ) {
        let stop = Box::pin(stopped(self.stopping.subscribe()));
        let listening = self.kafka.open_once_started(listen);
        self.tasks.spawn(self.kafka.serve(listener_access, listening, stop));
    }

    pub fn schema_registry(&self) -> &Arc<SchemaRegistry> {
        &self.schema_registry
    }

    /// The connection slots for another listener of clients. It shares those of the Kafka listeners, which leave
    /// some for replication.
    pub fn client_connection_limits(&self, listener: &str) -> ConnectionLimits {
        self.kafka.connection_limits(listener)
    }

    /// The readiness check, which also says that the next machine may be replaced. The error says why the broker is
    /// not ready.
    pub fn ready(&self) -> Result<(), String> {
        self.state.check_ready()?;
        self.state.check_rebuilt()?;
        if self.kafka.are_open() { Ok(()) } else { Err("opening its Kafka listeners".to_owned()) }
    }

    /// All metrics of the broker.
    pub fn samples(&self) -> Vec<Sample> {
        samples::all(&self.services, &self.shards)
    }

    /// Measures the size of the replicas and the free space of the disks.
    pub fn measure(&self) -> impl Future<Output = Vec<Directory>> + Send + use<> {
        disks::describe_directories(self.state.clone(), |_, _| true)
    }

    pub fn state(&self) -> &Arc<BrokerState> {
        &self.state
    }

    /// Hands over leadership, then stops serving and closes everything.
    pub async fn shutdown(mut self) -> HandOver {
        let handed_over = self.hand_over().await;
        if handed_over == HandOver::Done {
            self.kafka.redirect_clients().await;
        }
        self.state.is_stopping.store(true, Ordering::Release);
        self.stopping.send_replace(true);
        self.state.followers.close();
        let permanent_tasks = self.permanent_tasks;
        let drained =
            async { while self.tasks.len() > permanent_tasks && self.tasks.join_next().await.is_some() {} };
        // Streams still open after the timeout are aborted.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
        let began = Instant::now();
        tracing::info!(logs = self.state.partitions().len(), "closing the logs");
        let mut closing = Vec::new();
        for shard in self.shards.iter() {
            let (done, closed) = oneshot::channel();
            shard.send_waiting(Command::Close { done }).await;
            closing.push(closed);
        }
        for closed in closing {
            // A shard that has exited has closed its logs, or never will.
            let _ = closed.await;
        }
        tracing::info!(took_ms = began.elapsed().as_millis() as u64, "closed the logs");
        self.tasks.shutdown().await;
        let state = self.state.clone();
        let threads = std::mem::take(&mut self.threads);
        let closing = vltava_threads::offload_waiting(move || {
            for thread in threads {
                if thread.join().is_err() {
                    tracing::error!("a shard's thread panicked: report a bug with the log");
                }
            }
            state.store_evidence(&state.image());
            state.directories.close(Some(state.broker_epoch()));
        });
        if let Err(error) = closing.await {
            tracing::error!(
                %error,
                "cannot close the log directories: the next start recovers the logs. Report a bug with the \
                 log"
            );
        }
        handed_over
    }

    async fn hand_over(&mut self) -> HandOver {
        if !self.state.is_active() || self.state.controller.node().is_none() {
            return HandOver::NotDone;
        }
        self.wants_shutdown.send_replace(true);
        let timeout = self.state.options.shutdown_timeout;
        let allowed = tokio::time::timeout(timeout, self.may_shut_down.wait_for(|allowed| *allowed));
        let mut allowed = std::pin::pin!(allowed);
        loop {
            tokio::select! {
                allowed = &mut allowed => {
                    if allowed.is_ok() {
                        return HandOver::Done;
                    }
                    tracing::warn!("the controller did not take over all leaderships in time: stopping anyway");
                    return HandOver::NotDone;
                }
                () = tokio::time::sleep(PROGRESS_LOG_INTERVAL) => {
                    tracing::info!(leads = samples::leader_count(&self.state), "waiting for other brokers to take over the leaderships");
                }
            }
        }
    }
}
