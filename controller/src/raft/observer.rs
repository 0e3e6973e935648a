//! Lets a controller without a vote follow the quorum: it asks the active controller to add it as an
//! observer, and asks again whenever it hears no leader.
//!
//! So a controller that lost its vote keeps serving its metadata, and a new one is close to the end of the
//! log before it gets a vote. Whether it may vote is decided elsewhere.
//!
//! While another directory has its node's vote, it asks every second: `succession` takes that as its claim.
//!
//! A directory that has voted before and may not vote again has to start over. That waits for an active controller,
//! because only a quorum can give the new identity a vote.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::rt::WatchReceiver;
use tokio::sync::watch;
use vltava_proto::v1::IdentifyResponse;

use super::Raft;
use super::leadership::{LeaderState, Leadership};
use super::local_node::LocalNode;
use super::membership::is_displaced;
use super::peers::Peers;
use crate::options::ConfiguredVoter;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive checks without a leader before asking, so that a voter does not ask during an ordinary
/// election.
const LEADERLESS_CHECKS: u32 = 3;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until Raft stops, or until it returns why this directory must start over with a new identity.
pub(crate) async fn run(
    raft: Raft,
    local: std::sync::Arc<LocalNode>,
    peers: Peers,
    voters: Vec<ConfiguredVoter>,
    leader_state: watch::Receiver<LeaderState>,
) -> Option<&'static str> {
    let mut leaderless_checks = 0;
    loop {
        vltava_threads::next_tick(CHECK_INTERVAL).await;
        let metrics = raft.metrics().borrow_watched().clone();
        if metrics.running_state.is_err() {
            return None;
        }
        let has_leader = leader_state.borrow().leadership != Leadership::Unknown;
        leaderless_checks = if has_leader { 0 } else { leaderless_checks + 1 };
        let is_leaderless = leaderless_checks >= LEADERLESS_CHECKS;
        let may_be_displaced = metrics.last_log_index.is_none() || is_displaced(&metrics);
        if !is_leaderless && !may_be_displaced {
            continue;
        }
        let members = metrics.membership_config.membership().nodes().map(|(_, node)| node.address.clone());
        let configured = voters.iter().map(|voter| voter.address.clone());
        let addresses: BTreeSet<String> =
            members.chain(configured).filter(|address| *address != local.address).collect();
        let Some((leader, response)) = find_leader(&local, &peers, addresses).await else {
            continue;
        };
        if local.reverts.is_reverted() {
            return Some("its disk was reverted to an older state");
        }
        if response.voters.iter().any(|voter| voter.directory_id == local.voter.directory.to_be_bytes()[..]) {
            continue;
        }
        if response.voters.iter().any(|voter| voter.node_id == local.voter.node) {
            // The refusal is expected. The leader reports what becomes of the claim.
            let result = peers.observe(&leader, REQUEST_TIMEOUT).await;
            tracing::debug!(leader, ?result, "this controller has claimed the vote of its node");
            if result.is_ok_and(|response| response.must_renew) {
                return Some("another directory has taken over its vote");
            }
        } else if is_leaderless {
            match peers.observe(&leader, REQUEST_TIMEOUT).await {
                Ok(_) => tracing::info!(leader, "this controller follows the quorum as an observer"),
                Err(status) => {
                    tracing::info!(leader, %status, "this controller cannot join the quorum as an observer yet")
                }
            }
            leaderless_checks = 0;
        }
    }
}

/// The address and the response of the active controller.
async fn find_leader(
    local: &LocalNode,
    peers: &Peers,
    addresses: BTreeSet<String>,
) -> Option<(String, IdentifyResponse)> {
    let responses = peers.identify_all(addresses.into_iter().collect(), REQUEST_TIMEOUT).await;
    let named: BTreeSet<String> = responses
        .into_iter()
        .flatten()
        .map(|response| response.leader_address)
        .filter(|address| !address.is_empty() && *address != local.address)
        .collect();
    for address in named {
        // Only the active controller's own list of voters counts.
        if let Ok(response) = peers.identify(&address, REQUEST_TIMEOUT).await
            && response.leader_id == Some(response.node_id)
        {
            return Some((address, response));
        }
    }
    None
}
