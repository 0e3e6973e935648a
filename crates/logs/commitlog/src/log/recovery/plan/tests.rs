//! Plans for a log with segments at 0, 10 and 20, and a saved recovery point of 25.

use vltava_model::LeaderEpoch;

use super::*;
use crate::durability::{DurableEnd, RecoveredBody, RecoveredFrame};
use crate::log::testing::batch_at;
use crate::log::truncation_history::Truncation;

fn at(offset: u64) -> Offset {
    Offset::new(offset)
}

fn stored() -> StoredLog {
    StoredLog { bases: vec![at(0), at(10), at(20)], ..StoredLog::default() }
}

fn truncated_at(offset: u64) -> StoredLog {
    let mut stored = stored();
    stored.truncations.push(Truncation::new(at(offset), LeaderEpoch::new(1)));
    stored
}

fn compacted_to(offset: u64) -> StoredLog {
    StoredLog { compaction: CompactionProgress { synced_to: at(offset), ..Default::default() }, ..stored() }
}

fn crash<const N: usize>(bodies: [RecoveredBody; N]) -> RecoveryInput {
    let frames = bodies.map(|body| RecoveredFrame { leader_epoch: LeaderEpoch::new(2), body }).into();
    RecoveryInput { recovery_point: Some(at(25)), frames, ..RecoveryInput::default() }
}

fn append(base: u64) -> RecoveredBody {
    RecoveredBody::Append {
        base_offset: at(base),
        end_offset: at(base + 5),
        bytes: batch_at(base, 2, 5).into_bytes(),
    }
}

fn replayed(plan: &RecoveryPlan) -> Vec<u64> {
    plan.replay.batches.iter().map(|batch| batch.header().base_offset.get()).collect()
}

#[test]
fn a_clean_shutdown_needs_no_writes_and_outranks_earlier_truncations() {
    let plan = RecoveryPlan::new(truncated_at(22), &RecoveryInput { clean: true, ..crash([]) }).unwrap();
    assert!(plan.emptied_state.is_none() && !plan.is_state_unsaved);
    assert_eq!(plan.proven, SyncedRange::All);
    assert_eq!(plan.latest_scan_start, Some(at(25)));
}

#[test]
fn recorded_and_pending_truncations_lower_the_recovery_point_after_a_crash() {
    let recorded = RecoveryPlan::new(truncated_at(22), &crash([])).unwrap();
    let pending = RecoveryPlan::new(stored(), &crash([RecoveredBody::Truncate { to: at(22) }])).unwrap();
    for plan in [recorded, pending] {
        assert_eq!(plan.recovery_point, Some(at(22)));
        assert_eq!(plan.trusted, at(22));
        assert_eq!(plan.torn_end, TornEndPolicy::Truncate);
    }
}

#[test]
fn an_fsync_in_the_journal_extends_the_range_that_must_be_intact() {
    let plan = RecoveryPlan::new(stored(), &crash([RecoveredBody::Synced { end_offset: at(30) }])).unwrap();
    assert_eq!(plan.trusted, at(30));
    assert_eq!(plan.proven, SyncedRange::Below(at(30)));
    assert_eq!(plan.latest_scan_start, Some(at(25)));
}

#[test]
fn without_a_recovery_point_everything_is_scanned_and_nothing_is_truncated() {
    let plan = RecoveryPlan::new(stored(), &RecoveryInput::default()).unwrap();
    assert_eq!(plan.latest_scan_start, None);
    assert_eq!(plan.trusted, at(20));
    assert_eq!(plan.proven, SyncedRange::Below(at(0)));
    assert_eq!(plan.torn_end, TornEndPolicy::ReportDamage);
}

#[test]
fn the_scan_covers_all_replayed_batches_or_on_request_the_entire_log() {
    let input = crash([append(20), append(25)]);
    assert_eq!(RecoveryPlan::new(stored(), &input).unwrap().latest_scan_start, Some(at(20)));
    let input = RecoveryInput { scan: ScanMode::All, ..input };
    assert_eq!(RecoveryPlan::new(stored(), &input).unwrap().latest_scan_start, None);
}

