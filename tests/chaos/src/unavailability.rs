//! Tracks when faults made a partition unwritable, so that this time is not counted as slow recovery.
//!
//! Goes by the injected faults alone, not by how the cluster reacts to them.

use std::collections::BTreeSet;
use std::time::Duration;

use vltava_history::event::{At, PartitionRef};
use vltava_model::TopicPartition;

use crate::isr_watcher::IsrHistory;
use crate::net::Endpoint;

/// The effects of all active faults at one time.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FaultState {
    /// Nodes that are down, paused, or slowed by a disk or a link.
    pub unavailable: BTreeSet<u32>,
    /// Links that are cut, from one endpoint to another.
    pub cuts: BTreeSet<(Endpoint, Endpoint)>,
}

/// A partition whose leader was hit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AffectedPartition {
    /// The fault's index among all faults of the run.
    pub fault: usize,
    /// As the history names it.
    pub partition: PartitionRef,
    pub topic_partition: TopicPartition,
    pub replicas: Vec<u32>,
    /// The last ISR seen before the fault.
    pub isr: Vec<u32>,
}

/// `min.insync.replicas` of the load's topics.
const MIN_ISR: usize = 2;

impl FaultState {
    fn is_connected(&self, one: Endpoint, other: Endpoint) -> bool {
        !self.cuts.contains(&(one, other)) && !self.cuts.contains(&(other, one))
    }

    /// Whether all of the nodes are up and connected to each other.
    fn are_connected(&self, nodes: &[u32]) -> bool {
        nodes.iter().enumerate().all(|(at, node)| {
            let others = &nodes[at + 1..];
            let is_reachable = |other: &u32| self.is_connected(Endpoint::Node(*node), Endpoint::Node(*other));
            !self.unavailable.contains(node) && others.iter().all(is_reachable)
        })
    }

    /// A partition is writable if enough of its replicas, one of them in sync, are connected to each other,
    /// to a majority of the controllers and to the clients.
    fn allows_writes(&self, replicas: &[u32], isr: &[u32], controllers: &[u32]) -> bool {
        let majorities = subsets(controllers, controllers.len() / 2 + 1);
        let groups = subsets(replicas, MIN_ISR);
        let eligible = |group: &[u32]| group.iter().any(|node| isr.contains(node));
        let reached = |group: &[u32]| {
            group.iter().all(|node| self.is_connected(Endpoint::Node(*node), Endpoint::Clients))
        };
        groups.iter().filter(|group| eligible(group) && reached(group)).any(|group| {
            majorities.iter().any(|majority| self.are_connected(&[group.as_slice(), majority].concat()))
        })
    }
}

/// The value at a time, in a list that is sorted by time.
fn last_before<T>(entries: &[(At, T)], at: At) -> Option<&T> {
    let after = entries.partition_point(|(from, _)| *from <= at);
    entries[..after].last().map(|(_, what)| what)
}

/// All subsets with `size` members; `of` must be short.
fn subsets(of: &[u32], size: usize) -> Vec<Vec<u32>> {
    let chosen = |mask: u32| {
        let members = of.iter().enumerate().filter(move |(at, _)| mask & (1 << at) != 0);
        members.map(|(_, node)| *node).collect::<Vec<_>>()
    };
    (0..1_u32 << of.len()).filter(|mask| mask.count_ones() as usize == size).map(chosen).collect()
}

/// The fault states and ISRs of a whole run.
#[derive(Debug, Default)]
pub struct FaultTimeline {
    controllers: Vec<u32>,
    changes: Vec<(At, FaultState)>,
    affected_partitions: Vec<AffectedPartition>,
    isr_history: IsrHistory,
}

impl FaultTimeline {
    pub fn new(controllers: Vec<u32>) -> Self {
        Self { controllers, ..Self::default() }
    }

    /// Times must not decrease.
    pub fn record(&mut self, at: At, state: FaultState) {
        if self.changes.last().is_none_or(|(_, last)| *last != state) {
            self.changes.push((at, state));
        }
    }

    pub fn record_affected(&mut self, affected_partitions: impl IntoIterator<Item = AffectedPartition>) {
        self.affected_partitions.extend(affected_partitions);
    }

    pub fn set_isr_history(&mut self, isr_history: IsrHistory) {
        self.isr_history = isr_history;
    }

