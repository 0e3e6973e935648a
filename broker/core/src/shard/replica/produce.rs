//! Appends the batches that clients sent in one turn together, by two writes for all of them.
//!
//! Each batch is checked as if the ones before it were in the log. If only the log can decide, those are
//! appended first.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use vltava_commitlog::log::ProducerCheck;
use vltava_model::batch::{Batch, BatchHeader};
use vltava_model::{ErrorCode, Offset};
use vltava_partition::{AwaitCommitted, Effect, Event};

use super::{Payload, PendingRequest, Replica, respond};
use crate::batch_admission::{RETRY_CODE, Verdict};
use crate::shard::command::{AppendOrigin, Produce, ProduceFailure};
use crate::shard::turn::{Shortage, Turn};

impl Replica {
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
            && let Some(check) = self.check(&payload, next)
            && let Some(request) = requests.pop_front()
        {
            if let Err(code) = self.fence_marker(&request) {
                self.refuse(turn, request, ProduceFailure::Refused(code));
                continue;
            }
            match self.guard_append(check, &request) {
                ControlFlow::Continue(check) => {
                    let verdict = self.admit(turn, check, &request);
                    self.assign_offset(turn, verdict, request, &mut effects, &mut payload);
                }
                ControlFlow::Break(Err(failure)) => self.refuse(turn, request, failure),
                ControlFlow::Break(Ok(ack)) => respond(request.reply, Ok(ack)),
            }
        }
        self.run_effects(turn, effects, payload);
    }

    fn refuse_all(&self, turn: &Turn<'_>, requests: &mut VecDeque<Produce>, code: ErrorCode) {
        for request in requests.drain(..) {
            self.refuse(turn, request, ProduceFailure::Refused(code));
        }
    }

    fn refuse(&self, turn: &Turn<'_>, request: Produce, failure: ProduceFailure) {
        turn.state.record_refused_batch(self.partition, request.batch.header(), failure.code());
        respond(request.reply, Err(failure));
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
            AppendOrigin::Client { joined_at, .. } => {
                producers.check_after_pending(pending, request.batch.header(), *joined_at)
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

    /// Steps the state machine, which assigns a new batch its offset, or waits until the original of a duplicate is committed.
    fn assign_offset(
        &mut self,
        turn: &mut Turn<'_>,
        verdict: Verdict,
        request: Produce,
        effects: &mut Vec<Effect>,
        payload: &mut Payload,
    ) {
        let token = turn.token();
        let acks = request.acks;
        let deadline = turn.at(request.deadline);
        let (mut appended_at, event) = match verdict {
            Verdict::Append => {
                let produce = vltava_partition::Produce {
                    token,
                    records: request.batch.header().last_offset_delta + 1,
                    acks,
                    deadline,
                    expected_leader_epoch: request.expected_epoch,
                };
                (None, Event::Produce(produce))
            }
            Verdict::Duplicate { base_offset, last_offset } => {
                vltava_model::mark_branch!(DuplicateBatch);
                let end_offset = last_offset.next();
                let again = AwaitCommitted { token, base_offset, end_offset, acks, deadline };
                (Some(base_offset), Event::AwaitCommitted(again))
            }
            Verdict::Retry => return self.refuse(turn, request, ProduceFailure::OutOfTurn),
            Verdict::Reject(code) => return self.refuse(turn, request, ProduceFailure::Refused(code)),
        };
        let Produce { batch, reply, timer, .. } = request;
        let is_duplicate = appended_at.is_some();
        let before = effects.len();
        self.machine.step(event, turn.now, &turn.resources.latencies, effects);
        if let Some(Effect::Append { base_offset, leader_epoch, .. }) = effects.get(before) {
            assert!(!is_duplicate, "a duplicate is not appended again");
            let follows =
                payload.batches.last().is_none_or(|last| last.header().end_offset() == *base_offset);
            assert!(follows, "the batches of one append are contiguous");
            appended_at = Some(*base_offset);
            let batch = batch.with_position(*base_offset, *leader_epoch);
            self.shared.traffic().produced(batch.header().record_count, batch.bytes().len());
            payload.batches.push(batch);
        } else if !is_duplicate {
            // The state machine refuses only with retriable errors, and responds after the next batch is decided.
            turn.state.record_refused_batch(self.partition, batch.header(), RETRY_CODE);
        }
        self.pending_requests
            .insert(token, PendingRequest::Produce { reply, appended_at, is_duplicate, _timer: timer });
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
