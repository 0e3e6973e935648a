//! Streams groups: invalid requests, statuses, and the tools that show or copy groups.

use std::time::Duration;

use vltava_kafka::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use vltava_kafka::messages::streams_group_heartbeat_request::{
    StreamsGroupHeartbeatRequest, Subtopology, TopicInfo,
};
use vltava_tests::fixtures::backups::{assert_fails, backup, directory, numbered, positions, produce};
use vltava_tests::fixtures::groups::describe;
use vltava_tests::fixtures::streams_member::StreamsMember;
use vltava_tests::{Cluster, ClusterOptions, Role};

fn single() -> Cluster {
    let extra = "offsets.topic.num.partitions = 1\ngroup.streams.initial.rebalance.delay.ms = 0".to_owned();
    Cluster::with(ClusterOptions { nodes: vec![Role::Both], extra, ..ClusterOptions::default() })
}

fn member(cluster: &Cluster) -> StreamsMember {
    let mut member = StreamsMember::new(cluster, "app", "thread-1", "lines");
    member.expects_refusals = true;
    member
}

fn subtopologies(request: &mut StreamsGroupHeartbeatRequest) -> &mut Vec<Subtopology> {
    &mut request.topology.as_mut().expect("it joins").subtopologies
}

fn contains(text: String, part: &str) -> Result<(), String> {
    if text.contains(part) { Ok(()) } else { Err(text) }
}

#[test]
fn invalid_and_oversized_requests_are_refused_cheaply() {
    type Change = fn(&mut StreamsGroupHeartbeatRequest);
    const INVALID_REQUEST: i16 = 42;
    const INVALID_TOPOLOGY: i16 = 130;
    let mut cluster = single();
    cluster.cli(&["topics", "create", "lines", "--partitions", "1"]).ok();
    let mut member = member(&cluster);
    let join = member.request();
    cluster.eventually("the task", || member.expect_tasks(1, 0));
    let memory = cluster.peak_memory(1);
    let cases: &[(i16, Change)] = &[
        (INVALID_REQUEST, |it| it.member_id.clear()),
        (INVALID_REQUEST, |it| it.topology = None),
        (INVALID_REQUEST, |it| it.member_epoch = 2),
        (INVALID_REQUEST, |it| it.member_epoch = -2),
        (INVALID_REQUEST, |it| it.rebalance_timeout_ms = -1),
        (INVALID_REQUEST, |it| it.warmup_tasks = None),
        (INVALID_REQUEST, |it| it.active_tasks.as_mut().unwrap()[0].partitions = (0..900_000).collect()),
        (INVALID_REQUEST, |it| it.task_offsets = Some(vec![Default::default(); 200_000])),
        (INVALID_REQUEST, |it| subtopologies(it)[0].source_topic_regex.push(".*".to_owned())),
        (INVALID_TOPOLOGY, |it| subtopologies(it).clear()),
        (INVALID_TOPOLOGY, |it| subtopologies(it).extend_from_within(..)),
        (INVALID_TOPOLOGY, |it| {
            subtopologies(it)[0].source_topics = (0..500_000).map(|n| n.to_string()).collect()
        }),
        (INVALID_TOPOLOGY, |it| {
            let ids = (1..250_000).map(|id| id.to_string());
            subtopologies(it)
                .extend(ids.map(|subtopology_id| Subtopology { subtopology_id, ..Default::default() }));
        }),
        (INVALID_TOPOLOGY, |it| {
            let topic = TopicInfo { name: "r".to_owned(), partitions: i32::MAX, ..Default::default() };
            subtopologies(it)[0].repartition_sink_topics.push(topic.name.clone());
            subtopologies(it)[0].repartition_source_topics.push(topic);
        }),
    ];
    for (index, (code, change)) in cases.iter().enumerate() {
        let mut request = join.clone();
        change(&mut request);
        let before = cluster.cpu_time(1);
        assert_eq!(
            member.call(1, &request, |it| it.error_code).err(),
            Some(format!("error {code}")),
            "case {index}"
        );
        let spent = cluster.cpu_time(1) - before;
        let grown = cluster.peak_memory(1).saturating_sub(memory);
        println!("case {index}: {spent:?}, {grown} KiB");
        assert!(spent < Duration::from_secs(3) && grown < 256 << 10);
    }
    member.expect_tasks(1, 0).unwrap();
    member.active.push(1);
    assert_eq!(member.heartbeat().err(), Some(format!("error {INVALID_REQUEST}")));
    let output = cluster.cli(&[
        "configs",
        "alter",
        "--group",
        "app",
        "--add-config",
        "streams.num.standby.replicas=3",
    ]);
    assert_fails(output, 1, "group.streams.max.standby.replicas");
    cluster.assert_healthy();
}

