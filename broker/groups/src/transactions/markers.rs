//! Writes end markers to the leaders of their partitions: for each transaction, one request to each broker.
//!
//! So a slow partition or broker delays no other transactions. At most [`MAX_IN_FLIGHT`] requests to a broker
//! are in flight. Further ones count as failed, and the coordinator retries them after a backoff.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use vltava_broker_core::peers::Route;
pub use vltava_broker_core::requests::markers::MarkerSpec;
use vltava_broker_core::requests::markers::{self, MarkerTarget};
use vltava_broker_core::requests::membership::check_metadata;
use vltava_broker_core::state::BrokerState;
use vltava_commitlog::log::EpochRule;
use vltava_coordinator::transactions::{Marker, Outcome, Version};
use vltava_coordinator::{OffsetKey, TransactionalId};
use vltava_metadata::Image;
use vltava_model::batch::{EndMarker, TransactionResult};
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, LeaderEpoch, NodeId, Refusal, TopicPartition};
use vltava_proto::v1::EndTransactionResponse;

use super::deleted_topics::{Recipient, TransactionTimes, former_recipients};
use super::{TransactionCoordinators, group_offsets, marker_messages};
use crate::groups::topic::OFFSETS;

const MAX_IN_FLIGHT: usize = 256;

const REPLICATION_TIMEOUT: Duration = Duration::from_secs(8);

/// Timeout for a broker's response; shorter than the coordinator's timeout for an outcome.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The outcomes of a marker, for the coordinator that requested it.
#[derive(Debug)]
pub struct MarkerOutcomes {
    pub id: TransactionalId,
    pub number: u64,
    pub outcomes: Vec<(OffsetKey, Outcome)>,
}

/// Limits the requests in flight to each broker.
#[derive(Default)]
pub struct InFlightRequests(Mutex<BTreeMap<NodeId, Arc<Semaphore>>>);

impl InFlightRequests {
    /// A permit for a request to a broker; `None` at the limit.
    fn try_acquire(&self, node: NodeId) -> Option<OwnedSemaphorePermit> {
        let mut all = self.0.locked();
        let semaphore = all.entry(node).or_insert_with(|| Arc::new(Semaphore::new(MAX_IN_FLIGHT)));
        semaphore.clone().try_acquire_owned().ok()
    }
}

/// Where a marker goes.
#[derive(Debug, PartialEq, Eq)]
enum Destination {
    Leader(NodeId, TopicPartition),
    /// The partition has no leader now, or the metadata is stale.
    Unknown,
    /// The partition was deleted.
    Deleted,
}

fn destination(image: &Image, is_current: bool, key: &OffsetKey) -> Destination {
    let found = image.topic_named(&key.topic).and_then(|topic| {
        let partition = topic.topic_partition(key.partition);
        Some((partition, image.partition(partition)?.leader))
    });
    match found {
        Some((partition, Some(leader))) => Destination::Leader(leader, partition),
        // This coordinator, or an earlier one, knew the partition when it became part of the transaction.
        None if is_current => Destination::Deleted,
        Some((_, None)) | None => Destination::Unknown,
    }
}

fn current_target(image: &Image, partition: TopicPartition) -> MarkerTarget {
    MarkerTarget { partition, leader_epoch: image.partition(partition).map(|state| state.leader_epoch) }
}

