//! Topics with `deliver.to`: when their records appear, what is refused, and what holds records back.

use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

use crate::support::{RECOVERY, create, three, wait_in_sync};
use crate::warnings::{wait_cleared, wait_warned};

pub const LATER: &str = "later";
pub const ORDERS: &str = "orders";
pub const TO_ORDERS: &str = "deliver.to=orders";

pub fn single(extra: &str) -> Cluster {
    let extra = format!("offsets.topic.num.partitions = 1\n{extra}");
    Cluster::with(ClusterOptions { nodes: vec![Role::Both], extra, ..ClusterOptions::default() })
}

pub fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() as i64
}

/// A line of `produce --input json`.
pub fn record(key: Option<&str>, value: Option<&str>, headers: &[(&str, &str)]) -> String {
    let headers: Vec<_> = headers.iter().map(|(key, value)| json!({"key": key, "value": value})).collect();
    format!("{}\n", json!({"key": key, "value": value, "headers": headers}))
}

pub fn produce(cluster: &Cluster, topic: &str, records: &[String]) {
    cluster.cli_with(&["produce", topic, "--input", "json"], records.concat().as_bytes()).ok();
}

#[track_caller]
pub fn eventually<T>(cluster: &Cluster, what: &str, check: impl FnMut() -> Result<T, String>) -> T {
    wait::until(what, RECOVERY, check).unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()))
}

/// The records of a topic, once there are at least so many.
#[track_caller]
pub fn records(cluster: &Cluster, topic: &str, count: usize) -> Vec<Value> {
    eventually(cluster, &format!("{count} records in {topic}"), || {
        let read = cluster.cli(&["consume", topic, "--from-beginning", "--to-end", "--output", "json"]);
        let all: Vec<Value> = read.out.lines().map(|line| line.parse().expect("it is JSON")).collect();
        if read.code == Some(0) && all.len() >= count { Ok(all) } else { Err(format!("{read:?}")) }
    })
}

pub fn values(records: &[Value]) -> Vec<&str> {
    records.iter().map(|record| record["value"].as_str().unwrap_or("null")).collect()
}

/// What `topics describe` says of the schedule, once so many records wait.
#[track_caller]
pub fn wait_waiting(cluster: &Cluster, topic: &str, count: u64) -> Value {
    eventually(cluster, &format!("{count} records to wait in {topic}"), || {
        let schedule = cluster.describe(topic)?["schedule"].take();
        let is_there = schedule["waiting"] == count && schedule["is_complete"] == true;
        if is_there { Ok(schedule) } else { Err(schedule.to_string()) }
    })
}

fn alter(cluster: &Cluster, topic: &str, config: &str) -> vltava_tests::cli::CommandOutput {
    cluster.cli(&["configs", "alter", "--topic", topic, "--add-config", config])
}

