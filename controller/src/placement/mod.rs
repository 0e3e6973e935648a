//! Placement of new partitions' replicas. Pure: the brokers, their present load and a random source are
//! arguments.
//!
//! Each partition's replicas are on distinct brokers, in as many racks as there are. Within that, a topic's
//! replicas and leaders are spread evenly over the brokers, and the brokers' current load breaks ties.
//! Unavailable brokers are used only if there are too few others, and never lead. Cordoned brokers get no
//! replicas, and drained ones lead only if no other can. Remaining ties are broken at random, reshuffled for
//! each round over the brokers, so that no two brokers share all their partitions.

use std::fmt;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use vltava_model::NodeId;
use vltava_model::racks::{LeaderRank, PreferredRacks};

/// A broker that may be given replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Candidate {
    /// `node.id`.
    pub node: NodeId,
    /// `broker.rack`; brokers without one share a rack without a name.
    pub rack: Option<String>,
    pub availability: Availability,
    /// Whether it keeps its replicas and gets no new ones.
    pub is_cordoned: bool,
    /// Whether it leads only where no other broker can.
    pub is_drained: bool,
    /// How many replicas it has already.
    pub replicas: usize,
    /// How many partitions it leads already.
    pub leaders: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Availability {
    /// It may lead and follow.
    Active,
    /// It is registered, but fenced or shutting down.
    Unavailable,
}

/// Why replicas cannot be placed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PlacementError {
    #[error("the replication factor must be at least 1")]
    NoReplicas,
    /// More replicas than brokers.
    #[error(
        "Unable to replicate the partition {wanted} time(s): The target replication factor of {wanted} cannot be reached because only \
         {registered} broker(s) are registered."
    )]
    TooFewBrokers {
        /// The replication factor.
        wanted: usize,
        registered: usize,
    },
    /// More replicas than brokers that are not cordoned.
    #[error("{wanted} replicas need as many brokers, but only {open} can accept new replicas: {cordoned}")]
    TooFewUncordoned {
        /// The replication factor.
        wanted: usize,
        /// Brokers that are not cordoned.
        open: usize,
        cordoned: CordonedBrokers,
    },
    #[error("no broker is active")]
    NoActiveBroker,
    /// All active brokers are cordoned.
    #[error("no other broker is active, and {cordoned}")]
    AllActiveCordoned { cordoned: CordonedBrokers },
}

/// Displays a list of cordoned brokers, with the remedy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CordonedBrokers(pub Vec<NodeId>);

impl fmt::Display for CordonedBrokers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        let (brokers, are, their) =
            if listed.len() == 1 { ("broker", "is", "its") } else { ("brokers", "are", "their") };
        let listed = listed.join(", ");
        write!(
            f,
            "{brokers} {listed} {are} cordoned and given no new replicas until {their} `cordoned.log.dirs` is cleared"
        )
    }
}

/// A broker's load within the current topic, with its rack and its random rank.
#[derive(Clone)]
struct Load {
    rack: usize,
    topic_replicas: usize,
    topic_leaders: usize,
    rank: usize,
    leader_rank: LeaderRank,
}

/// Places the replicas of new partitions, one topic after another.
pub struct Placement {
    candidates: Vec<Candidate>,
    loads: Vec<Load>,
    racks: usize,
    random: StdRng,
}

impl Placement {
    pub fn new(candidates: Vec<Candidate>, random: StdRng) -> Self {
        let mut names: Vec<_> = candidates.iter().map(|candidate| &candidate.rack).collect();
        names.sort();
        names.dedup();
        let rack = |candidate: &Candidate| {
            names.binary_search(&&candidate.rack).expect("every candidate's rack was collected")
        };
        let load = |candidate: &Candidate| Load {
            rack: rack(candidate),
            topic_replicas: 0,
            topic_leaders: 0,
            rank: 0,
            leader_rank: PreferredRacks::NONE.rank(None, candidate.is_drained),
        };
        let loads = candidates.iter().map(load).collect();
        Self { loads, racks: names.len(), candidates, random }
    }

