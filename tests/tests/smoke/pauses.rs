//! The main path of the `pauses` scenarios.

use vltava_tests::fixtures::support::{
    assert_replicas_agree, conclude, create, progress, three, wait_in_sync,
};
use vltava_tests::load::{Load, LoadOptions};

const TOPIC: &str = "pauses";
const SOME: u64 = 200;

#[test]
fn a_stopped_leader_is_replaced_and_acknowledges_nothing_when_it_wakes_up() {
    let mut cluster = three("leader.imbalance.check.interval.seconds = 600");
    create(&cluster, TOPIC, 1, 3, &[]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 1));
    for _ in 0..2 {
        progress(&cluster, &load, SOME);
        let leader = cluster.leader(TOPIC, 0);
        load.longest_gap();
        cluster.pause(leader);
        // Progress alone shows no election: acknowledgements may have been on their way.
        let other = cluster.wait_partition(TOPIC, 0, "another leader", |partition| {
            partition["leader"].as_u64().filter(|id| *id != u64::from(leader))
        });
        progress(&cluster, &load, SOME);
        eprintln!("leader {leader} was stopped: no acks for {:?}", load.longest_gap());
        // Appends from producers with stale metadata wait in its socket: it must not acknowledge them as
        // leader.
        cluster.resume(leader);
        wait_in_sync(&cluster, TOPIC, 1, 3);
        progress(&cluster, &load, SOME);
        eprintln!("leader {leader} woke up beside {other}");
    }
    conclude(&mut cluster, load, "stopped leader", TOPIC, 1);
    assert_replicas_agree(&mut cluster, "stopped leader", TOPIC, 1);
}
