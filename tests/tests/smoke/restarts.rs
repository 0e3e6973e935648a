//! The main path of the `restarts` scenarios.

use std::time::Duration;

use vltava_tests::fixtures::restarts::{PARTITIONS, SOME, TOPIC, wipe};
use vltava_tests::fixtures::support::{
    assert_replicas_agree, conclude, create, progress, three, wait_in_sync,
};
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, machine};

fn under_load(extra: &str) -> (Cluster, Load) {
    let cluster = three(extra);
    create(&cluster, TOPIC, PARTITIONS, 3, &[]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, PARTITIONS));
    progress(&cluster, &load, SOME);
    (cluster, load)
}

#[test]
fn a_rolling_restart_hands_over_and_loses_nothing() {
    let (mut cluster, load) = under_load("");
    for id in cluster.ids() {
        load.longest_gap();
        let code = cluster.terminate(id);
        assert_eq!(code, Some(0), "node {id}\n{}", cluster.logs());
        let gap = load.longest_gap();
        progress(&cluster, &load, SOME);
        eprintln!("node {id} ended in order: no acks for {gap:?}");
        // A handover waits for no timeout, so the gap is shorter than a session.
        assert!(
            gap < machine::allow_for_load(Duration::from_secs(3)),
            "{gap:?} without an ack\n{}",
            cluster.logs()
        );
        cluster.spawn(id);
        cluster.wait_ready();
        wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
    }
    conclude(&mut cluster, load, "rolling restart", TOPIC, PARTITIONS);
}

/// Kills a broker and empties its log directories: it copies everything again, and is not in sync until then.
#[test]
fn a_replaced_disk_of_a_leader_loses_nothing() {
    let (mut cluster, load) = under_load("leader.imbalance.check.interval.seconds = 2");
    for _ in 0..2 {
        let leader = cluster.leader(TOPIC, 0);
        cluster.kill(leader);
        wipe(&cluster.log_dirs(leader));
        cluster.spawn(leader);
        progress(&cluster, &load, SOME);
        cluster.wait_ready();
        wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
        eprintln!("broker {leader} came back without its disk; {} acks", load.acked());
    }
    conclude(&mut cluster, load, "replaced disk", TOPIC, PARTITIONS);
    assert_replicas_agree(&mut cluster, "replaced disk", TOPIC, PARTITIONS);
}
