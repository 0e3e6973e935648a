//! Directories that fail, and disks that fill up.

use vltava_model::NodeId;
use vltava_proto::v1::RepairKind;
use vltava_proto::v1::RepairState::*;

use super::model::{HealedCluster, disk};
use crate::decide::tests::cluster::raw;

#[test]
fn a_failed_directory_is_rebuilt_in_place_as_far_as_it_fits() {
    let mut it = HealedCluster::new("----", 2);
    let topic = it.topic("t", &[&[1, 2, 3][..]; 2], 30);
    it.occupy(disk(3, 1), 40);
    it.fail_first_disk(3);
    let before = it.cluster.partition(topic, 0);
    it.pass(59);
    assert_eq!((it.states(), it.steps), (vec![Delayed], 0));
    it.pass(1);
    let after = it.cluster.partition(topic, 0);
    assert_eq!((after.directory_of(NodeId::new(3)), raw(&after.emptied)), (Some(disk(3, 1)), vec![3]));
    assert!(after.leader_epoch > before.leader_epoch);
    assert_eq!((it.states(), it.plan.repairs[0].replicas), (vec![Running], 2));
    it.fail_over();
    it.pass(1);
    // The new controller does not know why the replica that stays is empty.
    let kinds = Vec::from_iter(it.plan.repairs.iter().map(|repair| (repair.kind(), repair.replicas)));
    assert_eq!(kinds, [(RepairKind::FailedDirectory, 1), (RepairKind::LostReplicas, 1)]);
    it.settle();
    assert_eq!((raw(&it.cluster.partition(topic, 1).replicas), it.states()), (vec![1, 2, 4], vec![]));
}

#[test]
fn an_eligible_or_only_replica_of_a_failed_directory_is_not_emptied() {
    let mut it = HealedCluster::new("--", 2);
    let pair = it.topic("pair", &[&[1, 2]], 1);
    it.topic("single", &[&[2]], 1);
    it.fail_first_disk(2);
    it.settle();
    assert_eq!((it.states(), it.steps), (vec![Unsafe, Unsafe], 0));
    it.join(3, '-', 1);
    it.pass(0);
    assert_eq!(
        (it.target(pair), raw(&it.cluster.partition(pair, 0).elr), it.steps),
        (vec![1, 3], vec![2], 1)
    );
}

#[test]
fn a_full_disk_sheds_to_its_own_broker_first() {
    let mut it = HealedCluster::new("--", 2);
    it.occupy(disk(1, 1), 63);
    it.topic("t", &[&[1][..]; 17], 5);
    it.pass(1);
    assert_eq!(it.states(), []);
    it.occupy(disk(1, 0), 5);
    it.pass(1);
    assert_eq!((it.local_moves[&1].len(), it.moving(), it.states()), (2, 1, vec![Running]));
}

/// redpanda#5839: moves that are planned, in flight, or complete but not yet reported all count.
#[test]
fn relief_stops_at_the_low_limit() {
    let mut it = HealedCluster::new("---", 1);
    it.set("self.healing.max.moves.per.broker", "1");
    it.occupy(disk(3, 0), 74);
    it.topic("t", &[&[1][..]; 19], 5);
    for _ in 0..2 {
        it.pass(1);
        it.catch_up();
    }
    it.pass(1);
    it.fail_over();
    it.silent = vec![1, 2, 3];
    for _ in 0..6 {
        it.catch_up();
        it.pass(1);
    }
    assert_eq!([it.used(1), it.used(2), it.used(3)], [75, 20, 74]);
}

#[test]
fn a_filling_disk_is_relieved_early_and_takes_less() {
    let mut it = HealedCluster::new("---", 1);
    it.occupy(disk(2, 0), 63);
    it.occupy(disk(3, 0), 73);
    it.topic("t", &[&[1][..]; 80], 1);
    it.filling = vec![disk(1, 0), disk(2, 0)];
    it.settle();
    assert_eq!([it.used(1), it.used(2), it.used(3)], [76, 65, 75]);
}

