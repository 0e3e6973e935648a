//! The follower: brings its log in line with the leader's, then appends the leader's batches.
//!
//! It truncates its log only where the leader of its own epoch reports that leader epochs diverge, never by a
//! watermark, and accepts a watermark only after the logs were found to agree: before that, it could expose
//! records that are about to be truncated.

use std::time::Duration;

use vltava_model::epochs::LeaderEpochs;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{Backoff, ErrorCode, LeaderEpoch, NodeId, Offset};

use crate::Time;
use crate::context::Context;
use crate::effect::{Alarm, DivergenceAction, Effect};
use crate::event::{AppendStatus, Durability, LeaderData, LeaderRecovery, UncleanElection};
use crate::handover::RECENT_EPOCHS_MAX;

/// A subscription without a response is retried after this time.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The backoff before the suspension notice is sent again: the leader may not have learned of its
/// election yet, or the connection broke.
const SUSPEND_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));

/// The state of a follower's subscription.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SubscriptionState {
    /// The request is in flight.
    Subscribing { since: Time },
    /// Batches are being received.
    Following,
    /// It does not follow, and repeats the suspension notice with a backoff.
    Suspended { reason: SuspendReason, resend_at: Time, backoff: Backoff },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SuspendReason {
    /// Appends are temporarily impossible.
    CannotAppend,
    /// The logs conflict in a way that only another leader or an operator can resolve.
    Halted,
}

/// Whether the logs are known to match. Once they do, they match for the rest of the epoch: the leader's log
/// only grows, and this one holds nothing else. So a late response from an earlier stream must not truncate
/// it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LogMatch {
    Unknown,
    Confirmed,
}

#[derive(Debug)]
pub(crate) struct Follower {
    leader: NodeId,
    epoch: LeaderEpoch,
    phase: SubscriptionState,
    log_match: LogMatch,
    /// Whether an operator has allowed it to discard committed records for this epoch's leader.
    is_released: bool,
    /// The offset last reported to the leader.
    reported: Offset,
}

impl Follower {
    pub(crate) fn begin(ctx: &mut Context, leader: NodeId) -> Self {
        let mut follower = Self {
            leader,
            epoch: ctx.assignment.state.leader_epoch,
            phase: SubscriptionState::Subscribing { since: ctx.now },
            log_match: LogMatch::Unknown,
            is_released: false,
            reported: Offset::ZERO,
        };
        if seeded(SeededBug::TruncatesToWatermark) {
            follower.truncate(ctx, ctx.log.offsets().high_watermark);
            return follower;
        }
        match ctx.append_status {
            AppendStatus::Writable => follower.subscribe(ctx),
            AppendStatus::Blocked => follower.suspend(ctx, SuspendReason::CannotAppend, SUSPEND_BACKOFF),
        }
        follower
    }

    pub(crate) fn end(self, ctx: &mut Context) {
        if !self.is_suspended() {
            ctx.emit(Effect::Unsubscribe { leader: self.leader });
        }
    }

    pub(crate) fn is_replicating(&self) -> bool {
        (self.phase == SubscriptionState::Following && self.log_match == LogMatch::Confirmed)
            || seeded(SeededBug::FollowerServesBeforeMatch)
    }

    fn is_suspended(&self) -> bool {
        matches!(self.phase, SubscriptionState::Suspended { .. })
    }

    /// Suspends while appends are impossible, and subscribes once they are possible again.
    pub(crate) fn on_append_status_changed(&mut self, ctx: &mut Context) {
        match (ctx.append_status, self.phase) {
            (
                AppendStatus::Writable,
                SubscriptionState::Suspended { reason: SuspendReason::CannotAppend, .. },
            ) => self.subscribe(ctx),
            (AppendStatus::Blocked, SubscriptionState::Subscribing { .. } | SubscriptionState::Following) => {
                self.suspend(ctx, SuspendReason::CannotAppend, SUSPEND_BACKOFF);
            }
            _ => {}
        }
    }

    fn suspend(&mut self, ctx: &mut Context, reason: SuspendReason, mut backoff: Backoff) {
        let resend_at = ctx.now.after(backoff.next_delay());
        self.phase = SubscriptionState::Suspended { reason, resend_at, backoff };
        ctx.emit(Effect::Suspend { leader: self.leader, leader_epoch: self.epoch });
    }

