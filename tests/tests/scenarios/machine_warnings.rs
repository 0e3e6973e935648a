//! `cluster health` on the certificates and clocks of real nodes, where brokers and controllers are apart.

use std::fs;

use serde_json::Value;
use vltava_tests::fixtures::support::RECOVERY;
use vltava_tests::fixtures::warnings::wait_cleared;
use vltava_tests::{Clocks, Cluster, ClusterOptions, Role, wait};

/// Waits for an entry of `list` whose `field` contains the text.
#[track_caller]
fn wait_for(cluster: &Cluster, list: &str, field: &str, text: &str) {
    let found = wait::until(text, RECOVERY, || {
        let health = cluster.cli(&["cluster", "health", "--output", "json"]).out;
        let parsed: Value = serde_json::from_str(&health).map_err(|error| error.to_string())?;
        let mut entries = parsed[list].as_array().into_iter().flatten();
        entries.any(|it| it[field].as_str().is_some_and(|it| it.contains(text))).then_some(()).ok_or(health)
    });
    found.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}

#[test]
fn clocks_and_certificates_of_brokers_and_of_controllers_are_watched() {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions {
        nodes,
        closed: true,
        clocks: Clocks::Shifted,
        ..ClusterOptions::default()
    });
    cluster.shift_clock(1, 3 * 3600 + 60);
    wait_for(&cluster, "warnings", "what", "the clock of controller 1's machine is 3 hours ahead");
    cluster.shift_clock(1, 0);
    wait_cleared(&cluster, "clock");

    let dir = cluster.scratch().display().to_string();
    cluster.cli(&["security", "renew", "--dir", &dir, "--days", "2"]).ok();
    for node in cluster.ids() {
        wait_for(&cluster, "warnings", "what", &format!("the certificate of node {node} expires in"));
    }
    cluster.cli(&["security", "renew", "--dir", &dir]).ok();
    wait_cleared(&cluster, "certificate");

    // Broker 4 alone gets a certificate that has expired, and a clock by which it still starts with that.
    cluster.kill(4);
    cluster.shift_clock(4, -(9 * 24 + 12) * 3600);
    let expired = cluster.expired();
    let config = fs::read_to_string(cluster.config(4)).expect("it was written");
    let config =
        config.replace("node-127.0.0.1.pem", &expired.join("node-127.0.0.1.pem").display().to_string());
    fs::write(cluster.config(4), config).expect("it can be written");
    cluster.spawn(4);
    wait_for(&cluster, "problems", "remedy", "vltava security renew");
}
