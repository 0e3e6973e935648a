//! A new leader that does not know its high watermark yet.

use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use vltava_model::ErrorCode;
use vltava_proto::v1;
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::support::{RECOVERY, create, wait_in_sync};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

const TOPIC: &str = "orders";
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
const MAX_TIMESTAMP: i64 = -3;
const SINCE_1970: i64 = 0;

/// The error code and offset of ListOffsets at the partition's leader.
fn offset(connection: &mut Connection, timestamp: i64) -> (i16, i64) {
    let partition = ListOffsetsPartition { timestamp, ..ListOffsetsPartition::default() };
    let topic = ListOffsetsTopic { name: TOPIC.to_owned(), partitions: vec![partition] };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..ListOffsetsRequest::default() };
    let found = &connection.call(7, &request).expect("it answers").topics[0].partitions[0];
    (found.error_code, found.offset)
}

#[test]
fn a_new_leader_lists_no_offset_before_it_knows_its_high_watermark() {
    let patient = "broker.session.timeout.ms = 60000\nreplica.lag.time.max.ms = 60000\nreplica.stall.time.max.ms = 60000\n\
                   leader.imbalance.check.interval.seconds = 600";
    let mut cluster = Cluster::with(ClusterOptions {
        nodes: vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker],
        extra: patient.to_owned(),
        ..ClusterOptions::default()
    });
    create(&cluster, TOPIC, 1, 3, &["min.insync.replicas=1", "unsafe.leader.acks.enable=true"]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    let old = cluster.leader(TOPIC, 0);
    let followers: Vec<_> = (2..=4).filter(|id| *id != old).collect();
    // The next leader, by the order of the replicas, has the record; the other one can't confirm it.
    let described = cluster.describe(TOPIC).expect("the topic is there");
    let replicas = described["partitions"][0]["replicas"].as_array().expect("it has replicas");
    let next = replicas.iter().filter_map(|id| id.as_u64()).find(|id| *id != u64::from(old));
    let next = u32::try_from(next.expect("there are three")).expect("ids are small");
    let other = *followers.iter().find(|id| **id != next).expect("there are two");
    cluster.pause(other);
    cluster.cli_with(&["produce", TOPIC, "--acks", "1"], b"record\n").ok();
    assert_eq!(cluster.terminate(old), Some(0), "{}", cluster.logs());
    cluster.wait_partition(TOPIC, 0, "the other leader", |partition| {
        (partition["leader"].as_u64() == Some(u64::from(next))).then_some(())
    });
    let port = cluster.node(next).kafka[0];
    let mut connection = Connection::open(port).expect("it listens");
    let not_available = (ErrorCode::OffsetNotAvailable.number(), -1);
    for timestamp in [LATEST, SINCE_1970, MAX_TIMESTAMP] {
        assert_eq!(offset(&mut connection, timestamp), not_available, "{timestamp}\n{}", cluster.logs());
    }
    assert_eq!(offset(&mut connection, EARLIEST), (0, 0));
    cluster.resume(other);
    let found =
        wait::until("the record by its time", RECOVERY, || match offset(&mut connection, SINCE_1970) {
            (0, offset) => Ok(offset),
            answer => Err(format!("{answer:?}")),
        });
    assert_eq!(found, Ok(0), "{}", cluster.logs());
    assert_eq!(offset(&mut connection, LATEST), (0, 1));
}

/// Asserts how many records broker 2 serves, and which end it reports in both protocols.
fn assert_serves(cluster: &Cluster, records: usize, end: i64) {
    let request = v1::FetchRequest { topic: TOPIC.to_owned(), ..Default::default() };
    let api = Api::new(cluster.node(2).grpc_listens);
    let response =
        cluster.eventually("a fetch", || api.fetch(request.clone()).map_err(|error| error.to_string()));
    assert_eq!((response.records.len(), response.high_watermark), (records, end as u64));
    let topic = FetchTopic {
        topic: TOPIC.to_owned(),
        partitions: vec![FetchPartition::default()],
        ..Default::default()
    };
    let mut connection = Connection::open(cluster.node(2).kafka[0]).expect("it listens");
    let response =
        connection.call(12, &FetchRequest { topics: vec![topic], ..Default::default() }).expect("it answers");
    let partition = &response.responses[0].partitions[0];
    assert_eq!((partition.error_code, partition.high_watermark, partition.last_stable_offset), (0, end, end));
}

#[test]
fn a_leader_that_restarts_without_followers_serves_committed_records_and_reports_no_lower_end() {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    cluster
        .cli(&["topics", "create", TOPIC, "--replica-assignment", "2:3", "--config", "min.insync.replicas=2"])
        .ok();
    cluster.cli_with(&["produce", TOPIC], b"a\nb\n").ok();
    cluster.kill(3);
    cluster.wait_isr(TOPIC, 0, 1);
    let checkpoint = cluster.log_dirs(2)[0].join("high-watermark-checkpoint");
    cluster.eventually("the stored high watermark", || {
        let shown = cluster.cli(&["inspect", "checkpoint", checkpoint.to_str().expect("it is text")]).out;
        if shown.contains("has high watermark 2,") { Ok(()) } else { Err(shown) }
    });
    let restart = |cluster: &mut Cluster| {
        cluster.kill(2);
        cluster.spawn(2);
        cluster.wait_ready_node(2);
    };
    restart(&mut cluster);
    assert_serves(&cluster, 2, 2);

    cluster
        .cli(&["configs", "alter", "--topic", TOPIC, "--add-config", "unsafe.leader.acks.enable=true"])
        .ok();
    cluster.cli_with(&["produce", TOPIC, "--acks", "1"], b"uncommitted\n").ok();
    restart(&mut cluster);
    assert_serves(&cluster, 2, 3);

    std::fs::remove_file(checkpoint).unwrap();
    restart(&mut cluster);
    assert_serves(&cluster, 0, 3);
}
