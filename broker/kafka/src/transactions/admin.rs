//! DescribeTransactions, ListTransactions, and WriteTxnMarkers, with which administrators abort hanging
//! transactions.

use std::collections::BTreeMap;

use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, authorise, may, target};
use vltava_broker_groups::transactions::check_topic;
use vltava_broker_groups::transactions::markers::{self, MarkerSpec};
use vltava_broker_groups::transactions::requests as transactional;
use vltava_commitlog::log::EpochRule;
use vltava_coordinator::transactions::{TransactionRecord, TransactionState as State};
use vltava_coordinator::{Expression, OffsetKey};
use vltava_kafka::messages::describe_transactions_request::DescribeTransactionsRequest;
use vltava_kafka::messages::describe_transactions_response::{
    DescribeTransactionsResponse, TopicData, TransactionState as DescribedTransaction,
};
use vltava_kafka::messages::list_transactions_request::ListTransactionsRequest;
use vltava_kafka::messages::list_transactions_response::{
    ListTransactionsResponse, TransactionState as ListedTransaction,
};
use vltava_kafka::messages::write_txn_markers_request::{WritableTxnMarker, WriteTxnMarkersRequest};
use vltava_kafka::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
};
use vltava_model::batch::{EndMarker, TransactionResult};
use vltava_model::{ErrorCode, LeaderEpoch, Refusal, TopicPartition};

use super::{producer, producer_fields};
use crate::context::Context;
use crate::errors::{self, NONE};
use crate::fields::partition;

/// States that Kafka has and this coordinator never uses.
const OTHER_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];
/// The transaction version from which each commit or abort bumps the producer epoch.
const BUMPS_EPOCH: i8 = 2;

/// Describes transactional ids that this broker coordinates.
pub async fn describe(
    context: &Context,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut transaction_states = Vec::with_capacity(request.transactional_ids.len());
    for transactional_id in request.transactional_ids {
        let id = transactional_id.as_str().into();
        let found = transactional::describe(context.transactions(), &context.caller, &id).await;
        transaction_states.push(match found {
            Ok((record, _)) => described(&context.caller, transactional_id, &record),
            Err(refusal) => {
                let error_code = errors::code(&refusal);
                DescribedTransaction { error_code, transactional_id, ..DescribedTransaction::default() }
            }
        });
    }
    DescribeTransactionsResponse { transaction_states, ..DescribeTransactionsResponse::default() }
}

/// Leaves out topics that the caller may not describe.
fn described(caller: &Caller, transactional_id: String, record: &TransactionRecord) -> DescribedTransaction {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for OffsetKey { topic, partition } in &record.partitions {
        topics.entry(topic).or_default().push(partition.get() as i32);
    }
    topics.retain(|topic, _| may(caller, Operation::Describe, &Resource::Topic(topic)));
    let (producer_id, producer_epoch) = producer_fields(record.producer);
    DescribedTransaction {
        error_code: NONE,
        transactional_id,
        transaction_state: record.state.to_string(),
        transaction_timeout_ms: i32::try_from(record.timeout.as_millis()).unwrap_or(i32::MAX),
        transaction_start_time_ms: record.started_ms.unwrap_or(-1),
        producer_id,
        producer_epoch,
        topics: topics
            .into_iter()
            .map(|(topic, partitions): (&str, _)| TopicData { topic: topic.to_owned(), partitions })
            .collect(),
    }
}

/// Lists the transactional ids that this broker coordinates: clients ask every broker.
pub async fn list(context: &Context, request: ListTransactionsRequest) -> ListTransactionsResponse {
    let unknown_state_filters = request.state_filters.iter().filter(|name| !is_state_name(name)).cloned();
    let found = async {
        let pattern = request.transactional_id_pattern.as_deref().filter(|text| !text.is_empty());
        let pattern = pattern.map(Expression::new).transpose()?;
        Ok::<_, Refusal>((transactional::list(context.transactions(), &context.caller).await?, pattern))
    };
    let (all, pattern) = match found.await {
        Ok(found) => found,
        Err(refusal) => {
            return ListTransactionsResponse {
                error_code: errors::code(&refusal),
                ..ListTransactionsResponse::default()
            };
        }
    };
    let now_ms = context.state.clock.now_ms();
    let matches_filters = |listed: &transactional::TransactionSummary| {
        let (producer_id, _) = producer_fields(listed.producer);
        let age = listed.started_ms.map_or(0, |started| now_ms.saturating_sub(started));
        (request.state_filters.is_empty() || request.state_filters.contains(&listed.state.to_string()))
            && (request.producer_id_filters.is_empty() || request.producer_id_filters.contains(&producer_id))
            && (request.duration_filter < 0 || age > request.duration_filter)
            && pattern.as_ref().is_none_or(|pattern| pattern.matches(listed.id.as_str()))
    };
    ListTransactionsResponse {
        unknown_state_filters: unknown_state_filters.collect(),
        transaction_states: all.into_iter().filter(matches_filters).map(listed_transaction).collect(),
        ..ListTransactionsResponse::default()
    }
}

