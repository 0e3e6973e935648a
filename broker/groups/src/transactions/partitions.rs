//! The open transactions of partitions according to their leaders, and their owners according to the
//! coordinators.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::offsets::reported_end;
use vltava_broker_core::requests::read::Isolation;
use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, inspect, may, target};
use vltava_broker_core::state::BrokerState;
use vltava_commitlog::log::Log;
use vltava_model::{ErrorCode, NodeId, PartitionIndex, Refusal, TopicPartition};
use vltava_proto::v1::{
    ListOpenTransactionsRequest, ListTransactionsRequest, ListedTransaction, NamedPartition, OpenTransaction,
    PartitionTransactions,
};

use super::{TransactionCoordinators, listing};

/// How many open transactions of a partition are returned.
const MAX_LISTED: usize = 100;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Lists the open transactions of partitions: one result for each, in order. As in Kafka, this requires
/// `Read` on the topic.
pub async fn list(
    coordinators: &Arc<TransactionCoordinators>,
    caller: &Caller,
    request: ListOpenTransactionsRequest,
) -> Vec<PartitionTransactions> {
    let state = &coordinators.state;
    let ListOpenTransactionsRequest { partitions, here: is_here, producer_id } = request;
    if is_here {
        return list_local(state, caller, &partitions, producer_id).await;
    }
    let mut found = query_leaders(state, caller, &partitions, producer_id).await;
    if found.iter().all(|partition| partition.transactions.is_empty()) {
        return found;
    }
    // Coordinators may have moved unnoticed. A former one does not know transactions that began since, which
    // would seem to hang.
    state.read_index.catch_up().await;
    let is_current = state.check_current(&state.image()).is_ok();
    let request = ListTransactionsRequest::default();
    let Ok(known) = listing::list(coordinators, &Caller::node(), request).await else { return found };
    let by_producer: BTreeMap<_, _> =
        known.transactions.iter().map(|listed| (listed.producer_id, listed)).collect();
    let owner = |open: &OpenTransaction| {
        by_producer.get(&open.producer_id).copied().filter(|listed| owns(listed, open))
    };
    let may_see = |listed: &&ListedTransaction| {
        may(caller, Operation::Describe, &Resource::TransactionalId(&listed.transactional_id))
    };
    for open in found.iter_mut().flat_map(|partition| &mut partition.transactions) {
        open.owner = owner(open).filter(may_see).cloned();
    }
    let has_unowned =
        |index: &usize| found[*index].transactions.iter().any(|open: &OpenTransaction| owner(open).is_none());
    let unowned: Vec<_> = (0..found.len()).filter(has_unowned).collect();
    if !is_current || known.error.is_some() || unowned.is_empty() {
        return found;
    }
    // A transaction may have ended before the coordinators were queried. Only one that is open both before
    // and after hangs.
    let again: Vec<_> = unowned.iter().map(|index| partitions[*index].clone()).collect();
    let again = query_leaders(state, caller, &again, producer_id).await;
    for (index, again) in unowned.into_iter().zip(again) {
        for open in found[index].transactions.iter_mut().filter(|open| owner(open).is_none()) {
            open.is_hanging = again.transactions.iter().any(|still| is_same(still, open));
        }
    }
    found
}

/// Whether a transactional id may still end its producer's open transaction in a partition. After an epoch
/// bump it won't, unless its markers are being written.
fn owns(listed: &ListedTransaction, open: &OpenTransaction) -> bool {
    let is_ending = matches!(&*listed.state, "PrepareCommit" | "PrepareAbort");
    listed.producer_id == open.producer_id && (is_ending || listed.producer_epoch <= open.producer_epoch)
}

fn is_same(a: &OpenTransaction, b: &OpenTransaction) -> bool {
    (a.producer_id, a.producer_epoch, a.first_offset) == (b.producer_id, b.producer_epoch, b.first_offset)
}

fn failed(refusal: Refusal) -> PartitionTransactions {
    PartitionTransactions { error: Some(refusal.into()), ..PartitionTransactions::default() }
}

