//! The processes of the cluster: the real daemons, assembled as in the binary, on simulated network and
//! disks.

use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use vltava_access::ListenerAccess;
use vltava_broker::{AdvertisedEndpoint, Broker, BrokerOptions, GroupOptions, HandOver, TransactionOptions};
use vltava_broker_core::state::BrokerState;
use vltava_controller::{
    ConfiguredVoter, Controller, ControllerHandle, ControllerOptions, ControllerSettings, Listen, decide,
};
use vltava_model::{NodeId, mark_branch};
use vltava_storage::FilePool;
use vltava_threads::simulator;
use vltava_transport::{Dialer, Listener};

use crate::healing;
use crate::host::{self, HostId, Program};
use crate::machine::{Machine, ProcessHandles, Role};
use crate::net::SimListener;
use crate::scheduler;
use crate::settings;

pub const CONTROLLER_PORT: u16 = 7093;
/// For gRPC.
pub const BROKER_PORT: u16 = 7092;
pub const KAFKA_PORT: u16 = 9092;

pub const METADATA_DIR: &str = "/metadata";

/// How often the operator looks for a failed log directory, which only a restart brings back.
const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_secs(8);

const SCRUB_INTERVAL: Duration = Duration::from_secs(10);

const RETENTION_INTERVAL: Duration = Duration::from_secs(4);

/// The brokers' config file. Even with few writes, a compacted topic's segments are sealed within seconds.
const STATIC_CONFIGS: [(&str, &str); 7] = [
    ("log.journal.max.age.ms", "12000"),
    ("log.scrubber.io.max.bytes.per.second", "1048576"),
    ("log.cleaner.backoff.ms", "5000"),
    ("log.cleaner.io.max.bytes.per.second", "16777216"),
    ("replica.lag.time.max.ms", "10000"),
    ("log.cleaner.max.compaction.lag.ms", "3000"),
    DELETED_TOPIC_RETENTION,
];

/// In the config files of brokers and controllers: short enough that deleted topics expire within a run.
const DELETED_TOPIC_RETENTION: (&str, &str) = ("deleted.topic.retention.ms", "30000");

/// The exit reason after a clean shutdown.
pub const CLEAN_SHUTDOWN: &str = "shut down cleanly";

/// The same for a broker whose controlled shutdown the controller confirmed.
pub const CONTROLLED_SHUTDOWN: &str = "completed a controlled shutdown";

/// The exit reason of a controller that has set its Raft state aside.
pub const RETIRED: &str = "starts over with a new directory id";

const CONTROLLERS: u32 = 3;
/// The minimum number of brokers; their node ids are 11, 12, 13. Clients bootstrap from these.
pub const BROKERS: u32 = 3;

/// The name of the machine that creates topics.
pub const ADMINISTRATOR: &str = "a1";

/// The name of the operator's machine.
pub const OPERATOR: &str = "o1";

/// The name of the machine that boots from a copy of another's disk.
pub const CLONE: &str = "x1";

/// The name of the machine that asks leaders for the ends of their partitions.
pub const END_CHECKER: &str = "e1";

pub fn controller_nodes() -> Range<u32> {
    if settings::get().has_combined_nodes { broker_nodes(CONTROLLERS) } else { 1..1 + CONTROLLERS }
}

pub fn controller_name(node: u32) -> String {
    if settings::get().has_combined_nodes { broker_name(node) } else { format!("c{node}") }
}

pub fn broker_name(node: u32) -> String {
    format!("b{node}")
}

pub fn broker_nodes(brokers: u32) -> Range<u32> {
    11..11 + brokers
}

/// The bootstrap addresses for clients: `HOST:PORT`, comma-separated.
pub fn servers(port: u16) -> String {
    let addresses: Vec<_> =
        broker_nodes(BROKERS).map(|node| format!("{}:{port}", broker_name(node))).collect();
    addresses.join(",")
}

/// The daemon of a machine. It shuts down cleanly when `stop` is notified.
pub fn daemon(machine: &Machine, handles: Arc<Mutex<ProcessHandles>>, stop: Arc<Notify>) -> Program {
    let host = machine.id;
    let (Role::Controller(node) | Role::Broker(node)) = machine.role else { return Box::pin(pending()) };
    if machine.is_combined() && machine.starts > 1 {
        mark_branch!(CombinedNodeRestarted);
    }
    let controller =
        controller_nodes().contains(&node).then(|| start_controller(machine, node, handles.clone()));
    let broker = machine.is_broker().then(|| run_broker(machine, node, handles.clone(), stop.clone()));
    let run = async move {
        if let Some(start) = controller {
            start.await?;
        }
        let reason = match broker {
            Some(broker) => broker.await?,
            None => {
                stop.notified().await;
                CLEAN_SHUTDOWN
            }
        };
        stop_controller(&handles).await;
        Ok(reason)
    };
    Box::pin(async move {
        match run.await {
            Ok(reason) => host::die(host, reason.into()),
            Err(message) => fatal(host, message),
        }
    })
}