#[test]
fn kafka_19730_and_19945_a_group_without_its_topics_has_a_topology_and_a_status_that_ends() {
    let cluster = single();
    let mut member = member(&cluster).with_changelog("app-log", "shred");
    assert_eq!(cluster.eventually("a join", || member.heartbeat()).status.unwrap()[0].status_code, 1);
    let request = StreamsGroupDescribeRequest { group_ids: vec!["app".to_owned()], ..Default::default() };
    let group = member.call(0, &request, |it| it.groups[0].error_code).unwrap().groups.remove(0);
    assert_eq!(group.group_state, "NotReady");
    assert_eq!(group.topology.unwrap().subtopologies.unwrap()[0].source_topics, ["lines"]);
    contains(cluster.cli(&["groups", "describe", "app"]).ok(), "Not ready: source topics are missing: lines")
        .unwrap();

    cluster.cli(&["topics", "create", "lines", "--partitions", "1"]).ok();
    cluster
        .eventually("the reason", || contains(format!("{:?}", member.heartbeat()?.status), "cleanup.policy"));
    contains(describe(&cluster, "app")["not_ready_reason"].to_string(), "cleanup.policy").unwrap();
    cluster.cli(&["topics", "create", "app-log", "--partitions", "1"]).ok();
    cluster.eventually("the task", || member.expect_tasks(1, 0));
    assert_eq!(member.heartbeat().unwrap().status, Some(Vec::new()));
    assert_eq!(describe(&cluster, "app").get("not_ready_reason"), None);
}

#[test]
fn a_group_appears_in_commands_metrics_the_console_and_backups() {
    let cluster = single();
    cluster.cli(&["topics", "create", "lines", "--partitions", "1"]).ok();
    cluster
        .cli(&["configs", "alter", "--group", "app", "--add-config", "streams.session.timeout.ms=654321"])
        .ok();
    produce(&cluster, "lines", numbered(0..10));
    let mut original = member(&cluster).with_changelog("app-log", "compact");
    cluster.eventually("the task", || original.expect_tasks(1, 0));
    original.commit(0, 4).unwrap();
    contains(cluster.cli(&["groups", "list"]).ok(), "streams").unwrap();
    for (path, part) in [
        ("/metrics", r#"vltava_group_lag_records{group="app",topic="lines",partition="0"} 6"#),
        ("/api/groups", r#""type":"streams""#),
        ("/api/records?topic=__consumer_offsets&partition=0", "streams-group-topology"),
    ] {
        cluster.eventually(path, || contains(cluster.page(1, path)?, part));
    }

    let (_store, url) = directory();
    backup(&cluster, "create", &url, &[]).ok();
    let restored = single();
    backup(&restored, "restore", &url, &[]).ok();
    let mut successor = member(&restored).with_changelog("app-log", "compact");
    restored.eventually("the task", || successor.expect_tasks(1, 0));
    assert_eq!(positions(&restored, "app"), [("lines".to_owned(), 0, 4)]);
    contains(restored.cli(&["configs", "describe", "--group", "app", "--output", "json"]).ok(), "654321")
        .unwrap();
}
