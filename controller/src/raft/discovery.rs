//! Probes controllers whose address is uncertain, and logs why there is no quorum.
//!
//! While all sources name the same address for each member and there is a leader, nothing is sent. A
//! controller without a leader asks all voters. Each request carries the sender's own address, so that the
//! others find one that moved. It also asks its own address, at which a clone finds the original.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::rt::WatchReceiver;
use tokio::sync::watch;
use tonic::Status;
use vltava_model::{ClusterId, DirectoryId};
use vltava_node::outage::Outage;
use vltava_proto::status;
use vltava_proto::v1::IdentifyResponse;
use vltava_raft_store::VoterId;

use super::addresses::Addresses;
use super::leadership::{LeaderState, Leadership};
use super::local_node::LocalNode;
use super::peers::Peers;
use super::{Metrics, Raft};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest time between two rounds.
const PAUSE_MIN: Duration = Duration::from_millis(200);
/// The interval between probes of the voters while there is no leader.
const LEADERLESS_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between probes of a member with several possible addresses while there is a leader.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

type Responses = BTreeMap<String, Result<IdentifyResponse, Status>>;

/// A member and the addresses at which it may be.
type ProbeTarget = (VoterId, Vec<String>);

/// Runs until Raft stops, or until it returns the address at which another process has this controller's identity.
pub(crate) async fn run(
    raft: Raft,
    local: Arc<LocalNode>,
    peers: Peers,
    mut leader_state: watch::Receiver<LeaderState>,
) -> Option<String> {
    let addresses = peers.addresses().clone();
    let mut outage = Outage::default();
    loop {
        let metrics = raft.metrics().borrow_watched().clone();
        if metrics.running_state.is_err() {
            return None;
        }
        let is_leaderless = leader_state.borrow_and_update().leadership == Leadership::Unknown;
        let targets = probe_targets(&local, &addresses, &metrics, is_leaderless);
        let candidates: BTreeSet<String> =
            targets.iter().flat_map(|(_, candidates)| candidates).cloned().collect();
        let candidates: Vec<String> = candidates.into_iter().collect();
        let responses = peers.identify_all(candidates.clone(), REQUEST_TIMEOUT).await;
        let responses: Responses = candidates.into_iter().zip(responses).collect();
        if let Some(address) = find_original(&local, &addresses, &metrics, &responses) {
            return Some(address);
        }
        update_addresses(&local, &addresses, &metrics, &targets, &responses);
        let is_leaderless = leader_state.borrow().leadership == Leadership::Unknown;
        log_outage(&mut outage, is_leaderless, || describe(&local, &targets, &responses));

        tokio::time::sleep(PAUSE_MIN).await;
        tokio::select! {
            () = tokio::time::sleep(if is_leaderless { LEADERLESS_INTERVAL } else { IDLE_INTERVAL }) => {}
            () = addresses.wait_for_report() => {}
            changed = leader_state.changed() => if changed.is_err() { return None },
        }
    }
}

/// The address at which the others look for this controller, if another process responds there with its identity.
fn find_original(
    local: &LocalNode,
    addresses: &Addresses,
    metrics: &Metrics,
    responses: &Responses,
) -> Option<String> {
    let recorded = &metrics.membership_config.membership().get_node(&local.voter)?.address;
    let (address, response) =
        addresses.configured(local.voter).into_iter().chain([recorded]).find_map(|address| {
            let response = responses.get(address)?.as_ref().ok()?;
            mismatch(local, local.voter, response).is_none().then_some((address, response))
        })?;
    local.is_other_process(&response.incarnation_id).then(|| address.clone())
}

