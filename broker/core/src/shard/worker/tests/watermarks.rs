//! The high watermark that a follower stores, to defend its records after a restart.

use super::*;

#[test]
fn a_match_counts_even_if_the_leader_changes_before_the_first_checkpoint() {
    let mut follower = Follower::new(1);
    let state = follower.worker.state.clone();
    follower.assign(1);
    follower.agree();
    follower.get(0..3, 1);
    follower.respond(LeaderResponse::Watermark { high_watermark: Offset::new(3), log_start: Offset::ZERO });
    follower.assign(2);
    follower.maintain();
    let directory = state.directories.of(partition()).unwrap();
    let stored = state.directories.stored_watermark(directory, partition()).unwrap();
    assert_eq!((stored.offset, stored.matched_in), (Offset::new(3), Some(LeaderEpoch::new(1))));
}