    pub(crate) fn leader(&self) -> NodeId {
        self.leader
    }

    pub(crate) fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    fn subscribe(&mut self, ctx: &mut Context) {
        let offsets = *ctx.log.offsets();
        self.phase = SubscriptionState::Subscribing { since: ctx.now };
        self.reported = offsets.replicated(ctx.durability());
        let last_epoch = match seeded(SeededBug::TakesDataBeforeAgreement) {
            true => Some(self.epoch),
            false => ctx.log.epochs().latest(),
        };
        // An operator who releases a replica has chosen the leader's log.
        let recent_epochs = if self.is_released { LeaderEpochs::new() } else { newest(ctx.log.epochs()) };
        let defended_end =
            if self.tolerates_loss(ctx) { Offset::ZERO } else { ctx.log.confirmed_watermark() };
        ctx.emit(Effect::Subscribe {
            leader: self.leader,
            leader_epoch: self.epoch,
            log_start: offsets.log_start,
            log_end: offsets.log_end,
            durable_end: offsets.durable_end,
            last_epoch,
            recent_epochs,
            defended_end,
        });
    }

    /// The log lost its latest appends, so it must be compared with the leader's again.
    pub(crate) fn on_reopened(&mut self, ctx: &mut Context) {
        self.log_match = LogMatch::Unknown;
        if !self.is_suspended() {
            self.subscribe(ctx);
        }
    }

    pub(crate) fn on_released(&mut self, ctx: &mut Context) {
        if matches!(self.phase, SubscriptionState::Suspended { reason: SuspendReason::Halted, .. }) {
            self.log_match = LogMatch::Unknown;
            self.is_released = true;
            self.subscribe(ctx);
        }
    }

    pub(crate) fn on_stream_lost(&mut self, ctx: &mut Context, epoch: LeaderEpoch) {
        if epoch == self.epoch && !self.is_suspended() {
            self.subscribe(ctx);
        }
    }

    pub(crate) fn tick(&mut self, ctx: &mut Context) {
        if self.next_tick().is_none_or(|due| due > ctx.now) {
            return;
        }
        match self.phase {
            SubscriptionState::Suspended { reason, backoff, .. } => self.suspend(ctx, reason, backoff),
            SubscriptionState::Subscribing { .. } | SubscriptionState::Following => self.subscribe(ctx),
        }
    }

    /// The next timer.
    pub(crate) fn next_tick(&self) -> Option<Time> {
        match self.phase {
            SubscriptionState::Subscribing { since } => Some(since.after(SUBSCRIBE_TIMEOUT)),
            SubscriptionState::Suspended { resend_at, .. } => Some(resend_at),
            SubscriptionState::Following => None,
        }
    }

    /// The leader accepted the subscription, or its watermarks moved.
    pub(crate) fn on_watermark(
        &mut self,
        ctx: &mut Context,
        epoch: LeaderEpoch,
        watermark: Offset,
        log_start: Offset,
    ) {
        let is_stale = epoch != self.epoch && !seeded(SeededBug::BelievesZombieLeader);
        if is_stale {
            return;
        }
        if let SubscriptionState::Suspended { reason, .. } = self.phase {
            if reason == SuspendReason::CannotAppend {
                // Records that the leader has deleted may go, which can be what frees the space. All offsets
                // below its log start are committed, whatever this replica holds there; a higher watermark is
                // not accepted before the logs are known to match.
                apply_watermarks(ctx, log_start, log_start);
            }
            return;
        }
        self.phase = SubscriptionState::Following;
        self.log_match = LogMatch::Confirmed;
        ctx.log.mark_matched(self.epoch);
        apply_watermarks(ctx, watermark, log_start);
        self.report(ctx);
    }

