//! Changes of the quorum's members. One at a time; each continues if its caller is gone.
//!
//! A controller is first added as an observer, must catch up, and only then votes. Its node id and directory
//! id are queried at its address.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::rt::WatchReceiver;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;
use vltava_model::{ClusterId, DirectoryId, ErrorCode, NodeId};
use vltava_proto::levels;
use vltava_proto::v1::{
    DescribeQuorumResponse, IdentifyRequest, IdentifyResponse, QuorumReplica, VoterIdentity,
};
use vltava_raft_store::{TypeConfig, VoterId, VoterNode};

use super::local_node::LocalNode;
use super::peers::Peers;
use super::vote_claims::{SuccessionInbox, VoteClaim};
use super::{Metrics, Raft};
use crate::decide::Refusal;
use crate::decide::finalize_upgrade::ControllerLevels;
use crate::decide::retire_voters::{self, VoterRetirement};
use crate::queue::{Queue, QueueError};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Adding a controller fails if it makes no progress for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a change may wait for its quorum.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);
/// The most observers that can join without an administrator.
const OBSERVERS_MAX: usize = 16;
/// A new controller has caught up when it lags by at most this many entries.
const CAUGHT_UP_LAG: u64 = 50;

#[derive(Clone)]
pub(crate) struct Members {
    raft: Raft,
    local: Arc<LocalNode>,
    peers: Peers,
    queue: Queue,
    change_lock: Arc<Mutex<()>>,
    /// Held by the one administrator's request that holds `change_lock` or waits for it.
    administrator_lock: Arc<Mutex<()>>,
    inbox: Arc<std::sync::Mutex<SuccessionInbox>>,
    renewals: Arc<std::sync::Mutex<BTreeSet<VoterId>>>,
}

impl Members {
    pub(crate) fn new(raft: Raft, local: Arc<LocalNode>, peers: Peers, queue: Queue) -> Self {
        Self {
            raft,
            local,
            peers,
            queue,
            change_lock: Arc::default(),
            administrator_lock: Arc::default(),
            inbox: Arc::default(),
            renewals: Arc::default(),
        }
    }

