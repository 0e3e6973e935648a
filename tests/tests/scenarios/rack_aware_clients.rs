//! Group members and producers with a rack use the partitions in it, also after replicas have moved.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::runtime::Runtime;
use vltava_client::producer::{RackAware, RoundRobin};
use vltava_client::{Client, Producer, ProducerOptions, Record};
use vltava_tests::fixtures::rack_aware_clients::{TOPIC, reassign, two_racks};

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
