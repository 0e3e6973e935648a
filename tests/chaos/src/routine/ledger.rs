//! What was written to a topic and what was read from it. No routine operation leaves a log in doubt, so these
//! rules are stricter than those of the history checker, which has to allow for faults.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use vltava_model::Offset;

use super::admin::Offsets;
use crate::clients::DriverEvent;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Position {
    pub partition: usize,
    pub offset: Offset,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "offset {} of partition {}", self.offset, self.partition)
    }
}

/// A value is unique, and an application's record also has it as its key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredRecord {
    pub position: Position,
    pub value: String,
}

impl StoredRecord {
    pub fn from_event(event: &DriverEvent) -> Option<Self> {
        let DriverEvent::Record { index, offset, value } = event else { return None };
        let position = Position { partition: *index, offset: *offset };
        Some(Self { position, value: String::from_utf8_lossy(value).into_owned() })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The call has not returned, or has failed.
    Unknown,
    Acknowledged,
    Aborted,
}

struct Entry {
    producer: String,
    /// It rises with each record of the topic.
    number: usize,
    is_idempotent: bool,
    /// Whether it may be stored only once, although it has no order among its producer's records.
    is_unique: bool,
    outcome: Outcome,
    /// Where it was first read.
    position: Option<Position>,
    /// Whether the operator has had it deleted or compacted away.
    is_removed: bool,
}

#[derive(Default)]
pub struct Ledger {
    entries: BTreeMap<String, Entry>,
    log: BTreeMap<Position, String>,
    /// The positions that each reader has received.
    received: BTreeMap<String, BTreeSet<Position>>,
    /// The number of records sent, also to earlier topics of this name.
    sent: usize,
}

impl Ledger {
    /// Returns the value of a record that is about to be sent.
    pub fn register(&mut self, producer: &str, is_idempotent: bool) -> String {
        self.sent += 1;
        let value = format!("{producer}/{}", self.sent);
        let entry = Entry {
            producer: producer.to_owned(),
            number: self.sent,
            is_idempotent,
            is_unique: false,
            outcome: Outcome::Unknown,
            position: None,
            is_removed: false,
        };
        self.entries.insert(value.clone(), entry);
        value
    }

    pub fn resolve(&mut self, value: &str, outcome: Outcome) {
        if let Some(entry) = self.entries.get_mut(value) {
            entry.outcome = outcome;
        }
    }

    /// Forbids duplicates of a record that was not registered as idempotent, also those that were already read.
    pub fn require_unique(&mut self, value: &str) {
        if let Some(entry) = self.entries.get_mut(value) {
            entry.is_unique = true;
        }
    }

    /// Notes a record that a reader has received. The error describes a violation.
    pub fn receive(&mut self, reader: &str, record: &StoredRecord) -> Result<(), String> {
        let StoredRecord { position, value } = record;
        self.received.entry(reader.to_owned()).or_default().insert(*position);
        let Some(entry) = self.entries.get_mut(value) else {
            return Err(format!("{reader} read {value:?}, which nobody wrote, at {position}"));
        };
        let earlier = self.log.entry(*position).or_insert_with(|| value.clone());
        if earlier != value {
            return Err(format!("{position} held {earlier}, and later {value}"));
        }
        let first = *entry.position.get_or_insert(*position);
        if first != *position && entry.is_idempotent {
            return Err(format!("{value} is duplicated, at {first} and at {position}"));
        }
        Ok(())
    }

    pub fn has_received(&self, reader: &str, position: Position) -> bool {
        self.received.get(reader).is_some_and(|positions| positions.contains(&position))
    }

    /// The values that the topic must contain now.
    pub fn required(&self) -> BTreeSet<String> {
        let is_required = |entry: &Entry| entry.outcome == Outcome::Acknowledged && !entry.is_removed;
        self.entries.iter().filter(|(_, entry)| is_required(entry)).map(|(value, _)| value.clone()).collect()
    }

    pub fn acknowledged(&self) -> usize {
        self.entries.values().filter(|entry| entry.outcome == Outcome::Acknowledged).count()
    }

    pub fn remove_before(&mut self, starts: &Offsets) {
        let is_before = |it: Position| starts.get(&it.partition).is_some_and(|start| it.offset < *start);
        for entry in self.entries.values_mut() {
            entry.is_removed |= entry.position.is_some_and(is_before);
        }
    }

    /// Marks each producer's last record in each partition as removed, and returns those records.
    pub fn remove_last_records(&mut self) -> Vec<StoredRecord> {
        let mut last = BTreeMap::new();
        for (position, value) in &self.log {
            let entry = &self.entries[value];
            if !entry.is_removed && entry.producer != OPERATOR {
                let record = StoredRecord { position: *position, value: value.clone() };
                last.insert((entry.producer.clone(), position.partition), record);
            }
        }
        for record in last.values() {
            self.entries.entry(record.value.clone()).and_modify(|entry| entry.is_removed = true);
        }
        last.into_values().collect()
    }

