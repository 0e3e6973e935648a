//! Consumer groups as administrators see and change them, with members that speak Kafka's protocol.

use std::time::{Duration, Instant};

use vltava_kafka::Versioned;
use vltava_kafka::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use vltava_kafka::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use vltava_kafka::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use vltava_kafka::messages::delete_topics_request::DeleteTopicsRequest;
use vltava_kafka::messages::find_coordinator_request::FindCoordinatorRequest;
use vltava_kafka::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use vltava_model::ErrorCode;
use vltava_tests::fixtures::groups::{GROUP, Member, TOPIC, describe, read_to};
use vltava_tests::fixtures::inputs::encoded;
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::support::{RECOVERY, create, three};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

/// The group's partition of `__consumer_offsets`.
const GROUP_PARTITION: usize = 39;

/// The error codes of Produce, DeleteRecords, DeleteTopics and CreatePartitions for a topic.
fn refusals(cluster: &Cluster, topic: &str) -> Vec<i16> {
    let mut client = Connection::open(cluster.node(1).kafka[0]).expect("it listens");
    let produced =
        client.call(9, &requests::produce(topic, [0; 16], 0, encoded(b"mine"))).expect("it answers");
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 0 }];
    let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions }];
    let emptied = client.call(2, &DeleteRecordsRequest { topics, timeout_ms: 10_000 }).expect("it answers");
    let topic_names = vec![topic.to_owned()];
    let delete = DeleteTopicsRequest { topic_names, timeout_ms: 10_000, ..DeleteTopicsRequest::default() };
    let deleted = client.call(4, &delete).expect("it answers");
    let more = CreatePartitionsTopic { name: topic.into(), count: 100, assignments: None };
    let more = CreatePartitionsRequest { topics: vec![more], timeout_ms: 10_000, validate_only: false };
    let grown = client.call(2, &more).expect("it answers");
    vec![
        produced.responses[0].partition_responses[0].error_code,
        emptied.topics[0].partitions[0].error_code,
        deleted.responses[0].error_code,
        grown.results[0].error_code,
    ]
}

#[test]
fn clients_cannot_change_the_offsets_topic() {
    let mut cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 1, &[]);
    Member::join(&cluster, GROUP, TOPIC, 1).commit(TOPIC, 0, 0);
    let code = ErrorCode::InvalidTopicException.number();
    assert_eq!(refusals(&cluster, "__consumer_offsets"), [code; 4]);
    assert_eq!(read_to(&cluster, GROUP), [(Some(0), Some(0))]);

    cluster.assert_healthy();
}

#[test]
fn groups_that_began_on_one_broker_outlive_it() {
    // As in a new cluster whose first consumer comes early.
    let nodes = vec![Role::Controller, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    let (first, partitions) = (2, 50);
    create(&cluster, "before", 1, 1, &[]);
    Member::join(&cluster, GROUP, "before", 1).commit("before", 0, 0);
    for _ in 0..2 {
        let new = cluster.add_node(Role::Broker);
        cluster.spawn(new);
    }
    cluster.wait_ready();
    let replicated = wait::until("all groups to have three replicas in sync", RECOVERY, || {
        let topic = cluster.describe("__consumer_offsets")?;
        let in_sync = |at: usize| topic["partitions"][at]["isr"].as_array().map_or(0, Vec::len);
        let done = (0..partitions).filter(|at| in_sync(*at) == 3).count();
        if done == partitions { Ok(()) } else { Err(format!("{done} of {partitions}")) }
    });
    replicated.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    let health = cluster.cli(&["cluster", "health", "--output", "json"]).json();
    // There are others, since this test has one controller and a topic with one replica.
    let kinds: Vec<_> = health["warnings"].as_array().expect("a list").iter().map(|it| &it["kind"]).collect();
    assert!(!kinds.contains(&&serde_json::json!("few-replicas")), "{health}");

    cluster.kill(first);
    let kept = cluster.cli(&["groups", "describe", GROUP, "--timeout", "60s", "--output", "json"]).json();
    assert_eq!(kept["groups"][0]["partitions"][0]["committed_offset"], 0, "{kept}");
    cluster.spawn(first);
    cluster.wait_ready();
    cluster.assert_healthy();
}

/// Sends JoinGroup and returns its error code and duration. From version 4 on, a new member is first given
/// its id.
fn join(port: u16, version: i16) -> std::io::Result<(i16, Duration)> {
    let began = Instant::now();
    let subscription = ConsumerProtocolSubscription { topics: vec![TOPIC.to_owned()], ..Default::default() };
    let protocol = JoinGroupRequestProtocol { name: "range".into(), metadata: subscription.to_bytes(3) };
    let join = JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..JoinGroupRequest::default()
    };
    let joined = Connection::open(port)?.call(version, &join)?;
    Ok((joined.error_code, began.elapsed()))
}

