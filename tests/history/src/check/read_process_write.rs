//! Checks read-process-write loops: each input record has its result in exactly one committed transaction,
//! which also commits the group's offset past it.

use super::groups::OffsetFetch;
use super::partition::PartitionState;
use super::transactions::Transactions;
use super::verdict::{ViolationKind, Violations};
use crate::event::{At, ClientRef};

/// A group's offset `to` in a transaction that holds the results of the records `from..to`.
#[derive(Clone, Copy)]
pub(super) struct TransactionalOffset {
    pub producer: ClientRef,
    pub from: u64,
    pub to: u64,
    pub event: u32,
}

/// The offset at which a group resumed.
struct ResumePoint {
    offset: u64,
    event: u32,
    description: String,
}

/// Compares a group's committed transactions with each other, and with the last fetched offset.
pub(super) fn check(
    place: &str,
    sent: &[TransactionalOffset],
    last_fetch: Option<&OffsetFetch>,
    (partition, transactions): (&PartitionState, &Transactions),
    violations: &mut Violations,
) {
    let mut committed = Vec::new();
    let mut ended = At::default();
    for sent in sent {
        // If one transaction's outcome is unknown, nothing after it can be judged.
        let Some((is_committed, completed)) = transactions.outcome(sent.producer, sent.event) else { return };
        ended = ended.max(completed);
        if is_committed {
            committed.push(*sent);
        }
    }
    committed.sort_by_key(|sent| (sent.from, sent.to));
    let mut last: Option<TransactionalOffset> = None;
    for now in committed {
        let description = format!("producer {}'s transaction has those from {} on", now.producer, now.from);
        compare(
            place,
            last,
            &ResumePoint { offset: now.from, event: now.event, description },
            partition,
            violations,
        );
        last = last.filter(|last| last.to > now.to).or(Some(now));
    }
    if let Some(last_fetch) = last_fetch.filter(|last_fetch| last_fetch.invoked > ended) {
        let offset = last_fetch.offset.unwrap_or(partition.trimmed);
        let description = format!("a member fetched the committed offset {offset}");
        compare(
            place,
            last,
            &ResumePoint { offset, event: last_fetch.event, description },
            partition,
            violations,
        );
    }
}

/// The group must resume right after the last committed results.
fn compare(
    place: &str,
    last: Option<TransactionalOffset>,
    next: &ResumePoint,
    partition: &PartitionState,
    violations: &mut Violations,
) {
    let count = |from, to| match partition.committed_read {
        Some(_) => partition.count_delivered(from, to),
        None => partition.count_stored(from, to),
    };
    let expected = last.map_or(partition.trimmed, |last| last.to).max(partition.trimmed);
    let events = || last.map(|last| last.event.into()).into_iter().chain([next.event.into()]).collect();
    if let Some(last) = last.filter(|last| next.offset < last.to) {
        violations.add(ViolationKind::ResultsWithoutOffsets, count(next.offset, last.to), || {
            let text = format!(
                "producer {}'s committed transaction has the results of the records from {} to {}, but {}",
                last.producer,
                last.from,
                last.to - 1,
                next.description
            );
            (place.to_owned(), text, events())
        });
    } else if next.offset > expected {
        violations.add(ViolationKind::OffsetsWithoutResults, count(expected, next.offset), || {
            let text = format!(
                "no committed transaction has the results of the records from {expected} to {}, but {}",
                next.offset - 1,
                next.description
            );
            (place.to_owned(), text, events())
        });
    }
}