    pub(crate) fn on_data(&mut self, ctx: &mut Context, data: &LeaderData) {
        let is_stale = data.leader_epoch != self.epoch && !seeded(SeededBug::BelievesZombieLeader);
        if is_stale || self.phase != SubscriptionState::Following {
            return;
        }
        let log_end = ctx.log.offsets().log_end;
        if data.end_offset > log_end {
            if data.base_offset != log_end {
                // A gap: a message was lost.
                self.subscribe(ctx);
                return;
            }
            if !is_consistent(data) || !ctx.log.append(&data.batch_epochs, data.end_offset) {
                let alarm = Alarm::LeaderContradictsItself {
                    leader: self.leader,
                    leader_epoch: self.epoch,
                    at: data.base_offset,
                };
                self.halt(ctx, alarm);
                return;
            }
            ctx.emit(Effect::AppendReplicated { base_offset: log_end, end_offset: data.end_offset });
        }
        apply_watermarks(ctx, data.high_watermark, data.log_start);
        self.report(ctx);
    }

    /// The durable end advanced.
    pub(crate) fn on_durable(&mut self, ctx: &mut Context) {
        self.report(ctx);
    }

    /// Reports the replicated offset to the leader if it changed.
    fn report(&mut self, ctx: &mut Context) {
        let offsets = *ctx.log.offsets();
        let replicated = offsets.replicated(ctx.durability());
        if self.phase == SubscriptionState::Following && replicated != self.reported {
            self.reported = replicated;
            ctx.emit(Effect::ReportProgress {
                leader: self.leader,
                leader_epoch: self.epoch,
                log_end: offsets.log_end,
                durable_end: offsets.durable_end,
            });
        }
    }

    /// The leader's largest epoch not above this log's last is `epoch`, and it ends at `end` (KIP-279).
    pub(crate) fn on_diverging(
        &mut self,
        ctx: &mut Context,
        subscribed_epoch: LeaderEpoch,
        epoch: LeaderEpoch,
        end: Offset,
    ) {
        if !self.is_awaiting_comparison(subscribed_epoch) {
            return self.on_late_refusal(ctx, subscribed_epoch);
        }
        let offsets = *ctx.log.offsets();
        let shared = ctx.log.epochs().end_of(epoch, offsets.log_end);
        let to = match shared {
            // Both logs have the epoch: they match up to the end of the shorter one.
            Some(known) if known.epoch == epoch => known.end.min(end),
            // The leader lacks all epochs above `epoch`, and this log lacks `epoch`: compare again after
            // truncating.
            Some(known) => known.end,
            None => offsets.log_start.min(end),
        };
        if to >= offsets.log_start {
            self.truncate(ctx, to);
        } else if self.may_truncate(ctx, to) {
            self.reset_log(ctx, to);
        }
    }

    /// The leader shares nothing with this log and begins at `log_start`.
    pub(crate) fn on_start_at(
        &mut self,
        ctx: &mut Context,
        subscribed_epoch: LeaderEpoch,
        log_start: Offset,
    ) {
        // A log start beyond this log's end only means that the leader deleted records that were not copied
        // yet, which may also happen in the middle of an epoch.
        let offsets = *ctx.log.offsets();
        let is_ahead = log_start > offsets.log_end;
        let is_subscribing =
            subscribed_epoch == self.epoch && matches!(self.phase, SubscriptionState::Subscribing { .. });
        if self.is_awaiting_comparison(subscribed_epoch) || (is_subscribing && is_ahead) {
            // An empty log has no record to lose, and may have to begin with the leader's whole first batch.
            if offsets.log_start == offsets.log_end || self.may_truncate(ctx, log_start) {
                self.reset_log(ctx, log_start);
            }
        } else {
            self.on_late_refusal(ctx, subscribed_epoch);
        }
    }

    /// The leader has found its log to be a prefix of this one, so its log start applies here too.
    pub(crate) fn on_handing_over(
        &mut self,
        ctx: &mut Context,
        subscribed_epoch: LeaderEpoch,
        log_start: Offset,
    ) {
        if self.is_awaiting_comparison(subscribed_epoch) {
            apply_watermarks(ctx, log_start, log_start);
        }
    }

    /// It says nothing about the log as it is now. But it may answer the newest subscription, while what made this replica
    /// follow was still queued from an earlier one: then nothing more would ever come.
    fn on_late_refusal(&mut self, ctx: &mut Context, subscribed_epoch: LeaderEpoch) {
        if subscribed_epoch == self.epoch && self.phase == SubscriptionState::Following {
            self.subscribe(ctx);
        }
    }

