//! The configs of share groups: their definitions, and their typed values.

use std::sync::Arc;
use std::time::Duration;

use super::table::{cluster as group, integer, keys};
use super::{ConfigError, ConfigKey, ConfigKind, ConfigValue, Layer, Resolver};
use crate::durations::parse_java_duration;

const HOUR_MS: i64 = 3_600_000;

keys! {
    /// Where a node has a property of the same name with the prefix `group.`, that is the default. The ranges
    /// are the widest that Kafka's brokers can be set to allow.
    KEYS:
    SESSION_TIMEOUT_MS = group("share.session.timeout.ms", integer(1_000, HOUR_MS), "45000", "45s",
        "The time without a heartbeat after which a member is removed from the group, in milliseconds.");
    HEARTBEAT_INTERVAL_MS = group("share.heartbeat.interval.ms", integer(100, HOUR_MS), "5000", "5s",
        "The maximum interval between a member's heartbeats, in milliseconds. Brokers with few members \
         request a shorter one.");
    AUTO_OFFSET_RESET = group("share.auto.offset.reset", ConfigKind::OffsetReset, "latest", "earliest",
        "Where the group starts in a partition that it has not read before: after the newest record, at the \
         oldest record, or at records of a given age.");
    ISOLATION_LEVEL = group("share.isolation.level", ConfigKind::Word(&["read_uncommitted", READ_COMMITTED]),
        "read_uncommitted", READ_COMMITTED,
        "With read_committed, records of a transaction are delivered once it is committed, and never if it \
         is aborted.");
    RECORD_LOCK_DURATION_MS = group("share.record.lock.duration.ms", integer(1_000, HOUR_MS), "30000", "5m",
        "The time that a member can hold a record without acknowledging it or renewing its lock, in \
         milliseconds. The record is then redelivered.");
    RENEW_ACKNOWLEDGE_ENABLE = group("share.renew.acknowledge.enable", ConfigKind::Boolean, "true", "false",
        "Whether members may renew their locks.");
    DELIVERY_COUNT_LIMIT = group("share.delivery.count.limit", integer(2, 25), "5", "10",
        "The maximum number of delivery attempts before a record is dead-lettered, or skipped if the group \
         has no dead-letter topic.");
    PARTITION_MAX_RECORD_LOCKS = group("share.partition.max.record.locks", integer(100, 10_000), "2000", "4000",
        "The maximum number of in-flight records per partition. Unlike in Kafka, finished records between \
         them do not count.");
    ACQUIRE_POLICY = group("share.acquire.policy", ConfigKind::Word(&["adaptive", KAFKA]), "adaptive", KAFKA,
        "How many records a fetch acquires. With adaptive, a member starts with one record and then gets as many \
         as it processes in time. With kafka, it gets whole batches and fetch.min.bytes applies, as in Apache \
         Kafka, which has no such config.");
    KEY_ORDER = group("share.key.order", ConfigKind::Boolean, "false", "true",
        "Whether a record is delivered only when all earlier ones with its key are finished. Kafka has no \
         such config.");
    RELEASE_BACKOFF_MODE = group("share.release.backoff.mode", ConfigKind::Word(&["off", FIXED, EXPONENTIAL]),
        "off", EXPONENTIAL,
        "The retry backoff for released records: none, a fixed delay, or a delay that doubles after each \
         attempt.");
    RELEASE_BACKOFF_MS = group("share.release.backoff.ms", integer(0, HOUR_MS), "2000", "10s",
        "The fixed retry delay, or the initial delay of exponential backoff, in milliseconds.");
    RELEASE_BACKOFF_MAX_MS = group("share.release.backoff.max.ms", integer(0, HOUR_MS), "60000", "10m",
        "The maximum retry delay of exponential backoff, in milliseconds.");
    RECORD_TTL_MS = group("share.record.ttl.ms", ConfigKind::Limit { min: 1 }, "-1", "1h",
        "The time to live of a record, in milliseconds since its timestamp; -1 means no limit. An older \
         record expires instead of being delivered. While this is set, a record's ttl header can shorten \
         it. Kafka has no such config.");
    DEAD_LETTER_TOPIC = group("errors.deadletterqueue.topic.name", ConfigKind::TopicName, "", "dlq.billing",
        "The topic that gets a dead letter for each record that is rejected, expires or reaches the delivery \
         limit. Without one, such records are skipped.");
    DEAD_LETTER_COPY_RECORD = group("errors.deadletterqueue.copy.record.enable", ConfigKind::Boolean, "false",
        "true",
        "Whether a dead letter includes the original key, value and headers in addition to the record's \
         location.");
    DEAD_LETTER_MAX_ROUNDS = group("errors.deadletterqueue.max.rounds", ConfigKind::Limit { min: 0 }, "-1", "3",
        "How often a dead-letter topic with deliver.to forwards the same job; -1 means no limit. The next dead \
         letter stays in that topic. Kafka has no such config.");
}

const READ_COMMITTED: &str = "read_committed";
const KAFKA: &str = "kafka";
const FIXED: &str = "fixed";
const EXPONENTIAL: &str = "exponential";

/// Where a share group begins in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetReset {
    /// Behind the newest record.
    Latest,
    /// With the oldest record.
    Earliest,
    /// With the first record that is at most this old.
    ByDuration(Duration),
}

/// How many records a fetch acquires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcquirePolicy {
    /// As many as the member has shown that it processes in time.
    Adaptive,
    /// As many as Apache Kafka would acquire.
    Kafka,
}

