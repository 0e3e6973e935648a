//! Rack spread and rebalancing, and that repairs never undo each other.

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use vltava_proto::v1::RepairState::*;

use super::model::{DELAY, HealedCluster, disk};

#[test]
fn a_new_rack_gets_a_replica_unless_an_administrator_left_it_out() {
    let mut it = HealedCluster::new("aab", 1);
    let old = it.topic("old", &[&[1, 2, 3]], 1);
    it.pass(DELAY);
    it.join(4, 'c', 1);
    let pinned = it.topic("pinned", &[&[1, 2, 3]], 1);
    it.pass(0);
    it.pass(DELAY - 1);
    assert_eq!((it.states(), it.steps), (vec![Delayed], 0));
    it.settle();
    assert_eq!((&it.target(old)[1..], it.target(pinned)), (&[3, 4][..], vec![1, 2, 3]));
    it.reassign("old", Some(&[1, 2, 3]));
    it.settle();
    assert_eq!((it.target(old), it.steps), (vec![1, 2, 3], 1));
}

/// redpanda#15270
#[test]
fn the_disk_and_rack_rules_do_not_move_replicas_back_and_forth() {
    let mut it = HealedCluster::new("aab", 1);
    it.topic("t", &[&[1, 2, 3][..]; 5], 10);
    it.join(4, 'c', 1);
    it.occupy(disk(4, 0), 50);
    it.settle();
    assert_eq!((it.used(4), it.steps, it.states()), (70, 2, vec![NoCapacity]));
    it.occupy(disk(4, 0), 70);
    it.settle();
    assert_eq!((it.steps, it.states()), (2, vec![NoCapacity, NoCapacity]));
}

#[test]
fn an_empty_broker_is_filled_only_if_that_is_enabled() {
    let mut it = HealedCluster::new("--", 1);
    it.set("self.healing.max.moves.per.broker", "3");
    it.topic("t", &[&[1, 2][..]; 30], 2);
    it.join(3, '-', 1);
    it.settle();
    assert_eq!(it.steps, 0);
    it.set("self.healing.rebalance.enable", "true");
    it.pass(0);
    assert_eq!(it.moving(), 3);
    it.fail_over();
    it.settle();
    assert_eq!(([it.used(1), it.used(2), it.used(3)], it.states()), ([40, 40, 40], vec![]));
}

#[test]
fn a_rebalance_spreads_empty_replicas_evenly() {
    let mut it = HealedCluster::new("---", 1);
    it.set("self.healing.rebalance.enable", "true");
    it.topic("written", &[&[1, 2, 3][..]; 2], 1);
    it.topic("empty", &[&[1, 2, 3][..]; 10], 0);
    it.join(4, '-', 1);
    it.settle();
    assert_eq!(
        [1, 2, 3, 4].map(|node| it.cluster.image.replica_count(vltava_model::NodeId::new(node))),
        [9; 4]
    );
}

#[test]
fn any_history_settles_without_overfilling_a_disk() {
    for seed in 0..40 {
        println!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let mut it = HealedCluster::new(["------", "abcabc", "aaabbc"][seed as usize % 3], 1);
        it.set("self.healing.max.moves.per.broker", "2");
        it.set("self.healing.rebalance.enable", &random.random_bool(0.5).to_string());
        let mut nodes = [1, 2, 3, 4, 5, 6];
        for name in 0..10 {
            nodes.shuffle(&mut random);
            it.topic(&format!("t{name}"), &[&nodes[..3]], random.random_range(0..10));
        }
        for node in nodes {
            it.occupy(disk(node, 0), random.random_range(0..=95 - it.used(node)));
        }
        let limits = nodes.map(|node| it.used(node).max(85));
        for _ in 0..25 {
            let node = nodes[random.random_range(0..3)];
            match random.random_range(0..6) {
                0 => it.lose(&[node]),
                1 => it.unfence(node),
                2 => it.fail_over(),
                3 => it.catch_up(),
                4 => drop(it.approve(&[]).unwrap()),
                _ => it.pass(DELAY),
            }
            assert!(nodes.iter().zip(limits).all(|(node, limit)| it.used(*node) <= limit));
        }
        nodes.iter().for_each(|node| it.unfence(*node));
        it.settle();
        assert!(it.cluster.image.partitions().all(|(_, it)| it.replicas.len() == 3 && it.isr.len() == 3));
    }
}
