//! A leader hands over to a follower whose log extends its own, instead of making it truncate.
//!
//! After a power failure, the first eligible replica that returns leads alone. If its disk is corrupted or reverted, it
//! may lack committed records without knowing, and the longer logs of the others are the only evidence. A log that
//! extends an eligible one is eligible too, so electing it is safe even if its extra records were never committed.
//!
//! That holds only while the leader has appended nothing. So the leader itself decides, stops appending, and proposes an
//! ISR that has only the follower. The controller's compare-and-set voids a late proposal.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{NodeId, Offset};

use crate::Time;
use crate::context::Context;
use crate::effect::SubscribeReply;
use crate::event::{FollowerSubscribe, LeaderRecovery, ReplicaIdentity, StreamNumber};
use crate::leader::Leader;
use crate::remote::Progress;

/// How many of its newest leader epochs a follower names when it subscribes. A leader that lacks the records of more
/// epochs is refuted by the follower's stored high watermark instead.
pub const RECENT_EPOCHS_MAX: usize = 16;

/// The longest time for which appends wait for a successor that cannot be elected, for example because it is fenced.
const APPEND_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The followers that a leader has found to extend its log.
#[derive(Debug, Default)]
pub(crate) struct Successors {
    /// When the first one was found.
    found_at: Option<Time>,
    /// Where each last subscribed.
    subscriptions: BTreeMap<NodeId, (ReplicaIdentity, StreamNumber)>,
}

impl Leader {
    /// Whether the log must stay as it is, because a follower may be elected for containing it.
    pub(crate) fn is_handing_over(&self, ctx: &Context) -> bool {
        let is_paused = self.successors.found_at.is_some_and(|at| ctx.now.since(at) < APPEND_PAUSE_MAX);
        (is_paused || self.isr.is_replacing_all()) && !seeded(SeededBug::AppendsDuringHandover)
    }

    /// Handles the subscription of a follower that should lead instead; `None` for any other.
    pub(crate) fn hand_over(
        &mut self,
        ctx: &mut Context,
        request: &FollowerSubscribe,
    ) -> Option<SubscribeReply> {
        if !self.may_hand_over(ctx, request) || !extends_log(ctx, request) || must_refute(ctx, request) {
            return None;
        }
        let offsets = *ctx.log.offsets();
        let ReplicaIdentity { node, broker_epoch, .. } = request.follower;
        self.successors.found_at.get_or_insert(ctx.now);
        // The successor must not serve deleted records. It has the log start once it repeats its request on the same stream.
        let subscription = (request.follower, request.stream);
        let is_repeated = self.successors.subscriptions.insert(node, subscription) == Some(subscription);
        let progress = Progress { log_end: request.log_end, durable_end: request.durable_end };
        if (is_repeated || request.log_start >= offsets.log_start)
            && progress.replicated(ctx.durability()) >= offsets.log_end
            && ctx.eligible(node) == Some(broker_epoch)
            && self.isr.is_ready(ctx.now)
        {
            self.begin_isr_change(ctx, vec![(node, broker_epoch)]);
        }
        Some(SubscribeReply::HandingOver { log_start: offsets.log_start })
    }

    /// An unclean election, which includes an operator's choice, gives up the records of logs from before it.
    fn may_hand_over(&self, ctx: &Context, request: &FollowerSubscribe) -> bool {
        let state = &ctx.assignment.state;
        ctx.settings.is_handover_enabled
            && self.has_led_alone
            && ctx.log.offsets().log_end == self.epoch_start()
            && state.recovery == LeaderRecovery::Recovered
            && request.recent_epochs.latest().is_some_and(|latest| Some(latest) >= state.unclean_epoch)
            && !seeded(SeededBug::TruncatesLongerLogs)
    }
}

/// Whether the follower's log has all of this log's records or has deleted them, and has more.
fn extends_log(ctx: &Context, request: &FollowerSubscribe) -> bool {
    let end = ctx.log.offsets().log_end;
    let last = Offset::new(end.get().saturating_sub(1));
    let last_epoch = ctx.log.epochs().epoch_of(last).filter(|_| last < end);
    // Two logs with a record of the same epoch at the same offset are equal up to there.
    let shares_last_record = last_epoch.is_some() && request.recent_epochs.epoch_of(last) == last_epoch;
    // A log with only older epochs has deleted other records at those offsets.
    let has_deleted_all = request.log_start >= end && request.recent_epochs.latest() >= last_epoch;
    request.log_end > end && (shares_last_record || has_deleted_all)
}

/// A follower that proves this log to be damaged cannot derive its eligibility from it. Unless it is eligible itself, it
/// halts, and the controller waits for a replica that is. The controller deposes only a leader that is alone in the ISR.
fn must_refute(ctx: &Context, request: &FollowerSubscribe) -> bool {
    let state = &ctx.assignment.state;
    request.defended_end > ctx.log.offsets().log_end
        && !state.elr.contains(&request.follower.node)
        && state.isr.len() == 1
}
