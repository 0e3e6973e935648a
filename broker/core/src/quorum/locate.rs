//! Finds the active controller by asking all known ones at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use vltava_model::{ClusterId, NodeId};
use vltava_node::outage::Outage;
use vltava_proto::status;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::{IdentifyRequest, IdentifyResponse};
use vltava_transport::Dialer;

use crate::channel;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to wait for the other controllers after the first response. Dead ones would cost a whole timeout,
/// while a leader may be elected at any moment.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(200);

/// How many controller addresses are remembered beyond the configured ones.
const KNOWN_MAX: usize = 64;

/// The controller that its quorum believes to be active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveController {
    pub node: NodeId,
    /// `HOST:PORT` of its CONTROLLER listener.
    pub address: String,
    /// The term in which it was elected.
    pub term: u64,
}

/// Remembers where controllers are.
pub struct Locator {
    configured: BTreeSet<String>,
    known: BTreeSet<String>,
    /// The voters according to the controller with the newest log.
    voters: Vec<String>,
    /// The term and index at which that log ends.
    voters_position: Option<(u64, u64)>,
    dialer: Dialer,
    outage: Outage,
}

impl Locator {
    pub fn new(configured: &[String], dialer: Dialer) -> Self {
        let configured: BTreeSet<String> = configured.iter().cloned().collect();
        Self {
            known: configured.clone(),
            voters: configured.iter().cloned().collect(),
            voters_position: None,
            configured,
            dialer,
            outage: Outage::default(),
        }
    }

    pub fn voters(&self) -> &[String] {
        &self.voters
    }

    /// Adopts the voters that the active controller has named during a session.
    pub fn learn(&mut self, voters: &[String]) {
        if voters != self.voters {
            self.voters = voters.iter().take(KNOWN_MAX).cloned().collect();
            let named = self.voters.iter().filter(|address| !address.is_empty());
            self.known = named.chain(&self.configured).cloned().collect();
        }
    }

    /// Queries every known controller; the response with the highest term wins. `None` if none knows a
    /// leader; the reason is logged if that persists.
    ///
    /// `cluster` is the one that this broker's directories belong to. A controller of another cluster counts
    /// only if most of the configured addresses are that cluster's: then the config file is wrong, and the
    /// registration there reports it. Otherwise it has taken over the address of a controller that moved.
    pub async fn locate(&mut self, cluster: Option<ClusterId>) -> Option<ActiveController> {
        let mut requests = JoinSet::new();
        for address in self.known.clone() {
            let dialer = self.dialer.clone();
            requests.spawn(async move {
                let response = identify(&dialer, &address).await;
                (address, response)
            });
        }
        let mut responses: BTreeMap<String, String> =
            self.known.iter().map(|address| (address.clone(), "no answer".into())).collect();
        let mut choice = Candidates::default();
        let mut until = Instant::now() + REQUEST_TIMEOUT;
        while let Ok(Some(response)) = timeout_at(until, requests.join_next()).await {
            let Ok((address, response)) = response else { continue };
            let response = match response {
                Ok(response) => response,
                Err(status) => {
                    responses.insert(address, status::cause_of(&status));
                    continue;
                }
            };
            if let Some(theirs) = foreign_cluster(cluster, &response) {
                responses.insert(
                    address.clone(),
                    format!("node {} of another cluster, {theirs}", response.node_id),
                );
                if self.configured.contains(&address) {
                    choice.foreign += 1;
                    keep_newest(&mut choice.best_foreign, &response);
                }
                continue;
            }
            responses.insert(address, format!("controller {}, which hears no leader", response.node_id));
            until = until.min(Instant::now() + STRAGGLER_TIMEOUT);
            self.remember(&response);
            keep_newest(&mut choice.best, &response);
            // A leader that names itself needs no confirmation: waiting for dead peers would cost a second.
            if response.leader_id == Some(response.node_id) {
                break;
            }
        }
        let found = choice.choose(self.configured.len());
        match &found {
            Some(_) => self.outage.reset(),
            None => self.report(&responses),
        }
        found
    }