    pub(super) fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow_watched().clone()
    }

    pub(super) fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(super) fn take_inbox(&self) -> SuccessionInbox {
        std::mem::take(&mut *vltava_threads::lock(&self.inbox))
    }

    /// Makes the controller at `address` a voter. Also succeeds if self-healing has done that.
    ///
    /// # Errors
    /// DUPLICATE_VOTER, INVALID_REQUEST when another node responds there, or a retryable error.
    pub(crate) async fn add(&self, node: NodeId, address: String) -> Result<DirectoryId, QueueError> {
        let this = self.clone();
        run_detached(async move { this.add_now(node, address).await }).await
    }

    /// Removes a voter, possibly this controller, or an observer. A removed controller that keeps running
    /// rejoins as an observer by itself. Also succeeds for a directory that self-healing has replaced.
    ///
    /// # Errors
    /// VOTER_NOT_FOUND, INVALID_REQUEST when it can not be done, or a retryable error.
    pub(crate) async fn remove(
        &self,
        node: NodeId,
        directory: Option<DirectoryId>,
    ) -> Result<(), QueueError> {
        let this = self.clone();
        run_detached(async move { this.remove_now(node, directory).await }).await
    }

    /// Whether `succession` has found that this claimant must start over with a new identity.
    pub(crate) fn must_renew(&self, claimant: VoterId) -> bool {
        vltava_threads::lock(&self.renewals).contains(&claimant)
    }

    pub(super) fn set_renewals(&self, claimants: BTreeSet<VoterId>) {
        *vltava_threads::lock(&self.renewals) = claimants;
    }

    /// For each voter, the last committed entry that it has acknowledged to this leader.
    pub(crate) fn voter_progress(&self) -> BTreeMap<VoterId, Option<u64>> {
        let metrics = self.metrics();
        let committed = metrics.last_applied.map(|id| id.index);
        let matched = |voter| Some(metrics.replication.as_ref()?.get(&voter).copied()??.index);
        metrics.membership_config.voter_ids().map(|voter| (voter, matched(voter).min(committed))).collect()
    }

    /// How long ago another process with this controller's identity last called.
    pub(crate) fn duplicate_seen_ago(&self) -> Option<Duration> {
        vltava_threads::lock(&self.local.duplicate_seen_at).map(|at| at.elapsed())
    }

    pub(crate) fn is_outvoted(&self) -> bool {
        self.local.reverts.is_outvoted()
    }

    /// Adds an observer. One with a voter's node id is left to `succession`.
    ///
    /// # Errors
    /// DUPLICATE_VOTER when the node has a vote with this or another directory, INVALID_REQUEST when another
    /// node responds at its address, or a retryable error.
    pub(crate) async fn add_observer(&self, voter: VoterId, claim: VoteClaim) -> Result<(), Refusal> {
        let address = claim.address.clone();
        if self.voters().iter().any(|known| known.node == voter.node && *known != voter) {
            vltava_threads::lock(&self.inbox).add_claim(voter, claim);
        }
        let this = self.clone();
        run_detached(async move { this.add_observer_now(voter, address).await }).await
    }

    async fn add_observer_now(&self, voter: VoterId, address: String) -> Result<(), Refusal> {
        let _guard = self.change_lock.try_lock().map_err(|_| busy())?;
        if self.voters().iter().any(|known| known.node == voter.node) {
            let text = format!("node {} is a voter; see `vltava quorum describe`", voter.node);
            return Err(Refusal::new(ErrorCode::DuplicateVoter, text));
        }
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let known = membership.get_node(&voter);
        if known.is_some_and(|known| known.address == address) {
            return Ok(());
        }
        let moved = known.is_some();
        if !moved && membership.non_write_voter_ids().count() >= OBSERVERS_MAX {
            let text = format!(
                "there are {OBSERVERS_MAX} observers: remove those that are gone with `vltava quorum remove`"
            );
            return Err(Refusal::new(ErrorCode::PolicyViolation, text));
        }
        let directory = self.verify_node_at(NodeId::new(voter.node), &address).await?;
        if directory.get() != voter.directory {
            let text = format!("node {} at {address} has directory id {directory}", voter.node);
            return Err(Refusal::new(ErrorCode::InvalidRequest, text));
        }
        if moved {
            self.change(ChangeMembers::RemoveNodes(BTreeSet::from([voter])), true).await?;
        }
        self.change(ChangeMembers::AddNodes(BTreeMap::from([(voter, VoterNode { address })])), true).await?;
        tracing::info!(%voter, "a controller was added as an observer");
        Ok(())
    }

    async fn add_now(&self, node: NodeId, address: String) -> Result<DirectoryId, QueueError> {
        let _guards = self.lock_for_administrator().await?;
        let voters = self.voters();
        if let Some(known) = voters.iter().find(|voter| voter.node == node.get()) {
            let image = self.local.published.image();
            let directory = DirectoryId::new(known.directory);
            if retire_voters::is_successor(&image.healing().retired_voters, *known)
                && self.verify_node_at(node, &address).await == Ok(directory)
            {
                return Ok(directory);
            }
            let text = format!(
                "controller {node} is a voter already, with directory id {directory}; if its disk was replaced, remove that one first"
            );
            return Err(Refusal::new(ErrorCode::DuplicateVoter, text).into());
        }
        let directory = self.verify_node_at(node, &address).await?;
        let voter = VoterId::new(node.get(), directory.get());
        let change = ChangeMembers::AddNodes(BTreeMap::from([(voter, VoterNode { address })]));
        self.change(change, true).await?;
        if let Err(refusal) = self.wait_until_caught_up(voter).await {
            let rollback = self.change(ChangeMembers::RemoveNodes(BTreeSet::from([voter])), true).await;
            if let Err(error) = rollback {
                tracing::warn!(
                    %error, %voter,
                    "cannot remove the observer that failed to catch up: it does not vote. Remove it with \
                     `vltava quorum remove`, or retry `vltava quorum add`"
                );
            }
            return Err(refusal.into());
        }
        self.record_retirement(voter, None).await?;
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([voter])), true).await?;
        tracing::info!(%voter, "a controller was added to the voters");
        Ok(directory)
    }

    async fn verify_node_at(&self, node: NodeId, address: &str) -> Result<DirectoryId, Refusal> {
        let response = self.peers.identify(address, REQUEST_TIMEOUT).await.map_err(|status| {
            let text =
                format!("no controller answers at {address} ({}): start node {node} first", status.message());
            Refusal::new(ErrorCode::BrokerNotAvailable, text)
        })?;
        if response.node_id != node.get() {
            return Err(invalid(format!("node {} answers at {address}, not node {node}", response.node_id)));
        }
        let theirs = ClusterId::from_slice(&response.cluster_id);
        if let (Some(theirs), Some(ours)) = (theirs, self.local.cluster())
            && theirs != ours
        {
            let text = format!("node {node} belongs to cluster {theirs}, this is cluster {ours}");
            return Err(Refusal::new(ErrorCode::InconsistentClusterId, text));
        }
        if let Some(problem) = levels(response.levels).incompatibility(self.local.published.image().level()) {
            let text = format!("controller {node} can't join this cluster: {problem}");
            return Err(Refusal::new(ErrorCode::UnsupportedVersion, text));
        }
        DirectoryId::from_slice(&response.directory_id)
            .ok_or_else(|| invalid(format!("node {node} at {address} names no directory id")))
    }

    /// Blocks membership changes until the guard is dropped.
    ///
    /// # Errors
    /// When a change in progress does not finish in time.
    pub(crate) async fn lock(&self) -> Result<OwnedMutexGuard<()>, Refusal> {
        tokio::time::timeout(REQUEST_TIMEOUT, self.change_lock.clone().lock_owned()).await.map_err(|_| busy())
    }

    pub(super) fn try_lock(&self) -> Option<OwnedMutexGuard<()>> {
        self.change_lock.clone().try_lock_owned().ok()
    }

    /// Refuses during another administrator's change, but waits for an automatic one, which a script cannot foresee.
    async fn lock_for_administrator(&self) -> Result<[OwnedMutexGuard<()>; 2], QueueError> {
        let administrator = self.administrator_lock.clone().try_lock_owned().map_err(|_| busy())?;
        let change = tokio::time::timeout(COMMIT_TIMEOUT, self.change_lock.clone().lock_owned());
        let change = change.await.map_err(|_| busy())?;
        self.queue.active()?;
        self.complete_joint_change().await?;
        Ok([change, administrator])
    }

    pub(super) async fn record_retirement(
        &self,
        voter: VoterId,
        retirement: Option<VoterRetirement>,
    ) -> Result<(), QueueError> {
        self.queue.decide(move |view| Ok(retire_voters::decide(view, voter, retirement))).await.map(drop)
    }

    pub(crate) async fn levels(&self) -> Vec<ControllerLevels> {
        controller_levels(&self.raft, &self.local, &self.peers).await
    }

    /// Waits until an observer has caught up; fails if it stalls.
    async fn wait_until_caught_up(&self, voter: VoterId) -> Result<(), Refusal> {
        let mut metrics = self.raft.metrics();
        let mut best = None;
        let mut progressed_at = Instant::now();
        loop {
            let seen = metrics.borrow_and_update().clone();
            let Some(replication) = &seen.replication else { return Err(not_leader()) };
            let matched = replication.get(&voter).copied().flatten().map(|id| id.index);
            if has_caught_up(&seen, voter) {
                return Ok(());
            }
            if matched > best {
                (best, progressed_at) = (matched, Instant::now());
            }
            let left = STALL_TIMEOUT.saturating_sub(progressed_at.elapsed());
            if left.is_zero() {
                let text = format!("controller {} does not catch up; see its log", voter.node);
                return Err(Refusal::new(ErrorCode::RequestTimedOut, text));
            }
            if let Ok(Err(_)) = tokio::time::timeout(left, metrics.changed()).await {
                return Err(Refusal::new(ErrorCode::NotController, "this controller is shutting down"));
            }
        }
    }

    async fn remove_now(&self, node: NodeId, directory: Option<DirectoryId>) -> Result<(), QueueError> {
        let _guards = self.lock_for_administrator().await?;
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let voters = self.voters();
        let is_target = |voter: &&VoterId| {
            voter.node == node.get() && directory.is_none_or(|directory| directory.get() == voter.directory)
        };
        if let Some(voter) = voters.iter().find(is_target).copied() {
            if voters.len() == 1 {
                let text = "the last voter can not be removed: the cluster would have no controller";
                return Err(Refusal::new(ErrorCode::InvalidRequest, text).into());
            }
            self.record_retirement(voter, Some(VoterRetirement::Removed)).await?;
            self.change(ChangeMembers::RemoveVoters(BTreeSet::from([voter])), false).await?;
            tracing::info!(%voter, "a controller was removed from the voters");
            return Ok(());
        }
        // An observer: it lost its vote before, or never had one.
        let learner = membership.non_write_voter_ids().find(|voter| is_target(&voter));
        let Some(learner) = learner else {
            if directory.is_some_and(|id| self.was_succeeded(VoterId::new(node.get(), id.get()))) {
                return Ok(());
            }
            let known: Vec<_> = voters.iter().map(|voter| voter.to_string()).collect();
            let text =
                format!("controller {node} does not match any voter; the voters are {}", known.join(", "));
            return Err(Refusal::new(ErrorCode::VoterNotFound, text).into());
        };
        if voters.iter().any(|voter| voter.node == learner.node) {
            // Otherwise self-healing would admit it again.
            self.record_retirement(learner, Some(VoterRetirement::Removed)).await?;
        }
        Ok(self.change(ChangeMembers::RemoveNodes(BTreeSet::from([learner])), true).await?)
    }

    /// Whether self-healing has given this directory's vote to a current voter.
    fn was_succeeded(&self, old: VoterId) -> bool {
        let image = self.local.published.image();
        let retirement = retire_voters::retirement_of(&image.healing().retired_voters, old);
        matches!(retirement, Some(VoterRetirement::SucceededBy(new)) if self.voters().contains(&new))
    }

    /// Completes a change of voters that was left in joint consensus. The caller holds the lock.
    pub(super) async fn complete_joint_change(&self) -> Result<(), Refusal> {
        if self.is_joint() {
            self.change(ChangeMembers::ReplaceAllVoters(self.voters()), false).await?;
        }
        Ok(())
    }

    /// Corrects the membership where members were found at other addresses: a controller whose config file
    /// does not name a member has no other source.
    pub(crate) async fn correct_addresses(&self) {
        if self.moved().is_empty() {
            return;
        }
        // Checked again under the lock: a node that was removed meanwhile must not come back.
        let Ok(_guard) = self.change_lock.try_lock() else { return };
        let moved = self.moved();
        if moved.is_empty() {
            return;
        }
        match self.change(ChangeMembers::SetNodes(moved.clone()), true).await {
            Ok(()) => tracing::info!(?moved, "corrected addresses of controllers"),
            Err(error) => {
                tracing::info!(%error, ?moved, "addresses of controllers could not be corrected yet")
            }
        }
    }

    /// Members that were found at another address than the membership's.
    fn moved(&self) -> BTreeMap<VoterId, VoterNode> {
        let metrics = self.metrics();
        let nodes = metrics.membership_config.membership().nodes();
        let moved = nodes.filter_map(|(member, node)| {
            let address = self.peers.addresses().confirmed(*member).filter(|found| *found != node.address)?;
            Some((*member, VoterNode { address }))
        });
        moved.collect()
    }

    /// Records the address that a member reports for itself, and the call of a clone of this controller.
    pub(crate) fn record_address(&self, request: &IdentifyRequest) {
        let (Some(node), Some(directory)) = (request.node_id, DirectoryId::from_slice(&request.directory_id))
        else {
            return;
        };
        let theirs = ClusterId::from_slice(&request.cluster_id);
        if theirs.is_some() && theirs != self.local.cluster() {
            return;
        }
        let member = VoterId::new(node, directory.get());
        if member == self.local.voter {
            if self.local.is_other_process(&request.incarnation_id) {
                *vltava_threads::lock(&self.local.duplicate_seen_at) = Some(Instant::now());
            }
            return;
        }
        if let Some(known) = self.metrics().membership_config.membership().get_node(&member) {
            self.peers.addresses().report(member, &known.address, &request.address);
            vltava_threads::lock(&self.inbox).callers.insert(member);
        }
    }

    pub(super) async fn change(
        &self,
        change: ChangeMembers<VoterId, VoterNode>,
        retain: bool,
    ) -> Result<(), Refusal> {
        // openraft has a removed leader step down only after a delay. If it added itself as an observer until then, it would go
        // on leading without a vote.
        if self.metrics().membership_config.membership().get_node(&self.local.voter).is_none() {
            return Err(not_leader());
        }
        let changed = tokio::time::timeout(COMMIT_TIMEOUT, self.raft.change_membership(change, retain)).await;
        match changed {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(refusal_of(error)),
            Err(_) => Err(Refusal::new(
                ErrorCode::RequestTimedOut,
                "no quorum confirmed the change in time; see `vltava quorum describe`",
            )),
        }
    }

    /// Whether the quorum is in joint consensus.
    pub(super) fn is_joint(&self) -> bool {
        self.metrics().membership_config.membership().get_joint_config().len() > 1
    }

    /// The voters after the change in progress, if any.
    pub(super) fn voters(&self) -> BTreeSet<VoterId> {
        self.metrics().membership_config.membership().get_joint_config().last().cloned().unwrap_or_default()
    }

    /// All voters with their addresses.
    pub(crate) fn identities(&self) -> Vec<VoterIdentity> {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let address = |voter| membership.get_node(&voter).map_or("", |node| &node.address);
        let identity = |voter: VoterId| VoterIdentity {
            node_id: voter.node,
            directory_id: voter.directory.to_be_bytes().to_vec().into(),
            address: self.peers.addresses().of(voter, address(voter)),
        };
        membership.voter_ids().map(identity).collect()
    }

    /// The quorum as this controller sees it. Only the `leader` knows the log ends of the others.
    pub(crate) fn describe(&self, leader: Option<NodeId>) -> DescribeQuorumResponse {
        let metrics = self.metrics();
        let is_leader = leader == Some(self.local.node());
        let membership = metrics.membership_config.membership();
        let last = metrics.last_log_index;
        let replica = |voter: VoterId| {
            let matched = match voter == self.local.voter {
                true => last,
                false => metrics
                    .replication
                    .as_ref()
                    .filter(|_| is_leader)
                    .and_then(|all| all.get(&voter).copied().flatten())
                    .map(|id| id.index),
            };
            QuorumReplica {
                id: voter.node,
                directory_id: voter.directory.to_be_bytes().to_vec().into(),
                address: membership.get_node(&voter).map(|node| node.address.clone()).unwrap_or_default(),
                log_end_offset: matched,
                lag: matched.map(|matched| last.unwrap_or(0).saturating_sub(matched)),
                stored_offset: super::reverts::stored_index(&self.local.published.image(), voter),
                ..QuorumReplica::default()
            }
        };
        // A node is listed with one vote, also during a swap.
        let successor = incoming_successor(&metrics);
        DescribeQuorumResponse {
            leader_id: leader.map(NodeId::get),
            leader_epoch: metrics.current_term,
            high_watermark: metrics.last_applied.map_or(0, |id| id.index),
            voters: membership.voter_ids().filter(|id| Some(*id) != successor).map(replica).collect(),
            observers: membership.non_write_voter_ids().chain(successor).map(replica).collect(),
            describer_id: Some(self.local.voter.node),
            describer_directory_id: self.local.directory().to_wire(),
            describer_condition: None,
        }
    }
}

