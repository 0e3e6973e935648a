//! The cluster for the pairs with follower reads: one broker leads everything, and the clients are in the other's rack.

use vltava_tests::cluster::http_get;
use vltava_tests::fixtures::support::PATIENT;
use vltava_tests::{Cluster, ClusterOptions, Role};

use super::{POLL_INTERVAL, TIMEOUT};

pub const NODE: u32 = 2;
pub const RACK: &str = "b";

pub fn start_cluster(config: &str) -> Cluster {
    let nodes = vec![Role::Both, Role::Broker];
    let extra = format!("{PATIENT}\noffsets.topic.num.partitions = 1\n{config}");
    let mut cluster =
        Cluster::prepare(ClusterOptions { nodes, extra, has_registry: true, ..ClusterOptions::default() });
    for (node, rack) in [(1, "a"), (NODE, RACK)] {
        cluster.configure(node, &format!("broker.rack = {rack:?}"));
        cluster.spawn(node);
    }
    cluster.wait_ready();
    for config in ["leader.preferred.racks=a", "min.insync.racks=2"] {
        cluster.cli(&["configs", "alter", "--cluster", "--add-config", config]).ok();
    }
    cluster
}

/// Waits until the broker has served records of a topic. Returns `false` after the timeout.
pub async fn wait_for_reads(http_port: u16, topic: &str) -> bool {
    let series = format!("vltava_topic_fetched_records_total{{topic={topic:?}}} ");
    let served = async {
        loop {
            let page = tokio::task::spawn_blocking(move || http_get(http_port, "/metrics")).await;
            let page = page.expect("the request does not panic").expect("the follower responds");
            let value = page.lines().find_map(|line| line.strip_prefix(&series));
            if value.is_some_and(|value| value.parse::<f64>().expect("it is a number") > 0.0) {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(TIMEOUT, served).await.is_ok()
}
