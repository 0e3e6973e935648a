//! Carries out the effects of a partition's state machine, in order: on the log, the journal, followers and
//! waiting requests.
//!
//! A failure ends the step: its remaining effects are dropped. An effect that waits for the disk pauses the step
//! (`log_change.rs`). Decides nothing by itself.

use bytes::Bytes;
use vltava_commitlog::durability::{EntryBody, JournalEntry, SyncPriority};
use vltava_commitlog::log::{AppendError, AppendedBatch, LogError};
use vltava_model::batch::Batch;
use vltava_model::{ErrorCode, NodeId, Offset, Refusal};
use vltava_partition::{AckOffsets, Effect, Event, ReplicaRole as MachineRole, RequestToken, SubscribeReply};

use super::{
    DELETION_TIMEOUT, Deletion, FlushState, Payload, PendingRequest, Replica, StepStatus, Subscriber, respond,
};
use crate::replication::follower::{FollowSpec, SuspendSpec};
use crate::shard::command::{LeaderStart, ProduceAck, ProduceFailure, SubscribeOutcome};
use crate::shard::convert::local_log;
use crate::shard::group::Durable;
use crate::shard::proposal::Proposal;
use crate::shard::shared::ReplicaRole;
use crate::shard::turn::{Shortage, Turn};

/// What is left of a step while one of its effects waits for the disk.
struct PausedStep {
    effects: Vec<Effect>,
    payload: Payload,
}

impl Replica {
    /// Runs the effects of one or more events.
    pub(super) fn run_effects(&mut self, turn: &mut Turn<'_>, effects: Vec<Effect>, mut payload: Payload) {
        assert!(!self.has_pending_change(), "a step begins only after the previous one has ended");
        payload.acks = turn.take_acks();
        self.continue_step(turn, PausedStep { effects, payload });
    }

    fn continue_step(&mut self, turn: &mut Turn<'_>, step: PausedStep) {
        let PausedStep { mut effects, mut payload } = step;
        let mut remaining = effects.drain(..);
        while let Some(effect) = remaining.next() {
            let mut pause = |payload| PausedStep { effects: remaining.by_ref().collect(), payload };
            match effect {
                // Never acknowledge what was not written.
                Effect::Ack { token, .. } if payload.status == StepStatus::Failed => {
                    payload.acks.push((token, Err(ErrorCode::KafkaStorageError)));
                }
                _ if payload.status == StepStatus::Failed => {}
                Effect::Truncate { to } => return self.truncate(turn, to, pause(payload)),
                Effect::StartAt { offset } => return self.start_at(turn, offset, pause(payload)),
                Effect::AdvanceLogStart { to } => return self.advance_start(turn, to, pause(payload)),
                effect => self.run(turn, effect, &mut payload),
            }
        }
        drop(remaining);
        turn.return_effects(effects);
        self.end_step(turn, payload);
    }

    /// Continues a step with the result of the effect that has paused it.
    fn resume_step(&mut self, turn: &mut Turn<'_>, mut step: PausedStep, result: Result<(), LogError>) {
        if let Err(error) = result {
            self.failed(turn, &mut step.payload, &error);
        }
        self.continue_step(turn, step);
    }

