//! The model of one partition's log: decides which contents are legal after a crash.
//!
//! It lists the expected states, each with the time when it was issued, completed and acknowledged. Time is
//! counted in disk operations.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};

use vltava_commitlog::log::{AbortedBatches, AbortedTransaction};
use vltava_model::TopicPartition;
use vltava_model::batch::{Batch, Record, TransactionResult};

use crate::count::Outcome;

/// The time of an event that has not happened yet.
pub const NEVER: usize = usize::MAX;

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Content {
    /// Includes the batch that contains the log start offset.
    pub batches: Vec<Batch>,
    /// The log start offset.
    pub start: u64,
    /// The log end offset if all batches were truncated.
    pub floor: u64,
}

impl Content {
    pub fn empty_at(offset: u64) -> Self {
        Self { batches: Vec::new(), start: offset, floor: offset }
    }

    pub fn end(&self) -> u64 {
        self.batches.last().map_or(self.floor, |last| last.header().end_offset().get()).max(self.start)
    }

    /// The content after a truncation to offset `to`.
    pub fn truncated_to(&self, to: u64) -> Self {
        if to < self.start {
            return Self::empty_at(to);
        }
        let mut rest = self.clone();
        rest.batches.retain(|batch| batch.header().end_offset().get() <= to);
        let end = rest.batches.last().map_or(self.floor, |last| last.header().end_offset().get());
        if end < self.start {
            // The start lies within a truncated batch.
            return Self::empty_at(self.start);
        }
        rest
    }

    /// The content after the log start offset has advanced to `start`.
    pub fn starting_at(&self, start: u64) -> Self {
        let mut rest = self.clone();
        rest.start = start;
        rest.batches.retain(|batch| batch.header().end_offset().get() > start);
        rest.floor = rest.batches.first().map_or(self.end(), |first| first.header().base_offset.get());
        rest
    }

    /// The aborted transactions that these batches show.
    pub fn aborted(&self) -> Vec<AbortedTransaction> {
        let mut open = BTreeMap::new();
        let mut aborted = Vec::new();
        for batch in &self.batches {
            let header = batch.header();
            if let Some(marker) = batch.end_marker() {
                let first = open.remove(&marker.producer);
                let first = first.filter(|_| marker.result == TransactionResult::Abort);
                aborted.extend(first.map(|first| AbortedTransaction {
                    producer: marker.producer,
                    first,
                    marker: header.last_offset(),
                }));
            } else if let Some(stamp) = header.producer().filter(|_| header.is_transactional) {
                open.entry(stamp.id).or_insert(header.base_offset);
            }
        }
        aborted
    }

    /// The data records that are committed or in an open transaction.
    fn records(&self) -> impl Iterator<Item = Record> {
        let aborted = AbortedBatches::new(&self.aborted());
        let is_visible =
            move |batch: &&Batch| !batch.header().is_control && !aborted.contains(batch.header());
        let batches = self.batches.iter().filter(is_visible);
        let records = batches.flat_map(|batch| batch.records().into_iter().flatten().flatten());
        records.filter(|record| record.offset.get() >= self.start)
    }

    /// Asserts that compaction has kept the last value of each key and invented no record.
    pub fn assert_kept(&self, compacted: &Self) {
        let last: BTreeMap<_, _> = self.records().map(|record| (record.key.clone(), record)).collect();
        let (before, after): (Vec<_>, Vec<_>) = (self.records().collect(), compacted.records().collect());
        assert!(after.iter().all(|record| before.contains(record)), "compaction invented one of {after:?}");
        for record in last.values().filter(|record| record.value.is_some()) {
            assert!(after.contains(record), "{record:?} is gone");
        }
    }

    fn above(&self, start: u64) -> impl Iterator<Item = &Batch> {
        self.batches.iter().filter(move |batch| batch.header().end_offset().get() > start)
    }
}

impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}", self.start, self.end())?;
        let of = |batch: &Batch| batch.header().leader_epoch.map_or(0, |epoch| epoch.get());
        let run = |run: &[Batch]| format!("epoch {} from {}", of(&run[0]), run[0].header().base_offset);
        let runs: Vec<_> = self.batches.chunk_by(|a, b| of(a) == of(b)).map(run).collect();
        write!(f, " [{}]", runs.join(", "))
    }
}

/// How a state differs from the previous one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// Durable once it is acknowledged, like an append.
    DurableOnAck,
    /// Durable once the call has returned, like a truncation.
    DurableOnReturn,
}

