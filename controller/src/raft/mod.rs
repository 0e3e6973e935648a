//! The quorum: openraft's network, voters, and leadership. openraft's types stay in here; the entries'
//! content is opaque.

pub(crate) mod addresses;
pub(crate) mod discovery;
pub(crate) mod elections;
pub(crate) mod formation;
pub(crate) mod heartbeats;
pub(crate) mod leader_level;
pub(crate) mod leadership;
pub(crate) mod local_node;
pub(crate) mod log_repair;
pub(crate) mod membership;
pub(crate) mod network;
pub(crate) mod observer;
pub(crate) mod peers;
pub(crate) mod reverts;
pub(crate) mod slow_leader;
pub(crate) mod snapshot_transfer;
pub(crate) mod succession;
pub(crate) mod vote_claims;
pub(crate) mod wire;

use openraft::errors::RaftError;
use openraft::raft::VoteRequest;
use vltava_raft_store::{MachineStore, Position, TypeConfig, VoteRecord};

use crate::state_machine::MetadataStateMachine;

pub(crate) type Raft = openraft::Raft<TypeConfig, MachineStore<MetadataStateMachine>>;
pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;
pub(crate) type MetricsReceiver = openraft::type_config::alias::WatchReceiverOf<TypeConfig, Metrics>;

/// The state of this controller's Raft log, as reported to its peers.
pub(crate) struct LogStatus {
    pub is_initialised: bool,
    pub last_log: Option<Position>,
}

/// `None` if Raft has stopped. Runs in its own task, because the caller may be cancelled and openraft logs an
/// error when a response has no receiver.
pub(crate) async fn log_status(raft: Raft) -> Option<LogStatus> {
    let query = async move {
        let is_initialised = raft.is_initialized().await.ok()?;
        let last_log = last_log(&raft).await.ok()?;
        Some(LogStatus { is_initialised, last_log })
    };
    tokio::spawn(query).await.ok()?
}

/// The end of Raft's log; `None` before it is initialised. openraft reveals that only in responses to candidates, so
/// this requests a pre-vote, which changes nothing.
///
/// # Errors
/// Raft has stopped.
pub(crate) async fn last_log(raft: &Raft) -> Result<Option<Position>, RaftError<TypeConfig>> {
    let response = raft.pre_vote(VoteRequest::new(VoteRecord::default().into(), None)).await?;
    Ok(response.last_log_id.map(Into::into))
}
