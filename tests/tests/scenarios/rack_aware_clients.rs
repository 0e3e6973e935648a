//! Group members and producers with a rack use the partitions in it, also after replicas have moved.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Runtime;
use vltava_client::producer::{RackAware, RoundRobin};
use vltava_client::{Client, Consumer, ConsumerOptions, Producer, ProducerOptions, Record, Subscription};
use vltava_tests::{Cluster, ClusterOptions, Role};

const TOPIC: &str = "zoned";

/// Node 1 in rack a has the partitions 1 and 2, and node 2 in rack b has 0 and 3.
fn two_racks() -> Cluster {
    let nodes = vec![Role::Both, Role::Broker];
    let mut cluster = Cluster::prepare(ClusterOptions { nodes, ..ClusterOptions::default() });
    for (id, rack) in [(1, "a"), (2, "b")] {
        cluster.configure(id, &format!("broker.rack = \"{rack}\"\n"));
        cluster.spawn(id);
    }
    cluster.wait_ready();
    cluster.cli(&["topics", "create", TOPIC, "--replica-assignment", "2,1,1,2"]).ok();
    cluster
}

fn reassign(cluster: &Cluster, partition: &str, node: &str) {
    cluster.cli(&["topics", "reassign", TOPIC, "--partition", partition, "--to", node]).ok();
}

#[test]
fn members_get_the_partitions_in_their_rack() {
    let cluster = two_racks();
    let runtime = Runtime::new().unwrap();
    let _context = runtime.enter();
    let client = Client::connect(&cluster.servers()).unwrap();
    let mut members = ["a", "b"].map(|rack| {
        let mut consumer = Consumer::new(client.clone().with_rack(rack), ConsumerOptions::default());
        consumer.subscribe(Subscription::new("g", [TOPIC])).unwrap();
        consumer
    });
    let mut wait_for = |expected: [[u32; 2]; 2]| {
        cluster.eventually("local partitions", || {
            let owned = members.each_mut().map(|member| {
                runtime.block_on(member.poll(Duration::from_millis(50))).unwrap();
                member.subscribed().iter().map(|owned| owned.partition).collect::<BTreeSet<_>>()
            });
            if owned == expected.map(BTreeSet::from) { Ok(()) } else { Err(format!("{owned:?}")) }
        });
    };
    wait_for([[1, 2], [0, 3]]);
    reassign(&cluster, "0", "1");
    reassign(&cluster, "1", "2");
    wait_for([[0, 2], [1, 3]]);
}

#[test]
fn producers_write_to_the_leaders_in_their_rack() {
    let cluster = two_racks();
    let lines = format!("{}\n", "x".repeat(20_000)).repeat(20);
    cluster.cli_with(&["produce", TOPIC, "--rack", "b"], lines.as_bytes()).ok();
    let read = cluster.cli(&["consume", TOPIC, "--from-beginning", "--to-end", "--format", "%p\\n"]).ok();
    assert_eq!(read.lines().collect::<BTreeSet<_>>(), BTreeSet::from(["0", "3"]));

    let runtime = Runtime::new().unwrap();
    let _context = runtime.enter();
    let client = Client::connect(&cluster.servers()).unwrap();
    let [local, unknown] = ["a", "elsewhere"].map(|rack| {
        let partitioner = Arc::new(RackAware(RoundRobin::default()));
        Producer::new(
            client.clone().with_rack(rack),
            ProducerOptions { partitioner, ..ProducerOptions::default() },
        )
    });
    let used_by = |producer: &Producer| -> BTreeSet<u32> {
        let write = |_| runtime.block_on(async { producer.send(Record::new(TOPIC)).await?.await });
        (0..8).map(write).map(|written| written.unwrap().partition.get()).collect()
    };
    assert_eq!(used_by(&local), BTreeSet::from([1, 2]));
    assert_eq!(used_by(&unknown), BTreeSet::from([0, 1, 2, 3]));
    reassign(&cluster, "0", "1");
    cluster.eventually("the new local leader is used", || {
        let used = used_by(&local);
        if used == BTreeSet::from([0, 1, 2]) { Ok(()) } else { Err(format!("{used:?}")) }
    });
}