    fn run(&mut self, turn: &mut Turn<'_>, effect: Effect, payload: &mut Payload) {
        match effect {
            // The first `Append` writes the batches of all events of this step.
            Effect::Append { .. } => self.append_all(turn, payload),
            Effect::AppendReplicated { .. } => {
                let bytes = payload.batches.iter().map(|batch| batch.bytes().len() as u64).sum();
                turn.state.metrics.replicated_bytes.add(bytes);
                self.append_all(turn, payload);
            }
            Effect::Truncate { .. } | Effect::StartAt { .. } | Effect::AdvanceLogStart { .. } => {
                unreachable!("these effects pause their step")
            }
            Effect::DropEmptyEpoch => self.log.drop_empty_epoch(),
            Effect::AssignEpoch { epoch, start } => self.log.assign_epoch(epoch, start),
            Effect::Ack { token, result } => payload.acks.push((token, result)),
            Effect::SubscribeReply { token, reply } => self.respond_to_subscription(token, reply),
            Effect::DropFollower { subscription, .. } => self.drop_subscriber(subscription),
            Effect::ProposeIsr { proposal, leader_epoch, partition_epoch, isr } => {
                turn.state.metrics.isr_proposals.add(1);
                let partition = self.partition;
                let shard = turn.shard.clone();
                let proposal =
                    Proposal { partition, id: proposal, leader_epoch, partition_epoch, isr, shard };
                // The receiver lives as long as the broker.
                let _ = turn.proposals.send(proposal);
            }
            Effect::Subscribe {
                leader,
                leader_epoch,
                log_start,
                log_end,
                durable_end,
                last_epoch,
                recent_epochs,
                defended_end,
            } => {
                let spec = FollowSpec {
                    partition: self.partition,
                    shard: turn.shard.clone(),
                    epoch: leader_epoch,
                    log_start,
                    log_end,
                    durable_end,
                    last_epoch,
                    recent_epochs,
                    defended_end,
                    directory: self.directory,
                };
                self.follow(turn, leader, spec);
            }
            Effect::Unsubscribe { leader } => {
                self.following = None;
                turn.state.followers.unfollow(leader, self.partition);
            }
            Effect::Suspend { leader, leader_epoch } => {
                if let Some(other) = self.following.take()
                    && other != leader
                {
                    turn.state.followers.unfollow(other, self.partition);
                }
                let spec = SuspendSpec {
                    partition: self.partition,
                    shard: turn.shard.clone(),
                    epoch: leader_epoch,
                    directory: self.directory,
                };
                turn.state.followers.suspend(leader, spec);
            }
            Effect::ReportProgress { .. } => self.report(turn),
            // Published once, after the step.
            Effect::WatermarkMoved { .. } => {}
            Effect::RoleChanged(role) => self.publish_role(turn, role),
            Effect::Alarm(alarm) => {
                tracing::error!(partition = self.shared.name(), ?alarm, "replication alarm");
                turn.state.metrics.alarms.add(1);
                turn.state.halted.record(self.partition, &alarm, &self.assign.image);
            }
        }
    }

    fn append_all(&mut self, turn: &mut Turn<'_>, payload: &mut Payload) {
        let batches = std::mem::take(&mut payload.batches);
        let mut rest = &batches[..];
        while !rest.is_empty() && payload.status == StepStatus::Ok {
            rest = &rest[self.append(turn, rest, payload)..];
        }
        if payload.status == StepStatus::Ok {
            self.flush_if_due(turn);
        }
    }

    /// Appends as many batches as fit into one write, and returns their number.
    fn append(&mut self, turn: &mut Turn<'_>, batches: &[Batch], payload: &mut Payload) -> usize {
        let result = self.log.append_from(payload.source, batches, turn.wall_ms);
        if result.is_err() {
            for batch in batches {
                turn.state.record_refused_batch(self.partition, batch.header(), ErrorCode::KafkaStorageError);
            }
        }
        match result {
            Ok(run) => {
                for batch in &batches[..run.batches] {
                    self.appended(turn, run.appended(batch));
                }
                return run.batches;
            }
            Err(AppendError::DiskFull) => {
                vltava_model::mark_branch!(AppendToFullDisk);
                payload.status = StepStatus::Failed;
                self.refuse_unwritten();
                // In this order: until it is rebuilt, the state machine counts records that were not written.
                turn.rebuild_later(self.partition);
                turn.suspend_appends_later(self.partition, Shortage::DiskSpace);
            }
            Err(AppendError::NoDescriptors) => {
                turn.state.metrics.refused_no_descriptors.add(1);
                payload.status = StepStatus::Failed;
                self.refuse_unwritten();
                turn.rebuild_later(self.partition);
                turn.suspend_appends_later(self.partition, Shortage::FileDescriptors);
            }
            Err(AppendError::Failed(error)) => self.failed(turn, payload, &error),
            Err(error @ (AppendError::NotNext { .. } | AppendError::StaleEpoch { .. })) => {
                payload.status = StepStatus::Failed;
                turn.stop_later(self.partition, error.to_string());
            }
        }
        0
    }

