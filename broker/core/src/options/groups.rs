//! A broker's options for consumer groups.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_coordinator::{
    Assignor, ConsumerSettings, GroupConfigs, Migration, Settings, ShareSettings, StreamsSettings,
};
use vltava_model::configs::share::ShareConfig;
use vltava_model::configs::table::{ASSIGNMENT_INTERVAL_MS, HEARTBEAT_INTERVAL_MS, SESSION_TIMEOUT_MS};
use vltava_node::config::{DurationRange, GroupsConfig};

/// The node's configs about groups. The defaults are Kafka's.
#[derive(Clone, Debug)]
pub struct GroupOptions {
    pub settings: Settings,
    /// The minimum and maximum that can be set for a single group.
    pub allowed: (GroupConfigs, GroupConfigs),
    /// The values for share groups that have none of their own, by their names as configs of a group.
    pub share_defaults: BTreeMap<&'static str, String>,
    /// `group.share.max.share.sessions`.
    pub share_sessions_max: usize,
    /// `offsets.commit.timeout.ms`: how long records may take to reach every in-sync replica.
    pub commit_timeout: Duration,
    /// The retention of offsets that are not below their log's start; `None` if `offsets.retention.minutes` is set.
    pub readable_offsets_retention: Option<Duration>,
    /// `offsets.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// `offsets.topic.num.partitions`.
    pub topic_partitions: u32,
    /// `offsets.topic.replication.factor`; fewer where there are fewer brokers.
    pub topic_replicas: u32,
    /// `offsets.topic.segment.bytes`.
    pub topic_segment_bytes: u64,
}

/// A group that loses such an offset skips or repeats records. The limit is for groups that never return.
const READABLE_OFFSETS_RETENTION: Duration = Duration::from_secs(365 * 24 * 60 * 60);

impl Default for GroupOptions {
    fn default() -> Self {
        Self {
            settings: Settings::default(),
            allowed: (from_seconds(45, 5, 0), from_seconds(60, 15, 15)),
            share_defaults: BTreeMap::new(),
            share_sessions_max: 2_000,
            commit_timeout: Duration::from_secs(5),
            readable_offsets_retention: Some(READABLE_OFFSETS_RETENTION),
            retention_check_interval: Duration::from_secs(600),
            topic_partitions: 50,
            topic_replicas: 3,
            topic_segment_bytes: 16 << 20,
        }
    }
}

impl From<&GroupsConfig> for GroupOptions {
    fn from(config: &GroupsConfig) -> Self {
        let GroupsConfig {
            session_timeout,
            initial_rebalance_delay,
            size_max,
            consumer_session_timeout,
            consumer_heartbeat_interval,
            consumer_assignment_interval,
            consumer_size_max,
            consumer_assignors,
            consumer_migration_policy,
            share_defaults,
            share_size_max,
            share_sessions_max,
            streams_session_timeout,
            streams_heartbeat_interval,
            streams_assignment_interval,
            streams_initial_delay,
            streams_standby_replicas,
            streams_standby_replicas_max,
            streams_members_max,
            offset_metadata_max_bytes,
            offsets_retention,
            is_offsets_retention_set,
            offsets_retention_check_interval,
            offsets_commit_timeout,
            offsets_topic_partitions,
            offsets_topic_replicas,
            offsets_topic_segment_bytes,
        } = config;
        let allowed = |bound: fn(&DurationRange) -> Duration| GroupConfigs {
            session_timeout: Some(bound(&consumer_session_timeout.allowed)),
            heartbeat_interval: Some(bound(&consumer_heartbeat_interval.allowed)),
            assignment_interval: Some(bound(&consumer_assignment_interval.allowed)),
        };
        let consumer = ConsumerSettings {
            session_timeout: consumer_session_timeout.default,
            heartbeat_interval: consumer_heartbeat_interval.default,
            assignment_interval: consumer_assignment_interval.default,
            members_max: *consumer_size_max,
            assignors: consumer_assignors.iter().filter_map(|name| Assignor::named(name)).collect(),
            migration: match consumer_migration_policy.as_str() {
                "disabled" => Migration::Disabled,
                "upgrade" => Migration::Upgrade,
                "downgrade" => Migration::Downgrade,
                _ => Migration::Bidirectional,
            },
        };
        let defaults = ShareConfig::resolve(&[&|name: &str| share_defaults.get(name).map(String::as_str)])
            .expect("the properties have the ranges of the configs");
        let share = ShareSettings {
            session_timeout: defaults.session_timeout,
            heartbeat_interval: defaults.heartbeat_interval,
            members_max: *share_size_max,
            ..ShareSettings::default()
        };
        Self {
            settings: Settings {
                session_min: session_timeout.min,
                session_max: session_timeout.max,
                initial_delay: *initial_rebalance_delay,
                members_max: *size_max,
                metadata_max: *offset_metadata_max_bytes,
                offsets_retention: *offsets_retention,
                consumer,
                share,
                streams: StreamsSettings {
                    session_timeout: *streams_session_timeout,
                    heartbeat_interval: *streams_heartbeat_interval,
                    assignment_interval: *streams_assignment_interval,
                    initial_delay: *streams_initial_delay,
                    standby_replicas: *streams_standby_replicas,
                    standby_replicas_max: *streams_standby_replicas_max,
                    members_max: *streams_members_max,
                },
                ..Settings::default()
            },
            allowed: (allowed(|range| range.min), allowed(|range| range.max)),
            share_defaults: share_defaults.clone(),
            share_sessions_max: *share_sessions_max,
            commit_timeout: *offsets_commit_timeout,
            readable_offsets_retention: (!*is_offsets_retention_set).then_some(READABLE_OFFSETS_RETENTION),
            retention_check_interval: *offsets_retention_check_interval,
            topic_partitions: *offsets_topic_partitions,
            topic_replicas: *offsets_topic_replicas,
            topic_segment_bytes: *offsets_topic_segment_bytes,
        }
    }
}

/// A group config by its name.
pub fn config(configs: &GroupConfigs, name: &str) -> Option<Duration> {
    match name {
        _ if name == SESSION_TIMEOUT_MS.cluster_name => configs.session_timeout,
        _ if name == HEARTBEAT_INTERVAL_MS.cluster_name => configs.heartbeat_interval,
        _ if name == ASSIGNMENT_INTERVAL_MS.cluster_name => configs.assignment_interval,
        _ => None,
    }
}

fn from_seconds(session: u64, heartbeat: u64, assignment: u64) -> GroupConfigs {
    GroupConfigs {
        session_timeout: Some(Duration::from_secs(session)),
        heartbeat_interval: Some(Duration::from_secs(heartbeat)),
        assignment_interval: Some(Duration::from_secs(assignment)),
    }
}
