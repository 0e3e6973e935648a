//! The state of the write-ahead log after its records, and the positions of its current entries.
//!
//! The same code applies a record that was just written and one that is replayed at startup. Does no I/O.

use std::collections::VecDeque;

use super::format::{FileNumber, GroupHead, RecordLocation, RecordMeta};
use crate::record::StateRecord;
use crate::types::Position;

/// The location of an entry's record, and the values to verify it against.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct EntryLocation {
    pub term: u64,
    pub file: FileNumber,
    /// Where the record's head begins in the file.
    pub offset: u64,
    /// The length of the entry.
    pub length: u32,
    /// The chained checksum of the previous record.
    pub before: u32,
    /// The chained checksum of this record.
    pub chain: u32,
}

/// The state after a run of records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct WalState {
    /// Positions, vote, the number of the last group and its chain.
    pub record: StateRecord,
    /// The locations of the newest entries. There are fewer than `record` says only if the files with the
    /// older ones were not read, or are lost.
    entries: VecDeque<EntryLocation>,
}

impl WalState {
    /// The state at the start of a file, without the locations of earlier entries.
    pub(super) fn new(record: StateRecord) -> Self {
        Self { record, entries: VecDeque::new() }
    }

    /// The number of the next group.
    pub(super) fn next_change(&self) -> u64 {
        self.record.change.saturating_add(1)
    }

    /// The location of the entry with this index.
    pub(super) fn location(&self, index: u64) -> Option<&EntryLocation> {
        let first = self.record.first?.checked_add(self.missing())?;
        self.entries.get(usize::try_from(index.checked_sub(first)?).ok()?)
    }

    /// The oldest file that holds a live entry.
    pub(super) fn oldest_file(&self) -> Option<FileNumber> {
        self.entries.front().map(|location| location.file)
    }

    /// The number of live entries whose records were not read.
    pub(super) fn missing(&self) -> u64 {
        self.count() - self.entries.len() as u64
    }

    fn count(&self) -> u64 {
        let length = |(first, last): (u64, Position)| last.index.saturating_add(1).saturating_sub(first);
        self.record.first.zip(self.record.last).map_or(0, length)
    }

    /// Applies one record of the group whose body begins at `body` in `file`. Fails for a record that cannot
    /// occur in an intact log.
    pub(super) fn apply(
        &mut self,
        change: RecordMeta,
        location: RecordLocation,
        file: FileNumber,
        body: u64,
    ) -> Result<(), String> {
        let record = &mut self.record;
        match change {
            RecordMeta::Entry(position) => {
                let follows = record.last.is_none_or(|l| {
                    l.index.checked_add(1) == Some(position.index) && l.term <= position.term
                });
                if !follows || position.index == u64::MAX {
                    return Err(format!("entry {position} follows {:?}", record.last));
                }
                record.first = record.first.or(Some(position.index));
                record.last = Some(position);
                let RecordLocation { offset, length, before, chain } = location;
                let offset = body + offset as u64;
                self.entries.push_back(EntryLocation {
                    term: position.term,
                    file,
                    offset,
                    length,
                    before,
                    chain,
                });
            }
            RecordMeta::Truncate { from, last_term } => self.truncate(from, last_term)?,
            RecordMeta::Purge(upto) => self.purge(upto)?,
            RecordMeta::Vote(vote) => record.vote = Some(vote),
            RecordMeta::Committed(committed) => record.committed = committed,
            RecordMeta::Roll(_) => {}
        }
        self.record.chain = location.chain;
        Ok(())
    }

    /// Call after all records of a group are applied.
    pub(super) fn end_group(&mut self, head: &GroupHead) {
        assert_eq!(self.record.chain, head.after, "the group's records were checked");
        self.record.change = head.sequence;
    }

    fn truncate(&mut self, from: u64, last_term: u64) -> Result<(), String> {
        let record = &mut self.record;
        let inside =
            record.first.zip(record.last).filter(|(first, last)| (*first..=last.index).contains(&from));
        let Some((first, last)) = inside else {
            return Err(format!("truncation from {from} of {:?} to {:?}", record.first, record.last));
        };
        let removed = last.index.saturating_add(1) - from;
        let kept = self.entries.len().saturating_sub(usize::try_from(removed).unwrap_or(usize::MAX));
        self.entries.truncate(kept);
        if from == first {
            (record.first, record.last) = (None, record.purged);
        } else {
            record.last = Some(Position { term: last_term, index: from - 1 });
        }
        Ok(())
    }

    fn purge(&mut self, upto: Position) -> Result<(), String> {
        let record = &self.record;
        if record.purged.is_some_and(|purged| purged.index >= upto.index) {
            return Err(format!("purge up to {upto} after {:?}", record.purged));
        }
        let missing = self.missing();
        match record.first.zip(record.last) {
            Some((first, last)) if upto.index < last.index => {
                if upto.index + 1 < first {
                    return Err(format!("purge up to {upto} of a log that begins at {first}"));
                }
                let known = (upto.index + 1 - first).saturating_sub(missing);
                self.entries.drain(..usize::try_from(known).unwrap_or(usize::MAX).min(self.entries.len()));
                self.record.first = Some(upto.index + 1);
            }
            _ => {
                self.entries.clear();
                (self.record.first, self.record.last) = (None, Some(upto));
            }
        }
        self.record.purged = Some(upto);
        Ok(())
    }
}
