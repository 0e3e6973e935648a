//! Warnings about brokers whose work or memory grows faster than they can reduce it.

use std::collections::BTreeSet;

use vltava_proto::v1::BrokerCondition;

use crate::warnings::duration_text;
use crate::{Problem, size_text};

pub(crate) const CONNECTION_LIMIT: &str = "connection-limit";

/// Warn when a log has been due for compaction for this long.
const COMPACTION_DELAY_MAX_SECONDS: u64 = 15 * 60;

/// Warn when a limit is this full. The alert `VltavaLimitNearlyReached` has the same threshold.
const LIMIT_WARNING_PERCENT: u64 = 80;

pub(crate) fn warnings(conditions: &[BrokerCondition]) -> impl Iterator<Item = Problem> {
    conditions
        .iter()
        .flat_map(|broker| [compaction_backlog(broker), many_producer_ids(broker), connection_limit(broker)])
        .flatten()
        .filter(|problem| !problem.refuses_requests)
        .chain(filling_limits(conditions))
}

/// One warning for each limit, from the broker that uses the most: all brokers report the limits on metadata.
fn filling_limits(conditions: &[BrokerCondition]) -> Vec<Problem> {
    let mut filling: Vec<_> = conditions
        .iter()
        .flat_map(|broker| broker.limits.iter().map(move |limit| (broker.broker_id, limit)))
        .filter(|(_, it)| it.used.saturating_mul(100) >= it.max.saturating_mul(LIMIT_WARNING_PERCENT))
        .collect();
    filling.sort_by_key(|(_, limit)| std::cmp::Reverse(limit.used));
    let mut names = BTreeSet::new();
    let mut warnings = Vec::new();
    for (broker, limit) in filling {
        if names.insert(&limit.name) {
            let state = if limit.used >= limit.max { "reached" } else { "nearly reached" };
            let what = format!(
                "broker {broker} has {state} the limit of {} {}: there are {}",
                limit.max, limit.entries, limit.used
            );
            warnings.push(Problem::new("limit", what, limit.remedy.clone()));
        }
    }
    warnings
}

fn compaction_backlog(broker: &BrokerCondition) -> Option<Problem> {
    let backlog =
        broker.compaction_backlog.as_ref().filter(|it| it.delay_seconds >= COMPACTION_DELAY_MAX_SECONDS)?;
    let id = broker.broker_id;
    let log =
        if backlog.topic.is_empty() { "a topic".to_owned() } else { format!("topic {}", backlog.topic) };
    let what = format!(
        "compaction on broker {id} is behind by {}: {log} has been due for {}",
        size_text(backlog.bytes),
        duration_text(backlog.delay_seconds)
    );
    let remedy = if backlog.is_throttled {
        format!(
            "raise or remove the limit: vltava configs alter --broker {id} --add-config \
             log.cleaner.io.max.bytes.per.second=-1"
        )
    } else {
        "check that the disk has room for a segment, raise log.cleaner.dedupe.buffer.size if the topic has \
         millions of keys per partition, or spread its partitions over more disks or brokers"
            .to_owned()
    };
    Some(Problem::new("compaction-backlog", what, remedy))
}

/// Brokers that accept no Kafka client at all.
pub(crate) fn refusals(conditions: &[BrokerCondition]) -> impl Iterator<Item = Problem> {
    conditions.iter().filter_map(connection_limit).filter(|problem| problem.refuses_requests)
}

fn connection_limit(broker: &BrokerCondition) -> Option<Problem> {
    let limit = broker.reached_connection_limit?;
    let id = broker.broker_id;
    let what = format!("broker {id} refuses new Kafka connections, because max.connections is {limit}");
    let remedy =
        format!("raise the limit: vltava configs alter --broker {id} --add-config max.connections=NUMBER");
    Some(Problem { refuses_requests: limit == 0, ..Problem::new(CONNECTION_LIMIT, what, remedy) })
}

fn many_producer_ids(broker: &BrokerCondition) -> Option<Problem> {
    (broker.producer_ids > broker.producer_id_warning_threshold).then(|| {
        let what = format!(
            "broker {} remembers {} producer ids, more than its producer.id.warning.threshold of {}",
            broker.broker_id, broker.producer_ids, broker.producer_id_warning_threshold
        );
        let remedy = "find the application that creates a producer for each record, or forget idle producers \
                      sooner, which fails the next transaction of one that was idle for longer: vltava configs alter --cluster --add-config producer.id.expiration.ms=3600000";
        Problem::new("producer-ids", what, remedy)
    })
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{CompactionBacklog, LimitUsage};

    use super::*;

    fn problems(broker: BrokerCondition) -> Vec<String> {
        warnings(&[broker]).map(|problem| format!("{problem:?}")).collect()
    }

    #[test]
    fn only_a_long_compaction_delay_is_reported_and_a_limit_is_named_as_its_cause() {
        let behind = |delay_seconds, is_throttled| {
            let backlog =
                CompactionBacklog { bytes: 3 << 30, delay_seconds, topic: "prices".into(), is_throttled };
            problems(BrokerCondition {
                broker_id: 2,
                compaction_backlog: Some(backlog),
                ..Default::default()
            })
        };
        assert!(behind(899, true).is_empty());
        assert!(behind(900, true)[0].contains("topic prices has been due for 15 minutes"));
        assert!(
            behind(900, true)[0].contains("--broker 2 --add-config log.cleaner.io.max.bytes.per.second=-1")
        );
        assert!(behind(900, false)[0].contains("log.cleaner.dedupe.buffer.size"));
    }

    #[test]
    fn producer_ids_are_reported_above_the_threshold() {
        let with = |producer_ids| {
            problems(BrokerCondition {
                producer_ids,
                producer_id_warning_threshold: 10,
                ..Default::default()
            })
        };
        assert!(with(10).is_empty());
        assert!(with(11)[0].contains("producer.id.expiration.ms"));
        assert!(problems(BrokerCondition::default()).is_empty(), "an earlier release reports neither");
    }

    #[test]
    fn a_reached_connection_limit_is_a_warning_and_a_limit_of_zero_is_a_problem() {
        for (reached_connection_limit, expected) in [(None, (0, 0)), (Some(5), (1, 0)), (Some(0), (0, 1))] {
            let brokers = [BrokerCondition { reached_connection_limit, ..Default::default() }];
            assert_eq!((warnings(&brokers).count(), refusals(&brokers).count()), expected);
        }
    }

    #[test]
    fn a_filling_limit_is_reported_once_for_the_fullest_broker() {
        let broker = |broker_id: u32, used: u64| {
            let limit = LimitUsage {
                name: "acls".into(),
                entries: "ACLs".into(),
                used,
                max: 100,
                ..Default::default()
            };
            BrokerCondition { broker_id, limits: vec![limit], ..Default::default() }
        };
        assert!(problems(broker(1, 79)).is_empty());
        assert!(problems(broker(1, 80))[0].contains("nearly reached"));
        let texts: Vec<String> = warnings(&[broker(1, 80), broker(2, 100)]).map(|it| it.what).collect();
        assert_eq!(texts, ["broker 2 has reached the limit of 100 ACLs: there are 100"]);
    }
}
