//! An idempotent producer's pipeline in which one batch gets a retriable error, or that its partition does not know.

use bytes::Bytes;
use vltava_kafka::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp};
use vltava_model::{ErrorCode, ProducerEpoch, ProducerId, Sequence};
use vltava_proto::v1::{self, produce_request::Payload};
use vltava_tests::fixtures::api::{Api, append};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role};

const TOPIC: &str = "orders";

fn batch(producer: u64, sequence: u32) -> Bytes {
    let stamp = ProducerStamp {
        id: ProducerId::new(producer),
        epoch: ProducerEpoch::ZERO,
        base_sequence: Sequence::new(sequence),
    };
    let mut builder = BatchBuilder::new(Compression::None).producer(stamp);
    builder.append(1_000, None, Some(b"v"), &[]).expect("it is small");
    builder.build()
}

/// Returns a function that sends one batch by each protocol, and returns both errors.
fn connect(cluster: &Cluster, node: u32) -> impl FnMut(u32) -> [Option<ErrorCode>; 2] + use<> {
    let mut connection = Connection::open(cluster.node(node).kafka[0]).expect("it listens");
    let api = Api::new(cluster.node(node).grpc_listens);
    move |sequence| {
        let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch(1, sequence)) }];
        let topic_data =
            vec![TopicProduceData { name: TOPIC.to_owned(), partition_data, ..Default::default() }];
        let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
        let kafka =
            connection.call(9, &request).expect("it answers").responses[0].partition_responses[0].error_code;
        let request =
            v1::ProduceRequest { payload: Some(Payload::Batch(batch(2, sequence))), ..append(TOPIC, 0, b"") };
        [ErrorCode::from_number(kafka), api.append(request).err().map(|error| error.code())]
    }
}

#[test]
fn a_retriable_refusal_is_not_followed_by_a_sequence_error() {
    let mut cluster =
        Cluster::with(ClusterOptions { nodes: vec![Role::Both, Role::Broker], ..ClusterOptions::default() });
    let mut abandoned = connect(&cluster, 2);
    let mut produce = connect(&cluster, 2);
    let unknown_topic = [Some(ErrorCode::UnknownTopicOrPartition); 2];
    assert_eq!([abandoned(0), produce(0)], [unknown_topic; 2]);
    cluster
        .cli(&["topics", "create", TOPIC, "--replica-assignment", "2:1", "--config", "min.insync.replicas=1"])
        .ok();
    cluster.wait_for_propagation();
    let retry = [Some(ErrorCode::NotEnoughReplicas), Some(ErrorCode::ThrottlingQuotaExceeded)];
    assert_eq!([1, 2].map(&mut produce), [retry; 2]);
    assert_eq!([0, 1, 2].map(&mut produce), [[None; 2]; 3]);
    assert_eq!(produce(9), [Some(ErrorCode::OutOfOrderSequenceNumber); 2]);
    assert_eq!(abandoned(1), [None; 2], "it is a duplicate by now");

    // The next leader cannot know what this one has refused.
    drop((abandoned, produce));
    assert_eq!(cluster.terminate(2), Some(0));
    cluster.wait_isr(TOPIC, 0, 1);
    let gap = [Some(ErrorCode::OutOfOrderSequenceNumber); 2];
    assert_eq!([9, 9].map(connect(&cluster, 1)), [retry, gap]);
}

#[test]
fn a_producer_continues_in_order_in_a_recreated_topic() {
    let cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    let mut produce = connect(&cluster, 1);
    cluster.cli(&["topics", "create", TOPIC]).ok();
    assert_eq!([0, 1].map(&mut produce), [[None; 2]; 2]);
    cluster.cli(&["topics", "delete", TOPIC, "--yes"]).ok();
    cluster.cli(&["topics", "create", TOPIC]).ok();
    // Batch 2 has gone to the deleted topic's leader.
    let retry = [Some(ErrorCode::NotEnoughReplicas), Some(ErrorCode::ThrottlingQuotaExceeded)];
    assert_eq!([3, 2].map(&mut produce), [retry; 2]);
    assert_eq!([2, 3].map(&mut produce), [[None; 2]; 2]);
}
