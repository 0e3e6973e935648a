//! Transactional ids: finding the coordinator, and requests to locally coordinated ids.
//!
//! # A producer that runs in a stream of this broker
//! 1. [`coordinator`] returns the broker to talk to.
//! 2. [`Request::Init`] gives it its id and epoch, and ends what an earlier producer with the transactional
//!    id left open.
//! 3. Before the first batch to a partition, [`join`] makes the partition part of the transaction.
//! 4. [`Request::End`] commits or aborts, and returns the id and epoch for the next transaction.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::membership::check_metadata;
use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, authorise, may, target};
use vltava_broker_core::state::BrokerState;
use vltava_coordinator::transactions::{
    Add, End, Producer, Request, TransactionRecord, TransactionState, Transactions, Version,
};
use vltava_coordinator::{GroupId, OffsetKey, TransactionalId};
use vltava_metadata::Image;
use vltava_model::{ErrorCode, NodeId, PartitionIndex, Refusal};
use vltava_proto::v1::{JoinTransactionRequest, NamedPartition};
use vltava_transport::client_log;

use super::connection_fence::{RequestConnection, STALE_CONNECTION, STALE_CONNECTION_MESSAGE};
use super::holds::HoldView;
use super::job::{Announcement, Job};
use super::{TOPIC, TransactionCoordinators, check_topic};
use crate::groups::topic::OFFSETS;
use crate::limits;

/// Timeout for a request to a coordinator on another broker.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// The broker that coordinates a transactional id. The first call creates `__transaction_state`.
///
/// # Errors
/// When there is no coordinator now, or the caller is not authorised.
pub async fn coordinator(
    state: &BrokerState,
    caller: &Caller,
    id: &TransactionalId,
) -> Result<NodeId, Refusal> {
    authorise(caller, Operation::Describe, &Resource::TransactionalId(id.as_str()))?;
    check_metadata(state)?;
    TOPIC.ensure(state).await.map_err(|refusal| {
        if let Some(left_out) = client_log::admit(caller.host) {
            tracing::warn!(
                %refusal,
                "the transaction coordinator is not available: clients retry. If this persists, fix the \
                 logged cause{left_out}"
            );
        }
        // Clients retry the coordinator lookup only on this code.
        Refusal { code: ErrorCode::CoordinatorNotAvailable, ..refusal }
    })?;
    known_coordinator(state, id)
}

/// The coordinator according to this broker's metadata.
fn known_coordinator(state: &BrokerState, id: &TransactionalId) -> Result<NodeId, Refusal> {
    TOPIC.coordinator(&state.image(), id.as_str()).ok_or_else(|| {
        let message = format!("no broker coordinates the transactions of '{id}' now");
        Refusal::new(ErrorCode::CoordinatorNotAvailable, message)
    })
}

fn not_coordinator(state: &BrokerState, id: &TransactionalId) -> Refusal {
    let coordinator = known_coordinator(state, id).ok();
    if coordinator == Some(state.node_id) {
        // It has just been elected, or is about to learn that it has lost leadership.
        let message = format!("node {} is about to load the transactions of '{id}'", state.node_id);
        return Refusal::new(ErrorCode::CoordinatorLoadInProgress, message);
    }
    let message = format!("node {} does not coordinate the transactions of '{id}'", state.node_id);
    Refusal::new(ErrorCode::NotCoordinator, message).with_leader(coordinator)
}

/// Sends a request to the local coordinator of a transactional id.
async fn send<T>(
    coordinators: &TransactionCoordinators,
    id: &TransactionalId,
    (job, response): (Job, oneshot::Receiver<Result<T, ErrorCode>>),
) -> Result<T, Refusal> {
    let state = &coordinators.state;
    check_metadata(state)?;
    let partition = TOPIC.partition(&state.image(), id.as_str());
    let queue: Option<mpsc::Sender<_>> =
        partition.and_then(|partition| coordinators.hosts.of(partition.partition));
    let Some(queue) = queue else { return Err(not_coordinator(state, id)) };
    let is_queued = queue.send(job).await.is_ok();
    // A coordinator stops when its queue is closed, so don't keep it open while waiting.
    drop(queue);
    if !is_queued {
        return Err(not_coordinator(state, id));
    }
    // A coordinator that stops fails all pending requests; one that is dropped with the broker sends nothing.
    response.await.unwrap_or(Err(ErrorCode::NotCoordinator)).map_err(|code| explain(state, id, code))
}

