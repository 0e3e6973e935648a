//! Detects that an unresponsive leader was replaced: when to ask other brokers for newer metadata, which
//! ones, and which responses count.
//!
//! The keep-alive closes a connection to an isolated machine after ten seconds; other brokers know of a new
//! leader after three. Does no I/O and reads no clock.

use std::time::Duration;

use tokio::time::Instant;
use vltava_model::{LeaderEpoch, NodeId};
use vltava_proto::v1::TopicMetadata;

use crate::metadata_cache::partition_of;

/// After this long without a response from a leader, other brokers are asked, and again at this interval.
pub(crate) const SLOW_RESPONSE: Duration = Duration::from_secs(1);

/// How many other brokers are asked at once: any one of them may be cut off together with the leader.
pub(crate) const LEADER_CHECK_BROKERS: usize = 2;

/// Tracks how long a leader's response has been pending.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaderTimeout {
    since: Instant,
    check_at: Instant,
    interval: Duration,
}

impl LeaderTimeout {
    pub(crate) fn start(now: Instant, interval: Duration) -> Self {
        Self { since: now, check_at: now + interval, interval }
    }

    /// Restarts the timer after a response.
    pub(crate) fn reset(&mut self, now: Instant) {
        *self = Self::start(now, self.interval);
    }

    /// When to ask other brokers next.
    pub(crate) fn check_at(&self) -> Instant {
        self.check_at
    }

    /// Schedules the next check after one that found no new leader.
    pub(crate) fn mark_checked(&mut self, now: Instant) {
        self.check_at = now + self.interval;
    }

    pub(crate) fn elapsed(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.since)
    }
}

/// Up to `most` addresses, rotated by `turn`. Excludes the leader, which may be the only broker unaware of
/// its successor.
pub(crate) fn other_brokers(
    addresses: &[String],
    leader: Option<&str>,
    turn: usize,
    most: usize,
) -> Vec<String> {
    let others: Vec<&String> = addresses.iter().filter(|address| Some(address.as_str()) != leader).collect();
    let begin = turn.checked_rem(others.len()).unwrap_or(0);
    others.iter().cycle().skip(begin).take(others.len().min(most)).map(|address| (*address).clone()).collect()
}

/// The leader that these metadata name for a partition, if its epoch is later than the known one. Metadata
/// with the same or an older leader epoch are stale and ignored.
pub(crate) fn successor(
    topic: &TopicMetadata,
    partition: u32,
    known: (NodeId, LeaderEpoch),
) -> Option<(NodeId, LeaderEpoch)> {
    let found = partition_of(topic, partition)?;
    let now = (NodeId::new(found.leader?), LeaderEpoch::new(found.leader_epoch));
    (now.1 > known.1).then_some(now)
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::PartitionMetadata;

    use super::*;

    #[tokio::test]
    async fn a_slow_leader_is_checked_every_second() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut timer = LeaderTimeout::start(start, SLOW_RESPONSE);
        assert_eq!(timer.check_at(), at(1000));
        timer.mark_checked(at(1040));
        assert_eq!((timer.check_at(), timer.elapsed(at(1040))), (at(2040), Duration::from_millis(1040)));
        timer.reset(at(1500));
        assert_eq!((timer.check_at(), timer.elapsed(at(1600))), (at(2500), Duration::from_millis(100)));
    }

    #[test]
    fn other_brokers_rotate_and_exclude_the_leader() {
        let all: Vec<String> = ["a", "b", "c", "d"].map(str::to_owned).to_vec();
        assert_eq!(other_brokers(&all, Some("b"), 0, 2), ["a", "c"]);
        assert_eq!(other_brokers(&all, Some("b"), 1, 2), ["c", "d"]);
        assert_eq!(other_brokers(&all, Some("b"), 2, 2), ["d", "a"]);
        assert_eq!(other_brokers(&all, None, 7, 9), ["d", "a", "b", "c"]);
        assert!(other_brokers(&all[..1], Some("a"), 3, 2).is_empty());
    }

    #[test]
    fn only_a_later_leader_is_a_successor() {
        let named = |leader, leader_epoch| TopicMetadata {
            partitions: vec![PartitionMetadata { partition: 4, leader, leader_epoch, ..Default::default() }],
            ..TopicMetadata::default()
        };
        let known = (NodeId::new(1), LeaderEpoch::new(7));
        assert_eq!(successor(&named(Some(1), 7), 4, known), None);
        assert_eq!(successor(&named(Some(2), 6), 4, known), None, "one that is older than what is known");
        assert_eq!(successor(&named(None, 8), 4, known), None, "nobody leads now");
        assert_eq!(successor(&named(Some(2), 8), 5, known), None, "another partition");
        let elected_again = Some((NodeId::new(1), LeaderEpoch::new(8)));
        assert_eq!(successor(&named(Some(1), 8), 4, known), elected_again);
    }
}