    /// Refuses the requests whose batches the log has just rejected, while it is still certain that none was
    /// written.
    fn refuse_unwritten(&mut self) {
        let end = self.log.log_end();
        let is_unwritten = |reply: &PendingRequest| matches!(reply, PendingRequest::Produce { appended_at: Some(at), .. } if *at >= end);
        for (_, reply) in self.pending_requests.extract_if(.., |_, reply| is_unwritten(reply)) {
            if let PendingRequest::Produce { reply, .. } = reply {
                respond(reply, Err(ProduceFailure::Refused(ErrorCode::KafkaStorageError)));
            }
        }
    }

    fn failed(&mut self, turn: &mut Turn<'_>, payload: &mut Payload, error: &LogError) {
        payload.status = StepStatus::Failed;
        turn.handle_error_later(self.partition, self.directory, error);
    }

    fn appended(&mut self, turn: &mut Turn<'_>, appended: AppendedBatch) {
        let AppendedBatch { base, end, bytes, segment, .. } = appended;
        if self.assign.config.is_synced() {
            let body = EntryBody::Append { base_offset: base, end_offset: end, bytes, segment };
            self.journal(turn, body);
            return;
        }
        let (FlushState::Idle { records } | FlushState::InFlight { records }) = &mut self.flush;
        *records += end.since(base);
        if self.unsynced_since.is_none() {
            self.unsynced_since = Some(turn.now);
            self.schedule_flush(turn);
        }
    }

    /// Syncs a relaxed log that has reached `flush.messages`. Call only when the log has all records that the
    /// state machine counts.
    pub(super) fn flush_if_due(&mut self, turn: &mut Turn<'_>) {
        if let FlushState::Idle { records } = self.flush
            && !self.assign.config.is_synced()
            && records >= self.assign.config.flush_messages
        {
            vltava_model::mark_branch!(FlushMessagesReached);
            self.begin_flush(turn, SyncPriority::Urgent);
        }
    }

    /// The entry has the current epoch, not that of its batches: a follower also gets batches of older leaders, and
    /// appends after a truncation must not look as if they preceded it.
    pub fn journal(&mut self, turn: &mut Turn<'_>, body: EntryBody) {
        let entry = JournalEntry { partition: self.partition, leader_epoch: self.epoch(), body };
        let durable = Durable { partition: self.partition, up_to: self.machine.log_position() };
        if turn.groups.add(self.directory, entry, durable) {
            self.in_flight += 1;
        }
    }

    fn truncate(&mut self, turn: &mut Turn<'_>, to: Offset, mut step: PausedStep) {
        vltava_model::mark_branch!(FollowerTruncation);
        tracing::info!(partition = self.shared.name(), from = %self.log.log_end(), %to, "truncating the log to the offset at which it diverges from the leader's");
        self.truncate_log(turn, to, move |replica, turn, end| {
            match end {
                Ok(end) if end == to => turn.settled_later(replica.partition),
                // The offset was inside a batch, so more was removed than requested: rebuild the state machine
                // from the log.
                Ok(_) => {
                    step.payload.status = StepStatus::Failed;
                    turn.rebuild_later(replica.partition);
                }
                Err(_) => {}
            }
            replica.resume_step(turn, step, end.map(drop));
        });
    }

    fn start_at(&mut self, turn: &mut Turn<'_>, offset: Offset, mut step: PausedStep) {
        let producers = std::mem::take(&mut step.payload.producers);
        self.reset_log(turn, offset, producers, |replica, turn, result| {
            replica.resume_step(turn, step, result)
        });
    }

