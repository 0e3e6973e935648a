//! Producers whose batches the log no longer has.

use bytes::Bytes;
use vltava_model::configs::CleanupPolicy;
use vltava_partition::Acks;

use super::produce::{alone, base_offset, first_leader, numbered};
use super::*;
use crate::batch_admission::RETRY_CODE;
use crate::shard::command::DeletionOrigin;

const RETRY: Result<u64, ErrorCode> = Err(RETRY_CODE);
const GAP: Result<u64, ErrorCode> = Err(ErrorCode::OutOfOrderSequenceNumber);

impl Follower {
    /// Sends one producer's batches within a turn, and returns their offsets.
    fn pipeline<const N: usize>(&mut self, sequences: [u32; N]) -> [Result<u64, ErrorCode>; N] {
        let mut responses = self.produce(&sequences.map(Some));
        self.wait_until_durable(self.shared.log_end().get());
        std::array::from_fn(|index| base_offset(&mut responses[index]))
    }

    /// The response to a follower whose log is empty at `offset`.
    fn subscribe_empty(&mut self, offset: u64) -> SubscribeOutcome {
        let offset = Offset::new(offset);
        let (reply, mut response) = tokio::sync::oneshot::channel();
        self.take(Command::Subscribe(Box::new(Subscribe {
            partition: partition(),
            follower: ReplicaIdentity {
                node: LEADER,
                broker_epoch: BrokerEpoch::new(9),
                directory: DirectoryId::new(9),
            },
            stream: StreamNumber::new(0),
            epoch: LeaderEpoch::new(self.epoch),
            log_start: offset,
            log_end: offset,
            durable_end: offset,
            last_epoch: None,
            recent_epochs: Default::default(),
            defended_end: Offset::ZERO,
            slot: 7,
            wake: Arc::default(),
            reply,
        })));
        response.try_recv().expect("the response is ready")
    }
}

/// A leader that has followed another broker.
fn successor() -> Follower {
    let mut leader = Follower::new(1);
    leader.assign(1);
    leader.assign_led_by(ME, vec![ME], 2);
    leader
}

#[test]
fn a_forgotten_producer_continues_at_once_under_the_first_leader() {
    let mut leader = first_leader();
    leader.assign_led_by(ME, vec![ME], 1);
    assert_eq!(leader.pipeline([8, 9, 8, 11]), [Ok(0), Ok(1), Ok(0), GAP]);
}

#[test]
fn a_forgotten_producer_continues_in_order_at_a_new_leader() {
    // This one has missed an epoch, in which another broker may have led.
    let mut returned = first_leader();
    returned.assign_led_by(ME, vec![ME], 2);
    // The log of a recreated topic begins in a later epoch, but only from level 7.
    let recreated = alone();
    let mut maybe_recreated = Follower::new(1);
    maybe_recreated.level = Level::LOWEST;
    maybe_recreated.assign_led_by(ME, vec![ME], 0);
    for mut leader in [successor(), returned, recreated, maybe_recreated] {
        assert_eq!(leader.pipeline([8, 9]), [RETRY; 2]);
        assert_eq!(leader.pipeline([9]), [RETRY], "it would overtake the first one");
        assert_eq!(leader.pipeline([8, 9, 8, 11, 11]), [Ok(0), Ok(1), Ok(0), RETRY, GAP]);
    }
}

#[test]
fn sequence_zero_overtakes_nothing_when_the_numbers_wrap_around() {
    let last = i32::MAX as u32;
    let mut leader = successor();
    assert_eq!(leader.pipeline([last, 0, 1]), [RETRY; 3]);
    assert_eq!(leader.pipeline([last]), [Ok(0)]);
    assert_eq!(leader.pipeline([0, 1]), [Ok(1), Ok(2)]);
}

