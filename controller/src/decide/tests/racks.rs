//! `min.insync.racks`, `leader.preferred.racks`, and changes to all brokers of a rack.

use std::collections::BTreeSet;

use vltava_model::{ErrorCode, NodeId};
use vltava_proto::v1::metadata_record::Record;
use vltava_proto::v1::{
    ConfigResource, CreateInternalTopicRequest, CreatePartitionsRequest, CreateTopicsRequest,
    ElectLeadersRequest, ElectionType, ErrorDetail, NamedPartition, NewTopic, PartitionReassignment,
    ReassignPartitionsRequest, RegisterBroker, ReplicaAssignment,
};

use super::cluster::*;
use super::configs::request;
use crate::decide::*;

const TWO_RACKS: (&str, &str) = ("min.insync.racks", "2");

fn start_in(cluster: &mut Cluster, node: u32, incarnation: u32, rack: char) {
    let request = RegisterBroker { rack: Some(rack.to_string()), ..registration(node, incarnation) };
    cluster.commit(register_broker::decide(&cluster.view(), &request).unwrap());
    cluster.unfence(node);
}

/// One broker for each letter, numbered from 1.
fn in_racks(racks: &str) -> Cluster {
    let mut cluster = Cluster::new();
    for (node, rack) in (1..).zip(racks.chars()) {
        start_in(&mut cluster, node, 1, rack);
    }
    cluster
}

fn set(
    cluster: &mut Cluster,
    resource: ConfigResource,
    name: &str,
    config: (&str, &str),
) -> Result<(), Refusal> {
    cluster.commit(alter_configs::decide(&cluster.view(), &request(resource, name, &[config], &[]))?);
    Ok(())
}

fn create(cluster: &mut Cluster, topic: NewTopic) -> Option<ErrorDetail> {
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    cluster.commit(create_topics::decide(&cluster.view(), &request).unwrap()).topics.remove(0).error
}

fn reassign(cluster: &mut Cluster, target: Option<&[u32]>) -> Option<ErrorDetail> {
    let partitions = vec![PartitionReassignment {
        partition: Some(NamedPartition { topic: "t".into(), partition: 0 }),
        target: target.map(|brokers| ReplicaAssignment { brokers: brokers.to_vec() }),
    }];
    let request = ReassignPartitionsRequest { partitions, ..Default::default() };
    cluster.commit(reassign_partitions::decide(&cluster.view(), &request).unwrap()).results.remove(0).error
}

fn ensure_offsets_topic(cluster: &mut Cluster, replication_factor: u32) {
    let request = CreateInternalTopicRequest {
        broker_id: 1,
        broker_epoch: cluster.epoch(1).get(),
        name: "__consumer_offsets".into(),
        partition_count: 12,
        replication_factor,
        ..Default::default()
    };
    cluster.commit(create_internal_topic::decide(&cluster.view(), &request).unwrap());
}

/// The distinct numbers of racks that partitions span.
fn rack_counts(cluster: &Cluster) -> BTreeSet<usize> {
    let assignments = cluster.image.partitions().map(|(_, partition)| &partition.replicas);
    assignments.map(|nodes| cluster.image.racks_of(nodes).count(nodes.iter().copied())).collect()
}

#[test]
fn the_last_replica_of_a_required_rack_is_elected_cleanly() {
    let mut cluster = in_racks("aabb");
    let topic = cluster.topic("t", &[&[1, 2, 3, 4]], &[TWO_RACKS]);
    cluster.fence(3);
    cluster.fence(4);
    assert_eq!(cluster.summary(topic), (Some(1), vec![1, 2], vec![4], 0));
    cluster.fence(1);
    cluster.fence(2);
    cluster.unfence(3);
    assert_eq!(cluster.summary(topic).0, None, "records may have been committed without broker 3");
    cluster.unfence(4);
    assert_eq!(cluster.summary(topic).0, Some(4));
    assert_eq!(cluster.partition(topic, 0).leader_recovery, vltava_metadata::LeaderRecovery::Recovered);
}

#[test]
fn a_lower_value_clears_the_elr_before_it_is_recorded() {
    let mut cluster = in_racks("aab");
    cluster.fence(3);
    let topic = cluster.topic("t", &[&[1, 2, 3]], &[TWO_RACKS]);
    assert_eq!(cluster.summary(topic).2, [3]);
    let clear = request(ConfigResource::Topic, "t", &[], &[TWO_RACKS.0]);
    let decision = alter_configs::decide(&cluster.view(), &clear).unwrap();
    assert!(matches!(decision.records[0].record, Some(Record::Partition(_))));
    cluster.commit(decision);
    assert!(cluster.summary(topic).2.is_empty());
}