/// Adds a message to a coordinator's error code.
fn explain(state: &BrokerState, id: &TransactionalId, code: ErrorCode) -> Refusal {
    let settings = &state.options.transactions.settings;
    let message = match code {
        ErrorCode::NotCoordinator => {
            format!("node {} no longer coordinates the transactions of '{id}'", state.node_id)
        }
        ErrorCode::InvalidTransactionTimeout => format!(
            "the transaction timeout must be above 0 and at most {} ms: see transaction.max.timeout.ms",
            settings.timeout_max.as_millis()
        ),
        ErrorCode::InvalidProducerIdMapping => {
            format!("'{id}' has another producer id by now, or is unknown: initialise the producer again")
        }
        ErrorCode::ProducerFenced => format!("a newer producer has the transactional id '{id}'"),
        ErrorCode::ConcurrentTransactions => format!("the last transaction of '{id}' is still being ended"),
        ErrorCode::InvalidTxnState => format!("'{id}' has no open transaction that allows this request"),
        ErrorCode::PolicyViolation => format!("there are too many partitions in the transaction of '{id}'"),
        ErrorCode::InvalidRequest => "a transactional id must have 1 to 32,767 bytes".to_owned(),
        STALE_CONNECTION => STALE_CONNECTION_MESSAGE.to_owned(),
        _ => format!("the coordinator of '{id}' can't answer now"),
    };
    Refusal::new(code, message)
}

/// Sends a producer's request to its local coordinator. Returns the producer's id and epoch from then on.
///
/// # Errors
/// When the request is rejected, or the id is coordinated elsewhere.
pub async fn ask(
    coordinators: &TransactionCoordinators,
    caller: &Caller,
    id: &TransactionalId,
    request: Request,
) -> Result<Producer, Refusal> {
    let state = &coordinators.state;
    authorise(caller, Operation::Write, &Resource::TransactionalId(id.as_str()))?;
    match &request {
        // The state machine may need a producer id, and can't wait for one. Without one it returns a
        // retriable error.
        Request::Init(_) | Request::Abort(_) => _ = state.producer_ids.refill().await,
        Request::Add(add) => check_partitions(coordinators, caller, id, &add.partitions).await?,
        Request::End(_) => {}
    }
    let is_init = matches!(request, Request::Init(_));
    let job_id = id.clone();
    let fence = coordinators.end_fence.clone();
    let connection = RequestConnection::of(caller);
    let job = Job::deferred(move |turn, reply| {
        let token = turn.waiting.add(reply);
        if let Request::End(End { producer, version: Version::V1, .. }) = request
            && let Err(code) = fence.check(producer, connection)
        {
            return turn.output.replies.push((token, Err(code)));
        }
        turn.transactions.handle(&mut turn.context, token, &job_id, request, turn.output);
    });
    send(coordinators, id, job).await.map_err(|refusal| match refusal.code {
        ErrorCode::PolicyViolation if is_init => refuse_new_id(state, caller),
        _ => refusal,
    })
}

/// Also logs the refusal, because Kafka's protocol carries only its error code.
fn refuse_new_id(state: &BrokerState, caller: &Caller) -> Refusal {
    let remedy = match state.clock.certain_ms() {
        Ok(_) => limits::TRANSACTIONAL_IDS.remedy.to_owned(),
        Err(why) => format!("no id expires now, since {why}"),
    };
    let message = format!(
        "a new transactional id is refused, because its coordinator has its share of the {} ids that \
         transactional.id.max.count allows: {remedy}",
        state.options.transactions.settings.ids_max
    );
    if let Some(left_out) = client_log::admit(caller.host) {
        tracing::warn!("{message}{left_out}");
    }
    Refusal::new(ErrorCode::PolicyViolation, message)
}

