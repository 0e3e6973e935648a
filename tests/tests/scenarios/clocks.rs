//! Retention by time: a wall clock that is a month ahead or behind deletes no protected record, and restarts
//! do not delay expiry.

use vltava_tests::fixtures::support::RECOVERY;
use vltava_tests::fixtures::warnings::wait_warned;
use vltava_tests::{Clocks, Cluster, ClusterOptions, Role, cluster, wait};

const MONTH_S: i64 = 30 * 86_400;
const RECORDS: u64 = 100;

fn with(nodes: usize) -> Cluster {
    Cluster::with(ClusterOptions {
        nodes: vec![Role::Both; nodes],
        extra: "log.retention.check.interval.ms = 200\nlog.segment.delete.delay.ms = 100".to_owned(),
        clocks: Clocks::Shifted,
        ..ClusterOptions::default()
    })
}

fn create(cluster: &Cluster, topic: &str, replicas: &str, configs: &[&str]) {
    let mut args = vec!["topics", "create", topic, "--replica-assignment", replicas];
    for config in configs {
        args.extend(["--config", config]);
    }
    cluster.cli(&args).ok();
}

fn produce(cluster: &Cluster, topic: &str) {
    let lines: String = (0..RECORDS).map(|line| format!("{line} {}\n", "r".repeat(999))).collect();
    cluster.cli_with(&["produce", topic], lines.as_bytes()).ok();
}

/// The log start offset and high watermark of the first partition.
fn range(cluster: &Cluster, topic: &str) -> (u64, u64) {
    let described = cluster.describe(topic).expect("it is there");
    let partition = &described["partitions"][0];
    let offset = |name: &str| partition[name].as_u64().expect("it has offsets");
    (offset("log_start_offset"), offset("high_watermark"))
}

fn assert_kept(cluster: &Cluster, topic: &str, records: u64) {
    assert_eq!(range(cluster, topic), (0, records), "{topic}\n{}", cluster.logs());
}

/// Writes to a topic with minimal retention and waits until records are deleted from it, which shows that its
/// leader has checked all its partitions since this call. No deletion from earlier writes may be pending.
fn wait_for_retention(cluster: &Cluster, witness: &str) {
    let (before, _) = range(cluster, witness);
    produce(cluster, witness);
    let looked = wait::until("retention to delete", RECOVERY, || match range(cluster, witness) {
        (start, _) if start > before => Ok(()),
        range => Err(format!("{witness} has {range:?}")),
    });
    looked.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}

/// The node with the wrong clock is the active controller, leads one topic and follows in another.
#[test]
fn one_wrong_clock_deletes_nothing_that_retention_protects() {
    let mut cluster = with(3);
    let wrong = cluster.controller();
    let (other, third) = (wrong % 3 + 1, (wrong + 1) % 3 + 1);
    let led = format!("{wrong}:{other}:{third}");
    create(&cluster, "led", &led, &[]);
    create(&cluster, "followed", &format!("{other}:{wrong}:{third}"), &[]);
    create(&cluster, "witness", &led, &["retention.ms=1"]);
    let write = || ["led", "followed"].iter().for_each(|topic| produce(&cluster, topic));
    write();
    cluster.shift_clock(wrong, MONTH_S);
    wait_for_retention(&cluster, "witness");
    assert_kept(&cluster, "led", RECORDS);
    cluster.shift_clock(wrong, -MONTH_S);
    write();
    wait_for_retention(&cluster, "witness");
    // Records stamped while the clock was behind are now checked with the right time.
    cluster.shift_clock(wrong, 0);
    wait_for_retention(&cluster, "witness");
    assert_kept(&cluster, "led", 2 * RECORDS);
    // Deletions from the node's own replica become visible when it leads.
    cluster.terminate(other);
    cluster.wait_partition("followed", 0, "the node whose clock was wrong to lead", |partition| {
        (partition["leader"] == wrong).then_some(())
    });
    wait_for_retention(&cluster, "witness");
    assert_kept(&cluster, "led", 2 * RECORDS);
    assert_kept(&cluster, "followed", 2 * RECORDS);
    cluster.assert_healthy();
}

#[test]
fn a_lone_node_deletes_nothing_by_time_after_its_clock_jumped() {
    let mut cluster = with(1);
    create(&cluster, "kept", "1", &[]);
    let small = ["retention.ms=-1", "segment.bytes=65536", "retention.bytes=65536"];
    create(&cluster, "witness", "1", &small);
    produce(&cluster, "kept");
    // Retention by size keeps the newest segment.
    produce(&cluster, "witness");
    wait_for_retention(&cluster, "witness");
    for shift in [MONTH_S, 0] {
        cluster.shift_clock(1, shift);
        wait_for_retention(&cluster, "witness");
        assert_kept(&cluster, "kept", RECORDS);
        let metrics = cluster::http_get(cluster.node(1).http, "/metrics").expect("the node answers");
        assert!(metrics.contains("\nvltava_broker_retention_on_hold 1\n"), "{metrics}");
    }
    assert!(cluster.log(1).contains("retention by time is on hold"), "{}", cluster.logs());
    cluster.assert_healthy();
}

