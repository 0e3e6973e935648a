//! Commits of moves between log directories, including late and repeated ones.

use vltava_metadata::{PartitionImage, record};
use vltava_model::{DirectoryId, ErrorCode, NodeId, TopicId};
use vltava_proto::v1::{DirectoryAssignment, MoveDirectoriesRequest, MovedReplica};

use super::cluster::{Cluster, directory, error_of};
use crate::decide::move_directories::decide;

fn id(number: u32) -> DirectoryId {
    DirectoryId::from_slice(&directory(1, number)).unwrap()
}

/// Broker 1 leads in the first of its two directories.
fn cluster() -> (Cluster, TopicId) {
    let mut cluster = Cluster::new();
    cluster.start(1, 0);
    cluster.start(2, 0);
    let topic = cluster.topic("t", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    let mut broker = cluster.image.broker(NodeId::new(1)).unwrap().as_ref().clone();
    broker.directories.push(id(1));
    cluster.apply(&[record::broker(&broker)]);
    (cluster, topic)
}

fn request(cluster: &Cluster, topic: TopicId, source: u32, target: u32) -> MoveDirectoriesRequest {
    let assignment =
        DirectoryAssignment { topic_id: topic.to_wire(), partition: 0, directory_id: directory(1, target) };
    let replica = MovedReplica {
        assignment: Some(assignment),
        source_directory_id: directory(1, source),
        partition_epoch: cluster.partition(topic, 0).partition_epoch.get(),
    };
    MoveDirectoriesRequest { broker_id: 1, broker_epoch: cluster.epoch(1).get(), replicas: vec![replica] }
}

fn send(cluster: &mut Cluster, request: &MoveDirectoriesRequest) -> String {
    let decision = decide(&cluster.view(), request).unwrap();
    error_of(&cluster.commit(decision).results[0].error).to_owned()
}

#[test]
fn a_current_request_changes_only_the_epochs_and_a_valid_directory() {
    for is_in_elr in [false, true] {
        for (source, target, error, recorded) in
            [(0, 1, "NONE", 1), (0, 2, "KAFKA_STORAGE_ERROR", 0), (1, 1, "INVALID_REQUEST", 0)]
        {
            let (mut cluster, topic) = cluster();
            if is_in_elr {
                cluster.fence(1);
            }
            let mut expected = PartitionImage::clone(&cluster.partition(topic, 0));
            assert_eq!(expected.elr.contains(&NodeId::new(1)), is_in_elr);
            expected.leader_epoch = expected.leader_epoch.next();
            expected.partition_epoch = expected.partition_epoch.next();
            expected.directories[0] = Some(id(recorded));
            let request = request(&cluster, topic, source, target);
            assert_eq!(send(&mut cluster, &request), error);
            assert_eq!(*cluster.partition(topic, 0), expected);
        }
    }
}

#[test]
fn a_late_request_changes_nothing() {
    let (mut cluster, topic) = cluster();
    let there = request(&cluster, topic, 0, 1);
    assert_eq!(send(&mut cluster, &there), "NONE");
    let back = request(&cluster, topic, 1, 0);
    assert_eq!(send(&mut cluster, &back), "NONE");
    let offset = cluster.image.offset();
    assert_eq!(send(&mut cluster, &there), "INVALID_UPDATE_VERSION");
    assert_eq!(cluster.image.offset(), offset);
    let before_restart = request(&cluster, topic, 0, 1);
    cluster.start(1, 1);
    assert_eq!(decide(&cluster.view(), &before_restart).err().unwrap().code, ErrorCode::StaleBrokerEpoch);
}

#[test]
fn a_repeated_partition_is_refused() {
    let (cluster, topic) = cluster();
    let mut twice = request(&cluster, topic, 0, 1);
    twice.replicas.extend_from_within(..);
    assert_eq!(decide(&cluster.view(), &twice).err().unwrap().code, ErrorCode::InvalidRequest);
}
