//! The checker's state for one partition: produce outcomes and reads. Reports the violations that a single
//! fetch response shows.

use std::collections::HashMap;

use vltava_model::Offset;

use super::log::{Log, ReadBy, RecordId, Slot, SlotContent};
use super::verdict::{Counts, ViolationKind, Violations};
use crate::event::{
    Acks, Assign, ClientRef, InvalidRecord, Outcome, Partition, Poll, PolledRecords, Produce, Reading,
    Retention,
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AttemptOutcome {
    /// At this offset.
    Acked(u64),
    /// The response had no offset.
    AckedSomewhere,
    /// Sent with acks=0.
    Unanswered,
    Unknown,
    Failed,
}

/// Consecutive records of one producer with the same outcome; an offset is that of the first record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub seq: u64,
    pub count: u32,
    pub event: u32,
    pub outcome: AttemptOutcome,
}

/// A consumer jumped over the offsets `from..to`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Skip {
    pub consumer: ClientRef,
    pub from: u64,
    pub to: u64,
    pub before: u32,
    pub event: u32,
    /// Whether the consumer is `read_committed`.
    pub is_committed: bool,
}

#[derive(Clone, Copy, Default)]
struct Cursor {
    /// The next offset, if known.
    next: Option<u64>,
    event: u32,
    watermark: u64,
}

/// How far the final read got.
#[derive(Clone, Copy, Default)]
pub(super) struct FinalRead {
    pub position: u64,
    pub high_watermark: Option<u64>,
}

impl FinalRead {
    /// Whether a record at this offset would have been read.
    pub(super) fn covers(&self, offset: u64) -> bool {
        offset < self.position || self.high_watermark.is_some_and(|watermark| watermark <= self.position)
    }
}

pub(super) struct PartitionState {
    pub declared: Partition,
    pub log: Log,
    pub attempts: HashMap<ClientRef, Vec<Attempt>>,
    pub skips: Vec<Skip>,
    pub final_read: Option<FinalRead>,
    /// The final `read_committed` read. Its high watermark is the last stable offset.
    pub committed_read: Option<FinalRead>,
    /// Whether the log has end markers, which take up offsets.
    pub has_markers: bool,
    /// Records below this offset may have been deleted legitimately.
    pub trimmed: u64,
    cursors: HashMap<ClientRef, Cursor>,
}

impl PartitionState {
    pub(super) fn new(declared: Partition) -> Self {
        Self {
            declared,
            log: Log::default(),
            attempts: HashMap::new(),
            skips: Vec::new(),
            final_read: None,
            committed_read: None,
            has_markers: false,
            trimmed: 0,
            cursors: HashMap::new(),
        }
    }

    pub(super) fn name(&self) -> String {
        format!("{}-{}", self.declared.name, self.declared.index)
    }

    /// `topic-partition@offset`, for messages.
    pub(super) fn place(&self, offset: u64) -> String {
        format!("{}@{offset}", self.name())
    }

    /// Counts the records in `from..to` that are in the log, as far as is known.
    pub(super) fn count_stored(&self, from: u64, to: u64) -> u64 {
        let is_there = |offset: u64, slot: Slot| {
            slot.read_by == ReadBy::Final || !self.final_read.is_some_and(|read| read.covers(offset))
        };
        self.log.range(from, to).filter(|(offset, slot)| is_there(*offset, *slot)).count() as u64
    }

    /// Counts the records in `from..to` that the final `read_committed` read received.
    pub(super) fn count_delivered(&self, from: u64, to: u64) -> u64 {
        self.log.range(from, to).filter(|(_, slot)| slot.is_delivered_finally).count() as u64
    }

    pub(super) fn trimmed_below(&mut self, before: Offset) {
        self.trimmed = self.trimmed.max(before.get());
    }

    pub(super) fn produced(&mut self, produce: &Produce, event: u32) {
        let outcome = match (&produce.outcome, produce.acks) {
            (Outcome::Ok(_), Acks::None) => AttemptOutcome::Unanswered,
            (Outcome::Ok(Some(offset)), _) => AttemptOutcome::Acked(offset.get()),
            (Outcome::Ok(None), _) => AttemptOutcome::AckedSomewhere,
            (Outcome::Unknown(_), _) => AttemptOutcome::Unknown,
            (Outcome::Failed(_), _) => AttemptOutcome::Failed,
        };
        let attempt = Attempt { seq: produce.seq, count: produce.count, event, outcome };
        self.attempts.entry(produce.producer).or_default().push(attempt);
    }

    pub(super) fn assigned(&mut self, assign: &Assign) {
        let cursor = self.cursors.entry(assign.consumer).or_default();
        cursor.next = assign.from.map(Offset::get);
    }

