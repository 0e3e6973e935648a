//! Compares the records of one partition in two clusters. The caller supplies them in offset order.
//!
//! The clusters compact independently, so in a compacted topic a record may be on one side only, as long as
//! each key ends with the same record. If there are too many keys to track, a pass covers only a range of
//! their hashes, and the caller reads the partition again for the rest.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::RangeInclusive;

use vltava_model::Offset;
use vltava_model::batch::Record;

/// Fits a hash table of about 40 MB.
const KEYS_MAX: usize = 900_000;

/// Why a record may be absent from one side.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cleanup {
    None,
    Compaction,
    /// A scheduled topic drops the records that it has delivered.
    Delivery,
}

#[derive(Default, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// The records that are identical on both sides.
    pub records: u64,
    pub differences: u64,
    /// The lowest offset with a difference, and its description.
    pub first: Option<(Offset, &'static str)>,
}

impl Outcome {
    pub(super) fn add_difference(&mut self, offset: Offset, description: &'static str) {
        self.differences += 1;
        if self.first.is_none_or(|(first, _)| offset < first) {
            self.first = Some((offset, description));
        }
    }
}

/// The offset of a key's last value on each side; `None` if the key is absent or deleted.
#[derive(Default)]
struct LastValues {
    source: Option<Offset>,
    local: Option<Offset>,
}

pub struct Comparison {
    cleanup: Cleanup,
    hasher: RandomState,
    hashes: RangeInclusive<u64>,
    keys: HashMap<u64, LastValues>,
    keys_max: usize,
    pub outcome: Outcome,
}

impl Comparison {
    pub fn new(cleanup: Cleanup) -> Self {
        Self {
            cleanup,
            hasher: RandomState::new(),
            hashes: 0..=u64::MAX,
            keys: HashMap::new(),
            keys_max: KEYS_MAX,
            outcome: Outcome::default(),
        }
    }

    /// Takes what the two sides have at one offset.
    pub fn add(&mut self, source: Option<&Record>, local: Option<&Record>) {
        let is_first_pass = *self.hashes.start() == 0;
        match (source, local) {
            (Some(source), Some(local)) if is_first_pass => match difference(source, local) {
                Some(description) => self.outcome.add_difference(source.offset, description),
                None => self.outcome.records += 1,
            },
            (Some(record), None) if self.cleanup == Cleanup::None => {
                self.outcome.add_difference(record.offset, "the record is missing from the mirror");
            }
            (None, Some(record)) if self.cleanup == Cleanup::None => {
                self.outcome.add_difference(record.offset, "the record is missing from the source");
            }
            _ => {}
        }
        if self.cleanup == Cleanup::Compaction {
            self.track(source, |values| &mut values.source);
            self.track(local, |values| &mut values.local);
        }
    }

    fn track(&mut self, record: Option<&Record>, side: fn(&mut LastValues) -> &mut Option<Offset>) {
        // Compaction discards records without a key.
        let Some(record) = record.filter(|record| record.key.is_some()) else { return };
        let hash = self.hasher.hash_one(&record.key);
        if self.hashes.contains(&hash) {
            *side(self.keys.entry(hash).or_default()) = record.value.is_some().then_some(record.offset);
        }
        while self.keys.len() > self.keys_max {
            self.hashes = *self.hashes.start()..=self.hashes.start().midpoint(*self.hashes.end());
            self.keys.retain(|hash, _| self.hashes.contains(hash));
        }
    }

    pub fn has_unequal_keys(&self) -> bool {
        self.keys.values().any(|values| values.source != values.local)
    }

    /// Takes a record after the compared range. Compaction may have removed its key's earlier values.
    pub fn supersede(&mut self, record: &Record) {
        self.keys.remove(&self.hasher.hash_one(&record.key));
    }

