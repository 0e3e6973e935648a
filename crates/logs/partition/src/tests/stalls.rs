//! Followers that are suspended or stalled, and leaders that can't lead.

use vltava_model::ErrorCode;

use super::*;

/// The stall timeout, and the delay of the recheck.
const STALL: Duration = Duration::from_secs(2);
const RECHECK: Duration = Duration::from_millis(201);

/// Node 1 leads in epoch 5 over ten synced records of epoch 3; `following` of those in sync have all of it.
fn leader(min_insync: u32, isr: &[u32], following: &[u32]) -> Harness {
    let settings = PartitionSettings {
        stall_time_max: STALL,
        ..PartitionSettings::new(min_insync, LAG, Durability::Synced)
    };
    let mut harness = Harness::with(10, &[(3, 0)], settings);
    harness.step(assigned(state(Some(1), 5, 1, isr)));
    for id in following {
        harness.subscribe(replica(*id), 5, 10, Some(3));
    }
    harness
}

fn suspended(id: u32, in_epoch: u32) -> Event {
    Event::FollowerSuspended(FollowerSuspended { follower: replica(id), leader_epoch: epoch(in_epoch) })
}

/// The ISR that is proposed after the stall timeout and the recheck pass without a report.
fn after_silence(harness: &mut Harness) -> Option<Vec<u32>> {
    assert_eq!(
        proposed(&harness.wait(STALL + Duration::from_millis(1))),
        None,
        "nobody leaves before the recheck"
    );
    proposed(&harness.wait(RECHECK)).map(|(_, isr)| isr)
}

#[test]
fn a_stalled_follower_leaves_while_records_wait_for_it() {
    let mut harness = leader(2, &[1, 2, 3], &[2, 3]);
    // The partition is idle for long.
    assert_eq!(after_silence(&mut harness), None);
    harness.produce(1, Acks::All);
    harness.sync();
    harness.progress(2, 5, 11);
    assert_eq!(proposed(&harness.wait(STALL)), None);
    let due = harness.machine.next_tick().unwrap();
    assert_eq!(due.since(Time::new(harness.now)), Duration::from_nanos(1));
    assert_eq!(proposed(&harness.wait(Duration::from_nanos(1))), None);
    let due = harness.machine.next_tick().unwrap();
    assert_eq!(due.since(Time::new(harness.now)), Duration::from_millis(200));
    assert_eq!(proposed(&harness.wait(Duration::from_millis(200))).map(|(_, isr)| isr), Some(vec![1, 2]));
}

#[test]
fn a_follower_that_makes_progress_stays_however_slow() {
    let mut harness = leader(2, &[1, 2, 3], &[2, 3]);
    harness.produce(8, Acks::All);
    harness.sync();
    harness.progress(2, 5, 18);
    for end in 11..13 {
        assert_eq!(proposed(&harness.wait(STALL)), None);
        assert_eq!(proposed(&harness.progress(3, 5, end)), None);
    }
    // Repeating a report is not progress.
    harness.wait(STALL);
    harness.progress(3, 5, 12);
    assert_eq!(after_silence(&mut harness), Some(vec![1, 2]));
}

#[test]
fn a_paused_leader_reads_pending_reports_before_it_removes_followers() {
    let mut harness = leader(2, &[1, 2, 3], &[2, 3]);
    harness.produce(1, Acks::All);
    harness.sync();
    assert_eq!(proposed(&harness.wait(STALL * 3)), None);
    assert_eq!(proposed(&harness.progress(2, 5, 11)), None);
    assert_eq!(proposed(&harness.progress(3, 5, 11)), None);
    assert_eq!(proposed(&harness.wait(RECHECK)), None);
    assert_eq!(harness.high_watermark(), 11);
}

#[test]
fn a_follower_stalls_from_the_end_of_its_subscription() {
    let mut harness = leader(2, &[1, 2, 3], &[2, 3]);
    harness.step(Event::FollowerGone { follower: node(3), subscription: RequestToken::new(2) });
    // As long as nothing waits for it, it may stay.
    assert_eq!(after_silence(&mut harness), None);
    harness.produce(1, Acks::All);
    harness.sync();
    harness.progress(2, 5, 11);
    assert_eq!(proposed(&harness.wait(RECHECK)).map(|(_, isr)| isr), Some(vec![1, 2]));
}