#[test]
fn a_broker_counts_for_its_new_rack_once_it_is_in_sync_again() {
    let mut cluster = in_racks("aab");
    let topic = cluster.topic("t", &[&[1, 2, 3]], &[TWO_RACKS]);
    cluster.fence(3);
    start_in(&mut cluster, 2, 1, 'c');
    assert_eq!(cluster.image.rack_of(NodeId::new(2)), Some("a"), "a member of an ISR keeps its rack");
    start_in(&mut cluster, 2, 2, 'c');
    assert_eq!(cluster.summary(topic).2, [2, 3]);
    cluster.set_isr(1, topic, &[1, 2]);
    assert!(cluster.summary(topic).2.is_empty());
}

#[test]
fn a_leader_does_not_step_down_for_a_single_rack() {
    let mut cluster = in_racks("abb");
    let topic = cluster.topic("t", &[&[1, 2, 3]], &[TWO_RACKS]);
    let decision = alter_partitions::decide(&cluster.view(), &cluster.alter(1, topic, &[2, 3])).unwrap();
    assert!(decision.response.partitions[0].error.as_ref().unwrap().message.contains("min.insync.racks"));
}

#[test]
fn assignments_in_too_few_racks_are_refused_with_the_racks_that_exist() {
    let mut cluster = in_racks("aab");
    for (topic, code) in [
        (new_topic("t", &[&[1, 3], &[1, 2]], &[TWO_RACKS]), "INVALID_REPLICA_ASSIGNMENT"),
        (
            NewTopic { replication_factor: 1, ..new_topic("t", &[], &[TWO_RACKS]) },
            "INVALID_REPLICATION_FACTOR",
        ),
        (NewTopic { replication_factor: 3, ..new_topic("t", &[], &[(TWO_RACKS.0, "3")]) }, "INVALID_CONFIG"),
    ] {
        let error = create(&mut cluster, topic).unwrap();
        assert_eq!(error.name, code);
        assert!(error.message.ends_with("rack a (1, 2), rack b (3)"), "{}", error.message);
    }
    cluster.topic("t", &[&[1, 3]], &[TWO_RACKS]);
    let assignments = vec![ReplicaAssignment { brokers: vec![1, 2] }];
    let grow =
        CreatePartitionsRequest { topic: "t".into(), total_count: 2, assignments, ..Default::default() };
    assert_eq!(
        create_partitions::decide(&cluster.view(), &grow).unwrap_err().code,
        ErrorCode::InvalidReplicaAssignment
    );
    assert_eq!(error_of(&reassign(&mut cluster, Some(&[1, 2]))), "INVALID_REPLICA_ASSIGNMENT");
    start_in(&mut cluster, 3, 2, 'a');
    assert_eq!(reassign(&mut cluster, Some(&[3, 1])), None, "reordering is always possible");
}

#[test]
fn a_config_is_refused_until_every_partition_can_satisfy_it() {
    assert!(set(&mut Cluster::of(&[1, 2]), ConfigResource::Cluster, "", TWO_RACKS).is_err());
    let mut cluster = in_racks("aab");
    let topic = cluster.topic("t", &[&[1, 2]], &[]);
    cluster.topic("exempt", &[&[1]], &[(TWO_RACKS.0, "1")]);
    for (resource, name) in [(ConfigResource::Topic, "t"), (ConfigResource::Cluster, "")] {
        let refusal = set(&mut cluster, resource, name, TWO_RACKS).unwrap_err();
        assert!(refusal.to_string().contains("t-0 has replicas only in rack a (1, 2)"), "{refusal}");
    }
    assert_eq!(reassign(&mut cluster, Some(&[1, 3])), None);
    assert!(set(&mut cluster, ConfigResource::Cluster, "", TWO_RACKS).is_err(), "it could be cancelled");
    cluster.set_isr(1, topic, &[1, 2, 3]);
    set(&mut cluster, ConfigResource::Cluster, "", TWO_RACKS).unwrap();
    let inherit = request(ConfigResource::Topic, "exempt", &[], &[TWO_RACKS.0]);
    assert!(alter_configs::decide(&cluster.view(), &inherit).is_err());
}