/// Starts writing a marker for the coordinator that leads its partition in `epoch`. Outcomes go to `written`;
/// those known at once are returned.
pub fn write(
    coordinators: &Arc<TransactionCoordinators>,
    epoch: LeaderEpoch,
    (marker, times): (Marker, TransactionTimes),
    written: &mpsc::Sender<MarkerOutcomes>,
) -> Option<MarkerOutcomes> {
    let Marker { id, number, producer, is_commit, version, partitions } = marker;
    let end = MarkerSpec {
        marker: EndMarker {
            producer: producer.id,
            epoch: producer.epoch,
            result: if is_commit { TransactionResult::Commit } else { TransactionResult::Abort },
            coordinator_epoch: epoch,
        },
        rule: match version {
            Version::V1 => EpochRule::Kept,
            Version::V2 => EpochRule::Raised,
        },
        attempt: Some(coordinators.marker_attempts.fetch_add(1, Ordering::Relaxed)),
    };
    let state = &coordinators.state;
    let image = state.image();
    let is_current = state.check_current(&image).is_ok();
    let mut known = Vec::new();
    let mut by_leader: BTreeMap<NodeId, (Vec<OffsetKey>, Vec<MarkerTarget>)> = BTreeMap::new();
    let mut ambiguous = Vec::new();
    let now_ms = state.clock.certain_ms().ok();
    for key in partitions {
        let mut recipients = former_recipients(&image, &key, times, now_ms);
        match destination(&image, is_current, &key) {
            Destination::Leader(leader, partition) if !recipients.is_empty() => {
                recipients.push(Recipient { partition, leader: Some(leader), is_required: true });
                ambiguous.push((key, recipients));
            }
            Destination::Deleted if !recipients.is_empty() => ambiguous.push((key, recipients)),
            Destination::Leader(leader, partition) => {
                let (keys, partitions) = by_leader.entry(leader).or_default();
                keys.push(key);
                partitions.push(current_target(&image, partition));
            }
            Destination::Unknown => known.push((key, Outcome::Failed)),
            Destination::Deleted => known.push((key, Outcome::Written)),
        }
    }
    for (leader, (keys, partitions)) in by_leader {
        let Some(permit) = coordinators.in_flight.try_acquire(leader) else {
            known.extend(keys.into_iter().map(|key| (key, Outcome::Failed)));
            continue;
        };
        let coordinators = coordinators.clone();
        let written = written.clone();
        let id = id.clone();
        tokio::spawn(async move {
            let results = end_at(&coordinators, leader, end, partitions).await;
            let outcomes = keys.into_iter().zip(results.into_iter().map(outcome)).collect();
            // The coordinator may have stopped.
            let _ = written.send(MarkerOutcomes { id, number, outcomes }).await;
            drop(permit);
        });
    }
    if !ambiguous.is_empty() {
        let (coordinators, written, id) = (coordinators.clone(), written.clone(), id.clone());
        tokio::spawn(async move {
            let outcomes = end_in_all(&coordinators, &image, end, ambiguous).await;
            // The coordinator may have stopped.
            let _ = written.send(MarkerOutcomes { id, number, outcomes }).await;
        });
    }
    (!known.is_empty()).then_some(MarkerOutcomes { id, number, outcomes: known })
}

/// Writes a marker for names that may mean several partitions. It counts as written for a name once all
/// required recipients have it.
async fn end_in_all(
    coordinators: &Arc<TransactionCoordinators>,
    image: &Image,
    end: MarkerSpec,
    names: Vec<(OffsetKey, Vec<Recipient>)>,
) -> Vec<(OffsetKey, Outcome)> {
    let mut by_leader: BTreeMap<NodeId, Vec<MarkerTarget>> = BTreeMap::new();
    for recipient in names.iter().flat_map(|(_, recipients)| recipients) {
        if let Some(leader) = recipient.leader {
            by_leader.entry(leader).or_default().push(current_target(image, recipient.partition));
        }
    }
    let mut requests = JoinSet::new();
    for (leader, partitions) in by_leader {
        let Some(permit) = coordinators.in_flight.try_acquire(leader) else { continue };
        let coordinators = coordinators.clone();
        requests.spawn(async move {
            let results = end_at(&coordinators, leader, end, partitions.clone()).await;
            drop(permit);
            partitions.into_iter().map(|target| target.partition).zip(results.into_iter().map(outcome))
        });
    }
    let outcomes: BTreeMap<_, _> = requests.join_all().await.into_iter().flatten().collect();
    let is_done = |recipient: &Recipient| {
        !recipient.is_required || outcomes.get(&recipient.partition) == Some(&Outcome::Written)
    };
    let of_name = |(key, recipients): (OffsetKey, Vec<Recipient>)| {
        (key, if recipients.iter().all(is_done) { Outcome::Written } else { Outcome::Failed })
    };
    names.into_iter().map(of_name).collect()
}

/// Ends a transaction in partitions that one broker leads: one result for each, in order.
pub async fn end_at(
    coordinators: &Arc<TransactionCoordinators>,
    leader: NodeId,
    end: MarkerSpec,
    partitions: Vec<MarkerTarget>,
) -> Vec<Result<(), ErrorCode>> {
    match leader == coordinators.state.node_id {
        true => end_local(coordinators, end, partitions).await,
        false => end_remote(&coordinators.state, leader, end, &partitions).await,
    }
}

