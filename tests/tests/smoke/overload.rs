//! Clients that hold memory without doing any work do not delay a producer.

use vltava_kafka::ApiKey;
use vltava_kafka::client::{decode_response, frame_request};
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use vltava_model::batch::{BatchBuilder, Compression};
use vltava_tests::fixtures::kafka_clients::{Node, TOPIC};
use vltava_tests::fixtures::registry_cluster::metric;
use vltava_tests::fixtures::support::{RECOVERY, create};
use vltava_tests::kafka::Connection;
use vltava_tests::wait;

const BUDGET_BYTES: u32 = 16 << 20;

/// Opens `count` connections, and sends the request on each.
fn send(node: &Node, count: usize, request: &[u8]) -> Vec<Connection> {
    let open = |_| {
        let mut connection = Connection::open(node.cluster.node(1).kafka[0]).expect("it listens");
        connection.send(request).expect("it reads");
        connection
    };
    (0..count).map(open).collect()
}

fn gauge(node: &Node, name: &str, pool: &str) -> f64 {
    metric(&node.cluster, 1, &format!("vltava_memory_pool_{name}{{pool=\"kafka-{pool}\"}}"))
}

#[test]
fn truncated_requests_and_waiting_fetches_leave_the_memory_to_producers() {
    let mut node = Node::with(&format!("queued.max.request.bytes = {BUDGET_BYTES}"));
    create(&node.cluster, TOPIC, 1, 1, &[]);
    create(&node.cluster, "idle", 1, 1, &[]);
    let truncated =
        [&BUDGET_BYTES.to_be_bytes()[..], &ApiKey::Produce.number().to_be_bytes(), &[0; 1000]].concat();
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "idle".to_owned(), partitions, ..Default::default() }];
    // With it, a fetch takes as much memory as one of a thousand partitions.
    let rack_id = "r".repeat(30_000);
    let fetch = FetchRequest { max_wait_ms: 600_000, min_bytes: 1, topics, rack_id, ..Default::default() };
    let fetch = frame_request(11, 1, None, &fetch).into_vec().concat();
    let _open = [send(&node, 12, &truncated), send(&node, 100, &fetch)];
    let charged =
        wait::until("truncated requests to be charged, and fetches to fill their pool", RECOVERY, || {
            let gauges = [gauge(&node, "bytes", "records"), gauge(&node, "wait_seconds", "fetches")];
            if gauges.iter().all(|value| *value > 0.0) { Ok(()) } else { Err(format!("{gauges:?}")) }
        });
    charged.expect("the requests are read");

    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(0, None, Some(&vec![b'v'; 500_000]), &[]).expect("it fits");
    assert_eq!(node.produce(TOPIC, &batch.build()).error_code, 0);
    let held = gauge(&node, "bytes", "records");
    assert!(held > 0.0 && held < (BUDGET_BYTES / 4).into(), "the truncated requests hold {held} bytes");
    assert_eq!(gauge(&node, "wait_seconds", "records"), 0.0);
    assert_wide_requests_finish(&node);
}

/// Together their results need far more memory than either the pool for results or that for requests has.
fn assert_wide_requests_finish(node: &Node) {
    const PARTITIONS: i32 = 2_000;
    let partition = |index| PartitionProduceData { index, records: Some(vec![0; 100].into()) };
    let partition_data = (0..PARTITIONS).map(partition).collect();
    let topic_data = vec![TopicProduceData { name: TOPIC.to_owned(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data, ..Default::default() };
    for mut connection in send(node, 20, &frame_request(9, 1, None, &request).into_vec().concat()) {
        let response = connection.receive().expect("it is answered");
        let (_, response) = decode_response::<ProduceRequest>(9, response).expect("it decodes");
        assert_eq!(response.responses[0].partition_responses.len(), PARTITIONS as usize);
    }
}