/// How long a released record waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackoffMode {
    /// Not at all.
    Off,
    /// Always equally long.
    Fixed,
    /// Twice as long after each attempt.
    Exponential,
}

/// The effective configs of a share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareConfig {
    /// `share.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `share.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// `share.auto.offset.reset`.
    pub offset_reset: OffsetReset,
    /// `share.isolation.level`.
    pub reads_committed: bool,
    /// `share.record.lock.duration.ms`.
    pub lock_duration: Duration,
    /// `share.renew.acknowledge.enable`.
    pub allows_renewal: bool,
    /// `share.delivery.count.limit`.
    pub delivery_limit: u16,
    /// `share.partition.max.record.locks`.
    pub record_locks_max: u32,
    /// `share.acquire.policy`.
    pub acquire_policy: AcquirePolicy,
    /// `share.key.order`.
    pub keeps_key_order: bool,
    /// `share.release.backoff.mode`.
    pub backoff_mode: BackoffMode,
    /// `share.release.backoff.ms`.
    pub backoff: Duration,
    /// `share.release.backoff.max.ms`.
    pub backoff_max: Duration,
    /// `share.record.ttl.ms`.
    pub record_ttl_ms: Option<u64>,
    /// `errors.deadletterqueue.topic.name`.
    pub dead_letter_topic: Option<Arc<str>>,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub copies_dead_letters: bool,
    /// `errors.deadletterqueue.max.rounds`.
    pub dead_letter_rounds_max: Option<u64>,
}

impl ShareConfig {
    /// Resolves the values from layers, most specific first: the group's, then the node's defaults.
    ///
    /// # Errors
    /// When a value is invalid: only values that [`super::validate`] accepted should be recorded.
    pub fn resolve<'l, 'v>(layers: &'l [Layer<'l, 'v>]) -> Result<Self, ConfigError> {
        let layers = Resolver { topic: None, brokers: layers };
        let duration = |key| layers.integer(key).map(Duration::from_millis);
        layers.value(&DEAD_LETTER_TOPIC)?;
        let dead_letter_topic = layers.text(&DEAD_LETTER_TOPIC).trim();
        Ok(Self {
            session_timeout: duration(&SESSION_TIMEOUT_MS)?,
            heartbeat_interval: duration(&HEARTBEAT_INTERVAL_MS)?,
            offset_reset: match layers.value(&AUTO_OFFSET_RESET)? {
                ConfigValue::OffsetReset(reset) => reset,
                _ => OffsetReset::Latest,
            },
            reads_committed: layers.value(&ISOLATION_LEVEL)? == ConfigValue::Word(READ_COMMITTED),
            lock_duration: duration(&RECORD_LOCK_DURATION_MS)?,
            allows_renewal: layers.boolean(&RENEW_ACKNOWLEDGE_ENABLE)?,
            delivery_limit: u16::try_from(layers.integer(&DELIVERY_COUNT_LIMIT)?).unwrap_or(u16::MAX),
            record_locks_max: layers.count(&PARTITION_MAX_RECORD_LOCKS)?,
            acquire_policy: match layers.value(&ACQUIRE_POLICY)? {
                ConfigValue::Word(KAFKA) => AcquirePolicy::Kafka,
                _ => AcquirePolicy::Adaptive,
            },
            keeps_key_order: layers.boolean(&KEY_ORDER)?,
            backoff_mode: match layers.value(&RELEASE_BACKOFF_MODE)? {
                ConfigValue::Word(FIXED) => BackoffMode::Fixed,
                ConfigValue::Word(EXPONENTIAL) => BackoffMode::Exponential,
                _ => BackoffMode::Off,
            },
            backoff: duration(&RELEASE_BACKOFF_MS)?,
            backoff_max: duration(&RELEASE_BACKOFF_MAX_MS)?,
            record_ttl_ms: layers.limit(&RECORD_TTL_MS)?,
            dead_letter_topic: (!dead_letter_topic.is_empty()).then(|| dead_letter_topic.into()),
            copies_dead_letters: layers.boolean(&DEAD_LETTER_COPY_RECORD)?,
            dead_letter_rounds_max: layers.limit(&DEAD_LETTER_MAX_ROUNDS)?,
        })
    }
}

impl Default for ShareConfig {
    fn default() -> Self {
        Self::resolve(&[]).expect("a test reads every default")
    }
}

impl OffsetReset {
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text {
            "latest" => Some(Self::Latest),
            "earliest" => Some(Self::Earliest),
            _ => parse_java_duration(text.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_are_durations_of_iso_8601() {
        let age = |text: &str| match OffsetReset::parse(&format!("by_duration:{text}")) {
            Some(OffsetReset::ByDuration(age)) => Some(age.as_millis()),
            _ => None,
        };
        assert_eq!(age("P1DT2H3M4.5S"), Some(93_784_500));
        assert_eq!([age("PT10M"), age("p2d"), age("PT0S")], [Some(600_000), Some(172_800_000), Some(0)]);
        let huge = format!("P{}D", "9".repeat(400));
        for wrong in
            ["", "P", "PT", "P1DT", "1D", "P1H", "PT1D", "P1M", "PT1S1M", "PT-1S", "P1.5D", "PTS", &huge]
        {
            assert_eq!(age(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_dead_letter_topic_is_no_internal_one() {
        let takes = |name| DEAD_LETTER_TOPIC.parse(name).is_ok();
        assert_eq!(["", "dlq.billing", "__consumer_offsets", "a b"].map(takes), [true, true, false, false]);
    }
}
