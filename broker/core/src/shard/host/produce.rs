//! Appends the batches that clients sent in one turn together, by two writes for all of them.
//!
//! Each batch is checked as if the ones before it were in the log. If only the log can decide, those are
//! appended first.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use tokio::sync::oneshot;
use vltava_commitlog::log::ProducerCheck;
use vltava_model::batch::{Batch, BatchHeader};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{ErrorCode, LeaderEpoch, Offset, ProducerId};
use vltava_partition::{Acks, AwaitCommitted, Effect, Event};

use super::{Host, Payload, PendingRequest, respond};
use crate::shard::command::{AppendOrigin, Produce, ProduceAck, ProduceFailure};
use crate::shard::turn::{Shortage, Turn};

impl Host {
    /// Takes requests from the front: as many as can be appended together, and at least one.
    pub fn produce(&mut self, turn: &mut Turn<'_>, requests: &mut VecDeque<Produce>) {
        if self.shared.is_isolated() {
            return requests
                .drain(..)
                .for_each(|request| refuse(request.reply, ErrorCode::NotLeaderOrFollower));
        }
        if self.is_leader() && !turn.state.directories.has_room(self.directory) {
            for request in requests.drain(..) {
                turn.state.metrics.refused_full_disk.add(1);
                respond(request.reply, Err(ProduceFailure::Refused(ErrorCode::KafkaStorageError)));
            }
            return self.suspend_appends(turn, Shortage::DiskSpace);
        }
        let mut effects = turn.take_effects();
        let mut payload = Payload::default();
        while let Some(next) = requests.front()
            && let Some(check) = self.check(&payload, next)
            && let Some(request) = requests.pop_front()
        {
            if let Err(code) = self.fence_marker(&request) {
                refuse(request.reply, code);
                continue;
            }
            match self.guard_append(check, &request) {
                ControlFlow::Continue(check) => {
                    self.assign_offset(turn, check, request, &mut effects, &mut payload)
                }
                ControlFlow::Break(result) => respond(request.reply, result),
            }
        }
        self.run_effects(turn, effects, payload);
    }

    /// Checks a batch as if the pending ones were appended; `None` if it must be checked again after they
    /// are.
    fn check(&self, pending: &Payload, request: &Produce) -> Option<ProducerCheck> {
        if !self.is_leader() {
            // The state machine returns the error.
            return Some(ProducerCheck::Append);
        }
        let producers = self.log.producers();
        let pending = &pending.batches;
        match &request.origin {
            AppendOrigin::Client { joined_at } => {
                let header = request.batch.header();
                let check = producers.check_after_pending(pending, header, *joined_at)?;
                Some(reject_id_collision(check, header, self.epoch()))
            }
            AppendOrigin::Groups { joined_at } => {
                producers.check_offsets(pending, request.batch.header(), *joined_at)
            }
            AppendOrigin::Coordinator(end) => producers.check_marker(pending, &end.marker, end.rule),
            AppendOrigin::Restore | AppendOrigin::Mirror => {
                Some(check_restored(self.log.log_end(), pending, request.batch.header()))
            }
        }
    }

