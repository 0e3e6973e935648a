//! A replica of a tiered topic in one leader epoch.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use vltava_broker_core::remote_store::RemoteStore;
use vltava_broker_core::requests::inspect;
use vltava_broker_core::requests::target::explain;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_broker_core::tier_state::TierState;
use vltava_commitlog::log::{Log, LogReader, ReadError};
use vltava_metadata::ConfigTarget;
use vltava_model::configs::TopicConfig;
use vltava_model::{LeaderEpoch, Refusal};
use vltava_remote_log::layout::LogFolder;
use vltava_remote_log::{LeaderLogRange, TopicInfo};
use vltava_threads::{joined, offload};

pub use super::error::TieringError;

const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub struct TieredReplica {
    pub state: Arc<BrokerState>,
    pub remote: Arc<RemoteStore>,
    pub handle: PartitionHandle,
    pub epoch: LeaderEpoch,
    pub folder: LogFolder,
    /// Wakes the repair task before its next check is due.
    pub repair_wanted: Arc<Notify>,
}

/// The pauses between the attempts of one task.
pub struct Backoff(vltava_model::Backoff);

impl Default for Backoff {
    fn default() -> Self {
        Self(vltava_model::Backoff::new(BACKOFF_MIN, BACKOFF_MAX))
    }
}

impl Backoff {
    pub fn next_attempt(&mut self) -> Instant {
        Instant::now() + self.0.next_delay_with_jitter(rand::random())
    }

    pub const fn has_failed(&self) -> bool {
        self.0.has_failed()
    }
}

pub fn log_range(log: &Log) -> LeaderLogRange {
    LeaderLogRange { start: log.log_start(), end: log.log_end(), epochs: log.epochs().clone() }
}

impl TieredReplica {
    pub fn new(
        state: Arc<BrokerState>,
        remote: Arc<RemoteStore>,
        handle: PartitionHandle,
        epoch: LeaderEpoch,
    ) -> Self {
        let folder = LogFolder::of(state.cluster_id(), handle.partition());
        Self { state, remote, handle, epoch, folder, repair_wanted: Arc::default() }
    }

    pub fn tier(&self) -> &TierState {
        self.handle.shared().tier()
    }

    pub fn config(&self) -> Arc<TopicConfig> {
        self.state.topic_config(self.handle.partition().topic)
    }

    /// Fails unless this broker leads in the epoch.
    pub fn reader(&self) -> Result<LogReader, Refusal> {
        let led = self.handle.shared().check_leader(Some(self.epoch));
        led.map(|(_, _, reader)| reader).map_err(|code| explain(&self.state, self.handle.partition(), code))
    }

    /// Reads the leader's log on the blocking pool.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&LogReader) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, TieringError> {
        let reader = self.reader()?;
        let offloaded = reader.clone();
        let result = joined(offload(move || read(&offloaded))).await;
        // Afterwards, too: a follower may have other records at these offsets.
        self.reader()?;
        result.map_err(|error| {
            if !matches!(error, ReadError::OutOfRange { .. }) {
                self.handle.shared().report_read_error(&reader, &error);
            }
            TieringError::Read(error)
        })
    }

    pub async fn local_log(&self) -> Result<LeaderLogRange, Refusal> {
        self.reader()?;
        let local = inspect::log(&self.state, &self.handle, log_range).await?;
        self.reader().map(|_| local)
    }

    /// `None` if the topic was just deleted.
    pub fn topic_info(&self) -> Option<TopicInfo> {
        let image = self.state.image();
        let topic = image.topic(self.handle.partition().topic)?;
        let target = ConfigTarget::Topic(topic.name.clone());
        Some(TopicInfo {
            name: topic.name.to_string(),
            replication_factor: topic.inheritable_replication_factor(),
            configs: image
                .configs()
                .of(&target)
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        })
    }

    /// Logs the first of a series of failures.
    pub fn hold(&self, error: &TieringError) {
        let since = self.tier().update_status(|status| {
            let since = status.hold.take().map(|(since, _)| since);
            status.hold = Some((since.unwrap_or_else(Instant::now), error.to_string()));
            since
        });
        if since.is_none() && !matches!(error, TieringError::Replica(_) | TieringError::Unverified(_)) {
            tracing::warn!(
                partition = self.handle.shared().name(), %error,
                "the remote store can't be used: records stay on the disk, which can fill up. Run `vltava \
                 store check`"
            );
        }
    }

    pub fn resume(&self) {
        let hold = self.tier().update_status(|status| {
            status.has_mismatch = false;
            status.hold.take()
        });
        if hold.is_some() {
            tracing::info!(partition = self.handle.shared().name(), "the remote store can be used again");
        }
    }
}