/// `HOST:PORT` of a controller.
pub fn controller_address(node: u32) -> String {
    format!("{}:{CONTROLLER_PORT}", controller_name(node))
}

fn voters() -> Vec<ConfiguredVoter> {
    let voter = |node| ConfiguredVoter { node: NodeId::new(node), address: controller_address(node) };
    controller_nodes().map(voter).collect()
}

/// Ends the process that calls it; what it does afterwards has no effect.
fn fatal(host: HostId, message: String) {
    tracing::error!(%message, "the process exits");
    host::die(host, message);
}

fn update_handles(handles: &Mutex<ProcessHandles>, change: impl FnOnce(&mut ProcessHandles)) {
    change(&mut handles.lock().unwrap_or_else(PoisonError::into_inner));
}

fn start_controller(
    machine: &Machine,
    node: u32,
    handles: Arc<Mutex<ProcessHandles>>,
) -> impl Future<Output = Result<(), String>> + use<> {
    let host = machine.id;
    let storage = Arc::new(machine.disk.clone());
    Box::pin(async move {
        let listener = Listener::Other(Box::new(SimListener::bind(CONTROLLER_PORT)));
        let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, CONTROLLER_PORT));
        let options = ControllerOptions {
            node_id: NodeId::new(node),
            storage,
            directory: PathBuf::from(METADATA_DIR),
            // sled needs a real file system.
            log_engine: Some("wal".parse().expect("an engine has that name")),
            cluster_id: None,
            voters: voters(),
            listen: Listen::Other(address, listener),
            advertised: controller_address(node),
            settings: ControllerSettings {
                records_between_snapshots: 50,
                entries_kept: 25,
                feed_bytes: settings::get().feed_bytes,
                decisions: decide::Settings {
                    file: healing::configs()
                        .into_iter()
                        .chain([DELETED_TOPIC_RETENTION].map(|(name, value)| (name, value.to_owned())))
                        .map(|(name, value)| (name.to_owned(), value))
                        .collect(),
                    ..decide::Settings::default()
                },
                ..ControllerSettings::default()
            },
            listener_access: ListenerAccess::open(CONTROLLER),
            dialer: Dialer::default(),
            first_user: None,
            condition: None,
            diagnostics: Arc::new(|_| String::new()),
            fatal: Arc::new(move |message| fatal(host, message)),
            on_duplicate: Arc::new(move |message| fatal(host, message)),
        };
        let handle = Controller::start(options)
            .await
            .map_err(|error| format!("the controller did not start: {error}"))?;
        let retirement_due = handle.retirement_due();
        update_handles(&handles, |handles| handles.controller = Some(handle));
        tokio::spawn(async move {
            retirement_due.await;
            let Some(handle) = take_controller(&handles) else { return };
            match handle.retire().await {
                // The binary restarts only the controller, but the invariants expect one in each process.
                Ok(()) => host::die(host, RETIRED.into()),
                Err(error) => fatal(host, error.to_string()),
            }
        });
        Ok(())
    })
}

fn take_controller(handles: &Mutex<ProcessHandles>) -> Option<ControllerHandle> {
    let mut handle = None;
    update_handles(handles, |handles| {
        handle = handles.controller.take();
        handles.stopping_controller = handle.as_ref().map(|handle| handle.published().clone());
    });
    handle
}

async fn stop_controller(handles: &Mutex<ProcessHandles>) {
    if let Some(handle) = take_controller(handles) {
        handle.shutdown().await;
    }
}

/// Few partitions for the internal topics, since each is checked after every step.
const INTERNAL_PARTITIONS: u32 = 2;

/// So small that a few seconds of commits get compacted.
const INTERNAL_SEGMENT_BYTES: u64 = 16 << 10;

/// The session timeout of KIP-848 members: as short as that of classic ones.
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);

/// How long the first member of a group waits for others. Kafka's 3 s would be a large part of most runs.
const INITIAL_DELAY: Duration = Duration::from_millis(500);

fn groups() -> GroupOptions {
    let mut groups = GroupOptions {
        topic_partitions: INTERNAL_PARTITIONS,
        topic_segment_bytes: INTERNAL_SEGMENT_BYTES,
        retention_check_interval: settings::get().offset_expiry_interval,
        ..GroupOptions::default()
    };
    groups.settings.initial_delay = INITIAL_DELAY;
    groups.settings.consumer.session_timeout = SESSION_TIMEOUT;
    groups
}

fn transactions() -> TransactionOptions {
    TransactionOptions {
        topic_partitions: INTERNAL_PARTITIONS,
        topic_segment_bytes: INTERNAL_SEGMENT_BYTES,
        ..TransactionOptions::default()
    }
}

