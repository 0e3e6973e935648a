//! The leader: accepts batches, serves followers, advances the high watermark, maintains the ISR, completes
//! requests.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{ErrorCode, LeaderEpoch, NodeId, Offset};

use crate::Time;
use crate::ack_queue::{AckQueue, PendingAck};
use crate::context::{Context, min_insync};
use crate::divergence::compare_logs;
use crate::effect::{Effect, SubscribeReply};
use crate::event::{
    Acks, Assignment, AwaitCommitted, Durability, FollowerProgress, FollowerSubscribe, FollowerSuspended,
    IsrOutcome, PartitionSettings, Produce, ProposalId, RequestToken,
};
use crate::handover::Successors;
use crate::isr::Isr;
use crate::offsets::Offsets;
use crate::remote::{Progress, RemoteReplica};
use crate::stall_detector::StallDetector;

/// The high watermark waits for a follower that lags by no more than this, so that it can join the ISR.
const JOIN_WINDOW: Duration = Duration::from_millis(500);

const REJOIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Leader {
    epoch: LeaderEpoch,
    epoch_start: Offset,
    pub(crate) began_at: Time,
    pub(crate) isr: Isr,
    pub(crate) remotes: BTreeMap<NodeId, RemoteReplica>,
    /// Whether it has been the only member of the ISR in this epoch.
    pub(crate) has_led_alone: bool,
    pub(crate) successors: Successors,
    /// Detects a stall of this broker's own disk.
    pub(crate) stall: StallDetector,
    /// When `review` last ran: timers up to then have been handled, or wait for another event.
    reviewed_at: Time,
    /// Whether a slow follower was kept out of the ISR then. No event reports that it has recovered.
    holds_back_follower: bool,
    /// Requests waiting for the high watermark.
    uncommitted: AckQueue,
    /// Requests waiting for this broker's own sync.
    unsynced: AckQueue,
}

impl Leader {
    /// Becomes leader in the assignment's epoch, which starts at the log end.
    pub(crate) fn begin(ctx: &mut Context) -> Self {
        let state = &ctx.assignment.state;
        let epoch = state.leader_epoch;
        let start = ctx.log.offsets().log_end;
        let isr = Isr::new(state, ctx.now);
        if !seeded(SeededBug::BeginsWithoutEpoch) {
            ctx.log.begin_epoch(epoch);
            ctx.emit(Effect::AssignEpoch { epoch, start });
        }
        ctx.log.apply_restored_watermark();
        ctx.log.mark_matched(epoch);
        let mut leader = Self {
            epoch,
            epoch_start: start,
            isr,
            remotes: BTreeMap::new(),
            has_led_alone: false,
            successors: Successors::default(),
            began_at: ctx.now,
            stall: StallDetector::new(ctx.now),
            reviewed_at: ctx.now,
            holds_back_follower: false,
            uncommitted: AckQueue::default(),
            unsynced: AckQueue::default(),
        };
        leader.refresh(ctx);
        leader
    }

    /// Stops leading, and fails all pending requests with `code`.
    pub(crate) fn end(mut self, ctx: &mut Context, code: ErrorCode) {
        self.fail_pending(ctx, code);
        for (node, remote) in &mut self.remotes {
            drop_follower(ctx, *node, remote);
        }
    }

    /// The log lost its latest appends. No follower saw them; the ISR and any pending change of it are
    /// unaffected.
    pub(crate) fn on_reopened(&mut self, ctx: &mut Context) {
        self.fail_pending(ctx, ErrorCode::KafkaStorageError);
        ctx.log.begin_epoch(self.epoch);
        ctx.emit(Effect::AssignEpoch { epoch: self.epoch, start: ctx.log.offsets().log_end });
        self.review(ctx);
    }

    pub(crate) fn fail_pending(&mut self, ctx: &mut Context, code: ErrorCode) {
        for queue in [&mut self.uncommitted, &mut self.unsynced] {
            while let Some(pending) = queue.pop_first() {
                ctx.refuse(pending.token, code);
            }
        }
    }

