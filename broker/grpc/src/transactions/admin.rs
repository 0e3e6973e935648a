//! The `TransactionAdmin` service.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, may, target};
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::transactions::{
    TOPIC, TransactionCoordinators, hanging, listing, marker_messages, partitions, requests,
};
use vltava_coordinator::transactions::Producer;
use vltava_coordinator::{OffsetKey, TransactionalId};
use vltava_model::{ErrorCode, PartitionIndex, ProducerId, Refusal};
use vltava_proto::v1::transaction_admin_server::TransactionAdmin;
use vltava_proto::v1::*;

use super::TransactionService;
use crate::await_metadata;

#[tonic::async_trait]
impl TransactionAdmin for TransactionService {
    async fn list_transactions(
        &self,
        request: Request<ListTransactionsRequest>,
    ) -> Result<Response<ListTransactionsResponse>, Status> {
        unary!(&self.transactions, request, listing::list)
    }

    async fn describe_transaction(
        &self,
        request: Request<DescribeTransactionRequest>,
    ) -> Result<Response<DescribeTransactionResponse>, Status> {
        unary!(&self.transactions, request, describe)
    }

    async fn list_open_transactions(
        &self,
        request: Request<ListOpenTransactionsRequest>,
    ) -> Result<Response<ListOpenTransactionsResponse>, Status> {
        unary!(&self.transactions, request, list_open)
    }

    async fn abort_transaction(
        &self,
        request: Request<AbortTransactionRequest>,
    ) -> Result<Response<AbortTransactionResponse>, Status> {
        unary!(&self.transactions, request, abort)
    }

    async fn abort_hanging_transaction(
        &self,
        request: Request<AbortHangingTransactionRequest>,
    ) -> Result<Response<AbortHangingTransactionResponse>, Status> {
        unary!(&self.transactions, request, abort_hanging)
    }
}

/// The error for a transactional id that may not exist: without `__transaction_state` no broker coordinates
/// any.
fn or_unknown(state: &BrokerState, id: &TransactionalId, refusal: Refusal) -> Refusal {
    let image = state.image();
    let has_reached_coordinator =
        !matches!(refusal.code, ErrorCode::NotCoordinator | ErrorCode::UnsupportedForMessageFormat);
    if has_reached_coordinator || TOPIC.find(&image).is_some() {
        return refusal;
    }
    state.check_current(&image).err().unwrap_or_else(|| requests::unknown_id(id))
}

async fn describe(
    transactions: &Arc<TransactionCoordinators>,
    caller: &Caller,
    request: DescribeTransactionRequest,
) -> Result<DescribeTransactionResponse, Refusal> {
    let state = &transactions.state;
    let id = TransactionalId::from(request.transactional_id);
    let described = requests::describe(transactions, caller, &id).await;
    let (record, missing) = described.map_err(|refusal| or_unknown(state, &id, refusal))?;
    let may_describe = |key: &&OffsetKey| may(caller, Operation::Describe, &Resource::Topic(&key.topic));
    Ok(DescribeTransactionResponse {
        transaction: Some(listing::listed(&id, &record, state.node_id, state.clock.now_ms())),
        timeout_ms: u64::try_from(record.timeout.as_millis()).unwrap_or(u64::MAX),
        partitions: record.partitions.iter().filter(may_describe).map(named_partition).collect(),
        missing: missing.iter().filter(may_describe).map(named_partition).collect(),
    })
}

fn named_partition(key: &OffsetKey) -> NamedPartition {
    NamedPartition { topic: key.topic.to_string(), partition: key.partition.get() }
}

async fn list_open(
    transactions: &Arc<TransactionCoordinators>,
    caller: &Caller,
    request: ListOpenTransactionsRequest,
) -> Result<ListOpenTransactionsResponse, Refusal> {
    let state = &transactions.state;
    let image = state.image();
    let is_known = |at: &NamedPartition| {
        target::is_known(&image, TopicRef::named(&at.topic), Some(PartitionIndex::new(at.partition)))
    };
    if !request.partitions.iter().all(is_known) {
        // The client may know the partition from another broker.
        state.read_index.catch_up().await;
    }
    Ok(ListOpenTransactionsResponse { partitions: partitions::list(transactions, caller, request).await })
}

async fn abort(
    transactions: &Arc<TransactionCoordinators>,
    caller: &Caller,
    request: AbortTransactionRequest,
) -> Result<AbortTransactionResponse, Refusal> {
    let state = &transactions.state;
    let id = TransactionalId::from(request.transactional_id);
    let epoch = marker_messages::epoch(request.producer_epoch)
        .ok_or_else(|| Refusal::new(ErrorCode::InvalidRequest, "a producer epoch must be below 32,768"))?;
    let producer = Producer { id: ProducerId::new(request.producer_id), epoch };
    let aborted = requests::abort(transactions, caller, &id, producer).await;
    aborted.map_err(|refusal| or_unknown(state, &id, refusal))?;
    let resource = Resource::TransactionalId(id.as_str()).to_string();
    caller.log_change("abort_transaction", &resource, "open transaction aborted");
    Ok(AbortTransactionResponse {})
}

async fn abort_hanging(
    transactions: &Arc<TransactionCoordinators>,
    caller: &Caller,
    request: AbortHangingTransactionRequest,
) -> Result<AbortHangingTransactionResponse, Refusal> {
    let state = &transactions.state;
    let at = request.partition.clone().unwrap_or_default();
    await_metadata(state, caller, &[], &at.topic, Some(at.partition)).await;
    let aborted = hanging::abort(transactions, caller, request).await?;
    let change =
        format!("transaction of producer {} in partition {} aborted", aborted.producer_id, at.partition);
    caller.log_change("abort_hanging_transaction", &Resource::Topic(&at.topic).to_string(), &change);
    Ok(AbortHangingTransactionResponse { aborted: Some(aborted) })
}