    /// Starts another topic: evenness counts from here. `existing` are the partitions that the topic has
    /// already.
    pub fn begin_topic<'a>(&mut self, existing: impl IntoIterator<Item = &'a [NodeId]>) {
        for load in &mut self.loads {
            load.topic_replicas = 0;
            load.topic_leaders = 0;
        }
        for replicas in existing {
            for (position, node) in replicas.iter().enumerate() {
                if let Some(at) = self.candidates.iter().position(|candidate| candidate.node == *node) {
                    self.loads[at].topic_replicas += 1;
                    self.loads[at].topic_leaders += usize::from(position == 0);
                }
            }
        }
    }

    /// Sets the racks in which the following partitions are led, and so have a replica.
    pub fn prefer(&mut self, racks: PreferredRacks) {
        for (load, candidate) in self.loads.iter_mut().zip(&self.candidates) {
            load.leader_rank = racks.rank(candidate.rack.as_deref(), candidate.is_drained);
        }
    }

    /// Places `partitions` partitions of the topic, each with the preferred leader first.
    pub fn place(
        &mut self,
        partitions: u32,
        replication_factor: u32,
    ) -> Result<Vec<Vec<NodeId>>, PlacementError> {
        let wanted = usize::try_from(replication_factor).unwrap_or(usize::MAX);
        let registered = self.candidates.len();
        if wanted == 0 {
            return Err(PlacementError::NoReplicas);
        }
        if wanted > registered {
            return Err(PlacementError::TooFewBrokers { wanted, registered });
        }
        let (cordoned, open): (Vec<&Candidate>, Vec<&Candidate>) =
            self.candidates.iter().partition(|candidate| candidate.is_cordoned);
        if wanted > open.len() {
            return Err(PlacementError::TooFewUncordoned {
                wanted,
                open: open.len(),
                cordoned: cordoned_brokers(cordoned),
            });
        }
        if !open.iter().any(is_active) {
            return Err(match cordoned.iter().any(is_active) {
                true => PlacementError::AllActiveCordoned { cordoned: cordoned_brokers(cordoned) },
                false => PlacementError::NoActiveBroker,
            });
        }
        let round = u32::try_from(registered).unwrap_or(u32::MAX);
        let mut placed = Vec::new();
        for partition in 0..partitions {
            if partition % round == 0 {
                self.shuffle_ranks();
            }
            placed.push(self.place_one(wanted, &[]));
        }
        Ok(placed)
    }

    /// Adds replicas to a partition until `wanted` are on registered brokers, or as many as possible. The
    /// preferred leader may change.
    pub fn add(&mut self, replicas: &[NodeId], wanted: usize) -> Vec<NodeId> {
        let place = |node: &NodeId| self.candidates.iter().position(|candidate| candidate.node == *node);
        let known: Vec<usize> = replicas.iter().filter_map(place).collect();
        let may_hold = |at: &usize| !self.candidates[*at].is_cordoned || known.contains(at);
        let wanted = wanted.min((0..self.candidates.len()).filter(may_hold).count());
        if known.len() >= wanted {
            return replicas.to_vec();
        }
        self.shuffle_ranks();
        let mut all = self.place_one(wanted, &known);
        let unregistered: Vec<NodeId> = replicas.iter().copied().filter(|node| !all.contains(node)).collect();
        all.extend(unregistered);
        all
    }

    fn shuffle_ranks(&mut self) {
        let mut ranks: Vec<usize> = (0..self.loads.len()).collect();
        ranks.shuffle(&mut self.random);
        for (load, rank) in self.loads.iter_mut().zip(ranks) {
            load.rank = rank;
        }
    }

    /// Chooses the brokers of a partition that is on `existing` already. At least `wanted` brokers must be
    /// able to hold it.
    fn place_one(&mut self, wanted: usize, existing: &[usize]) -> Vec<NodeId> {
        let is_excluded = |at: usize| self.candidates[at].is_cordoned && !existing.contains(&at);
        let is_in_used_rack =
            |at: usize| existing.iter().any(|other| self.loads[*other].rack == self.loads[at].rack);
        let has_unused_rack = (0..self.loads.len()).any(|at| !is_excluded(at) && !is_in_used_rack(at));
        let leader = self.best(|at| {
            let candidate = &self.candidates[at];
            let load = &self.loads[at];
            // A new leader must not take the replica that an unused rack needs.
            let narrows_spread = has_unused_rack && is_in_used_rack(at) && !existing.contains(&at);
            let fitness = (is_excluded(at), narrows_spread, candidate.availability, load.leader_rank);
            (fitness, load.topic_leaders, load.topic_replicas, candidate.leaders, load.rank)
        });
        let mut chosen = vec![leader];
        chosen.extend(existing.iter().copied().filter(|at| *at != leader));
        let mut in_rack = vec![0_usize; self.racks];
        chosen.iter().for_each(|at| in_rack[self.loads[*at].rack] += 1);
        while chosen.len() < wanted {
            let follower = self.best(|at| {
                let candidate = &self.candidates[at];
                let load = &self.loads[at];
                let taken = chosen.contains(&at);
                let spread = (taken || is_excluded(at), in_rack[load.rack], candidate.availability);
                (spread, load.topic_replicas, candidate.replicas, load.rank)
            });
            in_rack[self.loads[follower].rack] += 1;
            chosen.push(follower);
        }
        self.loads[leader].topic_leaders += 1;
        self.candidates[leader].leaders += 1;
        for at in &chosen {
            self.loads[*at].topic_replicas += 1;
            self.candidates[*at].replicas += 1;
        }
        chosen.into_iter().map(|at| self.candidates[at].node).collect()
    }

    /// The position with the smallest key; ranks make keys distinct.
    fn best<K: Ord>(&self, key: impl Fn(usize) -> K) -> usize {
        (0..self.candidates.len()).min_by_key(|at| key(*at)).expect("place() checked that there are brokers")
    }
}

fn cordoned_brokers(candidates: Vec<&Candidate>) -> CordonedBrokers {
    CordonedBrokers(candidates.iter().map(|candidate| candidate.node).collect())
}

fn is_active(candidate: &&Candidate) -> bool {
    candidate.availability == Availability::Active
}

#[cfg(test)]
mod tests;
