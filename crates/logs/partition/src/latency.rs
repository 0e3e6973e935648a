//! Compares the replicas of a partition by the speed of their disks. A replica has failed only if it makes no progress for
//! much longer than its peers take, and it is left out only while the ISR has enough members that are far faster.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_model::{DirectoryId, DiskLatency, FAR_SLOWER, NodeId};

use crate::Time;
use crate::context::Context;
use crate::event::Durability;
use crate::leader::Leader;
use crate::remote::REPORT_DELAY;

/// It is smaller than [`FAR_SLOWER`], so that a replica near that limit does not leave and return again and again.
const STILL_SLOWER: u32 = 4;

/// A member whose commits take less stays. It is above [`DiskLatency::SLOW`], below which one returns, for the same reason.
const LEAVING_LATENCY: Duration = Duration::from_millis(250);

/// What a broker knows about the disks of the cluster, its own included.
#[derive(Clone, Default, Debug)]
pub struct DiskLatencies {
    /// Empty while no disk has delays.
    pub disks: BTreeMap<DirectoryId, DiskLatency>,
    pub progress: BTreeMap<DirectoryId, DiskProgress>,
}

/// When any replica in a log directory last got further. Its replicas share queues, so that counts for all of them.
#[derive(Clone, Copy, Default, Debug)]
pub struct DiskProgress {
    pub appended_at: Option<Time>,
    pub synced_at: Option<Time>,
}

impl DiskLatencies {
    pub(crate) fn progressed_at(&self, directory: DirectoryId, durability: Durability) -> Option<Time> {
        let progress = self.progress.get(&directory)?;
        match durability {
            Durability::Synced => progress.synced_at,
            Durability::Relaxed => progress.appended_at,
        }
    }
}

impl Leader {
    /// `None` before a follower has subscribed, and for a broker or controller that passes on no latencies.
    fn known_latency(&self, ctx: &Context, node: NodeId) -> Option<DiskLatency> {
        let identity = self.remotes.get(&node).map_or(Some(ctx.local), |remote| remote.identity());
        ctx.latencies.disks.get(&identity?.directory).copied()
    }

    fn latency(&self, ctx: &Context, node: NodeId) -> DiskLatency {
        self.known_latency(ctx, node).unwrap_or_default()
    }

    /// For how long a replica may make no progress. Its peers are those without which its removal would gain nothing: the
    /// fastest others that make up the minimum ISR.
    pub(crate) fn stall_limit(&self, ctx: &Context, node: NodeId) -> Duration {
        if ctx.latencies.disks.is_empty() {
            return ctx.settings.stall_time_max;
        }
        let others = self.isr.committed().iter().filter(|member| **member != node);
        let mut waits: Vec<_> = others.map(|member| self.latency(ctx, *member).longest).collect();
        waits.sort_unstable();
        let of_peers = waits.into_iter().take(ctx.min_insync().replicas).next_back().unwrap_or_default();
        ctx.settings.stall_time_max.max(FAR_SLOWER * of_peers.max(self.latency(ctx, node).shortest))
    }

    /// Whether a member's disk is lastingly far slower than those of enough other members.
    pub(crate) fn is_far_slower(&self, ctx: &Context, node: NodeId) -> bool {
        let shortest = self.latency(ctx, node).shortest;
        shortest >= LEAVING_LATENCY
            && self.can_spare_with_rack(ctx, node, &|member| {
                self.known_latency(ctx, member).is_some_and(|other| FAR_SLOWER * other.longest <= shortest)
            })
    }

    /// Whether a follower would probably have to leave again if it joined now, and the ISR does not need it.
    pub(crate) fn is_held_back(&self, ctx: &Context, node: NodeId) -> bool {
        let latency = self.latency(ctx, node);
        // The report of its stall may still be on its way, or that of the lasting slowness for which it has just stepped down.
        // The latter waits for two heartbeats, because the controller passes on only the first delay at once.
        let is_report_due = self.remotes.get(&node).is_some_and(|remote| remote.has_just_resumed(ctx.now))
            || (latency.has_delays() && ctx.now.since(self.began_at) < 2 * REPORT_DELAY);
        // Short delays never make a member leave, so they must not keep it out either.
        let may_stall = 2 * latency.longest >= ctx.settings.stall_time_max;
        let is_faster = |member| {
            // A new leader waits for a member's subscription, which tells it the member's disk.
            let is_awaited = self.remotes.get(&member).is_some_and(|remote| remote.identity().is_none());
            is_report_due
                || self.known_latency(ctx, member).or(is_awaited.then(DiskLatency::default)).is_some_and(
                    |other| {
                        (may_stall && STILL_SLOWER * other.longest <= latency.longest)
                            || (latency.shortest >= DiskLatency::SLOW
                                && STILL_SLOWER * other.shortest <= latency.shortest)
                    },
                )
        };
        (is_report_due || latency.has_delays()) && self.can_spare_with_rack(ctx, node, &is_faster)
    }

    fn can_spare_with_rack(&self, ctx: &Context, node: NodeId, is_better: &dyn Fn(NodeId) -> bool) -> bool {
        let racks = &ctx.settings.racks;
        let counts = |member| !self.is_leaving(ctx, member) && is_better(member);
        !ctx.settings.is_reassigning
            && self.members_without(ctx, node, &counts).is_some_and(|staying| {
                racks.of(node).is_none_or(|rack| staying.iter().any(|member| racks.of(*member) == Some(rack)))
            })
    }
}
