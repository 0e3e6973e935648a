//! The coordinator's assignors: they distribute partitions among the members of a group.
//!
//! Their goals, in this order, are balance, co-partitioning (`range` only), a replica in the member's rack
//! (KIP-881), and stickiness, since a partition is not consumed while it moves.

mod locality;
mod racks;
mod range;
mod uniform;

use std::collections::BTreeMap;
use std::fmt;

use imbl::OrdSet;
use vltava_model::{PartitionIndex, TopicId, TopicPartition};

pub(crate) use racks::MemberRacks;
use racks::{RackIndex, RackSet};

pub(crate) type Partitions = OrdSet<TopicPartition>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assignor {
    /// Each member has the same number of partitions, as far as subscriptions allow.
    Uniform,
    /// Each member gets a contiguous range, and the same range of topics with equal partition counts, for
    /// joins. Where racks make a difference, the partitions need not be contiguous.
    Range,
}

impl Assignor {
    /// The names used in configs and requests.
    pub const NAMES: &[(&str, Self)] = &[("uniform", Self::Uniform), ("range", Self::Range)];

    pub fn named(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|(known, _)| *known == name).map(|(_, assignor)| *assignor)
    }

    /// Assigns all partitions of the subscribed topics. Returns each member's assignment, in member order.
    pub(crate) fn assign(self, spec: &AssignmentSpec) -> Vec<Partitions> {
        match self {
            Self::Uniform => uniform::assign(spec),
            Self::Range => range::assign(spec),
        }
    }
}

impl fmt::Display for Assignor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Self::NAMES.iter().find(|(_, assignor)| assignor == self).map(|(name, _)| *name);
        f.write_str(name.unwrap_or_default())
    }
}

/// An assignor's input.
#[derive(Debug)]
pub(crate) struct AssignmentSpec {
    /// Each member's previous assignment.
    pub members: Vec<Partitions>,
    pub member_racks: Vec<RackIndex>,
    pub topics: Vec<SubscribedTopic>,
    /// Distinct sets of subscribers, as ascending indexes into `members`.
    pub subscriber_sets: Vec<Vec<usize>>,
}

/// A topic with at least one subscriber.
#[derive(Debug)]
pub(crate) struct SubscribedTopic {
    pub id: TopicId,
    pub partitions: u32,
    /// Index into `subscriber_sets`: thousands of topics often share one set.
    pub subscriber_set: usize,
    /// For each partition, the members' racks that have a replica. Empty if racks make no difference.
    pub replica_racks: Vec<RackSet>,
}

impl AssignmentSpec {
    /// The members that subscribe to a topic.
    fn subscribers(&self, topic: usize) -> &[usize] {
        &self.subscriber_sets[self.topics[topic].subscriber_set]
    }
}

/// An assignment under construction: the owner of each partition, by topic.
struct AssignmentBuilder<'a> {
    spec: &'a AssignmentSpec,
    owners: Vec<Vec<Option<usize>>>,
    /// How many partitions each member has.
    loads: Vec<usize>,
}

impl<'a> AssignmentBuilder<'a> {
    /// Starts with all partitions unassigned.
    fn new(spec: &'a AssignmentSpec) -> Self {
        let owners = spec.topics.iter().map(|topic| vec![None; topic.partitions as usize]).collect();
        Self { spec, owners, loads: vec![0; spec.members.len()] }
    }

    /// Starts from the previous assignment: each member keeps its partitions of topics that it still
    /// subscribes to.
    fn from_previous(spec: &'a AssignmentSpec) -> Self {
        let mut builder = Self::new(spec);
        let topic_indexes: BTreeMap<TopicId, usize> =
            spec.topics.iter().enumerate().map(|(at, topic)| (topic.id, at)).collect();
        for (member, previous) in spec.members.iter().enumerate() {
            for partition in previous {
                let Some(at) = topic_indexes.get(&partition.topic).copied() else { continue };
                let index = partition.partition.get() as usize;
                let is_free = builder.owners[at].get(index).is_some_and(Option::is_none);
                if is_free && spec.subscribers(at).binary_search(&member).is_ok() {
                    builder.set_owner((at, index), member);
                }
            }
        }
        builder
    }

