//! Appends the batches that clients sent in one turn together, by two writes for all of them.
//!
//! Each batch is checked as if the ones before it were in the log. If only the log can decide, those are
//! appended first.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::time::Instant;

use tokio::sync::oneshot;
use vltava_commitlog::log::ProducerCheck;
use vltava_model::batch::{Batch, BatchHeader, ProducerStamp};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{ErrorCode, LeaderEpoch, Offset, ProducerId, Sequence};
use vltava_partition::{Acks, AwaitCommitted, Effect, Event};

use super::{Host, Payload, PendingRequest, respond};
use crate::shard::command::{AppendOrigin, Produce, ProduceAck, ProduceFailure};
use crate::shard::turn::{Shortage, Turn};

impl Host {
    /// Takes requests from the front: as many as can be appended together, and at least one.
    pub fn produce(&mut self, turn: &mut Turn<'_>, requests: &mut VecDeque<Produce>) {
        if self.shared.is_isolated() {
            return self.refuse_all(turn, requests, ErrorCode::NotLeaderOrFollower);
        }
        if self.is_leader() && !turn.state.directories.has_room(self.directory) {
            turn.state.metrics.refused_full_disk.add(requests.len() as u64);
            self.refuse_all(turn, requests, ErrorCode::KafkaStorageError);
            return self.suspend_appends(turn, Shortage::DiskSpace);
        }
        let mut effects = turn.take_effects();
        let mut payload = Payload::default();
        while let Some(next) = requests.front()
            && let Some(check) = self.check(turn, &payload, next)
            && let Some(request) = requests.pop_front()
        {
            if let Err(code) = self.fence_marker(&request) {
                refuse(request.reply, code);
                continue;
            }
            let stamp = request.batch.header().producer();
            let accepted_before = payload.batches.len();
            match self.guard_append(check, &request) {
                ControlFlow::Continue(check) => {
                    self.assign_offset(turn, check, request, &mut effects, &mut payload)
                }
                ControlFlow::Break(result) => respond(request.reply, result),
            }
            if payload.batches.len() == accepted_before {
                self.record_refusal(turn, stamp, check != ProducerCheck::WrongTransaction);
            }
        }
        self.run_effects(turn, effects, payload);
    }

    fn refuse_all(&self, turn: &Turn<'_>, requests: &mut VecDeque<Produce>, code: ErrorCode) {
        for request in requests.drain(..) {
            self.record_refusal(turn, request.batch.header().producer(), true);
            refuse(request.reply, code);
        }
    }

    /// Keeps the producer's later batches from overtaking one that was not appended.
    pub(super) fn record_refusal(&self, turn: &Turn<'_>, stamp: Option<ProducerStamp>, is_retriable: bool) {
        if let Some(stamp) = stamp {
            turn.state.record_refused_batch(self.partition, stamp, is_retriable);
        }
    }

    /// Checks a batch as if the pending ones were appended; `None` if it must be checked again after they
    /// are.
    fn check(&self, turn: &Turn<'_>, pending: &Payload, request: &Produce) -> Option<ProducerCheck> {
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
                let check = self.resume_forgotten_producer(turn, check, header, *joined_at);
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

    /// Lets a producer whose sequence numbers the log has lost continue with its earliest outstanding batch.
    fn resume_forgotten_producer(
        &self,
        turn: &Turn<'_>,
        check: ProducerCheck,
        header: &BatchHeader,
        joined_at: Option<Offset>,
    ) -> ProducerCheck {
        let Some(stamp) = header.producer() else { return check };
        let config = &self.assign.config;
        let outstanding = &turn.state.outstanding_batches;
        let is_forgotten = match check {
            // Sequence numbers wrap around, so 0 need not be the producer's first batch.
            ProducerCheck::Append if stamp.base_sequence == Sequence::ZERO => {
                self.log.producers().get(stamp.id).is_none()
                    && outstanding.is_held_up(self.partition, stamp, Instant::now())
            }
            ProducerCheck::Unknown => true,
            ProducerCheck::OutOfOrder { .. } if config.cleanup.compact || config.delivery.is_some() => {
                let expiration_ms = turn.state.limits().producer_expiration.as_millis() as i64;
                self.log.producers().may_lack_batches(header, joined_at, turn.wall_ms - expiration_ms)
            }
            _ => false,
        };
        match is_forgotten {
            false => check,
            true if outstanding.is_earliest(self.partition, stamp) => ProducerCheck::Append,
            true => ProducerCheck::Unknown,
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
            // The gap may be due to a batch that was refused for the same reason, even by another leader.
            ProducerCheck::OutOfOrder { .. } | ProducerCheck::Unknown
                if acks == Acks::All
                    && self.machine.is_commit_blocked(turn.now)
                    && !seeded(SeededBug::ReportsGapAfterRefusal) =>
            {
                return refuse(reply, ErrorCode::NotEnoughReplicas);
            }
            // The client gets a retriable error instead: see `requests::append`.
            ProducerCheck::Unknown => return refuse(reply, ErrorCode::UnknownProducerId),
            ProducerCheck::OutOfOrder { .. } => {
                if let Some(handover) = &mut self.handover
                    && let Some(producer) = batch.header().producer()
                    && matches!(request.origin, AppendOrigin::Client { .. })
                    && handover.grant_retry(producer.id)
                {
                    return refuse(reply, ErrorCode::NotLeaderOrFollower);
                }
                return refuse(reply, ErrorCode::OutOfOrderSequenceNumber);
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
