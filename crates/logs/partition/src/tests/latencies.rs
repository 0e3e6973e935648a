//! Replicas that are slow, but have not failed.

use vltava_model::{DiskLatency, ErrorCode};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Node 1 leads with all three in sync, and one record waits for all of them.
fn leader(change: impl FnOnce(&mut PartitionSettings)) -> Harness {
    let mut settings = PartitionSettings {
        stall_time_max: 2 * SECOND,
        ..PartitionSettings::new(2, LAG, Durability::Synced)
    };
    change(&mut settings);
    let mut harness = Harness::with(10, &[(3, 0)], settings);
    harness.step(assigned(state(Some(1), 5, 1, &[1, 2, 3])));
    for id in [2, 3] {
        harness.subscribe(replica(id), 5, 10, Some(3));
    }
    harness.produce(1, Acks::All);
    harness
}

/// The shortest commit and the longest wait of each node, in milliseconds.
fn set_latencies(harness: &mut Harness, latencies: [(u64, u64); 3]) {
    let latency = |(shortest, longest)| DiskLatency {
        shortest: Duration::from_millis(shortest),
        longest: Duration::from_millis(longest),
    };
    harness.latencies.disks = (1..).map(DirectoryId::new).zip(latencies.map(latency)).collect();
}

/// The first ISR that is proposed while only the timers fire.
fn proposed_within(harness: &mut Harness, span: Duration) -> Option<Vec<u32>> {
    let end = Time::new(harness.now + span);
    let mut effects = harness.wait(Duration::ZERO);
    while proposed(&effects).is_none()
        && let Some(due) = harness.machine.next_tick().filter(|due| *due <= end)
    {
        effects = harness.wait(due.since(Time::new(harness.now)));
    }
    harness.now = harness.now.max(end.since_start());
    proposed(&effects).map(|(_, isr)| isr)
}

#[test]
fn nobody_leaves_while_all_disks_are_slow_but_the_last_one_does_once_the_others_recover() {
    let mut harness = leader(|_| ());
    set_latencies(&mut harness, [(1, 5_000); 3]);
    assert_eq!(proposed_within(&mut harness, 20 * SECOND), None);
    harness.sync();
    harness.progress(2, 5, 11);
    assert_eq!(proposed_within(&mut harness, SECOND), None);
    set_latencies(&mut harness, [(1, 2), (1, 2), (1, 21_000)]);
    assert_eq!(proposed_within(&mut harness, SECOND), Some(vec![1, 2]));
}

#[test]
fn a_hung_disk_beside_healthy_ones_is_noticed_after_the_configured_time() {
    let mut harness = leader(|_| ());
    set_latencies(&mut harness, [(1, 2), (1, 2), (1, 2_000)]);
    harness.sync();
    harness.progress(2, 5, 11);
    assert_eq!(proposed_within(&mut harness, 2 * SECOND), None);
    assert_eq!(proposed_within(&mut harness, SECOND / 4), Some(vec![1, 2]));
}

#[test]
fn progress_of_another_partition_counts_only_while_the_follower_is_subscribed() {
    let mut harness = leader(|_| ());
    harness.sync();
    harness.progress(2, 5, 11);
    let other_progress = |harness: &mut Harness| {
        let synced_at = Some(Time::new(harness.now));
        harness.latencies.progress.insert(DirectoryId::new(3), DiskProgress { synced_at, appended_at: None });
        proposed_within(harness, SECOND)
    };
    for _ in 0..6 {
        assert_eq!(other_progress(&mut harness), None);
    }
    harness.step(Event::FollowerGone { follower: node(3), subscription: RequestToken::new(2) });
    assert_eq!(other_progress(&mut harness), Some(vec![1, 2]));
}

#[test]
fn a_stalled_leader_steps_down_only_for_a_replica_that_has_more() {
    let mut harness = leader(|_| ());
    set_latencies(&mut harness, [(1, 5_000), (0, 0), (0, 0)]);
    assert_eq!(proposed_within(&mut harness, 5 * SECOND), None);
    assert_eq!(proposed(&harness.progress(2, 5, 11)).map(|(_, isr)| isr), Some(vec![2, 3]));
}

#[test]
fn a_far_slower_replica_leaves_only_if_the_isr_and_its_rack_can_spare_it() {
    let isr = |latencies, change: fn(&mut PartitionSettings)| {
        let mut harness = leader(change);
        set_latencies(&mut harness, latencies);
        proposed_within(&mut harness, SECOND)
    };
    let (fast, slow) = ((1, 10), (400, 800));
    assert_eq!(isr([fast, fast, slow], |_| ()), Some(vec![1, 2]));
    assert_eq!(isr([slow, fast, fast], |_| ()), Some(vec![2, 3]));
    assert_eq!(isr([fast, fast, (1, 800)], |_| ()), None, "one delay is no lasting slowness");
    assert_eq!(isr([fast, fast, (210, 420)], |_| ()), None, "it would soon be fast enough to return");
    assert_eq!(isr([fast, (1, 100), slow], |_| ()), None, "it is not far slower than node 2");
    assert_eq!(isr([fast, slow, slow], |it| it.min_insync = 1), None, "two members remain");
    assert_eq!(isr([fast, fast, slow], |it| it.min_insync = 3), None);
    assert_eq!(isr([fast, fast, slow], |it| it.is_reassigning = true), None);
    let in_racks = |settings: &mut PartitionSettings| {
        settings.racks = (1..).map(node).zip(["a", "a", "b"].map(str::to_owned)).collect();
    };
    assert_eq!(isr([fast, fast, slow], in_racks), None);
    assert_eq!(isr([fast, slow, fast], in_racks), Some(vec![1, 3]));
}