/// All controllers of the quorum, each with the feature levels that it reports.
pub(crate) async fn controller_levels(
    raft: &Raft,
    local: &LocalNode,
    peers: &Peers,
) -> Vec<ControllerLevels> {
    let metrics = raft.metrics().borrow_watched().clone();
    let membership = metrics.membership_config.membership();
    let is_voter = |member: VoterId| membership.voter_ids().any(|voter| voter == member);
    let others: Vec<_> = membership.nodes().filter(|(member, _)| **member != local.voter).collect();
    let addresses = others.iter().map(|(member, node)| peers.addresses().of(**member, &node.address));
    let responses = peers.identify_all(addresses.collect(), REQUEST_TIMEOUT).await;
    let controller = |member: VoterId, levels| ControllerLevels {
        node: NodeId::new(member.node),
        is_voter: is_voter(member),
        levels,
    };
    let remote = others.iter().zip(responses).map(|((member, _), response)| {
        let is_member = |response: &IdentifyResponse| {
            response.node_id == member.node && response.directory_id == member.directory.to_be_bytes()[..]
        };
        controller(**member, response.ok().filter(is_member).map(|response| levels(response.levels)))
    });
    std::iter::once(controller(local.voter, Some(local.levels))).chain(remote).collect()
}

pub(super) fn has_caught_up(metrics: &Metrics, member: VoterId) -> bool {
    let matched = metrics.replication.as_ref().and_then(|all| all.get(&member).copied().flatten());
    matched.is_some_and(|matched| matched.index + CAUGHT_UP_LAG >= metrics.last_log_index.unwrap_or(0))
}

