//! Producers that a partition does not know, at a leader that has just taken over.

use vltava_kafka::messages::api_versions_request::ApiVersionsRequest;
use vltava_kafka::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp};
use vltava_model::{ErrorCode, ProducerEpoch, ProducerId, Sequence};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role};

const TOPIC: &str = "orders";
/// The latest version of Produce that KafkaJS and librdkafka 1.5 have.
const OLD_PRODUCE: i16 = 7;

fn produce(connection: &mut Connection, version: i16, producer: u64, sequence: u32) -> Option<ErrorCode> {
    let stamp = ProducerStamp {
        id: ProducerId::new(producer),
        epoch: ProducerEpoch::ZERO,
        base_sequence: Sequence::new(sequence),
    };
    let mut batch = BatchBuilder::new(Compression::None).producer(stamp);
    batch.append(1_000, None, Some(b"v"), &[]).expect("it is small");
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch.build()) }];
    let topic_data = vec![TopicProduceData { name: TOPIC.to_owned(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    let response = connection.call(version, &request).expect("it answers");
    ErrorCode::from_number(response.responses[0].partition_responses[0].error_code)
}

#[test]
fn a_new_leader_asks_for_a_retry_except_from_clients_like_kafkajs() {
    let mut cluster =
        Cluster::with(ClusterOptions { nodes: vec![Role::Both, Role::Broker], ..ClusterOptions::default() });
    cluster
        .cli(&["topics", "create", TOPIC, "--replica-assignment", "2:1", "--config", "min.insync.replicas=1"])
        .ok();
    cluster.wait_for_propagation();
    assert_eq!(cluster.terminate(2), Some(0));
    cluster.wait_isr(TOPIC, 0, 1);

    let mut connection = Connection::open(cluster.node(1).kafka[0]).expect("it listens");
    assert_eq!(produce(&mut connection, OLD_PRODUCE, 1, 8), None);
    let after_retry = [Some(ErrorCode::NotEnoughReplicas), None];
    assert_eq!([8, 8].map(|sequence| produce(&mut connection, OLD_PRODUCE + 1, 2, sequence)), after_retry);
    let software = ApiVersionsRequest {
        client_software_name: "librdkafka".to_owned(),
        client_software_version: "1.5.0".to_owned(),
        ..Default::default()
    };
    assert_eq!(connection.call(3, &software).expect("it answers").error_code, 0);
    assert_eq!([8, 8].map(|sequence| produce(&mut connection, OLD_PRODUCE, 3, sequence)), after_retry);
}
