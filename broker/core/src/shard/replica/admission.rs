//! Gives [`crate::batch_admission`] what it has to know about this partition.

use std::time::Instant;

use vltava_commitlog::log::{ProducerCheck, ProducerState};
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, LeaderEpoch, Level, Offset, ProducerId};

use super::Replica;
use crate::batch_admission::{Leader, LogFacts, Position, Verdict};
use crate::shard::command::{Acks, AppendOrigin, Produce};
use crate::shard::shared::ReplicaRole;
use crate::shard::turn::Turn;

impl Replica {
    pub(super) fn admit(&self, turn: &Turn<'_>, check: ProducerCheck, request: &Produce) -> Verdict {
        let AppendOrigin::Client { client, attempt, .. } = request.origin else { return check.into() };
        let position = Position::of(request.batch.header(), client, check, self);
        // Nearly all batches end here, without the lock that the shards share.
        if let Position::Decided(verdict) = position {
            return verdict;
        }
        // A lone leader may lack the earlier batches, and hand over to a replica that has them. A sequence error would be
        // fatal to librdkafka.
        if request.acks == Acks::All && self.machine.is_commit_blocked() {
            return Verdict::Reject(ErrorCode::NotEnoughReplicas);
        }
        let leader = Leader {
            topic: self.partition.topic,
            topic_name: &self.shared.topic_name(),
            partition: self.partition.partition,
            took_over_at: self.took_over_at,
            producer_expiration: turn.state.limits().producer_expiration,
        };
        turn.state.batch_admission.locked().decide(position, attempt, &leader, Instant::now())
    }

    /// Notes whether another broker may have led before `epoch`. Call it before the new role is published.
    pub(super) fn note_election(&mut self, epoch: LeaderEpoch) {
        let has_predecessor = match *self.shared.role() {
            ReplicaRole::Following { .. } => true,
            ReplicaRole::Leading { epoch: before, .. } => before.next() < epoch,
            // A recreated topic continues the epochs of the deleted one, whose leaders its clients may still know.
            // At earlier levels, any new topic may be a recreated one.
            ReplicaRole::Offline => {
                epoch > LeaderEpoch::ZERO
                    || self.log.log_end() > Offset::ZERO
                    || self.assign.level < Level::RECREATED_TOPIC_EPOCHS
            }
        };
        if has_predecessor {
            self.took_over_at = Some(Instant::now());
        }
    }
}

impl LogFacts for Replica {
    fn leader_epoch(&self) -> LeaderEpoch {
        self.epoch()
    }

    fn producer(&self, id: ProducerId) -> Option<&ProducerState> {
        self.log.producers().get(id)
    }

    fn may_lack_last_batches(&self, producer: &ProducerState) -> bool {
        self.log.may_lack_last_batches(producer)
    }
}
