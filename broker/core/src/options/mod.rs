//! A broker's startup options. Knows no config file.

pub mod groups;
pub mod transactions;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

pub use groups::GroupOptions;
pub use transactions::TransactionOptions;
use vltava_access::ListenerAccess;
use vltava_model::{ClusterId, NodeId};
use vltava_node::config::{EffectiveProperty, TieringConfig};
use vltava_proto::diagnostics::DiagnosticsHook;
use vltava_remote_log::Store;
use vltava_storage::FilePool;
use vltava_transport::Dialer;

/// The address of one of this broker's listeners, as clients reach it.
#[derive(Clone, Debug)]
pub struct AdvertisedEndpoint {
    /// `GRPC`, `KAFKA`, `HTTP` or `CONTROLLER`.
    pub listener: String,
    pub host: String,
    pub port: u16,
}

/// Why a broker must stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FatalReason {
    /// A metadata record could not be replayed.
    Metadata,
    /// No log directory works any more.
    LogDirectories,
    /// Its directories belong to another cluster.
    ForeignData,
    /// This release cannot read the cluster's feature level: it is too new, or no longer supported.
    FeatureLevel,
    /// Another process with its `node.id` serves its address.
    Duplicate,
}

/// Ends the process, with a reason and a message. Injected so that tests can observe it.
pub type FatalHook = Arc<dyn Fn(FatalReason, String) + Send + Sync>;

/// Returns the certificate expiry of each listener that has one. Certificates are replaced at run time.
pub type CertificateEnds = Arc<dyn Fn() -> Vec<(String, SystemTime)> + Send + Sync>;

#[derive(Clone)]
pub struct TieringOptions {
    /// The one that the config names, or a simulated one.
    pub store: Store,
    pub config: TieringConfig,
}

/// How mirrors find their sources. No request can name a host.
#[derive(Clone, Debug)]
pub enum MirrorSources {
    /// `mirror.sources.dir`.
    Directory(PathBuf),
    /// The `HOST:PORT` of every source, for the simulator, which has no such files.
    Plaintext(String),
}

#[derive(Clone)]
pub struct BrokerOptions {
    /// `node.id`.
    pub node_id: NodeId,
    /// `cluster.id`, when the config file pins it.
    pub cluster_id: Option<ClusterId>,
    /// `cluster.id.text`.
    pub cluster_id_text: Option<String>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The storage that holds `log_dirs`, and the limit on its open files.
    pub files: FilePool,
    /// The most open connections on all listeners together; further ones wait until others close.
    pub connections_max: usize,
    /// `connections.max.idle.ms`: how long a Kafka connection may be idle.
    pub connections_idle_max: Duration,
    /// `log.dirs`: at least one.
    pub log_dirs: Vec<PathBuf>,
    /// Those of `log_dirs` whose volumes were not mounted at the start.
    pub unmounted_dirs: Vec<PathBuf>,
    /// The endpoints that clients and peers are given.
    pub advertised: Vec<AdvertisedEndpoint>,
    /// The names of the gRPC listeners that are only for clients.
    pub client_grpc_listeners: Vec<String>,
    /// `HOST:PORT` of the configured controllers.
    pub controllers: Vec<String>,
    /// How many shard threads own partitions; at least one.
    pub shards: usize,
    /// How many requests may wait in one shard's queue before further ones wait for room.
    pub shard_queue: usize,
    /// `socket.request.max.bytes`: the largest request of a client, in bytes.
    pub max_request_bytes: usize,
    /// `queued.max.request.bytes`, which sizes the [memory pools](vltava_node::memory_pools).
    pub queued_max_bytes: usize,
    /// The largest record batch, in bytes, whatever `max.message.bytes` of its topic says.
    pub max_batch_bytes: usize,
    /// How many bytes a leader may have in flight to one following broker.
    pub replica_window_bytes: u64,
    /// `replica.selector.class`: whether this broker redirects consumers to followers, and serves them as one.
    pub has_follower_reads: bool,
    /// `log.retention.check.interval.ms`.
    pub retention_interval: Duration,
    /// `log.scrubber.interval.ms`: the minimum time between the starts of two rounds.
    pub scrubber_interval: Duration,
    /// `log.cleaner.dedupe.buffer.size`.
    pub cleaner_buffer_bytes: usize,
    /// `log.index.cache.bytes`.
    pub index_cache_bytes: usize,
    /// `log.page.cache.eviction.enable`.
    pub evicts_pages: bool,
    /// `None` without a remote store.
    pub tiering: Option<TieringOptions>,
    pub mirror_sources: Option<MirrorSources>,
    /// `metrics.topics.max`: how many topics have metrics of their own.
    pub topic_metrics_max: usize,
    /// `fetch.max.bytes`.
    pub fetch_max_bytes: usize,
    /// `delete.topic.enable`.
    pub can_delete_topics: bool,
    /// A log directory refuses appends below this much free space.
    pub min_free_bytes: u64,
    /// The tail cache of all partitions, from which caught-up readers are served, in bytes.
    pub tail_bytes: usize,
    /// How long a controlled shutdown may take before the broker stops anyway.
    pub shutdown_timeout: Duration,
    pub groups: GroupOptions,
    pub transactions: TransactionOptions,
    /// Topic defaults and other configs of the config file, by Kafka's names.
    pub static_configs: BTreeMap<String, String>,
    /// All properties of the node, for describing configs.
    pub properties: Vec<EffectiveProperty>,
    /// Size of one journal file, in bytes.
    pub journal_file_bytes: u64,
    /// Who may connect to the GRPC listener, and as whom. All listeners share its
    /// [`Access`](vltava_access::Access).
    pub listener_access: ListenerAccess,
    pub diagnostics: DiagnosticsHook,
    /// Connects to other nodes.
    pub dialer: Dialer,
    /// The current expiry of the listeners' certificates.
    pub certificates: CertificateEnds,
    /// Runs the session with the controller, so that clients cannot delay it. By default that is the caller's runtime.
    pub control_runtime: Option<tokio::runtime::Handle>,
    /// Called on a fatal error.
    pub fatal: FatalHook,
}
