//! The uniform assignor: the same number of partitions for each member.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::locality::{self, Balance, Unit};
use super::{AssignmentBuilder, AssignmentSpec, Partitions};

/// Limit on the passes over all topics. Two are nearly always enough.
const MAX_BALANCE_PASSES: usize = 10;

pub(super) fn assign(spec: &AssignmentSpec) -> Vec<Partitions> {
    let mut builder = AssignmentBuilder::from_previous(spec);
    if spec.subscriber_sets.iter().all(|subscribers| subscribers.len() == spec.members.len()) {
        builder.assign_homogeneous();
    } else {
        let pools = pools(spec);
        builder.assign_unowned(&pools);
        for _ in 0..MAX_BALANCE_PASSES {
            if !builder.balance(&pools) {
                break;
            }
        }
    }
    if spec.topics.iter().any(|topic| !topic.replica_racks.is_empty()) {
        builder.improve_locality();
    }
    builder.into_partitions()
}

/// The partitions of all topics that have the same subscribers. The work for each subscriber is done once for a pool, because
/// thousands of topics can have thousands of subscribers.
struct Pool<'a> {
    subscribers: &'a [usize],
    /// The indexes of each topic and partition.
    places: Vec<(usize, usize)>,
}

/// Pools with few subscribers come first, since they leave the least choice.
fn pools(spec: &AssignmentSpec) -> Vec<Pool<'_>> {
    let mut pools = Vec::from_iter(
        spec.subscriber_sets.iter().map(|subscribers| Pool { subscribers, places: Vec::new() }),
    );
    for (at, topic) in spec.topics.iter().enumerate() {
        pools[topic.subscriber_set]
            .places
            .extend((0..topic.partitions as usize).map(|partition| (at, partition)));
    }
    pools.retain(|pool| !pool.places.is_empty());
    pools.sort_by_key(|pool| pool.subscribers.len());
    pools
}

impl AssignmentBuilder<'_> {
    /// Exchanges partitions among the topics that have the same subscribers.
    fn improve_locality(&mut self) {
        let spec = self.spec;
        let previous = Self::from_previous(spec).owners;
        let is_homogeneous = matches!(&spec.subscriber_sets[..], [all] if all.len() == spec.members.len());
        let balance = if is_homogeneous { Balance::Even } else { Balance::Fixed };
        for Pool { subscribers, places } in pools(spec) {
            let units = places.iter().map(|&(topic, partition)| {
                Some(Unit {
                    owner: self.owners[topic][partition]?,
                    previous_owner: previous[topic][partition],
                    replica_racks: spec.topics[topic]
                        .replica_racks
                        .get(partition)
                        .copied()
                        .into_iter()
                        .collect(),
                })
            });
            let Some(mut units) = units.collect::<Option<Vec<_>>>() else { continue };
            locality::improve(&mut units, subscribers, &spec.member_racks, balance);
            for (place, unit) in places.into_iter().zip(units) {
                self.set_owner(place, unit.owner);
            }
        }
    }

    /// For members with equal subscriptions: each gives away the partitions beyond its share.
    fn assign_homogeneous(&mut self) {
        let total: usize = self.owners.iter().map(Vec::len).sum();
        let members = self.loads.len().max(1);
        let share = total / members;
        let mut remainder = total % members;
        let mut shares = vec![share; self.loads.len()];
        // Members that already have an extra partition keep it, while extra partitions remain.
        for has_extra in [true, false] {
            for (member_share, load) in shares.iter_mut().zip(&self.loads) {
                if remainder > 0 && *member_share == share && (*load > share) == has_extra {
                    *member_share += 1;
                    remainder -= 1;
                }
            }
        }
        let mut free = Vec::new();
        // Revoke the highest partitions, so that contiguous ones stay together.
        for topic in (0..self.owners.len()).rev() {
            for partition in (0..self.owners[topic].len()).rev() {
                match self.owners[topic][partition] {
                    Some(owner) if self.loads[owner] <= shares[owner] => {}
                    Some(owner) => {
                        self.owners[topic][partition] = None;
                        self.loads[owner] -= 1;
                        free.push((topic, partition));
                    }
                    None => free.push((topic, partition)),
                }
            }
        }
        // Round robin, so that each topic is spread over several members.
        let deficit = |(member, share): (usize, &usize)| (member, *share - self.loads[member]);
        let mut deficits: VecDeque<(usize, usize)> =
            shares.iter().enumerate().map(deficit).filter(|(_, deficit)| *deficit > 0).collect();
        for place in free.into_iter().rev() {
            let Some((member, deficit)) = deficits.pop_front() else { break };
            self.set_owner(place, member);
            if deficit > 1 {
                deficits.push_back((member, deficit - 1));
            }
        }
    }

    /// Assigns each unowned partition to the subscriber with the fewest partitions.
    fn assign_unowned(&mut self, pools: &[Pool<'_>]) {
        for pool in pools {
            let mut subscribers: BTreeSet<(usize, usize)> =
                pool.subscribers.iter().map(|member| (self.loads[*member], *member)).collect();
            for &(topic, partition) in &pool.places {
                if self.owners[topic][partition].is_none()
                    && let Some((load, member)) = subscribers.pop_first()
                {
                    self.set_owner((topic, partition), member);
                    subscribers.insert((load + 1, member));
                }
            }
        }
    }

    /// Moves partitions of each pool from its most loaded members to its least loaded ones. Returns whether
    /// anything moved.
    fn balance(&mut self, pools: &[Pool<'_>]) -> bool {
        let mut has_moved = false;
        for pool in pools {
            let mut owned: BTreeMap<usize, Vec<(usize, usize)>> = BTreeMap::new();
            for &(topic, partition) in &pool.places {
                if let Some(owner) = self.owners[topic][partition] {
                    owned.entry(owner).or_default().push((topic, partition));
                }
            }
            let with_load = |member: &usize| (self.loads[*member], *member);
            let mut donors: BTreeSet<(usize, usize)> = owned.keys().map(with_load).collect();
            let mut receivers: BTreeSet<(usize, usize)> = pool.subscribers.iter().map(with_load).collect();
            while let (Some((most, donor)), Some((least, receiver))) =
                (donors.last().copied(), receivers.first().copied())
                && most > least + 1
            {
                let Some(place) = owned.get_mut(&donor).and_then(Vec::pop) else {
                    // It has no partition of this pool left.
                    donors.remove(&(most, donor));
                    continue;
                };
                self.set_owner(place, receiver);
                owned.entry(receiver).or_default().push(place);
                has_moved = true;
                for (member, before, after) in [(donor, most, most - 1), (receiver, least, least + 1)] {
                    receivers.remove(&(before, member));
                    receivers.insert((after, member));
                    donors.remove(&(before, member));
                    donors.insert((after, member));
                }
            }
        }
        has_moved
    }
}
