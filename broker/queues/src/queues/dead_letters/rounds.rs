//! Limits how often a dead-letter topic with `deliver.to` forwards a job. The count travels in a header, because the
//! forwarded job is a new record.

use vltava_broker_core::configs;
use vltava_broker_core::requests::append::Scheduling;
use vltava_broker_core::state::BrokerState;
use vltava_metadata::ConfigTarget;
use vltava_model::batch::{Record, RecordHeader};

const REPORTED_MAX: usize = 100;
const ROUND: &str = "__dlq.errors.round";
const MESSAGE: &str = "__dlq.errors.message";

/// Adds the round to the broker's `headers` of a dead letter, and decides whether it is forwarded. If the original is
/// deleted, its round is unknown and there is no job to retry.
pub fn count(headers: &mut Vec<RecordHeader>, original: Option<&Record>, rounds_max: u64) -> Scheduling {
    let round = original.map(|record| last_round(record).unwrap_or(0).saturating_add(1));
    headers.extend(round.map(|round| RecordHeader::new(ROUND, Some(round.to_string().into()))));
    if round.is_some_and(|round| round <= rounds_max) {
        return Scheduling::Apply;
    }
    // Operators need to see why this one was not forwarded.
    if let Some(message) = headers.iter_mut().find(|it| it.key == MESSAGE).and_then(|it| it.value.as_mut()) {
        *message = [&message[..], b" (no rounds left)"].concat().into();
    }
    Scheduling::Skip
}

fn last_round(record: &Record) -> Option<u64> {
    let header = record.headers.iter().rfind(|header| header.key == ROUND)?;
    std::str::from_utf8(header.value.as_deref()?).ok()?.parse().ok()
}

/// The groups whose dead-letter topic forwards a failed job any number of times.
pub fn unlimited_groups(state: &BrokerState) -> Vec<String> {
    let image = state.image();
    let groups = image.configs().targets().filter_map(|target| {
        let ConfigTarget::Group(group) = target else { return None };
        let config = configs::share_group(&image, &state.options, group);
        let topic = image.topic_named(config.dead_letter_topic.as_deref()?)?;
        let is_forwarding = state.topic_config(topic.id).delivery.is_some();
        (is_forwarding && config.dead_letter_rounds_max.is_none()).then(|| group.to_string())
    });
    groups.take(REPORTED_MAX).collect()
}

#[cfg(test)]
mod tests {
    use vltava_model::Offset;

    use super::*;

    #[test]
    fn a_job_is_forwarded_until_its_rounds_are_used_up() {
        let headers = vec![RecordHeader::new(ROUND, Some("many".into()))];
        let mut job = Record { offset: Offset::ZERO, timestamp_ms: 0, key: None, value: None, headers };
        for expected in [Scheduling::Apply, Scheduling::Apply, Scheduling::Skip, Scheduling::Skip] {
            let mut added = Vec::new();
            assert_eq!(count(&mut added, Some(&job), 2), expected);
            job.headers.extend(added);
        }
        assert_eq!(count(&mut Vec::new(), None, 2), Scheduling::Skip);
    }
}
