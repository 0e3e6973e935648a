//! The transaction services.
//!
//! | module | serves |
//! |---|---|
//! | [`producer`] | producers |
//! | [`admin`] | administrators |
//! | this one | other brokers |
//! | [`errors`] | the action that a producer takes after an error |

mod admin;
pub mod errors;
mod producer;

use std::sync::Arc;

use tonic::{Request, Response, Status};
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_groups::transactions::requests::{self, TransactionJoin};
use vltava_broker_groups::transactions::{TransactionCoordinators, admission, marker_messages, markers};
use vltava_coordinator::OffsetKey;
use vltava_coordinator::transactions::Producer;
use vltava_model::{ErrorCode, NodeId, PartitionIndex, ProducerId};
use vltava_proto::status;
use vltava_proto::v1::transaction_peer_server::TransactionPeer;
use vltava_proto::v1::{
    AnnouncePartitionsRequest, AnnouncePartitionsResponse, EndTransactionRequest, EndTransactionResponse,
    FinishTransactionRequest, FinishTransactionResponse, InitTransactionsRequest, InitTransactionsResponse,
    JoinTransactionRequest, JoinTransactionResponse, NamedPartition, SendOffsetsRequest, SendOffsetsResponse,
};

use super::caller_of;

#[derive(Clone)]
pub struct TransactionService {
    transactions: Arc<TransactionCoordinators>,
}

impl TransactionService {
    pub fn new(transactions: Arc<TransactionCoordinators>) -> Self {
        Self { transactions }
    }

    /// Passes a request on to a broker that its sender cannot reach. It takes no further detour, which could loop.
    async fn relay<T, F>(&self, node: u32, call: impl FnOnce(Route) -> F) -> Result<Response<T>, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let peers = &self.transactions.state.peers;
        let response = peers.request_directly(NodeId::new(node), producer::FORWARD_TIMEOUT, call).await;
        response.map(Response::new).map_err(status::from_refusal)
    }
}

fn parse_producer(id: u64, epoch: u32) -> Result<Producer, Status> {
    let epoch = marker_messages::epoch(epoch)
        .ok_or_else(|| status::status(ErrorCode::InvalidRequest, "a producer epoch must be below 32,768"))?;
    Ok(Producer { id: ProducerId::new(id), epoch })
}

/// Handles a producer's request that another broker has authorised and forwarded.
macro_rules! forwarded {
    ($self:ident, $request:ident, $handler:path) => {{
        authorise(&caller_of(&$request), Operation::ClusterAction, &Resource::Cluster)
            .map_err(status::from_refusal)?;
        let result = $handler(&$self.transactions, &Caller::node(), $request.into_inner()).await;
        result.map(Response::new).map_err(status::from_refusal)
    }};
}

#[tonic::async_trait]
impl TransactionPeer for TransactionService {
    async fn end_transaction(
        &self,
        request: Request<EndTransactionRequest>,
    ) -> Result<Response<EndTransactionResponse>, Status> {
        authorise(&caller_of(&request), Operation::ClusterAction, &Resource::Cluster)
            .map_err(status::from_refusal)?;
        let mut request = request.into_inner();
        if let Some(node) = request.relay_to.take() {
            let call = async |route: Route| route.transaction_peer().end_transaction(request).await;
            return self.relay(node, call).await;
        }
        let (end, partitions) = marker_messages::decode(&request)
            .ok_or_else(|| status::status(ErrorCode::InvalidRequest, "a topic id or an epoch is invalid"))?;
        let results = markers::end_local(&self.transactions, end, partitions).await;
        let error_codes = results.into_iter().map(marker_messages::to_code).collect();
        Ok(Response::new(EndTransactionResponse { error_codes }))
    }

    async fn join_transaction(
        &self,
        request: Request<JoinTransactionRequest>,
    ) -> Result<Response<JoinTransactionResponse>, Status> {
        authorise(&caller_of(&request), Operation::ClusterAction, &Resource::Cluster)
            .map_err(status::from_refusal)?;
        let mut request = request.into_inner();
        if let Some(node) = request.relay_to.take() {
            let call = async |route: Route| route.transaction_peer().join_transaction(request).await;
            return self.relay(node, call).await;
        }
        let join = TransactionJoin {
            producer: parse_producer(request.producer_id, request.producer_epoch)?,
            partitions: request.partitions.into_iter().map(offset_key).collect(),
            adds: !request.verify_only,
            consumed_topics: request.consumed_topics,
        };
        let joined = requests::join_local(&self.transactions, &request.transactional_id.into(), join).await;
        joined.map(|()| Response::new(JoinTransactionResponse {})).map_err(status::from_refusal)
    }

    async fn announce_partitions(
        &self,
        request: Request<AnnouncePartitionsRequest>,
    ) -> Result<Response<AnnouncePartitionsResponse>, Status> {
        authorise(&caller_of(&request), Operation::ClusterAction, &Resource::Cluster)
            .map_err(status::from_refusal)?;
        let request = request.into_inner();
        let producer = parse_producer(request.producer_id, request.producer_epoch)?;
        let partitions = request.partitions.into_iter().map(offset_key).collect();
        let id = request.transactional_id.into();
        let verified = admission::verify_ahead(&self.transactions, &id, producer, partitions).await;
        verified.map(|()| Response::new(AnnouncePartitionsResponse {})).map_err(status::from_refusal)
    }

    async fn forward_init(
        &self,
        request: Request<InitTransactionsRequest>,
    ) -> Result<Response<InitTransactionsResponse>, Status> {
        forwarded!(self, request, producer::init_local)
    }

    async fn forward_finish(
        &self,
        request: Request<FinishTransactionRequest>,
    ) -> Result<Response<FinishTransactionResponse>, Status> {
        forwarded!(self, request, producer::finish_local)
    }

    async fn forward_offsets(
        &self,
        request: Request<SendOffsetsRequest>,
    ) -> Result<Response<SendOffsetsResponse>, Status> {
        forwarded!(self, request, producer::commit_offsets_local)
    }
}

fn offset_key(partition: NamedPartition) -> OffsetKey {
    OffsetKey { topic: partition.topic.into(), partition: PartitionIndex::new(partition.partition) }
}