    fn advance_start(&mut self, turn: &mut Turn<'_>, to: Offset, step: PausedStep) {
        self.advance_log_start(turn, to, |replica, turn, result| {
            let has_moved = result.is_ok();
            replica.resume_step(turn, step, result);
            if has_moved {
                replica.retain_if_restoring(turn);
            }
        });
    }

    /// No write is in flight, and a truncation is durable by itself: the state machine may count the rest of
    /// the log as durable.
    pub fn settled(&mut self, turn: &mut Turn<'_>) {
        let all = self.machine.log_position();
        self.step(turn, Event::Durable(all), Payload::default());
    }

    /// Waits until none of this partition's journal entries is in flight.
    pub fn settle(&mut self, turn: &mut Turn<'_>) {
        // The failure of its last group may have been handled already, and then no completion follows.
        if self.is_stopped() && turn.state.directories.has_failed(self.directory) {
            return;
        }
        vltava_storage::hang_detection::tracked(|| {
            while self.in_flight > 0 {
                let Some(marks) = turn.wait_for(self.directory, self.partition) else { return };
                self.in_flight = self.in_flight.checked_sub(marks).expect("only submitted groups complete");
            }
        });
    }

    /// Resets the state machine to the actual log, after a change did not have the expected result.
    pub fn rebuild(&mut self, turn: &mut Turn<'_>) {
        self.settle(turn);
        let committed = self.machine.offsets().high_watermark.min(self.log.log_end());
        let mut log = local_log(&self.log, committed);
        if !self.assign.config.is_synced() {
            log.durable_end = self.machine.offsets().durable_end.min(log.log_end);
        }
        self.step(turn, Event::LogReopened(log), Payload::default());
    }

    pub(super) fn acknowledge(
        &mut self,
        turn: &Turn<'_>,
        token: RequestToken,
        result: Result<AckOffsets, ErrorCode>,
    ) {
        match self.pending_requests.remove(&token) {
            Some(PendingRequest::Produce { reply, appended_at, is_duplicate, .. }) => {
                if result == Err(ErrorCode::ThrottlingQuotaExceeded) {
                    turn.state.metrics.refused_full_queue.add(1);
                }
                let why =
                    if appended_at.is_some() { ProduceFailure::InDoubt } else { ProduceFailure::Refused };
                let result = result.and_then(|acked| self.check_acknowledged(acked, appended_at));
                respond(reply, result.map(|acked| produced(acked, is_duplicate)).map_err(why));
            }
            Some(PendingRequest::Delete(reply)) => match result {
                Ok(acked) => {
                    let deadline = turn.now.after(DELETION_TIMEOUT);
                    self.deletions.push(Deletion { log_start: acked.log_start, deadline, reply });
                }
                Err(code) => respond(reply, Err(code)),
            },
            Some(PendingRequest::Subscribe(_)) | None => {}
        }
    }

    /// The last check before a producer is told that the log has its batch.
    fn check_acknowledged(
        &self,
        acked: AckOffsets,
        appended_at: Option<Offset>,
    ) -> Result<AckOffsets, ErrorCode> {
        let (offset, end) = (acked.base_offset, self.log.log_end());
        if appended_at == Some(offset) && offset < end {
            return Ok(acked);
        }
        let refusal = Refusal::broken_invariant(format_args!(
            "a batch at {appended_at:?} is acknowledged at {offset}, and the log ends at {end}"
        ));
        tracing::error!(partition = self.shared.name(), %refusal, "an acknowledgement was withheld");
        Err(refusal.code)
    }