/// As [`ask`] with [`Request::Add`], for a producer that writes only after the response. The partitions' leaders
/// verify them meanwhile.
///
/// # Errors
/// As for [`ask`].
pub async fn add_and_announce(
    coordinators: &TransactionCoordinators,
    caller: &Caller,
    id: &TransactionalId,
    add: Add,
) -> Result<Producer, Refusal> {
    authorise(caller, Operation::Write, &Resource::TransactionalId(id.as_str()))?;
    check_partitions(coordinators, caller, id, &add.partitions).await?;
    coordinators.end_fence.record(add.producer, caller.connection);
    let job_id = id.clone();
    let job = Job::deferred(move |turn, reply| {
        let token = turn.waiting.add(reply);
        turn.transactions.handle(&mut turn.context, token, &job_id, Request::Add(add.clone()), turn.output);
        turn.announcements.insert(token, Announcement { id: job_id, add });
    });
    send(coordinators, id, job).await
}

/// Checks that partitions exist and can take markers, and that the caller may write there now.
async fn check_partitions(
    coordinators: &TransactionCoordinators,
    caller: &Caller,
    id: &TransactionalId,
    partitions: &[OffsetKey],
) -> Result<(), Refusal> {
    let state = &coordinators.state;
    let mut image = state.image();
    if !partitions.iter().all(|key| is_known(&image, key)) {
        // The producer may have learned of it from another broker.
        state.read_index.catch_up().await;
        image = state.image();
    }
    for key in partitions {
        let OffsetKey { topic, partition } = key;
        if !is_known(&image, key) && may(caller, Operation::Write, &Resource::Topic(topic)) {
            let message = format!("there is no partition {partition} of topic '{topic}'");
            return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, message));
        }
        let found = target::topic(state, &image, caller, Operation::Write, TopicRef::named(topic))?;
        check_topic(found)?;
    }
    check_holds(coordinators, id, partitions, |key| &key.topic).await
}

/// Makes a new transaction retry while a reversal holds the topic of one of the `items`.
async fn check_holds<T>(
    coordinators: &TransactionCoordinators,
    id: &TransactionalId,
    items: &[T],
    topic_of: fn(&T) -> &str,
) -> Result<(), Refusal> {
    let Some(holds) = HoldView::of(coordinators) else { return Ok(()) };
    let held = items.iter().map(topic_of).find_map(|topic| Some((topic, holds.since_ms(topic)?)));
    let Some((topic, since_ms)) = held else { return Ok(()) };
    let job_id = id.clone();
    let job =
        Job::new(move |turn| turn.transactions.describe(&job_id).is_none_or(|it| holds.admits(it, since_ms)));
    if Box::pin(send(coordinators, id, job)).await? {
        return Ok(());
    }
    let message = format!(
        "topic {topic} accepts no new transactions during a mirror's cutover: see `vltava mirror status`"
    );
    Err(Refusal::new(ErrorCode::CoordinatorLoadInProgress, message))
}

fn is_known(image: &Image, key: &OffsetKey) -> bool {
    target::is_known(image, TopicRef::named(&key.topic), Some(key.partition))
}

