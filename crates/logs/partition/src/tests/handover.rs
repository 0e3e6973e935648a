//! A leader that was elected alone, and followers with longer logs.

use vltava_model::ErrorCode;

use super::*;

/// Node 1 has the offsets 0 to 9 of epoch 3, and leads alone in epoch 5.
fn lone_leader(min_insync: u32, change: impl FnOnce(&mut PartitionState)) -> Harness {
    let mut harness = Harness::new(10, &[(3, 0)], min_insync);
    let mut state = state(Some(1), 5, 1, &[1]);
    change(&mut state);
    harness.step(assigned(state));
    harness
}

fn request(harness: &mut Harness, id: u32, known: &[(u32, u64)], log_end: u64) -> FollowerSubscribe {
    let recent_epochs = epochs(known);
    FollowerSubscribe {
        token: harness.token(),
        follower: replica(id),
        stream: harness.stream,
        leader_epoch: epoch(5),
        log_start: at(known[0].1),
        log_end: at(log_end),
        durable_end: at(log_end),
        last_epoch: recent_epochs.latest(),
        recent_epochs,
        defended_end: at(0),
        first_batch: harness.machine.offsets().log_start,
    }
}

fn offer(harness: &mut Harness, known: &[(u32, u64)], log_end: u64) -> (SubscribeReply, Vec<Effect>) {
    let request = request(harness, 2, known, log_end);
    harness.send_subscription(request)
}

fn is_handing_over(reply: SubscribeReply) -> bool {
    matches!(reply, SubscribeReply::HandingOver { .. })
}

/// Whether a write that needs no acknowledgement is appended.
fn appends(harness: &mut Harness) -> bool {
    let (_, effects) = harness.produce(1, Acks::None);
    effects.iter().any(|effect| matches!(effect, Effect::Append { .. }))
}

#[test]
fn only_a_log_that_extends_the_leaders_takes_over() {
    let takes_over = |known: &[(u32, u64)], log_end| {
        let (reply, effects) = offer(&mut lone_leader(2, |_| ()), known, log_end);
        let is_proposed = proposed(&effects).is_some_and(|(_, isr)| isr == [2]);
        assert_eq!(is_handing_over(reply), is_proposed, "{known:?} to {log_end}");
        is_proposed
    };
    assert!(takes_over(&[(3, 0)], 11));
    assert!(takes_over(&[(3, 0), (4, 10)], 20));
    assert!(takes_over(&[(3, 0), (4, 15)], 20));
    assert!(takes_over(&[(4, 10)], 20));
    assert!(takes_over(&[(3, 15)], 20), "retention has passed the leader's end");
    assert!(!takes_over(&[(3, 0)], 10));
    assert!(!takes_over(&[(3, 0), (4, 9)], 20));
    assert!(!takes_over(&[(2, 0)], 20));
    assert!(!takes_over(&[(2, 15)], 20), "it has never had the leader's last records");
}

#[test]
fn a_follower_that_proves_a_loss_takes_over_only_if_it_is_eligible_or_cannot_refute_the_leader() {
    let takes_over = |defended_end, elr: &[u32], isr: &[u32]| {
        let mut harness = lone_leader(2, |_| ());
        let elr = elr.iter().map(|id| node(*id)).collect();
        harness.step(assigned(PartitionState { elr, ..state(Some(1), 5, 2, isr) }));
        let request = request(&mut harness, 2, &[(3, 0)], 20);
        let request = FollowerSubscribe { defended_end: at(defended_end), ..request };
        is_handing_over(harness.send_subscription(request).0)
    };
    assert!(takes_over(10, &[3], &[1]));
    assert!(!takes_over(11, &[3], &[1]));
    assert!(!takes_over(11, &[], &[1]));
    assert!(takes_over(11, &[2], &[1]));
    assert!(takes_over(11, &[], &[1, 3]));
}

