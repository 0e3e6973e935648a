//! Tracks since when each log is due for compaction, and chooses the rate for a backlog. Does no I/O.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;

use tokio::time::Instant;
use vltava_broker_core::metrics::compaction::Backlog;
use vltava_model::{Offset, TopicPartition};

/// The rate for a small backlog, in bytes per second.
const RATE_MIN: NonZeroU64 = NonZeroU64::new(32 << 20).unwrap();

/// The rate in bytes per second when the operator has set none. Each uncompacted byte is read twice, so this
/// clears the backlog in about a second, or else as fast as the disks allow.
pub(super) fn automatic_rate(backlog_bytes: u64) -> NonZeroU64 {
    NonZeroU64::new(backlog_bytes.saturating_mul(2)).map_or(RATE_MIN, |rate| rate.max(RATE_MIN))
}

/// A log that is due.
pub(super) struct DueLog {
    pub partition: TopicPartition,
    pub topic: Arc<str>,
    pub dirty_bytes: u64,
    pub compacted_to: Offset,
    /// The end of the part that can be compacted.
    pub end: Offset,
}

#[derive(Clone, Copy)]
struct Wait {
    since: Instant,
    /// The wait ends when the log is compacted up to here. A pass that covers less, because the keys do not fit
    /// into its map, must not hide that the log is falling behind.
    end: Offset,
}

#[derive(Default)]
pub(super) struct BacklogTracker {
    waits: BTreeMap<TopicPartition, Wait>,
}

impl BacklogTracker {
    /// Replaces the logs that are due, and returns their backlog.
    pub fn update(&mut self, due: impl Iterator<Item = DueLog>, now: Instant) -> Option<Backlog> {
        let before = std::mem::take(&mut self.waits);
        let backlogs = due.filter(|log| log.dirty_bytes > 0).map(|log| {
            let unfinished = before.get(&log.partition).filter(|wait| log.compacted_to < wait.end);
            let wait = unfinished.copied().unwrap_or(Wait { since: now, end: log.end });
            self.waits.insert(log.partition, wait);
            Backlog { bytes: log.dirty_bytes, since: wait.since, topic: log.topic }
        });
        backlogs.reduce(Backlog::merge)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use vltava_model::{PartitionIndex, TopicId};

    use super::*;

    fn due(topic: &str, compacted_to: u64, end: u64) -> DueLog {
        DueLog {
            partition: TopicPartition::new(TopicId::new(topic.len() as u128), PartitionIndex::new(0)),
            topic: topic.into(),
            dirty_bytes: end - compacted_to,
            compacted_to: Offset::new(compacted_to),
            end: Offset::new(end),
        }
    }

    #[test]
    fn a_log_waits_until_everything_that_made_it_due_is_compacted() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let backlog =
            |bytes, seconds, topic: &str| Some(Backlog { bytes, since: at(seconds), topic: topic.into() });
        let mut tracker = BacklogTracker::default();
        let mut update = |logs: Vec<DueLog>, seconds| tracker.update(logs.into_iter(), at(seconds));
        assert_eq!(update(vec![due("prices", 0, 100)], 0), backlog(100, 0, "prices"));
        assert_eq!(update(vec![due("ids", 0, 5), due("prices", 60, 300)], 10), backlog(245, 0, "prices"));
        assert_eq!(update(vec![due("ids", 0, 5), due("prices", 100, 400)], 20), backlog(305, 10, "ids"));
        assert_eq!(update(Vec::new(), 30), None);
        assert_eq!(update(vec![due("ids", 0, 5)], 40), backlog(5, 40, "ids"));
    }

    #[test]
    fn the_rate_rises_with_the_backlog() {
        assert_eq!(
            [0, 1 << 20, 1 << 30].map(|bytes| automatic_rate(bytes).get()),
            [32 << 20, 32 << 20, 2 << 30]
        );
    }
}
