//! Keys and tombstones of the records for compacted topics.
//!
//! Both follow from a record's sequence number, so a history stores no keys, and the checker knows which
//! record may replace which. Each producer has keys of its own; it writes to four at a time, three records to
//! each.
//!
//! | sequence number modulo 12 | 0 to 3 | 4 to 7 | 8, 9 | 10, 11 |
//! |---|---|---|---|---|
//! | the key's | first record | second record | tombstone; the key is never used again | last value |

use crate::event::{ClientRef, InvalidRecord, PartitionIdentity, Retention};
use crate::payload::Payload;

/// The keys that a producer writes to at a time.
const KEYS_PER_ROUND: u64 = 4;
/// The records for those keys.
const RECORDS_PER_ROUND: u64 = 3 * KEYS_PER_ROUND;

/// The key of a producer's record, as a number.
fn key_of(seq: u64) -> u64 {
    seq / RECORDS_PER_ROUND * KEYS_PER_ROUND + seq % KEYS_PER_ROUND
}

/// The sequence number of a key's tombstone, if it gets one.
fn tombstone_of(key: u64) -> Option<u64> {
    let seq = (key / KEYS_PER_ROUND)
        .checked_mul(RECORDS_PER_ROUND)?
        .checked_add(2 * KEYS_PER_ROUND + key % KEYS_PER_ROUND)?;
    is_tombstone(seq).then_some(seq)
}

pub(crate) fn is_tombstone(seq: u64) -> bool {
    let place = seq % RECORDS_PER_ROUND;
    place >= 2 * KEYS_PER_ROUND && place % KEYS_PER_ROUND < KEYS_PER_ROUND / 2
}

/// The sequence numbers of all records with the same key, ascending.
pub(crate) fn of_same_key(seq: u64) -> impl DoubleEndedIterator<Item = u64> {
    let first = seq - seq % RECORDS_PER_ROUND;
    (first..first.saturating_add(RECORDS_PER_ROUND))
        .filter(move |other| other % KEYS_PER_ROUND == seq % KEYS_PER_ROUND)
}

/// A record's key and value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyValue {
    /// Only in compacted topics.
    pub key: Option<Vec<u8>>,
    /// `None` deletes the key.
    pub value: Option<Vec<u8>>,
}

impl PartitionIdentity {
    /// The record with sequence number `seq` that a producer writes to this partition, with a value of about
    /// `size` bytes.
    pub fn contents(&self, producer: ClientRef, seq: u64, size: usize) -> KeyValue {
        let payload =
            |seq| Payload { run: self.run, producer, seq, topic: self.topic, partition: self.index };
        let value = Some(payload(seq).encode(size));
        if self.retention != Retention::Latest {
            return KeyValue { key: None, value };
        }
        let key = Some(payload(key_of(seq)).encode(0));
        KeyValue { key, value: value.filter(|_| !is_tombstone(seq)) }
    }

    /// Fails if no producer sent this record to this partition.
    pub(crate) fn identify(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<Payload, InvalidRecord> {
        let corrupt = |what: &str| InvalidRecord::Corrupt(what.to_owned());
        let decode = |bytes: &[u8]| {
            let payload =
                Payload::decode(bytes).map_err(|error| InvalidRecord::Corrupt(error.to_string()))?;
            if payload.run != self.run {
                return Err(InvalidRecord::Foreign(payload));
            }
            let is_here = (payload.topic, payload.partition) == (self.topic, self.index);
            if is_here { Ok(payload) } else { Err(InvalidRecord::Misplaced(payload)) }
        };
        if self.retention != Retention::Latest {
            return decode(value.ok_or_else(|| corrupt("no value"))?);
        }
        let key = decode(key.ok_or_else(|| corrupt("no key"))?)?;
        let Some(value) = value else {
            let seq = tombstone_of(key.seq)
                .ok_or_else(|| corrupt("a tombstone for a key that is never deleted"))?;
            return Ok(Payload { seq, ..key });
        };
        let value = decode(value)?;
        let matches_key = value.producer == key.producer && key_of(value.seq) == key.seq;
        if matches_key && !is_tombstone(value.seq) {
            Ok(value)
        } else {
            Err(corrupt("the value of another key"))
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;
    use crate::event::RunId;

    #[test]
    fn every_record_is_identified_by_its_key_and_value() {
        let run = RunId::new(1);
        let topic = TopicId::new(2);
        let index = PartitionIndex::new(3);
        for retention in [Retention::Everything, Retention::Latest] {
            let place = PartitionIdentity { run, topic, index, retention };
            for seq in 0..100 {
                let KeyValue { key, value } = place.contents(ClientRef::new(7), seq, 80);
                let found = place.identify(key.as_deref(), value.as_deref());
                assert_eq!(found.map(|found| (found.producer.get(), found.seq)), Ok((7, seq)));
            }
        }
        let place = PartitionIdentity { run, topic, index, retention: Retention::Latest };
        let [one, other] = [0, 1].map(|seq| place.contents(ClientRef::new(7), seq, 80));
        assert!(place.identify(one.key.as_deref(), other.value.as_deref()).is_err());
        assert!(place.identify(None, one.value.as_deref()).is_err());
        let kept = place.contents(ClientRef::new(7), 3, 80);
        assert!(place.identify(kept.key.as_deref(), None).is_err(), "that key is never deleted");
    }

    #[test]
    fn half_of_the_keys_are_deleted_after_two_records() {
        assert_eq!(of_same_key(5).collect::<Vec<_>>(), [1, 5, 9]);
        assert_eq!(of_same_key(12).collect::<Vec<_>>(), [12, 16, 20]);
        let tombstones: Vec<u64> = (0..24).filter(|seq| is_tombstone(*seq)).collect();
        assert_eq!(tombstones, [8, 9, 20, 21]);
    }
}