    /// Has the state machine assign a batch its offset, or wait for the original of a duplicate.
    fn assign_offset(
        &mut self,
        turn: &mut Turn<'_>,
        check: ProducerCheck,
        request: Produce,
        effects: &mut Vec<Effect>,
        payload: &mut Payload,
    ) {
        let Produce { batch, acks, expected_epoch, reply, .. } = request;
        let token = turn.token();
        let deadline = turn.at(request.deadline);
        let (mut appended_at, event) = match check {
            ProducerCheck::Append => {
                let produce = vltava_partition::Produce {
                    token,
                    records: batch.header().last_offset_delta + 1,
                    acks,
                    deadline,
                    expected_leader_epoch: expected_epoch,
                };
                (None, Event::Produce(produce))
            }
            ProducerCheck::Duplicate { base_offset, last_offset, .. } => {
                vltava_model::mark_branch!(DuplicateBatch);
                let end_offset = last_offset.next();
                let again = AwaitCommitted { token, base_offset, end_offset, acks, deadline };
                (Some(base_offset), Event::AwaitCommitted(again))
            }
            // librdkafka recovers from its expiration only if it learns of it on the batch's first attempt.
            ProducerCheck::Unknown if self.log.producers().may_have_forgotten() => {
                return refuse(reply, ErrorCode::UnknownProducerId);
            }
            // The gap may be due to a batch that was refused for the same reason, even by another leader.
            ProducerCheck::OutOfOrder { .. } | ProducerCheck::Unknown
                if acks == Acks::All
                    && self.machine.is_commit_blocked(turn.now)
                    && !seeded(SeededBug::ReportsGapAfterRefusal) =>
            {
                return refuse(reply, ErrorCode::NotEnoughReplicas);
            }
            ProducerCheck::OutOfOrder { .. } | ProducerCheck::Unknown => {
                if let Some(handover) = &mut self.handover
                    && let Some(producer) = batch.header().producer()
                    && matches!(request.origin, AppendOrigin::Client { .. })
                    && handover.grant_retry(producer.id)
                {
                    return refuse(reply, ErrorCode::NotLeaderOrFollower);
                }
                return match check {
                    ProducerCheck::Unknown => refuse(reply, ErrorCode::UnknownProducerId),
                    _ => refuse(reply, ErrorCode::OutOfOrderSequenceNumber),
                };
            }
            ProducerCheck::Fenced { .. } => return refuse(reply, ErrorCode::InvalidProducerEpoch),
            ProducerCheck::WrongTransaction => return refuse(reply, ErrorCode::InvalidTxnState),
            ProducerCheck::CoordinatorFenced => {
                return refuse(reply, ErrorCode::TransactionCoordinatorFenced);
            }
        };
        let is_duplicate = appended_at.is_some();
        let before = effects.len();
        self.machine.step(event, turn.now, effects);
        if let Some(Effect::Append { base_offset, leader_epoch, .. }) = effects.get(before) {
            appended_at = Some(*base_offset);
            let batch = batch.with_position(*base_offset, *leader_epoch);
            self.shared.traffic().produced(batch.header().record_count, batch.bytes().len());
            payload.batches.push(batch);
        }
        self.pending_requests.insert(token, PendingRequest::Produce { reply, appended_at, is_duplicate });
    }
}

/// After a takeover, producers of two clusters can have the same id if both were counted from 0. Equal sequence numbers
/// then do not prove a retry, so the timestamps must match too. A retry with new timestamps may be stored twice.
fn reject_id_collision(check: ProducerCheck, batch: &BatchHeader, epoch: LeaderEpoch) -> ProducerCheck {
    match check {
        ProducerCheck::Duplicate { timestamp_ms, .. }
            if epoch >= LeaderEpoch::FIRST_TAKEOVER
                && batch.producer_id().is_some_and(|id| id < ProducerId::FIRST_RANDOM)
                && batch.max_timestamp != timestamp_ms =>
        {
            ProducerCheck::OutOfOrder { expected: None }
        }
        check => check,
    }
}

/// Offsets do for a restore what sequence numbers do for a producer.
fn check_restored(log_end: Offset, pending: &[Batch], batch: &BatchHeader) -> ProducerCheck {
    if batch.base_offset == pending.last().map_or(log_end, |last| last.header().end_offset()) {
        ProducerCheck::Append
    } else if batch.end_offset() <= log_end {
        let BatchHeader { base_offset, max_timestamp: timestamp_ms, .. } = *batch;
        ProducerCheck::Duplicate { base_offset, last_offset: batch.last_offset(), timestamp_ms }
    } else {
        ProducerCheck::OutOfOrder { expected: None }
    }
}

fn refuse(reply: oneshot::Sender<Result<ProduceAck, ProduceFailure>>, code: ErrorCode) {
    respond(reply, Err(ProduceFailure::Refused(code)))
}
