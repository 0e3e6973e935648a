//! openraft's connections to the other controllers: one gRPC connection for each peer. Every call names its
//! sender and its target.
//!
//! A peer that refuses, or can't be reached, is `Unreachable`: openraft then waits before it tries again.
//! Only a chunk of a snapshot is repeated before that. Nothing connects to this controller itself.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use vltava_model::locking::MutexExt;
use vltava_proto::v1::RaftRequest;
use vltava_proto::v1::raft_client::RaftClient;
use vltava_raft_store::{RaftSnapshot, RaftVote, TypeConfig, VoterId, VoterNode};
use vltava_transport::Dialer;

use super::addresses::Addresses;
use super::local_node::LocalNode;
use super::reverts;
use super::snapshot_transfer::{ChunkRefusal, SnapshotSender};
use super::wire::{self, WireError};

/// The largest message between controllers, in bytes: above the largest entry with room for its header.
pub(crate) const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// The interval and the timeout of keepalive pings.
pub(crate) const KEEPALIVE: Duration = Duration::from_secs(5);

/// The timeout of a vote and of an append with entries. Their responses wait for the peer's disk, so only those to
/// heartbeats show that it is alive.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The first and the longest backoff for an unreachable peer.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// A channel to `HOST:PORT` that connects when it is first used.
///
/// # Errors
/// When the address is malformed.
pub(crate) fn channel(dialer: &Dialer, address: &str) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    let endpoint = endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20);
    Ok(dialer.connect_lazy(&endpoint))
}

/// Creates clients for openraft. All clients for one peer share a connection.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    local: Arc<LocalNode>,
    addresses: Arc<Addresses>,
    dialer: Dialer,
    channels: Arc<Mutex<BTreeMap<VoterId, (String, Channel)>>>,
    /// Shared, because openraft has separate clients for entries, heartbeats and snapshots.
    progress: Arc<Mutex<BTreeMap<VoterId, PeerProgress>>>,
}

impl Network {
    pub(crate) fn new(local: Arc<LocalNode>, addresses: Arc<Addresses>, dialer: Dialer) -> Self {
        Self { local, addresses, dialer, channels: Arc::default(), progress: Arc::default() }
    }