    /// Returns whether the comparison is complete. Otherwise it needs the same records again.
    pub fn finish_pass(&mut self) -> bool {
        for (_, LastValues { source, local }) in self.keys.drain() {
            match source.max(local) {
                Some(offset) if source > local => {
                    self.outcome.add_difference(offset, "the mirror lacks this last value of a key")
                }
                Some(offset) if source < local => {
                    self.outcome.add_difference(offset, "the mirror has a value that the source has deleted")
                }
                _ => {}
            }
        }
        let Some(next) = self.hashes.end().checked_add(1) else { return true };
        self.hashes = next..=u64::MAX;
        false
    }
}

fn difference(source: &Record, local: &Record) -> Option<&'static str> {
    if source.key != local.key {
        Some("the keys differ")
    } else if source.value != local.value {
        Some("the values differ")
    } else if source.headers != local.headers {
        Some("the headers differ")
    } else {
        (source.timestamp_ms != local.timestamp_ms).then_some("the timestamps differ")
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use vltava_model::batch::RecordHeader;

    use super::*;

    fn record(offset: u64, key: &str, value: Option<&'static str>) -> Record {
        Record {
            offset: Offset::new(offset),
            timestamp_ms: 7,
            key: Some(key.to_owned().into()),
            value: value.map(Bytes::from),
            headers: Vec::new(),
        }
    }

    fn compare(cleanup: Cleanup, source: &[Record], local: &[Record], later: &[Record]) -> Outcome {
        let mut comparison = Comparison { keys_max: 8, ..Comparison::new(cleanup) };
        loop {
            for offset in (0..100).map(Offset::new) {
                let [source, local] =
                    [source, local].map(|side| side.iter().find(|record| record.offset == offset));
                comparison.add(source, local);
                assert!(comparison.keys.len() <= 8);
            }
            later.iter().for_each(|record| comparison.supersede(record));
            if comparison.finish_pass() {
                return comparison.outcome;
            }
        }
    }

    #[test]
    fn every_field_of_a_record_is_compared() {
        let source = [record(3, "k", Some(""))];
        for (local, expected) in [
            (record(3, "x", Some("")), "keys"),
            (record(3, "k", None), "values"),
            (Record { headers: vec![RecordHeader::new("h", None)], ..source[0].clone() }, "headers"),
            (Record { timestamp_ms: 8, ..source[0].clone() }, "timestamps"),
            (record(4, "k", Some("")), "missing from the mirror"),
            (record(2, "k", Some("")), "missing from the source"),
        ] {
            let outcome = compare(Cleanup::None, &source, &[local], &[]);
            assert!(
                outcome.first.is_some_and(|(_, text)| text.contains(expected)),
                "{expected}: {outcome:?}"
            );
        }
        assert_eq!(
            compare(Cleanup::None, &source, &source, &[]),
            Outcome { records: 1, ..Outcome::default() }
        );
    }

    #[test]
    fn compacted_logs_are_equal_if_each_key_ends_with_the_same_record() {
        let log = [
            record(0, "a", Some("1")),
            record(1, "b", Some("1")),
            record(2, "a", Some("2")),
            record(3, "b", None),
        ];
        let compacted = &log[2..3];
        assert_eq!(compare(Cleanup::Compaction, &log, compacted, &[]).differences, 0);
        assert_eq!(compare(Cleanup::Compaction, compacted, &log, &[]).differences, 0);
        for source in [&log[..], compacted] {
            let missed_tombstone = compare(Cleanup::Compaction, source, &log[..3], &[]);
            assert_eq!(missed_tombstone.first.map(|(offset, _)| offset.get()), Some(1));
        }
        assert_eq!(
            compare(Cleanup::Compaction, &[], &log[..2], &log[2..]).differences,
            0,
            "overwritten later"
        );
    }

    #[test]
    fn many_keys_are_compared_in_passes_and_counted_once() {
        let log: Vec<_> = (0..100).map(|offset| record(offset, &offset.to_string(), Some("v"))).collect();
        let outcome = compare(Cleanup::Compaction, &log, &log[..60], &[]);
        assert_eq!((outcome.records, outcome.differences), (60, 40));
    }
}
