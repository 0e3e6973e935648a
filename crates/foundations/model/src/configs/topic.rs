//! The typed configs of one topic.

use std::sync::Arc;

use super::{
    ConfigError, ConfigScope, ConfigValue, Layer, Resolver, RestoreSource, SchemaValidation, Tiering, groups,
    table,
};
use crate::MirrorState;
use crate::batch::{Compression, NO_TIMESTAMP, TimestampType};

/// `cleanup.policy`: what happens to old segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// They are deleted by age and size.
    pub delete: bool,
    /// The last record of each key stays.
    pub compact: bool,
}

impl CleanupPolicy {
    /// The default policy.
    pub const DELETE: Self = Self { delete: true, compact: false };
    /// The empty policy, which keeps all records. Deleted topics have it too.
    pub const KEEP: Self = Self { delete: false, compact: false };
}

/// The configs of a topic with scheduled delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveryConfig {
    /// `deliver.to`.
    pub target: Arc<str>,
    /// `deliver.after.ms`.
    pub delay_ms: u64,
    /// `deliver.set.by`.
    pub set_by: Arc<str>,
}

/// The effective configs of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicConfig {
    /// `retention.ms`; `None` keeps records for ever.
    pub retention_ms: Option<u64>,
    /// `retention.bytes`; `None` sets no bound.
    pub retention_bytes: Option<u64>,
    /// `retention.until.consumed`: the groups that are waited for.
    pub retention_until_consumed: Arc<[Arc<str>]>,
    /// `retention.until.consumed.max.bytes`; `None` waits whatever the log's size.
    pub retention_until_consumed_max_bytes: Option<u64>,
    /// `segment.bytes`.
    pub segment_bytes: u64,
    /// `segment.ms`.
    pub segment_ms: u64,
    /// `segment.index.bytes`.
    pub segment_index_bytes: u64,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u64,
    /// `file.delete.delay.ms`.
    pub file_delete_delay_ms: u64,
    /// `preallocate`.
    pub preallocate: bool,
    /// `compression.type`; `None` keeps batches as their producers compressed them.
    pub compression: Option<Compression>,
    /// `max.message.bytes`: the largest batch.
    pub max_message_bytes: u64,
    /// `min.insync.replicas` as it was set; see [`Self::min_in_sync`].
    pub min_insync_replicas: u32,
    /// `min.insync.racks`.
    pub min_insync_racks: u32,
    /// `leader.preferred.racks`; see [`crate::racks::PreferredRacks`].
    pub leader_preferred_racks: String,
    /// `flush.messages`; see [`Self::is_synced`].
    pub flush_messages: u64,
    /// `flush.ms`; applies if `flush_messages` is larger than 1.
    pub flush_ms: u64,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: u64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: u64,
    /// `unclean.leader.election.enable`.
    pub unclean_leader_election: bool,
    /// `cleanup.policy`.
    pub cleanup: CleanupPolicy,
    /// `delete.retention.ms`.
    pub delete_retention_ms: u64,
    /// `min.cleanable.dirty.ratio`, in millionths.
    pub min_cleanable_dirty_ppm: u32,
    /// `min.compaction.lag.ms`.
    pub min_compaction_lag_ms: u64,
    /// `max.compaction.lag.ms`; no less than the minimum.
    pub max_compaction_lag_ms: u64,
    /// `delete.protection`.
    pub is_delete_protected: bool,
    /// `errors.deadletterqueue.group.enable`.
    pub takes_dead_letters: bool,
    /// `unsafe.leader.acks.enable`.
    pub allows_unsafe_leader_acks: bool,
    /// `unsafe.partition.growth.enable`.
    pub allows_unsafe_growth: bool,
    /// `unsafe.redrive.enable`.
    pub allows_unsafe_redrive: bool,
    /// `confluent.value.schema.validation`, and the configs that go with it.
    pub schema_validation: SchemaValidation,
    /// `schema.registry.owner`.
    pub schema_registry_owner: String,
    /// Present with `deliver.to`.
    pub delivery: Option<DeliveryConfig>,
    /// `remote.storage.enable`, and the configs that go with it.
    pub tiering: Tiering,
    /// `restore.in.progress`. The other fields then keep all records, and deliver none.
    pub is_restoring: bool,
    /// `restore.source`; `None` if the topic was not restored.
    pub restore_source: Option<RestoreSource>,
    /// The state of a topic that is or was mirrored. It comes from the metadata, and no config sets it.
    pub mirror: Option<MirrorState>,
}

