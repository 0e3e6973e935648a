//! Decides when this controller starts an election.
//!
//! openraft's own timer is off. A voter becomes a candidate when the leader's lease has expired (the election
//! timeout since its last message: no voter votes against a leader before that), plus another half to whole
//! timeout. It skips the second part if the connection to the leader broke and can't be made again, since the
//! leader's process is then gone. First it runs a pre-vote: it asks the others whether they hear a leader,
//! and where their logs end. So an isolated voter can't raise the term and depose the leader when it returns,
//! and a voter whose log is behind does not take votes, its own included, from one that can be elected.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::rt::WatchReceiver;
use openraft::{Instant as _, ServerState};
use rand::RngExt;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use vltava_proto::v1::IdentifyResponse;
use vltava_raft_store::{Position, VoterId};
use vltava_transport::Dialer;

use super::local_node::LocalNode;
use super::peers::Peers;
use super::{Metrics, Raft, last_log, network, reverts};

const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);

/// For this many election timeouts, a controller that has seen no leader since its start leaves the election to any
/// voter with a longer log. If its own disk was reverted, it could otherwise win with the vote of an outdated peer.
const COLD_START_TIMEOUTS: u32 = 5;

/// The state of the connection to the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LeaderLink {
    Unknown,
    /// Connected to the leader of this term.
    Up(u64),
    /// The connection broke or could not be made: the process of this term's leader is gone.
    Down(u64),
}

/// Starts elections when they are due, until Raft stops.
pub(crate) async fn run(
    raft: Raft,
    local: Arc<LocalNode>,
    peers: Peers,
    election_timeout: Duration,
    mut link: watch::Receiver<LeaderLink>,
) {
    let step = (election_timeout / 40).max(Duration::from_millis(5));
    // Other events, such as another voter's candidacy, are noticed after at most this time. No election is
    // due sooner after such an event.
    let step_max = (election_timeout / 2).max(step);
    let mut jitter = random_jitter(election_timeout);
    let mut pause = step;
    let cold_start_end = tokio::time::Instant::now() + election_timeout * COLD_START_TIMEOUTS;
    let mut vote_at_start = None;
    loop {
        wait_for_link_change(pause, &mut link).await;
        pause = step;
        let seen = raft.metrics().borrow_watched().clone();
        if seen.running_state.is_err() {
            return;
        }
        let voters = seen.membership_config.membership().get_joint_config().clone();
        let is_voter = voters.iter().any(|config| config.contains(&local.voter));
        if !is_voter || local.reverts.is_reverted() {
            continue;
        }
        if seen.state == ServerState::Leader {
            pause = step_max;
            continue;
        }
        let Ok((vote_modified_at, is_vote_committed)) =
            raft.with_raft_state(|state| (state.vote_last_modified(), state.vote_ref().is_committed())).await
        else {
            return;
        };
        // Every message of a leader renews the vote.
        let is_cold_start = *vote_at_start.get_or_insert(vote_modified_at) == vote_modified_at
            && tokio::time::Instant::now() < cold_start_end;
        let is_only_voter = voters.iter().all(|config| config.len() == 1);
        let is_link_down = *link.borrow() == LeaderLink::Down(seen.current_term);
        let lease = if is_vote_committed { election_timeout } else { Duration::ZERO };
        let wait = match (is_only_voter, is_link_down) {
            (true, _) => Duration::ZERO,
            (false, true) => lease + election_timeout / 10 * rank(&local, &seen, &voters),
            (false, false) => lease + jitter,
        };
        if let Some(silence) = vote_modified_at.map(|at| at.elapsed()).filter(|silence| *silence <= wait) {
            pause = (wait - silence).clamp(step, step_max);
            continue;
        }
        if !is_only_voter
            && !wins_pre_vote(&raft, &local, &peers, &seen, &voters, election_timeout, is_cold_start).await
        {
            continue;
        }
        // The pre-vote took time. A leader that was heard from or voted for meanwhile must not be deposed on
        // outdated responses.
        match raft.with_raft_state(|state| state.vote_last_modified()).await {
            Ok(again) if again == vote_modified_at => {}
            Ok(_) => continue,
            Err(_) => return,
        }
        jitter = random_jitter(election_timeout);
        tracing::info!(
            term = seen.current_term,
            leader_link_down = is_link_down,
            "starting a controller quorum election"
        );
        if raft.trigger().elect(false).await.is_err() {
            return;
        }
    }
}