#[test]
fn compacted_batches_are_durable_and_not_replayed() {
    let input = RecoveryInput { recovery_point: Some(at(0)), ..crash([append(15), append(20)]) };
    let plan = RecoveryPlan::new(compacted_to(20), &input).unwrap();
    assert_eq!(replayed(&plan), [20]);
    assert_eq!(plan.trusted, at(20));
    let plan = RecoveryPlan::new(compacted_to(20), &crash([RecoveredBody::Truncate { to: at(15) }])).unwrap();
    assert_eq!(plan.trusted, at(15));
}

#[test]
fn the_journal_only_advances_the_log_start() {
    for (in_journal, expected) in [(3, 5), (7, 7)] {
        let mut stored = stored();
        stored.state.log_start = at(5);
        let input = crash([append(0), append(5), RecoveredBody::StartOffset { to: at(in_journal) }]);
        let plan = RecoveryPlan::new(stored, &input).unwrap();
        assert_eq!(plan.state.log_start, at(expected));
        assert_eq!(plan.is_state_unsaved, expected > 5);
        assert_eq!(replayed(&plan), [5]);
    }
}

#[test]
fn removing_old_segments_writes_the_state_only_to_preserve_truncations() {
    for (mut stored, is_written) in [(truncated_at(22), true), (stored(), false)] {
        stored.state.log_start = at(10);
        let plan = RecoveryPlan::new(stored, &crash([])).unwrap();
        assert_eq!(plan.is_state_unsaved, is_written);
        assert_eq!(plan.state.truncations, plan.truncations);
    }
}

#[test]
fn an_interrupted_emptying_is_completed_and_voids_what_was_durable() {
    let state = LogState { log_start: at(90), phase: Phase::Emptying, ..LogState::default() };
    let begun = RecoveryPlan::new(StoredLog { state, ..compacted_to(20) }, &crash([])).unwrap();
    let journaled =
        RecoveryPlan::new(compacted_to(20), &crash([RecoveredBody::Empty { to: at(90) }])).unwrap();
    for plan in [begun, journaled] {
        assert_eq!(plan.emptied_state, Some(LogState { log_start: at(90), ..LogState::default() }));
        assert_eq!(plan.compaction, CompactionProgress::default());
        assert_eq!(plan.recovery_point, None);
        assert_eq!(plan.trusted, at(0));
    }
}

#[test]
fn a_frame_with_an_incomplete_batch_is_an_error() {
    let bytes = batch_at(25, 2, 5).into_bytes().slice(..70);
    let input = crash([RecoveredBody::Append { base_offset: at(25), end_offset: at(30), bytes }]);
    assert!(RecoveryPlan::new(stored(), &input).is_err());
}

#[test]
fn a_durable_end_is_required_unless_a_truncation_may_have_followed_it() {
    let required_end = |stored, epoch, input| {
        let durable_end = Some(DurableEnd { epoch: LeaderEpoch::new(epoch), offset: at(40) });
        RecoveryPlan::new(stored, &RecoveryInput { durable_end, ..input }).unwrap().required_end
    };
    assert_eq!(required_end(stored(), 0, crash([])), at(40));
    assert_eq!(required_end(truncated_at(22), 1, crash([])), at(40), "the truncation came first");
    assert_eq!(required_end(truncated_at(22), 0, crash([])), at(22));
    assert_eq!(required_end(stored(), 1, crash([RecoveredBody::Truncate { to: at(22) }])), at(22));
    assert_eq!(required_end(stored(), 1, crash([RecoveredBody::Delete])), at(0));
    assert_eq!(required_end(stored(), 1, crash([RecoveredBody::StartOffset { to: at(40) }])), at(25));
}
