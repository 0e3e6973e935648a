//! Nodes that are reached by IPv6 addresses, and one that advertises an address that clients can't reach.

use std::fs;
use std::net::TcpListener;

use vltava_tests::{Cluster, ClusterOptions, Role, cli, machine};

#[test]
fn a_cluster_on_ipv6_addresses_replicates_and_serves() {
    if TcpListener::bind("[::1]:0").is_err() {
        return machine::skip("this machine has no IPv6");
    }
    let mut cluster = Cluster::prepare(ClusterOptions::default());
    for id in cluster.ids() {
        let mut config = fs::read_to_string(cluster.config(id)).expect("it was written");
        for before in ["GRPC://", "CONTROLLER://", "@"] {
            config = config.replace(&format!("{before}127.0.0.1:"), &format!("{before}[::1]:"));
        }
        fs::write(cluster.config(id), config).expect("it can be written");
        cluster.spawn(id);
    }
    cluster.wait_ready();
    let servers = format!("[::1]:{}", cluster.node(1).grpc);
    let create = ["topics", "create", "t", "--partitions", "3", "--replication-factor", "3"];
    cli::run(&servers, &create, b"").ok();
    cli::run(&servers, &["produce", "t"], b"one\ntwo\nthree\n").ok();
    let read = ["consume", "t", "--from-beginning", "--max-messages", "3", "--timeout-ms", "20000"];
    let out = cli::run(&servers, &read, b"").ok();
    let mut lines: Vec<&str> = out.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["one", "three", "two"]);
    let brokers = cli::run(&servers, &["brokers", "list"], b"").ok();
    assert!(brokers.contains(&format!("GRPC://[::1]:{}", cluster.node(2).grpc)), "{brokers}");
    cluster.assert_healthy();
}

/// As behind a tunnel or a published port: the bootstrap broker responds, but advertises an address of its
/// own network.
#[test]
fn an_unreachable_advertised_address_is_reported_with_advice() {
    let options = ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() };
    let mut cluster = Cluster::prepare(options);
    let (grpc, closed) = (cluster.node(1).grpc, vltava_cluster::free_port());
    let config = fs::read_to_string(cluster.config(1)).expect("it was written");
    let changed = |line: &str| match line.starts_with("advertised.listeners") {
        true => line.replace(&format!("GRPC://127.0.0.1:{grpc}"), &format!("GRPC://127.0.0.1:{closed}")),
        false => line.to_owned(),
    };
    let lines: Vec<_> = config.lines().map(changed).collect();
    fs::write(cluster.config(1), lines.join("\n")).expect("it can be written");
    cluster.spawn(1);
    cluster.wait_ready();
    cluster.cli(&["topics", "create", "t", "--partitions", "1", "--replication-factor", "1"]).ok();
    let ran = cluster.cli_with(&["--timeout", "4s", "produce", "t"], b"one\n");
    assert_eq!(ran.code, Some(5), "{}", ran.err);
    let closed = format!("127.0.0.1:{closed}");
    for words in [&closed, "`advertised.listeners`", "advertise addresses that this client can reach"] {
        assert!(ran.err.contains(words), "{words}: {}", ran.err);
    }
    cluster.assert_healthy();
}