    pub(crate) fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    pub(crate) fn epoch_start(&self) -> Offset {
        self.epoch_start
    }

    pub(crate) fn isr(&self) -> &Isr {
        &self.isr
    }

    pub(crate) fn remotes(&self) -> &BTreeMap<NodeId, RemoteReplica> {
        &self.remotes
    }

    /// The assignment changed within the epoch.
    pub(crate) fn refresh(&mut self, ctx: &mut Context) {
        let state = &ctx.assignment.state;
        self.isr.commit(state, ctx.now);
        self.has_led_alone |= state.isr.len() == 1;
        let others: Vec<NodeId> =
            state.replicas.iter().copied().filter(|node| *node != ctx.local.node).collect();
        let removed: Vec<NodeId> =
            self.remotes.keys().copied().filter(|node| !others.contains(node)).collect();
        for node in removed {
            if let Some(mut remote) = self.remotes.remove(&node) {
                drop_follower(ctx, node, &mut remote);
            }
        }
        for node in others {
            let is_in_sync = self.isr.committed().contains(&node);
            let new = || RemoteReplica::new(is_in_sync.then_some(ctx.now), ctx.now);
            let remote = self.remotes.entry(node).or_insert_with(new);
            let known = remote.identity().map(|identity| identity.broker_epoch);
            let is_new = |known| ctx.eligible(node).is_some_and(|current| current > known);
            if known.is_some_and(is_new) && !seeded(SeededBug::JoinsUnderUnseenRegistration) {
                drop_follower(ctx, node, remote);
                remote.reset(ctx.now);
            }
        }
        self.review(ctx);
    }

    pub(crate) fn produce(&mut self, ctx: &mut Context, produce: &Produce) {
        if let Err(code) = self.admit(ctx, produce) {
            ctx.refuse(produce.token, code);
            return;
        }
        let base = ctx.log.offsets().log_end;
        let end = base
            .checked_add(produce.records.into())
            .expect("2^63 records take longer than any cluster lives");
        if ctx.log.offsets().replicated(ctx.durability()) == base {
            self.stall = StallDetector::new(ctx.now);
        }
        ctx.log.extend(end);
        for remote in self.remotes.values_mut() {
            remote.on_leader_append(base, end, ctx.settings.durability, ctx.now);
        }
        ctx.emit(Effect::Append { token: produce.token, base_offset: base, leader_epoch: self.epoch });
        let pending = PendingAck { token: produce.token, base_offset: base, deadline: produce.deadline };
        self.acknowledge_when_due(ctx, produce.acks, end, pending);
        if ctx.durability() == Durability::Relaxed {
            self.advance_watermark(ctx);
        }
    }

    fn admit(&self, ctx: &Context, produce: &Produce) -> Result<(), ErrorCode> {
        match produce.expected_leader_epoch {
            Some(expected) if expected < self.epoch => return Err(ErrorCode::FencedLeaderEpoch),
            Some(expected) if expected > self.epoch => return Err(ErrorCode::UnknownLeaderEpoch),
            _ => {}
        }
        if produce.records == 0 {
            return Err(ErrorCode::InvalidRecord);
        }
        if produce.acks == Acks::All && self.is_commit_blocked(ctx.assignment, ctx.settings) {
            vltava_model::mark_branch!(RefusalBelowMinIsr);
            return Err(ErrorCode::NotEnoughReplicas);
        }
        if self.is_handing_over(ctx) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        self.check_capacity(ctx, produce.acks)
    }

