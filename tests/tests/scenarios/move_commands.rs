//! Moves of replicas as administrators plan, begin, watch, interrupt and cancel them.

use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use vltava_tests::{Cluster, Role, cli, wait};

use crate::support::{RECOVERY, create, three, wait_in_sync};

const TOPIC: &str = "orders";

/// A command's JSON output.
fn ask(cluster: &Cluster, command: &str) -> Value {
    let args: Vec<&str> = command.split(' ').chain(["--output", "json"]).collect();
    cluster.cli(&args).json()
}

/// The message of a command that is refused.
fn refused(cluster: &Cluster, command: &str, code: i32) -> String {
    let ran = cluster.cli(&command.split(' ').collect::<Vec<_>>());
    assert_eq!(ran.code, Some(code), "{command}: {ran:?}");
    ran.err
}

fn broker(cluster: &Cluster, id: u32) -> Option<Value> {
    let listed = ask(cluster, "brokers list");
    let found = listed["brokers"].as_array().expect("it is a list").iter().find(|broker| broker["id"] == id);
    found.cloned()
}

/// The first replicas and the leaders of all partitions.
fn leaders(cluster: &Cluster) -> (Vec<Value>, Vec<Value>) {
    let topic = cluster.describe(TOPIC).expect("it is there");
    let partitions = topic["partitions"].as_array().expect("it is a list");
    partitions.iter().map(|it| (it["replicas"][0].clone(), it["leader"].clone())).unzip()
}

/// A cluster of three nodes with a topic, and a fourth, empty broker.
fn grown(records: usize) -> (Cluster, u32) {
    let mut cluster = three("");
    create(&cluster, TOPIC, 6, 3, &[]);
    cluster.cli_with(&["produce", TOPIC], "0123456789\n".repeat(records).as_bytes()).ok();
    let new = cluster.add_node(Role::Broker);
    cluster.spawn(new);
    cluster.wait_ready();
    (cluster, new)
}

#[test]
fn a_new_broker_is_filled_and_an_old_one_leaves() {
    let (mut cluster, new) = grown(50_000);
    let before = cluster.describe(TOPIC).expect("it is there")["partitions"].clone();
    let plan = ask(&cluster, "rebalance --dry-run");
    let named = plan["partitions"].as_array().expect("it is a list");
    let of_new = plan["brokers"].as_array().expect("it is a list").iter().find(|it| it["id"] == new);
    let of_new = of_new.expect("it is named");
    assert_eq!(of_new["before"]["replicas"], 0, "{plan}");
    // The plan balances bytes, and partitions differ in size: 18 replicas on four brokers are 4 or 5 each,
    // give or take one.
    let share = of_new["after"]["replicas"].clone();
    assert!((3..=6).contains(&share.as_u64().expect("it is a number")), "{plan}");
    let replicas = |partitions: &Value| {
        let partitions = partitions.as_array().expect("it is a list").iter();
        partitions.map(|it| it["replicas"].clone()).collect::<Vec<_>>()
    };
    let now = cluster.describe(TOPIC).expect("it is there")["partitions"].clone();
    assert_eq!(replicas(&now), replicas(&before), "a dry run changes nothing");

    // What was planned can be carried out from a file.
    let file = cluster.scratch().join("plan.json");
    std::fs::write(&file, plan.to_string()).expect("it can be written");
    let moved = ask(&cluster, &format!("topics reassign --file {}", file.display()));
    assert_eq!((&moved["partitions"], &moved["done"]), (&json!(named.len()), &json!(true)), "{moved}");
    let now = cluster.describe(TOPIC).expect("it is there");
    for planned in named {
        let partition = planned["partition"].as_u64().expect("it is a number") as usize;
        assert_eq!(now["partitions"][partition]["replicas"], planned["replicas"], "{planned}");
    }
    let (preferred, leading) = leaders(&cluster);
    assert_eq!(preferred, leading, "the planned leaders lead");

    ask(&cluster, &format!("brokers drain {new}"));
    let drained = broker(&cluster, new).expect("it is there");
    assert_eq!((&drained["leaders"], &drained["replicas"]), (&json!(0), &share), "{drained}");

    // The broker keeps running while it is decommissioned, and can be taken back.
    let left = ask(&cluster, &format!("brokers decommission {new}"));
    assert_eq!((&left["unregistered"], &left["done"]), (&json!(true), &json!(true)), "{left}");
    assert!(broker(&cluster, new).is_none());
    wait_in_sync(&cluster, TOPIC, 6, 3);
    assert!(refused(&cluster, &format!("brokers decommission {new}"), 3).contains("--cancel"));
    ask(&cluster, &format!("brokers decommission {new} --cancel"));
    let back = wait::until("the broker to come back", RECOVERY, || {
        broker(&cluster, new).map(drop).ok_or_else(|| cluster.log(new))
    });
    back.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(broker(&cluster, new).expect("it is there")["cordoned"], false);

    // The last three can't spare one.
    ask(&cluster, &format!("brokers decommission {new}"));
    let few = refused(&cluster, "brokers decommission 3", 1);
    assert!(few.contains("orders-") && few.contains("needs 3 brokers"), "{few}");
    assert_eq!(broker(&cluster, 3).expect("it is there")["cordoned"], false, "a refusal changes nothing");
    cluster.assert_healthy();
}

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
