//! Warnings about brokers whose work or memory grows faster than they can reduce it.

use vltava_proto::v1::BrokerCondition;

use crate::warnings::duration_text;
use crate::{Problem, brokers};

/// Warn when a log has been due for compaction for this long.
const COMPACTION_DELAY_MAX_SECONDS: u64 = 15 * 60;

pub(crate) fn warnings(conditions: &[BrokerCondition]) -> impl Iterator<Item = Problem> {
    conditions.iter().flat_map(|broker| [compaction_backlog(broker), many_producer_ids(broker)]).flatten()
}

fn compaction_backlog(broker: &BrokerCondition) -> Option<Problem> {
    let backlog =
        broker.compaction_backlog.as_ref().filter(|it| it.delay_seconds >= COMPACTION_DELAY_MAX_SECONDS)?;
    let id = broker.broker_id;
    let log =
        if backlog.topic.is_empty() { "a topic".to_owned() } else { format!("topic {}", backlog.topic) };
    let what = format!(
        "compaction on broker {id} is behind by {}: {log} has been due for {}",
        brokers::size(backlog.bytes),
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
    use vltava_proto::v1::CompactionBacklog;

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
}