#[test]
fn a_join_ends_when_another_broker_becomes_the_coordinator() {
    let delay = Duration::from_secs(50);
    let mut cluster = three(&format!("group.initial.rebalance.delay.ms = {}\n", delay.as_millis()));
    create(&cluster, TOPIC, 1, 3, &[]);
    cluster.cli(&["groups", "reset-offsets", GROUP, "--topic", TOPIC, "--to-latest"]).ok();
    cluster.wait_isr("__consumer_offsets", GROUP_PARTITION, 3);
    let preferred = cluster.leader("__consumer_offsets", GROUP_PARTITION);
    assert_eq!(cluster.terminate(preferred), Some(0));
    let other = cluster.wait_partition("__consumer_offsets", GROUP_PARTITION, "another one", |partition| {
        partition["leader"].as_u64().filter(|leader| *leader != u64::from(preferred))
    });
    cluster.spawn(preferred);
    cluster.wait_ready();
    cluster.wait_isr("__consumer_offsets", GROUP_PARTITION, 3);

    let port = cluster.node(other as u32).kafka[0];
    let waits = std::thread::spawn(move || join(port, 3));
    let joins = wait::until("the member to wait", RECOVERY, || {
        let state = describe(&cluster, GROUP)["state"].clone();
        if state == "PreparingRebalance" { Ok(()) } else { Err(state.to_string()) }
    });
    joins.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    cluster.cli(&["topics", "elect-leaders"]).ok();
    let (code, took) = waits.join().expect("it does not panic").expect("it is answered");
    assert_eq!(code, ErrorCode::NotCoordinator.number());
    assert!(took < delay / 2, "the broker that lives on kept a member waiting for {took:?}");

    // The member finds the new coordinator, which may have to load the group first.
    let found = wait::until("the new coordinator", RECOVERY, || {
        let find = FindCoordinatorRequest { key: GROUP.into(), ..FindCoordinatorRequest::default() };
        let found = Connection::open(port).and_then(|mut any| any.call(2, &find));
        let found = found.map_err(|error| error.to_string())?;
        let (code, _) =
            join(u16::try_from(found.port).unwrap_or_default(), 4).map_err(|error| error.to_string())?;
        let is_taken = found.node_id == preferred as i32 && code == ErrorCode::MemberIdRequired.number();
        if is_taken { Ok(()) } else { Err(format!("{found:?}, {code}")) }
    });
    found.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    cluster.assert_healthy();
}

/// The log start offset and high watermark of a topic's only partition.
fn log_of(cluster: &Cluster, topic: &str) -> Result<(u64, u64), String> {
    let described = cluster.describe(topic)?;
    let offset = |name: &str| described["partitions"][0][name].as_u64().ok_or_else(|| described.to_string());
    Ok((offset("log_start_offset")?, offset("high_watermark")?))
}

/// Waits until the log start offset and high watermark satisfy a condition.
fn wait_start(cluster: &Cluster, topic: &str, is_there: impl Fn(u64, u64) -> bool) {
    let waited = wait::until("retention", RECOVERY, || {
        let (start, end) = log_of(cluster, topic)?;
        if is_there(start, end) { Ok(()) } else { Err(format!("{topic} has {start}..{end}")) }
    });
    waited.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}

