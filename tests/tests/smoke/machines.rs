//! The main path of the `machines` scenarios.

use std::fs;

use vltava_tests::fixtures::machines::{TOPIC, wait_healthy, wait_not_ready};
use vltava_tests::fixtures::move_commands::ask;
use vltava_tests::fixtures::support::create;
use vltava_tests::{Cluster, ClusterOptions, Role};

#[test]
fn a_replaced_machine_is_ready_only_when_it_has_its_replicas() {
    let nodes = vec![Role::Both, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 2, &["min.insync.replicas=1"]);
    for _ in 0..5 {
        cluster.cli_with(&["produce", TOPIC], "x".repeat(800_000).as_bytes()).ok();
    }
    ask(&cluster, "configs alter --cluster --add-config follower.rebuild.throttled.rate=1");

    cluster.kill(2);
    fs::remove_dir_all(cluster.data(2)).expect("its disk can be emptied");
    cluster.spawn(2);
    wait_not_ready(&cluster, 2, "copying 1 of the 1 replicas");
    ask(&cluster, "configs alter --cluster --delete-config follower.rebuild.throttled.rate");
    cluster.wait_ready_node(2);
    cluster.wait_isr(TOPIC, 0, 2);
    wait_healthy(&mut cluster);
}
