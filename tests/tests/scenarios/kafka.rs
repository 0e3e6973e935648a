//! The listeners for clients of Apache Kafka: advertised addresses, limits, and bad input.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::rngs::StdRng;
use vltava_kafka::ApiKey;
use vltava_kafka::client::frame_request;
use vltava_kafka::messages::api_versions_request::ApiVersionsRequest;
use vltava_kafka::messages::describe_cluster_request::DescribeClusterRequest;
use vltava_kafka::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use vltava_proto::v1::DescribeClusterRequest as DescribeByGrpc;
use vltava_proto::v1::admin_client::AdminClient;
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::inputs::encoded;
use vltava_tests::fixtures::kafka::named;
use vltava_tests::fixtures::requests::{self, Frame};
use vltava_tests::fixtures::support::{RECOVERY, conclude, number, progress, rng, wait_in_sync};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, messages, wait};

use crate::malformed_messages::{self, BESIDE, TOPIC};

#[test]
fn each_listener_advertises_its_own_addresses() {
    let mut cluster =
        Cluster::with(ClusterOptions { kafka: &["INTERNAL", "EXTERNAL"], ..Default::default() });
    for (at, listener) in ["INTERNAL", "EXTERNAL"].into_iter().enumerate() {
        let expected: Vec<_> =
            cluster.nodes.iter().map(|node| (node.id as i32, i32::from(node.kafka[at]))).collect();
        for node in &cluster.nodes {
            let mut connection = Connection::open(node.kafka[at]).expect("it listens");
            let metadata = connection.call(12, &MetadataRequest::default()).expect("it answers");
            let mut told: Vec<_> = metadata.brokers.iter().map(|of| (of.node_id, of.port)).collect();
            told.sort_unstable();
            assert_eq!(told, expected, "{listener} of node {}", node.id);
            let brokers = DescribeClusterRequest { endpoint_type: 1, ..Default::default() };
            let described = connection.call(1, &brokers).expect("it answers");
            let mut told: Vec<_> = described.brokers.iter().map(|of| (of.broker_id, of.port)).collect();
            told.sort_unstable();
            assert_eq!(told, expected, "{listener} of node {}", node.id);
        }
    }
    cluster.assert_healthy();
}

#[test]
fn kafka_connections_leave_room_for_grpc() {
    let options = ClusterOptions { nodes: vec![Role::Both], open_files: Some(240), ..Default::default() };
    let mut cluster = Cluster::with(options);
    let (kafka, grpc) = (cluster.node(1).kafka[0], cluster.node(1).grpc);
    let crowd: Vec<_> =
        (0..60).map(|_| TcpStream::connect(("127.0.0.1", kafka)).expect("the system takes it")).collect();
    let told = || match cluster.log(1).contains("the connection limit is reached") {
        true => Ok(()),
        false => Err("it took all".to_owned()),
    };
    wait::until("the node to take no more connections", RECOVERY, told).unwrap();
    let api = Api::new(grpc);
    api.call(AdminClient::new(api.channel()).describe_cluster(DescribeByGrpc {})).expect("there is a place");
    drop(crowd);
    let answered = || {
        let mut next = Connection::open(kafka).map_err(|error| format!("{error:?}"))?;
        next.call(12, &MetadataRequest::default()).map(drop).map_err(|error| format!("{error:?}"))
    };
    wait::until("a place for another client", RECOVERY, answered).unwrap();
    cluster.assert_healthy();
}

/// Incomplete requests claim all the request memory of the Kafka listeners.
#[test]
fn incomplete_requests_do_not_block_others() {
    let bounds = "socket.request.max.bytes = \"16MiB\"\nqueued.max.request.bytes = \"32MiB\"\n";
    let mut cluster = Cluster::with(ClusterOptions {
        nodes: vec![Role::Both],
        extra: format!("{bounds}min.insync.replicas = 1\n"),
        ..ClusterOptions::default()
    });
    let port = cluster.node(1).kafka[0];
    let mut begun: Vec<_> = (0..8).map(|_| Connection::open(port).expect("it listens")).collect();
    for connection in &mut begun {
        // Only the header of a Produce request of 15 MiB.
        connection.send(&(15u32 << 20).to_be_bytes()).expect("it reads");
        connection.send(&[0, 0, 0, 9, 0, 0, 0, 1]).expect("it reads");
    }
    let began = Instant::now();
    for round in 0..5 {
        let mut other = Connection::open(port).expect("it listens");
        let metadata = other.call(12, &named("beside")).expect("it answers");
        assert_eq!(metadata.topics[0].error_code, 0);
        let request = requests::produce("beside", [0; 16], 0, encoded(b"in time"));
        let appended = other.call(9, &request).expect("it answers");
        assert_eq!(appended.responses[0].partition_responses[0].base_offset, round);
    }
    assert!(began.elapsed() < Duration::from_secs(20), "it took {:?}", began.elapsed());
    cluster.assert_healthy();
}

