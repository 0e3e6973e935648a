//! A large `message.max.bytes`, which the limits of both protocols and of replication have to follow.

use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_proto::v1::{ProduceRequest, produce_request};
use vltava_tests::fixtures::api::{Api, append};
use vltava_tests::fixtures::inputs::encoded;
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::support::{PATIENT, create, three, wait_in_sync};
use vltava_tests::kafka::Connection;

const TOPIC: &str = "limits";

/// The value that Sentry's instructions for Kafka set.
const LARGEST: usize = 50_000_000;

#[test]
fn a_batch_of_message_max_bytes_is_accepted_by_both_protocols_replicated_and_read() {
    let mut cluster = three(&format!("message.max.bytes = {LARGEST}\n{PATIENT}"));
    create(&cluster, TOPIC, 1, 3, &[]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    let leader = cluster.node(cluster.leader(TOPIC, 0));
    let around = encoded(&vec![b'x'; LARGEST - 100]).len() - (LARGEST - 100);
    let batch = encoded(&vec![b'x'; LARGEST - around]);
    assert_eq!(batch.len(), LARGEST);

    // Both are acknowledged by all replicas.
    let mut connection = Connection::open(leader.kafka[0]).expect("it listens");
    let produce = requests::produce(TOPIC, [0; 16], 0, batch.clone());
    let appended = connection.call(9, &produce).expect("it answers");
    let answer = &appended.responses[0].partition_responses[0];
    assert_eq!((answer.error_code, answer.base_offset), (0, 0), "{answer:?}\n{}", cluster.logs());
    let payload = Some(produce_request::Payload::Batch(batch));
    let request = ProduceRequest { payload, timeout_ms: 120_000, ..append(TOPIC, 0, b"") };
    let appended = Api::new(leader.grpc).append(request).expect("it is taken");
    assert_eq!(appended.base_offset, Some(1));

    for offset in 0..2 {
        // A batch is returned whole, even if it exceeds the fetch size.
        let partition = FetchPartition {
            fetch_offset: offset,
            partition_max_bytes: 1 << 20,
            ..FetchPartition::default()
        };
        let topic =
            FetchTopic { topic: TOPIC.to_owned(), partitions: vec![partition], ..FetchTopic::default() };
        let fetch = FetchRequest { topics: vec![topic], max_bytes: 1 << 20, ..FetchRequest::default() };
        let read = connection.call(12, &fetch).expect("it answers");
        let records = read.responses[0].partitions[0].records.as_ref().map(|records| records.len());
        assert!(records >= Some(LARGEST), "{records:?} bytes from offset {offset}");
    }
    let read = cluster.cli(&["consume", TOPIC, "--from-beginning", "--max-messages", "2"]).ok();
    assert_eq!(read.len(), 2 * (LARGEST - around + 1));
    cluster.assert_healthy();
}
