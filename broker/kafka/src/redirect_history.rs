//! Breaks redirect loops. A consumer that returns to the leader without progress could not use its follower, so the
//! leader serves it for a while.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::{Offset, TopicPartition};

/// How long the leader serves such a consumer before it redirects it again.
const LEADER_PERIOD: Duration = Duration::from_secs(10);

/// Longer than clients wait for an unreachable follower, and shorter than the five minutes after which they ask the
/// leader again anyway.
const REDIRECT_MEMORY: Duration = Duration::from_secs(150);

/// Forgetting an entry early costs one more redirect.
const GENERATION_ENTRIES_MAX: usize = 50_000;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ReaderKey {
    pub connection: u64,
    pub partition: TopicPartition,
}

#[derive(Clone, Copy)]
enum Decision {
    Redirected { offset: Offset, at: Instant },
    ServedByLeader { until: Instant },
}

/// Two generations bound the memory without a scan: when the recent one is full, it replaces the older one.
#[derive(Default)]
pub struct RedirectHistory {
    recent: HashMap<ReaderKey, Decision>,
    older: HashMap<ReaderKey, Decision>,
}

impl RedirectHistory {
    /// Records a redirect at `offset`, or returns `false` if the leader should serve this fetch instead.
    pub fn try_redirect(&mut self, reader: ReaderKey, offset: Offset, now: Instant) -> bool {
        let decision = match self.recent.get(&reader).or_else(|| self.older.get(&reader)).copied() {
            Some(Decision::ServedByLeader { until }) if now < until => return false,
            Some(Decision::Redirected { offset: before, at })
                if before == offset && now - at < REDIRECT_MEMORY =>
            {
                Decision::ServedByLeader { until: now + LEADER_PERIOD }
            }
            _ => Decision::Redirected { offset, at: now },
        };
        if self.recent.len() >= GENERATION_ENTRIES_MAX {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(reader, decision);
        matches!(decision, Decision::Redirected { .. })
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;

    fn reader(connection: u64) -> ReaderKey {
        ReaderKey { connection, partition: TopicPartition::new(TopicId::new(1), PartitionIndex::new(0)) }
    }

    #[test]
    fn a_consumer_that_returns_without_progress_stays_for_ten_seconds() {
        let mut history = RedirectHistory::default();
        let start = Instant::now();
        let mut is_redirected = |connection, offset, seconds| {
            history.try_redirect(
                reader(connection),
                Offset::new(offset),
                start + Duration::from_secs(seconds),
            )
        };
        assert!(is_redirected(1, 5, 0));
        assert!(is_redirected(2, 5, 0), "another connection");
        assert!(is_redirected(1, 6, 1), "it has read from the follower");
        assert!(!is_redirected(1, 6, 61));
        assert!(!is_redirected(1, 9, 70));
        assert!(is_redirected(1, 9, 71));
        assert!(is_redirected(1, 9, 371), "the periodic return of an idle consumer");
    }

    #[test]
    fn the_history_is_bounded_and_keeps_recent_redirects() {
        let mut history = RedirectHistory::default();
        let now = Instant::now();
        let last = 2 * GENERATION_ENTRIES_MAX as u64;
        for connection in 0..=last {
            assert!(history.try_redirect(reader(connection), Offset::ZERO, now));
        }
        assert!(!history.try_redirect(reader(last - 1), Offset::ZERO, now));
        assert!(history.try_redirect(reader(0), Offset::ZERO, now), "the oldest one is forgotten");
    }
}
