//! Clients that hold memory without doing any work do not delay a producer.

use vltava_kafka::ApiKey;
use vltava_kafka::client::frame_request;
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_model::batch::{BatchBuilder, Compression};
use vltava_tests::fixtures::kafka_clients::{Node, TOPIC};
use vltava_tests::fixtures::registry_cluster::metric;
use vltava_tests::fixtures::support::{RECOVERY, create};
use vltava_tests::kafka::Connection;
use vltava_tests::wait;

#[test]
fn truncated_requests_and_waiting_fetches_leave_the_memory_to_producers() {
    const CLIENTS: usize = 12;
    const ANNOUNCED_BYTES: u32 = 90 << 20;
    let mut node = Node::start();
    create(&node.cluster, TOPIC, 1, 1, &[]);
    create(&node.cluster, "idle", 1, 1, &[]);
    let truncated =
        [&ANNOUNCED_BYTES.to_be_bytes()[..], &ApiKey::Produce.number().to_be_bytes(), &[0; 1000]].concat();
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "idle".to_owned(), partitions, ..Default::default() }];
    // A small request is not charged.
    let rack_id = "r".repeat(10_000);
    let fetch = FetchRequest { max_wait_ms: 600_000, min_bytes: 1, topics, rack_id, ..Default::default() };
    let fetch = frame_request(11, 1, None, &fetch).into_vec().concat();
    let send = |request: &Vec<u8>| {
        let mut connection = Connection::open(node.cluster.node(1).kafka[0]).expect("it listens");
        connection.send(request).expect("it reads");
        connection
    };
    let _open: Vec<_> = [&truncated, &fetch].into_iter().cycle().take(2 * CLIENTS).map(send).collect();
    let gauge = |node: &Node, name: &str, pool: &str| {
        metric(&node.cluster, 1, &format!("vltava_memory_pool_{name}{{pool=\"kafka-{pool}\"}}"))
    };
    let charged = wait::until("both kinds of requests to be charged", RECOVERY, || {
        let bytes = ["records", "fetches"].map(|pool| gauge(&node, "bytes", pool));
        if bytes.iter().all(|bytes| *bytes > 0.0) { Ok(()) } else { Err(format!("{bytes:?}")) }
    });
    charged.expect("the requests are read");

    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(0, None, Some(&vec![b'v'; 500_000]), &[]).expect("it fits");
    assert_eq!(node.produce(TOPIC, &batch.build()).error_code, 0);
    let held = gauge(&node, "bytes", "records");
    assert!(held > 0.0 && held < ANNOUNCED_BYTES.into(), "the truncated requests hold {held} bytes");
    assert_eq!(gauge(&node, "wait_seconds", "records"), 0.0);
}
