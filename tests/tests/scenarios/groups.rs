//! Consumer groups as administrators see and change them, with members that speak Kafka's protocol.

use std::time::{Duration, Instant};

use serde_json::Value;
use vltava_kafka::Versioned;
use vltava_kafka::messages::consumer_protocol_assignment::{ConsumerProtocolAssignment, TopicPartition};
use vltava_kafka::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use vltava_kafka::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use vltava_kafka::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use vltava_kafka::messages::delete_topics_request::DeleteTopicsRequest;
use vltava_kafka::messages::find_coordinator_request::FindCoordinatorRequest;
use vltava_kafka::messages::heartbeat_request::HeartbeatRequest;
use vltava_kafka::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use vltava_kafka::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use vltava_kafka::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use vltava_kafka::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use vltava_model::ErrorCode;
use vltava_tests::cluster::{Node, http_get};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

use crate::inputs::encoded;
use crate::requests;
use crate::support::{RECOVERY, create, three};

const TOPIC: &str = "orders";
const GROUP: &str = "billing";
/// The group's partition of `__consumer_offsets`.
const GROUP_PARTITION: usize = 39;

/// The only member of a group, assigned the first partitions of a topic.
pub struct Member {
    connection: Connection,
    group: String,
    id: String,
    generation: i32,
}

impl Member {
    /// Joins with the classic protocol.
    pub fn join(cluster: &Cluster, group: &str, topic: &str, partitions: u32) -> Self {
        let joined =
            wait::until("a member to join", RECOVERY, || Self::try_join(cluster, group, topic, partitions));
        joined.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()))
    }

    fn try_join(cluster: &Cluster, group: &str, topic: &str, partitions: u32) -> Result<Self, String> {
        let said = |error: std::io::Error| error.to_string();
        let serves = |node: &&Node| node.role != Role::Controller && cluster.runs(node.id);
        let any = cluster.nodes.iter().find(serves).expect("a broker runs");
        let find = FindCoordinatorRequest { key: group.into(), ..FindCoordinatorRequest::default() };
        let found = Connection::open(any.kafka[0]).and_then(|mut any| any.call(2, &find)).map_err(said)?;
        let port = u16::try_from(found.port).ok().filter(|_| found.error_code == 0);
        let port = port.ok_or_else(|| format!("{found:?}"))?;
        let mut connection = Connection::open(port).map_err(said)?;
        let topics = vec![topic.to_owned()];
        let subscription = ConsumerProtocolSubscription { topics, user_data: None, ..Default::default() };
        let protocol = JoinGroupRequestProtocol { name: "range".into(), metadata: subscription.to_bytes(3) };
        let join = JoinGroupRequest {
            group_id: group.into(),
            session_timeout_ms: 60_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "consumer".into(),
            protocols: vec![protocol],
            ..JoinGroupRequest::default()
        };
        let joined = connection.call(3, &join).map_err(said)?;
        if joined.error_code != 0 {
            return Err(format!("{joined:?}"));
        }
        let partitions = (0..partitions).map(|partition| partition as i32).collect();
        let assigned_partitions = vec![TopicPartition { topic: topic.to_owned(), partitions }];
        let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None }.to_bytes(3);
        let assignment = SyncGroupRequestAssignment { member_id: joined.member_id.clone(), assignment };
        let sync = SyncGroupRequest {
            group_id: group.into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            assignments: vec![assignment],
            ..SyncGroupRequest::default()
        };
        let synced = connection.call(2, &sync).map_err(said)?;
        let member =
            Self { connection, group: group.into(), id: joined.member_id, generation: joined.generation_id };
        if synced.error_code == 0 { Ok(member) } else { Err(format!("{synced:?}")) }
    }

    pub fn commit(&mut self, topic: &str, partition: i32, offset: i64) {
        let partitions = vec![OffsetCommitRequestPartition {
            partition_index: partition,
            committed_offset: offset,
            ..OffsetCommitRequestPartition::default()
        }];
        let commit = OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            topics: vec![OffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() }],
            ..OffsetCommitRequest::default()
        };
        let committed = self.connection.call(7, &commit).expect("the coordinator answers");
        assert_eq!(committed.topics[0].partitions[0].error_code, 0, "{committed:?}");
    }

    pub fn heartbeat(&mut self) {
        let heartbeat = HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            ..HeartbeatRequest::default()
        };
        let heard = self.connection.call(3, &heartbeat).expect("the coordinator answers");
        assert_eq!(heard.error_code, 0);
    }

    /// Leaves, which makes the group empty.
    pub fn leave(mut self) {
        let member = MemberIdentity { member_id: self.id.clone(), ..MemberIdentity::default() };
        let leave = LeaveGroupRequest {
            group_id: self.group.clone(),
            members: vec![member],
            ..LeaveGroupRequest::default()
        };
        let left = self.connection.call(3, &leave).expect("the coordinator answers");
        assert_eq!(left.error_code, 0, "{left:?}");
    }
}

