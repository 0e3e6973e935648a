//! Topics with `deliver.to`: when their records appear, what is refused, and what holds records back.

use std::time::Duration;

use serde_json::Value;
use vltava_tests::fixtures::scheduled_delivery::{
    LATER, ORDERS, TO_ORDERS, alter, eventually, now_ms, produce, record, records, single, values,
    wait_waiting,
};
use vltava_tests::fixtures::support::{create, three, wait_in_sync};
use vltava_tests::fixtures::warnings::{wait_cleared, wait_warned};
use vltava_tests::{Cluster, ClusterOptions, Role};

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
