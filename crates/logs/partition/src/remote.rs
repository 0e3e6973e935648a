//! The leader's view of a follower: its identity, its progress, and when it was last caught up.
//!
//! It holds only progress that was reported in the leader's own epoch, after the logs were found to agree: an
//! end offset from another epoch, or of a diverging log, says nothing about the leader's records.

use std::time::Duration;

use vltava_model::Offset;
use vltava_model::seeded::{SeededBug, seeded};

use crate::Time;
use crate::event::{AppendStatus, Durability, ReplicaIdentity, RequestToken, StreamNumber};
use crate::latency::DiskLatencies;
use crate::stall_detector::StallDetector;

/// For this long after a stall has ended, the leader may not know its cause yet.
pub(crate) const REPORT_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LatestStall {
    None,
    Lasting,
    EndedAt(Time),
}

/// How far a follower's log matches the leader's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Progress {
    pub(crate) log_end: Offset,
    pub(crate) durable_end: Offset,
}

impl Progress {
    pub(crate) fn replicated(&self, durability: Durability) -> Offset {
        match durability {
            Durability::Synced if !seeded(SeededBug::AcksBeforeSync) => self.durable_end,
            Durability::Synced | Durability::Relaxed => self.log_end,
        }
    }
}

/// The leader's log end at some time: a follower that reaches it was caught up at that time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct CatchUpTarget {
    end: Offset,
    at: Time,
}

/// A follower that subscribed in this epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Subscriber {
    identity: ReplicaIdentity,
    progress: Progress,
    target: CatchUpTarget,
    subscription: Option<RequestToken>,
    /// The newest stream on which it subscribed.
    stream: StreamNumber,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RemoteReplica {
    subscriber: Option<Subscriber>,
    /// When it last had the leader's whole log. For a member of the ISR, initially the time of the election.
    caught_up_at: Option<Time>,
    /// A follower without a subscription makes no progress.
    pub(crate) stall: StallDetector,
    latest_stall: LatestStall,
    /// As last reported by the follower.
    append_status: AppendStatus,
}

impl RemoteReplica {
    pub(crate) fn new(caught_up_at: Option<Time>, now: Time) -> Self {
        Self {
            subscriber: None,
            caught_up_at,
            stall: StallDetector::new(now),
            latest_stall: LatestStall::None,
            append_status: AppendStatus::Writable,
        }
    }

    /// Checks a follower that is overdue. Without a subscription, the progress of its disk does nothing for this partition.
    pub(crate) fn check_stall(
        &mut self,
        latencies: &DiskLatencies,
        durability: Durability,
        limit: Duration,
        now: Time,
    ) {
        let subscribed = self.identity().filter(|_| self.subscription().is_some());
        self.stall.check(
            subscribed.and_then(|it| latencies.progressed_at(it.directory, durability)),
            limit,
            now,
        );
        if self.stall.has_stalled(now) {
            self.latest_stall = LatestStall::Lasting;
        }
    }

    pub(crate) fn has_just_resumed(&self, now: Time) -> bool {
        matches!(self.latest_stall, LatestStall::EndedAt(at) if now.since(at) < REPORT_DELAY)
    }

    pub(crate) fn identity(&self) -> Option<ReplicaIdentity> {
        self.subscriber.map(|subscriber| subscriber.identity)
    }

    pub(crate) fn progress(&self) -> Option<Progress> {
        self.subscriber.map(|subscriber| subscriber.progress)
    }

    /// Whether it has subscribed on a later stream than `stream`.
    pub(crate) fn has_later_stream(&self, identity: ReplicaIdentity, stream: StreamNumber) -> bool {
        self.subscriber
            .is_some_and(|subscriber| subscriber.identity == identity && stream < subscriber.stream)
    }

    /// The active subscription.
    pub(crate) fn subscription(&self) -> Option<RequestToken> {
        self.subscriber.and_then(|subscriber| subscriber.subscription)
    }

    /// The offset below which it counts as replicated; `None` if unknown in this epoch.
    pub(crate) fn replicated(&self, durability: Durability) -> Option<Offset> {
        self.subscriber.map(|subscriber| subscriber.progress.replicated(durability))
    }

