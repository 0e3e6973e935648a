//! Gives a producer one retry for a sequence gap that a leader change may have caused.
//!
//! librdkafka can send a batch to the new leader before it has requeued those that the old leader refused. A sequence
//! error would make it renumber its batches for all partitions, including those that are already in a log.

use std::collections::BTreeSet;
use std::time::Duration;

use vltava_model::{ErrorCode, ProducerId};

/// Later, an unknown producer has more likely expired, and librdkafka recovers from that only on its first attempt.
const UNKNOWN_PRODUCER_WINDOW: Duration = Duration::from_secs(30);

const MAX_PRODUCERS: usize = 10_000;

/// The state of a leader that was a follower before. Times are durations since the shard started.
pub(super) struct Handover {
    at: Duration,
    retried: BTreeSet<ProducerId>,
}

impl Handover {
    pub fn new(now: Duration) -> Self {
        Self { at: now, retried: BTreeSet::new() }
    }

    /// Returns the code to send for a sequence error: the old leader's, the first time.
    pub fn resolve(&mut self, producer: ProducerId, code: ErrorCode, now: Duration) -> ErrorCode {
        let may_have_overtaken =
            code != ErrorCode::UnknownProducerId || now < self.at + UNKNOWN_PRODUCER_WINDOW;
        if may_have_overtaken && self.retried.len() < MAX_PRODUCERS && self.retried.insert(producer) {
            ErrorCode::NotLeaderOrFollower
        } else {
            code
        }
    }
}

#[cfg(test)]
mod tests {
    use ErrorCode::{NotLeaderOrFollower, OutOfOrderSequenceNumber, UnknownProducerId};

    use super::*;

    #[test]
    fn each_producer_gets_one_retry_unless_it_has_probably_expired() {
        let mut handover = Handover::new(Duration::ZERO);
        for (producer, seconds, code, expected) in [
            (1, 1, UnknownProducerId, NotLeaderOrFollower),
            (1, 2, UnknownProducerId, UnknownProducerId),
            (2, 60, UnknownProducerId, UnknownProducerId),
            (3, 60, OutOfOrderSequenceNumber, NotLeaderOrFollower),
            (3, 61, OutOfOrderSequenceNumber, OutOfOrderSequenceNumber),
        ] {
            assert_eq!(
                handover.resolve(ProducerId::new(producer), code, Duration::from_secs(seconds)),
                expected
            );
        }
    }
}