    /// Starts again for a recreated topic, in which no earlier value may appear.
    pub fn clear(&mut self) {
        *self = Self { sent: self.sent, ..Self::default() };
    }

    /// Describes the aborted records that were read, the acknowledged ones that are out of order, and the duplicates of
    /// unique ones.
    pub fn check_log(&self) -> Vec<String> {
        let mut violations = Vec::new();
        let mut latest = BTreeMap::new();
        for (position, value) in &self.log {
            let entry = &self.entries[value];
            if entry.outcome == Outcome::Aborted {
                let readers = self.received.keys().filter(|reader| self.has_received(reader, *position));
                let readers: Vec<&String> = readers.collect();
                violations.push(format!("{value} was aborted, but {readers:?} read it at {position}"));
            } else if let Some(first) = entry.position.filter(|first| entry.is_unique && first != position) {
                violations.push(format!("{value} is duplicated, at {first} and at {position}"));
            } else if entry.outcome == Outcome::Acknowledged
                && entry.is_idempotent
                && let Some(before) = latest.insert((&entry.producer, position.partition), entry.number)
                && before > entry.number
            {
                violations.push(format!("{value} is at {position}, after its producer's record {before}"));
            }
        }
        violations
    }
}

/// The producer of the operator's own records.
pub const OPERATOR: &str = "operator";

#[cfg(test)]
mod tests {
    use super::*;

    fn write(ledger: &mut Ledger, is_idempotent: bool, outcome: Outcome) -> String {
        let value = ledger.register("producer", is_idempotent);
        ledger.resolve(&value, outcome);
        value
    }

    fn read(ledger: &mut Ledger, value: &str, offset: u64) -> Result<(), String> {
        let position = Position { partition: 0, offset: Offset::new(offset) };
        ledger.receive("reader", &StoredRecord { position, value: value.to_owned() })
    }

    #[test]
    fn only_a_producer_without_idempotence_may_store_a_record_twice() {
        let mut ledger = Ledger::default();
        let exact = write(&mut ledger, true, Outcome::Unknown);
        let plain = write(&mut ledger, false, Outcome::Acknowledged);
        assert_eq!(read(&mut ledger, &exact, 0), Ok(()));
        assert_eq!(read(&mut ledger, &exact, 0), Ok(()));
        assert!(read(&mut ledger, &exact, 1).is_err_and(|text| text.contains("duplicated")));
        assert_eq!(read(&mut ledger, &plain, 2), Ok(()));
        assert_eq!(read(&mut ledger, &plain, 3), Ok(()));
    }

    #[test]
    fn replaced_invented_and_resurrected_records_are_violations() {
        let mut ledger = Ledger::default();
        let first = write(&mut ledger, true, Outcome::Acknowledged);
        let second = write(&mut ledger, true, Outcome::Acknowledged);
        assert_eq!(read(&mut ledger, &first, 0), Ok(()));
        assert!(read(&mut ledger, &second, 0).is_err());
        assert!(read(&mut ledger, "invented", 1).is_err());
        ledger.clear();
        write(&mut ledger, true, Outcome::Acknowledged);
        assert!(read(&mut ledger, &first, 0).is_err());
    }

    #[test]
    fn aborted_and_reordered_records_are_violations() {
        let mut ledger = Ledger::default();
        let first = write(&mut ledger, true, Outcome::Acknowledged);
        let second = write(&mut ledger, true, Outcome::Acknowledged);
        let aborted = write(&mut ledger, true, Outcome::Aborted);
        read(&mut ledger, &second, 0).unwrap();
        assert_eq!(ledger.check_log().len(), 0);
        read(&mut ledger, &first, 1).unwrap();
        assert_eq!(ledger.check_log().len(), 1);
        read(&mut ledger, &aborted, 2).unwrap();
        assert_eq!(ledger.check_log().len(), 2);
    }

    #[test]
    fn an_acknowledged_record_is_required_until_the_operator_removes_it() {
        let mut ledger = Ledger::default();
        let values = [0, 1, 2].map(|offset| {
            let value = write(&mut ledger, true, Outcome::Acknowledged);
            read(&mut ledger, &value, offset).unwrap();
            value
        });
        write(&mut ledger, true, Outcome::Unknown);
        assert_eq!(ledger.required(), values.clone().into());
        ledger.remove_before(&[(0, Offset::new(1))].into());
        assert_eq!(ledger.remove_last_records()[0].value, values[2]);
        assert_eq!(ledger.required(), [values[1].clone()].into());
    }

    #[test]
    fn a_duplicate_counts_once_its_record_is_required_to_be_unique() {
        let mut ledger = Ledger::default();
        let value = write(&mut ledger, false, Outcome::Acknowledged);
        assert_eq!([0, 1].map(|offset| read(&mut ledger, &value, offset)), [Ok(()), Ok(())]);
        assert!(ledger.check_log().is_empty());
        ledger.require_unique(&value);
        assert_eq!(ledger.check_log().len(), 1);
    }
}
