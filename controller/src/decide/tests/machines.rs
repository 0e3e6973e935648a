//! Directories that are missing, return, or have gone back in time.

use std::collections::BTreeMap;

use vltava_model::{Level, NodeId, TopicId};
use vltava_proto::v1::{
    AssignDirectoriesRequest, DirectoryAssignment, ElectLeadersRequest, ElectionType, Heartbeat,
    RegisterBroker, ReplicaCondition, StoredEpoch,
};
use vltava_raft_store::VoterId;

use super::cluster::*;
use super::damage::report_ok;
use crate::decide::*;

const MIN_ISR: &[(&str, &str)] = &[("min.insync.replicas", "2")];

fn assign(cluster: &mut Cluster, node: u32, topic: TopicId, disk: u32) {
    let assignment =
        DirectoryAssignment { topic_id: topic.to_wire(), partition: 0, directory_id: directory(node, disk) };
    let broker_epoch = cluster.epoch(node).get();
    let request = AssignDirectoriesRequest { broker_id: node, broker_epoch, assignments: vec![assignment] };
    cluster.commit(assign_directories::decide(&cluster.view(), &request).unwrap());
}

fn restart(cluster: &mut Cluster, request: &RegisterBroker) {
    cluster.fence(request.node_id);
    cluster.commit(register_broker::decide(&cluster.view(), request).unwrap());
    cluster.unfence(request.node_id);
}

/// Restarts broker 1 with only this disk, which gets the replica.
fn restart_on(cluster: &mut Cluster, incarnation: u32, disk: u32, topic: TopicId) {
    restart(
        cluster,
        &RegisterBroker { directories: vec![directory(1, disk)], ..registration(1, incarnation) },
    );
    assign(cluster, 1, topic, disk);
}

/// Lets broker 1 confirm that it has stored its epoch, and restarts it with one that is `behind` that.
fn restart_behind(cluster: &mut Cluster, incarnation: u32, behind: u64) {
    let epoch = cluster.epoch(1).get();
    cluster.beat(1, Heartbeat { stored_broker_epoch: Some(epoch), ..Heartbeat::default() });
    let stored_epochs = vec![StoredEpoch { directory_id: directory(1, 0), broker_epoch: epoch - behind }];
    restart(cluster, &RegisterBroker { stored_epochs, ..registration(1, incarnation) });
}