#[test]
fn a_batch_does_not_overtake_one_that_is_refused_just_before() {
    for is_disk_full in [false, true] {
        let mut leader = Follower::new(1);
        leader.config.min_insync_replicas = 2;
        leader.assign_led_by(ME, vec![ME], 0);
        let error = std::io::ErrorKind::StorageFull;
        let times = is_disk_full.into();
        leader.storage.inject(Fault { at: FaultPoint::Write, path: ".log".into(), after: 0, times, error });
        let acks = if is_disk_full { Acks::Leader } else { Acks::All };
        let first = (numbered(Some(0)), AppendOrigin::plain());
        assert!(base_offset(&mut leader.send_with(acks, None, [first])[0]).is_err());
        assert_eq!(leader.pipeline([1]), [RETRY]);
    }
}

#[test]
fn a_leader_below_the_minimum_isr_reports_no_gap() {
    let mut leader = Follower::new(1);
    leader.config.min_insync_replicas = 2;
    leader.assign_led_by(ME, vec![ME], 0);
    assert_eq!(leader.pipeline([0, 2]), [Ok(0), GAP]);
    let gap = (numbered(Some(2)), AppendOrigin::plain());
    assert_eq!(
        base_offset(&mut leader.send_with(Acks::All, None, [gap])[0]),
        Err(ErrorCode::NotEnoughReplicas)
    );
}

#[test]
fn old_timestamps_excuse_no_gap_in_a_compacted_topic() {
    let mut leader = Follower::new(1);
    leader.config.cleanup = CleanupPolicy { delete: false, compact: true };
    leader.assign_led_by(ME, vec![ME], 0);
    // Their timestamps are older than `producer.id.expiration.ms`.
    assert_eq!(leader.pipeline([0, 2, 2, 1]), [Ok(0), GAP, GAP, Ok(1)]);
}

#[test]
fn a_gap_that_compaction_explains_is_accepted() {
    let mut leader = Follower::new(1);
    leader.assign(1);
    leader.agree();
    let epoch = LeaderEpoch::new(1);
    let emptied = batch().with_position(Offset::new(1), epoch).without_records();
    let copied = vec![numbered(Some(0)).with_position(Offset::ZERO, epoch), emptied];
    let entered = leader.runtime.enter();
    leader.worker.with_replica(partition(), |replica, turn| {
        replica.leader_data(turn, epoch, copied, None, Offset::ZERO, Offset::ZERO);
    });
    drop(entered);
    leader.assign_led_by(ME, vec![ME], 2);
    assert_eq!(leader.pipeline([2, 2]), [RETRY, Ok(2)]);
    assert_eq!(leader.pipeline([4, 4]), [RETRY, GAP], "nothing is compacted after its new last batch");
}

/// A scheduled delivery repeats a batch with sequence number 0, which an unknown producer could append again.
#[test]
fn a_new_replica_recognises_a_batch_that_was_deleted_before_it_was_copied() {
    for is_reset_interrupted in [false, true] {
        let mut leader = Follower::new(1);
        leader.config.min_insync_replicas = 1;
        leader.assign_led_by(ME, vec![ME], 1);
        assert_eq!(leader.pipeline([0]), [Ok(0)]);
        let reply = tokio::sync::oneshot::channel().0;
        let origin = DeletionOrigin::Client;
        leader.take(Command::DeleteRecords { partition: partition(), before: None, origin, reply });
        let SubscribeOutcome::StartAt(mut start) = leader.subscribe_empty(0) else {
            panic!("the log starts at 1")
        };
        if is_reset_interrupted {
            start.producers = Bytes::new();
        }

        let mut replica = Follower::new(1);
        replica.assign(1);
        replica.respond(LeaderResponse::StartAt(start));
        if is_reset_interrupted {
            let SubscribeOutcome::Accepted { producers, .. } = leader.subscribe_empty(1) else {
                panic!("the logs match")
            };
            replica.respond(LeaderResponse::Producers(producers));
        }
        assert_eq!(replica.after_power_cut().producers().len(), 1);
        replica.assign_led_by(ME, vec![ME], 2);
        assert_eq!(replica.pipeline([0, 1]), [Ok(0), Ok(1)]);
    }
}
