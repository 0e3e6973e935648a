//! The default replication factor, and topics that gain replicas as brokers join.

use vltava_metadata::Image;
use vltava_model::{Level, TopicId};
use vltava_proto::v1::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, NamedPartition, NewTopic,
    PartitionReassignment, ReassignPartitionsRequest, ReplicaAssignment, UndeleteTopicRequest,
};

use super::cluster::*;
use crate::decide::*;

fn create(cluster: &mut Cluster, name: &str, replication_factor: u32) -> TopicId {
    let topics = vec![NewTopic { name: name.into(), replication_factor, ..NewTopic::default() }];
    let request = CreateTopicsRequest { topics, ..CreateTopicsRequest::default() };
    let decision = create_topics::decide(&cluster.view(), &request).unwrap();
    TopicId::from_slice(&cluster.commit(decision).topics[0].topic_id).unwrap()
}

fn grow(cluster: &mut Cluster) {
    let decision = grow_replicas::decide(&cluster.view());
    cluster.commit(decision);
    assert_eq!(cluster.image.partitions_ready_to_grow().count(), 0, "the controller would decide for ever");
}

fn join(cluster: &mut Cluster, node: u32) {
    cluster.start(node, 1);
    grow(cluster);
}

/// The target replica count of each partition.
fn factors(cluster: &Cluster, id: TopicId) -> Vec<usize> {
    cluster.image.topic(id).unwrap().partitions().map(|(_, partition)| partition.target().count()).collect()
}

/// Without a target, it cancels.
fn reassign(cluster: &mut Cluster, topic: &str, target: Option<&[u32]>) {
    let request = ReassignPartitionsRequest {
        partitions: vec![PartitionReassignment {
            partition: Some(NamedPartition { topic: topic.into(), partition: 0 }),
            target: target.map(|brokers| ReplicaAssignment { brokers: brokers.to_vec() }),
        }],
        ..ReassignPartitionsRequest::default()
    };
    let decision = reassign_partitions::decide(&cluster.view(), &request).unwrap();
    assert_eq!(cluster.commit(decision).results[0].error, None);
}

#[test]
fn the_default_is_a_replica_on_each_of_up_to_three_brokers_at_every_level() {
    for level in [Level::LOWEST, Level::HIGHEST] {
        let mut cluster = Cluster::at(level);
        for (node, expected) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
            cluster.start(node, 1);
            if node > 1 {
                cluster.fence(node);
            }
            let id = create(&mut cluster, &format!("t{node}"), 0);
            assert_eq!(factors(&cluster, id), [expected]);
        }
    }
}

#[test]
fn a_topic_with_the_default_grows_to_three_replicas_and_then_stays() {
    let mut cluster = Cluster::of(&[1]);
    let id = create(&mut cluster, "t", 0);
    let request = CreatePartitionsRequest { topic: "t".into(), total_count: 2, ..Default::default() };
    let decision = create_partitions::decide(&cluster.view(), &request).unwrap();
    cluster.commit(decision);
    cluster.image = Image::from_snapshot(&cluster.image.to_snapshot()).unwrap();
    assert_eq!(cluster.image.topic(id).unwrap().inheritable_replication_factor(), 0);
    for (node, expected) in [(2, 2), (3, 3), (4, 3)] {
        join(&mut cluster, node);
        assert_eq!(factors(&cluster, id), [expected; 2]);
    }
    assert_eq!(cluster.image.topic(id).unwrap().inheritable_replication_factor(), 3);
    assert_eq!(cluster.partition(id, 0).effective_replica_count(), 1, "writes would wait for the copies");
    cluster.set_isr(1, id, &[1, 2, 3]);
    assert!(!cluster.partition(id, 0).is_growing && cluster.partition(id, 1).is_growing);
}

#[test]
fn a_chosen_factor_and_a_topic_of_an_earlier_level_do_not_grow() {
    let mut cluster = Cluster::of(&[1]);
    let requested = create(&mut cluster, "requested", 1);
    let assigned = cluster.topic("assigned", &[&[1]], &[]);
    cluster.settings.file.insert("default.replication.factor".to_owned(), "1".to_owned());
    let configured = create(&mut cluster, "configured", 0);
    join(&mut cluster, 2);
    assert_eq!([requested, assigned, configured].map(|id| factors(&cluster, id)[0]), [1; 3]);

    let mut cluster = Cluster::at(Level::LOWEST);
    cluster.start(1, 1);
    let existing = create(&mut cluster, "existing", 0);
    cluster.apply(&[vltava_metadata::record::level(Level::REPLICA_GROWTH)]);
    join(&mut cluster, 2);
    assert_eq!(factors(&cluster, existing), [1]);
}

#[test]
fn a_move_keeps_the_growth_and_a_cancellation_ends_it() {
    let mut cluster = Cluster::of(&[1]);
    let moved = create(&mut cluster, "moved", 0);
    let cancelled = create(&mut cluster, "cancelled", 0);
    cluster.start(2, 1);
    reassign(&mut cluster, "moved", Some(&[2]));
    grow(&mut cluster);
    reassign(&mut cluster, "cancelled", None);
    join(&mut cluster, 3);
    assert_eq!([moved, cancelled].map(|id| factors(&cluster, id)[0]), [3, 1]);
}

#[test]
fn a_deleted_topic_resumes_its_growth_when_it_is_restored() {
    let mut cluster = Cluster::of(&[1]);
    let id = create(&mut cluster, "t", 0);
    join(&mut cluster, 2);
    let request = DeleteTopicsRequest { names: vec!["t".into()], ..Default::default() };
    let decision = delete_topics::decide(&cluster.view(), &request).unwrap();
    cluster.commit(decision);
    join(&mut cluster, 3);
    assert_eq!(raw(&cluster.partition(id, 0).replicas), [1]);
    let request = UndeleteTopicRequest { name: "t".into(), ..Default::default() };
    let decision = undelete_topic::decide(&cluster.view(), &request).unwrap();
    cluster.commit(decision);
    grow(&mut cluster);
    assert_eq!(factors(&cluster, id), [3]);
}
