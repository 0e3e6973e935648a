//! A replaced machine gets its vote and its replicas back without a command.

use std::fs;
use std::time::{Duration, Instant};

use vltava_tests::fixtures::quorum::{SOME, TOPIC, directory, voters, wait_quorum};
use vltava_tests::fixtures::support::{conclude, create, progress, three, wait_in_sync};
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, ClusterOptions, machine};

/// Returns the id of its metadata directory.
fn destroy(cluster: &mut Cluster, id: u32) -> String {
    let old = directory(&wait_quorum(cluster, "the quorum", |_| true), id).expect("it is a voter");
    cluster.kill(id);
    fs::remove_dir_all(cluster.data(id)).expect("its disk can be emptied");
    old
}

fn rejoin(cluster: &mut Cluster, id: u32, old: &str) {
    let started = Instant::now();
    cluster.spawn(id);
    wait_quorum(cluster, "the new directory to vote", |quorum| {
        quorum["leader_id"].is_u64() && directory(quorum, id).is_some_and(|it| it != old)
    });
    cluster.wait_ready();
    let elapsed = started.elapsed();
    eprintln!("node {id} votes after {elapsed:?}");
    assert!(elapsed <= machine::allow_for_load(Duration::from_secs(15)), "{}", cluster.logs());
    wait_in_sync(cluster, TOPIC, 3, 3);
}

/// Each replacement needs the vote of the one before, and no original disk is left at the end.
#[test]
fn every_node_is_replaced_in_turn_under_load() {
    let mut cluster = three("self.healing.disk.max.percent = 99");
    create(&cluster, TOPIC, 3, 3, &["min.insync.replicas=2"]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 3));
    for id in cluster.ids() {
        progress(&cluster, &load, SOME);
        let old = destroy(&mut cluster, id);
        rejoin(&mut cluster, id, &old);
        // A script that was written for the manual procedure.
        cluster.cli(&["quorum", "remove", &id.to_string(), "--directory-id", &old]).ok();
        cluster.cli(&["quorum", "add", &format!("{id}@127.0.0.1:{}", cluster.node(id).controller)]).ok();
    }
    wait_quorum(&cluster, "three voters", |quorum| voters(quorum) == [1, 2, 3]);
    let status = cluster.cli(&["healing", "status", "--output", "json"]).json();
    assert_eq!(status["recent"][0]["kind"], "empty-voter", "{status}");
    let is_audited = |line: &str| line.contains("vltava_audit") && line.contains("has taken over the vote");
    assert!(cluster.ids().into_iter().any(|id| cluster.log(id).lines().any(is_audited)));
    conclude(&mut cluster, load, "replaced nodes", TOPIC, 3);
}

#[test]
fn an_authenticated_node_rejoins_at_another_address() {
    let mut cluster = Cluster::prepare(ClusterOptions::default());
    let secured = cluster.certify();
    for id in cluster.ids() {
        cluster.configure(id, &secured);
        cluster.spawn(id);
    }
    cluster.command_as(Some("admin.properties"));
    cluster.wait_ready();
    create(&cluster, TOPIC, 3, 3, &[]);
    let old = destroy(&mut cluster, 2);
    cluster.move_node(2);
    rejoin(&mut cluster, 2, &old);
    cluster.kill(1);
    wait_quorum(&cluster, "a leader that needs its vote", |quorum| {
        quorum["leader_id"].as_u64().is_some_and(|id| id != 1)
    });
    create(&cluster, "with-its-vote", 1, 1, &[]);
    cluster.assert_healthy();
}
