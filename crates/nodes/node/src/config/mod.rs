//! A node's configuration: TOML with Kafka's property names.
//!
//! [`Config::load`] reads a file and returns either a valid configuration or all its errors. Nothing here
//! starts or opens anything.
//!
//! | module | contents |
//! |---|---|
//! | `table`, `shared` | all properties; those that a running cluster can change |
//! | `source`, `variables` | raw values from TOML and from environment variables |
//! | `property`, `address`, `units` | the types of values, and their checks |
//! | `build`, `groups`, `transactions`, `tiering`, `network`, `security` | checks of values against each other |
//! | `listener_roles` | what a listener of a given name serves |
//! | `protection` | security that environment variables ask for, and the node lacks |
//! | `identity` | the cluster's id, and variables that describe another node |
//! | `budgets` | the division of memory |
//! | `names` | properties of single listeners |
//! | `effective` | effective values with their sources |
//! | `kafka` | advice for Kafka's properties that do not exist here |
//! | `translation` | Kafka's `server.properties`, and the variables of its container images |
//! | `reference` | the generator of `docs/reference/configuration.md` |

mod address;
mod budgets;
mod build;
mod deleting_variables;
mod effective;
mod error;
mod file;
mod groups;
mod identity;
mod kafka;
mod listener_roles;
mod names;
mod network;
mod property;
mod protection;
mod reference;
mod schema_registry;
mod security;
mod shared;
mod source;
mod table;
mod tiering;
mod transactions;
mod translation;
mod units;
mod variables;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use vltava_model::configs::{ClusterConfig, TopicConfig};
use vltava_model::{ClusterId, NodeId};

pub use address::{Listener, ListenerName, Listeners, SecurityProtocol, Voter};
pub use effective::{EffectiveProperty, Origin};
pub use error::{ConfigError, ConfigErrors};
pub use file::ConfigFile;
pub use groups::{DurationRange, GroupsConfig, OverridableDuration};
pub use kafka::kafka_property_advice;
pub use network::is_loopback;
pub use property::{Fallback, Property, PropertyGroup, PropertyKind};
pub use reference::reference_markdown;
pub use schema_registry::SchemaRegistryConfig;
pub use security::{KerberosConfig, ListenerSecurity, PasswordUser, SecurityConfig, TokensConfig};
pub use source::Setting;
pub use table::properties;
pub use tiering::TieringConfig;
pub use transactions::TransactionsConfig;
pub use translation::{GeneratedCredentials, KafkaSetup, Translation};
pub use units::{in_own_unit, parse_duration, parse_size};
pub use vltava_model::Address;

use effective::ExplicitValue;

/// Inputs of a node besides its config file.
#[derive(Clone, Default, Debug)]
pub struct Environment {
    /// The memory that the node may take, in bytes; `None` for no limit.
    pub memory: Option<u64>,
    /// Environment variables.
    pub variables: Vec<(String, String)>,
}

impl Environment {
    pub fn of_process() -> Self {
        let text =
            |(name, value): (OsString, OsString)| Some((name.into_string().ok()?, value.into_string().ok()?));
        Self { memory: crate::memory::limit(), variables: std::env::vars_os().filter_map(text).collect() }
    }
}

/// The roles of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Roles {
    /// Keeps the cluster's metadata.
    Controller,
    /// Keeps partitions.
    Broker,
    Both,
}

impl Roles {
    pub const fn controller(self) -> bool {
        matches!(self, Self::Controller | Self::Both)
    }

    pub const fn broker(self) -> bool {
        matches!(self, Self::Broker | Self::Both)
    }
}