/// A frame with a possibly mutated body and a possibly wrong length prefix.
fn mutated_frame(frame: &[u8], rng: &mut StdRng) -> Vec<u8> {
    let mut body = frame[4..].to_vec();
    if rng.random_bool(0.8) {
        messages::mutate(&mut body, rng);
    }
    let length = match rng.random_range(0..8) {
        0 => rng.random(),
        1 => body.len() as u32 + rng.random_range(1..100),
        2 => rng.random_range(0..16),
        _ => body.len() as u32,
    };
    [&length.to_be_bytes()[..], &body].concat()
}

/// Sends bytes on a new connection, which must get a response or be closed; a fetch may wait instead.
fn send_raw(port: u16, bytes: &[u8]) {
    let mut connection = Connection::open(port).expect("it listens");
    // It may have been closed at the first byte.
    if connection.send(bytes).is_ok() {
        let may_wait = bytes.get(4..6) == Some(&ApiKey::Fetch.number().to_be_bytes());
        let ended = connection.end(if may_wait { Duration::from_millis(50) } else { RECOVERY });
        assert!(ended || may_wait, "neither answered nor closed: {bytes:02x?}");
    }
}

/// A Metadata request with very many topics of two bytes each.
fn huge_request() -> Vec<u8> {
    let topic = MetadataRequestTopic { name: Some(String::new()), ..MetadataRequestTopic::default() };
    let topics = Some(vec![topic; 250_000]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..MetadataRequest::default() };
    frame_request(4, 1, None, &request).into_vec().concat()
}

#[test]
fn malformed_requests_harm_nobody() {
    let mut rng = rng("bent requests");
    let bounds = "socket.request.max.bytes = \"16MiB\"\nqueued.max.request.bytes = \"128MiB\"\n";
    let (mut cluster, load) = malformed_messages::under_load(Cluster::with(ClusterOptions {
        extra: bounds.to_owned(),
        address_space: Some(6 << 20),
        ..ClusterOptions::default()
    }));
    let rounds = number("VLTAVA_ROUNDS", 6);
    let huge_request = huge_request();
    for id in cluster.ids() {
        let port = cluster.node(id).kafka[0];
        // These come first, because the log limits its lines about bad requests.
        send_raw(port, b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03");
        send_raw(port, b"GET /topics HTTP/1.1\r\nHost: x\r\n\r\n");
        for protocol in ["speaks TLS", "speaks HTTP"] {
            assert!(cluster.log(id).contains(protocol), "{}", cluster.logs());
        }
        let mut beside = Connection::open(port).expect("it listens");
        let topic = beside.call(12, &named(TOPIC)).expect("it answers").topics.remove(0);
        let frames = requests::all(TOPIC, topic.topic_id, &encoded(b"noise"));
        let advertised = beside.call(0, &ApiVersionsRequest::default()).expect("it answers").api_keys;
        let asked: BTreeSet<_> = frames.iter().map(|frame| frame.key.number()).collect();
        for api in &advertised {
            assert!(asked.contains(&api.api_key), "add a request of API {} to requests.rs", api.api_key);
        }
        for Frame { key, version, bytes, is_response } in &frames {
            let mut connection = Connection::open(port).expect("it listens");
            connection.send(bytes).expect("it reads");
            let answer =
                connection.receive().unwrap_or_else(|error| panic!("{} {version}: {error}", key.name()));
            assert!(is_response(*version, answer), "{} {version} is answered otherwise", key.name());
            send_raw(port, &bytes[..rng.random_range(1..bytes.len())]);
            for _ in 0..rounds {
                send_raw(port, &mutated_frame(bytes, &mut rng));
            }
        }
        let crowd: Vec<_> = (0..6)
            .map(|_| {
                let mut connection = Connection::open(port).expect("it listens");
                connection.send(&huge_request).expect("it reads");
                connection
            })
            .collect();
        beside.call(12, &named(TOPIC)).expect("others are served meanwhile");
        for mut connection in crowd {
            connection.receive().expect("a request that is right is answered");
        }
        beside.call(12, &named(TOPIC)).expect("the connection beside is undisturbed");
        cluster.assert_healthy();
        let peak = cluster.peak_memory(id) >> 10;
        eprintln!("node {id} had up to {peak} MiB");
        assert!(peak < 1024, "node {id} had {peak} MiB");
        progress(&cluster, &load, 100);
    }
    cluster.wait_ready();
    wait_in_sync(&cluster, BESIDE, 1, 3);
    conclude(&mut cluster, load, "bent requests", BESIDE, 1);
}
