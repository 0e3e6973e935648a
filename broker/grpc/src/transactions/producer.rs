//! Transactions of gRPC producers. Any broker accepts their requests, and forwards them to the coordinator.
//!
//! Everything is decided by the functions that also serve Kafka's clients: [`requests`] and
//! [`group_offsets`].

use std::time::Duration;

use tonic::{Request, Response, Status};
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, authorise, membership, target};
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::requests as groups;
use vltava_broker_groups::transactions::group_offsets::{self, Transaction};
use vltava_broker_groups::transactions::{TransactionCoordinators, marker_messages, requests};
use vltava_coordinator::transactions::{self as coordinator, End, Init, Producer, Version};
use vltava_coordinator::{Commit, CommitOffset, GroupId, OffsetKey, TransactionalId};
use vltava_model::{ErrorCode, NodeId, Offset, PartitionIndex, ProducerId, Refusal};
use vltava_proto::v1::transactional_producer_server::TransactionalProducer;
use vltava_proto::v1::{
    FinishTransactionRequest, FinishTransactionResponse, InitTransactionsRequest, InitTransactionsResponse,
    OffsetCommit, ProducerIdentity, SendOffsetsRequest, SendOffsetsResponse,
};

use super::{TransactionService, errors};
use crate::caller_of;

/// How long to wait for a coordinator on another broker.
pub(super) const FORWARD_TIMEOUT: Duration = Duration::from_secs(8);

/// The default of Kafka's `transaction.timeout.ms`.
const TRANSACTION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

#[tonic::async_trait]
impl TransactionalProducer for TransactionService {
    async fn init_transactions(
        &self,
        request: Request<InitTransactionsRequest>,
    ) -> Result<Response<InitTransactionsResponse>, Status> {
        let caller = caller_of(&request);
        let result = init(&self.transactions, &caller, request.into_inner()).await;
        result.map(Response::new).map_err(|refusal| errors::status(refusal, &[]))
    }

    async fn send_offsets(
        &self,
        request: Request<SendOffsetsRequest>,
    ) -> Result<Response<SendOffsetsResponse>, Status> {
        let caller = caller_of(&request);
        let sent = offsets(&self.transactions, &caller, request.into_inner()).await;
        sent.map(Response::new).map_err(|refusal| errors::status(refusal, errors::ABORT_TRANSACTION))
    }

    async fn finish_transaction(
        &self,
        request: Request<FinishTransactionRequest>,
    ) -> Result<Response<FinishTransactionResponse>, Status> {
        let caller = caller_of(&request);
        // An abort with the same error came too late: the transaction was committed.
        let aborts: &[_] = if request.get_ref().commit { errors::NOTHING_TO_COMMIT } else { &[] };
        let finished = finish(&self.transactions, &caller, request.into_inner()).await;
        finished.map(Response::new).map_err(|refusal| errors::status(refusal, aborts))
    }
}

/// The coordinator of a transactional id that the caller may use.
async fn authorised_coordinator(
    state: &BrokerState,
    caller: &Caller,
    id: &TransactionalId,
) -> Result<NodeId, Refusal> {
    authorise(caller, Operation::Write, &Resource::TransactionalId(id.as_str()))?;
    requests::coordinator(state, caller, id).await
}

async fn init(
    transactions: &TransactionCoordinators,
    caller: &Caller,
    request: InitTransactionsRequest,
) -> Result<InitTransactionsResponse, Refusal> {
    let state = &transactions.state;
    let node = authorised_coordinator(state, caller, &(*request.transactional_id).into()).await?;
    let local = async |request: InitTransactionsRequest| init_local(transactions, caller, request).await;
    let remote = async |route: Route, request: InitTransactionsRequest| {
        route.transaction_peer().forward_init(request).await
    };
    state.peers.dispatch(node, FORWARD_TIMEOUT, request, local, remote).await
}

/// Initialises a producer whose transactions this broker coordinates.
pub(super) async fn init_local(
    transactions: &TransactionCoordinators,
    caller: &Caller,
    request: InitTransactionsRequest,
) -> Result<InitTransactionsResponse, Refusal> {
    let state = &transactions.state;
    let id = TransactionalId::from(request.transactional_id);
    let timeout = match request.transaction_timeout_ms {
        0 => TRANSACTION_TIMEOUT_DEFAULT.min(state.options.transactions.settings.timeout_max),
        ms => Duration::from_millis(ms.into()),
    };
    let init = coordinator::Request::Init(Init { timeout, current: None });
    let producer = requests::ask(transactions, caller, &id, init).await?;
    Ok(InitTransactionsResponse { producer: Some(identity(&id, producer)) })
}

async fn finish(
    transactions: &TransactionCoordinators,
    caller: &Caller,
    request: FinishTransactionRequest,
) -> Result<FinishTransactionResponse, Refusal> {
    let state = &transactions.state;
    let (id, _) = producer(request.producer.as_ref())?;
    let node = authorised_coordinator(state, caller, &id).await?;
    let local = async |request: FinishTransactionRequest| finish_local(transactions, caller, request).await;
    let remote = async |route: Route, request: FinishTransactionRequest| {
        route.transaction_peer().forward_finish(request).await
    };
    state.peers.dispatch(node, FORWARD_TIMEOUT, request, local, remote).await
}

