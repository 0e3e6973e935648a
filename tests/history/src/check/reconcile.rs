//! Compares one partition's produce outcomes with its log, once the history is complete.

use std::collections::HashMap;

use super::compaction::Compaction;
use super::log::{ReadBy, RecordId, SlotContent};
use super::partition::{Attempt, AttemptOutcome, PartitionState};
use super::transactions::Transactions;
use super::verdict::{Counts, ViolationKind, Violations};
use crate::event::ClientRef;

/// Facts from the rest of the history.
pub(super) struct PartitionContext<'a> {
    /// Whether the topic was deleted, or may have been.
    pub is_deleted: bool,
    /// Whether a client's records must be in order and without duplicates.
    pub is_idempotent: &'a dyn Fn(ClientRef) -> bool,
}

/// A record in the log.
#[derive(Clone, Copy)]
pub(super) struct StoredRecord {
    pub seq: u64,
    pub offset: u64,
    pub event: u32,
}

/// Offsets without a record, and how many of them another violation or count explains.
struct Hole {
    from: u64,
    to: u64,
    explained: u64,
}

struct Reconciler<'a> {
    partition: &'a PartitionState,
    context: &'a PartitionContext<'a>,
    compaction: Option<Compaction>,
    holes: Vec<Hole>,
    counts: &'a mut Counts,
    violations: &'a mut Violations,
}

/// Consumes the partition's attempts.
pub(super) fn check(
    partition: &mut PartitionState,
    context: &PartitionContext<'_>,
    transactions: &mut Transactions,
    counts: &mut Counts,
    violations: &mut Violations,
) {
    let mut attempts = std::mem::take(&mut partition.attempts);
    let compaction = Compaction::of(partition.declared.retention, &attempts, &partition.log);
    let mut reconciler = Reconciler { partition, context, compaction, holes: Vec::new(), counts, violations };
    let mut stored = reconciler.scan_log();
    let mut producers: Vec<ClientRef> = attempts.keys().chain(stored.keys()).copied().collect();
    producers.sort_unstable();
    producers.dedup();
    for producer in producers {
        let mut attempts = attempts.remove(&producer).unwrap_or_default();
        let mut stored = stored.remove(&producer).unwrap_or_default();
        // Both are nearly in order already.
        attempts.sort_by_key(|attempt| attempt.seq);
        stored.sort_by_key(|stored| (stored.seq, stored.offset));
        reconciler.check_producer(producer, &attempts, &stored);
        if !context.is_deleted {
            transactions.observe_records(reconciler.partition, producer, &attempts, &stored);
        }
    }
    reconciler.report_holes();
    reconciler.report_skips();
}