/// Makes the offsets of a consumer group part of a producer's transaction.
///
/// # Errors
/// As for [`ask`]; when the caller may not commit offsets of the group.
pub async fn add_offsets(
    coordinators: &TransactionCoordinators,
    caller: &Caller,
    id: &TransactionalId,
    producer: Producer,
    group: &GroupId,
) -> Result<Producer, Refusal> {
    let state = &coordinators.state;
    authorise(caller, Operation::Write, &Resource::TransactionalId(id.as_str()))?;
    authorise(caller, Operation::Read, &Resource::Group(group.as_str()))?;
    OFFSETS
        .ensure(state)
        .await
        .map_err(|refusal| Refusal { code: ErrorCode::CoordinatorNotAvailable, ..refusal })?;
    let partition = OFFSETS.partition(&state.image(), group.as_str()).ok_or_else(|| {
        let message = format!("no broker coordinates group '{group}' now");
        Refusal::new(ErrorCode::CoordinatorNotAvailable, message)
    })?;
    let partitions = vec![OffsetKey { topic: OFFSETS.name.into(), partition: partition.partition }];
    coordinators.end_fence.record(producer, caller.connection);
    // No client may write to that topic directly.
    ask(coordinators, &Caller::node(), id, Request::Add(Add { producer, partitions })).await
}

/// Whether each partition is part of the producer's open transaction, which must be coordinated here.
///
/// # Errors
/// When it is coordinated elsewhere, or this is not the current producer.
pub async fn verify(
    coordinators: &TransactionCoordinators,
    caller: &Caller,
    id: &TransactionalId,
    producer: Producer,
    partitions: Vec<OffsetKey>,
) -> Result<Vec<bool>, Refusal> {
    let state = &coordinators.state;
    authorise(caller, Operation::Describe, &Resource::TransactionalId(id.as_str()))?;
    let job_id = id.clone();
    let job = Job::new(move |turn| turn.transactions.verify(&job_id, producer, &partitions));
    send(coordinators, id, job).await?.map_err(|code| explain(state, id, code))
}

/// The partitions that a producer is about to write to.
#[derive(Clone, Debug)]
pub struct TransactionJoin {
    pub producer: Producer,
    pub partitions: Vec<OffsetKey>,
    /// Whether to add them to the transaction (KIP-890); otherwise they must already be part of it.
    pub adds: bool,
    /// The topics whose offsets it is about to commit, if the cluster has a mirror.
    pub consumed_topics: Vec<String>,
}

/// Adds partitions to a producer's transaction or verifies them, on whichever broker coordinates it.
///
/// # Errors
/// When they are not part of it, or the coordinator is unavailable.
pub async fn join(
    coordinators: &TransactionCoordinators,
    id: &TransactionalId,
    join: TransactionJoin,
) -> Result<(), Refusal> {
    let state = &coordinators.state;
    let coordinator = known_coordinator(state, id)?;
    if coordinator == state.node_id {
        return join_local(coordinators, id, join).await;
    }
    let TransactionJoin { producer, partitions, adds, consumed_topics } = join;
    let request = JoinTransactionRequest {
        transactional_id: id.to_string(),
        producer_id: producer.id.get(),
        producer_epoch: producer.epoch.get().into(),
        verify_only: !adds,
        partitions: partitions.into_iter().map(named_partition).collect(),
        relay_to: None,
        consumed_topics,
    };
    let call = async |route: Route| route.transaction_peer().join_transaction(request).await;
    state.peers.request(coordinator, RESPONSE_TIMEOUT, call).await.map(drop)
}

pub(super) fn named_partition(key: OffsetKey) -> NamedPartition {
    NamedPartition { topic: key.topic.to_string(), partition: key.partition.get() }
}

/// Like [`join`], for a locally coordinated id, on behalf of a broker that has authorised the producer.
pub async fn join_local(
    coordinators: &TransactionCoordinators,
    id: &TransactionalId,
    join: TransactionJoin,
) -> Result<(), Refusal> {
    let state = &coordinators.state;
    let TransactionJoin { producer, partitions, adds, consumed_topics } = join;
    check_holds(coordinators, id, &consumed_topics, String::as_str).await?;
    let caller = Caller::node();
    if adds {
        return ask(coordinators, &caller, id, Request::Add(Add { producer, partitions })).await.map(drop);
    }
    let all = verify(coordinators, &caller, id, producer, partitions).await?;
    match all.into_iter().all(|is_part| is_part) {
        true => Ok(()),
        false => Err(explain(state, id, ErrorCode::InvalidTxnState)),
    }
}

