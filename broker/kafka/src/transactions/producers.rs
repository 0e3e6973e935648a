//! InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn and EndTxn.

use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::requests::append::authorise_producer;
use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, authorise, may, target};
use vltava_broker_groups::transactions::requests as transactional;
use vltava_coordinator::transactions::{Add, End, Init, Producer, Request, Version};
use vltava_coordinator::{OffsetKey, TransactionalId};
use vltava_kafka::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use vltava_kafka::messages::add_offsets_to_txn_response::AddOffsetsToTxnResponse;
use vltava_kafka::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use vltava_kafka::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
};
use vltava_kafka::messages::end_txn_request::EndTxnRequest;
use vltava_kafka::messages::end_txn_response::EndTxnResponse;
use vltava_kafka::messages::init_producer_id_request::InitProducerIdRequest;
use vltava_kafka::messages::init_producer_id_response::InitProducerIdResponse;
use vltava_model::{ErrorCode, ProducerEpoch, Refusal};

use super::{producer, producer_fields};
use crate::context::Context;
use crate::errors::{self, NONE};
use crate::fields::partition;

/// The first version of AddPartitionsToTxn that is for brokers, with several transactions at once.
const BATCHED: i16 = 4;
/// The first version of EndTxn that bumps the producer epoch.
const BUMPS_EPOCH: i16 = 5;

/// Gives a producer its id and epoch.
pub async fn init(context: &Context, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let result = match &request.transactional_id {
        Some(id) => init_transactional(context, &TransactionalId::from(&**id), &request).await,
        None => init_idempotent(context).await,
    };
    match result {
        Ok(producer) => {
            let (producer_id, producer_epoch) = producer_fields(producer);
            InitProducerIdResponse { producer_id, producer_epoch, ..InitProducerIdResponse::default() }
        }
        Err(refusal) => InitProducerIdResponse {
            error_code: errors::code(&refusal),
            producer_id: -1,
            producer_epoch: -1,
            ..InitProducerIdResponse::default()
        },
    }
}

/// Allocates an id for a producer without transactions.
async fn init_idempotent(context: &Context) -> Result<Producer, Refusal> {
    authorise_producer(&context.caller)?;
    let id = context.state.producer_ids.next().await?;
    Ok(Producer { id, epoch: ProducerEpoch::ZERO })
}

async fn init_transactional(
    context: &Context,
    id: &TransactionalId,
    request: &InitProducerIdRequest,
) -> Result<Producer, Refusal> {
    let current = match (request.producer_id, request.producer_epoch) {
        (-1, -1) => None,
        (id, epoch) => Some(
            producer(id, epoch).map_err(|refusal| Refusal { code: ErrorCode::InvalidRequest, ..refusal })?,
        ),
    };
    let timeout = u64::try_from(request.transaction_timeout_ms).unwrap_or_default();
    let init = Init { timeout: Duration::from_millis(timeout), current };
    transactional::ask(context.transactions(), &context.caller, id, Request::Init(init)).await
}

/// Adds partitions to a producer's transaction. Later versions are for brokers, which may also just verify
/// that they were added.
pub async fn add_partitions(
    context: &Context,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    if context.version < BATCHED {
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request.v3_and_below_topics,
        };
        return AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below: add(context, &context.caller, transaction).await.topic_results,
            ..AddPartitionsToTxnResponse::default()
        };
    }
    if let Err(refusal) = authorise(&context.caller, Operation::ClusterAction, &Resource::Cluster) {
        return AddPartitionsToTxnResponse {
            error_code: errors::code(&refusal),
            ..AddPartitionsToTxnResponse::default()
        };
    }
    // The other broker has checked what the producer may do.
    let node = Caller::node();
    let mut results_by_transaction = Vec::with_capacity(request.transactions.len());
    for transaction in request.transactions {
        results_by_transaction.push(add(context, &node, transaction).await);
    }
    AddPartitionsToTxnResponse { results_by_transaction, ..AddPartitionsToTxnResponse::default() }
}