#[test]
fn an_idle_topic_expires_despite_frequent_restarts() {
    let mut cluster = with(1);
    create(&cluster, "idle", "1", &["retention.ms=15000"]);
    create(&cluster, "witness", "1", &["retention.ms=1"]);
    produce(&cluster, "idle");
    for restart in 0.. {
        wait_for_retention(&cluster, "witness");
        if range(&cluster, "idle") == (RECORDS, RECORDS) {
            assert!(restart > 1, "it takes several restarts");
            break;
        }
        assert!(restart < 10, "{}", cluster.logs());
        if restart % 2 == 0 {
            cluster.terminate(1);
            cluster.spawn(1);
        } else {
            cluster.restart(1);
        }
        cluster.wait_ready();
    }
    cluster.assert_healthy();
}

#[test]
fn a_lone_node_keeps_committed_offsets_after_its_clock_jumped_and_asks_for_a_restart() {
    let cluster = Cluster::with(ClusterOptions {
        nodes: vec![Role::Both],
        extra: "offsets.retention.check.interval.ms = 100".to_owned(),
        clocks: Clocks::Shifted,
        ..ClusterOptions::default()
    });
    create(&cluster, "orders", "1", &[]);
    produce(&cluster, "orders");
    cluster.cli(&["consume", "orders", "--group", "billing", "--from-beginning", "--max-messages", "1"]).ok();
    for shift in [MONTH_S, 0] {
        cluster.shift_clock(1, shift);
        wait_warned(&cluster, "clock", "the wall clock jumped");
        // Nothing shows that a check has kept the offsets, so this waits for ten of them.
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
    let described = cluster.cli(&["groups", "describe", "billing"]).out;
    assert!(described.contains("orders"), "{described}");
    let health = cluster.cli(&["cluster", "health"]).out;
    assert!(health.contains("restart broker 1") && !health.contains("behind the others"), "{health}");
}

/// A node whose groups `ended` and `paused` have no members. The offset of `ended` is below its log's start.
fn with_idle_groups(extra: &str) -> Cluster {
    let cluster = Cluster::with(ClusterOptions {
        nodes: vec![Role::Both],
        extra: format!("offsets.retention.check.interval.ms = 100\n{extra}"),
        clocks: Clocks::Shifted,
        ..ClusterOptions::default()
    });
    for (topic, group) in [("orders", "paused"), ("trimmed", "ended")] {
        create(&cluster, topic, "1", &["retention.ms=-1"]);
        produce(&cluster, topic);
        cluster.cli(&["consume", topic, "--group", group, "--from-beginning", "--max-messages", "1"]).ok();
    }
    cluster.cli(&["topics", "delete-records", "trimmed", "--partition", "0", "--before-offset", "50"]).ok();
    cluster
}

/// Restarts the only node with its clock this many days ahead.
fn restart_on_day(cluster: &mut Cluster, day: i64) {
    // No request shows the recorded time, which the controller checks every five seconds.
    std::thread::sleep(std::time::Duration::from_secs(8));
    cluster.terminate(1);
    cluster.shift_clock(1, day * 86_400);
    cluster.spawn(1);
    cluster.wait_ready();
}

/// Waits until exactly these of the two groups exist.
fn wait_for_groups(cluster: &Cluster, expected: &[&str]) {
    cluster.eventually("the groups to be listed", || {
        let listed = cluster.cli(&["groups", "list"]);
        let found: Vec<&str> =
            ["ended", "paused"].into_iter().filter(|group| listed.out.contains(*group)).collect();
        if listed.code == Some(0) && found == expected { Ok(()) } else { Err(format!("{listed:?}")) }
    });
}

#[test]
fn after_a_week_only_offsets_below_the_log_start_expire() {
    let mut cluster = with_idle_groups("");
    restart_on_day(&mut cluster, 4);
    restart_on_day(&mut cluster, 8);
    wait_for_groups(&cluster, &["paused"]);
    // Nothing shows that a check has kept the offset, so this waits for ten of them.
    std::thread::sleep(std::time::Duration::from_secs(1));
    wait_for_groups(&cluster, &["paused"]);
}

#[test]
fn offsets_survive_a_restart_that_corrects_a_slow_clock() {
    let mut cluster = with_idle_groups("offsets.retention.minutes = 10080");
    restart_on_day(&mut cluster, 400);
    restart_on_day(&mut cluster, 404);
    wait_for_groups(&cluster, &["ended", "paused"]);
    restart_on_day(&mut cluster, 408);
    wait_for_groups(&cluster, &[]);
}
