//! The main path of the `health` scenarios.

use serde_json::json;
use vltava_tests::fixtures::health::{TOPIC, health, wait_health, warnings};
use vltava_tests::fixtures::support::{RECOVERY, create, three, wait_in_sync};
use vltava_tests::{Cluster, wait};

fn leaders(cluster: &Cluster, topic: &str) -> Vec<u64> {
    let described = cluster.describe(topic).expect("it is there");
    let partitions = described["partitions"].as_array().expect("it is a list");
    partitions.iter().map(|partition| partition["leader"].as_u64().unwrap_or(0)).collect()
}

#[test]
fn a_drained_broker_stays_drained_until_it_is_put_back() {
    let mut cluster =
        three("auto.leader.rebalance.enable = true\nleader.imbalance.check.interval.seconds = 1");
    create(&cluster, TOPIC, 6, 3, &[]);
    wait_in_sync(&cluster, TOPIC, 6, 3);
    cluster.cli(&["brokers", "drain", "3"]).ok();
    assert!(!leaders(&cluster, TOPIC).contains(&3));
    let listed = cluster.cli(&["brokers", "list", "--output", "json"]).json();
    assert_eq!(
        (&listed["brokers"][2]["drained"], &listed["brokers"][2]["leaders"]),
        (&json!(true), &json!(0))
    );
    let warned = health(&cluster);
    assert!(warned["healthy"] == true && warnings(&warned).contains(&"drained"), "{warned}");

    // It gets no leadership from new topics, a rebalance, the loss of another broker, or its own restart.
    create(&cluster, "later", 6, 3, &[]);
    cluster.cli(&["rebalance", "--leaders-only"]).ok();
    assert!(![leaders(&cluster, TOPIC), leaders(&cluster, "later")].concat().contains(&3));
    assert_eq!(cluster.terminate(3), Some(0));
    cluster.spawn(3);
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 6, 3);
    wait_in_sync(&cluster, "later", 6, 3);
    cluster.kill(2);
    let moved = wait::until("broker 1 to lead everything", RECOVERY, || {
        let leaders = [leaders(&cluster, TOPIC), leaders(&cluster, "later")].concat();
        if leaders.iter().all(|leader| *leader == 1) { Ok(()) } else { Err(format!("{leaders:?}")) }
    });
    moved.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    cluster.spawn(2);
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 6, 3);
    wait_in_sync(&cluster, "later", 6, 3);

    cluster.cli(&["brokers", "drain", "3", "--undo"]).ok();
    assert!([leaders(&cluster, TOPIC), leaders(&cluster, "later")].concat().contains(&3));
    wait_health(&cluster, "no warning", |health| self::warnings(health).is_empty());
    cluster.assert_healthy();
}
