//! Writes end markers to the leaders of their partitions: for each transaction, one request to each broker.
//!
//! So a slow partition or broker delays no other transactions. At most [`MAX_IN_FLIGHT`] requests to a broker
//! are in flight. Further ones count as failed, and the coordinator retries them after a backoff.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use vltava_broker_core::requests::markers;
use vltava_broker_core::requests::membership::check_level;
use vltava_broker_core::state::BrokerState;
use vltava_commitlog::log::EpochRule;
use vltava_coordinator::transactions::{Marker, Outcome, Version};
use vltava_coordinator::{OffsetKey, TransactionalId};
use vltava_metadata::Image;
use vltava_model::batch::{EndMarker, TransactionResult};
use vltava_model::{ErrorCode, LeaderEpoch, NodeId, PartitionIndex, Refusal, TopicId, TopicPartition};
use vltava_proto::v1::transaction_peer_client::TransactionPeerClient;
use vltava_proto::v1::{EndTransactionRequest, EndTransactionResponse, TransactionPartition};

use super::deleted_topics::{Recipient, TransactionTimes, former_recipients};
use super::{TransactionCoordinators, group_offsets};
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

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkerSpec {
    pub marker: EndMarker,
    /// Whether the marker bumps the producer's epoch.
    pub rule: EpochRule,
}

/// Limits the requests in flight to each broker.
#[derive(Default)]
pub struct InFlightRequests(Mutex<BTreeMap<NodeId, Arc<Semaphore>>>);