fn outcome(result: Result<(), ErrorCode>) -> Outcome {
    match result {
        // A producer gets a later epoch only after its transaction has ended everywhere.
        Ok(()) | Err(ErrorCode::InvalidProducerEpoch) => Outcome::Written,
        Err(_) => Outcome::Failed,
    }
}

/// Ends a producer's transaction in a locally led partition: appends the marker, and returns once every
/// in-sync replica has it and, for `__consumer_offsets`, the groups have applied it. Idempotent, also where
/// nothing is open.
///
/// # Errors
/// `INVALID_PRODUCER_EPOCH` when the producer has moved on, which it does only after the transaction has
/// ended here; `TRANSACTION_COORDINATOR_FENCED` when a later request has superseded this one. After any
/// other error the marker may or may not be in the log.
pub async fn end(
    coordinators: &TransactionCoordinators,
    target: MarkerTarget,
    end: MarkerSpec,
    timeout: Duration,
) -> Result<(), Refusal> {
    let state = &coordinators.state;
    check_metadata(state)?;
    if OFFSETS.find(&state.image()).is_some_and(|topic| topic.id == target.partition.topic) {
        return group_offsets::end(coordinators, target, end, timeout).await;
    }
    markers::begin(state, target.partition, end, target.leader_epoch, timeout).await?.wait(state).await
}

/// Ends a transaction in partitions that are led here: one result for each, in order.
pub fn end_local(
    coordinators: &Arc<TransactionCoordinators>,
    end: MarkerSpec,
    partitions: Vec<MarkerTarget>,
) -> BoxFuture<'_, Vec<Result<(), ErrorCode>>> {
    Box::pin(async move {
        let mut results = vec![Err(ErrorCode::RequestTimedOut); partitions.len()];
        let mut ending = JoinSet::new();
        for (index, target) in partitions.into_iter().enumerate() {
            let coordinators = coordinators.clone();
            ending.spawn(async move {
            let ended = self::end(&coordinators, target, end, REPLICATION_TIMEOUT).await;
            if let Err(refusal) = &ended {
                tracing::debug!(partition = %target.partition, %refusal, "a transaction can't be ended in a partition now");
            }
            (index, ended.map_err(|refusal| refusal.code))
        });
        }
        for (index, result) in ending.join_all().await {
            results[index] = result;
        }
        results
    })
}

/// Ends a transaction in partitions that another broker leads.
async fn end_remote(
    state: &BrokerState,
    leader: NodeId,
    end: MarkerSpec,
    partitions: &[MarkerTarget],
) -> Vec<Result<(), ErrorCode>> {
    let request = marker_messages::encode(end, partitions);
    let call = async |route: Route| route.transaction_peer().end_transaction(request).await;
    match state.peers.request(leader, RESPONSE_TIMEOUT, call).await {
        Ok(EndTransactionResponse { error_codes }) if error_codes.len() == partitions.len() => {
            error_codes.into_iter().map(marker_messages::read_code).collect()
        }
        Ok(_) => vec![Err(ErrorCode::InvalidRequest); partitions.len()],
        Err(refusal) => {
            tracing::debug!(%leader, %refusal, "a broker can't end transactions now");
            vec![Err(refusal.code); partitions.len()]
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::PartitionIndex;

    use super::*;

    #[test]
    fn a_producer_with_a_later_epoch_needs_no_marker() {
        let outcomes =
            [Ok(()), Err(ErrorCode::InvalidProducerEpoch), Err(ErrorCode::TransactionCoordinatorFenced)];
        assert_eq!(outcomes.map(outcome), [Outcome::Written, Outcome::Written, Outcome::Failed]);
    }

    #[test]
    fn only_a_partition_known_to_be_deleted_needs_no_marker() {
        let key = OffsetKey { topic: "gone".into(), partition: PartitionIndex::new(0) };
        let image = Image::empty();
        assert_eq!(
            [true, false].map(|is_current| destination(&image, is_current, &key)),
            [Destination::Deleted, Destination::Unknown]
        );
    }

    #[test]
    fn requests_in_flight_are_limited_for_each_broker() {
        let in_flight = InFlightRequests::default();
        let slow = NodeId::new(1);
        let other = NodeId::new(2);
        let mut begun: Vec<_> = std::iter::from_fn(|| in_flight.try_acquire(slow)).collect();
        assert_eq!(begun.len(), MAX_IN_FLIGHT);
        assert!(in_flight.try_acquire(other).is_some(), "others have their own");
        begun.pop();
        assert!(in_flight.try_acquire(slow).is_some());
    }
}