#[test]
fn records_appear_when_they_are_due_unless_they_are_replaced() {
    let mut cluster = single("");
    create(&cluster, ORDERS, 1, 1, &[]);
    create(&cluster, LATER, 1, 1, &[]);
    produce(&cluster, LATER, &[record(None, Some("from before"), &[("deliver-after", "whenever")])]);
    alter(&cluster, LATER, TO_ORDERS).ok();
    wait_waiting(&cluster, LATER, 0);

    let (due_ms, in_an_hour) = (now_ms() + 1_500, [("deliver-after", "1h")]);
    produce(
        &cluster,
        LATER,
        &[
            record(Some("a"), Some("at"), &[("trace", "7"), ("deliver-at", &due_ms.to_string())]),
            record(Some("a"), Some("overdue"), &[("deliver-at", "2001-02-03T04:05:06+01:00")]),
            record(None, Some("far"), &[("deliver-at", "2999-01-01T00:00:00Z")]),
            record(Some("b"), Some("replaced"), &in_an_hour),
            record(Some("c"), Some("cancelled"), &in_an_hour),
            record(Some("c"), Some("cancelled, too"), &in_an_hour),
        ],
    );
    let copies = records(&cluster, ORDERS, 2);
    assert_eq!(values(&copies), ["overdue", "at"]);
    let headers =
        json!([{"key": "trace", "value": "7"}, {"key": "delivered-at", "value": due_ms.to_string()}]);
    assert_eq!((&copies[1]["key"], &copies[1]["headers"]), (&json!("a"), &headers));
    assert!(copies[1]["timestamp_ms"].as_i64() >= Some(due_ms), "{copies:?}");
    let schedule = wait_waiting(&cluster, LATER, 4);
    assert_eq!(schedule["last_due_ms"], 32_472_144_000_000_i64);
    assert!(schedule["next_due_ms"].as_i64().is_some_and(|next| (next - due_ms - 3_600_000).abs() < 60_000));

    let replace = [("deliver-replace", "")];
    produce(&cluster, LATER, &[record(Some("c"), None, &replace), record(Some("b"), Some("new"), &replace)]);
    wait_waiting(&cluster, LATER, 1);
    let described = cluster.cli(&["topics", "describe", LATER]).ok();
    assert!(described.contains("Delivers to: orders  Waiting: 1  Next: 2999-"), "{described}");
    let metrics = cluster.page(1, "/metrics").expect("it is served");
    assert!(
        metrics.contains(r#"vltava_schedule_waiting_records{topic="later",partition="0"} 1"#),
        "{metrics}"
    );

    // A ladder, whose last rung was there before the restart.
    cluster.restart(1);
    create(&cluster, "retry", 1, 1, &["deliver.to=later", "deliver.after.ms=300"]);
    let sent_ms = now_ms();
    produce(&cluster, "retry", &[record(None, Some("climbed"), &[])]);
    let copies = records(&cluster, ORDERS, 4);
    assert_eq!(values(&copies), ["overdue", "at", "new", "climbed"]);
    assert!(copies[3]["timestamp_ms"].as_i64() >= Some(sent_ms + 300), "{copies:?}");
    wait_waiting(&cluster, LATER, 1);
    cluster.assert_healthy();
}

#[test]
fn bad_headers_and_targets_are_refused_at_once() {
    let mut cluster = single("");
    create(&cluster, LATER, 1, 1, &[TO_ORDERS]);
    create(&cluster, ORDERS, 1, 1, &["deliver.to=archive"]);
    for (header, said) in [
        ("deliver-at=tomorrow", "deliver-at"),
        ("deliver-at=2030-01-01T00:00:00", "with its zone"),
        ("deliver-at=1900000000", "looks like seconds"),
        ("deliver-after=90", "deliver-after"),
        ("deliver-after=99999999999999999999d", "9999"),
        ("deliver-replace=true", "no key"),
    ] {
        let refused = cluster.cli_with(&["produce", LATER, "--header", header], b"one\n");
        assert!(refused.code != Some(0) && refused.err.contains(said), "{header}: {refused:?}");
    }
    assert_eq!(records(&cluster, LATER, 0), [] as [Value; 0]);

    let closes_loop = cluster.cli(&["topics", "create", "archive", "--config", "deliver.to=later"]);
    assert!(closes_loop.err.contains("archive -> later -> orders -> archive"), "{closes_loop:?}");
    for (config, said) in [
        ("deliver.to=later", "loop"),
        ("deliver.to=__consumer_offsets", "deliver.to"),
        ("deliver.to=no such name", "deliver.to"),
        ("cleanup.policy=compact", "exclude each other"),
        ("deliver.after.ms=-1", "deliver.after.ms"),
    ] {
        let refused = alter(&cluster, LATER, config);
        assert!(refused.code != Some(0) && refused.err.contains(said), "{config}: {refused:?}");
    }
    cluster.assert_healthy();
}

#[test]
fn iso_8601_is_accepted_and_an_implausible_number_gets_a_warning() {
    let cluster = single("");
    create(&cluster, ORDERS, 1, 1, &[]);
    create(&cluster, LATER, 1, 1, &[TO_ORDERS]);
    let headers =
        [("deliver-after", "PT5H"), ("deliver-at", "2999-01-01T01:00+0100"), ("deliver-after", "0.1s")];
    produce(&cluster, LATER, &headers.map(|header| record(None, Some(header.1), &[header])));
    records(&cluster, ORDERS, 1);
    assert_eq!(wait_waiting(&cluster, LATER, 2)["last_due_ms"], 32_472_144_000_000_i64);

    let produced = cluster.cli_with(&["produce", LATER, "--header", "deliver-at=60000"], b"at once\n");
    let consumed = cluster.cli(&["find", LATER, "--since", "60000"]);
    for output in [produced.err, consumed.err] {
        assert!(output.contains("is read as 1970-01-01T00:01:00Z"), "{output}");
    }
    assert_eq!(values(&records(&cluster, ORDERS, 2)), ["0.1s", "at once"]);
    eventually(&cluster, "the broker's warning", || {
        cluster.logs().contains("deliver-at=60000 is read as").then_some(()).ok_or(String::new())
    });
}

#[test]
fn a_target_that_is_missing_or_refuses_records_is_named_and_loses_none() {
    let mut cluster = single("");
    create(&cluster, LATER, 1, 1, &[TO_ORDERS]);
    let large = "x".repeat(5_000);
    produce(&cluster, LATER, &["first", &large, "last"].map(|value| record(None, Some(value), &[])));
    wait_warned(&cluster, "delivery-held", LATER);
    assert!(cluster.cli(&["cluster", "health"]).out.contains("vltava topics create orders"));

    create(&cluster, ORDERS, 1, 1, &["max.message.bytes=1000"]);
    wait_cleared(&cluster, "delivery-held");
    wait_warned(&cluster, "delivery-refused", "1 in later-0, from offset 1 on");
    assert_eq!(values(&records(&cluster, ORDERS, 2)), ["first", "last"]);

    cluster.restart(1);
    assert_eq!(wait_waiting(&cluster, LATER, 0)["refused"], 1);
    alter(&cluster, ORDERS, "max.message.bytes=10000").ok();
    wait_cleared(&cluster, "delivery-refused");
    assert_eq!(values(&records(&cluster, ORDERS, 3)), ["first", "last", &large]);
    cluster.assert_healthy();
}

#[test]
fn records_go_only_where_the_user_who_set_the_target_may_write() {
    let options = ClusterOptions { nodes: vec![Role::Both], closed: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::with(options);
    create(&cluster, ORDERS, 1, 1, &[]);
    cluster.cli_with(&["users", "create", "alice"], b"her password").ok();
    let alice = cluster.login("alice", "her password");
    let acl = |change: &[&str], operation, topic| {
        let ran = cluster.cli(
            &[&["acls"], change, &["--allow", "alice", "--operation", operation, "--topic", topic]].concat(),
        );
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.err
    };
    acl(&["add"], "all", LATER);
    // The cluster does not believe whom a request names as its author.
    let create = [
        "topics",
        "create",
        LATER,
        "--config",
        TO_ORDERS,
        "--config",
        "deliver.set.by=User:CN=admin@127.0.0.1",
    ];
    let answered = |said: &str| {
        eventually(&cluster, said, || {
            let ran = cluster.cli_as(Some(&alice), &create, b"");
            if ran.err.contains(said) || ran.out.contains(said) { Ok(()) } else { Err(format!("{ran:?}")) }
        });
    };
    answered("which deliver.to needs");
    acl(&["add"], "write", ORDERS);
    answered("already exists");
    produce(&cluster, LATER, &[record(None, Some("allowed"), &[])]);
    records(&cluster, ORDERS, 1);

    let warning = acl(&["remove", "--yes"], "write", ORDERS);
    assert!(warning.contains("vltava topics alter later --config deliver.to=orders"), "{warning}");
    eventually(&cluster, "the hold", || {
        let schedule = cluster.describe(LATER)?["schedule"].to_string();
        if schedule.contains("User:alice@") { Ok(()) } else { Err(schedule) }
    });
    produce(&cluster, LATER, &[record(None, Some("held"), &[])]);
    wait_warned(&cluster, "delivery-held", LATER);
    assert_eq!(values(&records(&cluster, ORDERS, 1)), ["allowed"]);
    alter(&cluster, LATER, TO_ORDERS).ok();
    assert_eq!(values(&records(&cluster, ORDERS, 2)), ["allowed", "held"]);
    cluster.assert_healthy();
}

#[test]
fn a_record_that_waits_outlasts_retention_and_keeps_no_other_on_disk() {
    let mut cluster = single("log.cleaner.backoff.ms = 200\nlog.retention.check.interval.ms = 200");
    create(&cluster, ORDERS, 1, 1, &[]);
    create(&cluster, LATER, 1, 1, &[TO_ORDERS, "retention.ms=1", "segment.ms=100"]);
    produce(&cluster, LATER, &[record(Some("k"), Some("waits"), &[("deliver-after", "3650d")])]);
    produce(&cluster, LATER, &vec![record(Some("k"), Some("passes"), &[]); 1_000]);
    eventually(&cluster, "the delivered records to be removed", || {
        // Only sealed segments are cleaned.
        produce(&cluster, LATER, &[record(None, Some("seals"), &[])]);
        let left = records(&cluster, LATER, 1);
        assert_eq!(left[0]["value"], "waits");
        if values(&left).contains(&"passes") { Err(format!("{} are left", left.len())) } else { Ok(()) }
    });
    cluster.kill(1);
    cluster.spawn(1);
    cluster.wait_ready();
    wait_waiting(&cluster, LATER, 1);
    assert_eq!(values(&records(&cluster, ORDERS, 1_000)).iter().filter(|it| **it == "passes").count(), 1_000);

    cluster.cli(&["topics", "delete-records", LATER, "--partition", "0", "--before-offset", "1"]).ok();
    wait_waiting(&cluster, LATER, 0);
    cluster.assert_healthy();
}

#[test]
fn each_record_appears_once_and_not_early_whichever_node_dies() {
    const ROUND: usize = 2_000;
    const SPREAD: Duration = Duration::from_secs(3);
    let mut cluster = three("offsets.topic.num.partitions = 2");
    create(&cluster, ORDERS, 2, 3, &[]);
    create(&cluster, LATER, 3, 3, &[TO_ORDERS]);
    for (round, victim) in cluster.ids().into_iter().enumerate() {
        wait_in_sync(&cluster, LATER, 3, 3);
        wait_in_sync(&cluster, ORDERS, 2, 3);
        wait_in_sync(&cluster, "__schedule_state", 2, 3);
        let first_ms = now_ms();
        let due = |number: usize| {
            let due_ms = (first_ms + (SPREAD * number as u32 / ROUND as u32).as_millis() as i64).to_string();
            record(Some(&format!("{round}.{number}")), Some(&due_ms), &[("deliver-at", &due_ms)])
        };
        produce(&cluster, LATER, &(0..ROUND).map(due).collect::<Vec<_>>());
        records(&cluster, ORDERS, round * ROUND + 1);
        cluster.kill(victim);
        wait_waiting(&cluster, LATER, 0);
        cluster.spawn(victim);
        cluster.wait_ready();
    }
    let copies = records(&cluster, ORDERS, 3 * ROUND);
    let keys: std::collections::BTreeSet<_> = copies.iter().map(|copy| copy["key"].as_str()).collect();
    assert_eq!((copies.len(), keys.len()), (3 * ROUND, 3 * ROUND));
    for (copy, due_ms) in copies.iter().zip(values(&copies)) {
        assert!(copy["timestamp_ms"].as_i64() >= due_ms.parse().ok(), "{copy}");
    }
    cluster.assert_healthy();
}
