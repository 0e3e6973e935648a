//! Elections around brokers that have stepped down or cannot be reached.

use std::time::Duration;

use vltava_model::{NodeId, TopicId};

use super::cluster::*;
use crate::decide::*;

fn leader_after_rebalance(cluster: &mut Cluster, topic: TopicId) -> Option<u32> {
    cluster.commit(rebalance_leaders::decide(&cluster.view()));
    cluster.summary(topic).0
}

fn report(cluster: &mut Cluster, reporter: u32, unreachable: u32) {
    cluster.liveness.reachability.report(NodeId::new(reporter), [NodeId::new(unreachable)].into());
}

#[test]
fn leadership_returns_after_the_backoff_once_the_followers_reach_the_broker() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    let topic = cluster.topic("t", &[&[1, 2, 3]], &[]);
    let request = cluster.alter(1, topic, &[2, 3]);
    let refused = alter_partitions::decide(&cluster.view(), &request).unwrap().response;
    assert!(!alter_partitions::has_stepped_down(&request, &refused), "the successors have no sessions");
    for node in [2, 3] {
        cluster.liveness.connected(NodeId::new(node), incarnation_of(node, 1), cluster.now);
    }
    let response = cluster.commit(alter_partitions::decide(&cluster.view(), &request).unwrap());
    assert!(alter_partitions::has_stepped_down(&request, &response));
    let epoch = cluster.epoch(1);
    cluster.liveness.reachability.record_step_down(NodeId::new(1), epoch, cluster.now);
    cluster.set_isr(2, topic, &[1, 2, 3]);
    assert_eq!(leader_after_rebalance(&mut cluster, topic), Some(2));
    cluster.now += Duration::from_secs(30);
    report(&mut cluster, 3, 1);
    report(&mut cluster, 4, 1);
    assert_eq!(leader_after_rebalance(&mut cluster, topic), Some(2));
    cluster.liveness.forget(NodeId::new(3));
    assert_eq!(leader_after_rebalance(&mut cluster, topic), Some(1), "broker 4 has no replica");
}

#[test]
fn a_failover_elects_an_unreachable_broker_last() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let topic = cluster.topic("t", &[&[1, 2, 3]], &[]);
    report(&mut cluster, 3, 2);
    cluster.fence(1);
    assert_eq!(cluster.summary(topic).0, Some(3));
    cluster.fence(3);
    assert_eq!(cluster.summary(topic).0, Some(2));
}

#[test]
fn a_leader_is_replaced_once_when_no_follower_reaches_it() {
    let mut cluster = Cluster::of(&[1, 2, 3, 4]);
    let pair = cluster.topic("pair", &[&[1, 2]], &[]);
    let partly_cut = cluster.topic("partly-cut", &[&[1, 2, 4]], &[]);
    let single = cluster.topic("single", &[&[1]], &[]);
    report(&mut cluster, 1, 2);
    report(&mut cluster, 2, 1);
    assert!(unreachable_leaders::decide(&cluster.view()).records.is_empty(), "either may be at fault");
    report(&mut cluster, 3, 1);
    let replaced = cluster.commit(unreachable_leaders::decide(&cluster.view()));
    assert_eq!(replaced, [(NodeId::new(1), cluster.epoch(1))].into());
    assert_eq!([pair, partly_cut, single].map(|topic| cluster.summary(topic).0), [Some(2), Some(1), Some(1)]);
    report(&mut cluster, 4, 2);
    assert!(unreachable_leaders::decide(&cluster.view()).records.is_empty(), "both are equally unreachable");
}

#[test]
fn an_unreachable_leader_that_is_alone_in_its_isr_is_replaced_from_the_elr() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let blocked = cluster.topic("blocked", &[&[1, 2, 3]], &[("min.insync.replicas", "2")]);
    let committing = cluster.topic("committing", &[&[1, 2, 3]], &[("min.insync.replicas", "1")]);
    for topic in [blocked, committing] {
        cluster.set_isr(1, topic, &[1, 3]);
        cluster.set_isr(1, topic, &[1]);
    }
    report(&mut cluster, 2, 1);
    report(&mut cluster, 3, 1);
    cluster.commit(unreachable_leaders::decide(&cluster.view()));
    assert_eq!([blocked, committing].map(|topic| cluster.summary(topic).0), [Some(3), Some(1)]);
}