#[test]
fn a_suspended_follower_leaves_at_once_and_rejoins_normally() {
    let mut harness = leader(2, &[1, 2, 3], &[2, 3]);
    assert_eq!(proposed(&harness.step(suspended(3, 4))), None, "the notice is of another epoch");
    harness.produce(1, Acks::All);
    harness.sync();
    harness.progress(2, 5, 11);
    harness.step(Event::FollowerGone { follower: node(3), subscription: RequestToken::new(2) });
    let (proposal, isr) = proposed(&harness.step(suspended(3, 5))).unwrap();
    assert_eq!(isr, [1, 2]);
    assert_eq!(harness.high_watermark(), 10, "it counts until the controller confirms the removal");
    let outcome = IsrOutcome::Applied(state(Some(1), 5, 2, &[1, 2]));
    harness.step(Event::IsrResponse { proposal, outcome });
    assert_eq!(harness.high_watermark(), 11);
    let (_, effects) = harness.subscribe(replica(3), 5, 10, Some(3));
    assert_eq!(proposed(&effects), None);
    assert_eq!(proposed(&harness.progress(3, 5, 11)).map(|(_, isr)| isr), Some(vec![1, 2, 3]));
}

#[test]
fn a_suspension_from_an_earlier_stream_does_not_override_a_subscription() {
    let mut harness = leader(2, &[1, 2, 3], &[2, 3]);
    assert_eq!(proposed(&harness.step(suspended(3, 5))), None);
    harness.subscribe(replica(3), 5, 10, Some(3));
    harness.step(Event::FollowerGone { follower: node(3), subscription: RequestToken::new(3) });
    assert_eq!(proposed(&harness.wait(Duration::ZERO)), None, "it subscribed after the notice");
}

#[test]
fn a_stalled_follower_does_not_rejoin_without_progress() {
    // Below `min.insync.replicas` the watermark stands still, so a follower that has reached it could join
    // and be removed in an endless loop.
    let mut harness = leader(2, &[1, 2], &[2]);
    harness.produce(1, Acks::All);
    harness.sync();
    let silence = after_silence(&mut harness);
    assert_eq!(silence, Some(vec![1]));
    let eligible_outside = PartitionState { elr: vec![node(2)], ..state(Some(1), 5, 2, &[1]) };
    let effects = harness.step(assigned(eligible_outside));
    assert_eq!(proposed(&effects), None);
    assert_eq!(proposed(&harness.wait(Duration::from_secs(1))), None);
    assert_eq!(proposed(&harness.progress(2, 5, 11)).map(|(_, isr)| isr), Some(vec![1, 2]));
}

#[test]
fn a_leader_whose_followers_all_stall_steps_down() {
    let mut harness = leader(2, &[1, 2, 3], &[2, 3]);
    harness.produce(1, Acks::All);
    harness.sync();
    assert_eq!(after_silence(&mut harness), Some(vec![2, 3]));
    // Rejected, because the controller has lost one of them too: it keeps leading, and retries.
    let refused = Event::IsrResponse {
        proposal: ProposalId::new(1),
        outcome: IsrOutcome::Failed(ErrorCode::IneligibleReplica),
    };
    harness.step(refused);
    assert_eq!(proposed(&harness.wait(Duration::from_secs(1))).map(|(_, isr)| isr), Some(vec![2, 3]));
}

#[test]
fn a_leader_does_not_step_down_for_too_few_successors() {
    // Two of them could not commit without the third.
    let mut harness = leader(3, &[1, 2, 3], &[2, 3]);
    harness.produce(1, Acks::All);
    harness.sync();
    assert_eq!(after_silence(&mut harness), Some(vec![1]));
    // A suspended follower is no successor.
    let mut harness = leader(2, &[1, 2, 3], &[2, 3]);
    harness.step(Event::FollowerGone { follower: node(3), subscription: RequestToken::new(2) });
    let (proposal, _) = proposed(&harness.step(suspended(3, 5))).unwrap();
    harness
        .step(Event::IsrResponse { proposal, outcome: IsrOutcome::Applied(state(Some(1), 5, 2, &[1, 2])) });
    harness.produce(1, Acks::All);
    harness.sync();
    assert_eq!(after_silence(&mut harness), Some(vec![1]));
}

