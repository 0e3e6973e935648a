//! Brokers that are slow or half reachable.

use vltava_proto::v1::FollowerLatency;

use super::*;

/// A row has one leader's latencies of brokers 1 to 3; 0 is none.
fn slow_brokers(latencies: [[u64; 3]; 3]) -> Vec<String> {
    let mut snapshot = well();
    for (leader, row) in snapshot.conditions_mut().iter_mut().zip(latencies) {
        let all = (1..).zip(row).map(|(broker_id, median_ms)| FollowerLatency { broker_id, median_ms });
        leader.follower_latencies = all.filter(|it| it.median_ms > 0).collect();
    }
    let warnings = Health::of(&snapshot).warnings.into_iter();
    warnings.filter(|it| it.kind == "slow-broker").map(|it| it.what).collect()
}

#[test]
fn only_a_broker_that_is_much_slower_than_the_others_is_named() {
    assert_eq!(
        slow_brokers([[0, 9, 309], [8, 0, 320], [305, 311, 0]]),
        ["broker 3 is slow: it acknowledges replicated records after 309 ms, and other followers after 9 ms"]
    );
    assert!(slow_brokers([[0, 400, 700], [500, 0, 900], [600, 450, 0]]).is_empty(), "all are busy");
    assert!(slow_brokers([[0, 2, 100], [2, 0, 100], [100, 100, 0]]).is_empty(), "one zone is farther away");
    assert!(slow_brokers([[0, 9, 309], [8, 0, 9], [0, 0, 0]]).is_empty(), "the leaders disagree");
    assert!(slow_brokers([[0, 0, 309], [0, 0, 0], [0, 0, 0]]).is_empty(), "either end may be slow");
}

#[test]
fn a_broken_link_is_named_as_the_cause_unless_the_broker_is_fenced() {
    let mut snapshot = well();
    snapshot.conditions_mut()[1].unreachable_brokers = vec![3];
    topic(&mut snapshot).partitions = vec![partition(0, Some(3), &[1, 3])];
    let health = Health::of(&snapshot);
    assert_eq!(health.brokers, Some(Count { all: 3, healthy: 2 }));
    assert_eq!(health.problems[0].what, "broker 3 has a controller session, but broker 2 cannot reach it");
    assert_eq!(health.problems[1].remedy, "repair the connections to broker 3");
    without_node_3(&mut snapshot);
    assert!(!kinds(&Health::of(&snapshot).problems).contains("unreachable-broker"));
}

#[test]
fn a_broker_that_is_cut_off_in_both_directions_is_the_only_one_named() {
    let mut snapshot = well();
    snapshot.conditions_mut()[0].unreachable_brokers = vec![3];
    snapshot.conditions_mut()[1].unreachable_brokers = vec![3];
    snapshot.conditions_mut()[2].unreachable_brokers = vec![1, 2];
    let named: Vec<_> = Health::of(&snapshot).problems.into_iter().map(|problem| problem.what).collect();
    assert_eq!(named, ["broker 3 has a controller session, but brokers 1 and 2 cannot reach it"]);
}

#[test]
fn a_replica_on_a_removed_broker_is_not_expected_to_catch_up() {
    let mut snapshot = well();
    topic(&mut snapshot).partitions = vec![partition(0, Some(1), &[1, 2])];
    topic(&mut snapshot).partitions[0].metadata.as_mut().unwrap().replicas = vec![1, 2, 9];
    let problems = Health::of(&snapshot).problems;
    assert!(problems[0].remedy.starts_with("broker 9 has left the cluster"), "{problems:?}");
}
