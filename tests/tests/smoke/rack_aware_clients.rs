//! The main path of the `rack_aware_clients` scenarios.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::runtime::Runtime;
use vltava_client::{Client, Consumer, ConsumerOptions, Subscription};
use vltava_tests::fixtures::rack_aware_clients::{TOPIC, reassign, two_racks};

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
