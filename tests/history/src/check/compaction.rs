//! Decides which records a compacted partition may lack in the end: tombstones, and records that a later one
//! of their key may have replaced. An earlier record must not then be the key's last one, or a deleted key or
//! an old value would be back.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use super::log::{Log, ReadBy, RecordId, Slot, SlotContent};
use super::partition::{Attempt, AttemptOutcome};
use crate::event::{ClientRef, Retention};
use crate::keys;

#[derive(Default)]
pub(super) struct Compaction {
    /// Each producer's sequence numbers that may have been written, including those of unknown outcome;
    /// ascending.
    written: HashMap<ClientRef, Vec<Range<u64>>>,
    /// The records in the final log.
    remaining: HashSet<(ClientRef, u64)>,
}

impl Compaction {
    /// `None` for a partition that is not compacted.
    pub(super) fn of(
        retention: Retention,
        attempts: &HashMap<ClientRef, Vec<Attempt>>,
        log: &Log,
    ) -> Option<Self> {
        if retention != Retention::Latest {
            return None;
        }
        let mut compaction = Self::default();
        for (producer, attempts) in attempts {
            let attempts = attempts.iter().filter(|attempt| attempt.outcome != AttemptOutcome::Failed);
            let ranges = attempts.map(|attempt| attempt.seq..attempt.seq + u64::from(attempt.count));
            let mut ranges: Vec<_> = ranges.collect();
            ranges.sort_unstable_by_key(|range| range.start);
            compaction.written.insert(*producer, ranges);
        }
        for (_, slot) in log.iter().filter(|(_, slot)| slot.read_by == ReadBy::Final) {
            if let SlotContent::Record(id) = slot.content {
                compaction.remaining.insert((id.producer, id.seq));
            }
        }
        Some(compaction)
    }

    /// Whether a record deletes its key, or a later one may have replaced it.
    fn is_removable(&self, producer: ClientRef, seq: u64) -> bool {
        let ranges = self.written.get(&producer).map_or(&[][..], Vec::as_slice);
        let is_written = |seq: u64| {
            let before = ranges.partition_point(|range| range.start <= seq);
            ranges[..before].last().is_some_and(|range| range.contains(&seq))
        };
        keys::is_tombstone(seq) || keys::of_same_key(seq).any(|other| other > seq && is_written(other))
    }

    /// Whether compaction may have removed a record.
    pub(super) fn may_be_missing(&self, producer: ClientRef, seq: u64) -> bool {
        self.is_removable(producer, seq) && self.older_survivor(producer, seq).is_none()
    }

    /// Counts the records in `offsets` that every consumer must have received. The others may be compacted
    /// away on one replica and not on another.
    pub(super) fn count_permanent(&self, log: &Log, offsets: Range<u64>) -> u64 {
        let is_permanent = |slot: &Slot| match slot.content {
            SlotContent::Record(RecordId { producer, seq }) => {
                slot.read_by == ReadBy::Final && !self.is_removable(producer, seq)
            }
            SlotContent::Invalid => false,
        };
        log.range(offsets.start, offsets.end).filter(|(_, slot)| is_permanent(slot)).count() as u64
    }

    /// The key's last record in the final log, if it is older than `seq`.
    pub(super) fn older_survivor(&self, producer: ClientRef, seq: u64) -> Option<u64> {
        let last = keys::of_same_key(seq).rfind(|other| self.remaining.contains(&(producer, *other)));
        last.filter(|last| *last < seq)
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{Offset, PartitionIndex, TopicId};

    use crate::check::{Options, ViolationKind, check_events};
    use crate::event::*;

    const WRITER: ClientRef = ClientRef::new(0);
    const PARTITION: PartitionRef = PartitionRef::new(0);

    /// The violations if `written` (sequence number, is acked) went to the offsets of those numbers, and
    /// `remaining` is the final log.
    fn violations_of(written: &[(u64, bool)], remaining: &[u64]) -> Vec<ViolationKind> {
        let mut events = vec![
            Event::Client(Client { client: WRITER, name: "w".to_owned(), role: Role::IdempotentProducer }),
            Event::Partition(Partition {
                partition: PARTITION,
                topic: TopicId::new(1),
                name: "t".to_owned(),
                index: PartitionIndex::new(0),
                retention: Retention::Latest,
            }),
        ];
        for (seq, is_acked) in written {
            let acked = Outcome::Ok(Some(Offset::new(*seq)));
            events.push(Event::Produce(Produce {
                producer: WRITER,
                partition: PARTITION,
                seq: *seq,
                count: 1,
                acks: Acks::All,
                invoked: At::default(),
                completed: At::default(),
                outcome: if *is_acked { acked } else { Outcome::Unknown("no response".to_owned()) },
            }));
        }
        let seen = |seq: &u64| PolledRecords::Records {
            offset: Offset::new(*seq),
            producer: WRITER,
            seq: *seq,
            count: 1,
        };
        events.push(Event::Poll(Poll {
            consumer: ClientRef::new(1),
            partition: PARTITION,
            reading: Reading::Final,
            invoked: At::default(),
            completed: At::default(),
            high_watermark: Some(Offset::new(written.len() as u64)),
            log_start: None,
            seen: remaining.iter().map(seen).collect(),
        }));
        check_events(&events, Options::default()).violations.counts().map(|(kind, _)| kind).collect()
    }

    #[test]
    fn each_key_keeps_its_last_value_and_a_deleted_key_stays_deleted() {
        let all: Vec<(u64, bool)> = (0..12).map(|seq| (seq, true)).collect();
        for good in [&[10, 11][..], &[8, 9, 10, 11], &[4, 5, 6, 7, 8, 9, 10, 11], &[3, 7, 10, 11]] {
            assert_eq!(violations_of(&all, good), [], "{good:?}");
        }
        assert_eq!(violations_of(&all, &[11]), [ViolationKind::LostWrite], "the last value of a key");
        assert_eq!(violations_of(&all, &[6, 11]), [ViolationKind::LostWrite], "an old value in its place");
        assert_eq!(violations_of(&all, &[4, 10, 11]), [ViolationKind::LostWrite], "a deleted key is back");
        assert_eq!(violations_of(&all, &[0, 8, 10, 11]), [], "the key is still deleted");
    }

    #[test]
    fn a_record_of_unknown_outcome_may_have_replaced_others() {
        let mut all: Vec<(u64, bool)> = (0..12).map(|seq| (seq, true)).collect();
        (all[8].1, all[10].1) = (false, false);
        assert_eq!(violations_of(&all, &[11]), []);
        assert_eq!(violations_of(&all, &[4, 6, 11]), []);
        assert_eq!(violations_of(&all, &[0, 6, 11]), [ViolationKind::LostWrite]);
    }
}