fn listed_transaction(listed: transactional::TransactionSummary) -> ListedTransaction {
    ListedTransaction {
        transactional_id: listed.id.to_string(),
        producer_id: producer_fields(listed.producer).0,
        transaction_state: listed.state.to_string(),
    }
}

fn is_state_name(name: &str) -> bool {
    let is_ours = State::ALL.iter().any(|state| state.to_string() == name);
    is_ours || OTHER_STATES.contains(&name)
}

/// Writes end markers to partitions that this broker leads. It needs a permission on the cluster, and none on
/// the topics.
pub async fn write_markers(context: &Context, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let caller = &context.caller;
    let cluster = Resource::Cluster;
    let is_administrator = may(caller, Operation::Alter, &cluster);
    let needed = if is_administrator { Operation::Alter } else { Operation::ClusterAction };
    let allowed = authorise(caller, needed, &cluster);
    let mut results = Vec::with_capacity(request.markers.len());
    for marker in request.markers {
        let producer_id = marker.producer_id;
        let mut topics = Vec::with_capacity(marker.topics.len());
        let end = allowed.clone().and_then(|()| end(&marker));
        for topic in marker.topics {
            let codes = match &end {
                Ok(end) => write_local_markers(context, *end, &topic.name, &topic.partition_indexes).await,
                Err(refusal) => vec![errors::code(refusal); topic.partition_indexes.len()],
            };
            let results = topic.partition_indexes.into_iter().zip(codes);
            topics.push(WritableTxnMarkerTopicResult {
                name: topic.name,
                partitions: results
                    .map(|(partition_index, error_code)| WritableTxnMarkerPartitionResult {
                        partition_index,
                        error_code,
                    })
                    .collect(),
            });
        }
        results.push(WritableTxnMarkerResult { producer_id, topics });
    }
    WriteTxnMarkersResponse { markers: results }
}

fn end(marker: &WritableTxnMarker) -> Result<MarkerSpec, Refusal> {
    let producer = producer(marker.producer_id, marker.producer_epoch)?;
    let result = if marker.transaction_result { TransactionResult::Commit } else { TransactionResult::Abort };
    // Without an earlier marker, tools know no coordinator epoch.
    let coordinator_epoch = LeaderEpoch::new(u32::try_from(marker.coordinator_epoch).unwrap_or_default());
    Ok(MarkerSpec {
        marker: EndMarker { producer: producer.id, epoch: producer.epoch, result, coordinator_epoch },
        rule: match marker.transaction_version >= BUMPS_EPOCH {
            true => EpochRule::Raised,
            false => EpochRule::Kept,
        },
        attempt: None,
    })
}

async fn write_local_markers(context: &Context, end: MarkerSpec, topic: &str, indexes: &[i32]) -> Vec<i16> {
    let image = context.state.image();
    let node = Caller::node();
    let find = |index: &i32| -> Result<TopicPartition, Refusal> {
        let state = &context.state;
        let topic = TopicRef::named(topic);
        check_topic(target::topic(state, &image, &node, Operation::Describe, topic)?)?;
        let index = partition(*index)?;
        Ok(target::partition(state, &node, Operation::Describe, topic, index)?.partition())
    };
    let found: Vec<_> = indexes.iter().map(find).collect();
    let known: Vec<_> = found.iter().flatten().copied().map(Into::into).collect();
    let mut ended = markers::end_local(context.transactions(), end, known).await.into_iter();
    let code = |found: &Result<TopicPartition, Refusal>| match found {
        Ok(_) => match ended.next() {
            Some(Err(code)) => code.number(),
            Some(Ok(())) => NONE,
            None => ErrorCode::RequestTimedOut.number(),
        },
        Err(refusal) => errors::code(refusal),
    };
    found.iter().map(code).collect()
}
