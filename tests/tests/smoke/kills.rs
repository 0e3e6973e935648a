//! The main path of the `kills` scenarios.

use std::time::Duration;

use vltava_tests::fixtures::kills::{PARTITIONS, SOME, TOPIC, Victim, round};
use vltava_tests::fixtures::support::{conclude, create, number, progress, rng, three, wait_in_sync};
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::machine;

#[test]
fn a_whole_cluster_that_is_killed_at_once_comes_back_with_everything() {
    let mut rng = rng("all at once");
    let mut cluster = three("");
    create(&cluster, TOPIC, PARTITIONS, 3, &[]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, PARTITIONS));
    for _ in 0..number("VLTAVA_ROUNDS", 3) {
        progress(&cluster, &load, SOME);
        round(&mut cluster, &load, Victim::All, &mut rng);
    }
    wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
    conclude(&mut cluster, load, "all at once", TOPIC, PARTITIONS);
}

#[test]
fn a_killed_leader_is_replaced_within_a_moment() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 1, 3, &[]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 1));
    progress(&cluster, &load, SOME);
    // Kill the leader that is not the active controller, so that one failover is measured and not two.
    let controller = cluster.controller();
    let mut leader = cluster.leader(TOPIC, 0);
    if leader == controller {
        cluster.restart(leader);
        cluster.wait_ready();
        wait_in_sync(&cluster, TOPIC, 1, 3);
        leader = cluster.leader(TOPIC, 0);
    }
    progress(&cluster, &load, SOME);
    load.longest_gap();
    cluster.kill(leader);
    progress(&cluster, &load, SOME);
    let gap = load.longest_gap();
    eprintln!("a leader was killed: no acks for {gap:?} (controller {controller}, leader {leader})");
    // Closed connections reveal a dead process long before its session of three seconds expires.
    assert!(
        gap < machine::allow_for_load(Duration::from_secs(3)),
        "{gap:?} without an ack\n{}",
        cluster.logs()
    );
    cluster.wait_isr(TOPIC, 0, 2);
    cluster.spawn(leader);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    conclude(&mut cluster, load, "failover", TOPIC, 1);
}
