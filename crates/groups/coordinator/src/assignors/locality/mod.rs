//! Exchanges partitions between the members of a balanced assignment, so that as many as possible are read from
//! a replica in their member's rack.
//!
//! A greedy choice is not enough: a partition in racks a and b may have to give way to one that is only in a.
//! So this is a minimum-cost flow between racks, solved by cancelling negative cycles. An edge from one rack to
//! another is the cheapest move of a unit. Each rack then divides its units among its members.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::racks::{RackIndex, RackSet};

/// The cost of a partition without a local replica. Taking a unit from its previous owner costs 1, and a cycle
/// moves at most one unit for each rack, so locality always outweighs stickiness.
const REMOTE_COST: i64 = 2 * RackSet::BITS as i64;

/// A partition, or co-partitioned ones that must have the same owner.
pub(super) struct Unit {
    pub owner: usize,
    pub previous_owner: Option<usize>,
    /// The racks of each partition for which racks make a difference.
    pub replica_racks: Vec<RackSet>,
}

/// What keeps the assignment balanced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Balance {
    /// The members' numbers of units differ by at most one, and any members may have the extra units.
    Even,
    /// Each member keeps its number of units, which makes up for its other subscriptions.
    Fixed,
}

/// Changes the owners of `units`, each of which any of `members` may own.
pub(super) fn improve(units: &mut [Unit], members: &[usize], member_racks: &[RackIndex], balance: Balance) {
    let mut shares: BTreeMap<usize, usize> = members.iter().map(|member| (*member, 0)).collect();
    match balance {
        Balance::Even => shares.values_mut().for_each(|share| *share = units.len() / members.len()),
        Balance::Fixed => units.iter().for_each(|unit| *shares.entry(unit.owner).or_default() += 1),
    }
    let rack_count = members.iter().map(|member| member_racks[*member] + 1).max().unwrap_or(0);
    let mut racks = vec![Rack::default(); rack_count];
    for (member, share) in shares {
        let rack = &mut racks[member_racks[member]];
        rack.shares.insert(member, share);
        rack.units_min += share;
        rack.units_max += share + usize::from(balance == Balance::Even);
    }
    let mut flow = Flow::new(units, member_racks, racks);
    while let Some(cycle) = flow.find_negative_cycle() {
        while flow.cancel(&cycle) {}
    }
    let Flow { racks, .. } = flow;
    for rack in racks {
        rack.divide(units);
    }
}

/// A balanced and sticky assignment to start from, as if all members were in one rack.
pub(super) fn divide_evenly(units: &mut [Unit], members: &[usize]) {
    let share = units.len() / members.len();
    let all = Rack {
        shares: members.iter().map(|member| (*member, share)).collect(),
        units: (0..units.len()).collect(),
        units_min: share * members.len(),
        units_max: units.len(),
    };
    all.divide(units);
}

#[derive(Clone, Default)]
struct Rack {
    /// The least number of units for each member.
    shares: BTreeMap<usize, usize>,
    units: BTreeSet<usize>,
    units_min: usize,
    units_max: usize,
}

impl Rack {
    /// Gives the rack's units to its members, to their previous owners where possible.
    fn divide(self, units: &mut [Unit]) {
        let mut room = self.shares;
        let mut previous_counts: BTreeMap<usize, usize> = BTreeMap::new();
        for owner in self.units.iter().filter_map(|unit| units[*unit].previous_owner) {
            *previous_counts.entry(owner).or_default() += 1;
        }
        let mut by_previous_count: Vec<_> = room.iter_mut().collect();
        by_previous_count.sort_by_key(|(member, _)| Reverse(previous_counts.get(*member).copied()));
        for (_, share) in by_previous_count.into_iter().take(self.units.len() - self.units_min) {
            *share += 1;
        }
        let mut free = Vec::new();
        for unit in self.units {
            if let Some(owner) = units[unit].previous_owner
                && let Some(left) = room.get_mut(&owner).filter(|left| **left > 0)
            {
                *left -= 1;
                units[unit].owner = owner;
            } else {
                free.push(unit);
            }
        }
        // Round robin, so that each topic is spread over several members.
        let mut receivers: VecDeque<_> = room.into_iter().filter(|(_, left)| *left > 0).collect();
        for unit in free {
            let Some((member, left)) = receivers.pop_front() else { break };
            units[unit].owner = member;
            if left > 1 {
                receivers.push_back((member, left - 1));
            }
        }
    }
}

