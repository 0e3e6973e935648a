//! Requests as different Kafka clients and their older versions send them.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use vltava_kafka::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use vltava_kafka::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::metadata_request::MetadataRequest;
use vltava_model::ErrorCode;
use vltava_model::batch::{BatchBuilder, Compression};
use vltava_tests::fixtures::inputs::encoded;
use vltava_tests::fixtures::kafka_clients::{Node, TOPIC};
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::support::{RECOVERY, create, three, wait_in_sync};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

/// One record in the format from before Kafka 0.11.
const OLD_FORMAT: &[u8] = b"\0\0\0\0\0\0\0\0\0\0\0\x16\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\xff\xff\xff\xff\0\0\0\0";

fn record(key: Option<&[u8]>) -> Vec<u8> {
    records(&[key])
}

fn records(keys: &[Option<&[u8]>]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    for key in keys {
        builder.append(1, *key, Some(b"value"), &[]).expect("it fits");
    }
    builder.build().to_vec()
}

#[test]
fn invalid_batches_get_errors_that_are_not_retried() {
    let mut node = Node::start();
    create(&node.cluster, TOPIC, 1, 1, &[]);
    for (what, sent) in [
        ("two batches", [record(None), record(None)].concat()),
        ("an old format", OLD_FORMAT.to_vec()),
        ("half a batch", record(None)[..65].to_vec()),
    ] {
        let answer = node.produce(TOPIC, &sent);
        assert_eq!(answer.error_code, ErrorCode::InvalidRecord.number(), "{what}: {answer:?}");
        assert!(answer.record_errors.is_empty() && answer.error_message.is_some(), "{what}: {answer:?}");
    }
    let mut damaged = record(None);
    *damaged.last_mut().expect("it has bytes") ^= 1;
    assert_eq!(node.produce(TOPIC, &damaged).error_code, ErrorCode::CorruptMessage.number());
}

#[test]
fn a_refused_batch_names_its_invalid_records() {
    let mut node = Node::start();
    create(&node.cluster, TOPIC, 1, 1, &["cleanup.policy=compact"]);
    let answer = node.produce(TOPIC, &records(&[Some(&b"a"[..]), None, Some(b"b"), None]));
    assert_eq!(answer.error_code, ErrorCode::InvalidRecord.number());
    let named: Vec<_> = answer.record_errors.iter().map(|error| error.batch_index).collect();
    assert_eq!(named, [1, 3]);
    let reason = answer.record_errors[0].batch_index_error_message.as_deref();
    assert!(reason.is_some_and(|reason| reason.contains("has no key")), "{answer:?}");
}

#[test]
fn consumers_without_membership_commit_as_in_kafka() {
    let mut node = Node::start();
    create(&node.cluster, TOPIC, 1, 1, &[]);
    // Version 1 is what Shopify's sarama sends, 9 the first one of librdkafka with group.protocol=consumer.
    for (version, offset) in [(1, 5), (2, 6), (9, 7)] {
        assert_eq!((node.commit(version, "g", offset, ""), node.committed("g")), (0, offset), "{version}");
    }
    assert_eq!((node.commit(1, "g", -1, ""), node.committed("g")), (0, -1), "back to where it would begin");
    assert_eq!((node.commit(2, "", 3, ""), node.committed("")), (0, 3), "a group without a name");
    // 4,096 characters are 12,288 bytes here.
    assert_eq!(node.commit(2, "g", 1, &"語".repeat(4_096)), 0);
    let too_long = ErrorCode::OffsetMetadataTooLarge.number();
    assert_eq!(node.commit(2, "g", 1, &"語".repeat(4_097)), too_long);
}

