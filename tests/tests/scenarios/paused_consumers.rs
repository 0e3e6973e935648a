//! Kafka consumers that stop reading in the middle of a response.

use std::io::{Read, Write};
use std::net::TcpStream;

use vltava_kafka::client::frame_request;
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_tests::fixtures::support::{RECOVERY, create};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

const TOPIC: &str = "paused";

#[test]
fn a_paused_consumer_does_not_keep_a_deleted_topic_on_disk() {
    let cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 1, &[]);
    let lines = format!("{}\n", "p".repeat(1000)).repeat(12_000);
    cluster.cli_with(&["produce", TOPIC, "--batch-size", "100000"], lines.as_bytes()).ok();
    let topic_id = cluster.describe(TOPIC).unwrap()["topic_id"].as_str().unwrap().to_owned();
    // Repeating the partition makes the response much larger than the socket's buffers.
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }; 40];
    let topics = vec![FetchTopic { topic: TOPIC.to_owned(), partitions, ..Default::default() }];
    let request = FetchRequest { topics, ..Default::default() };
    let port = cluster.node(1).kafka[0];
    // Only cached segments are streamed.
    Connection::open(port).unwrap().call(11, &request).unwrap();
    let mut paused = TcpStream::connect(("127.0.0.1", port)).unwrap();
    paused.write_all(&frame_request(11, 1, None, &request).into_vec().concat()).unwrap();
    paused.read_exact(&mut [0; 4]).unwrap();

    let open_file =
        || cluster.open_files(1).into_iter().find(|path| path.to_string_lossy().contains(&topic_id));
    assert!(open_file().is_some());
    cluster.cli(&["topics", "delete", TOPIC, "--now", "--yes"]).ok();
    let closed = wait::until("the topic's files to be closed", RECOVERY, || {
        open_file().map_or(Ok(()), |path| Err(format!("{} is open", path.display())))
    });
    closed.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}
