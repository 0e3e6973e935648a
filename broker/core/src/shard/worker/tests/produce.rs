//! Batches from clients in one turn of the shard, and their results.

use tokio::sync::oneshot::Receiver;
use vltava_model::batch::ProducerStamp;
use vltava_model::{ProducerEpoch, ProducerId, Sequence};
use vltava_partition::Acks;

use super::*;
use crate::shard::command::{ProduceAck, ProduceFailure};

pub(super) type ResponseReceiver = Receiver<Result<ProduceAck, ProduceFailure>>;

/// The only replica, which leads.
pub(super) fn alone() -> Follower {
    let mut alone = Follower::new(1);
    alone.assign_led_by(ME, vec![ME], 1);
    alone
}

/// As [`alone`], in the first epoch of a partition that has had no other leader.
pub(super) fn first_leader() -> Follower {
    let mut leader = Follower::new(1);
    leader.assign_led_by(ME, vec![ME], 0);
    leader
}

/// One record, from an idempotent producer if it has a sequence number.
pub(super) fn numbered(sequence: Option<u32>) -> Batch {
    let stamp = |sequence| ProducerStamp {
        id: ProducerId::new(3),
        epoch: ProducerEpoch::new(0),
        base_sequence: Sequence::new(sequence),
    };
    let builder = BatchBuilder::new(Compression::None);
    let mut builder = match sequence {
        Some(sequence) => builder.producer(stamp(sequence)),
        None => builder,
    };
    builder.append(1_000, None, Some(b"v"), &[]).unwrap();
    Batch::parse(builder.build()).unwrap()
}

impl Follower {
    /// Clients send one batch each, all within a turn.
    pub(super) fn produce(&mut self, sequences: &[Option<u32>]) -> Vec<ResponseReceiver> {
        let origin = AppendOrigin::plain();
        self.send_together(sequences.iter().map(|sequence| (numbered(*sequence), origin)))
    }

    /// All are sent within a turn.
    pub(super) fn send_together(
        &mut self,
        batches: impl IntoIterator<Item = (Batch, AppendOrigin)>,
    ) -> Vec<ResponseReceiver> {
        self.send_with(Acks::Leader, None, batches)
    }

    pub(super) fn send_with(
        &mut self,
        acks: Acks,
        expected_epoch: Option<LeaderEpoch>,
        batches: impl IntoIterator<Item = (Batch, AppendOrigin)>,
    ) -> Vec<ResponseReceiver> {
        let send = |(batch, origin)| {
            let (reply, response) = tokio::sync::oneshot::channel();
            let deadline = Instant::now() + Duration::from_secs(20);
            let request = Produce {
                partition: partition(),
                batch,
                acks,
                deadline,
                expected_epoch,
                origin,
                timer: crate::slow_writes::WriteTimer::unreported(),
                reply,
            };
            assert!(self.worker.shard.send(Command::Produce(Box::new(request))).is_ok());
            response
        };
        let responses = batches.into_iter().map(send).collect();
        let _entered = self.runtime.enter();
        assert!(matches!(self.worker.turn(), LoopControl::Continue));
        responses
    }
}

pub(super) fn base_offset(response: &mut ResponseReceiver) -> Result<u64, ErrorCode> {
    let produced = response.try_recv().expect("the response is ready");
    produced.map(|produced| produced.base_offset.get()).map_err(ProduceFailure::code)
}

#[test]
fn batches_of_one_turn_are_written_together() {
    let mut alone = alone();
    alone.produce(&[None]);
    alone.wait_until_durable(1);
    let error = std::io::ErrorKind::Other;
    // One write for the segment: a second one would fail.
    alone.storage.inject(Fault { at: FaultPoint::Write, path: ".log".into(), after: 1, times: 1, error });
    let mut responses = alone.produce(&[None, Some(0), None, Some(1)]);
    alone.wait_until_durable(5);
    let offsets: Vec<_> = responses.iter_mut().map(base_offset).collect();
    assert_eq!(offsets, [Ok(1), Ok(2), Ok(3), Ok(4)]);
    assert_eq!(alone.after_power_cut().log_end(), Offset::new(5));
}

