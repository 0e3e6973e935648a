//! The main path of the `kafka` scenarios.

use std::collections::HashMap;

use vltava_kafka::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use vltava_proto::v1::ProduceRequest as AppendRequest;
use vltava_tests::fixtures::api::{Api, append};
use vltava_tests::fixtures::inputs::encoded;
use vltava_tests::fixtures::kafka::named;
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::support::{number, three};
use vltava_tests::kafka::Connection;

/// Each broker leads one partition, and may learn of the topic later than the client that created it.
#[test]
fn a_new_topic_takes_records_at_once() {
    let mut cluster = three("num.partitions = 3\nmin.insync.replicas = 1\n");
    let nodes = &cluster.nodes;
    let mut brokers: HashMap<i32, Connection> = nodes
        .iter()
        .map(|node| (node.id as i32, Connection::open(node.kafka[0]).expect("it listens")))
        .collect();
    let grpc: HashMap<i32, Api> = nodes.iter().map(|node| (node.id as i32, Api::new(node.grpc))).collect();
    for round in 0..number("VLTAVA_ROUNDS", 60) {
        let topic = format!("new-{round}");
        let asked = brokers.get_mut(&(round as i32 % 3 + 1)).expect("there are three");
        if round % 2 == 0 {
            let new = CreatableTopic {
                name: topic.clone(),
                num_partitions: -1,
                replication_factor: -1,
                ..Default::default()
            };
            let create = CreateTopicsRequest { topics: vec![new], ..CreateTopicsRequest::default() };
            let created = asked.call(5, &create).expect("it answers");
            assert_eq!(created.topics[0].error_code, 0, "{:?}", created.topics[0]);
        }
        let metadata = asked.call(12, &named(&topic)).expect("it answers");
        assert_eq!(metadata.topics[0].partitions.len(), 3, "{:?}", metadata.topics[0]);
        for partition in &metadata.topics[0].partitions {
            let (index, leader) = (partition.partition_index, partition.leader_id);
            if round % 4 < 2 {
                let request = requests::produce(&topic, [0; 16], index, encoded(b"first"));
                let leader = brokers.get_mut(&leader).expect("it is one of them");
                let appended = leader.call(9, &request).expect("it answers");
                let code = appended.responses[0].partition_responses[0].error_code;
                assert_eq!(code, 0, "round {round}, partition {index}\n{}", cluster.logs());
            } else {
                let request: AppendRequest = append(&topic, index as u32, b"first");
                let appended = grpc[&leader].append(request);
                appended.unwrap_or_else(|error| panic!("round {round}, partition {index}: {error}"));
            }
        }
    }
    cluster.assert_healthy();
}