/// Finds a partition and its leader.
///
/// # Errors
/// When the partition does not exist, or has no leader now.
pub fn leader(
    state: &BrokerState,
    caller: &Caller,
    requested: &NamedPartition,
) -> Result<(NodeId, TopicPartition), Refusal> {
    let image = state.image();
    let topic = target::topic(state, &image, caller, Operation::Read, TopicRef::named(&requested.topic))?;
    let partition = TopicPartition::new(topic.id, PartitionIndex::new(requested.partition));
    let found = image.partition(partition).ok_or_else(|| {
        let message = format!("topic '{}' has no partition {}", requested.topic, requested.partition);
        state.not_found_error(&image, ErrorCode::UnknownTopicOrPartition, message)
    })?;
    let led = found.leader.map(|leader| (leader, partition));
    led.ok_or_else(|| target::explain(state, partition, ErrorCode::NotLeaderOrFollower))
}

async fn query_leaders(
    state: &Arc<BrokerState>,
    caller: &Caller,
    partitions: &[NamedPartition],
    producer_id: Option<u64>,
) -> Vec<PartitionTransactions> {
    let mut found = vec![PartitionTransactions::default(); partitions.len()];
    let mut by_leader: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (index, requested) in partitions.iter().enumerate() {
        match leader(state, caller, requested) {
            Ok((leader, _)) => by_leader.entry(leader).or_default().push(index),
            Err(refusal) => found[index] = failed(refusal),
        }
    }
    let mut tasks = JoinSet::new();
    for (leader, indexes) in by_leader {
        let state = state.clone();
        let caller = caller.clone();
        let partitions: Vec<_> = indexes.iter().map(|index| partitions[*index].clone()).collect();
        tasks.spawn(async move {
            let responses = match leader == state.node_id {
                true => list_local(&state, &caller, &partitions, producer_id).await,
                false => list_remote(&state, leader, partitions, producer_id).await,
            };
            (indexes, responses)
        });
    }
    for (indexes, responses) in tasks.join_all().await {
        for (index, response) in indexes.into_iter().zip(responses) {
            found[index] = response;
        }
    }
    found
}

async fn list_remote(
    state: &BrokerState,
    leader: NodeId,
    partitions: Vec<NamedPartition>,
    producer_id: Option<u64>,
) -> Vec<PartitionTransactions> {
    let count = partitions.len();
    let request = ListOpenTransactionsRequest { partitions, here: true, producer_id };
    let call = async |route: Route| route.transaction_admin().list_open_transactions(request).await;
    match state.peers.request(leader, RESPONSE_TIMEOUT, call).await {
        Ok(response) if response.partitions.len() == count => response.partitions,
        Ok(_) => {
            let message = format!("broker {leader} responded for other partitions");
            vec![failed(Refusal::new(ErrorCode::UnknownServerError, message)); count]
        }
        Err(refusal) => vec![failed(refusal); count],
    }
}

async fn list_local(
    state: &BrokerState,
    caller: &Caller,
    partitions: &[NamedPartition],
    producer_id: Option<u64>,
) -> Vec<PartitionTransactions> {
    let mut found = Vec::with_capacity(partitions.len());
    for requested in partitions {
        found.push(describe_partition(state, caller, requested, producer_id).await.unwrap_or_else(failed));
    }
    found
}

async fn describe_partition(
    state: &BrokerState,
    caller: &Caller,
    requested: &NamedPartition,
    producer_id: Option<u64>,
) -> Result<PartitionTransactions, Refusal> {
    let topic = TopicRef::named(&requested.topic);
    let index = PartitionIndex::new(requested.partition);
    let handle = target::partition(state, caller, Operation::Read, topic, index)?;
    let led = handle.shared().check_leader(None);
    led.map_err(|code| target::explain(state, handle.partition(), code))?;
    let now_ms = state.clock.now_ms();
    let transactions =
        inspect::log(state, &handle, move |log| open_transactions(log, producer_id, now_ms)).await?;
    let shared = handle.shared();
    // In this order, so that the last stable offset is never above the high watermark.
    let last_stable_offset = reported_end(shared, Isolation::ReadCommitted).get();
    let high_watermark = reported_end(shared, Isolation::ReadUncommitted).get();
    Ok(PartitionTransactions { error: None, last_stable_offset, high_watermark, transactions })
}

