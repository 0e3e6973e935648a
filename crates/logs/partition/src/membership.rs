//! The ISR that a leader wants, and when it proposes it.
//!
//! An ISR without the leader means that it steps down: the controller elects one of the remaining members.
//!
//! The controller decides who is in the ISR. Until it has, [`crate::isr`] tracks both possible outcomes.

use vltava_model::NodeId;
use vltava_model::seeded::{SeededBug, seeded};

use crate::context::Context;
use crate::effect::Effect;
use crate::event::{AppendStatus, ProposalId};
use crate::isr::Members;
use crate::leader::Leader;
use crate::remote::RemoteReplica;

/// A leaving or slow replica never leaves the leader as the only in-sync replica, whatever `min.insync.replicas` allows.
const STAYING_MEMBERS_MIN: usize = 2;

impl Leader {
    /// Whether a follower may join the ISR once its log is long enough: it is subscribed with its current
    /// broker epoch, and is not fenced, shutting down, or an unneeded leaving or slow replica.
    pub(crate) fn may_join(&self, ctx: &Context, node: NodeId, remote: &RemoteReplica) -> bool {
        let subscribed = remote.identity().map(|identity| identity.broker_epoch);
        let is_current = subscribed == ctx.eligible(node) || seeded(SeededBug::JoinsUnderUnseenRegistration);
        subscribed.is_some()
            && is_current
            && remote.subscription().is_some()
            && !self.is_free_to_leave(ctx, node)
            && !self.is_held_back(ctx, node)
    }

    /// Whether a follower is a leaving replica, and the ISR has enough working members without leaving replicas.
    fn is_free_to_leave(&self, ctx: &Context, node: NodeId) -> bool {
        ctx.settings.leaving.contains(&node)
            && self.members_without(ctx, node, &|member| !self.is_leaving(ctx, member)).is_some()
    }

    /// Whether a follower leaves as soon as it can, so that no other one may count on it.
    pub(crate) fn is_leaving(&self, ctx: &Context, node: NodeId) -> bool {
        self.remotes.contains_key(&node) && ctx.settings.leaving.contains(&node)
    }

    /// The other members that work and are better than `node`, if they are enough.
    pub(crate) fn members_without(
        &self,
        ctx: &Context,
        node: NodeId,
        is_better: &dyn Fn(NodeId) -> bool,
    ) -> Option<Vec<NodeId>> {
        let is_working = |member: &NodeId| {
            ctx.eligible(*member).is_some()
                && match self.remotes.get(member) {
                    Some(remote) => self.is_keeping_up(ctx, *member, remote),
                    None => !self.cannot_lead(ctx),
                }
        };
        let others =
            self.isr.committed().iter().copied().filter(|member| *member != node && is_better(*member));
        let working: Vec<_> = others.filter(is_working).collect();
        (working.len() >= STAYING_MEMBERS_MIN && ctx.is_enough(working.iter().copied())).then_some(working)
    }

    fn is_keeping_up(&self, ctx: &Context, node: NodeId, remote: &RemoteReplica) -> bool {
        let is_caught_up =
            |within| remote.is_caught_up(ctx.durability(), ctx.log.offsets().log_end, ctx.now, within);
        !remote.is_suspended()
            && !remote.stall.has_stalled(ctx.now)
            && (is_caught_up(ctx.settings.lag_time_max)
                || (!ctx.latencies.disks.is_empty() && is_caught_up(self.stall_limit(ctx, node))))
    }

    fn cannot_lead(&self, ctx: &Context) -> bool {
        ctx.append_status == AppendStatus::Blocked || self.stall.has_stalled(ctx.now)
    }

    /// Whether this broker's disk has stalled on records that a member has stored.
    fn is_outrun(&self, ctx: &Context) -> bool {
        let own = Some(ctx.log.offsets().replicated(ctx.durability()));
        let is_ahead = |(node, remote): (&NodeId, &RemoteReplica)| {
            self.isr.committed().contains(node) && remote.replicated(ctx.durability()) > own
        };
        self.stall.has_stalled(ctx.now) && self.remotes.iter().any(is_ahead)
    }

    /// Proposes the next change of the ISR, or retries the pending one.
    pub(crate) fn update_isr(&mut self, ctx: &mut Context) {
        if self.isr.retry_is_due(ctx.now, ctx.settings.proposal_timeout) {
            let proposal = ctx.next_proposal();
            if let Some(members) = self.isr.retry(proposal, ctx.now) {
                self.propose(ctx, proposal, members);
            }
            return;
        }
        if !self.isr.is_ready(ctx.now) {
            return;
        }
        if let Some(members) = self.target_isr(ctx) {
            self.begin_isr_change(ctx, members);
        }
    }

