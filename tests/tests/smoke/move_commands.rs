//! The main path of the `move_commands` scenarios.

use serde_json::{Value, json};
use vltava_tests::fixtures::move_commands::{TOPIC, ask, grown, refused};
use vltava_tests::fixtures::support::{RECOVERY, wait_in_sync};
use vltava_tests::{Cluster, wait};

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