/// Writes 1,000 records into ten segments.
fn write(cluster: &Cluster, topic: &str) {
    for _ in 0..10 {
        cluster
            .cli_with(
                &["produce", topic, "--compression", "none"],
                &format!("{:0>199}\n", "").repeat(100).into_bytes(),
            )
            .ok();
    }
}

#[test]
fn records_stay_until_groups_have_read_them() {
    let extra = "log.retention.check.interval.ms = 100\noffsets.topic.replication.factor = 1\n".to_owned();
    let nodes = vec![Role::Controller, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, extra, ..ClusterOptions::default() });
    // The groups are on broker 2, what they read is on broker 3.
    create(&cluster, "first", 1, 1, &[]);
    cluster.cli(&["groups", "reset-offsets", "billing", "--topic", "first", "--to-latest"]).ok();
    let leader = cluster.add_node(Role::Broker);
    cluster.spawn(leader);
    cluster.wait_ready();
    let settings =
        ["--replica-assignment", "3", "--config", "retention.ms=1", "--config", "segment.bytes=16384"];
    let until = ["--config", "retention.until.consumed=billing,audit"];
    cluster.cli(&[&["topics", "create", "free"][..], &settings].concat()).ok();
    cluster.cli(&[&["topics", "create", "held"][..], &settings, &until].concat()).ok();
    // Two deletions from the unprotected topic show that retention has checked every partition.
    let retained = |cluster: &Cluster| {
        for _ in 0..2 {
            write(cluster, "free");
            wait_start(cluster, "free", |start, end| start == end);
        }
    };
    let read_to = |cluster: &Cluster, group: &str, offset: &str| {
        cluster.cli(&["groups", "reset-offsets", group, "--topic", "held", "--to-offset", offset]).ok();
    };

    write(&cluster, "held");
    retained(&cluster);
    assert_eq!(log_of(&cluster, "held"), Ok((0, 1000)));
    assert!(cluster.log(leader).contains("retention deletes nothing until the group has read it"));
    read_to(&cluster, "billing", "900");
    retained(&cluster);
    assert_eq!(log_of(&cluster, "held"), Ok((0, 1000)), "nobody knows the other group");
    read_to(&cluster, "audit", "500");
    wait_start(&cluster, "held", |start, _| start > 300 && start <= 500);

    // A group commits, but its coordinator dies before the leader has fetched the offset.
    cluster.pause(leader);
    Member::join(&cluster, "audit", "held", 1).commit("held", 0, 900);
    cluster.kill(2);
    cluster.resume(leader);
    cluster.wait_partition("held", 0, "its leader", |partition| partition["leader"].as_u64());
    retained(&cluster);
    assert!(log_of(&cluster, "held").is_ok_and(|(start, _)| start <= 500), "{}", cluster.logs());
    cluster.spawn(2);
    wait_start(&cluster, "held", |start, _| start > 700 && start <= 900);

    // Explicit deletion ignores groups, and a stalled group cannot fill the disk.
    cluster.cli(&["topics", "delete-records", "held", "--partition", "0", "--before-offset", "950"]).ok();
    wait_start(&cluster, "held", |start, _| start == 950);
    write(&cluster, "held");
    retained(&cluster);
    assert_eq!(log_of(&cluster, "held"), Ok((950, 2000)));
    let bound = "retention.until.consumed.max.bytes=64KiB";
    cluster.cli(&["topics", "alter", "held", "--config", bound]).ok();
    wait_start(&cluster, "held", |start, _| start > 1500 && start < 2000);
    assert!(cluster.log(leader).contains("retention.until.consumed.max.bytes is reached"));

    // Offsets of a deleted topic do not count for a new one of the same name.
    cluster.cli(&["topics", "delete", "held"]).ok();
    cluster.cli(&[&["topics", "create", "held"][..], &settings, &until].concat()).ok();
    write(&cluster, "held");
    retained(&cluster);
    assert_eq!(log_of(&cluster, "held"), Ok((0, 1000)));
    read_to(&cluster, "billing", "500");
    Member::join(&cluster, "audit", "held", 1).commit("held", 0, 1000);
    wait_start(&cluster, "held", |start, _| start > 300 && start <= 500);
    cluster.assert_healthy();
}
