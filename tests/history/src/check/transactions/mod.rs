//! Checks transactions: `read_committed` consumers receive all records of a transaction or none.
//!
//! Which of the two follows from the outcome that the producer saw. If that is unknown, the records decide.

use std::collections::BTreeMap;

use super::partition::{Attempt, PartitionState};
use super::reconcile::{PartitionPointNear, StoredRecord};
use super::verdict::{Counts, ViolationKind, Violations};
use crate::event::{At, ClientRef, Outcome, PartitionRef, TransactionEnds};

/// All transactions, in the order in which their producers began them.
#[derive(Default)]
pub(super) struct Transactions(BTreeMap<ClientRef, Vec<Transaction>>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum TransactionOutcome {
    Committed,
    /// Also if the producer never ended it.
    Aborted,
    /// A commit was requested, and its outcome is unknown.
    Unknown,
}

struct Transaction {
    /// The index of its begin event; its records come after it.
    begins: u32,
    /// The index of its end event; `None` while it is open.
    ends: Option<u32>,
    completed: At,
    end: TransactionOutcome,
    /// Its records that any `read_committed` consumer received.
    delivered: RecordSet,
    /// Its records that are in the log, but that the final `read_committed` read passed over.
    withheld: RecordSet,
    /// Its records that the final `read_committed` read did not reach.
    unread: u64,
}

/// Some records of a transaction.
#[derive(Clone, Copy, Default)]
struct RecordSet {
    count: u64,
    first: Option<TransactionRecord>,
}

#[derive(Clone, Copy)]
struct TransactionRecord {
    partition: PartitionRef,
    offset: u64,
    seq: u64,
    event: u32,
}

impl RecordSet {
    fn add(&mut self, record: TransactionRecord) {
        self.count += 1;
        self.first.get_or_insert(record);
    }
}

impl Transactions {
    pub(super) fn begin(&mut self, producer: ClientRef, event: u32) {
        self.0.entry(producer).or_default().push(Transaction {
            begins: event,
            ends: None,
            completed: At::default(),
            end: TransactionOutcome::Aborted,
            delivered: RecordSet::default(),
            withheld: RecordSet::default(),
            unread: 0,
        });
    }

    pub(super) fn is_open(&self, producer: ClientRef) -> bool {
        self.0.get(&producer).and_then(|all| all.last()).is_some_and(|last| last.ends.is_none())
    }

    /// Ends a producer's open transaction; returns whether it had one.
    pub(super) fn end(&mut self, ends: &TransactionEnds, event: u32) -> bool {
        let last = self.0.get_mut(&ends.producer).and_then(|all| all.last_mut());
        let Some(open) = last.filter(|last| last.ends.is_none()) else { return false };
        open.ends = Some(event);
        open.completed = ends.completed;
        open.end = match ends.outcome {
            Outcome::Ok(()) if ends.commits => TransactionOutcome::Committed,
            Outcome::Unknown(_) if ends.commits => TransactionOutcome::Unknown,
            _ => TransactionOutcome::Aborted,
        };
        true
    }

    /// Notes which of a producer's records in a partition `read_committed` consumers received.
    pub(super) fn observe_records(
        &mut self,
        partition: &PartitionState,
        producer: ClientRef,
        attempts: &[Attempt],
        mut stored: &[StoredRecord],
    ) {
        let Some(transactions) = self.0.get_mut(&producer) else { return };
        for attempt in attempts {
            let end = attempt.seq + u64::from(attempt.count);
            stored = &stored[stored.partition_point_near(|stored| stored.seq < attempt.seq)..];
            let (own, rest) = stored.split_at(stored.partition_point_near(|stored| stored.seq < end));
            stored = rest;
            let begun = transactions.partition_point(|transaction| transaction.begins < attempt.event);
            if let Some(transaction) = begun.checked_sub(1).and_then(|last| transactions.get_mut(last)) {
                own.iter().for_each(|record| transaction.observe_records(partition, *record));
            }
        }
    }

    /// Compares each transaction's outcome with what consumers received.
    pub(super) fn check(
        &self,
        partitions: &BTreeMap<PartitionRef, PartitionState>,
        counts: &mut Counts,
        violations: &mut Violations,
    ) {
        let place = |record: TransactionRecord| {
            partitions.get(&record.partition).map(|of| of.place(record.offset)).unwrap_or_default()
        };
        for (producer, transaction) in self
            .0
            .iter()
            .flat_map(|(producer, all)| all.iter().map(move |transaction| (producer, transaction)))
        {
            transaction.count(counts);
            let Some((kind, count, record, text)) = transaction.violation(*producer, place) else { continue };
            violations.add(kind, count, || {
                let events = [Some(transaction.begins), Some(record.event), transaction.ends];
                (place(record), text, events.into_iter().flatten().map(u64::from).collect())
            });
        }
    }

    /// Whether the transaction that a producer had open at `event` was committed, and when it completed;
    /// `None` if that is unknown.
    pub(super) fn outcome(&self, producer: ClientRef, event: u32) -> Option<(bool, At)> {
        let all = self.0.get(&producer)?;
        let begun = all.partition_point(|transaction| transaction.begins < event);
        let transaction = all.get(begun.checked_sub(1)?)?;
        Some((transaction.is_committed()?, transaction.completed))
    }
}

impl Transaction {
    fn observe_records(&mut self, partition: &PartitionState, stored: StoredRecord) {
        let StoredRecord { seq, offset, .. } = stored;
        let Some(slot) = partition.log.get(offset).filter(|_| offset >= partition.trimmed) else { return };
        let record =
            TransactionRecord { partition: partition.declared.partition, offset, seq, event: slot.event };
        let position = partition.committed_read.map_or(0, |read| read.position);
        if slot.is_delivered {
            self.delivered.add(record);
        }
        if offset < position && !slot.is_delivered_finally {
            self.withheld.add(record);
        }
        self.unread += u64::from(offset >= position && !slot.is_delivered);
    }

    fn is_committed(&self) -> Option<bool> {
        match self.end {
            TransactionOutcome::Committed => Some(true),
            TransactionOutcome::Aborted => Some(false),
            TransactionOutcome::Unknown if self.delivered.count > 0 => Some(true),
            TransactionOutcome::Unknown if self.withheld.count > 0 => Some(false),
            TransactionOutcome::Unknown => None,
        }
    }

    fn count(&self, counts: &mut Counts) {
        let total = match self.end {
            TransactionOutcome::Committed => &mut counts.committed,
            TransactionOutcome::Aborted => &mut counts.aborted,
            TransactionOutcome::Unknown => &mut counts.undecided,
        };
        *total += 1;
        if self.end != TransactionOutcome::Aborted {
            counts.delivered += self.delivered.count;
            counts.undelivered += self.unread;
        }
    }

    /// The violation's kind, its count of records or transactions, one of the records, and its text.
    fn violation(
        &self,
        producer: ClientRef,
        place: impl Fn(TransactionRecord) -> String,
    ) -> Option<(ViolationKind, u64, TransactionRecord, String)> {
        let outcome_text = match self.end {
            TransactionOutcome::Committed => "was committed",
            TransactionOutcome::Aborted => "was aborted",
            TransactionOutcome::Unknown => "has an unknown outcome",
        };
        match (self.end, self.delivered.first, self.withheld.first) {
            (TransactionOutcome::Aborted, Some(delivered), _) => {
                let text = format!(
                    "a read_committed consumer received producer {producer}'s record {}, whose transaction {outcome_text}",
                    delivered.seq
                );
                Some((ViolationKind::AbortedRead, self.delivered.count, delivered, text))
            }
            (_, Some(delivered), Some(withheld)) => {
                let text = format!(
                    "producer {producer}'s transaction {outcome_text}; read_committed consumers received its record {} here, but not its record {} at {}",
                    delivered.seq,
                    withheld.seq,
                    place(withheld)
                );
                Some((ViolationKind::TornTransaction, 1, delivered, text))
            }
            (TransactionOutcome::Committed, None, Some(withheld)) => {
                let text = format!(
                    "producer {producer}'s transaction {outcome_text}; read_committed consumers received none of its {} records, such as record {} here",
                    self.withheld.count, withheld.seq
                );
                Some((ViolationKind::LostTransaction, 1, withheld, text))
            }
            _ => None,
        }
    }
}

/// Once all transactions have ended, `read_committed` consumers must reach the log end.
pub(super) fn check_stable_offset(partition: &PartitionState, violations: &mut Violations) {
    let end = |read: Option<super::partition::FinalRead>| read.and_then(|read| read.high_watermark);
    let (Some(stable), Some(end)) = (end(partition.committed_read), end(partition.final_read)) else {
        return;
    };
    if stable >= end {
        return;
    }
    violations.add(ViolationKind::StuckStableOffset, 1, || {
        let first = partition.log.range(stable, end).next();
        let stored = match first.map(|(offset, slot)| (offset, slot.content)) {
            Some((offset, super::log::SlotContent::Record(record))) => {
                format!("; the next record is producer {}'s {} at {offset}", record.producer, record.seq)
            }
            _ => String::new(),
        };
        let text = format!(
            "read_committed consumers are stuck here, although the log ends at {end} and all producers are gone{stored}"
        );
        (partition.place(stable), text, first.map(|(_, slot)| slot.event.into()).into_iter().collect())
    });
}

#[cfg(test)]
mod tests;