    /// For how much of `took`, from `begin` on, the faults allowed writes to the partition. All of it if the
    /// partition is unknown.
    pub fn writable_within(
        &self,
        fault: usize,
        partition: PartitionRef,
        begin: At,
        took: Duration,
    ) -> Duration {
        let affected = self
            .affected_partitions
            .iter()
            .find(|affected| affected.fault == fault && affected.partition == partition);
        let Some(affected) = affected else { return took };
        let end = begin.plus(took);
        let isrs = self.isr_history.of(affected.topic_partition);
        let changes = self.changes.iter().map(|(at, _)| *at).chain(isrs.iter().map(|(at, _)| *at));
        let mut times: Vec<At> = changes.filter(|at| begin < *at && *at < end).chain([begin, end]).collect();
        times.sort_unstable();
        let mut writable = Duration::ZERO;
        for (from, until) in times.iter().zip(&times[1..]) {
            // Before the first entries no fault was active, and the ISR is the one seen at the fault.
            let state = last_before(&self.changes, *from);
            let isr = last_before(isrs, *from).unwrap_or(&affected.isr);
            if state.is_none_or(|now| now.allows_writes(&affected.replicas, isr, &self.controllers)) {
                writable += until.since(*from);
            }
        }
        writable
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;

    fn at(millis: u64) -> At {
        At::new(Duration::from_millis(millis))
    }

    fn topic_partition() -> TopicPartition {
        TopicPartition::new(TopicId::new(9), PartitionIndex::new(0))
    }

    fn affected() -> AffectedPartition {
        let partition = PartitionRef::new(7);
        AffectedPartition {
            fault: 3,
            partition,
            topic_partition: topic_partition(),
            replicas: vec![4, 5, 6],
            isr: vec![4, 5],
        }
    }

    fn unavailable(nodes: &[u32]) -> FaultState {
        FaultState { unavailable: nodes.iter().copied().collect(), cuts: BTreeSet::new() }
    }

    fn cut(from: Endpoint, to: Endpoint) -> FaultState {
        FaultState { unavailable: BTreeSet::from([4]), cuts: BTreeSet::from([(from, to)]) }
    }

    #[test]
    fn writes_need_two_replicas_a_majority_and_the_clients() {
        let allows = |state: FaultState| state.allows_writes(&[4, 5, 6], &[4, 5], &[1, 2, 3]);
        assert!(allows(unavailable(&[4])), "5 and 6 are left, and 5 was in sync");
        assert!(allows(unavailable(&[4, 1])), "two of three controllers are left");
        assert!(!allows(unavailable(&[4, 1, 2])));
        assert!(!allows(unavailable(&[4, 6])), "one replica is left");
        assert!(!allows(unavailable(&[5, 4])), "6 alone, and not in sync");
        let node = Endpoint::Node;
        assert!(!allows(cut(node(5), node(6))), "a cut in one direction separates them");
        assert!(!allows(cut(Endpoint::Clients, node(5))));
        assert!(allows(cut(Endpoint::Clients, node(4))), "an unavailable node need not be reachable");
        assert!(allows(cut(node(1), node(5))), "2 and 3 are a majority that 5 reaches");
        assert!(allows(cut(node(8), node(5))), "8 is not involved");
    }

    #[test]
    fn writes_need_an_in_sync_replica() {
        let allows = |state: FaultState| state.allows_writes(&[4, 5, 6], &[4], &[1, 2, 3]);
        assert!(!allows(unavailable(&[4])));
        assert!(allows(unavailable(&[])), "4 is back");
    }

    #[test]
    fn a_replica_that_left_the_isr_cannot_lead() {
        let mut timeline = FaultTimeline::new(vec![1, 2, 3]);
        timeline.record(at(0), unavailable(&[4]));
        timeline.record(at(2_000), unavailable(&[5]));
        timeline.record_affected([affected()]);
        let within = |timeline: &FaultTimeline| {
            timeline.writable_within(3, PartitionRef::new(7), at(1_000), Duration::from_millis(4_000))
        };
        assert_eq!(within(&timeline), Duration::from_millis(4_000), "4 was in sync and is back");
        let mut isr_history = IsrHistory::default();
        isr_history.record(at(500), topic_partition(), &[4, 5]);
        isr_history.record(at(1_500), topic_partition(), &[5]);
        isr_history.record(at(4_000), topic_partition(), &[4, 5]);
        timeline.set_isr_history(isr_history);
        assert_eq!(
            within(&timeline),
            Duration::from_millis(2_000),
            "5 alone was in sync until 4 s, and down from 2 s on"
        );
    }

    #[test]
    fn only_writable_time_counts() {
        let mut timeline = FaultTimeline::new(vec![1, 2, 3]);
        timeline.record(at(0), unavailable(&[]));
        timeline.record(at(1_000), unavailable(&[4]));
        timeline.record(at(2_000), unavailable(&[4, 5]));
        timeline.record(at(2_500), unavailable(&[4, 5]));
        timeline.record(at(5_000), unavailable(&[5]));
        timeline.record(at(5_500), unavailable(&[]));
        timeline.record_affected([affected()]);
        let within =
            |took| timeline.writable_within(3, PartitionRef::new(7), at(1_000), Duration::from_millis(took));
        assert_eq!(within(700), Duration::from_millis(700));
        assert_eq!(within(2_000), Duration::from_millis(1_000));
        assert_eq!(within(6_000), Duration::from_millis(3_000), "two of 4, 5, 6 are there again from 5 s on");
        let unknown = timeline.writable_within(2, PartitionRef::new(7), at(1_000), Duration::from_secs(6));
        assert_eq!(unknown, Duration::from_secs(6));
    }
}
