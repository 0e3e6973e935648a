//! Truncation of committed records for a mirror resync.

use super::*;

fn committed(log_start: u64, end: u64) -> LeaderResponse {
    LeaderResponse::Watermark { high_watermark: Offset::new(end), log_start: Offset::new(log_start) }
}

/// A replica with five committed records. Its next assignment truncates it to two, as of epoch 3.
fn before_truncation() -> Follower {
    let mut replica = Follower::new(1);
    replica.config.segment_bytes = 100;
    replica.assign(1);
    replica.agree();
    replica.get(0..5, 1);
    replica.wait_until_durable(5);
    replica.respond(committed(0, 5));
    replica.truncations = vec![LogTruncation {
        partition: partition().partition,
        offset: Offset::new(2),
        leader_epoch: LeaderEpoch::new(3),
        source_version: 1,
    }];
    replica
}

#[test]
fn a_truncation_is_durable_and_spares_later_records() {
    let mut follower = before_truncation();
    follower.assign(3);
    assert_eq!(follower.shared.high_watermark(), Offset::new(2));
    assert_eq!(follower.after_power_cut().log_end(), Offset::new(2));
    follower.agree();
    follower.get(2..4, 3);
    follower.wait_until_durable(4);
    follower.assign(4);
    assert_eq!(follower.after_power_cut().log_end(), Offset::new(4));
}

#[test]
fn a_replica_that_missed_a_truncation_applies_it_before_it_leads() {
    let before = before_truncation();
    let mut replica = Follower::on(before.survivor(CrashMode::Kill), state, 1);
    replica.truncations.clone_from(&before.truncations);
    replica.assign_led_by(ME, vec![ME], 7);
    assert!(
        matches!(*replica.shared.role(), ReplicaRole::Leading { epoch_start, .. } if epoch_start.get() == 2)
    );
    assert_eq!(replica.after_power_cut().log_end(), Offset::new(2));
}

#[test]
fn a_leader_stays_offline_until_there_is_space_for_its_truncation() {
    let mut replica = before_truncation();
    replica.fill();
    replica.assign_led_by(ME, vec![ME], 3);
    assert!(matches!(*replica.shared.role(), ReplicaRole::Offline));
    replica.storage.set_capacity(None);
    replica.wait_for_end(2, || committed(0, 0));
    assert_eq!(replica.shared.leader_epoch(), Some(LeaderEpoch::new(3)));
    assert_eq!(replica.after_power_cut().log_end(), Offset::new(2));
}

#[test]
fn a_replica_that_was_cleaned_beyond_a_truncation_is_taken_out_of_service() {
    let mut replica = before_truncation();
    replica.respond(committed(3, 5));
    replica.assign(3);
    assert!(matches!(*replica.shared.role(), ReplicaRole::Offline));
    assert_eq!(replica.worker.state.metrics.damage_found.get(), 1);
}