/// Sleeps for `pause`, or until the state of the connection to the leader changes.
async fn wait_for_link_change(pause: Duration, link: &mut watch::Receiver<LeaderLink>) {
    let changed = async {
        if link.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    // A timeout and a change are handled alike.
    let _ = tokio::time::timeout(pause, changed).await;
}

/// How many voters, other than the lost leader, start an election before this one, so that votes are not
/// split.
fn rank(local: &LocalNode, seen: &Metrics, voters: &[BTreeSet<VoterId>]) -> u32 {
    let before =
        voters.iter().flatten().filter(|other| **other < local.voter && Some(**other) != seen.current_leader);
    u32::try_from(before.collect::<BTreeSet<_>>().len()).unwrap_or(u32::MAX)
}

/// Half to all of the timeout.
fn random_jitter(election_timeout: Duration) -> Duration {
    election_timeout.mul_f64(rand::rng().random_range(0.5..1.0))
}

/// Whether a quorum, including this controller, hears no leader and has no entry that this controller lacks.
/// Reverted voters count only if all voters agree.
async fn wins_pre_vote(
    raft: &Raft,
    local: &LocalNode,
    peers: &Peers,
    seen: &Metrics,
    voters: &[BTreeSet<VoterId>],
    election_timeout: Duration,
    is_cold_start: bool,
) -> bool {
    let Ok(own) = last_log(raft).await else { return false };
    let others: Vec<VoterId> =
        voters.iter().flatten().copied().filter(|voter| *voter != local.voter).collect();
    let address = |voter: &VoterId| {
        let node = seen.membership_config.membership().get_node(voter);
        peers.addresses().of(*voter, node.map_or("", |node| &node.address))
    };
    let mut requests = JoinSet::new();
    for voter in others {
        let peers = peers.clone();
        let address = address(&voter);
        requests.spawn(async move { (voter, peers.identify(&address, election_timeout / 2).await) });
    }
    let mut granted = BTreeSet::from([local.voter]);
    let mut reverted = BTreeSet::new();
    // A failover returns at a quorum, without waiting for the remaining responses.
    while !is_quorum(voters, &granted) || (is_cold_start && !requests.is_empty()) {
        let Some(response) = requests.join_next().await else {
            let is_unanimous =
                voters.iter().flatten().all(|it| granted.contains(it) || reverted.contains(it));
            if is_unanimous {
                tracing::warn!(
                    ?reverted,
                    "most voters' disks were reverted: this controller has the longest log"
                );
                local.reverts.accept_reverted_voters(seen.current_term + 1);
            }
            return is_unanimous;
        };
        let Ok((voter, Ok(response))) = response else { continue };
        let is_expected_voter =
            response.node_id == voter.node && response.directory_id == voter.directory.to_be_bytes()[..];
        if is_expected_voter && would_vote(&response, own) {
            let last_index = response.last_log.map(|last| last.index);
            match last_index < reverts::stored_index(&local.published.image(), voter) {
                true => reverted.insert(voter),
                false => granted.insert(voter),
            };
        } else if is_expected_voter && is_cold_start && has_longer_log(&response, own) {
            return false;
        }
    }
    true
}

/// Whether the responder hears no leader and has nothing that a log which ends at `own` lacks (Raft §5.4.1).
fn would_vote(response: &IdentifyResponse, own: Option<Position>) -> bool {
    response.leader_id.is_none() && !has_longer_log(response, own)
}

fn has_longer_log(response: &IdentifyResponse, own: Option<Position>) -> bool {
    response.last_log.as_ref().map(|last| Position { term: last.term, index: last.index }) > own
}

fn is_quorum(voters: &[BTreeSet<VoterId>], of: &BTreeSet<VoterId>) -> bool {
    voters.iter().all(|config| config.intersection(of).count() > config.len() / 2)
}

/// Watches the connection to the current leader, until Raft stops.
pub(crate) async fn watch_leader(raft: Raft, peers: Peers, link: watch::Sender<LeaderLink>) {
    let local = peers.local();
    let addresses = peers.addresses();
    let mut metrics = raft.metrics();
    loop {
        let seen = metrics.borrow_and_update().clone();
        let leader = seen.current_leader.filter(|leader| *leader != local.voter);
        let membership = seen.membership_config.membership();
        let node = leader.and_then(|leader| Some((leader, membership.get_node(&leader)?)));
        let Some((id, node)) = node else {
            publish_link(&link, LeaderLink::Unknown);
            if metrics.changed().await.is_err() {
                return;
            }
            continue;
        };
        let term = seen.current_term;
        let other = metrics.wait_until(|now| {
            now.current_term != term || now.current_leader != leader || now.running_state.is_err()
        });
        tokio::select! {
            over = other => match over {
                Ok(now) if now.running_state.is_ok() => {}
                _ => return,
            },
            () = keep_connection(peers.dialer(), || addresses.of(id, &node.address), term, &link) => {}
        }
    }
}

/// Notifies only of a change: a woken task queries Raft, which updates Raft's metrics, which would trigger
/// this again.
fn publish_link(link: &watch::Sender<LeaderLink>, state: LeaderLink) {
    link.send_if_modified(|before| std::mem::replace(before, state) != state);
}

/// Keeps a connection to the leader of a term, and reconnects when it breaks.
async fn keep_connection(
    dialer: &Dialer,
    address: impl Fn() -> String,
    term: u64,
    link: &watch::Sender<LeaderLink>,
) {
    loop {
        let started_at = Instant::now();
        if let Ok(channel) = network::channel(dialer, &address()) {
            let request = HealthCheckRequest { service: String::new() };
            if let Ok(response) = HealthClient::new(channel).watch(request).await {
                let mut response = response.into_inner();
                publish_link(link, LeaderLink::Up(term));
                while let Ok(Some(_)) = response.message().await {}
            }
        }
        publish_link(link, LeaderLink::Down(term));
        tokio::time::sleep(RECONNECT_INTERVAL.saturating_sub(started_at.elapsed())).await;
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::RaftPosition;

    use super::*;

    #[test]
    fn only_a_change_of_the_link_notifies() {
        let (link, mut seen) = watch::channel(LeaderLink::Unknown);
        for (state, is_change) in [
            (LeaderLink::Unknown, false),
            (LeaderLink::Up(1), true),
            (LeaderLink::Up(1), false),
            (LeaderLink::Down(1), true),
        ] {
            publish_link(&link, state);
            assert_eq!(seen.has_changed().ok(), Some(is_change), "{state:?}");
            assert_eq!(*seen.borrow_and_update(), state);
        }
    }

    #[test]
    fn a_pre_vote_is_denied_for_a_shorter_log_or_while_there_is_a_leader() {
        let own = Some(Position { term: 2, index: 7 });
        let response = |leader_id, last: Option<(u64, u64)>| IdentifyResponse {
            leader_id,
            last_log: last.map(|(term, index)| RaftPosition { term, index }),
            ..IdentifyResponse::default()
        };
        for (last, would) in [
            (None, true),
            (Some((2, 7)), true),
            (Some((2, 6)), true),
            (Some((1, 9)), true),
            (Some((2, 8)), false),
            (Some((3, 1)), false),
        ] {
            assert_eq!(would_vote(&response(None, last), own), would, "{last:?}");
            assert!(!would_vote(&response(Some(1), last), own), "{last:?}");
        }
        assert!(!would_vote(&response(None, Some((0, 0))), None));
    }

    #[test]
    fn a_quorum_needs_a_majority_of_every_configuration() {
        let set = |nodes: &[u32]| nodes.iter().map(|n| VoterId::new(*n, 1)).collect::<BTreeSet<_>>();
        let three = [set(&[1, 2, 3])];
        assert!(!is_quorum(&three, &set(&[1])));
        assert!(is_quorum(&three, &set(&[1, 3])));
        let joint = [set(&[1, 2, 3]), set(&[3, 4, 5])];
        assert!(!is_quorum(&joint, &set(&[1, 2, 3])));
        assert!(is_quorum(&joint, &set(&[1, 3, 4])));
        assert!(!is_quorum(&[set(&[1, 2])], &set(&[1])));
    }
}
