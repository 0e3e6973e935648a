//! Reads from the replica in a consumer's rack (KIP-392).

mod consumers;
mod protocols;

use std::ops::Range;

use vltava_proto::v1::FetchRequest;
use vltava_tests::{Cluster, ClusterOptions, Role};

use crate::api::Api;

const TOPIC: &str = "orders";

/// The brokers in racks a, b and c.
const LEADER: u32 = 2;
const NEAR: u32 = 3;
const FAR: u32 = 4;
/// The rack of the consumers and of [`NEAR`].
const RACK: &str = "b";

/// Starts a controller and the three brokers, after `adjust` has changed them.
fn start(extra: &str, adjust: impl FnOnce(&mut Cluster)) -> Cluster {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker];
    let mut cluster =
        Cluster::prepare(ClusterOptions { nodes, extra: extra.to_owned(), ..ClusterOptions::default() });
    for (node, rack) in [(LEADER, "a"), (NEAR, RACK), (FAR, "c")] {
        cluster.configure(node, &format!("broker.rack = {rack:?}"));
    }
    adjust(&mut cluster);
    for node in cluster.ids() {
        cluster.spawn(node);
    }
    cluster.wait_ready();
    cluster
}

fn create(cluster: &Cluster, topic: &str, configs: &[&str]) {
    let mut args = vec!["topics", "create", topic, "--replica-assignment", "2:3:4"];
    args.extend(configs.iter().flat_map(|config| ["--config", config]));
    cluster.cli(&args).ok();
    wait_for_redirect(cluster, topic, 0);
}

fn grpc_request(topic: &str, offset: u64) -> FetchRequest {
    FetchRequest { topic: topic.into(), offset, client_rack: RACK.into(), ..FetchRequest::default() }
}

/// Waits until the leader redirects to [`NEAR`], and that broker serves the offset.
fn wait_for_redirect(cluster: &Cluster, topic: &str, offset: u64) {
    for (node, expected) in [(LEADER, Some(NEAR)), (NEAR, None)] {
        let api = Api::new(cluster.node(node).grpc);
        cluster.eventually("a readable follower", || match api.fetch(grpc_request(topic, offset)) {
            Ok(response)
                if response.preferred_read_replica == expected
                    && (node == LEADER || response.high_watermark >= offset) =>
            {
                Ok(())
            }
            other => Err(format!("node {node}: {other:?}")),
        });
    }
}

fn lines(numbers: Range<u64>) -> String {
    numbers.map(|number| format!("{number}\n")).collect()
}

fn produce(cluster: &Cluster, numbers: Range<u64>) {
    cluster.cli_with(&["produce", TOPIC], lines(numbers).as_bytes()).ok();
}

fn reassign(cluster: &Cluster, replicas: &str) {
    cluster
        .cli(&["topics", "reassign", TOPIC, "--partition", "0", "--to", replicas, "--allow-fewer-replicas"])
        .ok();
    cluster.wait_for_propagation();
}

fn sent_bytes(cluster: &Cluster, node: u32, kind: &str, rack: &str) -> u64 {
    let page = cluster.page(node, "/metrics").expect("the node responds");
    let series = format!("vltava_broker_rack_sent_bytes_total{{kind={kind:?},to_rack={rack:?}}} ");
    page.lines()
        .find_map(|line| line.strip_prefix(&series))
        .map_or(0, |value| value.parse().expect("it is a number"))
}
