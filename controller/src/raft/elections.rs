//! Decides when this controller starts an election.
//!
//! openraft's own timer is off. A voter becomes a candidate when the leader's lease has expired, which is when that leader
//! resigns: after the election timeout without a message. Voters take turns, so that votes are not split. First a voter runs
//! a pre-vote: it asks the others whether they hear a leader, and where their logs end. So an isolated voter can't raise the
//! term and depose the leader when it returns, and a voter whose log is behind does not take votes, its own included, from
//! one that can be elected.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::rt::WatchReceiver;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use vltava_proto::v1::IdentifyResponse;
use vltava_raft_store::{Position, VoterId};

use super::leadership::silence_since;
use super::local_node::LocalNode;
use super::peers::Peers;
use super::{Metrics, Raft, last_log, reverts};

/// For this many election timeouts, a controller that has seen no leader since its start leaves the election to any
/// voter with a longer log. If its own disk was reverted, it could otherwise win with the vote of an outdated peer.
const COLD_START_TIMEOUTS: u32 = 5;

/// What decides when it is a voter's turn.
#[derive(Clone, Copy, Debug)]
struct Turn {
    election_timeout: Duration,
    /// Whether its vote is for a leader, and not for a candidate.
    has_leader: bool,
    /// How many voters have their turn before it.
    rank: u32,
    round_trip: Duration,
    write_time: Duration,
}

impl Turn {
    /// How long after the last change of its vote it may start an election.
    fn delay(&self) -> Duration {
        // A candidate stores its vote, perhaps after another write. A voter that gets its request checks its address.
        let request = 2 * self.write_time + 3 * self.round_trip;
        let first =
            if self.has_leader { self.election_timeout } else { self.election_timeout / 2 + 2 * request };
        first + (self.election_timeout / 10 + request) * self.rank
    }
}

/// Starts elections when they are due, until Raft stops.
pub(crate) async fn run(raft: Raft, local: Arc<LocalNode>, peers: Peers, election_timeout: Duration) {
    let step = (election_timeout / 40).max(Duration::from_millis(5));
    // Other events, such as another voter's candidacy, are noticed after at most this time. No election is
    // due sooner after such an event.
    let step_max = (election_timeout / 2).max(step);
    let mut pause = step;
    let cold_start_end = Instant::now() + election_timeout * COLD_START_TIMEOUTS;
    let mut vote_at_start = None;
    loop {
        sleep(pause).await;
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
        let Ok((vote_modified_at, has_leader)) =
            raft.with_raft_state(|state| (state.vote_last_modified(), state.vote_ref().is_committed())).await
        else {
            return;
        };
        // Every message of a leader renews the vote.
        let is_cold_start = *vote_at_start.get_or_insert(vote_modified_at) == vote_modified_at
            && Instant::now() < cold_start_end;
        if voters.iter().any(|config| config.len() > 1) {
            let silence = vote_modified_at.map_or(Duration::MAX, |at| silence_since(at, &local.pauses));
            let turn = Turn {
                election_timeout,
                has_leader,
                rank: rank(&local, &seen, &voters),
                round_trip: Duration::ZERO,
                write_time: local.log_write_time.usual(),
            };
            if silence <= turn.delay() {
                pause = (turn.delay() - silence).clamp(step, step_max);
                continue;
            }
            let began = Instant::now();
            let Some(round_trip) =
                pre_vote(&raft, &local, &peers, &seen, &voters, election_timeout, is_cold_start)
                    .await
                    .map(|at| at - began)
            else {
                continue;
            };
            // Only the pre-vote has shown how far away the others are.
            if silence <= (Turn { round_trip, ..turn }).delay() {
                continue;
            }
        }
        // The pre-vote took time. A leader that was heard from or voted for meanwhile must not be deposed on
        // outdated responses.
        match raft.with_raft_state(|state| state.vote_last_modified()).await {
            Ok(again) if again == vote_modified_at => {}
            Ok(_) => continue,
            Err(_) => return,
        }
        tracing::info!(term = seen.current_term, "starting a controller quorum election");
        if raft.trigger().elect(false).await.is_err() {
            return;
        }
    }
}

/// How many voters, other than the lost leader, start an election before this one, so that votes are not
/// split.
fn rank(local: &LocalNode, seen: &Metrics, voters: &[BTreeSet<VoterId>]) -> u32 {
    let before =
        voters.iter().flatten().filter(|other| **other < local.voter && Some(**other) != seen.current_leader);
    u32::try_from(before.collect::<BTreeSet<_>>().len()).unwrap_or(u32::MAX)
}

/// Asks whether a quorum, including this controller, hears no leader and has no entry that this controller lacks. If so,
/// returns when the last of its responses arrived. Reverted voters count only if all voters agree.
async fn pre_vote(
    raft: &Raft,
    local: &LocalNode,
    peers: &Peers,
    seen: &Metrics,
    voters: &[BTreeSet<VoterId>],
    election_timeout: Duration,
    is_cold_start: bool,
) -> Option<Instant> {
    let own = last_log(raft).await.ok()?;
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
    let mut granted_at = Instant::now();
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
            return is_unanimous.then_some(granted_at);
        };
        let Ok((voter, Ok(response))) = response else { continue };
        let is_expected_voter =
            response.node_id == voter.node && response.directory_id == voter.directory.to_be_bytes()[..];
        if is_expected_voter && would_vote(&response, own) {
            granted_at = Instant::now();
            let last_index = response.last_log.map(|last| last.index);
            match last_index < reverts::stored_index(&local.published.image(), voter) {
                true => reverted.insert(voter),
                false => granted.insert(voter),
            };
        } else if is_expected_voter && is_cold_start && has_longer_log(&response, own) {
            return None;
        }
    }
    Some(granted_at)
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

#[cfg(test)]
mod tests {
    use vltava_proto::v1::RaftPosition;

    use super::*;

    #[test]
    fn the_first_voter_stands_when_the_lease_ends_and_the_next_once_its_request_is_overdue() {
        let ms = Duration::from_millis;
        let first = Turn {
            election_timeout: ms(1_000),
            has_leader: true,
            rank: 0,
            round_trip: ms(150),
            write_time: ms(3_000),
        };
        assert_eq!(first.delay(), ms(1_000));
        let request = first.write_time + 2 * first.round_trip;
        assert!(Turn { rank: 1, ..first }.delay() > first.delay() + request);
        assert!(Turn { has_leader: false, ..first }.delay() > 2 * request, "a candidate awaits the votes");
        assert_eq!(Turn { rank: 1, round_trip: ms(0), write_time: ms(0), ..first }.delay(), ms(1_100));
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