/// The configuration of a node. Every value is valid, and all values fit together.
#[derive(Clone, Debug)]
pub struct Config {
    /// The file or other source, for messages.
    pub origin: String,
    /// Whether it was translated from a configuration for Kafka.
    pub is_translated: bool,
    /// `--upgrade-data`, which no file or variable can set.
    pub may_upgrade_data: bool,
    /// Whether this process runs all nodes of the cluster.
    pub has_all_nodes: bool,
    /// `delete.topic.enable`.
    pub can_delete_topics: bool,
    /// The listeners that a translation has supplied in a container. Commands in it reach them at 127.0.0.1 too.
    pub loopback_listeners: Vec<ListenerName>,
    pub node_id: NodeId,
    pub roles: Roles,
    /// The cluster to which the node must belong, if configured.
    pub cluster_id: Option<ClusterId>,
    /// The text that Kafka clients see instead of the id's hexadecimal digits.
    pub cluster_id_text: Option<String>,
    pub rack: Option<String>,
    /// The node's listeners. A broker always has GRPC, a controller always CONTROLLER.
    pub listeners: Listeners,
    /// The addresses for others, for all listeners that they need. None is a wildcard.
    pub advertised: Listeners,
    /// Whether a taken port of a Kafka listener is fatal. If no listeners are configured, the node starts
    /// without KAFKA.
    pub needs_kafka_port: bool,
    /// Whether a taken port of the SCHEMA_REGISTRY listener is fatal.
    pub needs_registry_port: bool,
    /// The controllers that form the cluster at its first start; at least one.
    pub voters: Vec<Voter>,
    pub security: SecurityConfig,
    pub console: bool,
    /// `None` allows changes in the console to users who have logged in.
    pub console_changes: Option<bool>,
    pub console_cluster_name: Option<String>,
    pub schema_registry: Option<SchemaRegistryConfig>,
    pub storage: StorageConfig,
    pub controller: ControllerConfig,
    pub broker: BrokerConfig,
    pub groups: GroupsConfig,
    pub transactions: TransactionsConfig,
    /// `None` without a remote store.
    pub tiering: Option<TieringConfig>,
    pub limits: LimitsConfig,
    /// The configs in the file that can also be changed while the cluster runs (`vltava_model::configs`), by
    /// their names on brokers and with plain numbers: `log.retention.ms` = `86400000`. Without those that the
    /// file does not set.
    pub shared: BTreeMap<String, String>,
    /// The cluster's configs by the file and the defaults, before any change at run time.
    pub cluster: ClusterConfig,
    /// The topics' configs, likewise.
    pub topics: TopicConfig,
    /// Valid settings that are probably mistakes, to be logged at the start.
    pub warnings: Vec<String>,
    /// Signs that this is not the node that was meant, such as variables that contradict the file. They prevent the start
    /// of a node without data.
    pub identity_conflicts: Vec<ConfigError>,
    /// Empty in a config that has been accepted.
    security_gaps: Vec<ConfigError>,
    /// The values that were set, for [`Self::effective_properties`].
    explicit: BTreeMap<&'static str, ExplicitValue>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StorageConfig {
    /// At least one, without duplicates.
    pub log_dirs: Vec<PathBuf>,
    /// `metadata.log.dir`.
    pub metadata_dir: PathBuf,
    /// `mount.points`.
    pub mount_points: Vec<PathBuf>,
    /// `mirror.sources.dir`.
    pub mirror_sources_dir: Option<PathBuf>,
    /// `metadata.log.engine`; `None` keeps the engine of an existing log.
    pub metadata_engine: Option<MetadataEngine>,
    /// `log.journal.file.bytes`.
    pub journal_file_bytes: u64,
    /// `log.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// `log.scrubber.interval.ms`.
    pub scrubber_interval: Duration,
    /// `log.index.cache.bytes`.
    pub index_cache_bytes: u64,
    /// `log.page.cache.eviction.enable`.
    pub evicts_pages: bool,
    /// `log.cleaner.dedupe.buffer.size`.
    pub cleaner_buffer_bytes: u64,
    /// `log.dir.free.bytes.min`.
    pub free_bytes_min: u64,
}

/// How a controller stores its metadata log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MetadataEngine {
    /// Our own write-ahead log.
    Wal,
    /// The database sled.
    Sled,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ControllerConfig {
    /// `controller.quorum.election.timeout.ms`.
    pub election_timeout: Duration,
    /// At most a third of the election timeout.
    pub heartbeat_interval: Duration,
    /// `controller.quorum.request.timeout.ms`.
    pub request_timeout: Duration,
    /// `metadata.log.max.records.between.snapshots`.
    pub changes_between_snapshots: u64,
    /// The maximum size of recent changes that are kept for brokers which lag a little.
    pub feed_bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokerConfig {
    /// `controlled.shutdown.timeout.ms`.
    pub controlled_shutdown_timeout: Duration,
    /// `replica.fetch.response.max.bytes`.
    pub replica_fetch_response_max_bytes: u64,
    /// `replica.selector.class` is not `LeaderSelector`.
    pub has_follower_reads: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LimitsConfig {
    /// `num.io.threads`: the number of threads that own partitions, at least 1.
    pub io_threads: usize,
    /// `num.network.threads`: the number of threads that serve connections, at least 1.
    pub network_threads: usize,
    /// `queued.max.requests`, for each thread that owns partitions.
    pub queued_max_requests: usize,
    /// `queued.max.request.bytes`; at least `request_max_bytes`.
    pub queued_max_bytes: usize,
    /// `socket.request.max.bytes`.
    pub request_max_bytes: usize,
    /// `connections.max.idle.ms`.
    pub connections_idle_max: Duration,
    /// The number of connections for which the node has memory.
    pub connections_max: usize,
    /// The memory for the newest batches of all partitions, in bytes.
    pub tail_bytes: usize,
    /// `metrics.topics.max`.
    pub topic_metrics_max: usize,
    /// `fetch.max.bytes`.
    pub fetch_max_bytes: usize,
}

impl Config {
    /// Reads a file. Paths in it are relative to the file.
    pub fn load(path: &Path) -> Result<Self, ConfigErrors> {
        Self::load_with(path, Vec::new(), &Environment::default())
    }

    /// Reads a file and replaces values by `overrides`. Values that neither sets may come from environment
    /// variables.
    pub fn load_with(
        path: &Path,
        overrides: Vec<(String, Setting)>,
        environment: &Environment,
    ) -> Result<Self, ConfigErrors> {
        ConfigFile::read(path)?.parse_toml(overrides, environment)
    }

    /// Reads the text of a file. `origin` names it in messages, and paths are relative to `base`.
    pub fn parse(origin: &str, base: &Path, text: &str) -> Result<Self, ConfigErrors> {
        build::from_text(origin, base, text, Vec::new(), &Environment::default())
    }

    /// Builds a configuration from settings by name, with the same checks as for a file.
    pub fn from_settings(
        origin: &str,
        base: &Path,
        settings: Vec<(String, Setting)>,
        environment: &Environment,
    ) -> Result<Self, ConfigErrors> {
        build::from_text(origin, base, "", settings, environment)
    }
}

#[cfg(test)]
mod tests;
