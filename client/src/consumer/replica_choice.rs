//! Which replica a fetcher reads from next (KIP-392). Does no I/O and reads no clock.

use std::time::Duration;

use tokio::time::Instant;
use vltava_model::{ErrorCode, NodeId};

/// How long the leader is read after a follower has failed. The leader may not know that this client can't reach it.
const AFTER_FAILURE: Duration = Duration::from_secs(30);

/// The same after a follower has declined. The leader soon knows the cause, so this only prevents a busy loop.
pub(super) const AFTER_DECLINE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReplicaChoice {
    /// The leader, which may redirect to a follower.
    Leader,
    Follower(NodeId),
    LeaderOnly {
        until: Instant,
    },
}

impl ReplicaChoice {
    pub(super) fn follower(self) -> Option<NodeId> {
        if let Self::Follower(node) = self { Some(node) } else { None }
    }

    pub(super) fn leader_only_until(self) -> Option<Instant> {
        if let Self::LeaderOnly { until } = self { Some(until) } else { None }
    }

    pub(super) fn after_redirect(self, to: NodeId, now: Instant) -> Self {
        match self {
            // Only a leader chooses followers, whichever broker the redirect names.
            Self::Follower(_) => Self::LeaderOnly { until: now + AFTER_DECLINE },
            Self::Leader | Self::LeaderOnly { .. } => Self::Follower(to),
        }
    }

    pub(super) fn after_follower_error(code: ErrorCode, now: Instant) -> Self {
        let period = match code {
            ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownLeaderEpoch => {
                AFTER_DECLINE
            }
            _ => AFTER_FAILURE,
        };
        Self::LeaderOnly { until: now + period }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_follower_is_avoided_longer_than_one_that_declines() {
        let now = Instant::now();
        let seconds = |choice: ReplicaChoice| choice.leader_only_until().map(|until| (until - now).as_secs());
        let at_follower = ReplicaChoice::Leader.after_redirect(NodeId::new(2), now);
        assert_eq!(at_follower.follower(), Some(NodeId::new(2)));
        assert_eq!(seconds(at_follower.after_redirect(NodeId::new(3), now)), Some(1));
        assert_eq!(seconds(ReplicaChoice::after_follower_error(ErrorCode::FencedLeaderEpoch, now)), Some(1));
        assert_eq!(seconds(ReplicaChoice::after_follower_error(ErrorCode::NetworkException, now)), Some(30));
    }
}
