//! Options of a controller at its start. Knows no config file.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use vltava_access::ListenerAccess;
use vltava_model::{ClusterId, LevelRange, NodeId};
use vltava_proto::diagnostics::DiagnosticsHook;
use vltava_proto::v1::ControllerCondition;
use vltava_raft_store::LogEngine;
use vltava_storage::Storage;
use vltava_transport::Dialer;

use crate::decide::upgrade_data::DataUpgrade;
use crate::decide::{self, FirstUser};

/// Ends the process with a reason; injected, so that tests can observe it.
pub type FatalHook = Arc<dyn Fn(String) + Send + Sync>;

/// Describes the machine for early warnings, without blocking.
pub type HealthReportHook = Arc<dyn Fn() -> ControllerCondition + Send + Sync>;

/// A controller of `controller.quorum.voters`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfiguredVoter {
    /// `node.id`.
    pub node: NodeId,
    /// `HOST:PORT` of its CONTROLLER listener.
    pub address: String,
}

/// Where the CONTROLLER listener comes from.
#[derive(Debug)]
pub enum Listen {
    /// Bind this address.
    Address(SocketAddr),
    /// Serve on a socket that was bound already, so that its port is known before anything starts.
    Bound(std::net::TcpListener),
    /// Serve a listener that the caller built. The address is only reported.
    Other(SocketAddr, vltava_transport::Listener),
}

/// Everything that a controller needs to start.
pub struct ControllerOptions {
    /// `node.id`.
    pub node_id: NodeId,
    /// The disk that holds `directory`. A log on sled always uses the operating system's files.
    pub storage: Arc<dyn Storage>,
    /// `metadata.log.dir`: the Raft log, its snapshots and this directory's identity.
    pub directory: PathBuf,
    /// `metadata.log.engine`; `None` leaves the choice to the existing log, or to the store.
    pub log_engine: Option<LogEngine>,
    /// `cluster.id`, when the config file pins it.
    pub cluster_id: Option<ClusterId>,
    /// `controller.quorum.voters`: the controllers that form the cluster at its first start.
    pub voters: Vec<ConfiguredVoter>,
    /// The CONTROLLER listener.
    pub listen: Listen,
    /// `HOST:PORT` under which the other nodes reach it.
    pub advertised: String,
    pub settings: ControllerSettings,
    /// Authentication and authorisation on the CONTROLLER listener. Its rules follow this controller's
    /// metadata.
    pub listener_access: ListenerAccess,
    /// How this controller connects to others.
    pub dialer: Dialer,
    /// A user that the cluster begins with, if this controller forms it.
    pub first_user: Option<FirstUser>,
    pub condition: Option<HealthReportHook>,
    pub diagnostics: DiagnosticsHook,
    /// Called on an error after which the process must not continue.
    pub fatal: FatalHook,
    /// Called instead of `fatal` if the error is that another process runs as this controller.
    pub on_duplicate: FatalHook,
}

impl fmt::Debug for ControllerOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ControllerOptions")
            .field("node_id", &self.node_id)
            .field("directory", &self.directory)
            .field("voters", &self.voters)
            .field("advertised", &self.advertised)
            .finish_non_exhaustive()
    }
}

/// Intervals, timeouts and bounds of a controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ControllerSettings {
    /// `controller.quorum.heartbeat.interval.ms`: how often the leader sends heartbeats.
    pub heartbeat_interval: Duration,
    /// `controller.quorum.election.timeout.ms`: the leader's lease after its last message. After it the leader
    /// resigns, and the other voters start an election.
    pub election_timeout: Duration,
    /// `controller.quorum.request.timeout.ms`: how long a request waits for its commit before its outcome is
    /// reported as unknown.
    pub request_timeout: Duration,
    /// How many requests may wait to be decided.
    pub queue_capacity: usize,
    /// `metadata.log.max.records.between.snapshots`: a snapshot is made after so many records, or entries
    /// without any.
    pub records_between_snapshots: u64,
    /// How many entries before the newest snapshot stay in the log at most, for followers that lag a little.
    pub entries_kept: u64,
    /// How many bytes of recent records are kept for brokers that lag a little; others get a snapshot.
    pub feed_bytes: usize,
    /// How long after its session closed a broker may reconnect before it is fenced.
    pub closed_session_grace: Duration,
    /// The feature levels that this controller reports. Tests use it to imitate another release.
    pub levels: LevelRange,
    /// Whether metadata of an earlier release may be raised to the lowest supported feature level.
    pub data_upgrade: DataUpgrade,
    /// The part of the config file that decisions read. Its values for dynamic configs also apply to the
    /// controller itself.
    pub decisions: decide::Settings,
}

impl Default for ControllerSettings {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(200),
            election_timeout: Duration::from_millis(1_000),
            request_timeout: Duration::from_millis(5_000),
            queue_capacity: 1_024,
            records_between_snapshots: 10_000,
            entries_kept: 5_000,
            feed_bytes: 32 << 20,
            closed_session_grace: Duration::from_millis(150),
            levels: LevelRange::SUPPORTED,
            data_upgrade: DataUpgrade::default(),
            decisions: decide::Settings::default(),
        }
    }
}
