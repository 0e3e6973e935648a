//! Remembers the brokers that have a session but failed as leaders, so that leadership does not flap back to
//! them. Time is that of the liveness table.
//!
//! None of this is in the metadata. A new active controller gets the reports with the next heartbeats, and
//! forgets the step-downs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_model::{Backoff, BrokerEpoch, NodeId};

const ELECTION_BACKOFF: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(600));

/// The backoff starts over if no step-down follows its end for this long.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(600);

#[derive(Clone, Debug)]
struct StepDowns {
    /// A restart is a common repair, so a new registration starts without a backoff.
    broker_epoch: BrokerEpoch,
    backoff: Backoff,
    until: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct Reachability {
    /// For each broker, those that it cannot reach.
    reports: BTreeMap<NodeId, BTreeSet<NodeId>>,
    step_downs: BTreeMap<NodeId, StepDowns>,
}

impl Reachability {
    /// Replaces the earlier report of a broker.
    pub fn report(&mut self, reporter: NodeId, unreachable: BTreeSet<NodeId>) {
        match unreachable.is_empty() {
            true => self.reports.remove(&reporter),
            false => self.reports.insert(reporter, unreachable),
        };
    }

    /// Whether one of `followers` could not replicate from `leader`.
    pub fn is_unreachable(&self, leader: NodeId, followers: &[NodeId]) -> bool {
        followers.iter().any(|follower| self.reports.get(follower).is_some_and(|it| it.contains(&leader)))
    }

    /// How many brokers cannot reach this one.
    pub fn report_count(&self, node: NodeId) -> usize {
        self.reports.values().filter(|unreachable| unreachable.contains(&node)).count()
    }

    /// The brokers that several others cannot reach. A single report may be the reporter's own fault.
    pub fn confirmed(&self) -> BTreeSet<NodeId> {
        let mut reported = BTreeSet::new();
        self.reports.values().flatten().copied().filter(|node| !reported.insert(*node)).collect()
    }

    /// Returns the backoff that begins. Step-downs during a backoff belong to the same failure, since a broker
    /// gives up its partitions one by one.
    pub fn record_step_down(
        &mut self,
        node: NodeId,
        broker_epoch: BrokerEpoch,
        now: Duration,
    ) -> Option<Duration> {
        if self.is_backing_off(node, broker_epoch, now) {
            return None;
        }
        self.step_downs.retain(|_, it| now < it.until + BACKOFF_RESET_AFTER);
        let earlier = self.step_downs.get(&node).filter(|it| it.broker_epoch == broker_epoch);
        let mut backoff = earlier.map_or(ELECTION_BACKOFF, |it| it.backoff);
        let delay = backoff.next_delay();
        self.step_downs.insert(node, StepDowns { broker_epoch, backoff, until: now + delay });
        Some(delay)
    }

    /// Whether automatic preferred elections skip a broker.
    pub fn is_backing_off(&self, node: NodeId, broker_epoch: BrokerEpoch, now: Duration) -> bool {
        self.step_downs.get(&node).is_some_and(|it| it.broker_epoch == broker_epoch && now < it.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId::new(1);
    const EPOCH: BrokerEpoch = BrokerEpoch::new(7);

    #[test]
    fn the_backoff_doubles_with_each_failure_and_starts_over_after_a_quiet_time() {
        let mut table = Reachability::default();
        let mut now = Duration::ZERO;
        for delay in [30, 60, 120, 240, 480, 600, 600].map(Duration::from_secs) {
            assert_eq!(table.record_step_down(NODE, EPOCH, now), Some(delay));
            assert_eq!(table.record_step_down(NODE, EPOCH, now + delay / 2), None);
            assert!(!table.is_backing_off(NODE, BrokerEpoch::new(8), now), "it has restarted");
            now += delay;
        }
        let later = now + BACKOFF_RESET_AFTER;
        assert_eq!(table.record_step_down(NODE, EPOCH, later), Some(Duration::from_secs(30)));
    }
}