/// The names of the listeners.
const CONTROLLER: &str = "CONTROLLER";
const GRPC: &str = "GRPC";
const KAFKA: &str = "KAFKA";

/// Yields to other threads of the process, which are syncing a file that the caller wants to sync.
fn yield_to_others(pause: Duration) {
    let Some(simulator) = simulator() else { return };
    if scheduler::is_simulated_thread() {
        simulator.park(&|| false, Some(pause));
        return;
    }
    // No time can pass during inline work on a runtime.
    let host = host::current();
    let before = scheduler::resume_count(host);
    simulator.park(&|| scheduler::resume_count(host) != before, None);
}

/// Ends a broker that has run on its remaining log directories for a while. As with any exit, a fault must explain it.
async fn restart_after_directory_failure(host: HostId, broker: Arc<BrokerState>) {
    loop {
        tokio::time::sleep(DIRECTORY_CHECK_INTERVAL).await;
        if !broker.failed_directories().is_empty() {
            return fatal(host, "restarted because a log directory has failed".to_owned());
        }
    }
}

/// Runs until `stop` is notified, and returns the exit reason.
fn run_broker(
    machine: &Machine,
    node: u32,
    handles: Arc<Mutex<ProcessHandles>>,
    stop: Arc<Notify>,
) -> impl Future<Output = Result<&'static str, String>> + use<> {
    let settings = settings::get();
    let host = machine.id;
    let storage = Arc::new(machine.disk.clone());
    let rack = machine.rack.map(str::to_owned);
    Box::pin(async move {
        let [listener, kafka_listener] =
            [BROKER_PORT, KAFKA_PORT].map(|port| Listener::Other(Box::new(SimListener::bind(port))));
        let advertised = |(listener, port): (&str, u16)| AdvertisedEndpoint {
            listener: listener.into(),
            host: broker_name(node),
            port,
        };
        let listener_access = ListenerAccess::open(GRPC);
        let kafka_listener_access = ListenerAccess { listener: KAFKA.into(), ..listener_access.clone() };
        let options = BrokerOptions {
            node_id: NodeId::new(node),
            cluster_id: None,
            cluster_id_text: None,
            rack,
            files: FilePool::new(storage, settings.open_files, yield_to_others),
            connections_max: 10_000,
            log_dirs: settings.log_dirs.iter().map(PathBuf::from).collect(),
            unmounted_dirs: Vec::new(),
            advertised: [(GRPC, BROKER_PORT), (KAFKA, KAFKA_PORT)].map(advertised).into(),
            client_grpc_listeners: Vec::new(),
            controllers: voters().into_iter().map(|voter| voter.address).collect(),
            shards: settings.shards,
            shard_queue: settings.shard_queue,
            max_request_bytes: 16 << 20,
            queued_max_bytes: 64 << 20,
            connections_idle_max: Duration::from_secs(600),
            max_batch_bytes: 4 << 20,
            replica_window_bytes: settings.replica_window_bytes,
            has_follower_reads: true,
            retention_interval: RETENTION_INTERVAL,
            tiering: crate::tiers::broker_options(),
            scrubber_interval: SCRUB_INTERVAL,
            cleaner_buffer_bytes: 1 << 20,
            index_cache_bytes: settings.index_cache_bytes,
            evicts_pages: true,
            topic_metrics_max: 100,
            fetch_max_bytes: 64 << 20,
            can_delete_topics: true,
            mirror_sources: Some(crate::mirror::sources()),
            min_free_bytes: 0,
            tail_bytes: settings.tail_bytes,
            shutdown_timeout: Duration::from_secs(10),
            groups: groups(),
            transactions: transactions(),
            static_configs: STATIC_CONFIGS.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            properties: Vec::new(),
            journal_file_bytes: settings.journal_file_bytes,
            listener_access,
            dialer: Dialer::default(),
            certificates: Arc::new(Vec::new),
            control_runtime: None,
            diagnostics: Arc::new(|_| String::new()),
            fatal: Arc::new(move |reason, message| fatal(host, format!("{reason:?}: {message}"))),
        };
        let mut handle =
            Broker::start(options, listener).map_err(|error| format!("the broker did not start: {error}"))?;
        if settings.log_dirs.len() > 1 && !healing::is_enabled() {
            tokio::spawn(restart_after_directory_failure(host, handle.state().clone()));
        }
        handle.serve_kafka(kafka_listener_access, kafka_listener);
        update_handles(&handles, |handles| handles.broker = Some(handle.state().clone()));
        stop.notified().await;
        let reason = match handle.shutdown().await {
            HandOver::Done => CONTROLLED_SHUTDOWN,
            HandOver::NotDone => CLEAN_SHUTDOWN,
        };
        update_handles(&handles, |handles| handles.broker = None);
        Ok(reason)
    })
}
