//! Too few replicas, and replicas that have a lot to catch up with.

use std::time::{Duration, Instant};

use vltava_tests::fixtures::support::{conclude, create, number, progress, three, wait_in_sync};
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::machine;

const TOPIC: &str = "replicas";
const SOME: u64 = 200;

/// Two of three nodes are down. Without a controller quorum the third gets no metadata changes, and must not
/// acknowledge records that only it has.
#[test]
fn one_broker_of_three_acknowledges_nothing_and_goes_on_when_another_is_back() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 1, 3, &["min.insync.replicas=2"]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 1));
    progress(&cluster, &load, SOME);
    let leader = cluster.leader(TOPIC, 0);
    let others: Vec<u32> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    for &id in &others {
        cluster.kill(id);
    }
    assert!(
        load.progress(SOME, Duration::from_secs(5)).is_err(),
        "one replica of two that must be in sync acknowledged"
    );
    cluster.spawn(others[0]);
    progress(&cluster, &load, SOME);
    cluster.spawn(others[1]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    conclude(&mut cluster, load, "one of three", TOPIC, 1);
}

/// A follower that was down catches up at full speed, while acks continue.
#[test]
fn a_follower_catches_up_on_a_large_backlog_while_acks_continue() {
    let megabytes = number("VLTAVA_CATCH_UP_MB", 200);
    let mut cluster = three("leader.imbalance.check.interval.seconds = 600");
    create(&cluster, TOPIC, 1, 3, &[]);
    create(&cluster, "much", 1, 3, &["segment.bytes=33554432"]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    wait_in_sync(&cluster, "much", 1, 3);
    let (leader, controller) = (cluster.leader("much", 0), cluster.controller());
    let away = cluster
        .ids()
        .into_iter()
        .find(|id| *id != leader && *id != controller)
        .expect("there is a third node");
    cluster.kill(away);
    cluster.wait_isr("much", 0, 2);
    let line = format!("{}\n", "m".repeat(1023));
    let began = Instant::now();
    let input = line.repeat(usize::try_from(megabytes).expect("it fits") * 1024);
    cluster.cli_with(&["produce", "much", "--batch-size", "1000000"], input.as_bytes()).ok();
    eprintln!("{megabytes} MB were produced in {:?}", began.elapsed());
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 1));
    progress(&cluster, &load, SOME);
    load.longest_gap();
    let (began, before) = (Instant::now(), load.acked());
    cluster.spawn(away);
    wait_in_sync(&cluster, "much", 1, 3);
    let (took, gap, acked) = (began.elapsed(), load.longest_gap(), load.acked() - before);
    eprintln!("{megabytes} MB were caught up with in {took:?}; {acked} acks meanwhile, longest gap {gap:?}");
    assert!(
        acked > 0 && gap < machine::allow_for_load(Duration::from_secs(5)),
        "acks stalled for {gap:?}\n{}",
        cluster.logs()
    );
    wait_in_sync(&cluster, TOPIC, 1, 3);
    // It has everything now, so the leader can be killed.
    cluster.kill(leader);
    let count = (megabytes * 1024).to_string();
    let read = cluster
        .cli(&["consume", "much", "--from-beginning", "--max-messages", &count, "--timeout-ms", "30000"])
        .ok();
    assert!(read == input, "{} bytes of {} were read\n{}", read.len(), input.len(), cluster.logs());
    cluster.spawn(leader);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    conclude(&mut cluster, load, "catching up", TOPIC, 1);
}