impl Reconciler<'_> {
    /// Reports records that were read but are missing from the final log, and groups the others by producer.
    fn scan_log(&mut self) -> HashMap<ClientRef, Vec<StoredRecord>> {
        let partition = self.partition;
        let mut stored: HashMap<ClientRef, Vec<StoredRecord>> = HashMap::new();
        let mut next = partition.trimmed;
        let mut uncommitted = Vec::new();
        for (offset, slot) in partition.log.iter() {
            let is_covered = partition.final_read.is_some_and(|read| read.covers(offset));
            if is_covered && slot.read_by == ReadBy::Along && offset >= partition.trimmed {
                if matches!(slot.content, SlotContent::Record(record) if self.was_removed(record.producer, record.seq))
                {
                    continue;
                }
                uncommitted.push(offset);
                let event = slot.event;
                self.violations.add(ViolationKind::UncommittedRead, 1, || {
                    let text = match slot.content {
                        SlotContent::Record(RecordId { producer, seq }) => {
                            format!(
                                "producer {producer}'s record {seq} was read, but is not in the final log"
                            )
                        }
                        SlotContent::Invalid => "an invalid record was read, and is gone".to_owned(),
                    };
                    (partition.place(offset), text, vec![u64::from(event)])
                });
                continue;
            }
            // Compaction leaves holes, and so do transactions: their markers are not records.
            let is_contiguous = self.compaction.is_none() && !partition.has_markers;
            if partition.final_read.is_some() && offset > next && is_contiguous {
                self.holes.push(Hole { from: next, to: offset, explained: 0 });
            }
            next = next.max(offset + 1);
            if let SlotContent::Record(RecordId { producer, seq }) = slot.content {
                stored.entry(producer).or_default().push(StoredRecord { seq, offset, event: slot.event });
            }
        }
        uncommitted.into_iter().for_each(|offset| self.explain_hole(offset));
        stored
    }

    /// Whether compaction may have removed a record.
    fn was_removed(&self, producer: ClientRef, seq: u64) -> bool {
        self.compaction.as_ref().is_some_and(|compaction| compaction.may_be_missing(producer, seq))
    }

    /// Notes that the missing record at `offset` is accounted for, so that it is not reported as a hole too.
    fn explain_hole(&mut self, offset: u64) {
        let at = self.holes.partition_point(|hole| hole.to <= offset);
        if let Some(hole) = self.holes.get_mut(at).filter(|hole| hole.from <= offset) {
            hole.explained += 1;
        }
    }

    /// Compares one producer's attempts with its stored records; both are sorted by sequence number.
    fn check_producer(&mut self, producer: ClientRef, attempts: &[Attempt], mut stored: &[StoredRecord]) {
        let is_idempotent = (self.context.is_idempotent)(producer);
        self.check_order(producer, is_idempotent, stored);
        let mut next = 0;
        for attempt in attempts {
            if attempt.seq < next {
                self.report_malformed(producer, attempt);
            }
            for at in (next.saturating_sub(attempt.seq))..u64::from(attempt.count) {
                let seq = attempt.seq + at;
                let unsent = stored.partition_point_near(|stored| stored.seq < seq);
                let (unsent, rest) = stored.split_at(unsent);
                let (found, rest) = rest.split_at(rest.partition_point_near(|stored| stored.seq == seq));
                stored = rest;
                self.report_phantoms(producer, unsent);
                self.check_duplicates(producer, is_idempotent, found, attempt);
                self.check_record(producer, attempt, at, found);
            }
            next = next.max(attempt.seq + u64::from(attempt.count));
        }
        self.report_phantoms(producer, stored);
    }

    fn report_malformed(&mut self, producer: ClientRef, attempt: &Attempt) {
        self.violations.add(ViolationKind::Malformed, 1, || {
            let text = format!("producer {producer}'s record {} has two outcomes", attempt.seq);
            (self.partition.name(), text, vec![u64::from(attempt.event)])
        });
    }

    /// The first occurrences of records must be in sequence order.
    fn check_order(&mut self, producer: ClientRef, is_idempotent: bool, stored: &[StoredRecord]) {
        let mut last: Option<StoredRecord> = None;
        for now in stored {
            let Some(before) = last.filter(|last| last.seq != now.seq) else {
                last = last.or(Some(*now));
                continue;
            };
            last = Some(*now);
            if now.offset > before.offset {
                continue;
            }
            if !is_idempotent {
                self.counts.reordered += 1;
                continue;
            }
            self.violations.add(ViolationKind::Reorder, 1, || {
                let text = format!(
                    "producer {producer}'s record {} is stored before its record {}, which is at {}",
                    now.seq, before.seq, before.offset
                );
                let events = vec![u64::from(before.event), u64::from(now.event)];
                (self.partition.place(now.offset), text, events)
            });
        }
    }

    fn report_phantoms(&mut self, producer: ClientRef, unsent: &[StoredRecord]) {
        for stored in unsent {
            self.violations.add(ViolationKind::Phantom, 1, || {
                let text = format!("producer {producer} never sent a record {}", stored.seq);
                (self.partition.place(stored.offset), text, vec![u64::from(stored.event)])
            });
        }
    }

    fn check_duplicates(
        &mut self,
        producer: ClientRef,
        is_idempotent: bool,
        found: &[StoredRecord],
        attempt: &Attempt,
    ) {
        let [first, duplicates @ ..] = found else { return };
        if !is_idempotent {
            self.counts.repeated += duplicates.len() as u64;
            return;
        }
        for duplicate in duplicates {
            self.violations.add(ViolationKind::Duplicate, 1, || {
                let text =
                    format!("producer {producer}'s record {} is also stored at {}", first.seq, first.offset);
                let events =
                    vec![u64::from(attempt.event), u64::from(first.event), u64::from(duplicate.event)];
                (self.partition.place(duplicate.offset), text, events)
            });
        }
    }

    /// Compares one record's outcome with the offsets at which it is stored.
    fn check_record(&mut self, producer: ClientRef, attempt: &Attempt, at: u64, found: &[StoredRecord]) {
        let seq = attempt.seq + at;
        match (attempt.outcome, found) {
            (AttemptOutcome::Acked(base), [_, ..]) => {
                let acked = base + at;
                if found.iter().any(|stored| stored.offset == acked) {
                    self.counts.verified += 1;
                    return;
                }
                self.explain_hole(acked);
                let stored = found[0];
                self.violations.add(ViolationKind::InconsistentOffset, 1, || {
                    let text = format!(
                        "producer {producer}'s record {seq} is stored here, but was acknowledged at {acked}"
                    );
                    let events = vec![u64::from(attempt.event), u64::from(stored.event)];
                    (self.partition.place(stored.offset), text, events)
                });
            }
            (AttemptOutcome::Acked(base), []) => self.check_missing(producer, seq, base + at, attempt),
            (AttemptOutcome::AckedSomewhere, [_, ..]) => self.counts.verified += 1,
            (AttemptOutcome::AckedSomewhere, []) => self.check_missing_without_offset(producer, seq, attempt),
            (AttemptOutcome::Unanswered, _) => {}
            (AttemptOutcome::Unknown, []) => self.counts.unknown_absent += 1,
            (AttemptOutcome::Unknown, _) => self.counts.unknown_appeared += 1,
            (AttemptOutcome::Failed, []) => {}
            (AttemptOutcome::Failed, [stored, ..]) => self.violations.add(ViolationKind::Phantom, 1, || {
                let text = format!("producer {producer}'s record {seq} is stored, but definitely failed");
                let events = vec![u64::from(attempt.event), u64::from(stored.event)];
                (self.partition.place(stored.offset), text, events)
            }),
        }
    }

    /// An acknowledged record that is not in the log.
    fn check_missing(&mut self, producer: ClientRef, seq: u64, acked: u64, attempt: &Attempt) {
        let partition = self.partition;
        let slot = partition.log.get(acked);
        if slot.is_some_and(|slot| slot.content == SlotContent::Invalid && slot.read_by == ReadBy::Final) {
            self.counts.damaged += 1;
            return;
        }
        if acked < partition.trimmed || (partition.final_read.is_some() && self.was_removed(producer, seq)) {
            self.counts.trimmed += 1;
            return;
        }
        match partition.final_read {
            None if self.context.is_deleted => self.counts.deleted += 1,
            Some(read) if read.covers(acked) => {
                self.explain_hole(acked);
                let older_survivor =
                    self.compaction.as_ref().and_then(|known| known.older_survivor(producer, seq));
                self.violations.add(ViolationKind::LostWrite, 1, || {
                    let here = match slot.map(|slot| (slot.read_by, slot.content)) {
                        None | Some((ReadBy::Along, _)) => "the final log has no record there".to_owned(),
                        Some((ReadBy::Final, SlotContent::Invalid)) => {
                            "bytes that no producer sent are stored there".to_owned()
                        }
                        Some((ReadBy::Final, SlotContent::Record(RecordId { producer, seq }))) => {
                            format!("producer {producer}'s record {seq} is stored there")
                        }
                    };
                    let older_survivor =
                        older_survivor.map(|older| format!(", but record {older} of the same key remains"));
                    let text = format!(
                        "producer {producer}'s record {seq} was acknowledged here; {here}{}",
                        older_survivor.unwrap_or_default()
                    );
                    let read = slot.map(|slot| u64::from(slot.event));
                    let events = [u64::from(attempt.event)].into_iter().chain(read).collect();
                    (partition.place(acked), text, events)
                });
            }
            None | Some(_) => self.counts.unread += 1,
        }
    }

    /// A record that was acknowledged without an offset and is not in the log. It may have been trimmed, if
    /// anything was.
    fn check_missing_without_offset(&mut self, producer: ClientRef, seq: u64, attempt: &Attempt) {
        let partition = self.partition;
        match partition.final_read {
            None if self.context.is_deleted => self.counts.deleted += 1,
            Some(_) if partition.trimmed > 0 || self.was_removed(producer, seq) => self.counts.trimmed += 1,
            Some(read) if read.covers(u64::MAX) => self.violations.add(ViolationKind::LostWrite, 1, || {
                let text =
                    format!("producer {producer}'s record {seq} was acknowledged but is not in the log");
                (partition.name(), text, vec![u64::from(attempt.event)])
            }),
            None | Some(_) => self.counts.unread += 1,
        }
    }

    fn report_holes(&mut self) {
        for hole in &self.holes {
            let missing = (hole.to - hole.from).saturating_sub(hole.explained);
            self.violations.add(ViolationKind::Hole, missing, || {
                let text = format!("no records from here to {}", hole.to - 1);
                (self.partition.place(hole.from), text, Vec::new())
            });
        }
    }

    fn report_skips(&mut self) {
        let partition = self.partition;
        for skip in &partition.skips {
            let from = skip.from.max(partition.trimmed);
            let skipped = match &self.compaction {
                Some(compaction) => compaction.count_permanent(&partition.log, from..skip.to),
                None if skip.is_committed => partition.count_delivered(from, skip.to),
                None => partition.count_stored(from, skip.to),
            };
            self.violations.add(ViolationKind::SkippedPoll, skipped, || {
                let text = format!(
                    "consumer {} continued at {} and never received the {skipped} records from here",
                    skip.consumer, skip.to
                );
                (partition.place(from), text, vec![u64::from(skip.before), u64::from(skip.event)])
            });
        }
    }
}

/// Finds a boundary that is close to the front.
pub(super) trait PartitionPointNear<T> {
    /// Like `partition_point`, but linear in the result instead of logarithmic in the length.
    fn partition_point_near(&self, holds: impl Fn(&T) -> bool) -> usize;
}

impl<T> PartitionPointNear<T> for [T] {
    fn partition_point_near(&self, holds: impl Fn(&T) -> bool) -> usize {
        self.iter().take_while(|entry| holds(entry)).count()
    }
}