    fn remember(&mut self, response: &IdentifyResponse) {
        let position = response.last_log.as_ref().map(|last| (last.term, last.index));
        if position >= self.voters_position && !response.voters.is_empty() {
            self.voters_position = position;
            self.voters = response.voters.iter().take(KNOWN_MAX).map(|voter| voter.address.clone()).collect();
        }
        for voter in &response.voters {
            if self.known.len() < KNOWN_MAX && !voter.address.is_empty() {
                self.known.insert(voter.address.clone());
            }
        }
    }

    fn report(&mut self, responses: &BTreeMap<String, String>) {
        let responses: Vec<_> =
            responses.iter().map(|(address, response)| format!("{address}: {response}")).collect();
        let responses = responses.join("; ");
        if let Some(lasted) = self.outage.record_failure(&responses) {
            tracing::warn!("no active controller for {} s: {responses}", lasted.as_secs());
        }
    }
}

#[derive(Default)]
struct Candidates {
    best: Option<ActiveController>,
    /// How many of the configured addresses belong to another cluster.
    foreign: usize,
    best_foreign: Option<ActiveController>,
}

impl Candidates {
    fn choose(self, configured: usize) -> Option<ActiveController> {
        self.best.or(self.best_foreign.filter(|_| self.foreign * 2 > configured))
    }
}

/// The responder's cluster, if it is not ours.
fn foreign_cluster(ours: Option<ClusterId>, response: &IdentifyResponse) -> Option<ClusterId> {
    ClusterId::from_slice(&response.cluster_id).filter(|theirs| ours.is_some_and(|ours| ours != *theirs))
}

/// Keeps the leader with the highest term.
fn keep_newest(best: &mut Option<ActiveController>, response: &IdentifyResponse) {
    let Some(leader) = response.leader_id.filter(|_| !response.leader_address.is_empty()) else { return };
    if best.as_ref().is_none_or(|best| response.term > best.term) {
        let address = response.leader_address.clone();
        *best = Some(ActiveController { node: NodeId::new(leader), address, term: response.term });
    }
}

async fn identify(dialer: &Dialer, address: &str) -> Result<IdentifyResponse, Status> {
    let channel = channel::lazy(dialer, address).map_err(|error| Status::unavailable(error.to_string()))?;
    let call = async move { ControllerClient::new(channel).identify(IdentifyRequest::default()).await };
    match tokio::time::timeout(REQUEST_TIMEOUT, call).await {
        Ok(response) => Ok(response?.into_inner()),
        Err(_) => Err(Status::deadline_exceeded("no answer")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(cluster: u128, leader: u32, term: u64) -> IdentifyResponse {
        IdentifyResponse {
            cluster_id: cluster.to_be_bytes().to_vec().into(),
            leader_id: Some(leader),
            leader_address: format!("h{leader}:1"),
            term,
            ..IdentifyResponse::default()
        }
    }

    #[test]
    fn a_controller_of_another_cluster_at_one_old_address_is_ignored() {
        let ours = Some(ClusterId::new(1));
        assert_eq!(foreign_cluster(ours, &response(2, 1, 9)), Some(ClusterId::new(2)));
        assert_eq!(foreign_cluster(ours, &response(1, 1, 9)), None);
        assert_eq!(foreign_cluster(None, &response(2, 1, 9)), None, "a new broker accepts any cluster");
        let mut foreign_leader = None;
        keep_newest(&mut foreign_leader, &response(2, 1, 9));
        let choice = |best: Option<ActiveController>, foreign| Candidates {
            best,
            foreign,
            best_foreign: foreign_leader.clone(),
        };
        assert_eq!(choice(None, 1).choose(3), None);
        assert_eq!(choice(None, 2).choose(3), foreign_leader, "the config file names another cluster");
        let mut own = None;
        keep_newest(&mut own, &response(1, 2, 3));
        assert_eq!(choice(own.clone(), 2).choose(3), own);
    }

    #[test]
    fn the_highest_term_wins() {
        let mut best = None;
        for (leader, term) in [(1, 4), (2, 5), (3, 2)] {
            keep_newest(&mut best, &response(1, leader, term));
        }
        assert_eq!(best.map(|best| (best.node.get(), best.address)), Some((2, "h2:1".to_owned())));
    }
}
