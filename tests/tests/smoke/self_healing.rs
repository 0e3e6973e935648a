//! The main path of the `self_healing` scenarios.

use vltava_tests::fixtures::move_commands::ask;
use vltava_tests::fixtures::support::{conclude, create, progress, wait_in_sync};
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, ClusterOptions, Role};

const TOPIC: &str = "orders";
const PARTITIONS: u32 = 4;
const LOST: u32 = 5;

#[test]
fn a_lost_brokers_replicas_are_rebuilt_without_an_operator() {
    let mut cluster = Cluster::with(ClusterOptions {
        nodes: vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker, Role::Broker],
        // The test machine's disk may be nearly full.
        extra: "self.healing.broker.delay.ms = 1000\nself.healing.disk.max.percent = 99".to_owned(),
        ..ClusterOptions::default()
    });
    create(&cluster, TOPIC, PARTITIONS, 3, &[]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, PARTITIONS));
    progress(&cluster, &load, 200);

    cluster.kill(LOST);
    cluster.eventually("the repair to end", || {
        let status = ask(&cluster, "healing status");
        let ended = &status["recent"][0];
        let is_repaired =
            ended["kind"] == "lost-broker" && ended["node"] == LOST && ended["complete"] == true;
        is_repaired.then_some(()).ok_or_else(|| status.to_string())
    });
    wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
    // This is refused while the broker has a replica.
    ask(&cluster, &format!("brokers unregister {LOST}"));
    assert_eq!(ask(&cluster, "cluster health --wait --timeout 1m")["healthy"], true);

    progress(&cluster, &load, 200);
    conclude(&mut cluster, load, "lost broker", TOPIC, PARTITIONS);
}