/// Members whose address is not certain, and all voters while no leader is heard.
fn probe_targets(
    local: &LocalNode,
    addresses: &Addresses,
    metrics: &Metrics,
    is_leaderless: bool,
) -> Vec<ProbeTarget> {
    let membership = metrics.membership_config.membership();
    let voters: BTreeSet<VoterId> = membership.voter_ids().collect();
    let mut targets = Vec::new();
    for (member, node) in membership.nodes() {
        let is_self = *member == local.voter;
        let mut candidates = addresses.candidates(*member, &node.address);
        // A clone hears no leader while the original runs, unless it has taken the original's place in the membership.
        let is_configured = addresses.configured(*member).is_none_or(|address| *address == node.address);
        if is_self
            && !is_leaderless
            && is_configured
            && addresses.confirmed(*member).as_ref() == Some(&node.address)
        {
            continue;
        }
        if is_self && !candidates.contains(&local.address) {
            candidates.push(local.address.clone());
        }
        if candidates.len() > 1 || (is_leaderless && voters.contains(member)) {
            targets.push((*member, candidates));
        }
    }
    targets
}

/// Confirms the members that responded. For the others, records the addresses that the responses report.
fn update_addresses(
    local: &LocalNode,
    addresses: &Addresses,
    metrics: &Metrics,
    targets: &[ProbeTarget],
    responses: &Responses,
) {
    let response_of = |member, address: &String| {
        responses.get(address)?.as_ref().ok().filter(|response| mismatch(local, member, response).is_none())
    };
    let membership = metrics.membership_config.membership();
    let of_this_cluster =
        || responses.values().flatten().filter(|response| foreign_cluster(local, response).is_none());
    for (member, candidates) in targets {
        let found = candidates.iter().find_map(|address| Some((address, response_of(*member, address)?)));
        if let Some((address, response)) = found {
            addresses.confirm(*member, address);
            addresses.set_process(*member, &response.incarnation_id);
            continue;
        }
        let Some(node) = membership.get_node(member) else { continue };
        for voter in of_this_cluster().flat_map(|response| &response.voters) {
            if voter.node_id == member.node && voter.directory_id == member.directory.to_be_bytes()[..] {
                addresses.report(*member, &node.address, &voter.address);
            }
        }
    }
}

/// The responder's cluster id, if it is another cluster.
fn foreign_cluster(local: &LocalNode, response: &IdentifyResponse) -> Option<ClusterId> {
    let ours = local.cluster()?;
    ClusterId::from_slice(&response.cluster_id).filter(|theirs| *theirs != ours)
}

/// Why a response is not from `member`.
fn mismatch(local: &LocalNode, member: VoterId, response: &IdentifyResponse) -> Option<String> {
    if let Some(cluster) = foreign_cluster(local, response) {
        return Some(format!("node {} of another cluster, {cluster}, answers", response.node_id));
    }
    if response.node_id != member.node {
        return Some(format!("node {} answers", response.node_id));
    }
    if response.directory_id != member.directory.to_be_bytes()[..] {
        let directory = DirectoryId::from_slice(&response.directory_id);
        let directory = directory.map_or("none".into(), |id| id.to_string());
        return Some(format!("it answers with another disk, directory id {directory}"));
    }
    None
}

/// Describes for the log which controller was probed at which address, with what result.
fn describe(local: &LocalNode, targets: &[ProbeTarget], responses: &Responses) -> String {
    let mut lines = Vec::new();
    for (member, candidates) in targets.iter().filter(|(member, _)| *member != local.voter) {
        for address in candidates {
            let result = match responses.get(address) {
                Some(Ok(response)) => {
                    mismatch(local, *member, response).unwrap_or_else(|| match response.leader_id {
                        Some(leader) => format!("it answers, and hears controller {leader} as the leader"),
                        None => "it responds, but knows no leader".into(),
                    })
                }
                Some(Err(status)) => status::cause_of(status),
                None => continue,
            };
            lines.push(format!("controller {} at {address}: {result}", member.node));
        }
    }
    lines.join("; ")
}

fn log_outage(outage: &mut Outage, is_leaderless: bool, describe: impl FnOnce() -> String) {
    if !is_leaderless {
        return outage.reset();
    }
    let responses = describe();
    // Nobody is probed before the cluster is formed: `raft/formation.rs` logs until then.
    if !responses.is_empty()
        && let Some(lasted) = outage.record_failure(&responses)
    {
        tracing::warn!("no leader of the controller quorum for {} s: {responses}", lasted.as_secs());
    }
}
