//! The leader's view of the ISR: the committed one, and at most one pending change.
//!
//! Who should be a member is decided elsewhere. [`Isr::may_contain`] includes every replica that a pending
//! change may already have made a member: the high watermark must wait for all of them.

use std::collections::BTreeSet;
use std::time::Duration;

use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{Backoff, BrokerEpoch, ErrorCode, NodeId, PartitionEpoch};

use crate::Time;
use crate::event::{PartitionState, ProposalId};

/// The backoff before a rejected or lost proposal is retried.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// The members of a proposed ISR, with the broker epochs that the leader saw.
pub(crate) type Members = Vec<(NodeId, BrokerEpoch)>;

/// Whether a change of the ISR is pending.
#[derive(Debug)]
pub(crate) enum IsrState {
    /// No change is pending.
    Stable,
    /// The change would add members, which count already. It may also remove some.
    Expanding(PendingChange),
    /// The change would only remove members. They still count.
    Shrinking(PendingChange),
}

/// A change that the controller may or may not have applied.
#[derive(Debug)]
pub(crate) struct PendingChange {
    members: Members,
    attempt: Attempt,
    /// When the last attempt with an unknown outcome was sent: it may still be executed.
    unresolved_since: Option<Time>,
}

#[derive(Debug)]
enum Attempt {
    Sent { proposal: ProposalId, at: Time },
    Backoff { until: Time },
}

/// How to treat the error of a failed attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FailureClass {
    /// This attempt was not and will not be executed, and a retry is pointless.
    Refused,
    /// This broker's metadata is stale; newer metadata will settle the change. A retry is harmless and may
    /// succeed.
    Outdated,
    /// It may or may not have been executed.
    Unknown,
}

fn classify(code: ErrorCode) -> FailureClass {
    match code {
        ErrorCode::IneligibleReplica => FailureClass::Refused,
        ErrorCode::InvalidUpdateVersion
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::NewLeaderElected
        | ErrorCode::NotLeaderOrFollower
        | ErrorCode::InvalidRequest
        | ErrorCode::StaleBrokerEpoch
        | ErrorCode::UnknownTopicId
        | ErrorCode::UnknownTopicOrPartition => FailureClass::Outdated,
        _ => FailureClass::Unknown,
    }
}

#[derive(Debug)]
pub(crate) struct Isr {
    epoch: PartitionEpoch,
    committed: BTreeSet<NodeId>,
    elr: BTreeSet<NodeId>,
    state: IsrState,
    failures: u32,
    backoff_until: Time,
}

impl Isr {
    pub(crate) fn new(state: &PartitionState, now: Time) -> Self {
        Self {
            epoch: state.partition_epoch,
            committed: state.isr.iter().copied().collect(),
            elr: state.elr.iter().copied().collect(),
            state: IsrState::Stable,
            failures: 0,
            backoff_until: now,
        }
    }

    /// The partition epoch of the committed ISR.
    pub(crate) fn epoch(&self) -> PartitionEpoch {
        self.epoch
    }

    pub(crate) fn committed(&self) -> &BTreeSet<NodeId> {
        &self.committed
    }

    /// Whether replicas outside the ISR may be elected, which requires that nothing is committed without
    /// them.
    pub(crate) fn has_eligible_outside_isr(&self) -> bool {
        !self.elr.is_empty()
    }

    /// Whether a replica is in the maximal ISR: the committed one, plus those that the pending change adds.
    pub(crate) fn may_contain(&self, node: NodeId) -> bool {
        let is_joining = match &self.state {
            IsrState::Expanding(_) if seeded(SeededBug::ForgetsJoiningMembers) => false,
            IsrState::Expanding(change) => change.members.iter().any(|(joining, _)| *joining == node),
            IsrState::Stable | IsrState::Shrinking(_) => false,
        };
        is_joining || self.committed.contains(&node)
    }

    /// Whether the pending change keeps none of the members.
    pub(crate) fn is_replacing_all(&self) -> bool {
        match &self.state {
            IsrState::Expanding(change) => {
                change.members.iter().all(|(node, _)| !self.committed.contains(node))
            }
            IsrState::Stable | IsrState::Shrinking(_) => false,
        }
    }

