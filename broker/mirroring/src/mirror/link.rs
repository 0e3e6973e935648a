//! What the partitions of one mirror share on this broker.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::state::BrokerState;
use vltava_kafka_client::Cluster;
use vltava_metadata::Mirror;
use vltava_model::Refusal;
use vltava_threads::lock;

use super::budget::Budget;
use super::config_checker::ConfigChecker;
use super::log_start_moves::LogStartMoves;
use super::router::Router;
use super::throttle::Throttle;

/// An outage affects all partitions alike, and `vltava mirror status` shows each one's error.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct SourceClient {
    pub cluster: Cluster,
    pub router: Router,
    pub configs: ConfigChecker,
}

pub(super) struct Link {
    pub name: Arc<str>,
    source: Arc<str>,
    source_cluster_id: Arc<str>,
    /// An error if this broker has no `mirror.sources.dir`.
    client: Result<SourceClient, Refusal>,
    pub budget: Arc<Budget>,
    pub throttle: Arc<Throttle>,
    pub copied_bytes: AtomicU64,
    pub copied_records: AtomicU64,
    pub missed_offsets: AtomicU64,
    pub log_start_moves: LogStartMoves,
    warned_at: Mutex<Option<Instant>>,
}

impl Link {
    pub fn new(
        state: &Arc<BrokerState>,
        mirror: &Mirror,
        cluster: Result<Cluster, Refusal>,
        budget: Arc<Budget>,
    ) -> Self {
        let throttle = Arc::new(Throttle::default());
        let client = cluster.map(|cluster| {
            let cluster = cluster.expecting_cluster_id(&mirror.source_cluster_id);
            SourceClient {
                router: Router::start(cluster.clone(), budget.clone(), throttle.clone()),
                configs: ConfigChecker::start(state.clone(), cluster.clone(), mirror.name.clone()),
                cluster,
            }
        });
        Self {
            name: mirror.name.clone(),
            source: mirror.source.clone(),
            source_cluster_id: mirror.source_cluster_id.clone(),
            client,
            budget,
            throttle,
            copied_bytes: AtomicU64::new(0),
            copied_records: AtomicU64::new(0),
            missed_offsets: AtomicU64::new(0),
            log_start_moves: LogStartMoves::default(),
            warned_at: Mutex::new(None),
        }
    }

    /// A mirror can be deleted and created again with another source.
    pub fn has_source_of(&self, mirror: &Mirror) -> bool {
        self.source == mirror.source && self.source_cluster_id == mirror.source_cluster_id
    }

    pub fn client(&self) -> Result<&SourceClient, Refusal> {
        self.client.as_ref().map_err(Refusal::clone)
    }

    /// Logs an error that is retried, unless one was logged recently.
    pub fn warn(&self, partition: &str, error: &str) {
        let mut warned_at = lock(&self.warned_at);
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(mirror = %self.name, partition, error, "mirroring is interrupted and retries: see `vltava mirror status`");
        }
    }
}