#[test]
fn an_empty_follower_halts_only_if_its_log_start_is_beyond_the_leaders_end() {
    let halts = |start, known: &[(u32, u64)]| {
        let mut leader = lone_leader(2, |state| state.elr = vec![node(3)]);
        let recent_epochs = epochs(known);
        let request = FollowerSubscribe {
            last_epoch: recent_epochs.latest(),
            recent_epochs,
            defended_end: at(start),
            ..request(&mut leader, 2, &[(3, start)], start)
        };
        let leader_epoch = epoch(5);
        let response = match leader.send_subscription(request).0 {
            SubscribeReply::Diverging { epoch, end } => Event::LeaderDiverging { leader_epoch, epoch, end },
            SubscribeReply::StartAt(log_start) => Event::LeaderStartAt { leader_epoch, log_start },
            reply => panic!("{reply:?}"),
        };
        let log = LocalLog {
            log_start: at(start),
            log_end: at(start),
            durable_end: at(start),
            high_watermark: at(start),
            epochs: epochs(known),
        };
        let mut follower = Harness::on(log, PartitionSettings::new(2, LAG, Durability::Synced));
        follower.step(assigned(state(Some(2), 5, 1, &[2])));
        let effects = follower.step(response);
        let is_halted = effects.iter().any(|effect| matches!(effect, Effect::Suspend { .. }));
        assert_eq!(follower.machine.offsets().log_start, at(if is_halted { start } else { 0 }));
        is_halted
    };
    assert!(halts(20, &[(3, 20)]));
    assert!(halts(20, &[(2, 20)]));
    assert!(halts(20, &[]));
    assert!(!halts(8, &[(2, 8)]));
}

#[test]
fn a_follower_defends_its_high_watermark_unless_it_may_be_lost() {
    let defended = |unclean_epoch| {
        let log = LocalLog {
            log_start: at(0),
            log_end: at(10),
            durable_end: at(10),
            high_watermark: at(6),
            epochs: epochs(&[(3, 0)]),
        };
        let mut follower = Harness::on(log, PartitionSettings::new(2, LAG, Durability::Synced));
        let effects = follower.step(assigned(PartitionState { unclean_epoch, ..state(Some(2), 5, 1, &[2]) }));
        effects.iter().find_map(|effect| match effect {
            Effect::Subscribe { defended_end, .. } => Some(*defended_end),
            _ => None,
        })
    };
    assert_eq!([None, Some(epoch(5))].map(defended), [Some(at(6)), Some(at(0))]);
}

#[test]
fn a_leader_that_lost_the_first_records_of_its_log_hands_over() {
    let mut harness = Harness::new(0, &[], 2);
    harness.step(assigned(state(Some(1), 5, 1, &[1])));
    assert_eq!(proposed(&offer(&mut harness, &[(3, 0)], 4).1).unwrap().1, [2]);
}

#[test]
fn a_leader_keeps_its_log_unchanged_until_the_proposal_is_decided() {
    vltava_model::seeded::plant(std::env::var(vltava_model::seeded::VARIABLE).ok().as_deref()).unwrap();
    let mut harness = lone_leader(1, |_| ());
    let (proposal, _) = proposed(&offer(&mut harness, &[(3, 0)], 20).1).unwrap();
    let token = harness.token();
    let effects = harness.step(Event::DeleteRecords { token, before: None });
    assert_eq!(response(&effects, token), Some(Err(ErrorCode::NotLeaderOrFollower)));

    // The outcome is unknown, so the follower may have been elected.
    harness.step(Event::IsrResponse { proposal, outcome: IsrOutcome::Failed(ErrorCode::RequestTimedOut) });
    let (proposal, isr) = proposed(&harness.wait(Duration::from_secs(60))).unwrap();
    assert_eq!(isr, [2]);
    assert!(!appends(&mut harness));

    harness.step(Event::IsrResponse { proposal, outcome: IsrOutcome::Failed(ErrorCode::IneligibleReplica) });
    assert!(appends(&mut harness));
    assert_eq!(
        offer(&mut harness, &[(3, 0)], 20).0,
        SubscribeReply::Diverging { epoch: epoch(3), end: at(10) }
    );
}

