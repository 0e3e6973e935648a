//! Transactions on a leader's shard: which batches it accepts, and what `read_committed` consumers see
//! meanwhile.

use vltava_commitlog::log::EpochRule;
use vltava_model::batch::{EndMarker, ProducerStamp, TransactionResult};
use vltava_model::{ProducerEpoch, ProducerId, Sequence};

use super::produce::{alone, base_offset};
use super::*;
use crate::batch_admission::{BatchAttempt, ClientKind};
use crate::shard::command::{Acks, MarkerSpec};
use crate::shard::shared::Isolation;

const ID: ProducerId = ProducerId::new(3);

/// A transactional record, and the log end when the coordinator was asked about it.
pub(super) fn part(epoch: u16, sequence: u32, joined_at: Option<u64>) -> (Batch, AppendOrigin) {
    let epoch = ProducerEpoch::new(epoch);
    let base_sequence = Sequence::new(sequence);
    let stamp = ProducerStamp { id: ID, epoch, base_sequence };
    let mut builder = BatchBuilder::new(Compression::None).transactional(stamp);
    builder.append(1_000, None, Some(b"v"), &[]).unwrap();
    (
        builder.build_batch(),
        AppendOrigin::Client {
            joined_at: joined_at.map(Offset::new),
            client: ClientKind::Pipelining,
            attempt: BatchAttempt { connection: 0, arrived_at: std::time::Instant::now() },
        },
    )
}

/// An abort marker, as in version 2 of the transaction protocol.
pub(super) fn end(epoch: u16, coordinator_epoch: u32) -> (Batch, AppendOrigin) {
    let marker = EndMarker {
        producer: ID,
        epoch: ProducerEpoch::new(epoch),
        result: TransactionResult::Abort,
        coordinator_epoch: LeaderEpoch::new(coordinator_epoch),
    };
    (
        marker.to_batch(1_000),
        AppendOrigin::Coordinator(MarkerSpec { marker, rule: EpochRule::Raised, attempt: None }),
    )
}

/// A non-transactional record.
fn other() -> (Batch, AppendOrigin) {
    (batch(), AppendOrigin::plain())
}

#[test]
fn within_a_turn_transactions_begin_and_end_in_order() {
    let mut alone = alone();
    let sent = [
        part(0, 0, None),
        part(0, 0, Some(0)),
        part(0, 1, None),
        other(),
        end(1, 7),
        part(0, 2, None),
        end(1, 6),
        end(1, 7),
        part(1, 0, Some(0)),
        part(1, 0, Some(9)),
    ];
    let mut responses = alone.send_together(sent);
    alone.wait_until_durable(6);
    let outcomes: Vec<_> = responses.iter_mut().map(base_offset).collect();
    let wrong = Err(ErrorCode::InvalidTxnState);
    let late = Err(ErrorCode::InvalidProducerEpoch);
    let fenced = Err(ErrorCode::TransactionCoordinatorFenced);
    assert_eq!(outcomes, [wrong, Ok(0), Ok(1), Ok(2), Ok(3), late, fenced, Ok(4), wrong, Ok(5)]);
}

#[test]
fn committed_records_are_read_up_to_the_first_open_transaction() {
    let mut alone = Follower::new(1);
    alone.config.min_insync_replicas = 1;
    alone.assign_led_by(ME, vec![ME], 1);
    let shared = alone.shared.clone();
    let readable = |isolation| shared.readable_end(isolation).get();
    let both = || (readable(Isolation::ReadCommitted), readable(Isolation::ReadUncommitted));
    alone.send_together([other(), part(0, 0, Some(1)), other()]);
    alone.wait_until_durable(3);
    assert_eq!(both(), (1, 3));
    alone.send_together([end(1, 7)]);
    assert!(
        readable(Isolation::ReadCommitted) <= 1 || shared.high_watermark() == Offset::new(4),
        "the marker is not committed"
    );
    alone.wait_until_durable(4);
    assert_eq!(both(), (4, 4));
    let reader = shared.reader().unwrap();
    let aborted = reader.aborted(reader.removals(), Offset::ZERO, Offset::new(4)).unwrap();
    assert_eq!(aborted.iter().map(|it| (it.first.get(), it.marker.get())).collect::<Vec<_>>(), [(1, 3)]);
}

/// The old leader failed before it reported the marker as committed, and no more records are written.
#[test]
fn a_new_leader_shows_the_last_transaction() {
    let mut follower = Follower::new(1);
    follower.config.min_insync_replicas = 1;
    follower.assign(1);
    follower.agree();
    for (offset, (batch, _)) in (0..).zip([part(0, 0, None), end(1, 7)]) {
        follower.get_batch(batch.with_position(Offset::new(offset), LeaderEpoch::new(1)));
    }
    follower.wait_until_durable(2);
    assert_eq!(follower.shared.high_watermark(), Offset::ZERO);
    follower.assign_led_by(ME, vec![ME], 2);
    let readable = |isolation| follower.shared.readable_end(isolation).get();
    assert_eq!((readable(Isolation::ReadCommitted), readable(Isolation::ReadUncommitted)), (2, 2));
}

/// Sends a version 1 marker, which keeps the producer's epoch.
fn send_marker(
    leader: &mut Follower,
    leader_epoch: u32,
    coordinator_epoch: u32,
    attempt: u64,
) -> Result<u64, ErrorCode> {
    let (batch, AppendOrigin::Coordinator(end)) = end(0, coordinator_epoch) else { panic!("it is a marker") };
    let origin =
        AppendOrigin::Coordinator(MarkerSpec { rule: EpochRule::Kept, attempt: Some(attempt), ..end });
    base_offset(&mut leader.send_with(Acks::None, Some(LeaderEpoch::new(leader_epoch)), [(batch, origin)])[0])
}

#[test]
fn a_delayed_marker_does_not_end_the_next_transaction() {
    plant_bug();
    let mut alone = alone();
    alone.send_together([part(0, 0, Some(0))]);
    assert_eq!(send_marker(&mut alone, 1, 7, 11), Ok(1));
    alone.send_together([part(0, 1, Some(2))]);
    for attempt in [10, 11] {
        assert_eq!(send_marker(&mut alone, 1, 7, attempt), Err(ErrorCode::TransactionCoordinatorFenced));
    }
    // A restart also starts a new leader epoch.
    alone.assign_led_by(ME, vec![ME], 2);
    assert_eq!(send_marker(&mut alone, 1, 7, 10), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(send_marker(&mut alone, 2, 7, 12), Ok(3));
    assert_eq!(send_marker(&mut alone, 2, 8, 0), Ok(4), "the next coordinator has its own numbers");
}
