//! The `Raft` service: calls from other controllers' Raft. Each call's sender and target are checked before
//! Raft sees it.

use std::cmp::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::AppendError;
use openraft::rt::WatchReceiver;
use tonic::{Request, Response, Status};
use vltava_model::locking::MutexExt;
use vltava_model::{ClusterId, DirectoryId, ErrorCode, IncarnationId};
use vltava_proto::status;
use vltava_proto::v1::raft_server::Raft as RaftService;
use vltava_proto::v1::{FetchSnapshotRequest, RaftRequest, RaftResponse};
use vltava_raft_store::{RaftLogId, RaftVote, VoterId};

use super::authorisation::{Operation, admit};
use crate::identity::Identity;
use crate::options::FatalHook;
use crate::raft::Raft;
use crate::raft::leadership::LeaderContact;
use crate::raft::local_node::LocalNode;
use crate::raft::peers::Peers;
use crate::raft::snapshot_transfer::PartialSnapshot;
use crate::raft::wire::{self, ChunkResponse, WireError};
use crate::raft::{log_repair, reverts};

const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// The server side of Raft.
#[derive(Clone)]
pub(crate) struct Server {
    pub raft: Raft,
    pub local: Arc<LocalNode>,
    pub peers: Peers,
    pub leader_contact: LeaderContact,
    pub identity: Arc<Mutex<Identity>>,
    pub fatal: FatalHook,
    pub partial_snapshot: Arc<Mutex<PartialSnapshot>>,
}

type RaftResult = Result<Response<RaftResponse>, Status>;

fn invalid(why: impl Into<String>) -> Status {
    status::status(ErrorCode::InvalidRequest, why)
}

fn malformed(error: WireError) -> Status {
    invalid(error.to_string())
}

fn respond(body: Bytes) -> RaftResult {
    Ok(Response::new(RaftResponse { body }))
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("Raft has stopped: {error}"))
}

impl Server {
    /// Returns the sender, if the call is addressed to this controller and comes from this cluster, and this
    /// controller still has the entries that the sender counts on.
    async fn check(&self, request: &RaftRequest) -> Result<VoterId, Status> {
        let target = DirectoryId::from_slice(&request.target_directory_id);
        if request.target_node_id != self.local.voter.node || target != Some(self.local.directory()) {
            return Err(invalid(format!(
                "this is controller {}, not {} with directory id {}",
                self.local.voter,
                request.target_node_id,
                target.map_or("none".into(), |id| id.to_string())
            )));
        }
        let directory = DirectoryId::from_slice(&request.sender_directory_id)
            .ok_or_else(|| invalid("the sender names no directory id"))?;
        let sender = VoterId::new(request.sender_node_id, directory.get());
        if sender.node == self.local.voter.node {
            return Err(invalid(format!("controller {sender} has this controller's own node id")));
        }
        if !request.cluster_id.is_empty() {
            let theirs = ClusterId::from_slice(&request.cluster_id)
                .ok_or_else(|| invalid("a cluster id must be 16 bytes"))?;
            if let Some(ours) = self.local.cluster().filter(|ours| *ours != theirs) {
                let text = format!("controller {sender} belongs to cluster {theirs}, this one to {ours}");
                return Err(status::status(ErrorCode::InconsistentClusterId, text));
            }
        }
        if !self.local.reverts.check_own_log(&self.raft, request.target_stored_index).await {
            return Err(Status::unavailable(format!(
                "the disk of controller {} was reverted",
                self.local.voter
            )));
        }
        Ok(sender)
    }

    /// Refuses a candidate that is not the process at its own address. A clone could otherwise be elected while the
    /// original votes for another candidate.
    async fn check_process(&self, sender: VoterId, incarnation_id: &[u8]) -> Result<(), Status> {
        let addresses = self.peers.addresses();
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let process = IncarnationId::from_slice(incarnation_id).ok_or_else(|| {
            invalid(format!("controller {sender} names no incarnation id: it needs release 0.6.0 or later"))
        })?;
        // A candidate that this log does not know yet has no address.
        let Some(node) = membership.membership().get_node(&sender) else { return Ok(()) };
        let address = addresses.of(sender, &node.address);
        if addresses.process(sender) != Some(process) {
            // After a reboot, the connection to its previous process may be half-open, and would delay the election.
            self.peers.forget_connection(&address);
            if let Ok(response) = self.peers.identify(&address, IDENTIFY_TIMEOUT).await {
                addresses.set_process(sender, &response.incarnation_id);
            }
        }
        match addresses.process(sender) == Some(process) {
            true => Ok(()),
            false => Err(Status::unavailable(format!(
                "this process of controller {sender} does not answer at {address}"
            ))),
        }
    }

