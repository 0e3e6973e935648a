//! A node's memory stays near its budget, however many gRPC streams or pipelined requests its clients have.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;
use vltava_client::{Client, Consumer, ConsumerOptions, StartAt};
use vltava_kafka::client::{decode_response, frame_request};
use vltava_kafka::messages::produce_request;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{MetadataRequest, ProduceRequest};
use vltava_tests::Cluster;
use vltava_tests::fixtures::api::{Api, append};
use vltava_tests::fixtures::scheduled_delivery::single;
use vltava_tests::fixtures::support::{RECOVERY, create, wait_in_sync};
use vltava_tests::fixtures::{inputs, requests};
use vltava_tests::kafka::Connection;

const TOPIC: &str = "backlog";
const BUDGET_KIB: u64 = 32 << 10;

fn node_with_budget() -> Cluster {
    single(&format!("queued.max.request.bytes = {}", BUDGET_KIB << 10))
}

fn assert_growth_within(cluster: &Cluster, idle_kib: u64, budgets: u64) {
    let growth = cluster.peak_memory(1) - idle_kib;
    eprintln!("the node grew by {growth} KiB from {idle_kib} KiB, with a budget of {BUDGET_KIB} KiB");
    assert!(growth <= budgets * BUDGET_KIB, "{growth} KiB are more than {budgets} budgets");
}

#[test]
fn one_consumer_of_200_partitions_stays_within_two_budgets() {
    const PARTITIONS: u32 = 200;
    const BATCHES: usize = 2 * PARTITIONS as usize;
    let mut cluster = node_with_budget();
    create(&cluster, TOPIC, PARTITIONS, 1, &[]);
    wait_in_sync(&cluster, TOPIC, PARTITIONS, 1);
    let api = Api::new(cluster.node(1).grpc);
    let value = vec![b'x'; 950_000];
    for partition in (0..PARTITIONS).cycle().take(BATCHES) {
        api.append(append(TOPIC, partition, &value)).expect("it is written");
    }
    // The new process has a new peak, and no batches in memory.
    cluster.terminate(1);
    cluster.restart(1);
    cluster.wait_ready();
    let idle_kib = cluster.peak_memory(1);
    let servers = cluster.servers();
    api.run(async {
        let client = Client::connect(&servers).expect("the server is there");
        let mut consumer = Consumer::new(client, ConsumerOptions::default());
        consumer.assign_topic(TOPIC, StartAt::Earliest).await.expect("the topic is there");
        let mut read = 0;
        while read < BATCHES {
            let records = consumer.poll(RECOVERY).await.expect("it can be read");
            assert!(!records.is_empty(), "{read} were read");
            read += records.len();
        }
    });
    assert_growth_within(&cluster, idle_kib, 2);
    cluster.assert_healthy();
}

#[test]
fn large_pipelined_kafka_requests_stay_within_four_budgets() {
    const CLIENTS: u32 = 12;
    const IN_FLIGHT: usize = 40;
    const VERSION: i16 = 9;
    let mut cluster = node_with_budget();
    create(&cluster, TOPIC, CLIENTS, 1, &[]);
    wait_in_sync(&cluster, TOPIC, CLIENTS, 1);
    let idle_kib = cluster.peak_memory(1);
    let port = cluster.node(1).kafka[0];
    let produce = |partition| {
        let request = requests::produce(TOPIC, [0; 16], partition, inputs::encoded(&vec![b'x'; 900_000]));
        let frame = frame_request(VERSION, 1, None, &request).into_vec().concat();
        let mut connection = Connection::open(port).expect("the node listens");
        for _ in 0..IN_FLIGHT {
            connection.send(&frame).expect("the node keeps reading");
        }
        for _ in 0..IN_FLIGHT {
            let frame = connection.receive().expect("the node responds");
            let (_, response) =
                decode_response::<produce_request::ProduceRequest>(VERSION, frame).expect("it decodes");
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    };
    std::thread::scope(|scope| {
        for partition in 0..CLIENTS.cast_signed() {
            scope.spawn(move || produce(partition));
        }
    });
    assert_growth_within(&cluster, idle_kib, 4);
    cluster.assert_healthy();
}

/// Endless requests of one byte each. Each is sent in its own frame.
fn tiny_requests(sent: Arc<AtomicU64>) -> impl Stream<Item = ProduceRequest> {
    let (sender, requests) = tokio::sync::mpsc::channel(1);
    tokio::spawn(async move {
        while sender.send(append(TOPIC, 0, b"x")).await.is_ok() {
            sent.fetch_add(1, Ordering::Relaxed);
        }
    });
    ReceiverStream::new(requests)
}

#[test]
fn three_hundred_held_back_streams_of_tiny_requests_stay_within_three_budgets() {
    const STREAMS: u64 = 300;
    let mut cluster = node_with_budget();
    create(&cluster, TOPIC, 1, 1, &[]);
    let port = cluster.node(1).grpc;
    let api = Api::new(port);
    api.append(append(TOPIC, 0, b"x")).expect("it is written");
    let idle_kib = cluster.peak_memory(1);
    api.run(async {
        // Unread responses hold the streams back.
        let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{port}")).expect("it is an address");
        let endpoint = endpoint.initial_stream_window_size(1 << 10).initial_connection_window_size(512 << 20);
        let mut log = LogClient::new(endpoint.connect_lazy());
        let sent = Arc::new(AtomicU64::new(0));
        let mut streams = Vec::new();
        for _ in 0..STREAMS {
            streams.push(log.produce(tiny_requests(sent.clone())).await.expect("it opens").into_inner());
        }
        let mut before = 0;
        while before == 0 || before != sent.load(Ordering::Relaxed) {
            before = sent.load(Ordering::Relaxed);
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        assert!(before > STREAMS * 1000, "only {before} requests were sent, which fill no window");
        log.metadata(MetadataRequest::default()).await.expect("other calls are served");
    });
    assert_growth_within(&cluster, idle_kib, 3);
    cluster.assert_healthy();
}