fn describe(cluster: &Cluster, group: &str) -> Value {
    cluster.cli(&["groups", "describe", group, "--output", "json"]).json()["groups"][0].take()
}

/// Committed offsets and lags, partition by partition.
fn read_to(cluster: &Cluster, group: &str) -> Vec<(Option<u64>, Option<u64>)> {
    let described = describe(cluster, group);
    let partitions = described["partitions"].as_array().expect("it has partitions");
    partitions.iter().map(|at| (at["committed_offset"].as_u64(), at["lag"].as_u64())).collect()
}

/// A metric of one of the group's partitions, from whichever node exports it.
fn metric(cluster: &Cluster, name: &str, partition: u32) -> Option<f64> {
    let labels = format!("{{group=\"{GROUP}\",topic=\"{TOPIC}\",partition=\"{partition}\"}} ");
    let of = |node: &Node| {
        let page = http_get(node.http, "/metrics").ok()?;
        page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(&labels)?.parse().ok())
    };
    cluster.nodes.iter().filter(|node| cluster.runs(node.id)).find_map(of)
}

#[test]
fn groups_are_shown_reset_and_deleted() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 2, 3, &[]);
    for (partition, count) in [("0", 100), ("1", 50)] {
        let lines = b"record\n".repeat(count);
        cluster.cli_with(&["produce", TOPIC, "--partition", partition], &lines).ok();
    }
    assert_eq!(cluster.cli(&["groups", "list", "--output", "json"]).json()["groups"], serde_json::json!([]));
    let unknown = cluster.cli(&["groups", "describe", GROUP]);
    assert!(unknown.code == Some(3) && unknown.err.contains("there is no group 'billing'"), "{unknown:?}");

    // A group may begin with a reset; a dry run changes nothing.
    let reset = |more: &[&str]| cluster.cli(&[&["groups", "reset-offsets", GROUP], more].concat());
    let planned = reset(&["--topic", "orders:0", "--to-offset", "10", "--dry-run"]).ok();
    assert!(planned.contains("Nothing was changed") && planned.contains(" 10\n"), "{planned}");
    assert_eq!(cluster.cli(&["groups", "describe", GROUP]).code, Some(3));
    reset(&["--topic", "orders:0", "--to-offset", "10"]).ok();
    let listed = cluster.cli(&["groups", "list", "--output", "json"]).json();
    assert_eq!(
        (&listed["groups"][0]["group"], &listed["groups"][0]["state"]),
        (&GROUP.into(), &"Empty".into())
    );
    assert_eq!(read_to(&cluster, GROUP), [(Some(10), Some(90))]);

    let mut member = Member::join(&cluster, GROUP, TOPIC, 2);
    member.commit(TOPIC, 1, 50);
    let described = describe(&cluster, GROUP);
    assert_eq!((&described["state"], &described["lag"]), (&"Stable".into(), &90.into()), "{described}");
    assert!(described["lag_seconds"].as_f64().is_some_and(|age| age > 0.0 && age < 600.0), "{described}");
    assert_eq!(described["partitions"][1]["lag_seconds"], 0.0);
    let owned = serde_json::json!({ TOPIC: [0, 1] });
    assert_eq!(described["members"][0]["partitions"], owned, "{described}");
    assert_eq!(described["partitions"][0]["member"], described["members"][0]["member"]);

    let shown = wait::until("the lag on the page", RECOVERY, || {
        let found = [0, 1].map(|partition| metric(&cluster, "vltava_group_lag_records", partition));
        if found == [Some(90.0), Some(0.0)] { Ok(()) } else { Err(format!("{found:?}")) }
    });
    shown.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    assert!(metric(&cluster, "vltava_group_lag_seconds", 0) > Some(0.0));
    assert_eq!(metric(&cluster, "vltava_group_lag_seconds", 1), Some(0.0));
    member.heartbeat();

    // Changes that active members would undo are refused, with the reason.
    for refused in [
        &["groups", "reset-offsets", GROUP, "--all-topics", "--to-latest"][..],
        &["groups", "reset-offsets", GROUP, "--all-topics", "--to-latest", "--dry-run"],
        &["groups", "delete-offsets", GROUP, "--topic", TOPIC],
        &["groups", "delete", GROUP],
    ] {
        let ran = cluster.cli(refused);
        assert!(ran.code == Some(1) && ran.err.contains("member"), "{refused:?}: {ran:?}");
        member.heartbeat();
    }
    member.leave();

    // Another coordinator knows the same.
    let coordinator = describe(&cluster, GROUP)["coordinator"].as_u64().expect("it has one") as u32;
    cluster.kill(coordinator);
    let moved = cluster.cli(&["groups", "describe", GROUP, "--timeout", "60s", "--output", "json"]).json();
    assert_ne!(moved["groups"][0]["coordinator"], coordinator);
    let reset = |more: &[&str]| {
        cluster.cli(&[&["groups", "reset-offsets", GROUP, "--timeout", "60s"], more].concat()).ok();
        read_to(&cluster, GROUP)
    };
    let settled = wait::until("leaders to be known", RECOVERY, || match &read_to(&cluster, GROUP)[..] {
        [(Some(10), Some(90)), (Some(50), Some(0))] => Ok(()),
        other => Err(format!("{other:?}")),
    });
    settled.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    assert_eq!(reset(&["--all-topics", "--shift-by", "-5"]), [(Some(5), Some(95)), (Some(45), Some(5))]);
    assert_eq!(reset(&["--topic", TOPIC, "--to-earliest"]), [(Some(0), Some(100)), (Some(0), Some(50))]);
    assert_eq!(
        reset(&["--topic", TOPIC, "--to-datetime", "now"]),
        [(Some(100), Some(0)), (Some(50), Some(0))]
    );
    assert_eq!(reset(&["--topic", "orders:1", "--by-duration", "1h"])[1], (Some(0), Some(50)));
    cluster.cli(&["groups", "delete-offsets", GROUP, "--topic", "orders:1"]).ok();
    assert_eq!(read_to(&cluster, GROUP), [(Some(100), Some(0))]);
    cluster.cli(&["groups", "delete", GROUP]).ok();
    let ended = wait::until("the lag to leave the page", RECOVERY, || {
        metric(&cluster, "vltava_group_lag_records", 0).map_or(Ok(()), |lag| Err(lag.to_string()))
    });
    ended.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    assert_eq!(cluster.cli(&["groups", "delete", GROUP]).code, Some(3));
    cluster.cli(&["groups", "delete", GROUP, "--if-exists"]).ok();
    assert_eq!(cluster.cli(&["groups", "list", "--output", "json"]).json()["groups"], serde_json::json!([]));
    cluster.spawn(coordinator);
    cluster.wait_ready();
    cluster.assert_healthy();
}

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