/// Adds all of a transaction's partitions or none.
async fn add(
    context: &Context,
    caller: &Caller,
    transaction: AddPartitionsToTxnTransaction,
) -> AddPartitionsToTxnResult {
    let AddPartitionsToTxnTransaction { transactional_id, topics, verify_only, .. } = &transaction;
    let id = TransactionalId::from(&**transactional_id);
    let done = async {
        let producer = producer(transaction.producer_id, transaction.producer_epoch)?;
        let partitions = keys(topics)?;
        let transactions = context.transactions();
        if *verify_only {
            return transactional::verify(transactions, caller, &id, producer, partitions).await;
        }
        let count = partitions.len();
        let add = Add { producer, partitions };
        transactional::add_and_announce(transactions, caller, &id, add).await.map(|_| vec![true; count])
    };
    let (refused, are_added) = match done.await {
        Ok(are_added) => (NONE, are_added),
        Err(refusal) => (errors::code(&refusal), Vec::new()),
    };
    let is_forbidden = refused == ErrorCode::TopicAuthorizationFailed.number();
    let image = context.state.image();
    let exists = |name: &str, index| target::is_known(&image, TopicRef::named(name), partition(index).ok());
    // If they all exist by now, each keeps the error, so that the client retries.
    let has_unknown = refused == ErrorCode::UnknownTopicOrPartition.number()
        && topics.iter().any(|topic| topic.partitions.iter().any(|index| !exists(&topic.name, *index)));
    let mut are_added = are_added.into_iter();
    let topic_results = transaction.topics.into_iter().map(|topic| {
        // Clients report the topics that keep the authorisation error as those that they may not write to.
        let refused = match is_forbidden && may(caller, Operation::Write, &Resource::Topic(&topic.name)) {
            true => ErrorCode::OperationNotAttempted.number(),
            false => refused,
        };
        let result = |partition_index| AddPartitionsToTxnPartitionResult {
            partition_index,
            partition_error_code: match are_added.next() {
                Some(true) => NONE,
                Some(false) => ErrorCode::InvalidTxnState.number(),
                None if has_unknown && exists(&topic.name, partition_index) => {
                    ErrorCode::OperationNotAttempted.number()
                }
                None => refused,
            },
        };
        let results_by_partition = topic.partitions.into_iter().map(result).collect();
        AddPartitionsToTxnTopicResult { results_by_partition, name: topic.name }
    });
    let topic_results = topic_results.collect();
    AddPartitionsToTxnResult { transactional_id: transaction.transactional_id, topic_results }
}

fn keys(topics: &[AddPartitionsToTxnTopic]) -> Result<Vec<OffsetKey>, Refusal> {
    let mut keys = Vec::new();
    for AddPartitionsToTxnTopic { name, partitions } in topics {
        let topic: Arc<str> = name.as_str().into();
        for index in partitions {
            keys.push(OffsetKey { topic: topic.clone(), partition: partition(*index)? });
        }
    }
    Ok(keys)
}

/// Adds a group's offsets to a producer's transaction.
pub async fn add_offsets(context: &Context, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
    let AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id } = request;
    let added = async {
        let id = transactional_id.into();
        let producer = producer(producer_id, producer_epoch)?;
        transactional::add_offsets(context.transactions(), &context.caller, &id, producer, &group_id.into())
            .await
    };
    let added = added.await;
    AddOffsetsToTxnResponse {
        error_code: added.map_or_else(|refusal| errors::code(&refusal), |_| NONE),
        ..AddOffsetsToTxnResponse::default()
    }
}

/// Commits or aborts a transaction.
pub async fn end(context: &Context, request: EndTxnRequest) -> EndTxnResponse {
    let ended = async {
        let end = End {
            producer: producer(request.producer_id, request.producer_epoch)?,
            is_commit: request.committed,
            version: if context.version >= BUMPS_EPOCH { Version::V2 } else { Version::V1 },
        };
        let id = request.transactional_id.into();
        transactional::ask(context.transactions(), &context.caller, &id, Request::End(end)).await
    };
    match ended.await.inspect_err(|refusal| context.close_if_stale(refusal)) {
        Ok(producer) => {
            let (producer_id, producer_epoch) = producer_fields(producer);
            EndTxnResponse { producer_id, producer_epoch, ..EndTxnResponse::default() }
        }
        Err(refusal) => EndTxnResponse {
            error_code: errors::code(&refusal),
            producer_id: -1,
            producer_epoch: -1,
            ..EndTxnResponse::default()
        },
    }
}
