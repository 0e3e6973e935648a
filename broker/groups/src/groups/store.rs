//! Appends the groups' changes. Transactional offsets get batches of their own, which name the producer.

use std::collections::BTreeSet;
use std::time::Duration;

use vltava_broker_core::requests::membership::{self, Membership};
use vltava_coordinator::Record;
use vltava_coordinator::transactions::Producer;
use vltava_model::Sequence;
use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp};

use super::records;
use crate::coordinators::log::{AppendOutcome, StateLog};

/// Appends records in batches that are closed at `batch_max` bytes. Waits for every in-sync replica, at most
/// `timeout` for each batch.
pub async fn store(
    log: &StateLog,
    records: Vec<Record>,
    batch_max: usize,
    timeout: Duration,
) -> AppendOutcome {
    let (plain, pending) = split(records);
    let has_plain = !plain.is_empty();
    let stored = log.store(plain.into_iter().map(records::encode), batch_max, timeout).await;
    if stored != AppendOutcome::Durable || pending.is_empty() {
        return stored;
    }
    // The groups have seen all markers, and have verified that these transactions are open.
    let log_end = match membership::log_end(&log.state, &log.handle, Some(log.epoch)) {
        Ok(log_end) => log_end,
        Err(refusal) if has_plain => return AppendOutcome::Durable.and(AppendOutcome::from(&refusal)),
        Err(refusal) => return AppendOutcome::from(&refusal),
    };
    let mut appends = Vec::new();
    for batch in batches(pending, batch_max, log.state.clock.now_ms()) {
        appends.push(log.begin(batch, Some(Membership::Offsets(log_end)), timeout).await);
    }
    let mut all = has_plain.then_some(stored);
    for append in appends {
        let stored = log.wait(append).await;
        all = Some(all.map_or(stored, |all| all.and(stored)));
    }
    all.unwrap_or(AppendOutcome::Durable)
}

/// Moves transactional offsets after all other records, so that they need few batches. One that a later
/// record of its key replaces is dropped, since it would end up last in the log.
fn split(records: Vec<Record>) -> (Vec<Record>, Vec<Record>) {
    if !records.iter().any(|record| matches!(record, Record::PendingOffset { .. })) {
        return (records, Vec::new());
    }
    let mut plain = Vec::new();
    let mut pending = Vec::new();
    let mut replaced = BTreeSet::new();
    for record in records.into_iter().rev() {
        match &record {
            Record::PendingOffset { group, key, .. } => {
                if !replaced.contains(&(group.clone(), key.clone())) {
                    pending.push(record);
                }
            }
            Record::Offset { group, key, .. } => {
                replaced.insert((group.clone(), key.clone()));
                plain.push(record);
            }
            Record::Group { .. }
            | Record::Consumer { .. }
            | Record::Share { .. }
            | Record::Streams { .. } => plain.push(record),
        }
    }
    plain.reverse();
    pending.reverse();
    (plain, pending)
}

/// Batches of offsets, each of one producer's transaction. As in Kafka, each begins at sequence number 0.
fn batches(pending: Vec<Record>, batch_max: usize, now_ms: i64) -> Vec<BatchBuilder> {
    let mut batches: Vec<(Producer, BatchBuilder)> = Vec::new();
    for record in pending {
        let Record::PendingOffset { producer, .. } = record else { continue };
        let is_open = |(owner, batch): &(Producer, BatchBuilder)| {
            *owner == producer && batch.encoded_len_estimate() < batch_max
        };
        if !batches.last().is_some_and(is_open) {
            let Producer { id, epoch } = producer;
            let stamp = ProducerStamp { id, epoch, base_sequence: Sequence::ZERO };
            batches.push((producer, BatchBuilder::new(Compression::None).transactional(stamp)));
        }
        let (key, value) = records::encode(record);
        if let Some((_, batch)) = batches.last_mut() {
            let added = batch.append(now_ms, Some(&key), value.as_deref(), &[]);
            added.expect("a record below the size limit fits into a batch");
        }
    }
    batches.into_iter().map(|(_, batch)| batch).collect()
}

#[cfg(test)]
mod tests {
    use vltava_coordinator::{OffsetAndMetadata, OffsetKey};
    use vltava_model::{Offset, PartitionIndex, ProducerEpoch, ProducerId};

    use super::*;

    fn key(partition: u32) -> OffsetKey {
        OffsetKey { topic: "t".into(), partition: PartitionIndex::new(partition) }
    }

    fn tombstone(partition: u32) -> Record {
        Record::Offset { group: "g".into(), key: key(partition), value: None }
    }

    fn pending(producer: u64, partition: u32) -> Record {
        let producer = Producer { id: ProducerId::new(producer), epoch: ProducerEpoch::ZERO };
        let value = OffsetAndMetadata {
            offset: Offset::ZERO,
            leader_epoch: None,
            metadata: "".into(),
            at_ms: 0,
            expires_ms: None,
            topic_id: None,
            is_mirrored: false,
            source: None,
        };
        Record::PendingOffset { group: "g".into(), key: key(partition), producer, value }
    }

    #[test]
    fn transactional_offsets_go_last_unless_a_later_record_replaces_them() {
        let records = vec![pending(1, 0), pending(1, 1), tombstone(0), tombstone(2), pending(2, 2)];
        let (plain, transactional) = split(records);
        assert_eq!(plain, [tombstone(0), tombstone(2)]);
        assert_eq!(transactional, [pending(1, 1), pending(2, 2)]);
    }

    /// The producer id of each batch.
    fn producers(records: Vec<Record>, batch_max: usize) -> Vec<u64> {
        let batches = batches(records, batch_max, 0).into_iter().map(BatchBuilder::build_batch);
        batches.map(|batch| batch.header().producer().expect("a transactional batch").id.get()).collect()
    }

    #[test]
    fn a_batch_ends_at_another_producer_or_at_the_size_limit() {
        let records = vec![pending(1, 0), pending(1, 1), pending(2, 0), pending(1, 2)];
        assert_eq!(producers(records.clone(), usize::MAX), [1, 2, 1]);
        assert_eq!(producers(records, 1), [1, 1, 2, 1]);
    }
}
