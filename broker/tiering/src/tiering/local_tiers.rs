//! Describes a broker's store and the local logs that it leads to the broker that runs a survey.

use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::target::explain;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, inspect};
use vltava_broker_core::state::BrokerState;
use vltava_model::batch::BatchHeader;
use vltava_model::epochs::LeaderEpochs;
use vltava_model::{
    ErrorCode, LeaderEpoch, MetadataOffset, NodeId, Offset, PartitionIndex, Refusal, TopicId, TopicPartition,
};
use vltava_proto::v1::{DescribeLocalTiersRequest, DescribeLocalTiersResponse, LocalTier, LocalTierQuery};
use vltava_remote_log::LeaderLogRange;
use vltava_threads::{joined, offload};

use super::error::TieringError;
use super::replica::log_range;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn query(partition: TopicPartition, checksum_at: Option<Offset>) -> LocalTierQuery {
    LocalTierQuery {
        topic_id: partition.topic.to_wire(),
        partition: partition.partition.get(),
        checksum_at: checksum_at.map(Offset::get),
    }
}

/// Asks a broker, which may be this one. The response has one entry for each query.
pub(super) async fn ask(
    state: &Arc<BrokerState>,
    node: NodeId,
    partitions: Vec<LocalTierQuery>,
) -> Result<DescribeLocalTiersResponse, Refusal> {
    let count = partitions.len();
    let request = DescribeLocalTiersRequest { metadata_offset: state.image().offset().get(), partitions };
    let local = async |request: DescribeLocalTiersRequest| describe(state, &Caller::node(), request).await;
    let remote = async |route: Route, request: DescribeLocalTiersRequest| {
        route.store_admin().describe_local_tiers(request).await
    };
    let response = state.peers.dispatch(node, RESPONSE_TIMEOUT, request, local, remote).await?;
    if response.partitions.len() == count { Ok(response) } else { Err(malformed()) }
}

pub async fn describe(
    state: &Arc<BrokerState>,
    caller: &Caller,
    request: DescribeLocalTiersRequest,
) -> Result<DescribeLocalTiersResponse, Refusal> {
    authorise(caller, Operation::ClusterAction, &Resource::Cluster)?;
    // A leader that has seen the upgrade writes at most one more manifest before a store is recorded.
    let caught_up = state.wait_for_metadata(MetadataOffset::new(request.metadata_offset));
    if tokio::time::timeout(RESPONSE_TIMEOUT, caught_up).await.is_err() {
        return Err(Refusal::new(
            ErrorCode::BrokerNotAvailable,
            format!("the metadata of broker {} is out of date: retry", state.node_id),
        ));
    }
    let mut response = DescribeLocalTiersResponse::default();
    if let Some(remote) = &state.remote {
        response.url = remote.store.url().to_owned();
        response.identity_error = match &*remote.identity.borrow() {
            Some(verdict) => verdict.error.clone().unwrap_or_default(),
            None => "the store has not responded yet".to_owned(),
        };
    }
    for query in &request.partitions {
        response.partitions.push(describe_log(state, query).await?);
    }
    Ok(response)
}

async fn describe_log(state: &BrokerState, query: &LocalTierQuery) -> Result<LocalTier, Refusal> {
    let topic = TopicId::from_slice(&query.topic_id).ok_or_else(malformed)?;
    let partition = TopicPartition::new(topic, PartitionIndex::new(query.partition));
    let not_led = |code| explain(state, partition, code);
    let handle = state.partition(partition).ok_or_else(|| not_led(ErrorCode::NotLeaderOrFollower))?;
    let local = inspect::log(state, &handle, log_range).await?;
    let mut checksum = None;
    if let Some(at) = query.checksum_at {
        let at = offset(at)?;
        let reader = inspect::log(state, &handle, |log| log.reader()).await?;
        let read =
            joined(offload(move || reader.read(at, 1, local.end))).await.map_err(TieringError::Read)?;
        checksum = first_checksum(&read.bytes);
    }
    Ok(LocalTier {
        start: local.start.get(),
        end: local.end.get(),
        epochs: local.epochs.entries().iter().map(|(epoch, start)| (epoch.get(), start.get())).collect(),
        untiered_below: handle.shared().tier().untiered_below().get(),
        checksum,
    })
}

fn first_checksum(batches: &[u8]) -> Option<u32> {
    Some(BatchHeader::peek(batches).ok()??.crc)
}

pub(super) fn range_of(local: &LocalTier) -> Result<LeaderLogRange, Refusal> {
    let epochs = local.epochs.iter().map(|(epoch, start)| Ok((LeaderEpoch::new(*epoch), offset(*start)?)));
    let mut epochs = epochs.collect::<Result<Vec<_>, Refusal>>()?;
    epochs.sort_unstable();
    let epochs = LeaderEpochs::from_entries(epochs).map_err(|_| malformed())?;
    Ok(LeaderLogRange { start: offset(local.start)?, end: offset(local.end)?, epochs })
}

pub(super) fn offset(number: u64) -> Result<Offset, Refusal> {
    number.try_into().ok().and_then(Offset::from_wire).ok_or_else(malformed)
}

fn malformed() -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, "the description of a local log is malformed")
}