/// The open transactions of a log, by their first offset.
fn open_transactions(log: &Log, producer_id: Option<u64>, now_ms: i64) -> Vec<OpenTransaction> {
    let producers = log.producers().iter();
    let producers = producers.filter(|(id, _)| producer_id.is_none_or(|producer_id| producer_id == id.get()));
    let mut all: Vec<_> = producers
        .filter_map(|(id, state)| {
            Some(OpenTransaction {
                producer_id: id.get(),
                producer_epoch: state.epoch.get().into(),
                first_offset: state.open_from?.get(),
                idle_ms: u64::try_from(now_ms.saturating_sub(state.last_append_ms)).unwrap_or(0),
                coordinator_epoch: state.marker.map(|marker| marker.coordinator_epoch.get()),
                owner: None,
                is_hanging: false,
            })
        })
        .collect();
    all.sort_unstable_by_key(|open| open.first_offset);
    all.truncate(MAX_LISTED);
    all
}

#[cfg(test)]
mod tests {
    use vltava_broker_core::requests::membership::{Membership, log_end};
    use vltava_broker_core::shard::command::Command;
    use vltava_broker_testing as testing;
    use vltava_metadata::{Image, record};
    use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp};
    use vltava_model::{
        ClusterId, LeaderEpoch, Level, MetadataOffset, ProducerEpoch, ProducerId, Sequence, TopicId,
    };
    use vltava_storage::MemoryStorage;

    use super::*;
    use crate::coordinators::log::{AppendOutcome, StateLog};
    use crate::groups::GroupCoordinators;
    use crate::transactions::TOPIC;

    #[tokio::test]
    async fn no_transaction_counts_as_hanging_without_current_metadata() {
        // A broker without a controller, whose coordinator knows no transactional ids.
        let state = testing::state(&MemoryStorage::new());
        let [ids, orders] = [1, 2].map(|id| TopicPartition::new(TopicId::new(id), PartitionIndex::new(0)));
        let mut image = Image::empty();
        let records = [
            record::cluster(ClusterId::new(5)),
            record::level(Level::HIGHEST),
            record::partition(ids, &testing::single_replica()),
            record::topic_of_kind(ids.topic, TOPIC.name, true),
            record::partition(orders, &testing::single_replica()),
            record::topic_of_kind(orders.topic, "orders", false),
        ];
        image.apply(MetadataOffset::ZERO, &records).unwrap();
        state.image.store(Arc::new(image));
        let ids = testing::lead(&state, ids, TOPIC.name).await;
        let orders = testing::lead(&state, orders, "orders").await;
        let groups = Arc::new(GroupCoordinators::new(state.clone()));
        let transactions = Arc::new(TransactionCoordinators::new(groups));
        tokio::spawn(transactions.clone().run());

        let stamp = ProducerStamp {
            id: ProducerId::new(7),
            epoch: ProducerEpoch::ZERO,
            base_sequence: Sequence::new(0),
        };
        let mut batch = BatchBuilder::new(Compression::None).transactional(stamp);
        batch.append(1_000, None, Some(b"left open"), &[]).unwrap();
        let joined = Membership::Confirmed(log_end(&state, &orders, None).unwrap());
        let log = StateLog { state: state.clone(), handle: orders.clone(), epoch: LeaderEpoch::ZERO };
        let pending = log.begin(batch, Some(joined), Duration::from_secs(20)).await;
        assert_eq!(log.wait(pending).await, AppendOutcome::Durable);

        let partitions = vec![NamedPartition { topic: "orders".into(), partition: 0 }];
        let request = ListOpenTransactionsRequest { partitions, here: false, producer_id: None };
        let found = list(&transactions, &Caller::node(), request).await;
        let open: Vec<_> = found[0].transactions.iter().map(|it| (it.producer_id, it.is_hanging)).collect();
        assert_eq!(open, [(7, false)], "{found:?}");
        for handle in [ids, orders] {
            let (done, closed) = tokio::sync::oneshot::channel();
            handle.send_waiting(Command::Close { done }).await;
            let _ = closed.await;
        }
    }

    #[test]
    fn a_fenced_producer_no_longer_owns_its_transaction() {
        let open = OpenTransaction { producer_id: 7, producer_epoch: 3, ..OpenTransaction::default() };
        let owns = |state: &str, producer_id, producer_epoch| {
            let state = state.to_owned();
            super::owns(
                &ListedTransaction { state, producer_id, producer_epoch, ..Default::default() },
                &open,
            )
        };
        assert!(owns("Ongoing", 7, 3));
        assert!(owns("PrepareCommit", 7, 4), "its marker is on the way");
        assert!(owns("CompleteCommit", 7, 3), "the producer may go on with this epoch");
        assert!(!owns("Ongoing", 7, 4));
        assert!(!owns("Empty", 7, 4));
        assert!(!owns("Ongoing", 8, 3));
    }
}
