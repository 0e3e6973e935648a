//! An idempotent producer's pipeline in which one batch gets a retriable error.

use bytes::Bytes;
use vltava_kafka::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp};
use vltava_model::{ErrorCode, ProducerEpoch, ProducerId, Sequence};
use vltava_proto::v1::{self, produce_request::Payload};
use vltava_tests::fixtures::api::{Api, append};
use vltava_tests::fixtures::support::create;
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
fn connect(cluster: &Cluster) -> impl FnMut(u32) -> [Option<ErrorCode>; 2] {
    let mut connection = Connection::open(cluster.node(1).kafka[0]).expect("it listens");
    let api = Api::new(cluster.node(1).grpc_listens);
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
    let cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    let mut abandoned = connect(&cluster);
    let mut produce = connect(&cluster);
    let unknown_topic = [Some(ErrorCode::UnknownTopicOrPartition); 2];
    assert_eq!([abandoned(0), produce(0)], [unknown_topic; 2]);
    create(&cluster, TOPIC, 1, 1, &[]);
    assert_eq!([1, 2].map(&mut produce), [unknown_topic; 2]);
    assert_eq!(abandoned(1)[0], unknown_topic[0], "each Kafka connection has its own pipeline");
    assert_eq!([0, 1, 2].map(&mut produce), [[None; 2]; 3]);
    assert_eq!(produce(9), [Some(ErrorCode::OutOfOrderSequenceNumber); 2]);
}
