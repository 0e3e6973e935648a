//! The leader of the quorum, as far as this controller can be certain.
//!
//! openraft's leader still considers itself the leader while it is cut off from its quorum. Here it leads
//! only while a quorum responded within the election timeout and it has applied everything of its term; and a
//! follower names a leader only while it hears from it. Pauses of this process count for neither.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::errors::Fatal;
use openraft::rt::WatchReceiver;
use openraft::{ReadPolicy, ServerState};
use tokio::sync::watch;
use tokio::time::Instant;
use vltava_model::NodeId;
use vltava_model::locking::MutexExt;
use vltava_threads::Pauses;

use super::peers::Peers;
use super::{Metrics, Raft};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Leadership {
    /// This controller has not heard from a leader recently.
    Unknown,
    Following {
        leader: NodeId,
        /// `HOST:PORT`.
        address: String,
    },
    /// This controller leads, with a quorum and with its whole log applied.
    Leading,
}

impl fmt::Display for Leadership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("the leader of the quorum is unknown"),
            Self::Following { leader, address } => {
                write!(f, "controller {leader} at {address} leads the quorum")
            }
            Self::Leading => f.write_str("this controller leads the quorum"),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LeaderState {
    pub term: u64,
    pub leadership: Leadership,
}

impl LeaderState {
    /// The leader's node id, if there is one; `me` is this controller.
    pub(crate) fn leader(&self, me: NodeId) -> Option<NodeId> {
        match &self.leadership {
            Leadership::Unknown => None,
            Leadership::Following { leader, .. } => Some(*leader),
            Leadership::Leading => Some(me),
        }
    }

    pub(crate) fn leads_in(&self, term: u64) -> bool {
        self.term == term && self.leadership == Leadership::Leading
    }
}

/// When the last message from the leader arrived; updated by the `Raft` service.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderContact(Arc<Mutex<Option<Instant>>>);

impl LeaderContact {
    pub(crate) fn record(&self) {
        *self.0.locked() = Some(Instant::now());
    }

    /// How much longer the last contact stays within `time`, if no further message arrives.
    fn remaining(&self, time: Duration, pauses: &Pauses) -> Duration {
        self.0.locked().map_or(Duration::ZERO, |last| time.saturating_sub(pauses.elapsed(last)))
    }
}

/// Keeps the leader state up to date until Raft stops. Returns why it stopped, or `None` after a regular
/// shutdown.
pub(crate) async fn track(
    raft: Raft,
    peers: Peers,
    leader_contact: LeaderContact,
    election_timeout: Duration,
    leader_state: watch::Sender<LeaderState>,
) -> Option<String> {
    let mut metrics = raft.metrics();
    let pauses = &peers.local().pauses;
    let mut confirmed_term = None;
    let step = Duration::from_millis(5);
    let mut observed = metrics.borrow_and_update().clone();
    let mut observed_at = Instant::now();
    let ended = loop {
        if let Err(fatal) = &observed.running_state {
            break (*fatal != Fatal::Stopped).then(|| fatal.to_string());
        }
        let leadership = evaluate(
            &raft,
            &peers,
            &observed,
            observed_at,
            &leader_contact,
            election_timeout,
            &mut confirmed_term,
        )
        .await;
        let valid_for = match leadership {
            Leadership::Unknown => election_timeout / 10,
            Leadership::Following { .. } => leader_contact.remaining(election_timeout, pauses),
            Leadership::Leading => election_timeout
                .saturating_sub(quorum_age(&observed, observed_at, pauses).unwrap_or_default()),
        };
        let now = LeaderState { term: observed.current_term, leadership };
        leader_state.send_if_modified(|before| {
            let changed = *before != now;
            if changed {
                tracing::info!(term = now.term, "{}", now.leadership);
                *before = now;
            }
            changed
        });
        // The metrics age even without a change: a stuck Raft sends none.
        match tokio::time::timeout(valid_for.max(step), metrics.changed()).await {
            Ok(Ok(())) => (observed, observed_at) = (metrics.borrow_and_update().clone(), Instant::now()),
            Err(_) => {}
            Ok(Err(_)) => {
                let state = metrics.borrow_watched().running_state.clone();
                break (state != Err(Fatal::Stopped)).then(|| "Raft's task is gone".to_owned());
            }
        }
    };
    leader_state.send_modify(|leader_state| leader_state.leadership = Leadership::Unknown);
    ended
}

async fn evaluate(
    raft: &Raft,
    peers: &Peers,
    observed: &Metrics,
    observed_at: Instant,
    leader_contact: &LeaderContact,
    election_timeout: Duration,
    confirmed_term: &mut Option<u64>,
) -> Leadership {
    if observed.state != ServerState::Leader {
        *confirmed_term = None;
        return evaluate_as_follower(peers, observed, leader_contact, election_timeout);
    }
    if quorum_age(observed, observed_at, &peers.local().pauses).is_none_or(|age| age >= election_timeout) {
        *confirmed_term = None;
        return Leadership::Unknown;
    }
    if *confirmed_term != Some(observed.current_term) {
        let confirmation = tokio::time::timeout(election_timeout, confirm(raft)).await;
        if confirmation != Ok(true) {
            return Leadership::Unknown;
        }
        *confirmed_term = Some(observed.current_term);
    }
    Leadership::Leading
}

/// How long ago a quorum responded to this leader; `None` if none has yet.
fn quorum_age(observed: &Metrics, observed_at: Instant, pauses: &Pauses) -> Option<Duration> {
    // The only voter gets no responses. Its Raft reports metrics at each heartbeat, unless it is stuck.
    if observed.membership_config.voter_ids().eq([observed.id]) {
        return Some(pauses.elapsed(observed_at));
    }
    observed.last_quorum_acked.map(|at| silence_since(at.into_inner(), pauses))
}

/// For how long the process has run since a time of openraft's clock.
pub(super) fn silence_since(at: impl openraft::Instant, pauses: &Pauses) -> Duration {
    pauses.elapsed(Instant::now() - at.elapsed())
}

/// Waits until a quorum confirms this leader and it has applied its whole log: the entries of its
/// predecessors, and its own entries whose outcome it did not wait for.
async fn confirm(raft: &Raft) -> bool {
    if raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_err() {
        return false;
    }
    let last = raft.metrics().borrow_watched().last_log_index;
    raft.wait(None).applied_index_at_least(last, "activate the controller").await.is_ok()
}

fn evaluate_as_follower(
    peers: &Peers,
    observed: &Metrics,
    leader_contact: &LeaderContact,
    election_timeout: Duration,
) -> Leadership {
    let Some(leader) = observed.current_leader.filter(|leader| *leader != observed.id) else {
        return Leadership::Unknown;
    };
    match observed.membership_config.membership().get_node(&leader) {
        Some(node) if !leader_contact.remaining(election_timeout, &peers.local().pauses).is_zero() => {
            Leadership::Following {
                leader: NodeId::new(leader.node),
                address: peers.addresses().of(leader, &node.address),
            }
        }
        _ => Leadership::Unknown,
    }
}