impl TopicConfig {
    /// Resolves the values from the topic's layer (by topic names), then from the brokers' layers (by `log.*`
    /// names, most specific first: one broker, the cluster, the config file).
    ///
    /// # Errors
    /// When a value is invalid: only values that [`super::validate`] accepted should be recorded.
    pub fn resolve<'l, 'v>(topic: Layer<'l, 'v>, brokers: &'l [Layer<'l, 'v>]) -> Result<Self, ConfigError> {
        let config = Self::from_layers(&Resolver { topic: Some(topic), brokers })?;
        if !config.is_restoring {
            return Ok(config);
        }
        // The limits of tiered storage still apply: the topic may be larger than the disks.
        Ok(Self {
            retention_ms: None,
            retention_bytes: None,
            cleanup: CleanupPolicy::DELETE,
            delivery: None,
            ..config
        })
    }

    fn from_layers(layers: &Resolver<'_, '_>) -> Result<Self, ConfigError> {
        let min_compaction_lag_ms = layers.integer(&table::MIN_COMPACTION_LAG_MS)?;
        layers.value(&table::DELIVER_TO)?;
        let delivery = match layers.text(&table::DELIVER_TO).trim() {
            "" => None,
            target => Some(DeliveryConfig {
                target: target.into(),
                delay_ms: layers.integer(&table::DELIVER_AFTER_MS)?,
                set_by: layers.text(&table::DELIVER_SET_BY).into(),
            }),
        };
        let tiering = Tiering::from_layers(layers)?;
        let policy =
            table::CLEANUP_POLICY.parse_on(ConfigScope::Topic, layers.text(&table::CLEANUP_POLICY))?;
        // A tiered topic with an empty policy still deletes local segments, but none in the store.
        let has_retention = policy != ConfigValue::List(0);
        Ok(Self {
            retention_ms: layers.limit(&table::RETENTION_MS)?.filter(|_| has_retention),
            retention_bytes: layers.limit(&table::RETENTION_BYTES)?.filter(|_| has_retention),
            retention_until_consumed: match layers.value(&table::RETENTION_UNTIL_CONSUMED)? {
                ConfigValue::Groups => {
                    groups(layers.text(&table::RETENTION_UNTIL_CONSUMED)).map(Arc::from).collect()
                }
                _ => Arc::default(),
            },
            retention_until_consumed_max_bytes: layers.limit(&table::RETENTION_UNTIL_CONSUMED_MAX_BYTES)?,
            segment_bytes: layers.integer(&table::SEGMENT_BYTES)?,
            segment_ms: layers.integer(&table::SEGMENT_MS)?,
            segment_index_bytes: layers.integer(&table::SEGMENT_INDEX_BYTES)?,
            index_interval_bytes: layers.integer(&table::INDEX_INTERVAL_BYTES)?,
            file_delete_delay_ms: layers.integer(&table::FILE_DELETE_DELAY_MS)?,
            preallocate: layers.boolean(&table::PREALLOCATE)?,
            compression: match layers.value(&table::COMPRESSION_TYPE)? {
                ConfigValue::Word("uncompressed") => Some(Compression::None),
                // No codec has the name of `producer`.
                ConfigValue::Word(name) => Compression::from_name(name),
                _ => None,
            },
            max_message_bytes: layers.integer(&table::MAX_MESSAGE_BYTES)?,
            min_insync_replicas: layers.count(&table::MIN_INSYNC_REPLICAS)?,
            min_insync_racks: layers.count(&table::MIN_INSYNC_RACKS)?,
            leader_preferred_racks: layers.text(&table::LEADER_PREFERRED_RACKS).to_owned(),
            flush_messages: layers.integer(&table::FLUSH_MESSAGES)?,
            flush_ms: layers.integer(&table::FLUSH_MS)?,
            timestamp_type: match layers.value(&table::MESSAGE_TIMESTAMP_TYPE)? {
                ConfigValue::Word("LogAppendTime") => TimestampType::LogAppendTime,
                _ if delivery.is_some() => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_before_max_ms: layers.integer(&table::MESSAGE_TIMESTAMP_BEFORE_MAX_MS)?,
            timestamp_after_max_ms: layers.integer(&table::MESSAGE_TIMESTAMP_AFTER_MAX_MS)?,
            unclean_leader_election: layers.boolean(&table::UNCLEAN_LEADER_ELECTION_ENABLE)?,
            cleanup: match policy {
                // Also if the cluster's default is changed later: nothing compacts the store.
                _ if tiering.is_enabled() => CleanupPolicy::DELETE,
                // In the order of the table's words.
                ConfigValue::List(words) => CleanupPolicy {
                    delete: words & 1 != 0,
                    // Also if the cluster's default asks for it: all records of a key are delivered.
                    compact: words & 2 != 0 && delivery.is_none(),
                },
                _ => CleanupPolicy::DELETE,
            },
            delete_retention_ms: layers.integer(&table::DELETE_RETENTION_MS)?,
            min_cleanable_dirty_ppm: match layers.value(&table::MIN_CLEANABLE_DIRTY_RATIO)? {
                ConfigValue::Ratio(millionths) => millionths,
                _ => 0,
            },
            min_compaction_lag_ms,
            max_compaction_lag_ms: layers.integer(&table::MAX_COMPACTION_LAG_MS)?.max(min_compaction_lag_ms),
            is_delete_protected: layers.boolean(&table::DELETE_PROTECTION)?,
            takes_dead_letters: layers.boolean(&table::DEAD_LETTER_GROUP_ENABLE)?,
            allows_unsafe_leader_acks: layers.boolean(&table::UNSAFE_LEADER_ACKS_ENABLE)?,
            allows_unsafe_growth: layers.boolean(&table::UNSAFE_PARTITION_GROWTH_ENABLE)?,
            allows_unsafe_redrive: layers.boolean(&table::UNSAFE_REDRIVE_ENABLE)?,
            schema_validation: SchemaValidation::from_layers(layers)?,
            schema_registry_owner: layers.text(&table::SCHEMA_REGISTRY_OWNER).to_owned(),
            delivery,
            tiering,
            is_restoring: layers.boolean(&table::RESTORE_IN_PROGRESS)?,
            restore_source: RestoreSource::parse(layers.text(&table::RESTORE_SOURCE)),
            mirror: None,
        })
    }

    /// Whether compaction and uploads wait, because a resync may be about to truncate the topic.
    pub fn is_frozen(&self) -> bool {
        self.mirror == Some(MirrorState::Stopped)
    }

    /// Whether the topic belongs to a mirror and has not been promoted.
    pub fn is_read_only_mirror(&self) -> bool {
        self.mirror.is_some_and(MirrorState::is_read_only)
    }

    /// How many replicas must be in sync for a write with `acks=all`: `min.insync.replicas`, capped at the
    /// number of replicas.
    pub fn min_in_sync(&self, replicas: usize) -> usize {
        replicas.min(self.min_insync_replicas as usize)
    }

    /// Whether every acknowledged record is on stable storage. Otherwise syncs are deferred, as by default in
    /// Kafka.
    pub const fn is_synced(&self) -> bool {
        self.flush_messages == 1
    }

    /// Whether a producer may set this timestamp (in ms since 1970) when the broker's clock shows `now_ms`. A
    /// record without one is always taken, as in Kafka.
    pub fn accepts_timestamp(&self, timestamp_ms: i64, now_ms: i64) -> bool {
        if timestamp_ms == NO_TIMESTAMP {
            true
        } else if timestamp_ms <= now_ms {
            timestamp_ms.abs_diff(now_ms) <= self.timestamp_before_max_ms
        } else {
            timestamp_ms.abs_diff(now_ms) <= self.timestamp_after_max_ms
        }
    }
}

impl Default for TopicConfig {
    fn default() -> Self {
        Self::from_layers(&Resolver { topic: None, brokers: &[] }).expect("a test reads every default")
    }
}