    pub(super) fn polled(
        &mut self,
        poll: &Poll,
        event: u32,
        is_committed: bool,
        counts: &mut Counts,
        violations: &mut Violations,
    ) {
        // A record that a `read_committed` consumer does not receive may still be in the log.
        let reading = if is_committed { Reading::DuringLoad } else { poll.reading };
        let log_start = poll.log_start.map_or(0, Offset::get);
        if self.declared.retention == Retention::Recent {
            self.trimmed = self.trimmed.max(log_start);
        }
        let watermark = poll.high_watermark.map(Offset::get);
        self.move_watermark(poll.consumer, watermark, counts);
        let mut end = log_start;
        for seen in &poll.seen {
            let (first, count) = self.record_reads(seen, reading, event, violations);
            if is_committed {
                (first..first + count).for_each(|offset| self.log.deliver(offset, poll.reading, event));
            }
            self.move_cursor((poll.consumer, is_committed), first, count, event, violations);
            let above = watermark.map_or(0, |watermark| (first + count).saturating_sub(watermark.max(first)));
            violations.add(ViolationKind::UncommittedRead, above, || {
                let mark = watermark.unwrap_or_default();
                let text = format!("{above} records were returned at or above the high watermark {mark}");
                (self.place(first.max(mark)), text, vec![u64::from(event)])
            });
            end = end.max(first + count);
        }
        if poll.reading == Reading::Final {
            if poll.seen.is_empty() && poll.log_start.is_some() {
                end = end.max(watermark.unwrap_or(0));
            }
            let read = if is_committed { &mut self.committed_read } else { &mut self.final_read };
            let read = read.get_or_insert_default();
            read.position = read.position.max(end);
            read.high_watermark = read.high_watermark.max(watermark);
        }
    }

    fn move_watermark(&mut self, consumer: ClientRef, watermark: Option<u64>, counts: &mut Counts) {
        let cursor = self.cursors.entry(consumer).or_default();
        if let Some(watermark) = watermark {
            counts.watermark_regressions += u64::from(watermark < cursor.watermark);
            cursor.watermark = watermark;
        }
    }

    /// Adds records to the log; returns their first offset and their count.
    fn record_reads(
        &mut self,
        seen: &PolledRecords,
        reading: Reading,
        event: u32,
        violations: &mut Violations,
    ) -> (u64, u64) {
        match seen {
            PolledRecords::Records { offset, producer, seq, count } => {
                let first = offset.get();
                let count = u64::from(*count);
                for at in 0..count {
                    let id = RecordId { producer: *producer, seq: seq + at };
                    let conflict = self.log.record_read(first + at, SlotContent::Record(id), reading, event);
                    let Some(conflict) = conflict else { continue };
                    violations.add(ViolationKind::InconsistentOffset, 1, || {
                        let RecordId { producer, seq } = conflict.before;
                        let text = format!(
                            "shows producer {}'s record {}, and showed producer {producer}'s record {seq} before",
                            id.producer, id.seq
                        );
                        (self.place(first + at), text, vec![u64::from(conflict.event), u64::from(event)])
                    });
                }
                (first, count)
            }
            PolledRecords::Invalid { offset, alien } => {
                let first = offset.get();
                let (kind, text) = match &**alien {
                    InvalidRecord::Corrupt(reason) => {
                        (ViolationKind::Corrupt, format!("bytes that no producer sent: {reason}"))
                    }
                    InvalidRecord::Misplaced(payload) => {
                        (ViolationKind::Misplaced, format!("holds {payload}"))
                    }
                    InvalidRecord::Foreign(payload) => {
                        (ViolationKind::Phantom, format!("of another run: {payload}"))
                    }
                };
                violations.add(kind, 1, || (self.place(first), text, vec![u64::from(event)]));
                self.log.record_read(first, SlotContent::Invalid, reading, event);
                (first, 1)
            }
        }
    }

    fn move_cursor(
        &mut self,
        (consumer, is_committed): (ClientRef, bool),
        first: u64,
        count: u64,
        event: u32,
        violations: &mut Violations,
    ) {
        let cursor = self.cursors.entry(consumer).or_default();
        let before = std::mem::replace(cursor, Cursor { next: Some(first + count), event, ..*cursor });
        let Some(next) = before.next else { return };
        if first > next {
            let skip = Skip { consumer, from: next, to: first, before: before.event, event, is_committed };
            self.skips.push(skip);
        }
        if first < next {
            violations.add(ViolationKind::NonMonotonicPoll, 1, || {
                let text = format!("consumer {consumer} received offset {first} instead of {next}");
                (self.place(first), text, vec![u64::from(before.event), u64::from(event)])
            });
        }
    }
}