#[derive(Clone, Copy)]
struct Edge {
    from: usize,
    to: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Move {
    cost: i64,
    /// `None` on the edges of the spare node.
    unit: Option<usize>,
}

/// Its nodes are the racks, followed by a spare node. A cycle through that node leaves one rack with a unit
/// less, and another with a unit more.
struct Flow<'a> {
    units: &'a [Unit],
    member_racks: &'a [RackIndex],
    racks: Vec<Rack>,
    /// The possible moves by source and destination rack.
    moves: Vec<Vec<BTreeSet<Move>>>,
}

impl<'a> Flow<'a> {
    fn new(units: &'a [Unit], member_racks: &'a [RackIndex], racks: Vec<Rack>) -> Self {
        let moves = vec![vec![BTreeSet::new(); racks.len()]; racks.len()];
        let mut flow = Self { units, member_racks, racks, moves };
        for (at, unit) in units.iter().enumerate() {
            flow.insert(at, member_racks[unit.owner]);
        }
        flow
    }

    fn cost(&self, unit: usize, rack: RackIndex) -> i64 {
        let Unit { owner, previous_owner, replica_racks } = &self.units[unit];
        let remote = replica_racks.iter().filter(|set| **set & (1 << rack) == 0).count();
        let is_revoked = *previous_owner == Some(*owner) && self.member_racks[*owner] != rack;
        remote as i64 * REMOTE_COST + i64::from(is_revoked)
    }

    fn move_of(&self, unit: usize, edge: Edge) -> Move {
        Move { cost: self.cost(unit, edge.to) - self.cost(unit, edge.from), unit: Some(unit) }
    }

    fn insert(&mut self, unit: usize, from: RackIndex) {
        self.racks[from].units.insert(unit);
        for to in 0..self.racks.len() {
            if to != from && self.racks[to].units_max > 0 {
                let possible = self.move_of(unit, Edge { from, to });
                self.moves[from][to].insert(possible);
            }
        }
    }

    fn remove(&mut self, unit: usize, from: RackIndex) {
        self.racks[from].units.remove(&unit);
        for to in 0..self.racks.len() {
            let possible = self.move_of(unit, Edge { from, to });
            self.moves[from][to].remove(&possible);
        }
    }

    fn cheapest_move(&self, edge: Edge) -> Option<Move> {
        let is_open = match (self.racks.get(edge.from), self.racks.get(edge.to)) {
            (Some(_), Some(_)) => return self.moves[edge.from][edge.to].first().copied(),
            (Some(gaining), None) => gaining.units.len() < gaining.units_max,
            (None, Some(losing)) => losing.units.len() > losing.units_min,
            (None, None) => false,
        };
        is_open.then_some(Move { cost: 0, unit: None })
    }

    /// The Bellman-Ford algorithm, from all nodes at once.
    fn find_negative_cycle(&self) -> Option<Vec<Edge>> {
        let nodes = self.racks.len() + 1;
        let mut distances = vec![0; nodes];
        let mut predecessors = vec![0; nodes];
        let mut node = 0;
        for _ in 0..nodes {
            let mut improved = None;
            for edge in (0..nodes).flat_map(|from| (0..nodes).map(move |to| Edge { from, to })) {
                if let Some(Move { cost, .. }) = self.cheapest_move(edge)
                    && distances[edge.from] + cost < distances[edge.to]
                {
                    distances[edge.to] = distances[edge.from] + cost;
                    predecessors[edge.to] = edge.from;
                    improved = Some(edge.to);
                }
            }
            node = improved?;
        }
        // A node that still improves in the last round is reachable from a cycle.
        let start = (0..nodes).fold(node, |node, _| predecessors[node]);
        let edge_to = |to: usize| Edge { from: predecessors[to], to };
        let cycle = std::iter::successors(Some(edge_to(start)), |edge| {
            (edge.from != start).then(|| edge_to(edge.from))
        });
        Some(cycle.collect())
    }

    /// Moves one unit along each edge if that lowers the cost. Returns whether it did.
    fn cancel(&mut self, cycle: &[Edge]) -> bool {
        let moves: Option<Vec<Move>> = cycle.iter().map(|edge| self.cheapest_move(*edge)).collect();
        let Some(moves) = moves.filter(|moves| moves.iter().map(|it| it.cost).sum::<i64>() < 0) else {
            return false;
        };
        for (edge, Move { unit, .. }) in cycle.iter().zip(moves) {
            if let Some(unit) = unit {
                self.remove(unit, edge.from);
                self.insert(unit, edge.to);
            }
        }
        true
    }
}

#[cfg(test)]
mod tests;