    pub(crate) fn begin_isr_change(&mut self, ctx: &mut Context, members: Members) {
        let proposal = ctx.next_proposal();
        self.isr.begin(members.clone(), proposal, ctx.now);
        self.stall.finalize(ctx.now);
        self.remotes.values_mut().for_each(|remote| remote.stall.finalize(ctx.now));
        self.propose(ctx, proposal, members);
    }

    fn propose(&self, ctx: &mut Context, proposal: ProposalId, isr: Members) {
        ctx.emit(Effect::ProposeIsr {
            proposal,
            leader_epoch: self.epoch(),
            partition_epoch: self.isr.epoch(),
            isr,
        });
    }

    /// The ISR to propose, if it differs from the committed one. First it removes ineligible members and unneeded leaving or
    /// slow replicas. Otherwise one change adds all that can join and removes those that don't keep up, because each change
    /// waits for the controllers' disks, which may be slow too.
    fn target_isr(&self, ctx: &Context) -> Option<Members> {
        let local = ctx.local.node;
        let committed = self.isr.committed();
        let stays = |node: NodeId| {
            node == local
                || (ctx.eligible(node).is_some()
                    && !self.is_free_to_leave(ctx, node)
                    && !self.is_far_slower(ctx, node))
        };
        if committed.iter().any(|node| !stays(*node)) {
            return Some(self.members(ctx, |node, _| committed.contains(&node) && stays(node)));
        }
        let joins = |node: NodeId, remote: &RemoteReplica| {
            self.may_join(ctx, node, remote)
                && self.has_all_committed(ctx, remote)
                && !remote.stall.has_stalled(ctx.now)
        };
        let has_joiner =
            self.remotes.iter().any(|(node, remote)| !committed.contains(node) && joins(*node, remote));
        // A refusal to step down must not keep a follower out.
        if has_joiner && self.isr.has_failed() {
            return Some(self.members(ctx, |node, remote| committed.contains(&node) || joins(node, remote)));
        }
        let keeps_up = |node: NodeId, remote: &RemoteReplica| match committed.contains(&node) {
            true => self.is_keeping_up(ctx, node, remote),
            false => joins(node, remote),
        };
        let should_step_down = ctx.append_status == AppendStatus::Blocked
            || self.is_outrun(ctx)
            || self.is_far_slower(ctx, local);
        let all_keep_up = committed
            .iter()
            .all(|node| *node == local || self.remotes.get(node).is_some_and(|it| keeps_up(*node, it)));
        if all_keep_up && !should_step_down && !has_joiner {
            // The common case, which must not allocate.
            return None;
        }
        let remaining = self.members(ctx, keeps_up);
        let is_available = |node: NodeId, remote: &RemoteReplica| match committed.contains(&node) {
            true => !remote.is_suspended(),
            false => joins(node, remote),
        };
        let successors = match should_step_down {
            true => Some(remaining.clone()),
            // Too few keep up, but this broker may be the one that is cut off: let one of the others lead.
            false if remaining.len() < ctx.min_insync().replicas => Some(self.members(ctx, is_available)),
            // This whole rack may be cut off. The followers that keep up would do no better, and would pass the
            // leadership back and forth, so only the others can take over.
            false if !ctx.is_enough(remaining.iter().map(|(node, _)| *node)) => {
                Some(self.members(ctx, |node, remote| is_available(node, remote) && !keeps_up(node, remote)))
            }
            false => None,
        };
        let successors: Members =
            successors.into_iter().flatten().filter(|(node, _)| *node != local).collect();
        let nodes = || successors.iter().map(|(node, _)| *node);
        if ctx.is_enough(nodes()) && nodes().any(|node| committed.contains(&node)) {
            return Some(successors);
        }
        (has_joiner || remaining.len() < committed.len()).then_some(remaining)
    }

    /// Whether a follower has all records that may be committed. While the high watermark is below the start
    /// of this epoch, records above it may be committed too.
    fn has_all_committed(&self, ctx: &Context, remote: &RemoteReplica) -> bool {
        let required = ctx.log.offsets().high_watermark;
        let required = match seeded(SeededBug::JoinsAtOldWatermark) {
            true => required,
            false => required.max(self.epoch_start()),
        };
        remote.replicated(ctx.durability()).is_some_and(|end| end >= required)
    }

    /// This broker and the followers that `belongs` selects, with the broker epochs of their subscriptions.
    fn members(&self, ctx: &Context, belongs: impl Fn(NodeId, &RemoteReplica) -> bool) -> Members {
        let mut members = vec![(ctx.local.node, ctx.local.broker_epoch)];
        for (node, remote) in self.remotes.iter().filter(|(node, remote)| belongs(**node, remote)) {
            let subscribed = remote.identity().map(|identity| identity.broker_epoch);
            let subscribed = subscribed.filter(|_| !seeded(SeededBug::JoinsUnderUnseenRegistration));
            members.extend(subscribed.or(ctx.eligible(*node)).map(|epoch| (*node, epoch)));
        }
        members
    }
}
