//! DescribeLogDirs and AlterReplicaLogDirs, for this broker's log directories and those of the others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tonic::Request;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, disks, log_dir_moves, may};
use vltava_broker_core::state::BrokerState;
use vltava_metadata::BrokerState as RegistrationState;
use vltava_model::{ErrorCode, NodeId, Refusal};
use vltava_proto::v1::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, BrokerLogDirs, DescribeLogDirsRequest,
    DescribeLogDirsResponse, LogDir, LogDirMoveResult, LogDirReplica,
};

use crate::forwarding;

/// How long to wait for one broker; the response is sent without its part.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// The other broker measures each replica before it accepts a move.
const MOVE_TIMEOUT: Duration = Duration::from_secs(20);

/// Omits the replicas of topics that the caller may not describe.
pub async fn describe(
    state: &Arc<BrokerState>,
    caller: &Caller,
    request: DescribeLogDirsRequest,
) -> Result<DescribeLogDirsResponse, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    if !request.here {
        state.check_metadata(&state.image())?;
    }
    let mut brokers = match request.here {
        true => vec![describe_local(state, &request).await],
        false => describe_all(state, request).await,
    };
    for directory in brokers.iter_mut().flat_map(|broker| &mut broker.log_dirs) {
        let may_describe =
            |replica: &LogDirReplica| may(caller, Operation::Describe, &Resource::Topic(&replica.topic));
        directory.replicas.retain(may_describe);
        directory.future_replicas.retain(may_describe);
    }
    Ok(DescribeLogDirsResponse { brokers })
}

async fn describe_all(state: &Arc<BrokerState>, request: DescribeLogDirsRequest) -> Vec<BrokerLogDirs> {
    let image = state.image();
    let nodes: BTreeSet<NodeId> = match request.broker_ids.is_empty() {
        true => image.brokers().map(|broker| broker.node_id).collect(),
        false => request.broker_ids.iter().copied().map(NodeId::new).collect(),
    };
    let mut tasks = JoinSet::new();
    for node in nodes {
        let state = state.clone();
        let request = DescribeLogDirsRequest { here: true, ..request.clone() };
        // Asking a fenced broker would only time out.
        let is_live = image.broker(node).is_some_and(|broker| broker.state != RegistrationState::Fenced);
        tasks.spawn(async move {
            let found = match node == state.node_id {
                true => Ok(describe_local(&state, &request).await),
                false if is_live => describe_remote(&state, node, request).await,
                false => {
                    Err(Refusal::new(ErrorCode::BrokerNotAvailable, format!("broker {node} is not running")))
                }
            };
            found.unwrap_or_else(|refusal| BrokerLogDirs {
                broker_id: node.get(),
                log_dirs: Vec::new(),
                error: Some(refusal.into()),
            })
        });
    }
    let mut brokers = tasks.join_all().await;
    brokers.sort_by_key(|broker| broker.broker_id);
    brokers
}

async fn describe_remote(
    state: &BrokerState,
    node: NodeId,
    request: DescribeLogDirsRequest,
) -> Result<BrokerLogDirs, Refusal> {
    let call = async |route: Route| route.admin().describe_log_dirs(request).await;
    let response = state.peers.request(node, PEER_TIMEOUT, call).await?;
    let found = response.brokers.into_iter().find(|found| found.broker_id == node.get());
    found.ok_or_else(|| {
        let message = format!("another broker responds at the address of broker {node}");
        Refusal::new(ErrorCode::BrokerNotAvailable, message)
    })
}

async fn describe_local(state: &Arc<BrokerState>, request: &DescribeLogDirsRequest) -> BrokerLogDirs {
    let directories = match request.without_replicas {
        true => disks::measure_directories(state.clone()).await,
        false => disks::describe_directories(state.clone(), |_, _| true).await,
    };
    let log_dirs = directories.into_iter().map(|directory| LogDir {
        directory_id: directory.id.to_wire(),
        path: directory.path,
        has_failed: directory.has_failed,
        total_bytes: directory.total,
        free_bytes: directory.free,
        min_free_bytes: state.options.min_free_bytes,
        replica_bytes: directory.replica_bytes,
        replicas: directory.replicas.iter().map(replica_message).collect(),
        future_replicas: directory.future_replicas.iter().map(replica_message).collect(),
    });
    BrokerLogDirs { broker_id: state.node_id.get(), log_dirs: log_dirs.collect(), error: None }
}

fn replica_message(replica: &disks::Replica) -> LogDirReplica {
    LogDirReplica {
        topic: replica.topic.to_string(),
        partition: replica.partition.get(),
        size_bytes: replica.bytes,
        lag: replica.lag,
        client_bytes_per_second: replica.client_bytes_per_second,
        measured_seconds: Some(replica.measured_seconds),
    }
}

/// Starts moves here, or forwards them to their broker.
pub async fn move_replicas(
    state: &Arc<BrokerState>,
    caller: &Caller,
    request: Request<AlterReplicaLogDirsRequest>,
) -> Result<AlterReplicaLogDirsResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    let is_forwarded = forwarding::is_forwarded(&request);
    let request = request.into_inner();
    let node = NodeId::new(request.broker_id);
    if node == state.node_id {
        // The client may have just created these partitions through another broker.
        state.read_index.catch_up_once().await;
        let results = log_dir_moves::start(state, caller, request.moves).await.into_iter();
        let results = results
            .map(|result| LogDirMoveResult { error: result.err().map(|error| Refusal::from(error).into()) });
        return Ok(AlterReplicaLogDirsResponse { results: results.collect() });
    }
    let forwarded = forwarding::to_broker(state, node, is_forwarded, request.clone())?;
    let call = async |route: Route| route.admin().alter_replica_log_dirs(forwarded).await;
    let response = state.peers.request(node, MOVE_TIMEOUT, call).await?;
    // The other broker logs these as this one's changes.
    for (requested, _) in
        request.moves.iter().zip(&response.results).filter(|(_, result)| result.error.is_none())
    {
        log_dir_moves::audit(caller, node, requested);
    }
    Ok(response)
}