#[test]
fn full_disks_everywhere_change_nothing() {
    let mut it = HealedCluster::new("--", 1);
    it.occupy(disk(2, 0), 80);
    it.topic("t", &[&[1][..]; 9], 10);
    it.settle();
    assert_eq!((it.states(), it.steps, it.plan.wants_replicas), (vec![NoCapacity], 0, false));
    assert!(it.plan.repairs[0].description.contains("broker 1 is nearly full (/data)"));
}

#[test]
fn a_copy_whose_target_fills_up_goes_elsewhere() {
    let mut it = HealedCluster::new("-----", 1);
    let topic = it.topic("t", &[&[1, 2, 3]], 10);
    it.lose(&[3]);
    it.approve(&[3]).unwrap();
    assert_eq!(it.target(topic), [1, 2, 4]);
    it.occupy(disk(4, 0), 95);
    it.pass(1);
    assert_eq!(it.target(topic), [1, 2, 5]);
}

#[test]
fn a_replica_on_a_full_disk_holds_up_no_other_repair() {
    for is_second_lost in [false, true] {
        let mut it = HealedCluster::new("-----", 1);
        it.topic("t", &[&[1, 2, 3][..]; 6], 10);
        for node in [2, 3] {
            it.occupy(disk(node, 0), 40);
            it.cluster.fence(node);
        }
        it.unfence(2);
        if !is_second_lost {
            it.unfence(3);
        }
        it.settle();
        assert_eq!((it.states(), it.moving()), (vec![], 0));
        assert!(it.used(2) <= 75 && it.used(3) <= 75);
        assert!(it.cluster.image.partitions().all(|(_, partition)| partition.isr.len() == 3));
    }
}

#[test]
fn a_failed_move_between_directories_is_reported_and_retried_later() {
    let mut it = HealedCluster::new("-", 2);
    it.occupy(disk(1, 0), 50);
    it.topic("t", &[&[1], &[1]], 20);
    let mut fail_after = |seconds| {
        it.pass(seconds);
        (Vec::from_iter(it.local_moves.remove(&1).unwrap().iter().map(|it| it.partition)), it.states())
    };
    assert_eq!(fail_after(0), (vec![0], vec![Running]));
    assert_eq!(fail_after(0), (vec![1], vec![Running]));
    assert_eq!(fail_after(599), (vec![], vec![Overridden]));
    assert_eq!(fail_after(1), (vec![0], vec![Running]));
}

#[test]
fn relief_continues_during_maintenance_and_names_what_it_cannot_move() {
    let mut it = HealedCluster::new("----", 1);
    let topic = it.topic("t", &[&[1]], 5);
    it.drain(3);
    it.drain(4);
    it.lose(&[3, 4]);
    it.occupy(disk(1, 0), 90);
    it.settle();
    assert_eq!((it.target(topic), it.states()), (vec![2], vec![NoCapacity]));
    assert!(it.plan.repairs[0].description.contains("other programs' files"));
}

#[test]
fn a_full_cluster_of_three_recovers_with_one_more_broker() {
    let mut it = HealedCluster::new("---", 1);
    it.topic("t", &[&[1, 2, 3][..]; 10], 9);
    for node in [2, 3] {
        it.occupy(disk(node, 0), 10);
        it.cluster.fence(node);
        it.unfence(node);
    }
    it.occupy(disk(1, 0), 5);
    it.join(4, '-', 1);
    // Replicas catch up only in the round after their disks got room.
    (0..3).for_each(|_| it.settle());
    assert_eq!(it.moving(), 0);
    assert!((1..=4).all(|node| it.used(node) < 90), "{:?}", [1, 2, 3, 4].map(|node| it.used(node)));
    assert!(it.cluster.image.partitions().all(|(_, partition)| partition.isr.len() == 3));
}
