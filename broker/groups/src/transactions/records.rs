//! Records of transactions, in the format that Kafka 4.4 writes to `__transaction_state`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use imbl::OrdSet;
use vltava_coordinator::transactions::{Producer, RetryState, TransactionRecord, TransactionState, Version};
use vltava_coordinator::{OffsetKey, TransactionalId};
use vltava_kafka::messages::transaction_log_key::TransactionLogKey;
use vltava_kafka::messages::transaction_log_value::{PartitionsSchema, RetryProducer, TransactionLogValue};
use vltava_kafka::{DecodeError, RecordKey, TransactionRecordKey, Versioned};
use vltava_model::{PartitionIndex, ProducerEpoch, ProducerId};

/// The first version with the previous and next producer id.
const VALUE_VERSION: i16 = 1;
/// How Kafka numbers the versions of the protocol.
const V1: i16 = 0;
const V2: i16 = 2;

/// Why a record can't be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    /// A state that only a later release knows.
    #[error("unknown transaction state {0}")]
    State(i8),
    /// A negative producer id, epoch or partition.
    #[error("invalid producer id, epoch or partition: {0}")]
    Negative(i64),
}

/// A record's key and value; a missing value is a tombstone.
pub fn encode(id: &TransactionalId, record: Option<&TransactionRecord>) -> (Bytes, Option<Bytes>) {
    let key = TransactionLogKey { transactional_id: id.to_string() };
    (key.to_bytes(), record.map(|record| value(record).to_bytes(VALUE_VERSION)))
}

fn value(record: &TransactionRecord) -> TransactionLogValue {
    let mut topics: BTreeMap<&Arc<str>, Vec<i32>> = BTreeMap::new();
    for OffsetKey { topic, partition } in &record.partitions {
        topics.entry(topic).or_default().push(partition.get() as i32);
    }
    let partitions = topics
        .into_iter()
        .map(|(topic, partition_ids)| PartitionsSchema { topic: topic.to_string(), partition_ids });
    let has_none = record.state == TransactionState::Empty && record.partitions.is_empty();
    TransactionLogValue {
        producer_id: encode_id(Some(record.producer.id)),
        previous_producer_id: encode_id(record.previous_id),
        next_producer_id: encode_id(record.next_id),
        producer_epoch: record.producer.epoch.get() as i16,
        transaction_timeout_ms: i32::try_from(record.timeout.as_millis()).unwrap_or(i32::MAX),
        transaction_status: record.state.number(),
        transaction_partitions: (!has_none).then(|| partitions.collect()),
        transaction_last_update_timestamp_ms: record.updated_ms,
        transaction_start_timestamp_ms: record.started_ms.unwrap_or(-1),
        client_transaction_version: match record.version {
            Version::V1 => V1,
            Version::V2 => V2,
        },
        retry_producers: match record.retries {
            retries if retries == record.implied_retries() => Vec::new(),
            RetryState { previous, aborted } => [previous, aborted].map(encode_producer).into(),
        },
        ..TransactionLogValue::default()
    }
}

fn encode_producer(producer: Option<Producer>) -> RetryProducer {
    RetryProducer {
        producer_id: encode_id(producer.map(|producer| producer.id)),
        producer_epoch: producer.map_or(-1, |producer| producer.epoch.get() as i16),
    }
}

fn encode_id(id: Option<ProducerId>) -> i64 {
    id.map_or(-1, |id| id.get() as i64)
}

