//! What was scheduled and what has appeared in the target. A record's value is its place in the history.

use std::ops::RangeInclusive;

/// How far the brokers' time may be ahead of the clients': they learn each other's from messages.
const CLOCK_LEAD_MS: i64 = 50;

/// A record that is due later than this after it was sent waits until the run has ended.
pub const FAR_MS: i64 = 86_400_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Due {
    At(i64),
    After(i64),
}

/// Whether a record is in its topic, and committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// By this time.
    Written(i64),
    Unknown,
    NotWritten,
}

#[derive(Clone, Debug)]
pub struct Scheduled {
    pub sent_ms: i64,
    pub due: Due,
    pub fate: Fate,
    /// The fate of the record that replaces or cancels it.
    pub replacement: Fate,
    /// When a reader first had it.
    pub seen_ms: Option<i64>,
    /// How often the final read has found it.
    pub copies: u32,
}

impl Scheduled {
    fn is_far(&self) -> bool {
        match self.due {
            Due::At(due_ms) => due_ms - self.sent_ms >= FAR_MS,
            Due::After(delay_ms) => delay_ms >= FAR_MS,
        }
    }

    fn is_certain(&self) -> bool {
        matches!(self.fate, Fate::Written(_)) && self.replacement == Fate::NotWritten
    }
}

#[derive(Debug)]
pub struct History {
    pub records: Vec<Scheduled>,
    clock_lag_ms: i64,
}

impl History {
    pub fn new(clock_lag_ms: i64) -> Self {
        Self { records: Vec::new(), clock_lag_ms }
    }

    /// Returns the record's place. Its fate is unknown until its producer says otherwise.
    pub fn add(&mut self, sent_ms: i64, due: Due) -> usize {
        let (fate, replacement) = (Fate::Unknown, Fate::NotWritten);
        self.records.push(Scheduled { sent_ms, due, fate, replacement, seen_ms: None, copies: 0 });
        self.records.len() - 1
    }

    /// Whether the final read has yet to find a record that must come.
    pub fn has_missing(&self) -> bool {
        self.records.iter().any(|it| it.is_certain() && !it.is_far() && it.copies == 0)
    }

    /// How many records wait when all others are delivered.
    pub fn waiting(&self) -> RangeInclusive<u64> {
        let far = || self.records.iter().filter(|it| it.is_far());
        let may_wait =
            |it: &&Scheduled| it.fate != Fate::NotWritten && !matches!(it.replacement, Fate::Written(_));
        far().filter(|it| it.is_certain()).count() as u64..=far().filter(may_wait).count() as u64
    }

    fn violation(&self, record: &Scheduled) -> Option<&'static str> {
        let earliest_ms = match record.due {
            Due::At(due_ms) => due_ms,
            Due::After(delay_ms) => record.sent_ms + delay_ms - self.clock_lag_ms,
        } - CLOCK_LEAD_MS;
        let is_replaced_in_time = matches!(record.replacement, Fate::Written(at_ms) if at_ms < earliest_ms);
        match (record.seen_ms, record.copies) {
            (None, _) => (record.is_certain() && !record.is_far()).then_some("was never delivered"),
            (Some(_), 0) => Some("was read from the target, and is no longer there"),
            (Some(_), 2..) => Some("was delivered more than once"),
            (Some(_), 1) if record.fate == Fate::NotWritten => {
                Some("was delivered, though it was not committed")
            }
            (Some(_), 1) if is_replaced_in_time => {
                Some("was delivered, though it was replaced before it was due")
            }
            (Some(seen_ms), 1) => (seen_ms < earliest_ms).then_some("was delivered early"),
        }
    }

    /// After the final read.
    pub fn check(&self) -> Vec<String> {
        let describe = |(place, record): (usize, &Scheduled)| {
            Some(format!("scheduled record {place} {}: {record:?}", self.violation(record)?))
        };
        self.records.iter().enumerate().filter_map(describe).collect()
    }

    pub fn summary(&self) -> String {
        let count = |counts: fn(&Scheduled) -> bool| self.records.iter().filter(|it| counts(it)).count();
        format!(
            "of {} scheduled records {} were delivered, {} replaced or cancelled, {} aborted or refused, and {} wait",
            self.records.len(),
            count(|it| it.copies > 0),
            count(|it| it.copies == 0 && matches!(it.replacement, Fate::Written(_))),
            count(|it| it.fate == Fate::NotWritten),
            self.waiting().start(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_violation_is_found() {
        let (fate, replacement) = (Fate::Written(1_010), Fate::NotWritten);
        let due = Due::After(5_000);
        let good = || Scheduled { sent_ms: 1_000, due, fate, replacement, seen_ms: Some(6_000), copies: 1 };
        let absent = || Scheduled { seen_ms: None, copies: 0, ..good() };
        for (record, violation) in [
            (good(), None),
            (Scheduled { seen_ms: Some(5_500), ..good() }, None),
            (Scheduled { replacement: Fate::Written(7_000), ..good() }, None),
            (Scheduled { replacement: Fate::Unknown, ..absent() }, None),
            (Scheduled { fate: Fate::Unknown, ..absent() }, None),
            (Scheduled { due: Due::After(FAR_MS), ..absent() }, None),
            (absent(), Some("never")),
            (Scheduled { copies: 0, ..good() }, Some("no longer")),
            (Scheduled { copies: 2, ..good() }, Some("more than once")),
            (Scheduled { fate: Fate::NotWritten, ..good() }, Some("not committed")),
            (Scheduled { replacement: Fate::Written(2_000), ..good() }, Some("replaced")),
            (Scheduled { seen_ms: Some(4_000), ..good() }, Some("early")),
            (Scheduled { due: Due::At(6_100), ..good() }, Some("early")),
        ] {
            let found = History::new(1_000).violation(&record);
            assert_eq!(found.is_some(), violation.is_some(), "{record:?}: {found:?}");
            assert!(found.zip(violation).is_none_or(|(found, part)| found.contains(part)), "{found:?}");
        }
    }
}