    fn check_capacity(&self, ctx: &Context, acks: Acks) -> Result<(), ErrorCode> {
        let pending = self.uncommitted.len() + self.unsynced.len();
        if acks != Acks::None && pending >= ctx.settings.max_waiting_acks {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        Ok(())
    }

    /// Handles a duplicate batch of an idempotent producer that is already in the log.
    pub(crate) fn await_committed(&mut self, ctx: &mut Context, duplicate: &AwaitCommitted) {
        assert!(
            duplicate.end_offset <= ctx.log.offsets().log_end,
            "no such batch is in the log: {duplicate:?}"
        );
        if let Err(code) = self.check_capacity(ctx, duplicate.acks) {
            ctx.refuse(duplicate.token, code);
            return;
        }
        let pending = PendingAck {
            token: duplicate.token,
            base_offset: duplicate.base_offset,
            deadline: duplicate.deadline,
        };
        self.acknowledge_when_due(ctx, duplicate.acks, duplicate.end_offset, pending);
        self.complete(ctx);
    }

    fn acknowledge_when_due(&mut self, ctx: &mut Context, acks: Acks, end: Offset, pending: PendingAck) {
        match (acks, ctx.durability()) {
            (Acks::None, _) | (Acks::Leader, Durability::Relaxed) => {
                ctx.acknowledge(pending.token, pending.base_offset);
            }
            (Acks::Leader, Durability::Synced) => self.unsynced.push(end, pending),
            (Acks::All, _) => self.uncommitted.push(end, pending),
        }
    }

    /// The durable end advanced.
    pub(crate) fn on_durable(&mut self, ctx: &mut Context) {
        self.stall = StallDetector::new(ctx.now);
        self.advance_watermark(ctx);
        self.complete(ctx);
    }

    pub(crate) fn on_subscribe(&mut self, ctx: &mut Context, request: &FollowerSubscribe) {
        let reply = match self.admit_follower(ctx, request) {
            Err(code) => SubscribeReply::Refused(code),
            Ok(()) => self.hand_over(ctx, request).unwrap_or_else(|| compare_logs(ctx, request)),
        };
        let is_accepted = matches!(reply, SubscribeReply::Accepted { .. })
            || (seeded(SeededBug::CountsDivergingFollowers)
                && matches!(reply, SubscribeReply::Diverging { .. }));
        if is_accepted && let Some(remote) = self.remotes.get_mut(&request.follower.node) {
            drop_follower(ctx, request.follower.node, remote);
            let subscription = (request.stream, request.token);
            remote.subscribe(request.follower, subscription, ctx.log.offsets().log_end, ctx.now);
        }
        ctx.emit(Effect::SubscribeReply { token: request.token, reply });
        if !is_accepted {
            return;
        }
        self.on_progress(
            ctx,
            &FollowerProgress {
                follower: request.follower,
                leader_epoch: request.leader_epoch,
                log_end: request.log_end,
                durable_end: request.durable_end,
            },
        );
    }

    fn admit_follower(&self, ctx: &Context, request: &FollowerSubscribe) -> Result<(), ErrorCode> {
        if request.leader_epoch < self.epoch && !seeded(SeededBug::CountsFollowersOfOldEpochs) {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if request.leader_epoch > self.epoch {
            return Err(ErrorCode::UnknownLeaderEpoch);
        }
        let node = request.follower.node;
        let Some(remote) = self.remotes.get(&node) else { return Err(ErrorCode::NotLeaderOrFollower) };
        let known = remote.identity().map(|identity| identity.broker_epoch).max(ctx.eligible(node));
        if known.is_some_and(|known| request.follower.broker_epoch < known) {
            return Err(ErrorCode::StaleBrokerEpoch);
        }
        // Accepting it would replace the later subscription by one whose stream has already ended.
        if remote.has_later_stream(request.follower, request.stream) {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        Ok(())
    }

    pub(crate) fn on_progress(&mut self, ctx: &mut Context, report: &FollowerProgress) {
        if report.leader_epoch != self.epoch && !seeded(SeededBug::CountsFollowersOfOldEpochs) {
            return;
        }
        let Some(remote) = self.remotes.get_mut(&report.follower.node) else { return };
        let progress = Progress { log_end: report.log_end, durable_end: report.durable_end };
        let end = ctx.log.offsets().log_end;
        if remote.report(report.follower, progress, ctx.settings.durability, end, ctx.now) {
            self.review(ctx);
        }
    }

    pub(crate) fn on_follower_gone(
        &mut self,
        ctx: &mut Context,
        follower: NodeId,
        subscription: RequestToken,
    ) {
        if let Some(remote) = self.remotes.get_mut(&follower) {
            remote.end_subscription(
                subscription,
                ctx.settings.durability,
                ctx.log.offsets().log_end,
                ctx.now,
            );
            self.review(ctx);
        }
    }

    pub(crate) fn on_suspended(&mut self, ctx: &mut Context, notice: &FollowerSuspended) {
        let node = notice.follower.node;
        let is_current = ctx.eligible(node).is_none_or(|epoch| notice.follower.broker_epoch >= epoch);
        if notice.leader_epoch != self.epoch || !is_current {
            return;
        }
        if let Some(remote) = self.remotes.get_mut(&node) {
            remote.suspend();
            self.review(ctx);
        }
    }

    /// Handles a response of the controller that carries no newer partition state.
    pub(crate) fn on_isr_failed(&mut self, ctx: &mut Context, proposal: ProposalId, outcome: &IsrOutcome) {
        let code = match outcome {
            IsrOutcome::Failed(code) => *code,
            // The state is unchanged: the controller found nothing to change.
            IsrOutcome::Applied(_) => ErrorCode::IneligibleReplica,
        };
        self.isr.on_failure(proposal, code, ctx.now, ctx.settings.proposal_timeout);
        self.review(ctx);
    }

    pub(crate) fn tick(&mut self, ctx: &mut Context) {
        for queue in [&mut self.uncommitted, &mut self.unsynced] {
            while let Some(pending) = queue.pop_expired(ctx.now) {
                ctx.refuse(pending.token, ErrorCode::RequestTimedOut);
            }
        }
        self.review(ctx);
    }

    /// The next timer.
    pub(crate) fn next_tick(&self, settings: &PartitionSettings, offsets: &Offsets) -> Option<Time> {
        let is_unhandled = |at: &Time| *at > self.reviewed_at;
        let log_end = offsets.log_end;
        let acks = [self.uncommitted.next_deadline(), self.unsynced.next_deadline()];
        let lag = settings.lag_time_max;
        let stall = settings.stall_time_max;
        let lagging = (self.remotes.values())
            .filter(|remote| {
                remote.replicated(settings.durability).is_none_or(|replicated| replicated < log_end)
            })
            .flat_map(|remote| {
                [
                    remote.lag_deadline(JOIN_WINDOW),
                    remote.lag_deadline(lag),
                    Some(remote.stall.next_check(stall)),
                ]
            })
            .flatten()
            .chain((offsets.high_watermark < log_end).then(|| self.stall.next_check(stall)))
            .filter(is_unhandled);
        let backoff = Some(self.isr.backoff_until()).filter(is_unhandled);
        let change = self.isr.next_tick(settings.proposal_timeout);
        let rejoin = self.holds_back_follower.then(|| self.reviewed_at.after(REJOIN_CHECK_INTERVAL));
        acks.into_iter().flatten().chain(lagging).chain(rejoin).chain(backoff).chain(change).min()
    }

    /// Re-evaluates everything that depends on followers, metadata or time.
    pub(crate) fn review(&mut self, ctx: &mut Context) {
        self.reviewed_at = ctx.now;
        self.advance_watermark(ctx);
        self.detect_stalls(ctx);
        self.update_isr(ctx);
        let is_held_back = |(node, remote): (&NodeId, &RemoteReplica)| {
            !self.isr.committed().contains(node)
                && remote.subscription().is_some()
                && self.is_held_back(ctx, *node)
        };
        self.holds_back_follower = self.remotes.iter().any(is_held_back);
    }

    /// Checks which replicas make no progress while records wait for them.
    fn detect_stalls(&mut self, ctx: &Context) {
        let offsets = *ctx.log.offsets();
        let durability = ctx.durability();
        let stall_max = ctx.settings.stall_time_max;
        let is_awaited = |replicated: Option<Offset>| {
            offsets.high_watermark < offsets.log_end && replicated < Some(offsets.log_end)
        };
        if self.stall.is_overdue(is_awaited(Some(offsets.replicated(durability))), stall_max, ctx.now) {
            let limit = self.stall_limit(ctx, ctx.local.node);
            self.stall.check(ctx.latencies.progressed_at(ctx.local.directory, durability), limit, ctx.now);
        } else {
            self.stall.clear();
        }
        // It does not allocate unless one is overdue.
        let mut overdue = Vec::new();
        for (node, remote) in &mut self.remotes {
            match remote.stall.is_overdue(is_awaited(remote.replicated(durability)), stall_max, ctx.now) {
                true => overdue.push(*node),
                false => remote.stall.clear(),
            }
        }
        for node in overdue {
            let limit = self.stall_limit(ctx, node);
            let remote = self.remotes.get_mut(&node).expect("it was just found");
            remote.check_stall(ctx.latencies, durability, limit, ctx.now);
        }
    }

    /// Whether nothing may be committed now: the ISR has too few members or racks by this broker's config,
    /// or the controller, whose config may be newer, has eligible leader replicas outside the ISR.
    pub(crate) fn is_commit_blocked(&self, assignment: &Assignment, settings: &PartitionSettings) -> bool {
        self.isr.has_eligible_outside_isr()
            || !min_insync(assignment, settings)
                .is_met_by(self.isr.committed().iter().copied(), &settings.racks)
    }

    /// Advances the high watermark to the lowest replicated offset of all current and pending ISR members,
    /// then completes the requests waiting for it.
    ///
    /// It does not move while the committed ISR is smaller than `min.insync.replicas`: eligible leader
    /// replicas outside the ISR rely on nothing being committed without them (KIP-966).
    fn advance_watermark(&mut self, ctx: &mut Context) {
        if let Some(end) = self.replicated_by_all(ctx) {
            ctx.log.raise_watermark(end);
        }
        self.complete(ctx);
    }

    fn replicated_by_all(&self, ctx: &Context) -> Option<Offset> {
        if self.is_commit_blocked(ctx.assignment, ctx.settings) && !seeded(SeededBug::CommitsBelowMinIsr) {
            return None;
        }
        let mut lowest = ctx.log.offsets().replicated(ctx.durability());
        for (node, remote) in &self.remotes {
            if self.isr.may_contain(*node) {
                lowest = lowest.min(remote.replicated(ctx.durability())?);
            } else if self.waits_for(ctx, *node, remote) {
                lowest = lowest.min(remote.replicated(ctx.durability()).unwrap_or(lowest));
            }
        }
        Some(lowest)
    }

    /// Whether the high watermark waits for a follower outside the ISR. It does for one that keeps up, which
    /// under steady load would otherwise always trail the watermark by a round trip and never join. It does
    /// not for one that could not join anyway, for example because it is shutting down.
    fn waits_for(&self, ctx: &Context, node: NodeId, remote: &RemoteReplica) -> bool {
        let end = ctx.log.offsets().log_end;
        self.may_join(ctx, node, remote) && remote.is_caught_up(ctx.durability(), end, ctx.now, JOIN_WINDOW)
    }

    fn complete(&mut self, ctx: &mut Context) {
        let offsets = *ctx.log.offsets();
        let committed = match seeded(SeededBug::AcksBeforeReplication) {
            true => offsets.durable_end,
            false => offsets.high_watermark,
        };
        while let Some(pending) = self.uncommitted.pop_reached(committed) {
            ctx.acknowledge(pending.token, pending.base_offset);
        }
        while let Some(pending) = self.unsynced.pop_reached(offsets.durable_end) {
            ctx.acknowledge(pending.token, pending.base_offset);
        }
    }
}

fn drop_follower(ctx: &mut Context, node: NodeId, remote: &mut RemoteReplica) {
    if let Some(subscription) = remote.subscription() {
        remote.end_subscription(subscription, ctx.settings.durability, ctx.log.offsets().log_end, ctx.now);
        ctx.emit(Effect::DropFollower { follower: node, subscription });
    }
}