/// Decodes a record; `None` for a kind that this release does not use.
pub fn decode(
    key: Bytes,
    value: Option<Bytes>,
) -> Result<Option<(TransactionalId, Option<TransactionRecord>)>, RecordError> {
    let id = match TransactionRecordKey::from_bytes(key) {
        Ok(TransactionRecordKey::TransactionLog(key)) => key.transactional_id.into(),
        Err(DecodeError::UnknownRecord(_)) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    Ok(Some((id, value.map(read).transpose()?)))
}

fn read(value: Bytes) -> Result<TransactionRecord, RecordError> {
    let value = TransactionLogValue::from_bytes(value)?;
    let epoch = u16::try_from(value.producer_epoch)
        .map_err(|_| RecordError::Negative(value.producer_epoch.into()))?;
    let mut partitions = OrdSet::new();
    for PartitionsSchema { topic, partition_ids } in value.transaction_partitions.into_iter().flatten() {
        let topic: Arc<str> = topic.into();
        for index in partition_ids {
            let partition = u32::try_from(index).map_err(|_| RecordError::Negative(index.into()))?;
            partitions.insert(OffsetKey { topic: topic.clone(), partition: PartitionIndex::new(partition) });
        }
    }
    let mut record = TransactionRecord {
        producer: Producer {
            id: decode_id(value.producer_id).ok_or(RecordError::Negative(value.producer_id))?,
            epoch: ProducerEpoch::new(epoch),
        },
        previous_id: decode_id(value.previous_producer_id),
        next_id: decode_id(value.next_producer_id),
        version: if value.client_transaction_version < V2 { Version::V1 } else { Version::V2 },
        timeout: Duration::from_millis(u64::try_from(value.transaction_timeout_ms).unwrap_or_default()),
        state: TransactionState::from_number(value.transaction_status)
            .ok_or(RecordError::State(value.transaction_status))?,
        partitions,
        updated_ms: value.transaction_last_update_timestamp_ms,
        started_ms: Some(value.transaction_start_timestamp_ms).filter(|at| *at >= 0),
        retries: RetryState::default(),
    };
    record.retries = match &value.retry_producers[..] {
        [previous, aborted, ..] => {
            RetryState { previous: decode_producer(previous), aborted: decode_producer(aborted) }
        }
        _ => record.implied_retries(),
    };
    Ok(record)
}

fn decode_producer(producer: &RetryProducer) -> Option<Producer> {
    let epoch = ProducerEpoch::new(producer.producer_epoch.try_into().ok()?);
    Some(Producer { id: decode_id(producer.producer_id)?, epoch })
}

fn decode_id(id: i64) -> Option<ProducerId> {
    u64::try_from(id).ok().map(ProducerId::new)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Any record that a coordinator may have.
    fn records() -> impl Strategy<Value = TransactionRecord> {
        let id = || (0..=i64::MAX as u64).prop_map(ProducerId::new);
        let partition = ("[a-z.]{1,9}", 0..=i32::MAX as u32).prop_map(|(topic, partition)| OffsetKey {
            topic: topic.into(),
            partition: PartitionIndex::new(partition),
        });
        let producer = (id(), 0..=i16::MAX as u16)
            .prop_map(|(id, epoch)| Producer { id, epoch: ProducerEpoch::new(epoch) });
        let others = (proptest::option::of(id()), proptest::option::of(id()));
        let version = prop_oneof![Just(Version::V1), Just(Version::V2)];
        let state = proptest::sample::select(&TransactionState::ALL[..]);
        let partitions = proptest::collection::vec(partition, 0..9);
        let times = (0..=i32::MAX as u64, any::<i64>(), proptest::option::of(0..=i64::MAX));
        (producer, others, version, state, partitions, times).prop_map(
            |(producer, (previous_id, next_id), version, state, partitions, times)| TransactionRecord {
                producer,
                previous_id,
                next_id,
                version,
                timeout: Duration::from_millis(times.0),
                state,
                partitions: partitions.into_iter().collect(),
                updated_ms: times.1,
                started_ms: times.2,
                retries: RetryState {
                    previous: next_id.map(|id| Producer { id, ..producer }),
                    aborted: previous_id.map(|id| Producer { id, ..producer }),
                },
            },
        )
    }

    proptest! {
        #[test]
        fn arbitrary_records_round_trip(id in "[ -~]{1,40}", record in records()) {
            let id = TransactionalId::from(id);
            let (key, value) = encode(&id, Some(&record));
            prop_assert_eq!(decode(key, value), Ok(Some((id, Some(record)))));
        }
    }

    fn ongoing() -> TransactionRecord {
        let key = |topic: &str, partition| OffsetKey {
            topic: topic.into(),
            partition: PartitionIndex::new(partition),
        };
        TransactionRecord {
            producer: Producer { id: ProducerId::new(4242), epoch: ProducerEpoch::new(7) },
            previous_id: None,
            next_id: None,
            version: Version::V1,
            timeout: Duration::from_secs(60),
            state: TransactionState::Ongoing,
            partitions: [key("orders", 0), key("orders", 3), key("bills", 1)].into_iter().collect(),
            updated_ms: 1_700_000_000_000,
            started_ms: Some(1_600_000_000_000),
            retries: RetryState::default(),
        }
    }

    #[test]
    fn records_round_trip() {
        let empty = TransactionRecord {
            state: TransactionState::Empty,
            partitions: OrdSet::new(),
            started_ms: None,
            ..ongoing()
        };
        let ending = TransactionRecord {
            state: TransactionState::PrepareAbort,
            previous_id: Some(ProducerId::new(1)),
            next_id: Some(ProducerId::new(0)),
            version: Version::V2,
            ..ongoing()
        };
        for record in [Some(ongoing()), Some(empty), Some(ending), None] {
            let (key, value) = encode(&"billing".into(), record.as_ref());
            assert_eq!(decode(key, value), Ok(Some(("billing".into(), record))));
        }
    }

    #[test]
    fn records_match_kafkas_bytes() {
        let record =
            TransactionRecord { version: Version::V2, next_id: Some(ProducerId::new(9)), ..ongoing() };
        let (key, value) = encode(&"b".into(), Some(&record));
        assert_eq!(key, &[0, 0, 0, 1, b'b'][..]);
        let bytes: &[&[u8]] = &[
            &[0, 1],                                        // version
            &[0, 0, 0, 0, 0, 0, 0x10, 0x92],                // producer id
            &[0, 7],                                        // epoch
            &[0, 0, 0xea, 0x60],                            // timeout
            &[1],                                           // ongoing
            &[3],                                           // two topics
            &[6, b'b', b'i', b'l', b'l', b's', 2],          // the first, with one partition
            &[0, 0, 0, 1, 0],                               // which has no tags behind it
            &[7, b'o', b'r', b'd', b'e', b'r', b's', 3],    // the second, with two
            &[0, 0, 0, 0, 0, 0, 0, 3, 0],                   //
            &[0, 0, 1, 0x8b, 0xcf, 0xe5, 0x68, 0],          // last change
            &[0, 0, 1, 0x74, 0x87, 0x6e, 0x80, 0],          // start
            &[2, 1, 8, 0, 0, 0, 0, 0, 0, 0, 9, 2, 2, 0, 2], // two tags: next producer id, version of the protocol
        ];
        assert_eq!(value.unwrap(), bytes.concat());
    }

    #[test]
    fn records_of_later_releases_are_not_misread() {
        let (key, _) = encode(&"b".into(), None);
        assert_eq!(decode(Bytes::from_static(b"\0\x07\0\x01b"), None), Ok(None));
        let changed = |change: fn(&mut TransactionLogValue)| {
            let mut value = value(&ongoing());
            change(&mut value);
            decode(key.clone(), Some(value.to_bytes(VALUE_VERSION)))
        };
        assert_eq!(changed(|value| value.transaction_status = 9), Err(RecordError::State(9)));
        assert_eq!(changed(|value| value.producer_epoch = -1), Err(RecordError::Negative(-1)));
        assert!(decode(key.clone(), Some(Bytes::from_static(b"\0\x09"))).is_err());
    }
}
