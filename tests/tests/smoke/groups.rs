//! The main path of the `groups` scenarios.

use vltava_tests::cluster::{Node, http_get};
use vltava_tests::fixtures::groups::{GROUP, Member, TOPIC, describe, read_to};
use vltava_tests::fixtures::support::{RECOVERY, create, three};
use vltava_tests::{Cluster, wait};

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
