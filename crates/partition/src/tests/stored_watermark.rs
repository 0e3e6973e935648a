//! The high watermark of an earlier process.

use super::*;

/// The log has epoch 2 from offset 0 and epoch 7 from 30 to 44. It leads, with too few replicas to commit.
fn restarted_leader(offset: u64, last_epoch: u32) -> Harness {
    let mut harness = Harness::new(44, &[(2, 0), (7, 30)], 2);
    harness.machine.restore_watermark(StoredWatermark { offset: at(offset), epoch: epoch(last_epoch) });
    assert_eq!(harness.high_watermark(), 0, "only a leader may serve these records");
    harness.step(assigned(state(Some(1), 9, 1, &[1])));
    harness
}

#[test]
fn it_counts_as_far_as_the_log_still_has_the_committed_records() {
    assert_eq!(restarted_leader(40, 7).high_watermark(), 40);
    assert_eq!(restarted_leader(50, 7).high_watermark(), 44, "the end of the log was lost");
    assert_eq!(restarted_leader(40, 2).high_watermark(), 30, "later records were replaced");
    assert_eq!(restarted_leader(40, 5).high_watermark(), 0, "the log has another history");
}

#[test]
fn it_survives_a_process_that_never_hears_from_a_leader() {
    let stored = StoredWatermark { offset: at(30), epoch: epoch(2) };
    let mut harness = Harness::new(44, &[(2, 0), (7, 30)], 2);
    harness.machine.restore_watermark(stored);
    assert_eq!(harness.machine.watermark_to_checkpoint(), Some(stored));
}

#[test]
fn it_does_not_prevent_a_truncation_after_an_unclean_election() {
    let mut harness = restarted_leader(40, 7);
    // The new leader has already recovered, so the metadata no longer shows how it was elected.
    harness.step(assigned(state(Some(2), 10, 2, &[2])));
    let effects =
        harness.step(Event::LeaderDiverging { leader_epoch: epoch(10), epoch: epoch(2), end: at(20) });
    assert_eq!(effects[0], Effect::Truncate { to: at(20) });
    harness.step(assigned(state(Some(1), 11, 3, &[1])));
    assert_eq!(harness.high_watermark(), 20);
}
