//! The cost of decisions in large clusters. Run by hand, in release:
//! `cargo test -p vltava-controller --release --lib -- --ignored --nocapture scale`.

use std::sync::Arc;
use std::time::Instant;

use vltava_metadata::PartitionImage;
use vltava_model::{NodeId, TopicPartition};
use vltava_proto::v1::{
    CreateTopicsRequest, ListReassignmentsRequest, NamedPartition, NewTopic, PartitionReassignment,
    ReassignPartitionsRequest, ReplicaAssignment,
};

use super::cluster::*;
use crate::decide::*;

fn timed<T>(what: &str, work: impl FnOnce() -> T) -> T {
    let start = Instant::now();
    let done = work();
    println!("{what}: {:?}", start.elapsed());
    done
}

/// Twelve brokers with this many partitions, in topics of 100.
fn cluster_of(partitions: u32) -> Cluster {
    let nodes: Vec<u32> = (0..12).collect();
    let mut cluster = Cluster::of(&nodes);
    for batch in 0..partitions / 10_000 {
        let topic = |i: u32| NewTopic {
            name: format!("topic-{batch}-{i}"),
            partition_count: 100,
            replication_factor: 3,
            ..NewTopic::default()
        };
        let request = CreateTopicsRequest {
            topics: (0..100).map(topic).collect(),
            validate_only: false,
            topic_ids: Vec::new(),
        };
        let decision = create_topics::decide(&cluster.view(), &request);
        cluster.commit(decision.unwrap());
    }
    assert_eq!(cluster.image.partition_count(), partitions as usize);
    cluster
}

#[test]
#[ignore = "a measurement; meaningful in release only"]
fn scale() {
    let mut cluster = timed("decide and apply 100,000 partitions, 10,000 at once", || cluster_of(100_000));
    let fenced = timed("decide to fence one broker of twelve", || {
        fence_broker::decide(&cluster.view(), NodeId::new(3))
    });
    println!("{} records, {} entries", fenced.records.len(), entries(fenced.records.clone()).len());
    timed("apply that", || cluster.commit(fenced));
    let unfenced = timed("decide to unfence it", || unfence_broker::decide(&cluster.view(), NodeId::new(3)));
    timed("apply that", || cluster.commit(unfenced));
    timed("look for leaders to move back", || rebalance_leaders::decide(&cluster.view()));
    let again = timed("decide a new process of it", || {
        register_broker::decide(&cluster.view(), &registration(3, 2)).unwrap()
    });
    println!("{} records", again.records.len());
}

#[test]
#[ignore = "a measurement; meaningful in release only"]
fn scale_of_a_dead_broker() {
    for led in [1_000, 10_000] {
        let mut cluster = Cluster::of(&[1, 2, 3]);
        let assignments: Vec<&[u32]> = vec![&[1, 2, 3]; led];
        cluster.topic("t", &assignments, &[]);
        let fenced = timed(&format!("decide who leads {led} partitions of a dead broker"), || {
            fence_broker::decide(&cluster.view(), NodeId::new(1))
        });
        println!("{} records, {} entries", fenced.records.len(), entries(fenced.records.clone()).len());
        timed("apply that", || cluster.commit(fenced));
        assert_eq!(
            (cluster.image.leader_count(NodeId::new(1)), cluster.image.leaderless_partitions().count()),
            (0, 0)
        );
    }
}

#[test]
#[ignore = "a measurement; meaningful in release only"]
fn scale_of_reassignments() {
    for partitions in [20_000, 200_000] {
        println!("-- {partitions} partitions");
        let mut cluster = cluster_of(partitions);
        for count in [100, 1_000, 10_000] {
            let request = moves(&cluster, count);
            let decision = timed(&format!("decide to move {count} partitions"), || {
                reassign_partitions::decide(&cluster.view(), &request).unwrap()
            });
            assert!(decision.response.results.iter().all(|result| result.error.is_none()));
            println!(
                "{} records, {} entries",
                decision.records.len(),
                entries(decision.records.clone()).len()
            );
            timed("apply that", || cluster.commit(decision));
            let list = |what: &str, partitions| {
                let request = ListReassignmentsRequest { partitions };
                let listed = timed(what, || list_reassignments::decide(&cluster.view(), &request).unwrap());
                assert_eq!(listed.response.reassignments.len(), count);
            };
            list("list all", Vec::new());
            list(
                "list those",
                request.partitions.iter().flat_map(|wanted| wanted.partition.clone()).collect(),
            );
            let mut back = request;
            back.partitions.iter_mut().for_each(|wanted| wanted.target = None);
            back.alone = true;
            let decision = timed("decide to cancel them", || {
                reassign_partitions::decide(&cluster.view(), &back).unwrap()
            });
            cluster.commit(decision);
            assert_eq!(cluster.image.reassigning_partitions().count(), 0);
        }
    }
}

/// Moves one replica of each of the first partitions.
fn moves(cluster: &Cluster, count: usize) -> ReassignPartitionsRequest {
    let wanted = |(of, image): (TopicPartition, &Arc<PartitionImage>)| {
        let mut brokers = raw(&image.replicas);
        brokers[2] = (0..12).find(|node| !brokers.contains(node)).unwrap();
        let topic = cluster.image.topic(of.topic).unwrap().name.to_string();
        PartitionReassignment {
            partition: Some(NamedPartition { topic, partition: of.partition.get() }),
            target: Some(ReplicaAssignment { brokers }),
        }
    };
    let partitions = cluster.image.partitions().take(count).map(wanted).collect();
    ReassignPartitionsRequest { partitions, ..ReassignPartitionsRequest::default() }
}
