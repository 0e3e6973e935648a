//! When the replicas of a missing broker are rebuilt, and when they are not.

use vltava_model::NodeId;
use vltava_proto::v1::RepairState::*;
use vltava_proto::v1::{RepairKind, UnregisterBrokerRequest};

use super::model::{DELAY, HealedCluster, disk};
use crate::decide::tests::cluster::raw;
use crate::decide::unregister_broker;

#[test]
fn replicas_are_rebuilt_after_the_delay_and_dropped_once_replaced() {
    let mut it = HealedCluster::new("----", 1);
    let topic = it.topic("t", &[&[1, 2, 3]], 10);
    it.lose(&[3]);
    it.pass(DELAY - 1);
    assert_eq!((it.states(), it.plan.repairs[0].starts_in_ms, it.steps), (vec![Delayed], Some(1000), 0));
    assert!(!it.plan.wants_replicas);
    it.pass(1);
    assert_eq!(raw(&it.cluster.partition(topic, 0).replicas), [1, 2, 3, 4]);
    assert_eq!((it.states(), it.plan.repairs[0].bytes), (vec![Running], Some(10 << 20)));
    it.settle();
    assert_eq!((it.target(topic), it.cluster.partition(topic, 0).repair), (vec![1, 2, 4], None));
    it.fail_over();
    let ended = it.cluster.image.healing().recent[0];
    assert_eq!((ended.kind(), ended.node_id, ended.is_complete), (RepairKind::LostBroker, Some(3), true));
    let offset = it.cluster.image.offset();
    it.pass(10 * DELAY);
    assert_eq!((it.states(), it.plan.wants_replicas, it.cluster.image.offset()), (vec![], false, offset));
}

#[test]
fn the_delay_survives_controller_failovers() {
    let mut it = HealedCluster::new("----", 1);
    it.topic("t", &[&[1, 2, 3]], 1);
    it.lose(&[3]);
    for _ in 0..3 {
        assert_eq!(it.steps, 0);
        it.fail_over();
        it.pass(DELAY / 3);
    }
    assert_eq!(it.steps, 1);
}

/// redpanda#11183: only fencing counts, not a connection that has stopped delivering reports.
#[test]
fn a_silent_or_flapping_broker_is_not_lost() {
    let mut it = HealedCluster::new("-----", 1);
    it.topic("t", &[&[1, 2, 3]], 1);
    it.silent.push(2);
    for _ in 0..3 {
        it.lose(&[3]);
        it.pass(DELAY - 1);
        it.unfence(3);
    }
    it.cluster.fence(3);
    it.fail_over();
    it.pass(DELAY - 1);
    assert_eq!((it.states(), it.plan.repairs[0].node_id, it.steps), (vec![Delayed], Some(3), 0));
    it.pass(1);
    assert_eq!(it.states(), [Preparing]);
    it.pass(15);
    assert_eq!(it.states(), [Running]);
}

#[test]
fn the_smallest_isr_gets_the_only_slot_and_the_end_is_estimated() {
    let mut it = HealedCluster::new("----", 1);
    it.set("self.healing.max.moves.per.broker", "1");
    let mut topics = ["a", "b", "c"].map(|name| it.topic(name, &[&[1, 2, 3]], 1));
    topics.sort();
    it.lose(&[3]);
    it.cluster.set_isr(1, topics[2], &[1]);
    it.pass(DELAY);
    assert_eq!((it.moving(), it.target(topics[2]), it.plan.repairs[0].replicas), (1, vec![1, 2, 4], 3));
    it.catch_up();
    it.pass(10);
    assert_eq!((it.moving(), it.plan.repairs[0].ends_in_ms), (1, Some(20_000)));
}

#[test]
fn a_returning_broker_keeps_what_has_not_moved() {
    let mut it = HealedCluster::new("----", 1);
    it.set("self.healing.max.moves.per.broker", "1");
    it.topic("t", &[&[1, 2, 3][..]; 3], 1);
    it.lose(&[3]);
    it.pass(DELAY);
    it.catch_up();
    it.pass(1);
    it.unfence(3);
    it.pass(0);
    assert_eq!((it.moving(), it.used(3), it.used(4)), (0, 2, 1));
    assert!(!it.cluster.image.healing().recent[0].is_complete);
}

#[test]
fn one_of_two_lost_replicas_returns_and_a_new_one_is_lost() {
    let mut it = HealedCluster::new("------", 1);
    let topic = it.topic("t", &[&[1, 2, 3]], 1);
    it.lose(&[2, 3]);
    it.pass(DELAY);
    assert_eq!(it.target(topic), [1, 4, 5]);
    it.unfence(2);
    it.pass(0);
    assert_eq!(it.target(topic), [1, 2, 4]);
    it.lose(&[4]);
    it.settle();
    assert_eq!((it.target(topic), it.moving()), (vec![1, 2, 5], 0));
}

#[test]
fn a_partition_without_a_leader_keeps_its_replicas() {
    let mut it = HealedCluster::new("------", 1);
    it.topic("t", &[&[1, 2]], 1);
    it.lose(&[1, 2]);
    it.approve(&[]).unwrap();
    assert_eq!((it.states(), it.steps), (vec![Unsafe, Unsafe], 0));
}