    /// The connection to a member that the membership has at `member_address`.
    fn channel(&self, target: VoterId, member_address: &str) -> Result<Channel, String> {
        let address = &*self.addresses.of(target, member_address);
        if target == self.local.voter || address == self.local.address {
            return Err("this controller does not call itself".into());
        }
        let mut channels = self.channels.locked();
        match channels.get(&target) {
            Some((known, channel)) if known == address => Ok(channel.clone()),
            _ => {
                let created =
                    channel(&self.dialer, address).map_err(|error| format!("{address}: {error}"))?;
                channels.insert(target, (address.to_owned(), created.clone()));
                Ok(created)
            }
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: VoterId, node: &VoterNode) -> PeerClient {
        PeerClient {
            network: self.clone(),
            target,
            member_address: node.address.clone(),
            snapshots: SnapshotSender::default(),
        }
    }
}

/// openraft's client for one peer.
#[derive(Debug)]
pub(crate) struct PeerClient {
    network: Network,
    target: VoterId,
    /// Its address in the membership.
    member_address: String,
    snapshots: SnapshotSender,
}

/// What this controller knows of a peer's log as the leader of one term.
#[derive(Clone, Copy, Debug, Default)]
struct PeerProgress {
    term: u64,
    /// The last index that the peer has acknowledged.
    matched: Option<u64>,
    /// The last index that this leader has announced as committed.
    committed: Option<u64>,
}

impl PeerProgress {
    fn of(vote: RaftVote) -> Self {
        Self { term: vote.leader_id.term, ..Self::default() }
    }
}

#[derive(Debug, thiserror::Error)]
enum CallFailure {
    #[error("{0}")]
    NoChannel(String),
    #[error("{0}")]
    Status(#[from] Status),
    #[error("{0}")]
    Wire(#[from] WireError),
    #[error("it lacks entries that it has acknowledged: its disk was reverted")]
    Reverted,
    #[error("{0}")]
    ChunkRefused(#[from] ChunkRefusal),
}

impl From<CallFailure> for RPCError<TypeConfig> {
    fn from(failure: CallFailure) -> Self {
        match failure {
            // A backoff does not help with a malformed response, and the next request may succeed.
            CallFailure::Wire(error) => NetworkError::new(&error).into(),
            other => Unreachable::from_string(other).into(),
        }
    }
}

#[derive(Clone, Copy)]
enum Method {
    AppendEntries,
    Vote,
    InstallSnapshot,
}

impl PeerClient {
    /// Raises the peer's progress to `seen`, and returns the result. A delayed call of an earlier term changes nothing.
    fn advance(&self, seen: PeerProgress) -> PeerProgress {
        let mut all = self.network.progress.locked();
        let known = all.entry(self.target).or_default();
        match seen.term.cmp(&known.term) {
            Ordering::Less => return seen,
            Ordering::Equal => {
                known.matched = known.matched.max(seen.matched);
                known.committed = known.committed.max(seen.committed);
            }
            Ordering::Greater => *known = seen,
        }
        *known
    }

    /// An entry that the peer must still have. A later leader may have truncated uncommitted ones.
    fn stored_index(&self, PeerProgress { term, matched, committed }: PeerProgress) -> Option<u64> {
        let local = &self.network.local;
        let recorded = reverts::stored_index(&local.published.image(), self.target);
        matched.min(committed).max(recorded.filter(|_| !local.reverts.accepts_reverted_voters(term)))
    }

    /// Returns the peer's vote. It has installed the snapshot unless that is higher.
    async fn send_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: RaftSnapshot,
        option: &RPCOption,
    ) -> Result<RaftVote, CallFailure> {
        let progress = self.advance(PeerProgress::of(vote));
        let last = snapshot.meta.last_log_id;
        let mut sender = std::mem::take(&mut self.snapshots);
        let client = &*self;
        let call = |chunk| async move {
            let body = client
                .call(Method::InstallSnapshot, progress, wire::encode_chunk(chunk), option.hard_ttl())
                .await?;
            Ok::<_, CallFailure>(wire::decode_chunk_response(body)?)
        };
        let sent = sender.send(vote, snapshot, call).await;
        self.snapshots = sender;
        let theirs = sent?;
        if theirs == vote {
            self.advance(PeerProgress { matched: last.map(|id| id.index), ..progress });
        }
        Ok(theirs)
    }

    async fn call(
        &self,
        method: Method,
        progress: PeerProgress,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallFailure> {
        // openraft keeps this client for as long as it leads, and the peer may move meanwhile.
        let channel =
            self.network.channel(self.target, &self.member_address).map_err(CallFailure::NoChannel)?;
        let mut client = RaftClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let local = &self.network.local;
        let mut request = Request::new(RaftRequest {
            cluster_id: local.cluster_bytes(),
            sender_node_id: local.voter.node,
            sender_directory_id: local.directory().to_wire(),
            target_node_id: self.target.node,
            target_directory_id: self.target.directory.to_be_bytes().to_vec().into(),
            body,
            sender_incarnation_id: local.incarnation.to_wire(),
            target_stored_index: self.stored_index(progress),
        });
        request.set_timeout(timeout);
        let response = async {
            match method {
                Method::AppendEntries => client.append_entries(request).await,
                Method::Vote => client.vote(request).await,
                Method::InstallSnapshot => client.install_snapshot(request).await,
            }
        };
        // openraft does not drop a call at its hard limit.
        match tokio::time::timeout(timeout, response).await {
            Ok(response) => Ok(response?.into_inner().body),
            Err(_) => Err(Status::deadline_exceeded("no answer in time").into()),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let committed = rpc.leader_commit.map(|id| id.index);
        let progress = self.advance(PeerProgress { committed, ..PeerProgress::of(rpc.vote) });
        let timeout = if rpc.entries.is_empty() { option.hard_ttl() } else { WRITE_TIMEOUT };
        let body = self.call(Method::AppendEntries, progress, wire::encode_append(&rpc), timeout).await?;
        let response = wire::decode_append_reply(body, &rpc).map_err(CallFailure::from)?;
        match &response {
            Ok(last) => {
                self.advance(PeerProgress { matched: last.map(|id| id.index), ..progress });
            }
            // openraft asserts that a follower's log never goes backwards.
            Err(AppendError::Conflict { log_id, .. }) if Some(log_id.index) <= progress.matched => {
                return Err(CallFailure::Reverted.into());
            }
            Err(_) => {}
        }
        Ok(response)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let body = self
            .call(Method::Vote, PeerProgress::of(rpc.vote), wire::encode_vote(&rpc), WRITE_TIMEOUT)
            .await?;
        Ok(wire::decode_vote_reply(body).map_err(CallFailure::from)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            theirs = self.send_snapshot(vote, snapshot, &option) => Ok(SnapshotResponse::new(theirs.map_err(RPCError::from)?)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let mut backoff = vltava_model::Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        Some(Backoff::new(std::iter::repeat_with(move || backoff.next_delay())))
    }
}