impl InFlightRequests {
    /// A permit for a request to a broker; `None` at the limit.
    fn try_acquire(&self, node: NodeId) -> Option<OwnedSemaphorePermit> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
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
    };
    let state = &coordinators.state;
    let image = state.image();
    let is_current = state.check_current(&image).is_ok();
    let mut known = Vec::new();
    let mut by_leader: BTreeMap<NodeId, (Vec<OffsetKey>, Vec<TopicPartition>)> = BTreeMap::new();
    let mut ambiguous = Vec::new();
    let now_ms = state.clock.now_ms();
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
                partitions.push(partition);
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
            let outcomes = end_in_all(&coordinators, end, ambiguous).await;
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
    end: MarkerSpec,
    names: Vec<(OffsetKey, Vec<Recipient>)>,
) -> Vec<(OffsetKey, Outcome)> {
    let mut by_leader: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
    for recipient in names.iter().flat_map(|(_, recipients)| recipients) {
        if let Some(leader) = recipient.leader {
            by_leader.entry(leader).or_default().push(recipient.partition);
        }
    }
    let mut requests = JoinSet::new();
    for (leader, partitions) in by_leader {
        let Some(permit) = coordinators.in_flight.try_acquire(leader) else { continue };
        let coordinators = coordinators.clone();
        requests.spawn(async move {
            let results = end_at(&coordinators, leader, end, partitions.clone()).await;
            drop(permit);
            partitions.into_iter().zip(results.into_iter().map(outcome))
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

async fn end_at(
    coordinators: &Arc<TransactionCoordinators>,
    leader: NodeId,
    end: MarkerSpec,
    partitions: Vec<TopicPartition>,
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
/// ended here; `TRANSACTION_COORDINATOR_FENCED` when a newer coordinator has written a marker. After any
/// other error the marker may or may not be in the log.
pub async fn end(
    coordinators: &TransactionCoordinators,
    partition: TopicPartition,
    marker: EndMarker,
    rule: EpochRule,
    timeout: Duration,
) -> Result<(), Refusal> {
    let state = &coordinators.state;
    check_level(state)?;
    if OFFSETS.find(&state.image()).is_some_and(|topic| topic.id == partition.topic) {
        return group_offsets::end(coordinators, partition, (marker, rule), timeout).await;
    }
    markers::begin(state, partition, (marker, rule), None, timeout).await?.wait(state).await
}

/// Ends a transaction in partitions that are led here: one result for each, in order.
pub async fn end_local(
    coordinators: &Arc<TransactionCoordinators>,
    end: MarkerSpec,
    partitions: Vec<TopicPartition>,
) -> Vec<Result<(), ErrorCode>> {
    let mut results = vec![Err(ErrorCode::RequestTimedOut); partitions.len()];
    let mut ending = JoinSet::new();
    for (index, partition) in partitions.into_iter().enumerate() {
        let coordinators = coordinators.clone();
        ending.spawn(async move {
            let ended = self::end(&coordinators, partition, end.marker, end.rule, REPLICATION_TIMEOUT).await;
            if let Err(refusal) = &ended {
                tracing::debug!(%partition, %refusal, "a transaction can't be ended in a partition now");
            }
            (index, ended.map_err(|refusal| refusal.code))
        });
    }
    for (index, result) in ending.join_all().await {
        results[index] = result;
    }
    results
}

/// Ends a transaction in partitions that another broker leads.
pub async fn end_remote(
    state: &BrokerState,
    leader: NodeId,
    end: MarkerSpec,
    partitions: &[TopicPartition],
) -> Vec<Result<(), ErrorCode>> {
    let request = end.to_proto(partitions);
    let call = async |channel| TransactionPeerClient::new(channel).end_transaction(request).await;
    match state.peers.request(leader, RESPONSE_TIMEOUT, call).await {
        Ok(EndTransactionResponse { error_codes }) if error_codes.len() == partitions.len() => {
            error_codes.into_iter().map(read_code).collect()
        }
        Ok(_) => vec![Err(ErrorCode::InvalidRequest); partitions.len()],
        Err(refusal) => {
            tracing::debug!(%leader, %refusal, "a broker can't end transactions now");
            vec![Err(refusal.code); partitions.len()]
        }
    }
}

/// The number of a partition's error; 0 for none.
pub fn to_code(result: Result<(), ErrorCode>) -> i32 {
    result.map_or_else(|code| code.number().into(), |()| 0)
}

fn read_code(number: i32) -> Result<(), ErrorCode> {
    if number == 0 {
        return Ok(());
    }
    let code = i16::try_from(number).ok().and_then(ErrorCode::from_number);
    Err(code.unwrap_or(ErrorCode::UnknownServerError))
}

impl MarkerSpec {
    fn to_proto(self, partitions: &[TopicPartition]) -> EndTransactionRequest {
        let EndMarker { producer, epoch, result, coordinator_epoch } = self.marker;
        EndTransactionRequest {
            producer_id: producer.get(),
            producer_epoch: epoch.get().into(),
            commits: result == TransactionResult::Commit,
            epoch_has_risen: self.rule == EpochRule::Raised,
            coordinator_epoch: coordinator_epoch.get(),
            partitions: partitions.iter().map(partition_to_proto).collect(),
        }
    }

    /// Decodes another broker's request; `None` if it is malformed.
    pub fn from_proto(request: &EndTransactionRequest) -> Option<(Self, Vec<TopicPartition>)> {
        let marker = EndMarker {
            producer: vltava_model::ProducerId::new(request.producer_id),
            epoch: epoch(request.producer_epoch)?,
            result: if request.commits { TransactionResult::Commit } else { TransactionResult::Abort },
            coordinator_epoch: LeaderEpoch::new(request.coordinator_epoch),
        };
        let rule = if request.epoch_has_risen { EpochRule::Raised } else { EpochRule::Kept };
        Some((
            Self { marker, rule },
            request.partitions.iter().map(partition_from_proto).collect::<Option<_>>()?,
        ))
    }
}

fn partition_from_proto(partition: &TransactionPartition) -> Option<TopicPartition> {
    let topic = TopicId::from_slice(&partition.topic_id)?;
    Some(TopicPartition::new(topic, PartitionIndex::new(partition.partition)))
}

fn partition_to_proto(partition: &TopicPartition) -> TransactionPartition {
    TransactionPartition {
        topic_id: partition.topic.to_bytes().to_vec().into(),
        partition: partition.partition.get(),
    }
}

/// A producer's epoch, which Kafka's formats keep below 2^15.
pub fn epoch(number: u32) -> Option<vltava_model::ProducerEpoch> {
    let epoch = u16::try_from(number).ok().filter(|epoch| *epoch <= i16::MAX as u16)?;
    Some(vltava_model::ProducerEpoch::new(epoch))
}

#[cfg(test)]
mod tests {
    use vltava_model::{ProducerEpoch, ProducerId};

    use super::*;

    #[test]
    fn peer_requests_and_error_codes_round_trip() {
        let marker = EndMarker {
            producer: ProducerId::new(1 << 40),
            epoch: ProducerEpoch::new(3),
            result: TransactionResult::Commit,
            coordinator_epoch: LeaderEpoch::new(9),
        };
        let partitions = vec![TopicPartition::new(TopicId::new(5), PartitionIndex::new(2))];
        for rule in [EpochRule::Kept, EpochRule::Raised] {
            let end = MarkerSpec { marker, rule };
            assert_eq!(MarkerSpec::from_proto(&end.to_proto(&partitions)), Some((end, partitions.clone())));
        }
        let request = MarkerSpec { marker, rule: EpochRule::Kept }.to_proto(&partitions);
        assert_eq!(
            MarkerSpec::from_proto(&EndTransactionRequest { producer_epoch: 40_000, ..request }),
            None
        );
        for result in [Ok(()), Err(ErrorCode::InvalidProducerEpoch), Err(ErrorCode::NotEnoughReplicas)] {
            assert_eq!(read_code(to_code(result)), result);
        }
        assert_eq!(read_code(i32::MAX), Err(ErrorCode::UnknownServerError));
    }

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