#[test]
fn a_slow_follower_returns_when_it_has_recovered_or_is_needed() {
    for is_needed in [false, true] {
        let mut harness = leader(|_| ());
        set_latencies(&mut harness, [(1, 2), (1, 2), (1, 3_000)]);
        harness.step(assigned(state(Some(1), 5, 2, &[1, 2])));
        harness.sync();
        harness.progress(2, 5, 11);
        assert_eq!(proposed(&harness.progress(3, 5, 11)), None);
        assert_eq!(proposed_within(&mut harness, 20 * SECOND), None);
        if is_needed {
            let effects = harness.step(assigned(state(Some(1), 5, 3, &[1])));
            assert!(proposed(&effects).is_some_and(|(_, isr)| isr.contains(&3)));
        } else {
            harness.latencies.disks.clear();
            assert_eq!(proposed_within(&mut harness, SECOND), Some(vec![1, 2, 3]));
        }
    }
}

#[test]
fn a_disk_whose_latency_is_unknown_is_not_a_faster_one() {
    let mut harness = leader(|_| ());
    set_latencies(&mut harness, [(400, 800); 3]);
    harness.latencies.disks.retain(|directory, _| *directory == DirectoryId::new(1));
    assert_eq!(proposed_within(&mut harness, SECOND), None);
}

#[test]
fn a_slow_and_a_drained_follower_do_not_count_on_each_other() {
    let settings =
        PartitionSettings { leaving: vec![node(2)], ..PartitionSettings::new(2, LAG, Durability::Synced) };
    let mut harness = Harness::with(10, &[(3, 0)], settings);
    set_latencies(&mut harness, [(1, 10), (1, 10), (400, 800)]);
    harness.step(assigned(state(Some(1), 5, 1, &[1, 3])));
    for id in [2, 3] {
        harness.subscribe(replica(id), 5, 10, Some(3));
    }
    let effects = harness.step(assigned(state(Some(1), 5, 2, &[1, 2, 3])));
    assert_eq!(proposed(&effects).map(|(_, isr)| isr), Some(vec![1, 3]));
}

#[test]
fn short_delays_keep_a_follower_out_only_while_the_leader_is_new() {
    let mut harness = Harness::with(10, &[(3, 0)], PartitionSettings::new(2, LAG, Durability::Synced));
    set_latencies(&mut harness, [(1, 2), (1, 2), (1, 500)]);
    harness.step(assigned(state(Some(1), 5, 1, &[1, 2])));
    for id in [2, 3] {
        harness.subscribe(replica(id), 5, 10, Some(3));
        harness.progress(id, 5, 10);
    }
    let delay = 2 * crate::remote::REPORT_DELAY;
    assert_eq!(proposed_within(&mut harness, delay / 2), None);
    assert_eq!(proposed_within(&mut harness, delay + SECOND), Some(vec![1, 2, 3]));
}

#[test]
fn a_new_leader_does_not_readmit_a_slow_follower_that_subscribes_first() {
    let mut harness = Harness::with(10, &[(3, 0)], PartitionSettings::new(2, LAG, Durability::Synced));
    set_latencies(&mut harness, [(1, 10), (1, 10), (400, 800)]);
    harness.step(assigned(state(Some(1), 5, 1, &[1, 2])));
    harness.subscribe(replica(3), 5, 10, Some(3));
    harness.progress(3, 5, 10);
    harness.latencies.disks.clear();
    assert_eq!(proposed_within(&mut harness, SECOND), Some(vec![1, 2, 3]), "nothing was proposed before");
}

#[test]
fn a_slow_follower_that_joins_in_place_of_a_hung_one_does_not_excuse_it() {
    let mut harness = leader(|_| ());
    set_latencies(&mut harness, [(1, 2), (600, 1_200), (1, 2_000)]);
    harness.step(assigned(state(Some(1), 5, 2, &[1, 3])));
    harness.sync();
    assert_eq!(proposed(&harness.progress(2, 5, 11)), None);
    assert_eq!(proposed_within(&mut harness, 3 * SECOND), Some(vec![1, 2]));
    assert_eq!(proposed(&harness.step(assigned(state(Some(1), 5, 3, &[1, 2])))), None);
    assert_eq!(proposed_within(&mut harness, 20 * SECOND), None, "the hung one stays out");
}

#[test]
fn a_hung_leader_steps_down_in_the_change_that_admits_a_slow_follower_unless_that_is_refused() {
    let mut harness = leader(|_| ());
    set_latencies(&mut harness, [(1, 2_000), (600, 1_200), (1, 2)]);
    harness.step(assigned(state(Some(1), 5, 2, &[1, 3])));
    for id in [2, 3] {
        assert_eq!(proposed(&harness.progress(id, 5, 11)), None);
    }
    assert_eq!(proposed_within(&mut harness, 2 * SECOND), None);
    harness.wait(SECOND / 100);
    let (proposal, isr) = proposed(&harness.wait(SECOND / 4)).unwrap();
    assert_eq!(isr, [2, 3]);
    harness.step(Event::IsrResponse { proposal, outcome: IsrOutcome::Failed(ErrorCode::IneligibleReplica) });
    assert_eq!(proposed_within(&mut harness, SECOND), Some(vec![1, 2, 3]));
}
