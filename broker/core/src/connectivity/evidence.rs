//! Decides from the responses of other nodes whether a broker without controllers may have been replaced.
//! Time is an argument, and counts from the last message of a controller.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_model::NodeId;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// Nothing suggests that other brokers have taken over.
    Serving,
    /// Another broker has newer metadata in which this one is fenced.
    Fenced { witness: NodeId },
    /// There may be an active controller that has elected silent brokers.
    CutOff {
        silent: BTreeSet<NodeId>,
        /// Whether this broker still reaches most brokers and most racks.
        has_majority: bool,
    },
}

impl Verdict {
    /// Whether clients should get their metadata elsewhere. The larger part of a cluster never says so: one
    /// silent broker during an outage of the controllers would otherwise close all the others.
    pub(super) fn isolates_broker(&self) -> bool {
        matches!(self, Self::Fenced { .. } | Self::CutOff { has_majority: false, .. })
    }

    /// Whether a partition may have another leader by now. `electable` are the replicas that a controller
    /// could have elected.
    pub(super) fn isolates_partition(&self, replicas: &[NodeId], electable: &[NodeId]) -> bool {
        match self {
            Self::Serving => false,
            Self::Fenced { .. } => replicas.len() > 1,
            Self::CutOff { silent, .. } => electable.iter().any(|node| silent.contains(node)),
        }
    }
}

pub(super) struct Evidence {
    local: NodeId,
    /// How long a response counts, and so how long a node may be silent.
    timeout: Duration,
    brokers: BTreeMap<NodeId, Duration>,
    /// When each voter, by address, was last found down or without a leader.
    leaderless_voters: BTreeMap<String, Duration>,
    witness: Option<NodeId>,
}

impl Evidence {
    pub(super) fn new(local: NodeId, timeout: Duration) -> Self {
        Self { local, timeout, brokers: BTreeMap::new(), leaderless_voters: BTreeMap::new(), witness: None }
    }

    /// Records a broker that responds or is down. Neither leads behind this broker's back.
    pub(super) fn record_broker(&mut self, node: NodeId, now: Duration) {
        self.brokers.insert(node, now);
    }

    /// A fencing does not expire: only a new session ends it.
    pub(super) fn record_fencing(&mut self, witness: NodeId) {
        self.witness.get_or_insert(witness);
    }

    pub(super) fn record_voter(&mut self, address: String, has_leader: bool, now: Duration) {
        match has_leader {
            true => self.leaderless_voters.remove(&address),
            false => self.leaderless_voters.insert(address, now),
        };
    }

    /// `racks` has all unfenced brokers.
    pub(super) fn verdict(
        &self,
        voters: &[String],
        racks: &BTreeMap<NodeId, Option<&str>>,
        now: Duration,
    ) -> Verdict {
        if now < self.timeout {
            return Verdict::Serving;
        }
        if let Some(witness) = self.witness {
            return Verdict::Fenced { witness };
        }
        let is_recent = |at: &Duration| now.saturating_sub(*at) < self.timeout;
        let possible_votes =
            voters.iter().filter(|voter| !self.leaderless_voters.get(*voter).is_some_and(is_recent)).count();
        let (reached, silent): (BTreeSet<NodeId>, BTreeSet<NodeId>) = racks
            .keys()
            .copied()
            .partition(|node| *node == self.local || self.brokers.get(node).is_some_and(is_recent));
        if silent.is_empty() || possible_votes * 2 <= voters.len() {
            return Verdict::Serving;
        }
        let all_racks: BTreeSet<_> = racks.values().collect();
        let reached_racks: BTreeSet<_> = reached.iter().filter_map(|node| racks.get(node)).collect();
        let has_majority = reached.len() > silent.len() && reached_racks.len() * 2 > all_racks.len();
        Verdict::CutOff { silent, has_majority }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(3);

    fn nodes(ids: &[u32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId::new).collect()
    }

    /// What broker 1 has found out when the timeout ends.
    fn evidence(brokers: &[u32], leaderless_voters: &[&str]) -> Evidence {
        let mut evidence = Evidence::new(NodeId::new(1), TIMEOUT);
        for node in nodes(brokers) {
            evidence.record_broker(node, TIMEOUT);
        }
        for voter in leaderless_voters {
            evidence.record_voter((*voter).to_owned(), false, TIMEOUT);
        }
        evidence
    }

    /// `racks` has a word for each broker. The voters are x, y and z.
    fn verdict(evidence: &Evidence, racks: &str, now: Duration) -> Verdict {
        let racks = (1..).map(NodeId::new).zip(racks.split(' ').map(Some)).collect();
        evidence.verdict(&["x", "y", "z"].map(String::from), &racks, now)
    }

    #[test]
    fn a_broker_that_reaches_nobody_is_isolated_after_the_timeout() {
        let alone = evidence(&[], &["x"]);
        assert_eq!(verdict(&alone, "a a a", TIMEOUT - Duration::from_millis(1)), Verdict::Serving);
        let found = verdict(&alone, "a a a", TIMEOUT);
        assert!(found.isolates_broker());
        assert!(found.isolates_partition(&nodes(&[1, 2, 3]), &nodes(&[1, 3])));
        assert!(!found.isolates_partition(&nodes(&[1, 2, 3]), &nodes(&[1])));
        assert_eq!(verdict(&alone, "a", TIMEOUT), Verdict::Serving, "it is the only broker");
    }

    #[test]
    fn a_zone_is_isolated_even_if_it_has_most_brokers() {
        assert!(verdict(&evidence(&[2], &["x"]), "a a b b c c", TIMEOUT).isolates_broker());
        assert!(verdict(&evidence(&[2, 3], &["x"]), "a a a b c", TIMEOUT).isolates_broker());
    }

    #[test]
    fn brokers_serve_without_controllers_while_they_reach_each_other() {
        let connected = evidence(&[2, 3], &[]);
        assert_eq!(verdict(&connected, "a b c", TIMEOUT), Verdict::Serving);
        assert!(verdict(&connected, "a b c", TIMEOUT * 2).isolates_broker(), "responses expire");
    }

    #[test]
    fn one_silent_broker_affects_only_its_own_partitions() {
        let found = verdict(&evidence(&[2], &[]), "a b c", TIMEOUT);
        assert!(!found.isolates_broker());
        assert!(found.isolates_partition(&nodes(&[1, 3]), &nodes(&[1, 3])));
        assert!(!found.isolates_partition(&nodes(&[1, 2]), &nodes(&[1, 2])));
    }

    #[test]
    fn nobody_is_replaced_while_most_voters_are_down() {
        let mut alone = evidence(&[], &["x", "y"]);
        assert_eq!(verdict(&alone, "a b c", TIMEOUT), Verdict::Serving);
        alone.record_voter("y".to_owned(), true, TIMEOUT);
        assert!(verdict(&alone, "a b c", TIMEOUT).isolates_broker());
    }

    #[test]
    fn a_fenced_broker_gets_time_to_reconnect_and_keeps_single_replicas() {
        let mut fenced = evidence(&[2, 3], &["x", "y"]);
        fenced.record_fencing(NodeId::new(2));
        assert_eq!(verdict(&fenced, "a b c", TIMEOUT / 2), Verdict::Serving);
        let found = verdict(&fenced, "a b c", TIMEOUT);
        assert!(found.isolates_broker());
        assert!(found.isolates_partition(&nodes(&[1, 2]), &nodes(&[1])));
        assert!(!found.isolates_partition(&nodes(&[1]), &nodes(&[1])));
    }
}