#[test]
fn administrators_with_old_clients_are_served() {
    let mut node = Node::start();
    for version in 0..=1 {
        let name = format!("{TOPIC}-{version}");
        let topic = CreatableTopic {
            name: name.clone(),
            num_partitions: 2,
            replication_factor: 1,
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
        assert_eq!(node.call(version, &request).topics[0].error_code, 0);
        assert_eq!(node.produce(&name, &record(None)).error_code, 0);
    }
    let resource = DescribeConfigsResource {
        resource_type: 2,
        resource_name: format!("{TOPIC}-0"),
        configuration_keys: Some(vec!["retention.ms".to_owned()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
    let configs = node.call(0, &request).results.remove(0).configs;
    assert!(configs[0].is_default, "{configs:?}");
}

#[test]
fn a_client_that_is_too_old_is_logged_once_with_advice() {
    let node = Node::start();
    let connect = || Connection::open(node.cluster.nodes[0].kafka[0]).expect("it listens");
    for _ in 0..3 {
        let mut connection = connect();
        // Produce in version 2, by a client that calls itself "billing".
        connection.send(b"\0\0\0\x11\0\0\0\x02\0\0\0\x01\0\x07billing").expect("it is sent");
        assert!(connection.end(Duration::from_secs(30)), "the connection is closed");
    }
    let log = node.cluster.log(1);
    let lines: Vec<_> = log.lines().filter(|line| line.contains("Produce version 2")).collect();
    assert_eq!(lines.len(), 1, "{log}");
    assert!(lines[0].contains("billing") && lines[0].contains("Config.Version"), "{}", lines[0]);
}

#[test]
fn a_follower_names_the_leader_with_its_epoch_and_address() {
    let cluster = three("");
    create(&cluster, TOPIC, 1, 3, &[]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    let leader = cluster.node(cluster.leader(TOPIC, 0));
    let follower = cluster.nodes.iter().find(|node| node.id != leader.id).expect("there are others");
    let mut connection = Connection::open(follower.kafka[0]).unwrap();
    let response = connection.call(10, &requests::produce(TOPIC, [0; 16], 0, encoded(b"lost"))).unwrap();
    let partition = &response.responses[0].partition_responses[0];
    let hint = &partition.current_leader;
    assert_eq!((hint.leader_id, hint.leader_epoch), (leader.id as i32, 0), "{response:?}");
    assert_eq!(response.node_endpoints[0].port, i32::from(leader.kafka[0]));

    // Fetch has room for the address only from version 16 on.
    let all_topics = MetadataRequest { topics: None, ..MetadataRequest::default() };
    let topics = connection.call(12, &all_topics).unwrap().topics;
    let topic_id = topics.iter().find(|it| it.name.as_deref() == Some(TOPIC)).unwrap().topic_id;
    let partitions = vec![FetchPartition::default()];
    let topic = FetchTopic { topic: TOPIC.to_owned(), topic_id, partitions };
    let request = FetchRequest { topics: vec![topic], ..FetchRequest::default() };
    for (version, hint) in [(12, -1), (15, -1), (16, leader.id as i32)] {
        let partition = connection.call(version, &request).unwrap().responses.remove(0).partitions.remove(0);
        assert_eq!(partition.error_code, ErrorCode::NotLeaderOrFollower.number());
        assert_eq!(partition.current_leader.leader_id, hint, "version {version}");
    }
}

#[test]
fn a_topic_that_is_only_validated_is_shown_with_its_own_configs() {
    let cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    let configs =
        vec![CreatableTopicConfig { name: "retention.ms".to_owned(), value: Some("1234".to_owned()) }];
    let topic = CreatableTopic {
        name: TOPIC.to_owned(),
        num_partitions: 1,
        replication_factor: 1,
        configs,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], validate_only: true, ..Default::default() };
    let response = Connection::open(cluster.node(1).kafka[0]).unwrap().call(7, &request).unwrap();
    let retention = response.topics[0].configs.iter().flatten().find(|config| config.name == "retention.ms");
    assert_eq!(retention.and_then(|config| config.value.as_deref()), Some("1234"), "{response:?}");
    assert!(cluster.describe(TOPIC).is_err());
}

#[test]
fn health_checks_by_http_at_the_kafka_port_do_not_fill_the_log() {
    let cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    let port = cluster.node(1).kafka[0];
    let before = cluster.log(1).lines().count();
    for _ in 0..200 {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
        // Ends when the broker closes or resets the connection.
        let _ = stream.read_to_end(&mut Vec::new());
    }
    let _open = Connection::open(port).unwrap();
    let counted = wait::until("the one open connection to be counted", RECOVERY, || {
        let metrics = cluster.page(1, "/metrics")?;
        metrics.contains("vltava_connections_open{listener=\"KAFKA\"} 1\n").then_some(()).ok_or(metrics)
    });
    counted.unwrap();
    assert!(cluster.log(1).lines().count() - before <= 40, "{}", cluster.log(1));
}
