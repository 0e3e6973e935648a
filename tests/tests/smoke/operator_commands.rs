//! Contexts, undoing a reset of offsets, a second rebalance, and partitions with problems, on one cluster.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use vltava_tests::cli::{self, CommandOutput};
use vltava_tests::fixtures::support::{PATIENT, RECOVERY, create, three, wait_in_sync};
use vltava_tests::{Cluster, wait};

const TOPIC: &str = "orders";
const PARTITIONS: u32 = 9;

#[test]
fn contexts_old_offsets_rebalances_and_problems() {
    let mut cluster = three(PATIENT);
    create(&cluster, TOPIC, PARTITIONS, 3, &[]);
    wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
    for partition in ["0", "1"] {
        cluster.cli_with(&["produce", TOPIC, "--partition", partition], &b"record\n".repeat(100)).ok();
    }
    commands_go_to_the_context_in_force(&cluster);
    a_reset_is_undone_from_its_file(&cluster);
    a_second_rebalance_moves_nothing(&cluster);
    only_problems_are_described(&mut cluster);
}

/// Runs a command as a user with this home, and without `VLTAVA_SERVER` unless it is among `variables`.
fn run(home: &Path, variables: &[(&str, &str)], line: &str) -> CommandOutput {
    let mut command = cli::command("", &line.split(' ').collect::<Vec<_>>());
    command.env_remove("VLTAVA_SERVER").env("VLTAVA_HOME", home).envs(variables.iter().copied());
    command.output().expect("the binary runs").into()
}

#[track_caller]
fn eventually(what: &str, expected: &Value, mut look: impl FnMut() -> Value) {
    let seen = wait::until(what, RECOVERY, || {
        let found = look();
        if found == *expected { Ok(()) } else { Err(format!("{found} instead of {expected}")) }
    });
    seen.unwrap_or_else(|error| panic!("{error}"));
}

fn commands_go_to_the_context_in_force(cluster: &Cluster) {
    let home = &cluster.scratch().join("home");
    let servers = cluster.servers();
    // Its login is gone, so commands that go there fail before they connect.
    let login = cluster.scratch().join("gone.properties");
    fs::write(&login, "security.protocol=PLAINTEXT").expect("it can be written");
    run(home, &[], &format!("context add old --server {servers} --command-config {} --use", login.display()))
        .ok();
    fs::remove_file(login).expect("it is there");
    run(home, &[], &format!("context add prod --server {servers}")).ok();
    assert_eq!(run(home, &[], &format!("context add prod --server {servers}")).code, Some(4));
    assert_eq!(run(home, &[], "context add nowhere").code, Some(2));
    assert_eq!(run(home, &[], "context use prd").code, Some(3));

    let failed = run(home, &[], "topic ls");
    assert!(failed.code == Some(2) && failed.err.contains("context old: "), "{failed:?}");
    run(home, &[], "topic ls --context prod").ok();
    run(home, &[("VLTAVA_CONTEXT", "prod")], "topic ls").ok();
    run(home, &[], &format!("topic ls --server {servers}")).ok();
    run(home, &[("VLTAVA_SERVER", &servers), ("VLTAVA_CONTEXT", "old")], "topic ls").ok();

    run(home, &[], "context use prod").ok();
    let changed = run(home, &[], "topics alter orders --config retention.ms=1d");
    assert!(changed.code == Some(0) && changed.err.starts_with("vltava: context prod ("), "{changed:?}");
    assert!(!run(home, &[], "cluster describe").err.contains("context"));
    let overridden = run(home, &[("VLTAVA_SERVER", &servers)], "context list --output json");
    assert!(overridden.err.contains("unset VLTAVA_SERVER"), "{overridden:?}");
    assert_eq!(overridden.json()["in_force"], Value::Null);
    let left = run(home, &[], "context remove old --output json").json();
    assert_eq!((&left["in_force"], left["contexts"].as_array().map(Vec::len)), (&json!("prod"), Some(1)));
}