#[test]
fn a_cancelled_reassignment_keeps_the_only_copy_in_another_rack() {
    let mut cluster = in_racks("aabbb");
    let topic = cluster.topic("t", &[&[1, 2, 3]], &[TWO_RACKS]);
    assert_eq!(reassign(&mut cluster, Some(&[1, 4, 5])), None);
    cluster.set_isr(1, topic, &[1, 2, 4]);
    assert_eq!(reassign(&mut cluster, None), None);
    assert!(cluster.partition(topic, 0).has_replica(NodeId::new(4)));
    cluster.set_isr(1, topic, &[1, 2, 3, 4]);
    assert_eq!(raw(&cluster.partition(topic, 0).replicas), [1, 2, 3]);
}

#[test]
fn internal_topics_span_the_racks_when_they_are_created_and_when_they_grow() {
    let mut cluster = in_racks("aabbcc");
    set(&mut cluster, ConfigResource::Cluster, "", TWO_RACKS).unwrap();
    ensure_offsets_topic(&mut cluster, 1);
    assert_eq!(rack_counts(&cluster), [2].into());
    ensure_offsets_topic(&mut cluster, 3);
    assert_eq!(rack_counts(&cluster), [3].into());
}

#[test]
fn preferred_racks_need_a_valid_list() {
    for list in ["a,,b", "a,a", ","] {
        assert!(
            set(&mut in_racks("ab"), ConfigResource::Cluster, "", ("leader.preferred.racks", list)).is_err()
        );
    }
}

#[test]
fn leadership_follows_the_preferred_racks_through_failures_and_drains() {
    let mut cluster = in_racks("abc");
    let topic = cluster.topic("t", &[&[1, 2, 3]], &[]);
    let rebalanced = |cluster: &mut Cluster| {
        cluster.commit(rebalance_leaders::decide(&cluster.view()));
        assert_eq!(cluster.image.imbalanced_partitions().count(), 0);
        cluster.summary(topic).0
    };
    set(&mut cluster, ConfigResource::Cluster, "", ("leader.preferred.racks", "c,b")).unwrap();
    assert_eq!(rebalanced(&mut cluster), Some(3));
    cluster.fence(3);
    assert_eq!(cluster.summary(topic).0, Some(2));
    cluster.fence(2);
    assert_eq!(cluster.summary(topic).0, Some(1), "the preference never prevents an election");
    cluster.unfence(2);
    cluster.set_isr(1, topic, &[1, 2]);
    assert_eq!(rebalanced(&mut cluster), Some(2));
    cluster.unfence(3);
    cluster.set_isr(2, topic, &[1, 2, 3]);
    let elect = ElectLeadersRequest { r#type: ElectionType::Preferred.into(), partitions: Vec::new() };
    cluster.commit(elect_leaders::decide(&cluster.view(), &elect).unwrap());
    assert_eq!(cluster.summary(topic).0, Some(3));
    set(&mut cluster, ConfigResource::Broker, "3", ("drained", "true")).unwrap();
    assert_eq!(rebalanced(&mut cluster), Some(2));
    set(&mut cluster, ConfigResource::Topic, "t", ("leader.preferred.racks", "")).unwrap();
    assert_eq!(rebalanced(&mut cluster), Some(1));
}

#[test]
fn new_partitions_are_led_evenly_in_the_preferred_rack() {
    let mut cluster = in_racks("aabbcc");
    let topic = new_topic("t", &[], &[("leader.preferred.racks", "b")]);
    assert_eq!(create(&mut cluster, NewTopic { partition_count: 12, replication_factor: 2, ..topic }), None);
    assert_eq!([3, 4].map(|node| cluster.image.leader_count(NodeId::new(node))), [6, 6]);
    assert_eq!(rack_counts(&cluster), [2].into());
}

#[test]
fn several_brokers_change_in_one_entry_or_not_at_all() {
    let cluster = in_racks("aab");
    let drain = |ids| {
        alter_configs::decide(
            &cluster.view(),
            &request(ConfigResource::Broker, ids, &[("drained", "true")], &[]),
        )
    };
    let sizes: Vec<usize> =
        entries::entries_of(drain("1,2,1").unwrap().records, 1).iter().map(Vec::len).collect();
    assert_eq!(sizes, [2]);
    assert_eq!(drain("1,9").unwrap_err().code, ErrorCode::ResourceNotFound);
    assert_eq!(drain("1,x").unwrap_err().code, ErrorCode::InvalidRequest);
}
