//! Verifies with the transaction coordinator that partitions are part of a producer's transaction, before its
//! first batches are appended: see [`requests::membership`](vltava_broker_core::requests::membership).

use vltava_broker_core::requests::membership::{Membership, check_metadata, log_end};
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::verified_partitions::LogEnd;
use vltava_coordinator::transactions::Producer;
use vltava_coordinator::{OffsetKey, TransactionalId};
use vltava_model::Refusal;

use super::TransactionCoordinators;
use super::requests::{self, TransactionJoin};

/// How often one request is verified while markers keep arriving in between.
const ATTEMPTS: usize = 3;

/// Verifies that locally led partitions are part of a producer's transaction, before its batches are
/// appended. Returns the membership of each, in order. `adds` adds them to it, as [`TransactionJoin::adds`].
///
/// # Errors
/// When they are not part of it, or the coordinator is unavailable.
pub async fn admit(
    coordinators: &TransactionCoordinators,
    caller: &Caller,
    id: &TransactionalId,
    producer: Producer,
    partitions: &[PartitionHandle],
    adds: bool,
) -> Result<Vec<Membership>, Refusal> {
    authorise(caller, Operation::Write, &Resource::TransactionalId(id.as_str()))?;
    let state = &coordinators.state;
    check_metadata(state)?;
    let verified = &state.verified_partitions;
    let mut memberships = vec![Membership::NotLeader; partitions.len()];
    let mut remaining: Vec<usize> = (0..partitions.len()).collect();
    // A producer continues as soon as its last transaction is decided, and the coordinator lets it once the
    // markers are written. If a marker was written since the verification began, the log would reject the
    // batch as late: verify again.
    for _ in 0..ATTEMPTS {
        let mut unverified = Vec::new();
        for index in remaining {
            let partition = partitions[index].partition();
            // If another broker leads, the append reports it.
            let Ok(end) = log_end(state, &partitions[index], None) else { continue };
            let known = verified.confirmed(partition, producer, end.epoch);
            if known.is_none() {
                verified.begin_verification(partition, producer, end);
                unverified.push((index, end));
            }
            memberships[index] = Membership::Confirmed(known.unwrap_or(end));
        }
        if unverified.is_empty() {
            break;
        }
        let keys = unverified.iter().map(|(index, _)| partition_key(&partitions[*index])).collect();
        requests::join(
            coordinators,
            id,
            TransactionJoin { producer, partitions: keys, adds, consumed_topics: Vec::new() },
        )
        .await?;
        let is_open =
            |(index, end): &(usize, LogEnd)| verified.confirm(partitions[*index].partition(), producer, *end);
        remaining = unverified
            .into_iter()
            .filter(|unverified| !is_open(unverified))
            .map(|(index, _)| index)
            .collect();
    }
    Ok(memberships)
}

/// Verifies announced partitions with one request, so that [`admit`] finds them confirmed. Skips those that are
/// not led here, or whose first batch has already arrived.
///
/// # Errors
/// As for [`admit`].
pub async fn verify_ahead(
    coordinators: &TransactionCoordinators,
    id: &TransactionalId,
    producer: Producer,
    announced: Vec<OffsetKey>,
) -> Result<(), Refusal> {
    let state = &coordinators.state;
    let verified = &state.verified_partitions;
    let image = state.image();
    let mut partitions = Vec::new();
    let mut log_ends = Vec::new();
    for key in announced {
        let Some(topic) = image.topic_named(&key.topic) else { continue };
        let Some(handle) = state.partition(topic.topic_partition(key.partition)) else { continue };
        let Ok(end) = log_end(state, &handle, None) else { continue };
        if !verified.contains(handle.partition(), producer.id) {
            verified.begin_verification(handle.partition(), producer, end);
            log_ends.push((handle.partition(), end));
            partitions.push(key);
        }
    }
    if partitions.is_empty() {
        return Ok(());
    }
    requests::join(
        coordinators,
        id,
        TransactionJoin { producer, partitions, adds: false, consumed_topics: Vec::new() },
    )
    .await?;
    for (partition, end) in log_ends {
        // If a marker was written meanwhile, this has no effect and the first batch is verified on its own.
        verified.confirm(partition, producer, end);
    }
    Ok(())
}

fn partition_key(handle: &PartitionHandle) -> OffsetKey {
    OffsetKey { topic: handle.shared().topic_name(), partition: handle.partition().partition }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use vltava_broker_core::metrics::traffic::TopicTraffic;
    use vltava_broker_core::shard::handle::ShardHandle;
    use vltava_broker_core::shard::shared::PartitionShared;
    use vltava_broker_testing as testing;
    use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp};
    use vltava_model::{ErrorCode, LeaderEpoch, ProducerEpoch, ProducerId, Sequence};
    use vltava_storage::MemoryStorage;
    use vltava_threads::{Notifier, queue};

    use super::*;
    use crate::coordinators::log::StateLog;
    use crate::groups::GroupCoordinators;

    /// INVALID_TXN_STATE would make the producer abort.
    #[tokio::test]
    async fn a_batch_is_retried_if_its_replica_leads_only_after_the_verification() {
        let (state, handle) = testing::lead_internal(&MemoryStorage::new(), "orders").await;
        let shared = PartitionShared::new(
            handle.partition(),
            TopicTraffic::new("orders".into()),
            Box::new(|_, _, _, _| ()),
        );
        let not_leading =
            PartitionHandle::new(Arc::new(shared), ShardHandle::new(queue::bounded(&Notifier::new(), 1).0));
        let coordinators = TransactionCoordinators::new(Arc::new(GroupCoordinators::new(state.clone())));
        let producer = Producer { id: ProducerId::new(7), epoch: ProducerEpoch::ZERO };
        let admitted = admit(&coordinators, &Caller::node(), &"id".into(), producer, &[not_leading], true)
            .await
            .unwrap();

        let stamp = ProducerStamp { id: producer.id, epoch: producer.epoch, base_sequence: Sequence::new(0) };
        let mut batch = BatchBuilder::new(Compression::None).transactional(stamp);
        batch.append(1_000, None, Some(b"x"), &[]).unwrap();
        let log = StateLog { state, handle, epoch: LeaderEpoch::ZERO };
        let pending = log.begin(batch, Some(admitted[0]), Duration::from_secs(20)).await;
        let code = pending.outcome(&log.state).await.err().map(|failure| failure.refusal.code);
        assert_eq!(code, Some(ErrorCode::NotLeaderOrFollower));
    }
}