    fn is_awaiting_comparison(&self, subscribed_epoch: LeaderEpoch) -> bool {
        subscribed_epoch == self.epoch
            && matches!(self.phase, SubscriptionState::Subscribing { .. })
            && self.log_match == LogMatch::Unknown
    }

    fn truncate(&mut self, ctx: &mut Context, to: Offset) {
        if to == ctx.log.offsets().log_end {
            // The usual case of a former leader that got no record.
            ctx.log.drop_empty_epoch();
            ctx.emit(Effect::DropEmptyEpoch);
            self.subscribe(ctx);
        } else if self.may_truncate(ctx, to) {
            ctx.log.truncate(to);
            ctx.emit(Effect::Truncate { to });
            self.subscribe(ctx);
        }
    }

    fn reset_log(&mut self, ctx: &mut Context, offset: Offset) {
        ctx.log.start_at(offset);
        ctx.emit(Effect::StartAt { offset });
        self.subscribe(ctx);
    }

    /// Committed records are truncated only after an unclean election, on an operator's request, or if the topic's
    /// settings never promised them to survive.
    fn tolerates_loss(&self, ctx: &Context) -> bool {
        ctx.settings.durability == Durability::Relaxed
            || ctx.settings.unclean_election == UncleanElection::Allowed
            || ctx.assignment.state.recovery == LeaderRecovery::Recovering
            || ctx.assignment.state.unclean_epoch.is_some_and(|epoch| !ctx.log.has_matched_since(epoch))
            || self.is_released
    }

    fn may_truncate(&mut self, ctx: &mut Context, to: Offset) -> bool {
        let high_watermark = ctx.log.confirmed_watermark();
        if to >= high_watermark {
            return true;
        }
        let is_tolerated = self.tolerates_loss(ctx);
        let verdict = if is_tolerated { DivergenceAction::GivenUp } else { DivergenceAction::Kept };
        let leader = self.leader;
        let leader_epoch = self.epoch;
        let alarm = Alarm::CommittedRecordsDiverge { leader, leader_epoch, to, high_watermark, verdict };
        if is_tolerated {
            ctx.emit(Effect::Alarm(alarm));
        } else {
            self.halt(ctx, alarm);
        }
        is_tolerated
    }

    fn halt(&mut self, ctx: &mut Context, alarm: Alarm) {
        ctx.emit(Effect::Alarm(alarm));
        self.suspend(ctx, SuspendReason::Halted, SUSPEND_BACKOFF);
    }
}

fn newest(epochs: &LeaderEpochs) -> LeaderEpochs {
    let entries = epochs.entries();
    let newest = &entries[entries.len().saturating_sub(RECENT_EPOCHS_MAX)..];
    LeaderEpochs::from_entries(newest.to_vec()).expect("a part of a log's epochs is in order")
}

/// Whether the epochs and offsets of a message are consistent.
fn is_consistent(data: &LeaderData) -> bool {
    let starts_at_base = data.batch_epochs.first().is_some_and(|(_, start)| *start == data.base_offset);
    let is_ascending = data
        .batch_epochs
        .is_sorted_by(|(epoch, start), (next, next_start)| epoch <= next && start < next_start);
    let is_within_bounds = (data.batch_epochs.last())
        .is_some_and(|(epoch, start)| *epoch <= data.leader_epoch && *start < data.end_offset);
    starts_at_base && is_ascending && is_within_bounds
}

/// Applies the leader's high watermark and log start, capped by this log's end.
fn apply_watermarks(ctx: &mut Context, high_watermark: Offset, log_start: Offset) {
    ctx.log.raise_watermark(high_watermark);
    let offsets = *ctx.log.offsets();
    let to = log_start.min(offsets.high_watermark);
    if to > offsets.log_start {
        ctx.log.advance_start(to);
        ctx.emit(Effect::AdvanceLogStart { to });
    }
}

/// The error for requests that only a leader can handle.
pub(crate) const NOT_LEADER: ErrorCode = ErrorCode::NotLeaderOrFollower;