fn a_reset_is_undone_from_its_file(cluster: &Cluster) {
    let home = &cluster.scratch().join("home");
    let reset = |flags: &str| run(home, &[], &format!("groups reset-offsets billing --timeout 60s {flags}"));
    let committed = || {
        let described = run(home, &[], "groups describe billing --timeout 60s --output json").json();
        let partitions = described["groups"][0]["partitions"].as_array().cloned().unwrap_or_default();
        json!(partitions.iter().map(|it| &it["committed_offset"]).collect::<Vec<_>>())
    };
    reset("--topic orders:0 --to-offset 40").ok();
    let mistake = reset("--topic orders:0,1 --to-latest --output json");
    let undo =
        mistake.err.lines().find_map(|line| line.strip_prefix("  vltava ")).expect("a command").to_owned();
    let file = mistake.json()["old_offsets_file"].as_str().expect("a path").to_owned();
    assert_eq!(fs::read_to_string(&file).expect("it is there"), "orders,0,40\norders,1,\n");
    assert_eq!(committed(), json!([100, 100]));
    run(home, &[], &undo).ok();
    assert_eq!(committed(), json!([40]));
    eventually("members and lag in the list", &json!([0, 60]), || {
        let listed = run(home, &[], "group ls --output json");
        let listed: Value = serde_json::from_str(&listed.out).unwrap_or_default();
        json!([listed["groups"][0]["member_count"], listed["groups"][0]["lag"]])
    });

    // A file that the user names must be written; the one in the home need not.
    assert_eq!(reset(&format!("--all-topics --to-earliest --save-to {file}")).code, Some(4));
    assert_eq!(committed(), json!([40]));
    let no_directory = Path::new(&file);
    let line = "groups reset-offsets billing --all-topics --to-earliest --timeout 60s";
    let unsaved = run(no_directory, &[("VLTAVA_SERVER", &cluster.servers())], line);
    assert!(unsaved.code == Some(0) && unsaved.err.contains("are not saved"), "{unsaved:?}");
    assert_eq!(committed(), json!([0]));
}

/// The replicas and leaders of all partitions, as one broker knows them.
fn assignments(cluster: &Cluster, broker: u32) -> Value {
    let server = format!("127.0.0.1:{}", cluster.node(broker).grpc);
    let described = cli::run(&server, &["topics", "describe", "--output", "json"], b"").json();
    let topics = described["topics"].as_array().expect("it is a list").iter();
    let partitions = topics.flat_map(|topic| topic["partitions"].as_array().expect("it is a list"));
    partitions.map(|it| json!([it["replicas"], it["leader"]])).collect()
}

/// Waits until all brokers know the same, and each partition's first replica leads.
fn settle(cluster: &Cluster) {
    eventually("the brokers to agree", &json!(true), || {
        let known = [1, 2, 3].map(|broker| assignments(cluster, broker));
        let is_led = known[0].as_array().expect("it is a list").iter().all(|it| it[0][0] == it[1]);
        json!(is_led && known[0] == known[1] && known[1] == known[2])
    });
}

/// Two partitions have had traffic, and the others none.
fn a_second_rebalance_moves_nothing(cluster: &Cluster) {
    let plan: Vec<_> = (0..PARTITIONS)
        .map(|index| json!({"topic": TOPIC, "partition": index, "replicas": [1, 2, 3]}))
        .collect();
    let file = cluster.scratch().join("plan.json");
    fs::write(&file, json!({"version": 1, "partitions": plan}).to_string()).expect("it can be written");
    cluster.cli(&["topics", "reassign", "--file", &file.display().to_string()]).ok();
    let moved = || {
        settle(cluster);
        cluster.cli(&["rebalance", "--output", "json"]).json()["partitions"].clone()
    };
    assert_ne!(moved(), 0);
    assert_eq!(moved(), 0);
}

fn only_problems_are_described(cluster: &mut Cluster) {
    let describe = ["topics", "describe", TOPIC, "--only-problems"];
    assert_eq!(cluster.cli(&describe).ok(), "No partition has a problem.\n");
    assert_eq!(cluster.terminate(3), Some(0));
    eventually("partitions that lack a replica", &json!(PARTITIONS), || {
        json!(cluster.cli(&describe).out.matches("under-replicated").count())
    });
    cluster.assert_healthy();
}