#[test]
fn appends_wait_only_briefly_for_a_successor_that_cannot_be_elected() {
    let mut harness = lone_leader(1, |_| ());
    let eligible = vec![(node(1), replica(1).broker_epoch)];
    harness.step(Event::Assigned(Assignment { state: state(Some(1), 5, 1, &[1]), eligible }));
    let (reply, effects) = offer(&mut harness, &[(3, 0)], 20);
    assert!(is_handing_over(reply) && proposed(&effects).is_none());
    assert!(!appends(&mut harness));
    harness.wait(Duration::from_secs(10));
    assert!(appends(&mut harness));
}

#[test]
fn a_stale_replica_that_joins_first_does_not_prevent_the_handover() {
    let mut harness = lone_leader(2, |_| ());
    assert_eq!(proposed(&harness.subscribe(replica(3), 5, 10, Some(3)).1).unwrap().1, [1, 3]);
    harness.step(assigned(state(Some(1), 5, 2, &[1, 3])));
    assert_eq!(proposed(&offer(&mut harness, &[(3, 0)], 20).1).unwrap().1, [2]);
    assert!(!appends(&mut harness));
}

#[test]
fn a_successor_needs_the_leaders_records_on_stable_storage() {
    let mut harness = lone_leader(2, |_| ());
    let request = FollowerSubscribe { durable_end: at(9), ..request(&mut harness, 2, &[(3, 0)], 20) };
    let (reply, effects) = harness.send_subscription(request);
    assert!(is_handing_over(reply) && proposed(&effects).is_none());
}

#[test]
fn a_successor_learns_the_log_start_before_it_is_proposed() {
    let log = LocalLog {
        log_start: at(6),
        log_end: at(10),
        durable_end: at(10),
        high_watermark: at(6),
        epochs: epochs(&[(3, 6)]),
    };
    let mut leader = Harness::on(log, PartitionSettings::new(2, LAG, Durability::Synced));
    leader.step(assigned(state(Some(1), 5, 1, &[1])));
    let (reply, effects) = offer(&mut leader, &[(3, 0)], 20);
    assert_eq!((reply, proposed(&effects)), (SubscribeReply::HandingOver { log_start: at(6) }, None));
    assert_eq!(proposed(&offer(&mut leader, &[(3, 0)], 20).1).unwrap().1, [2]);

    let mut follower = Harness::new(20, &[(3, 0)], 2);
    follower.step(assigned(state(Some(2), 5, 1, &[2])));
    let effects = follower.step(Event::LeaderHandingOver { leader_epoch: epoch(5), log_start: at(6) });
    assert!(effects.contains(&Effect::AdvanceLogStart { to: at(6) }));
    assert_eq!(follower.machine.offsets().log_end, at(20));
}

#[test]
fn no_handover_follows_an_ordinary_or_an_unclean_election() {
    let changes: [fn(&mut PartitionState); 3] = [
        |state| state.isr.push(node(3)),
        |state| state.recovery = LeaderRecovery::Recovering,
        |state| state.unclean_epoch = Some(epoch(4)),
    ];
    for change in changes {
        let (reply, _) = offer(&mut lone_leader(2, change), &[(3, 0)], 20);
        assert_eq!(reply, SubscribeReply::Diverging { epoch: epoch(3), end: at(10) });
    }
    // These records were written after the unclean election.
    let mut harness = lone_leader(2, |state| state.unclean_epoch = Some(epoch(3)));
    assert!(is_handing_over(offer(&mut harness, &[(3, 0)], 20).0));
}

#[test]
fn no_handover_is_proposed_before_the_cluster_understands_it() {
    let settings = PartitionSettings {
        is_handover_enabled: false,
        ..PartitionSettings::new(2, LAG, Durability::Synced)
    };
    let mut harness = Harness::with(10, &[(3, 0)], settings);
    harness.step(assigned(state(Some(1), 5, 1, &[1])));
    assert!(!is_handing_over(offer(&mut harness, &[(3, 0)], 20).0));
}