    fn set_owner(&mut self, (topic, partition): (usize, usize), member: usize) {
        self.loads[member] += 1;
        if let Some(before) = self.owners[topic][partition].replace(member) {
            self.loads[before] -= 1;
        }
    }

    fn into_partitions(self) -> Vec<Partitions> {
        let mut all = vec![Vec::new(); self.spec.members.len()];
        for (topic, owners) in self.spec.topics.iter().zip(self.owners) {
            for (index, owner) in owners.into_iter().enumerate() {
                if let Some(owner) = owner {
                    all[owner].push(TopicPartition::new(topic.id, PartitionIndex::new(index as u32)));
                }
            }
        }
        all.into_iter().map(|partitions| partitions.into_iter().collect()).collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn spec(members: usize, topics: &[(u32, &[usize])]) -> AssignmentSpec {
        let topic = |(at, (partitions, _)): (usize, &(u32, &[usize]))| SubscribedTopic {
            id: TopicId::new(at as u128 + 1),
            partitions: *partitions,
            subscriber_set: at,
            replica_racks: Vec::new(),
        };
        AssignmentSpec {
            members: vec![Partitions::new(); members],
            member_racks: vec![0; members],
            topics: topics.iter().enumerate().map(topic).collect(),
            subscriber_sets: topics.iter().map(|(_, subscribers)| subscribers.to_vec()).collect(),
        }
    }

    fn counts(assigned: &[Partitions]) -> Vec<usize> {
        assigned.iter().map(Partitions::len).collect()
    }

    fn indexes(assigned: &Partitions, topic: u128) -> Vec<u32> {
        let of_topic = assigned.iter().filter(|partition| partition.topic == TopicId::new(topic));
        of_topic.map(|partition| partition.partition.get()).collect()
    }

    #[test]
    fn uniform_balances_members_with_minimal_movement() {
        let mut spec = spec(3, &[(4, &[0, 1, 2]), (3, &[0, 1, 2])]);
        let first = Assignor::Uniform.assign(&spec);
        let mut sizes = counts(&first);
        sizes.sort_unstable();
        assert_eq!(sizes, [2, 2, 3]);
        // A new member gets one partition, and nothing else moves.
        spec.members = first.iter().cloned().chain([Partitions::new()]).collect();
        spec.subscriber_sets.iter_mut().for_each(|subscribers| subscribers.push(3));
        let second = Assignor::Uniform.assign(&spec);
        assert_eq!(second[3].len(), 1);
        assert!((0..3).all(|at| second[at].is_subset(&first[at])));
    }

    #[test]
    fn uniform_balances_as_far_as_subscriptions_allow() {
        // The first member reads one topic, the second both.
        let assigned = Assignor::Uniform.assign(&spec(2, &[(4, &[0, 1]), (4, &[1])]));
        assert_eq!(counts(&assigned), [4, 4]);
        assert_eq!(indexes(&assigned[0], 1), [0, 1, 2, 3]);
    }

    /// It would take minutes if each topic cost time for each of its subscribers.
    #[test]
    fn uniform_handles_many_topics_with_many_subscribers() {
        const MEMBERS: usize = 5_000;
        const TOPICS: usize = 20_000;
        let mut spec = spec(MEMBERS, &vec![(1, &[][..]); TOPICS]);
        spec.subscriber_sets = vec![Vec::from_iter(0..MEMBERS), Vec::from_iter(1..MEMBERS)];
        spec.topics.iter_mut().enumerate().for_each(|(at, topic)| topic.subscriber_set = at % 2);
        assert_eq!(counts(&Assignor::Uniform.assign(&spec)), [TOPICS / MEMBERS; MEMBERS]);
    }

    #[test]
    fn range_assigns_contiguous_ranges_and_copartitions_topics() {
        let mut spec = spec(2, &[(5, &[0, 1]), (5, &[0, 1]), (1, &[1])]);
        let assigned = Assignor::Range.assign(&spec);
        assert_eq!(indexes(&assigned[0], 1), [0, 1, 2]);
        assert_eq!(indexes(&assigned[1], 1), [3, 4]);
        assert!((0..2).all(|at| indexes(&assigned[at], 1) == indexes(&assigned[at], 2)));
        // A new member gets the last range, however its id sorts.
        spec.members = [Partitions::new()].into_iter().chain(assigned).collect();
        spec.subscriber_sets.iter_mut().for_each(|subscribers| *subscribers = vec![0, 1, 2]);
        let assigned = Assignor::Range.assign(&spec);
        assert_eq!([0, 1, 2].map(|at| indexes(&assigned[at], 1)), [vec![4], vec![0, 1], vec![2, 3]]);
    }

    #[test]
    fn every_partition_has_one_owner_after_any_previous_assignment() {
        for seed in 0..500 {
            let mut random = StdRng::seed_from_u64(seed);
            let members = random.random_range(0..8);
            let mut topics = Vec::new();
            let mut subscriber_sets = Vec::new();
            for id in 0..random.random_range(0..6_u32) {
                let subscribers: Vec<usize> =
                    (0..members).filter(|_| random.random_range(0..3) > 0).collect();
                if !subscribers.is_empty() {
                    topics.push(SubscribedTopic {
                        id: TopicId::new(id.into()),
                        partitions: random.random_range(0..9),
                        subscriber_set: subscriber_sets.len(),
                        replica_racks: Vec::new(),
                    });
                    subscriber_sets.push(subscribers);
                }
            }
            let previous = (0..members).map(|_| {
                let any = |_| {
                    let index = PartitionIndex::new(random.random_range(0..10));
                    TopicPartition::new(TopicId::new(random.random_range(0..7)), index)
                };
                (0..5).map(any).collect()
            });
            let spec = AssignmentSpec {
                members: previous.collect(),
                member_racks: vec![0; members],
                topics,
                subscriber_sets,
            };
            for (name, assignor) in Assignor::NAMES {
                let assigned = assignor.assign(&spec);
                assert_eq!(assigned.len(), members);
                for topic in &spec.topics {
                    let mut all = Vec::new();
                    for (at, partitions) in assigned.iter().enumerate() {
                        let of_topic = partitions
                            .iter()
                            .filter(|partition| partition.topic == topic.id)
                            .collect::<Vec<_>>();
                        assert!(
                            of_topic.is_empty() || spec.subscriber_sets[topic.subscriber_set].contains(&at),
                            "{name}, seed {seed}"
                        );
                        all.extend(of_topic.into_iter().map(|partition| partition.partition.get()));
                    }
                    all.sort_unstable();
                    assert_eq!(all, (0..topic.partitions).collect::<Vec<_>>(), "{name}, seed {seed}");
                }
                // No single move could improve the balance.
                if *assignor == Assignor::Uniform {
                    for topic in &spec.topics {
                        let of_topic = |at: &&usize| assigned[**at].iter().any(|it| it.topic == topic.id);
                        let most = spec.subscriber_sets[topic.subscriber_set]
                            .iter()
                            .filter(of_topic)
                            .map(|at| assigned[*at].len())
                            .max();
                        let least = spec.subscriber_sets[topic.subscriber_set]
                            .iter()
                            .map(|at| assigned[*at].len())
                            .min();
                        assert!(
                            most.unwrap_or(0) <= least.unwrap_or(0) + 1,
                            "seed {seed}: {:?}",
                            counts(&assigned)
                        );
                    }
                }
            }
        }
    }
}