#[test]
fn within_a_turn_the_order_of_a_producer_holds() {
    let mut alone = first_leader();
    let mut responses = alone.produce(&[Some(0), Some(2), Some(1), Some(1), Some(0), Some(3), Some(2)]);
    alone.wait_until_durable(3);
    let outcomes: Vec<_> = responses.iter_mut().map(base_offset).collect();
    let gap = Err(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(outcomes, [Ok(0), gap, Ok(1), Ok(1), Ok(0), gap, Ok(2)]);
}

#[test]
fn after_a_takeover_another_producers_batch_is_no_duplicate() {
    let takeover = LeaderEpoch::FIRST_TAKEOVER.get();
    for (epoch, id, expected) in [
        (takeover, ProducerId::ZERO, Err(ErrorCode::OutOfOrderSequenceNumber)),
        (takeover, ProducerId::FIRST_RANDOM, Ok(0)),
        (2, ProducerId::ZERO, Ok(0)),
    ] {
        let mut alone = alone();
        alone.assign_led_by(ME, vec![ME], epoch);
        let mut responses = alone.send_together([1_000, 1_000, 2_000].map(|timestamp_ms| {
            let stamp = ProducerStamp { id, epoch: ProducerEpoch::ZERO, base_sequence: Sequence::ZERO };
            let mut builder = BatchBuilder::new(Compression::None).producer(stamp);
            builder.append(timestamp_ms, None, None, &[]).unwrap();
            (builder.build_batch(), AppendOrigin::plain())
        }));
        alone.wait_until_durable(1);
        assert_eq!(Vec::from_iter(responses.iter_mut().map(base_offset)), [Ok(0), Ok(0), expected]);
    }
}

#[test]
fn below_the_minimum_isr_no_batch_gets_a_sequence_error() {
    let mut alone = Follower::new(1);
    alone.config.min_insync_replicas = 2;
    alone.assign_led_by(ME, vec![ME], 1);
    // The producer is unknown in the first round, and known in the second.
    for next in [0, 1] {
        let batches = [next, next + 1].map(|sequence| (numbered(Some(sequence)), AppendOrigin::plain()));
        let outcomes = Vec::from_iter(alone.send_with(Acks::All, None, batches).iter_mut().map(base_offset));
        assert_eq!(outcomes, [Err(ErrorCode::NotEnoughReplicas); 2]);
        alone.produce(&[Some(next)]);
    }
}

#[test]
fn on_a_full_disk_nothing_of_the_turn_is_written_or_acknowledged() {
    let mut alone = alone();
    let error = std::io::ErrorKind::StorageFull;
    alone.storage.inject(Fault { at: FaultPoint::Write, path: ".log".into(), after: 0, times: 1, error });
    let refused = ProduceFailure::Refused(ErrorCode::KafkaStorageError);
    for mut response in alone.produce(&[Some(0), Some(1), None]) {
        assert_eq!(response.try_recv().unwrap(), Err(refused));
    }
    assert_eq!(alone.shared.log_end(), Offset::ZERO);
}

#[test]
fn refused_appends_are_distinguished_from_those_in_doubt() {
    let mut alone = first_leader();
    let mut responses = alone.produce(&[Some(0), Some(7)]);
    let late = responses.pop().unwrap().try_recv().unwrap();
    assert_eq!(late, Err(ProduceFailure::Refused(ErrorCode::OutOfOrderSequenceNumber)));
    alone.assign_led_by(LEADER, vec![LEADER, ME], 2);
    let written = responses.pop().unwrap().try_recv().unwrap();
    assert_eq!(written, Err(ProduceFailure::InDoubt(ErrorCode::NotLeaderOrFollower)));
}

#[test]
fn clients_of_a_leader_that_moves_away_get_no_storage_error() {
    let mut leader = alone();
    let mut waiting = leader.produce(&[None]);
    leader.take(Command::Remove { partitions: vec![partition()], done: tokio::sync::oneshot::channel().0 });
    assert_eq!(base_offset(&mut waiting[0]), Err(ErrorCode::NotLeaderOrFollower));
    assert_eq!(leader.shared.check_leader(None).err(), Some(ErrorCode::NotLeaderOrFollower));
}

#[test]
fn a_relaxed_log_counts_as_durable_only_what_was_synced() {
    let mut follower = Follower::new(2);
    // One batch per segment.
    follower.config.segment_bytes = 100;
    follower.assign(1);
    follower.agree();
    let place = |offset| batch().with_position(Offset::new(offset), LeaderEpoch::new(1));
    let batches = (0..4).map(place).collect();
    let entered = follower.runtime.enter();
    follower.worker.with_replica(partition(), |replica, turn| {
        replica.leader_data(turn, LeaderEpoch::new(1), batches, None, Offset::ZERO, Offset::ZERO);
    });
    drop(entered);
    follower.wait_until_durable(4);
    assert_eq!(follower.after_power_cut().log_end(), Offset::new(4));
}