/// Ends a transaction that this broker coordinates.
pub(super) async fn finish_local(
    transactions: &TransactionCoordinators,
    caller: &Caller,
    request: FinishTransactionRequest,
) -> Result<FinishTransactionResponse, Refusal> {
    let (id, producer) = producer(request.producer.as_ref())?;
    let end = coordinator::Request::End(End { producer, is_commit: request.commit, version: Version::V2 });
    let next = requests::ask(transactions, caller, &id, end).await?;
    Ok(FinishTransactionResponse { producer: Some(identity(&id, next)) })
}

async fn offsets(
    transactions: &TransactionCoordinators,
    caller: &Caller,
    request: SendOffsetsRequest,
) -> Result<SendOffsetsResponse, Refusal> {
    let state = &transactions.state;
    let (id, _) = producer(request.producer.as_ref())?;
    authorise(caller, Operation::Write, &Resource::TransactionalId(id.as_str()))?;
    membership::check_metadata(state)?;
    let group = GroupId::from(&*request.group_id);
    authorise(caller, Operation::Read, &Resource::Group(group.as_str()))?;
    for requested in &request.partitions {
        authorise(caller, Operation::Read, &Resource::Topic(&requested.topic))?;
    }
    let coordinator = groups::coordinator(state, caller, &group).await?;
    let local = async |request: SendOffsetsRequest| commit_offsets_local(transactions, caller, request).await;
    let remote = async |route: Route, request: SendOffsetsRequest| {
        route.transaction_peer().forward_offsets(request).await
    };
    state.peers.dispatch(coordinator, FORWARD_TIMEOUT, request, local, remote).await
}

/// Commits offsets, in a transaction, for a group that this broker coordinates.
pub(super) async fn commit_offsets_local(
    transactions: &TransactionCoordinators,
    caller: &Caller,
    request: SendOffsetsRequest,
) -> Result<SendOffsetsResponse, Refusal> {
    let state = &transactions.state;
    let (id, producer) = producer(request.producer.as_ref())?;
    let member_epoch = i32::try_from(request.member_epoch)
        .map_err(|_| Refusal::new(ErrorCode::InvalidRequest, "a member epoch must be below 2^31"))?;
    let (member, generation) = match request.member_id {
        // No member has this epoch, so the commit is refused while the group has members.
        none if none.is_empty() => (None, -1),
        id => (Some(id.into()), member_epoch),
    };
    let commit = Commit {
        member,
        instance: None,
        generation: Some(generation),
        retention: None,
        offsets: resolve_offsets(state, caller, request.partitions).await?,
    };
    let group = request.group_id.into();
    let transaction = Transaction { id, producer, version: Version::V2 };
    let results = group_offsets::commit(transactions, caller, &group, &transaction, commit).await?;
    let refused = |code| Refusal::new(code, format!("group '{group}' rejected some of these offsets"));
    results.into_iter().collect::<Result<(), _>>().map_err(refused)?;
    Ok(SendOffsetsResponse {})
}

/// Resolves the partitions of the offsets.
async fn resolve_offsets(
    state: &BrokerState,
    caller: &Caller,
    partitions: Vec<OffsetCommit>,
) -> Result<Vec<CommitOffset>, Refusal> {
    let mut image = state.image();
    let index = |requested: &OffsetCommit| PartitionIndex::new(requested.partition);
    if !partitions
        .iter()
        .all(|requested| target::is_known(&image, TopicRef::named(&requested.topic), Some(index(requested))))
    {
        // The client may know the partition from another broker.
        state.read_index.catch_up().await;
        image = state.image();
    }
    let offset = |requested: OffsetCommit| {
        let topic = target::topic(state, &image, caller, Operation::Read, TopicRef::named(&requested.topic))?;
        let key = OffsetKey { topic: topic.name.clone(), partition: index(&requested) };
        if image.partition(topic.topic_partition(key.partition)).is_none() {
            let what = format!("topic '{}' has no partition {}", key.topic, key.partition);
            return Err(state.not_found_error(&image, ErrorCode::UnknownTopicOrPartition, what));
        }
        let offset = Offset::new(requested.offset);
        if offset > Offset::MAX {
            return Err(Refusal::new(ErrorCode::InvalidRequest, "the offset to commit is too large"));
        }
        Ok(CommitOffset {
            key,
            topic_id: Some(topic.id),
            offset: Some(offset),
            leader_epoch: None,
            metadata: requested.metadata.into(),
        })
    };
    partitions.into_iter().map(offset).collect()
}

/// The producer that a message names.
fn producer(identity: Option<&ProducerIdentity>) -> Result<(TransactionalId, Producer), Refusal> {
    let identity = identity
        .ok_or_else(|| invalid("the request names no producer: send what InitTransactions has returned"))?;
    let epoch = marker_messages::epoch(identity.producer_epoch)
        .ok_or_else(|| invalid("a producer epoch must be below 32,768"))?;
    Ok(((*identity.transactional_id).into(), Producer { id: ProducerId::new(identity.producer_id), epoch }))
}

fn invalid(why: &str) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, why)
}

fn identity(id: &TransactionalId, producer: Producer) -> ProducerIdentity {
    ProducerIdentity {
        transactional_id: id.to_string(),
        producer_id: producer.id.get(),
        producer_epoch: producer.epoch.get().into(),
    }
}