fn elect_uncleanly(cluster: &mut Cluster) {
    let request =
        ElectLeadersRequest { r#type: ElectionType::Unclean.into(), ..ElectLeadersRequest::default() };
    cluster.commit(elect_leaders::decide(&cluster.view(), &request).unwrap());
}

/// A partition of brokers 1 to 3 at a feature level, whose ISR has shrunk to broker 1.
fn led_by_1_alone(level: Level) -> (Cluster, TopicId) {
    let mut cluster = Cluster::at(level);
    for node in 1..=3 {
        cluster.start(node, 1);
    }
    let topic = cluster.topic("t", &[&[1, 2, 3]], MIN_ISR);
    assign(&mut cluster, 1, topic, 0);
    cluster.fence(3);
    cluster.fence(2);
    (cluster, topic)
}

#[test]
fn the_only_copys_directory_is_elected_cleanly_when_it_returns() {
    let mut cluster = Cluster::of(&[1]);
    let topic = cluster.topic("t", &[&[1]], &[]);
    assign(&mut cluster, 1, topic, 0);
    for (incarnation, disk) in [(2, 5), (3, 6)] {
        restart_on(&mut cluster, incarnation, disk, topic);
        let partition = cluster.partition(topic, 0);
        assert_eq!((partition.leader, partition.missing_directories.len()), (None, 1));
    }
    restart_on(&mut cluster, 4, 0, topic);
    let partition = cluster.partition(topic, 0);
    assert_eq!((partition.leader, partition.unclean_epoch), (Some(NodeId::new(1)), None));
    assert!(partition.missing_directories.is_empty() && partition.emptied.is_empty(), "{partition:?}");
}

#[test]
fn a_directory_that_returns_after_another_has_led_counts_as_empty() {
    let (mut cluster, topic) = led_by_1_alone(Level::HIGHEST);
    restart_on(&mut cluster, 2, 5, topic);
    cluster.unfence(2);
    assert_eq!(cluster.summary(topic).0, Some(2));
    cluster.fence(2);
    restart_on(&mut cluster, 3, 0, topic);
    let partition = cluster.partition(topic, 0);
    assert_eq!((partition.leader, raw(&partition.emptied)), (None, vec![1]));
}

#[test]
fn a_reverted_directory_is_not_eligible_and_a_current_one_is() {
    vltava_model::seeded::plant(std::env::var(vltava_model::seeded::VARIABLE).ok().as_deref()).unwrap();
    for (behind, leader, elr) in [(0, Some(1), vec![2]), (1, None, vec![2])] {
        let (mut cluster, topic) = led_by_1_alone(Level::HIGHEST);
        restart_behind(&mut cluster, 2, behind);
        let partition = cluster.partition(topic, 0);
        assert_eq!((partition.leader.map(NodeId::get), raw(&partition.elr)), (leader, elr));
    }
}

#[test]
fn a_reverted_last_copy_leads_again_in_an_unclean_epoch() {
    let mut cluster = Cluster::of(&[1]);
    let topic = cluster.topic("t", &[&[1]], &[]);
    assign(&mut cluster, 1, topic, 0);
    restart_behind(&mut cluster, 2, 1);
    let partition = cluster.partition(topic, 0);
    assert_eq!(
        (partition.leader, partition.unclean_epoch),
        (Some(NodeId::new(1)), Some(partition.leader_epoch))
    );
    assert_eq!(cluster.image.broker(NodeId::new(1)).unwrap().reverted_directories.len(), 1);
}

#[test]
fn a_follower_that_is_ahead_deposes_only_a_leader_that_nobody_follows() {
    let (mut cluster, topic) = led_by_1_alone(Level::HIGHEST);
    cluster.unfence(2);
    report_ok(&mut cluster, 2, topic, ReplicaCondition::AheadOfLeader);
    let partition = cluster.partition(topic, 0);
    assert_eq!((partition.leader, raw(&partition.emptied)), (Some(NodeId::new(2)), vec![1]));

    let (mut cluster, topic) = led_by_1_alone(Level::HIGHEST);
    cluster.unfence(2);
    cluster.unfence(3);
    cluster.set_isr(1, topic, &[1, 3]);
    report_ok(&mut cluster, 2, topic, ReplicaCondition::AheadOfLeader);
    assert_eq!(cluster.summary(topic).0, Some(1));

    report_ok(&mut cluster, 2, topic, ReplicaCondition::Chosen);
    let partition = cluster.partition(topic, 0);
    assert_eq!((raw(&partition.isr), raw(&partition.elr)), (vec![2], vec![]));
    assert_eq!(partition.unclean_epoch, Some(partition.leader_epoch));
}

#[test]
fn unclean_epochs_and_missing_directories_are_recorded() {
    let (mut cluster, topic) = led_by_1_alone(Level::HIGHEST);
    restart_on(&mut cluster, 2, 5, topic);
    assert_eq!(cluster.partition(topic, 0).missing_directories.len(), 1);
    cluster.unfence(3);
    elect_uncleanly(&mut cluster);
    let partition = cluster.partition(topic, 0);
    assert_eq!(partition.leader, Some(NodeId::new(3)));
    assert_eq!(partition.unclean_epoch, Some(partition.leader_epoch));
}

#[test]
fn the_record_of_the_voters_progress_does_not_cause_another() {
    let at = |index| BTreeMap::from([1, 2].map(|node| (VoterId::new(node, node.into()), Some(index))));
    let mut cluster = Cluster::new();
    let record = record_evidence::voter_progress(&cluster.image, &at(7)).unwrap();
    cluster.apply(&[record]);
    assert!(record_evidence::voter_progress(&cluster.image, &at(8)).is_none());
    assert!(record_evidence::voter_progress(&cluster.image, &at(9)).is_some());
}

#[test]
fn a_removed_topic_is_remembered_until_every_broker_has_deleted_it() {
    let mut cluster = Cluster::of(&[1, 2]);
    let topic = cluster.topic("t", &[&[1, 2]], &[]);
    let request =
        vltava_proto::v1::DeleteTopicsRequest { names: vec!["t".into()], purge: true, ..Default::default() };
    cluster.commit(delete_topics::decide(&cluster.view(), &request).unwrap());
    for node in [1, 2] {
        assert!(record_evidence::confirmed_removals(&cluster.image, &cluster.liveness).is_none());
        assert!(cluster.image.removed_topics().iter().any(|(_, id)| id == topic));
        cluster.liveness.connected(NodeId::new(node), incarnation_of(node, 1), cluster.now);
        cluster.liveness.set_deleted_up_to(NodeId::new(node), cluster.image.offset());
    }
    let record = record_evidence::confirmed_removals(&cluster.image, &cluster.liveness).unwrap();
    cluster.apply(&[record]);
    assert_eq!(cluster.image.removed_topics().iter().count(), 0);
}