#[test]
fn an_outage_needs_an_approval() {
    for racks in ["-----", "abccab"] {
        let mut it = HealedCluster::new(racks, 1);
        it.topic("t", &[&[1, 2, 3]], 1);
        it.lose(&[3, 4]);
        it.settle();
        assert_eq!((it.states(), it.steps), (vec![NeedsApproval], 0), "{racks}");
        assert_eq!(it.approve(&[]).unwrap(), [3, 4]);
        assert_eq!(it.states(), [Running], "{racks}");
        it.unfence(3);
        it.pass(0);
        it.lose(&[3]);
        assert_eq!(it.states(), [Delayed], "an approval ends when its broker returns");
    }
}

#[test]
fn successive_losses_and_racks_of_one_broker_are_no_outage() {
    let mut it = HealedCluster::new("abcde", 1);
    let topic = it.topic("t", &[&[1, 2, 3]], 1);
    for node in [1, 2] {
        it.lose(&[node]);
        it.fail_over();
        it.settle();
    }
    assert_eq!(it.target(topic), [3, 4, 5]);
}

#[test]
fn an_unregistered_brokers_replicas_are_rebuilt() {
    let mut it = HealedCluster::new("----", 1);
    let topic = it.topic("t", &[&[1, 2, 3]], 1);
    it.lose(&[3]);
    let request = UnregisterBrokerRequest { node_id: 3 };
    it.cluster.commit(unregister_broker::decide(&it.cluster.view(), &request).unwrap());
    it.settle();
    assert_eq!((it.target(topic), it.cluster.image.healing().absences.len()), (vec![1, 2, 4], 0));
}

#[test]
fn without_capacity_nothing_changes_and_the_status_names_what_is_needed() {
    let mut it = HealedCluster::new("abc", 1);
    it.set("min.insync.racks", "3");
    it.topic("t", &[&[1, 2, 3][..]; 4], 20);
    let assert_needs = |it: &mut HealedCluster, remedy: &str| {
        it.settle();
        assert_eq!(it.states(), [NoCapacity]);
        assert!(it.plan.repairs[0].description.contains(remedy), "{:?}", it.plan.repairs);
    };
    it.lose(&[3]);
    assert_needs(&mut it, "or add a broker");
    it.join(4, 'a', 1);
    assert_needs(&mut it, "in another rack");
    assert_eq!(it.steps, 0);
    it.drain(4);
    it.join(5, 'c', 1);
    it.occupy(disk(5, 0), 30);
    assert_needs(&mut it, "Add a disk");
    assert_eq!((it.used(5), it.cluster.image.replica_count(NodeId::new(3))), (70, 2));
}

/// cruise-control#664
#[test]
fn a_rebuild_does_not_wait_a_whole_delay_for_its_target() {
    for is_drained in [false, true] {
        let mut it = HealedCluster::new("------", 1);
        let topic = it.topic("t", &[&[1, 2, 3]], 1);
        it.lose(&[3]);
        it.pass(DELAY);
        let first = it.target(topic)[2];
        if is_drained {
            it.drain(first);
        }
        it.lose(&[first]);
        it.pass(59);
        assert_eq!(it.target(topic), [1, 2, first]);
        it.pass(1);
        assert!(![3, first].contains(&it.target(topic)[2]), "{:?}", it.plan);
    }
}

#[test]
fn a_cancelled_move_does_not_count_as_progress() {
    let mut it = HealedCluster::new("----", 1);
    it.set("self.healing.max.moves.per.broker", "1");
    for name in ["a", "b", "c"] {
        it.topic(name, &[&[1, 2, 3]], 1);
    }
    it.lose(&[3]);
    it.pass(DELAY);
    it.catch_up();
    it.pass(10);
    assert_eq!(it.plan.repairs[0].ends_in_ms, Some(20_000));
    let moving = it.cluster.image.reassigning_partitions().next().unwrap();
    let name = it.cluster.image.topic(moving.topic).unwrap().name.clone();
    it.reassign(&name, None);
    it.pass(1);
    assert_eq!(it.plan.repairs[0].ends_in_ms, None);
}

/// cruise-control#1137
#[test]
fn the_end_of_an_outage_leaves_time_for_the_last_broker_to_start() {
    for has_failovers in [false, true] {
        let mut it = HealedCluster::new("-----", 1);
        it.topic("t", &[&[1, 2, 5], &[1, 2, 4]], 1);
        it.lose(&[4, 5]);
        it.pass(2 * DELAY);
        if has_failovers {
            it.fail_over();
        }
        it.unfence(4);
        it.pass(0);
        if has_failovers {
            it.fail_over();
        }
        it.pass(DELAY - 1);
        // A short restart of another broker postpones the repair only by its duration.
        it.lose(&[3]);
        it.pass(5);
        it.unfence(3);
        it.pass(0);
        assert_eq!(it.moving(), 0);
        it.pass(1);
        assert_eq!(it.moving(), 1);
    }
}

#[test]
fn a_partition_that_cannot_be_rebuilt_does_not_make_the_next_loss_an_outage() {
    let mut it = HealedCluster::new("-----", 1);
    it.topic("scratch", &[&[5]], 1);
    let topic = it.topic("t", &[&[1, 2, 4]], 1);
    for node in [5, 4] {
        it.lose(&[node]);
        it.settle();
    }
    assert_eq!(it.target(topic), [1, 2, 3]);
}

#[test]
fn a_pinned_partition_is_rebuilt_in_its_rack_if_possible() {
    let mut it = HealedCluster::new("abcaa", 1);
    it.occupy(disk(3, 0), 10);
    it.occupy(disk(5, 0), 10);
    let topic = it.topic("t", &[&[1, 4]], 1);
    for (lost, target) in [(4, [1, 5]), (5, [1, 2])] {
        it.lose(&[lost]);
        it.settle();
        assert_eq!(it.target(topic), target);
    }
}
