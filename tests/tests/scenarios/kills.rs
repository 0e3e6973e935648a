//! `kill -9` of any node, repeatedly, under load: nothing acknowledged may be lost.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use vltava_tests::fixtures::kills::{PARTITIONS, SOME, TOPIC, Victim, round};
use vltava_tests::fixtures::support::{
    SLED, assert_replicas_agree, conclude, create, number, progress, rng, three, wait_in_sync,
};
use vltava_tests::load::{Load, LoadOptions};

#[test]
fn nothing_acknowledged_is_lost_to_kill_9_in_a_loop() {
    kill_in_a_loop("");
}

#[test]
fn nothing_acknowledged_is_lost_to_kill_9_in_a_loop_with_sled() {
    kill_in_a_loop(SLED);
}

fn kill_in_a_loop(engine: &str) {
    let mut rng = rng("kill loop");
    // Small files, so that journals are recycled and segments rolled while nodes die.
    let mut cluster = three(&format!(
        "{engine}\nleader.imbalance.check.interval.seconds = 2\nlog.journal.file.bytes = \"1MiB\""
    ));
    create(&cluster, TOPIC, PARTITIONS, 3, &["segment.bytes=262144"]);
    let size = [60, 300, 2_000].choose(&mut rng).copied().expect("there are sizes");
    let load = Load::start(&cluster.servers(), &LoadOptions { size, ..LoadOptions::new(TOPIC, PARTITIONS) });
    progress(&cluster, &load, SOME);
    let mut kills = 0;
    for round_number in 0..number("VLTAVA_ROUNDS", 2) {
        for victim in [Victim::Leader, Victim::Controller, Victim::Follower, Victim::All, Victim::Two] {
            kills += round(&mut cluster, &load, victim, &mut rng);
            // Every other time the next kill hits a cluster that has not healed yet.
            if rng.random_bool(0.5) {
                wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
            }
        }
        cluster.wait_ready();
        eprintln!("round {round_number}: {kills} kills, {} acks so far", load.acked());
    }
    wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
    conclude(&mut cluster, load, "kill loop", TOPIC, PARTITIONS);
    assert_replicas_agree(&mut cluster, "kill loop", TOPIC, PARTITIONS);
}

#[test]
fn nothing_acknowledged_is_lost_in_a_storm_of_kills() {
    kill_in_a_storm("");
}

#[test]
fn nothing_acknowledged_is_lost_in_a_storm_of_kills_with_sled() {
    kill_in_a_storm(SLED);
}

/// Kills and starts nodes at random moments, also during startup and recovery, without waiting in between.
fn kill_in_a_storm(engine: &str) {
    let mut rng = rng("storm");
    let mut cluster = three(&format!(
        "{engine}\nleader.imbalance.check.interval.seconds = 1\nlog.journal.file.bytes = \"1MiB\""
    ));
    create(&cluster, TOPIC, PARTITIONS, 3, &["segment.bytes=131072"]);
    let options = LoadOptions { size: 500, producers: 3, ..LoadOptions::new(TOPIC, PARTITIONS) };
    let load = Load::start(&cluster.servers(), &options);
    progress(&cluster, &load, SOME);
    let ids = cluster.ids();
    let mut kills = 0;
    for _ in 0..number("VLTAVA_ROUNDS", 2) * 20 {
        let id = *ids.choose(&mut rng).expect("there are nodes");
        if cluster.runs(id) {
            cluster.kill(id);
            kills += 1;
        } else {
            cluster.spawn(id);
        }
        // This sleep chooses the moment of the next fault; it waits for no condition.
        std::thread::sleep(Duration::from_millis(rng.random_range(0..700)));
    }
    for id in ids {
        if !cluster.runs(id) {
            cluster.spawn(id);
        }
    }
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
    progress(&cluster, &load, SOME);
    eprintln!("storm: {kills} kills");
    conclude(&mut cluster, load, "storm", TOPIC, PARTITIONS);
    assert_replicas_agree(&mut cluster, "storm", TOPIC, PARTITIONS);
}