struct HistoryStep {
    content: Content,
    change: Change,
    issued: usize,
    done: usize,
}

pub struct History {
    pub partition: TopicPartition,
    steps: Vec<HistoryStep>,
    /// Acknowledgements as (time, number of steps covered).
    acks: Arc<Mutex<Vec<(usize, usize)>>>,
    /// When its deletion was issued and completed.
    pub deleted: Option<(usize, usize)>,
}

/// A handle that acknowledges all steps of a history up to the handle's creation.
#[derive(Clone)]
pub struct Ack {
    acks: Arc<Mutex<Vec<(usize, usize)>>>,
    steps: usize,
}

impl Ack {
    /// Records that the steps are durable after `operations` disk operations.
    pub fn record(&self, operations: usize) {
        self.acks.lock().expect("the lock is not poisoned").push((operations, self.steps));
    }
}

impl History {
    /// The history of a log that held `found` at time `operations`.
    pub fn new(partition: TopicPartition, found: Content, operations: usize) -> Self {
        let first = HistoryStep {
            content: found,
            change: Change::DurableOnReturn,
            issued: operations,
            done: operations,
        };
        let acks = Arc::new(Mutex::new(vec![(operations, 1)]));
        Self { partition, steps: vec![first], acks, deleted: None }
    }

    /// The expected content after all steps.
    pub fn now(&self) -> &Content {
        &self.steps[self.steps.len() - 1].content
    }

    pub fn began(&self) -> usize {
        self.steps[0].issued
    }

    pub fn begin(&mut self, content: Content, change: Change, operations: usize) {
        self.steps.push(HistoryStep { content, change, issued: operations, done: NEVER });
    }

    /// Completes the latest step.
    pub fn done(&mut self, operations: usize) {
        let last = self.steps.len() - 1;
        self.steps[last].done = operations;
        if self.steps[last].change == Change::DurableOnReturn {
            // A truncation waits for all earlier steps.
            let before = &mut self.steps[..last];
            before.iter_mut().filter(|step| step.done == NEVER).for_each(|step| step.done = operations);
        }
    }

    pub fn ack(&self) -> Ack {
        Ack { acks: self.acks.clone(), steps: self.steps.len() }
    }

    /// Whether the log must exist after a crash at time `operations`; `None` if either is legal.
    pub fn must_exist(&self, operations: usize) -> Option<bool> {
        match self.deleted {
            Some((_, done)) if done <= operations => Some(false),
            Some((issued, _)) if issued <= operations => None,
            _ => Some(true),
        }
    }

    /// Classifies the content found after a crash at time `operations`.
    pub fn judge(&self, operations: usize, found: &Content) -> Outcome {
        let last = |is: &dyn Fn(&HistoryStep) -> bool| self.steps.iter().rposition(is).unwrap_or(0);
        let acks = self.acks.lock().expect("the lock is not poisoned");
        let acked = acks.iter().filter(|(when, _)| *when <= operations).map(|(_, steps)| steps - 1).max();
        let promised = acked.unwrap_or(0);
        let done = last(&|step| step.done <= operations);
        let shrunk = last(&|step| step.done <= operations && step.change == Change::DurableOnReturn);
        let begun = last(&|step| step.issued <= operations).max(promised);
        let content = |at: usize| &self.steps[at].content;
        // A truncation in progress may be partly applied.
        let is_truncated_next =
            |at: usize| at < begun && self.steps[at + 1].change == Change::DurableOnReturn;
        let min_end = |at: usize| {
            let last = if is_truncated_next(at) { at + 1 } else { at };
            (promised..=last).map(|step| content(step).end()).min().unwrap_or(0)
        };
        let fits = |at: usize| {
            let mut expected = content(at).above(found.start);
            let is_prefix = found.batches.iter().all(|batch| expected.next() == Some(batch));
            is_prefix && found.end() >= min_end(at)
        };
        let at = (promised.max(shrunk)..=begun).find(|at| fits(*at));
        let is_start_legal = (done..=begun).any(|at| content(at).start == found.start);
        let is_exact = found.end() == content(promised).end();
        match at {
            Some(_) if is_start_legal && is_exact => Outcome::Exact,
            Some(_) if is_start_legal => Outcome::Ahead,
            _ => Outcome::Lost(format!(
                "{} has {found} instead of {}, after which came {}",
                self.partition.partition,
                content(promised),
                content(begun)
            )),
        }
    }
}

#[cfg(test)]
mod tests;
