//! Both sides of the repair of a sled store that is behind its witness: its controller fetches a snapshot from the
//! active one (ADR 8).
//!
//! That happens before Raft starts, so the controller cannot vote or campaign with an incomplete log, and no leader sees
//! its log go backwards.

use std::time::Duration;

use openraft::ReadPolicy;
use openraft::rt::WatchReceiver;
use tokio::time::{Instant, timeout};
use tonic::Status;
use vltava_model::{DirectoryId, ErrorCode};
use vltava_proto::status;
use vltava_proto::v1::raft_client::RaftClient;
use vltava_proto::v1::{FetchSnapshotRequest, RaftResponse};
use vltava_raft_store::{Position, StoredSnapshot, VoteRecord, VoterId};
use vltava_transport::Dialer;

use super::local_node::LocalNode;
use super::snapshot_transfer::{self, PartialSnapshot};
use super::{Raft, network, reverts, wire};

/// How many election timeouts a start waits for an active controller. After a power failure, the others may boot later.
const WAIT_TIMEOUTS: u32 = 60;
/// The longest wait for a peer's next message. A peer that is being repaired itself never responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The other controllers of `controller.quorum.voters`.
pub(crate) struct SnapshotSources {
    pub addresses: Vec<String>,
    pub dialer: Dialer,
    pub election_timeout: Duration,
}

pub(crate) struct LeaderSnapshot {
    pub snapshot: StoredSnapshot,
    pub vote: VoteRecord,
}

impl SnapshotSources {
    /// Asks each source in turn until one is active. The error has each source's latest refusal.
    pub(crate) async fn fetch(&self, request: &FetchSnapshotRequest) -> Result<LeaderSnapshot, String> {
        let deadline = Instant::now() + self.election_timeout * WAIT_TIMEOUTS;
        loop {
            let mut refusals = Vec::new();
            for address in &self.addresses {
                match self.fetch_from(address, request.clone()).await {
                    Ok(snapshot) => return Ok(snapshot),
                    Err(refusal) => refusals.push(format!("{address}: {}", status::cause_of(&refusal))),
                }
            }
            if Instant::now() >= deadline {
                return Err(refusals.join("; "));
            }
            tokio::time::sleep(self.election_timeout / 2).await;
        }
    }

    async fn fetch_from(
        &self,
        address: &str,
        request: FetchSnapshotRequest,
    ) -> Result<LeaderSnapshot, Status> {
        let mut client = RaftClient::new(network::channel(&self.dialer, address).map_err(unavailable)?);
        let response =
            timeout(RESPONSE_TIMEOUT, client.fetch_snapshot(request)).await.map_err(unavailable)??;
        let mut chunks = response.into_inner();
        let mut partial = PartialSnapshot::default();
        while let Some(chunk) = timeout(RESPONSE_TIMEOUT, chunks.message()).await.map_err(unavailable)?? {
            let chunk = wire::decode_chunk(chunk.body).map_err(unavailable)?;
            let vote = chunk.vote.into();
            if let Some(whole) = partial.add(chunk).map_err(unavailable)? {
                return Ok(LeaderSnapshot {
                    snapshot: StoredSnapshot { meta: whole.meta, data: whole.snapshot },
                    vote,
                });
            }
        }
        Err(unavailable("the snapshot is incomplete"))
    }
}

/// The chunks of a snapshot that reaches the caller's last entry. If there is none yet, this starts to build one, and the
/// caller retries.
pub(crate) async fn snapshot_chunks(
    raft: &Raft,
    local: &LocalNode,
    request: &FetchSnapshotRequest,
) -> Result<Vec<Result<RaftResponse, Status>>, Status> {
    let invalid = |why: &str| status::status(ErrorCode::InvalidRequest, why);
    let directory = DirectoryId::from_slice(&request.directory_id)
        .ok_or_else(|| invalid("a directory id must be 16 bytes"))?;
    let caller = VoterId::new(request.node_id, directory.get());
    // A leader that has lost its quorum still calls itself the leader.
    let has_quorum = raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_ok();
    let metrics = raft.metrics().borrow_watched().clone();
    if !has_quorum || metrics.current_leader != Some(local.voter) {
        return Err(unavailable("it is not the active controller"));
    }
    // Directory ids are random, so this also refuses the controllers of other clusters.
    if metrics.membership_config.membership().get_node(&caller).is_none() {
        return Err(invalid("the caller's directory is not a member of this quorum"));
    }
    // A repair would hide that the witness may have forgotten a vote.
    if Some(request.last_index) < reverts::stored_index(&local.published.image(), caller) {
        return Err(invalid("the caller's witness was reverted to an older state"));
    }
    if metrics.snapshot.map(Position::from)
        < Some(Position { term: request.last_term, index: request.last_index })
    {
        raft.trigger().snapshot().await.map_err(unavailable)?;
        return Err(unavailable("it has no snapshot that reaches the caller's last entry yet"));
    }
    let snapshot =
        raft.get_snapshot().await.map_err(unavailable)?.ok_or_else(|| unavailable("it has no snapshot"))?;
    Ok(snapshot_transfer::split(metrics.vote, snapshot)
        .map(|chunk| Ok(RaftResponse { body: wire::encode_chunk(chunk) }))
        .collect())
}

fn unavailable(why: impl ToString) -> Status {
    Status::unavailable(why.to_string())
}
