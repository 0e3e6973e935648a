//! openraft's connections to the other controllers: one gRPC connection for each peer. Every call names its
//! sender and its target.
//!
//! A peer that refuses, or can't be reached, is `Unreachable`: openraft then waits before it tries again.
//! Nothing here retries by itself, and nothing connects to this controller itself.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use openraft::AnyError;
use openraft::error::{InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use vltava_model::locking::MutexExt;
use vltava_proto::v1::RaftRequest;
use vltava_proto::v1::raft_client::RaftClient;
use vltava_raft_store::{TypeConfig, VoterId, VoterNode};
use vltava_transport::Dialer;

use super::addresses::Addresses;
use super::local_node::LocalNode;
use super::reverts;
use super::wire::{self, ChunkResponse, WireError};

/// The largest message between controllers, in bytes: above the largest entry with room for its header.
pub(crate) const MAX_MESSAGE_BYTES: usize = 64 << 20;
/// Bytes of a snapshot in one message to a follower.
pub(crate) const SNAPSHOT_CHUNK_BYTES: u64 = 1 << 20;

/// The interval and the timeout of keepalive pings.
pub(crate) const KEEPALIVE: Duration = Duration::from_secs(5);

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
}

impl Network {
    pub(crate) fn new(local: Arc<LocalNode>, addresses: Arc<Addresses>, dialer: Dialer) -> Self {
        Self { local, addresses, dialer, channels: Arc::default() }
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
            matched: None,
            committed: None,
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
    /// The last index that the peer has acknowledged to this leader.
    matched: Option<u64>,
    /// The last index that this leader has announced as committed.
    committed: Option<u64>,
}

type CallError<E> = RPCError<VoterId, VoterNode, RaftError<VoterId, E>>;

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
}

impl<E: std::error::Error> From<CallFailure> for CallError<E> {
    fn from(failure: CallFailure) -> Self {
        match failure {
            // A backoff does not help with a malformed response, and the next request may succeed.
            CallFailure::Wire(error) => NetworkError::new(&error).into(),
            other => Unreachable::new(&AnyError::error(other)).into(),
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
    /// An entry that the peer must still have. A later leader may have truncated uncommitted ones.
    fn stored_index(&self, term: u64) -> Option<u64> {
        let local = &self.network.local;
        let recorded = reverts::stored_index(&local.published.image(), self.target);
        self.matched
            .min(self.committed)
            .max(recorded.filter(|_| !local.reverts.accepts_reverted_voters(term)))
    }

    async fn call(
        &mut self,
        method: Method,
        term: u64,
        body: Bytes,
        option: &RPCOption,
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
            target_stored_index: self.stored_index(term),
        });
        request.set_timeout(option.hard_ttl());
        let response = async {
            match method {
                Method::AppendEntries => client.append_entries(request).await,
                Method::Vote => client.vote(request).await,
                Method::InstallSnapshot => client.install_snapshot(request).await,
            }
        };
        // openraft drops a call at its hard limit as well, but not every call.
        match tokio::time::timeout(option.hard_ttl(), response).await {
            Ok(response) => Ok(response?.into_inner().body),
            Err(_) => Err(Status::deadline_exceeded("no answer in time").into()),
        }
    }
}

impl RaftNetwork<TypeConfig> for PeerClient {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<VoterId>, CallError<openraft::error::Infallible>> {
        self.committed = self.committed.max(rpc.leader_commit.map(|id| id.index));
        let term = rpc.vote.leader_id.term;
        let body = self.call(Method::AppendEntries, term, wire::encode_append(&rpc), &option).await?;
        let response = wire::decode_append_reply(body).map_err(CallFailure::from)?;
        let previous = rpc.prev_log_id.map(|id| id.index);
        match &response {
            AppendEntriesResponse::Success => {
                self.matched = self.matched.max(rpc.entries.last().map(|it| it.log_id.index).or(previous));
            }
            // openraft asserts that a follower's log never goes backwards.
            AppendEntriesResponse::Conflict if self.matched.is_some() && previous <= self.matched => {
                return Err(CallFailure::Reverted.into());
            }
            _ => {}
        }
        Ok(response)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<VoterId>,
        option: RPCOption,
    ) -> Result<VoteResponse<VoterId>, CallError<openraft::error::Infallible>> {
        let body = self.call(Method::Vote, rpc.vote.leader_id.term, wire::encode_vote(&rpc), &option).await?;
        Ok(wire::decode_vote_reply(body).map_err(CallFailure::from)?)
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<VoterId>, CallError<InstallSnapshotError>> {
        let term = rpc.vote.leader_id.term;
        let body = self.call(Method::InstallSnapshot, term, wire::encode_chunk(&rpc), &option).await?;
        match wire::decode_chunk_response(body).map_err(CallFailure::from)? {
            ChunkResponse::Received(vote) => Ok(InstallSnapshotResponse { vote }),
            ChunkResponse::Mismatch(mismatch) => {
                let error = RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch));
                Err(RemoteError::new(self.target, error).into())
            }
        }
    }

    fn backoff(&self) -> Backoff {
        let mut backoff = vltava_model::Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        Backoff::new(std::iter::repeat_with(move || backoff.next_delay()))
    }
}