    /// Applies committed metadata. A newer partition epoch ends any change based on an older one, whatever
    /// its outcome.
    pub(crate) fn commit(&mut self, state: &PartitionState, now: Time) {
        if state.partition_epoch > self.epoch {
            *self = Self::new(state, now);
        }
    }

    /// Whether an attempt to change this partition epoch's ISR has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Whether a new change may be proposed.
    pub(crate) fn is_ready(&self, now: Time) -> bool {
        matches!(self.state, IsrState::Stable) && now >= self.backoff_until
    }

    pub(crate) fn begin(&mut self, members: Members, proposal: ProposalId, now: Time) {
        assert!(matches!(self.state, IsrState::Stable), "one change of the ISR at a time");
        let is_expansion = members.iter().any(|(node, _)| !self.committed.contains(node));
        let change =
            PendingChange { members, attempt: Attempt::Sent { proposal, at: now }, unresolved_since: None };
        self.state = if is_expansion { IsrState::Expanding(change) } else { IsrState::Shrinking(change) };
    }

    fn change(&mut self) -> Option<&mut PendingChange> {
        match &mut self.state {
            IsrState::Stable => None,
            IsrState::Expanding(change) | IsrState::Shrinking(change) => Some(change),
        }
    }

    /// Whether the pending change must be proposed again, by [`Self::retry`]. Records a timeout if there was
    /// no response.
    pub(crate) fn retry_is_due(&mut self, now: Time, timeout: Duration) -> bool {
        let Some(change) = self.change() else { return false };
        match change.attempt {
            Attempt::Backoff { until } => now >= until,
            Attempt::Sent { .. } if seeded(SeededBug::NeverProposesAgain) => false,
            Attempt::Sent { at, .. } if now.since(at) >= timeout => {
                change.unresolved_since = Some(at);
                change.attempt = Attempt::Backoff { until: now };
                true
            }
            Attempt::Sent { .. } => false,
        }
    }

    /// Proposes the same change again.
    pub(crate) fn retry(&mut self, proposal: ProposalId, now: Time) -> Option<Members> {
        let change = self.change()?;
        change.attempt = Attempt::Sent { proposal, at: now };
        Some(change.members.clone())
    }

    /// Handles a response that carries no newer partition state.
    ///
    /// A change is abandoned only when none of its attempts can still be executed: one without a response may
    /// stay in a controller's queue for `timeout`.
    pub(crate) fn on_failure(
        &mut self,
        responded: ProposalId,
        code: ErrorCode,
        now: Time,
        timeout: Duration,
    ) {
        let delay = BACKOFF.delay(self.failures);
        let Some(change) = self.change() else { return };
        let Attempt::Sent { proposal, at } = change.attempt else { return };
        if proposal != responded {
            return;
        }
        match classify(code) {
            FailureClass::Refused
                if seeded(SeededBug::ForgetsUnansweredChange)
                    || change.unresolved_since.is_none_or(|sent| now.since(sent) >= timeout) =>
            {
                self.state = IsrState::Stable;
                self.backoff_until = now.after(delay);
            }
            FailureClass::Refused | FailureClass::Outdated => {
                change.attempt = Attempt::Backoff { until: now.after(delay) };
            }
            FailureClass::Unknown => {
                change.unresolved_since = Some(at);
                change.attempt = Attempt::Backoff { until: now.after(delay) };
            }
        }
        self.failures = self.failures.saturating_add(1);
    }

    /// The next timer.
    pub(crate) fn next_tick(&self, timeout: Duration) -> Option<Time> {
        match &self.state {
            IsrState::Stable => None,
            IsrState::Expanding(change) | IsrState::Shrinking(change) => Some(match change.attempt {
                Attempt::Backoff { until } => until,
                Attempt::Sent { at, .. } => at.after(timeout),
            }),
        }
    }

    /// No new change is proposed before this time.
    pub(crate) fn backoff_until(&self) -> Time {
        self.backoff_until
    }
}
