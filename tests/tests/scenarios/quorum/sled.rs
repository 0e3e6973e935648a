//! Controllers whose sled store is behind its witness.

use std::fs;
use std::path::PathBuf;

use vltava_tests::Cluster;
use vltava_tests::fixtures::machines::{TOPIC, consume, produce, wait_healthy};
use vltava_tests::fixtures::quorum::{directory, wait_quorum};
use vltava_tests::fixtures::store_identity::copy;
use vltava_tests::fixtures::support::{SLED, create, three};

fn store(cluster: &Cluster, id: u32) -> PathBuf {
    cluster.data(id).join("metadata/log")
}

fn lose_store(cluster: &mut Cluster, id: u32) {
    cluster.kill(id);
    fs::remove_dir_all(store(cluster, id)).expect("the store exists");
}

fn voter_directories(cluster: &Cluster) -> [Option<String>; 3] {
    let quorum = wait_quorum(cluster, "a quorum", |_| true);
    [1, 2, 3].map(|id| directory(&quorum, id))
}

#[test]
fn each_voter_in_turn_recovers_from_its_peers_under_its_own_identity() {
    let mut cluster = three(SLED);
    let before = voter_directories(&cluster);
    create(&cluster, TOPIC, 1, 3, &[]);
    let records = produce(&cluster, TOPIC, "a");
    // The leader remembers what the followers had stored. It goes last, so that repaired voters elect its successor.
    let active = cluster.controller();
    let mut ids = cluster.ids();
    ids.sort_by_key(|id| *id == active);
    for id in ids {
        lose_store(&mut cluster, id);
        cluster.spawn(id);
        wait_healthy(&mut cluster);
        assert!(cluster.log(id).contains("the sled store was repaired"), "{}", cluster.logs());
    }
    assert_eq!(voter_directories(&cluster), before);
    assert_eq!(consume(&cluster, TOPIC), records);
}

#[test]
fn a_voter_that_is_behind_does_not_elect_a_peer_that_lacks_committed_entries() {
    let mut cluster = three(SLED);
    let old = cluster.scratch().join("old-store");
    cluster.kill(1);
    copy(&store(&cluster, 1), &old);
    cluster.spawn(1);
    wait_healthy(&mut cluster);
    cluster.kill(3);
    cluster.cli(&["topics", "create", TOPIC, "--replica-assignment", "1:2"]).ok();
    let records = produce(&cluster, TOPIC, "a");
    cluster.kill(2);
    lose_store(&mut cluster, 1);
    fs::rename(old, store(&cluster, 1)).unwrap();
    cluster.spawn(1);
    cluster.spawn(3);
    let refused =
        cluster.cli(&["topics", "create", "early", "--replica-assignment", "3", "--timeout", "10s"]);
    assert_ne!(refused.code, Some(0), "{}", cluster.logs());
    assert!(cluster.log(1).contains("behind its witness"), "{}", cluster.logs());
    cluster.spawn(2);
    wait_healthy(&mut cluster);
    assert_eq!(consume(&cluster, TOPIC), records);
}

#[test]
fn a_majority_that_is_behind_refuses_to_start() {
    let mut cluster = three(SLED);
    let active = cluster.controller();
    let followers = Vec::from_iter(cluster.ids().into_iter().filter(|id| *id != active));
    for &id in &followers {
        lose_store(&mut cluster, id);
    }
    // The wait for an active controller is a multiple of the election timeout.
    let short_wait =
        ["election.timeout.ms=60", "heartbeat.interval.ms=20"].map(|it| format!("controller.quorum.{it}"));
    for id in followers {
        let output = cluster.try_server(id, &short_wait);
        assert_eq!(output.code, Some(1), "{}", output.err);
        assert!(output.err.contains("it is not the active controller"), "{}", output.err);
        assert!(output.err.contains("from a backup"), "{}", output.err);
    }
}
