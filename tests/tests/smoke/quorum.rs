//! The main path of the `quorum` scenarios.

use vltava_tests::Role;
use vltava_tests::fixtures::quorum::{SOME, TOPIC, directory, voters, wait_quorum};
use vltava_tests::fixtures::support::{conclude, create, progress, three, wait_in_sync};
use vltava_tests::load::{Load, LoadOptions};

#[test]
fn a_controller_is_added_and_another_removed_under_load() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 3, 3, &[]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 3));
    progress(&cluster, &load, SOME);
    let new = cluster.add_node(Role::Controller);
    cluster.spawn(new);
    let voter = format!("{new}@127.0.0.1:{}", cluster.node(new).controller);
    cluster.cli(&["quorum", "add", &voter]).ok();
    wait_quorum(&cluster, "four voters", |quorum| voters(quorum) == [1, 2, 3, 4]);
    progress(&cluster, &load, SOME);
    // Remove the active controller itself, which has to hand over.
    let active = cluster.controller();
    cluster.cli(&["quorum", "remove", &active.to_string()]).ok();
    let rest: Vec<u64> = (1..=4).filter(|id| *id != u64::from(active)).collect();
    let quorum = wait_quorum(&cluster, "three voters and a leader among them", |quorum| {
        voters(quorum) == rest && quorum["leader_id"].as_u64().is_some_and(|leader| rest.contains(&leader))
    });
    assert!(directory(&quorum, active).is_none());
    // Without a vote it goes on as an observer, and its broker with it.
    cluster.wait_ready_node(active);
    progress(&cluster, &load, SOME);
    // The new voter counts: the quorum of three survives the loss of an old one.
    let old = cluster.ids().into_iter().find(|id| *id != active && *id != new).expect("one is left");
    cluster.kill(old);
    create(&cluster, "after", 1, 1, &[]);
    cluster.spawn(old);
    cluster.wait_ready_node(old);
    wait_in_sync(&cluster, TOPIC, 3, 3);
    progress(&cluster, &load, SOME);
    conclude(&mut cluster, load, "voters", TOPIC, 3);
}
