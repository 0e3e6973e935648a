//! Lets open transactions finish before a primary's topics are stopped.
//!
//! A stop in the middle of a transaction would refuse its remaining writes, and it would block the cutover until its
//! timeout. So the transaction coordinators first hold the topics: new transactions can neither write to them nor
//! commit their offsets. A hold only shortens the interruption, and a broker that forgets one loses no record.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::transactions::{TransactionRecord, TransactionState};

/// A hold that is not renewed ends after this time, so that a command that dies leaves none behind.
const LEASE_MS: i64 = 5_000;
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// What the metadata says about a topic. The default is for one that was never part of a mirror.
#[derive(Clone, Copy, Default)]
pub struct TopicState {
    pub version: u64,
    /// When it was stopped as a primary, if it still is.
    pub demoted_ms: Option<i64>,
}

struct Lease {
    since_ms: i64,
    renewed_ms: i64,
    version: u64,
}

impl Lease {
    fn is_live(&self, now_ms: i64) -> bool {
        // Also if the clock is set back, the lease ends.
        now_ms.saturating_sub(self.renewed_ms).saturating_abs() < LEASE_MS
    }
}

/// One broker's holds, by topic name.
#[derive(Default)]
pub struct Holds(BTreeMap<Arc<str>, Lease>);

impl Holds {
    pub fn expire(&mut self, now_ms: i64) {
        self.0.retain(|_, lease| lease.is_live(now_ms));
    }

    /// Returns since when the topic is held.
    pub fn renew(&mut self, topic: &Arc<str>, state: TopicState, now_ms: i64) -> i64 {
        let since_ms = self.since_ms(topic, state, now_ms).unwrap_or(now_ms);
        self.0.insert(topic.clone(), Lease { since_ms, renewed_ms: now_ms, version: state.version });
        since_ms
    }

    /// A stopped primary's topic stays held, and any later change of its state releases it at once.
    pub fn since_ms(&self, topic: &str, state: TopicState, now_ms: i64) -> Option<i64> {
        let lease = self.0.get(topic).filter(|lease| {
            lease.is_live(now_ms) && (lease.version == state.version || state.demoted_ms.is_some())
        });
        lease.map(|lease| lease.since_ms).or(state.demoted_ms)
    }
}

fn began_before(transaction: &TransactionRecord, since_ms: i64) -> bool {
    transaction.started_ms.is_none_or(|started_ms| started_ms < since_ms)
}

/// Whether a transaction may use a topic that is held since `since_ms`.
pub fn may_proceed(transaction: &TransactionRecord, since_ms: i64, is_held: impl Fn(&str) -> bool) -> bool {
    // A request that had waited for the previous transaction's markers can begin one after the hold.
    transaction.state == TransactionState::Ongoing
        && (began_before(transaction, since_ms)
            || transaction.partitions.iter().any(|key| is_held(&key.topic)))
}

/// The topic for which the stop must wait for this transaction. Its coordinator cannot see whose offsets it commits.
pub fn awaited_topic(
    transaction: &TransactionRecord,
    since_ms: i64,
    is_held: impl Fn(&str) -> bool,
) -> Option<Arc<str>> {
    let topics = || transaction.partitions.iter().map(|key| &key.topic);
    let offsets = topics().find(|topic| ***topic == *OFFSETS_TOPIC && began_before(transaction, since_ms));
    topics().find(|topic| is_held(topic)).or(offsets).cloned()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::OffsetKey;
    use crate::transactions::TransactionState::{CompleteCommit, Ongoing, PrepareCommit};
    use crate::transactions::{Producer, RetryState, Version};
    use vltava_model::{PartitionIndex, ProducerEpoch, ProducerId};

    use super::*;

    #[test]
    fn a_hold_ends_with_its_lease_or_when_the_topic_is_reopened() {
        let open = TopicState::default();
        let stopped = TopicState { version: 1, demoted_ms: Some(300) };
        let reopened = TopicState { version: 2, demoted_ms: None };
        let mut holds = Holds::default();
        assert_eq!([100, 200].map(|now_ms| holds.renew(&"t".into(), open, now_ms)), [100, 100]);
        let at = |now_ms| [open, stopped, reopened].map(|state| holds.since_ms("t", state, now_ms));
        assert_eq!(at(199 + LEASE_MS), [Some(100), Some(100), None]);
        assert_eq!(at(200 + LEASE_MS), [None, Some(300), None]);
        assert_eq!(holds.since_ms("other", open, 200), None);
    }

    #[test]
    fn open_transactions_finish_and_new_ones_wait() {
        for (state, started_ms, topic, proceeds, is_awaited) in [
            (Ongoing, 9, Some("held"), true, true),
            (Ongoing, 11, Some("held"), true, true),
            (Ongoing, 9, Some(OFFSETS_TOPIC), true, true),
            (Ongoing, 11, Some(OFFSETS_TOPIC), false, false),
            (Ongoing, 9, Some("other"), true, false),
            (Ongoing, 11, Some("other"), false, false),
            (PrepareCommit, 9, Some("held"), false, true),
            (CompleteCommit, 9, None, false, false),
        ] {
            let key = topic.map(|topic| OffsetKey { topic: topic.into(), partition: PartitionIndex::new(0) });
            let record = TransactionRecord {
                producer: Producer { id: ProducerId::new(7), epoch: ProducerEpoch::ZERO },
                previous_id: None,
                next_id: None,
                version: Version::V2,
                timeout: Duration::from_secs(60),
                state,
                partitions: key.into_iter().collect(),
                updated_ms: started_ms,
                started_ms: Some(started_ms),
                retries: RetryState::default(),
            };
            assert_eq!(may_proceed(&record, 10, |it| it == "held"), proceeds, "{record:?}");
            assert_eq!(awaited_topic(&record, 10, |it| it == "held").is_some(), is_awaited, "{record:?}");
        }
    }
}
