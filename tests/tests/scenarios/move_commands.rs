//! Moves of replicas as administrators plan, begin, watch, interrupt and cancel them.

use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use vltava_tests::fixtures::move_commands::{TOPIC, ask, grown, refused};
use vltava_tests::fixtures::support::{RECOVERY, create, three, wait_in_sync};
use vltava_tests::{cli, wait};

fn interrupt(command: Child) -> (Option<i32>, String) {
    kill_process(Pid::from_child(&command), Signal::INT).expect("it runs");
    let ended = command.wait_with_output().expect("it ends");
    (ended.status.code(), String::from_utf8_lossy(&ended.stderr).into_owned())
}

#[test]
fn an_interrupted_move_goes_on_by_itself_until_it_is_cancelled() {
    // Far more than a broker sends at once.
    let (mut cluster, _) = grown(600_000);
    let args = ["topics", "alter", TOPIC, "--replication-factor", "4", "--throttle", "1"];
    let command = cli::command(&cluster.servers(), &args).spawn().expect("it runs");
    let under_way = || ask(&cluster, "topics reassign --list");
    let begun = wait::until("the move to begin", RECOVERY, || match &under_way()["partitions"] {
        Value::Array(all) if all.len() == 6 => Ok(()),
        other => Err(other.to_string()),
    });
    begun.unwrap_or_else(|error| panic!("{error}"));
    let (code, said) = interrupt(command);
    assert_eq!(code, Some(130), "{said}");
    assert!(said.contains("It continues in the background"), "{said}");
    assert!(
        said.contains("--list --wait --throttle 1\n") && said.contains("alter orders --cancel"),
        "{said}"
    );

    let listed = under_way();
    assert_eq!(
        (listed["partitions"].as_array().map(Vec::len), &listed["max_bytes_per_second"]),
        (Some(6), &json!(1))
    );
    let other = refused(&cluster, "brokers decommission 1", 1);
    assert!(
        other.contains("a move of 6 partitions (orders-") && other.contains("reassign --cancel"),
        "{other}"
    );

    let cancelled = ask(&cluster, "topics alter orders --cancel");
    assert_eq!(cancelled, json!({"cancelled": 6, "done": true}));
    assert_eq!(under_way()["partitions"], json!([]));
    wait_in_sync(&cluster, TOPIC, 6, 3);
    // Waiting with `--throttle` removes the throttle afterwards.
    ask(&cluster, "topics reassign --list --wait --throttle 1");
    // A command's throttle overrides a configured one only while the command runs.
    let bound = "leader.replication.throttled.rate=1000000000";
    cluster.cli(&["configs", "alter", "--cluster", "--add-config", bound]).ok();
    let moved = ask(&cluster, "topics alter orders --replication-factor 4 --throttle 2000000000");
    let configs = cluster.cli(&["configs", "describe", "--cluster"]).out;
    let bounds = configs.lines().find(|line| line.contains("leader.replication.throttled.rate"));
    assert!(bounds.is_some_and(|line| line.contains("1000000000")), "{configs}");
    assert_eq!(
        (&moved["replicas"]["partitions"], &moved["replicas"]["done"]),
        (&json!(6), &json!(true)),
        "{moved}"
    );
    cluster.assert_healthy();
}

#[test]
fn a_topic_that_is_never_fsynced_can_be_moved() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 1, 1, &["flush.messages=1000000"]);
    cluster.cli(&["perf", "produce", TOPIC, "--records", "10000"]).ok();
    // Only records that are no longer in memory wait for the follower's progress.
    let leader = cluster.leader(TOPIC, 0);
    assert_eq!(cluster.terminate(leader), Some(0));
    cluster.spawn(leader);
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 1, 1);
    cluster.cli(&["topics", "alter", TOPIC, "--replication-factor", "2"]).ok();
    wait_in_sync(&cluster, TOPIC, 1, 2);
}
