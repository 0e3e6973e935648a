//! Which subscribers of a topic read which of its partitions.
//!
//! Each partition gets the same number of members, the smallest with which all have one. Members differ by one
//! partition at most, and keep those that they have where that allows.

use std::collections::BTreeSet;

/// Kafka's name for an assignor with these rules.
pub(crate) const NAME: &str = "simple";

/// Takes the partitions that each subscriber has, and returns those that it gets.
pub(super) fn assign(partitions: u32, before: &[Vec<u32>]) -> Vec<BTreeSet<u32>> {
    let mut assigned = vec![BTreeSet::new(); before.len()];
    if partitions == 0 || before.is_empty() {
        return assigned;
    }
    let readers = before.len().div_ceil(partitions as usize);
    // The partitions that can take another member, those that can take the most first.
    let mut open: BTreeSet<(usize, u32)> = (0..partitions).map(|partition| (0, partition)).collect();
    let mut loads = vec![0; partitions as usize];
    let mut take = |open: &mut BTreeSet<(usize, u32)>, own: &mut BTreeSet<u32>, partition: u32| {
        let Some(load) = loads.get_mut(partition as usize) else { return };
        if *load < readers && own.insert(partition) {
            open.remove(&(*load, partition));
            *load += 1;
            open.extend((*load < readers).then_some((*load, partition)));
        }
    };
    let fewest = partitions as usize * readers / before.len();
    for limit in [fewest, fewest + 1] {
        for (own, before) in assigned.iter_mut().zip(before) {
            for partition in before {
                if own.len() < limit {
                    take(&mut open, own, *partition);
                }
            }
        }
        for own in &mut assigned {
            while own.len() < limit
                && let Some((_, partition)) = open.iter().find(|(_, it)| !own.contains(it)).copied()
            {
                take(&mut open, own, partition);
            }
        }
    }
    assigned
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn lists(assigned: &[BTreeSet<u32>]) -> Vec<Vec<u32>> {
        assigned.iter().map(|own| own.iter().copied().collect()).collect()
    }

    #[test]
    fn every_partition_and_every_member_has_its_share_while_members_come_and_go() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let (mut partitions, mut members) = (random.random_range(1..9), vec![Vec::new()]);
            for _ in 0..30 {
                match random.random_range(0..6) {
                    0 => partitions += 1,
                    1 | 2 if members.len() > 1 => _ = members.remove(random.random_range(0..members.len())),
                    _ => members.insert(random.random_range(0..=members.len()), Vec::new()),
                }
                members = lists(&assign(partitions, &members));
                let readers = |partition| members.iter().filter(|own| own.contains(&partition)).count();
                let most = members.len().div_ceil(partitions as usize);
                assert!(
                    (0..partitions).all(|it| (1..=most).contains(&readers(it))),
                    "seed {seed}: {members:?}"
                );
                let sizes = || members.iter().map(Vec::len);
                let (fewest, most) = (sizes().min().unwrap(), sizes().max().unwrap());
                assert!(fewest >= 1 && most <= fewest + 1, "seed {seed}: {members:?}");
            }
        }
    }

    #[test]
    fn only_what_a_new_member_needs_moves() {
        let before = [vec![0, 2, 4], vec![1, 3, 5], vec![]];
        assert_eq!(lists(&assign(6, &before)), [vec![0, 2], vec![1, 3], vec![4, 5]]);
        let shared = lists(&assign(4, &vec![Vec::new(); 5]));
        assert_eq!(shared.iter().map(Vec::len).sum::<usize>(), 8, "two for each partition");
        assert_eq!(lists(&assign(4, &shared)), shared);
    }
}
