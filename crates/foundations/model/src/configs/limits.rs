//! The typed resource limits of one broker.

use std::num::NonZeroU64;
use std::time::Duration;

use super::{ConfigError, Layer, Resolver, table};

/// The effective resource limits of one broker. Rates are in bytes per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerLimits {
    /// `log.journal.max.bytes`.
    pub journal_bytes: u64,
    /// `log.journal.max.age.ms`.
    pub journal_age: Duration,
    /// `log.cleaner.backoff.ms`.
    pub cleaner_backoff: Duration,
    /// `log.cleaner.io.max.bytes.per.second`; `None` follows the backlog.
    pub cleaner_rate: Option<NonZeroU64>,
    /// `log.scrubber.io.max.bytes.per.second`; `None` follows the stored bytes, and 0 pauses the scrubber.
    pub scrubber_rate: Option<u64>,
    /// `replica.reassignment.min.bytes.per.second`.
    pub reassignment_min_rate: u64,
    /// `follower.rebuild.throttled.rate`; `None` for no limit.
    pub rebuild_rate: Option<u64>,
    /// `replica.alter.log.dirs.io.max.bytes.per.second`; `None` for no limit.
    pub directory_move_rate: Option<u64>,
    /// `producer.id.expiration.ms`.
    pub producer_expiration: Duration,
    /// `producer.id.warning.threshold`.
    pub producer_warning_threshold: u64,
    /// `max.connections`.
    pub connections: u32,
    /// `max.connections.per.ip`.
    pub connections_per_address: u32,
    /// `max.incremental.fetch.session.cache.slots`; `None` follows the number of connections.
    pub fetch_sessions: Option<u64>,
    /// `telemetry.max.bytes`.
    pub telemetry_push_bytes: u32,
    /// `telemetry.memory.max.bytes`.
    pub telemetry_memory_bytes: u32,
    /// `telemetry.series.max`.
    pub telemetry_series: u32,
}

impl BrokerLimits {
    /// Resolves the values from layers, most specific first: the broker's, the cluster's, then the config
    /// file's.
    ///
    /// # Errors
    /// When a value is invalid: only values that [`super::validate`] accepted should be recorded.
    pub fn resolve<'l, 'v>(layers: &'l [Layer<'l, 'v>]) -> Result<Self, ConfigError> {
        let layers = Resolver { topic: None, brokers: layers };
        Ok(Self {
            journal_bytes: layers.integer(&table::LOG_JOURNAL_MAX_BYTES)?,
            journal_age: Duration::from_millis(layers.integer(&table::LOG_JOURNAL_MAX_AGE_MS)?),
            cleaner_backoff: Duration::from_millis(layers.integer(&table::LOG_CLEANER_BACKOFF_MS)?),
            cleaner_rate: layers
                .limit(&table::LOG_CLEANER_IO_MAX_BYTES_PER_SECOND)?
                .and_then(NonZeroU64::new),
            scrubber_rate: layers.limit(&table::LOG_SCRUBBER_IO_MAX_BYTES_PER_SECOND)?,
            reassignment_min_rate: layers.integer(&table::REPLICA_REASSIGNMENT_MIN_BYTES_PER_SECOND)?,
            rebuild_rate: layers.limit(&table::FOLLOWER_REBUILD_THROTTLED_RATE)?,
            directory_move_rate: layers.limit(&table::REPLICA_ALTER_LOG_DIRS_IO_MAX_BYTES_PER_SECOND)?,
            producer_expiration: Duration::from_millis(layers.integer(&table::PRODUCER_ID_EXPIRATION_MS)?),
            producer_warning_threshold: layers.integer(&table::PRODUCER_ID_WARNING_THRESHOLD)?,
            connections: layers.count(&table::MAX_CONNECTIONS)?,
            connections_per_address: layers.count(&table::MAX_CONNECTIONS_PER_IP)?,
            fetch_sessions: layers.limit(&table::MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS)?,
            telemetry_push_bytes: layers.count(&table::TELEMETRY_MAX_BYTES)?,
            telemetry_memory_bytes: layers.count(&table::TELEMETRY_MEMORY_MAX_BYTES)?,
            telemetry_series: layers.count(&table::TELEMETRY_SERIES_MAX)?,
        })
    }
}

impl Default for BrokerLimits {
    fn default() -> Self {
        Self::resolve(&[]).expect("a test reads every default")
    }
}