    fn respond_to_subscription(&mut self, token: RequestToken, outcome: SubscribeReply) {
        let Some(PendingRequest::Subscribe(request)) = self.pending_requests.remove(&token) else { return };
        let outcome = match outcome {
            SubscribeReply::Accepted { from, high_watermark, log_start } => {
                self.follower_starts.insert(request.follower.node, request.log_start);
                self.subscribers.push(Subscriber {
                    follower: request.follower.node,
                    subscription: token,
                    slot: request.slot,
                    wake: request.wake.clone(),
                    ack_timer: Default::default(),
                    read_replica: None,
                });
                // Only a new or reset log has no epoch.
                let is_blank = request.last_epoch.is_none() && from <= log_start;
                let producers = if is_blank { self.producers_for_follower(from) } else { Bytes::new() };
                let reader = self.reader.clone();
                SubscribeOutcome::Accepted { from, high_watermark, log_start, reader, producers }
            }
            SubscribeReply::Diverging { epoch, end } => SubscribeOutcome::Diverging { epoch, end },
            SubscribeReply::StartAt(offset) => SubscribeOutcome::StartAt(LeaderStart {
                offset,
                producers: self.producers_for_follower(offset),
            }),
            SubscribeReply::HandingOver { log_start } => SubscribeOutcome::HandingOver { log_start },
            SubscribeReply::Refused(code) => SubscribeOutcome::Refused(code),
        };
        respond(request.reply, outcome);
    }

    /// The state of the producers for a follower whose log begins at `offset`.
    fn producers_for_follower(&self, offset: Offset) -> Bytes {
        if offset == Offset::ZERO {
            return Bytes::new();
        }
        self.log.producers_at_start(offset)
    }

    /// Ends a follower's subscription.
    fn drop_subscriber(&mut self, subscription: RequestToken) {
        let Some(index) = self.subscribers.iter().position(|known| known.subscription == subscription) else {
            return;
        };
        let Subscriber { wake, slot, .. } = self.subscribers.swap_remove(index);
        self.publish_read_replicas();
        // A follower learns of a new leader from metadata. Under the same leader it would wait forever for
        // data.
        if self.is_leader() {
            wake.end(slot);
        }
    }

    fn follow(&mut self, turn: &mut Turn<'_>, leader: NodeId, spec: FollowSpec) {
        if let Some(other) = self.following.replace(leader)
            && other != leader
        {
            turn.state.followers.unfollow(other, self.partition);
        }
        // Earlier progress reports must not arrive after the subscription.
        turn.notify_peers();
        turn.state.followers.follow(leader, spec);
    }

    pub(super) fn publish_role(&mut self, turn: &mut Turn<'_>, role: MachineRole) {
        let reader = self.reader.clone();
        let published = match role {
            MachineRole::Leading { epoch, epoch_start } => {
                turn.state.metrics.promotions.add(1);
                let first_open = self.log.producers().first_open().unwrap_or(epoch_start);
                ReplicaRole::Leading {
                    epoch,
                    epoch_start,
                    stable_at_start: first_open.min(epoch_start),
                    reader,
                }
            }
            MachineRole::Following { leader, epoch } => {
                ReplicaRole::Following { epoch, leader: Some(leader), is_readable: false, reader }
            }
            MachineRole::Idle => {
                ReplicaRole::Following { epoch: self.epoch(), leader: None, is_readable: false, reader }
            }
            MachineRole::Failed => ReplicaRole::Offline,
        };
        self.configure_log(turn);
        self.marker_attempts.clear();
        if let MachineRole::Leading { epoch, .. } = role {
            self.note_election(epoch);
        }
        // Offsets first: a reader that sees the new role must not read the old role's watermarks.
        let offsets = self.machine.offsets();
        self.shared.set_durable_end(offsets.durable_end);
        // The only in-sync replica commits its whole log by becoming the leader.
        self.log.commit(offsets.high_watermark);
        self.shared.set_first_unstable(self.log.first_unstable());
        self.shared.set_offsets(offsets.log_start, offsets.high_watermark, offsets.log_end);
        self.shared.set_role(published);
        self.reads.is_readable = false;
        // Wake the streams, so that they see that their leader epoch has ended.
        for subscriber in self.subscribers.drain(..) {
            subscriber.wake.mark(subscriber.slot);
        }
        self.publish_read_replicas();
    }
}

fn produced(acked: AckOffsets, is_duplicate: bool) -> ProduceAck {
    ProduceAck { is_duplicate, base_offset: acked.base_offset, log_start: acked.log_start }
}
