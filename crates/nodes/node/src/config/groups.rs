//! Settings for consumer, share and streams groups.

use std::collections::BTreeMap;
use std::time::Duration;

use super::build::ConfigBuilder;

/// The properties that are defaults for configs of share groups.
const SHARE_DEFAULTS: [&str; 6] = [
    "group.share.acquire.policy",
    "group.share.session.timeout.ms",
    "group.share.heartbeat.interval.ms",
    "group.share.record.lock.duration.ms",
    "group.share.delivery.count.limit",
    "group.share.partition.max.record.locks",
];

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupsConfig {
    /// `group.min.session.timeout.ms` and `group.max.session.timeout.ms`.
    pub session_timeout: DurationRange,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay: Duration,
    /// `group.max.size`.
    pub size_max: usize,
    /// `group.consumer.session.timeout.ms`, with the range for single groups.
    pub consumer_session_timeout: OverridableDuration,
    /// `group.consumer.heartbeat.interval.ms`, with the range for single groups.
    pub consumer_heartbeat_interval: OverridableDuration,
    /// `group.consumer.assignment.interval.ms`, with the range for single groups.
    pub consumer_assignment_interval: OverridableDuration,
    /// `group.consumer.max.size`.
    pub consumer_size_max: usize,
    /// `group.consumer.assignors`: at least one.
    pub consumer_assignors: Vec<String>,
    /// `group.consumer.migration.policy`.
    pub consumer_migration_policy: String,
    /// The defaults for share groups, by their names as configs of a group.
    pub share_defaults: BTreeMap<&'static str, String>,
    /// `group.share.max.size`.
    pub share_size_max: usize,
    /// `group.share.max.share.sessions`.
    pub share_sessions_max: usize,
    /// `group.streams.session.timeout.ms`.
    pub streams_session_timeout: Duration,
    /// `group.streams.heartbeat.interval.ms`.
    pub streams_heartbeat_interval: Duration,
    /// `group.streams.assignment.interval.ms`.
    pub streams_assignment_interval: Duration,
    /// `group.streams.initial.rebalance.delay.ms`.
    pub streams_initial_delay: Duration,
    /// `group.streams.num.standby.replicas`.
    pub streams_standby_replicas: usize,
    /// `group.streams.max.standby.replicas`.
    pub streams_standby_replicas_max: usize,
    /// `group.streams.max.size`.
    pub streams_members_max: usize,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`.
    pub offsets_retention: Duration,
    /// Whether the operator has set it, so that it applies to all offsets.
    pub is_offsets_retention_set: bool,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval: Duration,
    /// `offsets.commit.timeout.ms`.
    pub offsets_commit_timeout: Duration,
    /// `offsets.topic.num.partitions`.
    pub offsets_topic_partitions: u32,
    /// `offsets.topic.replication.factor`.
    pub offsets_topic_replicas: u32,
    /// `offsets.topic.segment.bytes`.
    pub offsets_topic_segment_bytes: u64,
}

/// The allowed range of a duration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DurationRange {
    pub min: Duration,
    pub max: Duration,
}

/// A default duration that single groups can override.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OverridableDuration {
    /// For groups without a value of their own.
    pub default: Duration,
    /// The range for the value of a single group.
    pub allowed: DurationRange,
}

impl ConfigBuilder {
    pub(super) fn groups(&mut self) -> GroupsConfig {
        let session = self.overridable(
            "group.consumer.session.timeout.ms",
            "group.consumer.min.session.timeout.ms",
            "group.consumer.max.session.timeout.ms",
        );
        let heartbeat = self.overridable(
            "group.consumer.heartbeat.interval.ms",
            "group.consumer.min.heartbeat.interval.ms",
            "group.consumer.max.heartbeat.interval.ms",
        );
        if heartbeat.default >= session.default {
            let problem = format!(
                "{} ms is not less than the session timeout ({} ms)",
                heartbeat.default.as_millis(),
                session.default.as_millis()
            );
            self.reject(
                "group.consumer.heartbeat.interval.ms",
                problem,
                "lower it, or raise `group.consumer.session.timeout.ms`",
            );
        }
        if self.count("group.streams.num.standby.replicas") > self.count("group.streams.max.standby.replicas")
        {
            self.reject(
                "group.streams.num.standby.replicas",
                "is above the maximum",
                "lower it, or raise `group.streams.max.standby.replicas`",
            );
        }
        if self.list("group.consumer.assignors").is_empty() {
            self.reject("group.consumer.assignors", "names none", "write [\"uniform\", \"range\"]");
        }
        GroupsConfig {
            session_timeout: self.range("group.min.session.timeout.ms", "group.max.session.timeout.ms"),
            initial_rebalance_delay: self.millis("group.initial.rebalance.delay.ms"),
            size_max: self.count("group.max.size"),
            consumer_session_timeout: session,
            consumer_heartbeat_interval: heartbeat,
            consumer_assignment_interval: self.overridable(
                "group.consumer.assignment.interval.ms",
                "group.consumer.min.assignment.interval.ms",
                "group.consumer.max.assignment.interval.ms",
            ),
            consumer_size_max: self.count("group.consumer.max.size"),
            consumer_assignors: self.list("group.consumer.assignors"),
            consumer_migration_policy: self.text("group.consumer.migration.policy").unwrap_or_default(),
            share_defaults: SHARE_DEFAULTS
                .map(|name| {
                    (
                        name.trim_start_matches("group."),
                        self.text(name).unwrap_or_else(|| self.integer(name).to_string()),
                    )
                })
                .into(),
            share_size_max: self.count("group.share.max.size"),
            share_sessions_max: self.count("group.share.max.share.sessions"),
            streams_session_timeout: self.millis("group.streams.session.timeout.ms"),
            streams_heartbeat_interval: self.millis("group.streams.heartbeat.interval.ms"),
            streams_assignment_interval: self.millis("group.streams.assignment.interval.ms"),
            streams_initial_delay: self.millis("group.streams.initial.rebalance.delay.ms"),
            streams_standby_replicas: self.count("group.streams.num.standby.replicas"),
            streams_standby_replicas_max: self.count("group.streams.max.standby.replicas"),
            streams_members_max: self.count("group.streams.max.size"),
            offset_metadata_max_bytes: self.count("offset.metadata.max.bytes"),
            offsets_retention: Duration::from_secs(60 * self.unsigned("offsets.retention.minutes")),
            is_offsets_retention_set: self.values.contains_key("offsets.retention.minutes"),
            offsets_retention_check_interval: self.millis("offsets.retention.check.interval.ms"),
            offsets_commit_timeout: self.millis("offsets.commit.timeout.ms"),
            offsets_topic_partitions: u32::try_from(self.integer("offsets.topic.num.partitions"))
                .unwrap_or(1),
            offsets_topic_replicas: u32::try_from(self.integer("offsets.topic.replication.factor"))
                .unwrap_or(1),
            offsets_topic_segment_bytes: self.unsigned("offsets.topic.segment.bytes"),
        }
    }

    fn range(&mut self, min: &'static str, max: &'static str) -> DurationRange {
        let range = DurationRange { min: self.millis(min), max: self.millis(max) };
        if range.min > range.max {
            let problem =
                format!("{} ms is more than `{max}` ({} ms)", range.min.as_millis(), range.max.as_millis());
            self.reject(min, problem, "lower it, or raise the other");
        }
        range
    }

    fn overridable(
        &mut self,
        name: &'static str,
        min: &'static str,
        max: &'static str,
    ) -> OverridableDuration {
        let (default, allowed) = (self.millis(name), self.range(min, max));
        if default < allowed.min || default > allowed.max {
            let problem = format!("{} ms is not between `{min}` and `{max}`", default.as_millis());
            self.reject(name, problem, "change one of the three");
        }
        OverridableDuration { default, allowed }
    }
}