/// The state of a transactional id that is coordinated here, and the partitions that may still lack its end
/// marker.
///
/// # Errors
/// `TRANSACTIONAL_ID_NOT_FOUND`; others when it is coordinated elsewhere or unavailable.
pub async fn describe(
    coordinators: &TransactionCoordinators,
    caller: &Caller,
    id: &TransactionalId,
) -> Result<(TransactionRecord, Vec<OffsetKey>), Refusal> {
    authorise(caller, Operation::Describe, &Resource::TransactionalId(id.as_str()))?;
    let job_id = id.clone();
    let job = Job::new(move |turn| {
        let record = turn.transactions.describe(&job_id)?.clone();
        Some((record, turn.transactions.missing(&job_id).cloned().collect()))
    });
    send(coordinators, id, job).await?.ok_or_else(|| unknown_id(id))
}

pub fn unknown_id(id: &TransactionalId) -> Refusal {
    Refusal::new(ErrorCode::TransactionalIdNotFound, format!("there is no transactional id '{id}'"))
}

/// Aborts a producer's open transaction and fences the producer, as a newer producer with its transactional
/// id would. Idempotent; a later transaction is not affected.
///
/// # Errors
/// `INVALID_TXN_STATE` when it is not open any more; `CONCURRENT_TRANSACTIONS` while partitions lack the end
/// marker; when another broker coordinates it.
pub async fn abort(
    coordinators: &TransactionCoordinators,
    caller: &Caller,
    id: &TransactionalId,
    producer: Producer,
) -> Result<(), Refusal> {
    let aborted = ask(coordinators, caller, id, Request::Abort(producer)).await;
    aborted.map(drop).map_err(|refusal| match refusal.code {
        ErrorCode::TransactionalIdNotFound => unknown_id(id),
        ErrorCode::InvalidTxnState => {
            let message = format!("the transaction of '{id}' is not open any more: an earlier request has aborted it, or its producer has ended it");
            Refusal { message, ..refusal }
        }
        ErrorCode::ConcurrentTransactions => {
            let message = format!(
                "the end of the transaction of '{id}' is decided, but some partitions lack its marker: `vltava transactions describe` names them"
            );
            Refusal { message, ..refusal }
        }
        _ => refusal,
    })
}

/// The summary of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionSummary {
    pub id: TransactionalId,
    pub producer: Producer,
    pub state: TransactionState,
    /// When the current or last transaction began, in milliseconds since 1970.
    pub started_ms: Option<i64>,
}

/// All transactional ids that are coordinated here and that the caller may see.
///
/// # Errors
/// When some are still loading: a list without them would look complete.
pub async fn list(
    coordinators: &TransactionCoordinators,
    caller: &Caller,
) -> Result<Vec<TransactionSummary>, Refusal> {
    let found = ask_each(coordinators, |transactions| transactions.list().map(summary).collect::<Vec<_>>());
    let mut all = Vec::new();
    for (_, found) in found.await {
        all.extend(found.map_err(|code| Refusal::new(code, "transactional ids are still being loaded"))?);
    }
    all.retain(|listed| may(caller, Operation::Describe, &Resource::TransactionalId(listed.id.as_str())));
    Ok(all)
}

fn summary((id, record): (&TransactionalId, &TransactionRecord)) -> TransactionSummary {
    TransactionSummary {
        id: id.clone(),
        producer: record.producer,
        state: record.state,
        started_ms: record.started_ms,
    }
}

/// Runs `action` on all local coordinators concurrently. Returns each result with its partition of
/// `__transaction_state`.
pub async fn ask_each<T: Send + 'static>(
    coordinators: &TransactionCoordinators,
    action: impl Fn(&Transactions) -> T + Send + Clone + 'static,
) -> Vec<(PartitionIndex, Result<T, ErrorCode>)> {
    coordinators.hosts.ask_each(move |turn| action(turn.transactions)).await
}