    /// Refuses a leader that would overwrite committed entries, which openraft assumes never to happen.
    fn check_history(
        &self,
        sender: VoterId,
        vote: &RaftVote,
        mut sent: impl Iterator<Item = RaftLogId>,
    ) -> Result<(), Status> {
        let metrics = self.raft.metrics();
        let seen = metrics.borrow_watched();
        // A deposed leader may lack committed entries, and Raft refuses it.
        let committed = seen.local_committed.filter(|_| vote.leader_id.term >= seen.current_term);
        drop(seen);
        let is_contradicted =
            committed.is_some_and(|committed| sent.any(|entry| reverts::contradicts(entry, committed)));
        match self.local.reverts.refuses_leader(vote.leader_id.term, is_contradicted) {
            true => Err(Status::unavailable(format!(
                "controller {sender} lacks metadata that {} has committed",
                self.local.voter
            ))),
            false => Ok(()),
        }
    }

    fn check_vote(&self, sender: VoterId, vote: &RaftVote) -> Result<(), Status> {
        match vote.leader_id.voted_for == sender {
            true => self.mark_used(),
            false => Err(invalid(format!("controller {sender} sent a vote that is not its own: {vote}"))),
        }
    }

    /// Must precede any write: a directory that took part in Raft must never look like a new one.
    fn mark_used(&self) -> Result<(), Status> {
        let mut identity = self.identity.locked();
        identity.mark_used().map_err(|error| {
            if !error.is_disk_full() {
                (self.fatal)(format!("the metadata directory can not be written: {error}"));
            }
            Status::unavailable(error.to_string())
        })
    }
}

#[tonic::async_trait]
impl RaftService for Server {
    type FetchSnapshotStream = tokio_stream::Iter<std::vec::IntoIter<Result<RaftResponse, Status>>>;

    async fn fetch_snapshot(
        &self,
        request: Request<FetchSnapshotRequest>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        admit(&request, Operation::ClusterAction)?;
        let chunks = log_repair::snapshot_chunks(&self.raft, &self.local, request.get_ref()).await?;
        Ok(Response::new(tokio_stream::iter(chunks)))
    }

    async fn append_entries(&self, request: Request<RaftRequest>) -> RaftResult {
        admit(&request, Operation::ClusterAction)?;
        let request = request.into_inner();
        let sender = self.check(&request).await?;
        let rpc = wire::decode_append(request.body).map_err(malformed)?;
        self.check_vote(sender, &rpc.vote)?;
        let entries = rpc.entries.iter().map(|entry| entry.log_id);
        self.check_history(sender, &rpc.vote, rpc.prev_log_id.into_iter().chain(entries))?;
        let has_entries = !rpc.entries.is_empty();
        let reply = self.raft.append_entries(rpc).await.map_err(stopped)?;
        if has_entries && reply.is_ok() {
            // A leader sends either entries or a snapshot, so any transfer was abandoned.
            *self.partial_snapshot.locked() = PartialSnapshot::default();
        }
        if !matches!(reply, Err(AppendError::HigherVote(_))) {
            self.leader_contact.record();
        }
        respond(wire::encode_append_reply(&reply))
    }

    async fn vote(&self, request: Request<RaftRequest>) -> RaftResult {
        admit(&request, Operation::ClusterAction)?;
        let request = request.into_inner();
        let sender = self.check(&request).await?;
        self.check_process(sender, &request.sender_incarnation_id).await?;
        let rpc = wire::decode_vote(request.body).map_err(malformed)?;
        self.check_vote(sender, &rpc.vote)?;
        let reply = self.raft.vote(rpc).await.map_err(stopped)?;
        respond(wire::encode_vote_reply(&reply))
    }

    async fn install_snapshot(&self, request: Request<RaftRequest>) -> RaftResult {
        admit(&request, Operation::ClusterAction)?;
        let request = request.into_inner();
        let sender = self.check(&request).await?;
        let rpc = wire::decode_chunk(request.body).map_err(malformed)?;
        self.check_vote(sender, &rpc.vote)?;
        self.check_history(sender, &rpc.vote, rpc.meta.last_log_id.into_iter())?;
        let vote = rpc.vote;
        let own = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
        // A deposed leader must not disturb the transfer of its successor.
        if own.partial_cmp(&vote).is_none_or(Ordering::is_gt) {
            return respond(wire::encode_chunk_response(&ChunkResponse::Received(own.into())));
        }
        let added = self.partial_snapshot.locked().add(rpc);
        let reply = match added {
            Ok(Some(snapshot)) => {
                let installed = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
                ChunkResponse::Received(installed.vote.into())
            }
            Ok(None) => ChunkResponse::Received(own.into()),
            Err(mismatch) => ChunkResponse::Mismatch(mismatch),
        };
        self.leader_contact.record();
        respond(wire::encode_chunk_response(&reply))
    }
}