#[test]
fn a_leader_that_cannot_append_steps_down_if_others_can() {
    let mut harness = leader(2, &[1, 2, 3], &[2, 3]);
    let effects = harness.step(Event::AppendStatusChanged(AppendStatus::Blocked));
    assert_eq!(proposed(&effects).map(|(_, isr)| isr), Some(vec![2, 3]));
    let mut harness = leader(2, &[1, 2], &[2]);
    assert_eq!(
        proposed(&harness.step(Event::AppendStatusChanged(AppendStatus::Blocked))),
        None,
        "one alone can't commit"
    );
    let (_, effects) = harness.subscribe(replica(3), 5, 10, Some(3));
    assert_eq!(proposed(&effects).map(|(_, isr)| isr), Some(vec![2, 3]), "until there are two");
}

#[test]
fn a_leader_whose_disk_stalls_steps_down() {
    let mut harness = leader(2, &[1, 2, 3], &[2, 3]);
    harness.produce(1, Acks::All);
    harness.progress(2, 5, 11);
    harness.progress(3, 5, 11);
    assert_eq!(after_silence(&mut harness), Some(vec![2, 3]));
    let mut harness = leader(2, &[1, 2, 3], &[2, 3]);
    harness.produce(1, Acks::All);
    harness.progress(2, 5, 11);
    harness.progress(3, 5, 11);
    harness.wait(STALL);
    harness.sync();
    assert_eq!(after_silence(&mut harness), None);
}

#[test]
fn a_follower_that_cannot_append_notifies_each_leader_until_it_can() {
    let mut harness = Harness::new(10, &[(3, 0)], 2);
    harness.step(assigned(state(Some(2), 5, 1, &[1, 2, 3])));
    let suspend = |leader, in_epoch| Effect::Suspend { leader: node(leader), leader_epoch: epoch(in_epoch) };
    assert_eq!(harness.step(Event::AppendStatusChanged(AppendStatus::Blocked)), [suspend(2, 5)]);
    assert_eq!(harness.step(Event::AppendStatusChanged(AppendStatus::Blocked)), []);
    // Late messages are ignored.
    let watermark =
        Event::LeaderWatermark { leader_epoch: epoch(5), high_watermark: at(10), log_start: at(0) };
    assert_eq!(harness.step(watermark), []);
    assert_eq!(harness.step(Event::StreamLost { leader_epoch: epoch(5) }), []);
    // Only the leader's log start is applied: that may free space.
    let deleted =
        |to| Event::LeaderWatermark { leader_epoch: epoch(5), high_watermark: at(to), log_start: at(to) };
    assert_eq!(harness.step(deleted(4))[0], Effect::AdvanceLogStart { to: at(4) });
    assert_eq!(harness.step(deleted(40))[0], Effect::AdvanceLogStart { to: at(10) });
    assert_eq!(harness.machine.offsets().log_end, at(10));
    // It repeats the notice, which the leader may have missed.
    assert_eq!(harness.wait(Duration::from_millis(199)), []);
    assert_eq!(harness.wait(Duration::from_millis(1)), [suspend(2, 5)]);
    assert_eq!(harness.wait(Duration::from_millis(399)), []);
    assert_eq!(harness.wait(Duration::from_millis(1)), [suspend(2, 5)]);
    let effects = harness.step(assigned(state(Some(3), 6, 2, &[1, 2, 3])));
    assert!(effects.contains(&suspend(3, 6)) && !effects.contains(&Effect::Unsubscribe { leader: node(2) }));
    let effects = harness.step(Event::AppendStatusChanged(AppendStatus::Writable));
    assert!(matches!(effects[..], [Effect::Subscribe { leader, .. }] if leader == node(3)), "{effects:?}");
    assert_eq!(harness.step(Event::AppendStatusChanged(AppendStatus::Writable)), []);
}

#[test]
fn an_isolated_leader_fails_waiting_requests_and_can_continue_in_its_epoch() {
    let mut harness = leader(2, &[1, 2], &[2]);
    let (token, _) = harness.produce(1, Acks::All);
    harness.sync();
    assert_eq!(response(&harness.step(Event::Isolated), token), Some(Err(ErrorCode::NotLeaderOrFollower)));
    assert_eq!(response(&harness.progress(2, 5, 11), token), None);
    assert_eq!(harness.high_watermark(), 11);
}