    /// Records a subscription whose log matches. A new identity starts without progress.
    pub(crate) fn subscribe(
        &mut self,
        identity: ReplicaIdentity,
        (stream, subscription): (StreamNumber, RequestToken),
        leader_end: Offset,
        now: Time,
    ) {
        self.append_status = AppendStatus::Writable;
        if let Some(subscriber) = &mut self.subscriber
            && subscriber.identity == identity
        {
            (subscriber.stream, subscriber.subscription) = (stream, Some(subscription));
            return;
        }
        if self.subscriber.is_some() {
            self.caught_up_at = None;
        }
        self.subscriber = Some(Subscriber {
            identity,
            progress: Progress { log_end: Offset::ZERO, durable_end: Offset::ZERO },
            target: CatchUpTarget { end: leader_end, at: now },
            subscription: Some(subscription),
            stream,
        });
        self.latest_stall = LatestStall::None;
        self.stall = StallDetector::new(now);
    }

    /// Records a suspension notice. It holds until the next subscription; a notice from a broken stream may
    /// arrive after a subscription on the next one.
    pub(crate) fn suspend(&mut self) {
        self.append_status = AppendStatus::Blocked;
    }

    /// Whether it sent a suspension notice and has no subscription.
    pub(crate) fn is_suspended(&self) -> bool {
        self.append_status == AppendStatus::Blocked && self.subscription().is_none()
    }

    /// Records a progress report; returns `false` if it is from an identity that did not subscribe. Within
    /// one identity and epoch a log only grows, so a late, older report is ignored.
    pub(crate) fn report(
        &mut self,
        identity: ReplicaIdentity,
        reported: Progress,
        durability: Durability,
        leader_end: Offset,
        now: Time,
    ) -> bool {
        let Some(subscriber) = self.subscriber.as_mut().filter(|subscriber| subscriber.identity == identity)
        else {
            return false;
        };
        let progress = &mut subscriber.progress;
        let before = progress.replicated(durability);
        progress.log_end = progress.log_end.max(reported.log_end.min(leader_end));
        progress.durable_end = progress.durable_end.max(reported.durable_end.min(progress.log_end));
        let replicated = progress.replicated(durability);
        if replicated > before {
            self.stall = StallDetector::new(now);
            if self.latest_stall == LatestStall::Lasting {
                self.latest_stall = LatestStall::EndedAt(now);
            }
        }
        if replicated >= leader_end {
            self.caught_up_at = Some(now);
            subscriber.target = CatchUpTarget { end: leader_end, at: now };
        } else if replicated >= subscriber.target.end {
            self.caught_up_at = self.caught_up_at.max(Some(subscriber.target.at));
            subscriber.target = CatchUpTarget { end: leader_end, at: now };
        }
        true
    }

    /// The leader's log grows: a follower that had all of it was caught up until now.
    pub(crate) fn on_leader_append(
        &mut self,
        before: Offset,
        after: Offset,
        durability: Durability,
        now: Time,
    ) {
        if let Some(subscriber) = &mut self.subscriber
            && subscriber.progress.replicated(durability) >= before
        {
            self.caught_up_at = Some(now);
            subscriber.target = CatchUpTarget { end: after, at: now };
            if subscriber.subscription.is_some() {
                self.stall = StallDetector::new(now);
            }
        }
    }

    /// The progress reported so far stays valid.
    pub(crate) fn end_subscription(
        &mut self,
        subscription: RequestToken,
        durability: Durability,
        leader_end: Offset,
        now: Time,
    ) {
        if let Some(subscriber) = &mut self.subscriber
            && subscriber.subscription == Some(subscription)
        {
            subscriber.subscription = None;
            if subscriber.progress.replicated(durability) >= leader_end {
                self.stall = StallDetector::new(now);
            }
        }
    }

    /// Its process ended, and its records may be lost.
    pub(crate) fn reset(&mut self, now: Time) {
        *self = Self::new(None, now);
    }

    /// Whether it has the whole log, or had it within `lag_time_max`.
    pub(crate) fn is_caught_up(
        &self,
        durability: Durability,
        leader_end: Offset,
        now: Time,
        lag_time_max: Duration,
    ) -> bool {
        self.replicated(durability).is_some_and(|end| end >= leader_end)
            || self.caught_up_at.is_some_and(|at| now.since(at) <= lag_time_max)
    }

    /// When it exceeds `lag_time_max`, unless it reports progress.
    pub(crate) fn lag_deadline(&self, lag_time_max: Duration) -> Option<Time> {
        // The first instant after the timeout.
        self.caught_up_at.map(|at| at.after(lag_time_max).after(Duration::from_nanos(1)))
    }
}
