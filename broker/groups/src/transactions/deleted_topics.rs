//! Finds the partitions of deleted or renamed topics that need the marker of a transaction.
//!
//! A coordinator knows partitions by name only. So the marker also goes to every topic that lost this name
//! after the transaction began: a marker does no harm where nothing is open, and without it a restored topic
//! would have a transaction that never ends.

use vltava_coordinator::OffsetKey;
use vltava_metadata::Image;
use vltava_model::{NodeId, TopicPartition};

/// How long after a deletion a transaction may still have reached the topic, through brokers whose metadata
/// lag or whose times differ.
const LAG_MAX_MS: i64 = 60_000;

/// How long the end of such a transaction waits for the deleted topic. Nearly always it belongs to a new
/// topic of that name, which may replace one that is offline for good.
const PATIENCE_MS: i64 = 10_000;

/// The times of a transaction that is ending, in milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct TransactionTimes {
    pub started_ms: Option<i64>,
    /// When it was decided how it ends.
    pub decided_ms: i64,
}

/// A partition that gets a marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Recipient {
    pub partition: TopicPartition,
    pub leader: Option<NodeId>,
    /// Whether the transaction can't end before this partition has the marker.
    pub is_required: bool,
}

/// The partitions that `key` may have meant when the transaction began, other than the one it means now.
/// `now_ms` is `None` while the brokers do not agree on the time.
pub fn former_recipients(
    image: &Image,
    key: &OffsetKey,
    times: TransactionTimes,
    now_ms: Option<i64>,
) -> Vec<Recipient> {
    let is_patient = now_ms.is_none_or(|now_ms| now_ms.saturating_sub(times.decided_ms) < PATIENCE_MS);
    // A coordinator whose clock is ahead makes the transaction seem to have begun long after the deletion.
    let started_ms = times.started_ms.filter(|started_ms| now_ms.is_some_and(|now_ms| *started_ms <= now_ms));
    let mut recipients = Vec::new();
    for topic in image.topics_once_named(&key.topic) {
        if !topic.is_deleted() && topic.name == key.topic {
            continue;
        }
        let Some(state) = topic.partition(key.partition) else { continue };
        // How long after the loss of the name the transaction began; an unknown time counts as before.
        let delay_ms = |(_, until_ms): (_, Option<i64>)| {
            started_ms.zip(until_ms).map_or(0, |(started, until)| started.saturating_sub(until))
        };
        let delay_ms = topic.lost_names().filter(|(name, _)| **name == key.topic).map(delay_ms).min();
        if let Some(delay_ms) = delay_ms.filter(|delay_ms| *delay_ms <= LAG_MAX_MS) {
            let partition = topic.topic_partition(key.partition);
            recipients.push(Recipient {
                partition,
                leader: state.leader,
                is_required: delay_ms <= 0 || is_patient,
            });
        }
    }
    recipients
}

#[cfg(test)]
mod tests {
    use vltava_broker_testing as testing;
    use vltava_metadata::{Deletion, FormerName, record};
    use vltava_model::{ClusterId, Level, MetadataOffset, PartitionIndex, TopicId};

    use super::*;

    const DELETED_MS: i64 = 1_000_000;

    #[test]
    fn a_marker_follows_a_topic_that_lost_its_name_while_the_transaction_was_open() {
        let old = TopicPartition::new(TopicId::new(1), PartitionIndex::new(0));
        let deletion = Deletion {
            offset: MetadataOffset::ZERO,
            time_ms: Some(DELETED_MS),
            is_by_hand: false,
            configs: Default::default(),
        };
        let records = [
            record::cluster(ClusterId::new(5)),
            record::level(Level::HIGHEST),
            record::partition(old, &testing::single_replica()),
            record::topic(old.topic, "orders"),
            record::topic_state(old.topic, "orders", Some(&deletion), &[]),
        ];
        let deleted = Image::empty().replayed(MetadataOffset::ZERO, &records).unwrap();
        let restored = |name: &str, former: &[FormerName]| {
            deleted.replayed(deleted.offset(), &[record::topic_state(old.topic, name, None, former)]).unwrap()
        };
        let key = OffsetKey { topic: "orders".into(), partition: old.partition };
        let is_required = |image: &Image, delay_ms: i64, waited_ms: i64| {
            let times =
                TransactionTimes { started_ms: Some(DELETED_MS + delay_ms), decided_ms: 2 * DELETED_MS };
            let recipients =
                former_recipients(image, &key, times, Some(times.decided_ms.saturating_add(waited_ms)));
            assert!(recipients.iter().all(|recipient| recipient.partition == old));
            recipients.first().map(|recipient| recipient.is_required)
        };
        let renamed = restored("old", &[FormerName { name: "orders".into(), until_ms: Some(DELETED_MS) }]);
        for image in [&deleted, &renamed] {
            assert_eq!(is_required(image, -5, i64::MAX), Some(true));
            assert_eq!(is_required(image, 5, 0), Some(true));
            assert_eq!(is_required(image, 5, PATIENCE_MS), Some(false));
            assert_eq!(is_required(image, LAG_MAX_MS + 1, 0), None);
            assert_eq!(is_required(image, 9 * DELETED_MS, PATIENCE_MS), Some(true), "a start in the future");
        }
        assert_eq!(is_required(&restored("orders", &[]), -5, 0), None, "it is found by its name");
    }
}
