//! The last count of the dead letters that are neither redriven nor discarded, for the groups that this broker
//! coordinates. It feeds metrics, the health check and `retention.until.consumed`.

use std::collections::BTreeMap;

use vltava_broker_core::state::BrokerState;
use vltava_coordinator::GroupId;
use vltava_model::configs::TopicConfig;
use vltava_model::{Offset, TopicPartition};
use vltava_node::metrics::{MetricValue, Sample};
use vltava_proto::v1::ExpiringDeadLetters;

const LABELS: &[&str] = &["group", "topic", "partition"];
const REPORTED_MAX: usize = 100;
/// Operators get half the retention time to react, and at least this long.
const NOTICE_MS: u64 = 86_400_000;

/// A partition that could not be counted is missing.
#[derive(Default)]
pub struct OpenDeadLetters(pub BTreeMap<GroupId, BTreeMap<TopicPartition, OpenCount>>);

#[derive(Clone, Copy, Debug)]
pub struct OpenCount {
    pub count: u64,
    /// The timestamp of the first one.
    pub oldest_ms: Option<i64>,
    /// No dead letter below this offset is open.
    pub first_open: Offset,
}

struct PartitionReport {
    labels: Vec<String>,
    count: u64,
    age_ms: u64,
    expiring: Option<ExpiringDeadLetters>,
}

impl OpenDeadLetters {
    pub fn expiring(&self, state: &BrokerState) -> Vec<ExpiringDeadLetters> {
        self.reports(state).into_iter().filter_map(|report| report.expiring).take(REPORTED_MAX).collect()
    }

    pub fn samples(&self, state: &BrokerState) -> Vec<Sample> {
        let reports = self.reports(state);
        let gauges = |value: fn(&PartitionReport) -> f64| MetricValue::Gauges {
            labels: LABELS,
            values: reports.iter().map(|report| (report.labels.clone(), value(report))).collect(),
        };
        vec![
            Sample {
                name: "vltava_dead_letters_open",
                help: "Dead letters that are neither redriven nor discarded.",
                value: gauges(|report| report.count as f64),
            },
            Sample {
                name: "vltava_dead_letters_oldest_seconds",
                help: "The age of the oldest open dead letter.",
                value: gauges(|report| report.age_ms as f64 / 1000.0),
            },
            Sample {
                name: "vltava_dead_letters_expiring",
                help: "1 if retention or compaction can soon delete open dead letters.",
                value: gauges(|report| f64::from(report.expiring.is_some())),
            },
        ]
    }

    fn reports(&self, state: &BrokerState) -> Vec<PartitionReport> {
        let image = state.image();
        let now_ms = state.clock.now_ms();
        let mut reports = Vec::new();
        for (group, partitions) in &self.0 {
            for (partition, open) in partitions {
                let Some(topic) = image.topic(partition.topic) else { continue };
                let age_ms = open.oldest_ms.map(|ms| now_ms.saturating_sub(ms).max(0).cast_unsigned());
                let config = age_ms.and_then(|age_ms| {
                    deleting_config(&state.topic_config(topic.id), group.as_str(), age_ms)
                });
                reports.push(PartitionReport {
                    labels: vec![group.to_string(), topic.name.to_string(), partition.partition.to_string()],
                    count: open.count,
                    age_ms: age_ms.unwrap_or(0),
                    expiring: config.map(|config| ExpiringDeadLetters {
                        group_id: group.to_string(),
                        topic: topic.name.to_string(),
                        count: open.count,
                        config,
                    }),
                });
            }
        }
        reports
    }
}

/// The config that can soon delete an open dead letter of this age. A burst can reach a size limit at any time.
fn deleting_config(config: &TopicConfig, group: &str, age_ms: u64) -> Option<String> {
    if config.cleanup.compact {
        return Some("cleanup.policy=compact".to_owned());
    }
    let is_waited_for = config.retention_until_consumed.iter().any(|name| **name == *group);
    if !config.cleanup.delete || (is_waited_for && config.retention_until_consumed_max_bytes.is_none()) {
        return None;
    }
    match config.retention_ms {
        Some(ms) if ms.saturating_sub(age_ms) <= NOTICE_MS.max(ms / 2) => Some(format!("retention.ms={ms}")),
        _ => config.retention_bytes.map(|bytes| format!("retention.bytes={bytes}")),
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::configs::CleanupPolicy;

    use super::*;

    #[test]
    fn the_warning_comes_well_before_an_open_dead_letter_can_be_deleted() {
        const DAY: u64 = 86_400_000;
        let week = TopicConfig { retention_ms: Some(7 * DAY), ..TopicConfig::default() };
        let waiting = TopicConfig { retention_until_consumed: vec!["workers".into()].into(), ..week.clone() };
        let cleanup = CleanupPolicy { delete: false, compact: true };
        for (config, days, expected) in [
            (week.clone(), 3, None),
            (week.clone(), 4, Some("retention.ms=604800000")),
            (TopicConfig { retention_ms: Some(60_000), ..week.clone() }, 0, Some("retention.ms=60000")),
            (TopicConfig { retention_ms: None, ..week.clone() }, 400, None),
            (TopicConfig { retention_bytes: Some(9), ..week.clone() }, 0, Some("retention.bytes=9")),
            (waiting.clone(), 400, None),
            (
                TopicConfig { retention_until_consumed_max_bytes: Some(9), ..waiting.clone() },
                4,
                Some("retention.ms=604800000"),
            ),
            (TopicConfig { cleanup, ..waiting.clone() }, 0, Some("cleanup.policy=compact")),
        ] {
            assert_eq!(deleting_config(&config, "workers", days * DAY).as_deref(), expected, "{days} days");
        }
        assert!(deleting_config(&waiting, "others", 4 * DAY).is_some());
    }
}