/// Whether another directory has the vote of this controller's node.
pub(crate) fn is_displaced(metrics: &Metrics) -> bool {
    metrics.membership_config.voter_ids().any(|id| id.node == metrics.id.node && id != metrics.id)
}

/// The directory that takes over its node's vote in the current joint consensus.
pub(super) fn incoming_successor(metrics: &Metrics) -> Option<VoterId> {
    let [old, new] = &metrics.membership_config.membership().get_joint_config()[..] else { return None };
    new.difference(old).find(|added| old.iter().any(|voter| voter.node == added.node)).copied()
}

fn refusal_of(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Refusal {
    match error {
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
        ) => not_leader(),
        // Raft has stopped, possibly after it replicated the change.
        RaftError::Fatal(fatal) => {
            Refusal::new(ErrorCode::RequestTimedOut, format!("{fatal}; see `vltava quorum describe`"))
        }
        // A change that timed out can still be uncommitted when its client retries.
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )) => busy(),
        RaftError::APIError(error) => invalid(error.to_string()),
    }
}

fn busy() -> Refusal {
    Refusal::new(
        ErrorCode::ThrottlingQuotaExceeded,
        "another change of the voters is in progress: try again when it is done",
    )
}

fn not_leader() -> Refusal {
    Refusal::new(ErrorCode::NotController, "this controller is no longer the leader")
}

fn invalid(text: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text)
}

/// Runs to completion even if the caller goes away.
async fn run_detached<T: Send + 'static, E: From<Refusal> + Send + 'static>(
    work: impl Future<Output = Result<T, E>> + Send + 'static,
) -> Result<T, E> {
    match tokio::spawn(work).await {
        Ok(result) => result,
        Err(error) => {
            Err(Refusal::new(ErrorCode::UnknownServerError, format!("the change was aborted: {error}"))
                .into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_can_be_retried_unless_it_is_invalid() {
        use openraft::errors::{EmptyMembership, Fatal, InProgress};
        let refused =
            |error: ChangeMembershipError<_, _, _>| refusal_of(RaftError::APIError(error.into())).code;
        assert_eq!(refused(InProgress { committed: None, membership_log_id: None }.into()), busy().code);
        assert_eq!(refused(EmptyMembership {}.into()), ErrorCode::InvalidRequest);
        assert_eq!(refusal_of(Fatal::Stopped.into()).code, ErrorCode::RequestTimedOut);
    }
}
