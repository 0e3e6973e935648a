//! Replicas that are in the ISR only while it needs them.

use super::*;

/// Node 3 is the leaving replica.
fn settings(min_insync: u32) -> PartitionSettings {
    PartitionSettings {
        leaving: vec![node(3)],
        ..PartitionSettings::new(min_insync, LAG, Durability::Synced)
    }
}

fn members(effects: &[Effect]) -> Option<Vec<u32>> {
    proposed(effects).map(|(_, isr)| isr)
}

fn first_proposal(settings: PartitionSettings, isr: &[u32]) -> Option<Vec<u32>> {
    members(&Harness::with(10, &[(3, 0)], settings).step(assigned(state(Some(1), 5, 1, isr))))
}

fn leader_without_leaving_replica() -> Harness {
    let mut harness = Harness::with(10, &[(3, 0)], settings(2));
    harness.step(assigned(state(Some(1), 5, 1, &[1, 2])));
    harness.subscribe(replica(2), 5, 10, Some(3));
    harness.subscribe(replica(3), 5, 10, Some(3));
    harness
}

#[test]
fn a_leaving_replica_leaves_only_if_enough_replicas_and_racks_remain() {
    assert_eq!(first_proposal(settings(2), &[1, 2, 3]), Some(vec![1, 2]));
    assert_eq!(first_proposal(settings(3), &[1, 2, 3]), None);
    assert_eq!(first_proposal(settings(1), &[1, 3]), None, "the leader would be alone");
    let two = PartitionSettings { leaving: vec![node(2), node(3)], ..settings(2) };
    assert_eq!(first_proposal(two, &[1, 2, 3]), None, "leaving replicas do not count on each other");
    let racks = [(node(3), "b".to_owned())].into_iter().collect();
    assert_eq!(
        first_proposal(PartitionSettings { min_insync_racks: 2, racks, ..settings(2) }, &[1, 2, 3]),
        None
    );
}

#[test]
fn acknowledgements_do_not_wait_for_a_leaving_replica() {
    let mut harness = leader_without_leaving_replica();
    let (token, _) = harness.produce(1, Acks::All);
    harness.sync();
    assert_eq!(response(&harness.progress(2, 5, 11), token), Some(Ok(10)));
    assert_eq!(members(&harness.progress(3, 5, 11)), None);
}

#[test]
fn a_leaving_replica_rejoins_when_a_member_fails_or_the_drain_ends() {
    let after = |event| members(&leader_without_leaving_replica().step(event));
    assert_eq!(after(assigned(state(Some(1), 5, 2, &[1]))), Some(vec![1, 2, 3]));
    assert_eq!(after(Event::AppendStatusChanged(AppendStatus::Blocked)), Some(vec![2, 3]));
    assert_eq!(
        after(Event::Configured(PartitionSettings::new(2, LAG, Durability::Synced))),
        Some(vec![1, 2, 3])
    );
}
