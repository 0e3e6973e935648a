//! The Raft log as a write-ahead log of our own, in files behind `Storage`.
//!
//! Every change (an entry, a truncation, a purge, the vote, the committed position) is appended as a record.
//! One call is one group: one write and one sync, into space that was zeroed in advance, so that no file
//! metadata changes. That sync covers two copies of the group: one after the previous group, and one in one
//! of two slots at the start of the file. Damage to either copy is repaired from the other, so a newest group
//! without an intact copy was never acknowledged. `recovery.rs` describes how a log is read after a stop.
//!
//! A full file ends with the number of the next one, which begins with the state at that point, so files
//! whose entries are all purged can be deleted. On a full disk the next file is small and uses the reserve;
//! when that is exhausted too, changes are refused before anything is written. The files are in `wal/`;
//! beside it, `wal.origin` records that a log exists.

mod file;
mod format;
mod open;
mod origin;
mod recovery;
mod state;

use std::collections::VecDeque;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_storage::{Storage, StorageLock, create_reserve, is_full, with_reserve};

use crate::error::OpenError;
use crate::meta_log::{LogBounds, LogEntry, LogError, MetaLog, check_follows};
use crate::types::{Position, VoteRecord};
use file::{WalFile, is_short};
use format::{
    FileHeader, FileNumber, Group, RECORD_HEAD_BYTES, ROLL_BYTES, Record, RecordMeta, groups_start, padded,
    read_record,
};
pub(crate) use open::WalView;
pub(crate) use origin::FILE as ORIGIN;
pub(crate) use recovery::DIRECTORY;
use state::WalState;

/// The largest body of a group, in bytes. openraft appends far less at once.
const GROUP_BYTES_MAX: usize = 1 << 30;

/// The size of a file that is created from the reserve on a full disk, and of its slots.
const SMALL_FILE_BYTES: u64 = 240 << 10;
const SMALL_SLOT_BYTES: u32 = 4 << 10;

/// The layout of a write-ahead log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WalOptions {
    /// The size of a file in bytes, unless one group needs more. Each file is zeroed when it is created.
    pub file_bytes: u64,
    /// The length of a slot, in bytes, rounded up to a multiple of 512. A larger group costs a second sync.
    pub slot_bytes: u32,
    /// The id for a new log: random, so that data of one log is never mistaken for another's.
    pub log_id: u64,
}

impl WalOptions {
    /// The default layout.
    pub const fn new(log_id: u64) -> Self {
        Self { file_bytes: 4 << 20, slot_bytes: 64 << 10, log_id }
    }
}

/// A Raft log and vote in one directory.
pub struct WalLog {
    storage: Arc<dyn Storage>,
    /// The directory of the files.
    directory: PathBuf,
    options: WalOptions,
    /// Oldest first, without gaps in their numbers; the last one is written.
    files: VecDeque<WalFile>,
    /// Where the next group goes.
    position: u64,
    state: WalState,
    pending_committed: Option<Position>,
    failed: Option<String>,
    _lock: Box<dyn StorageLock>,
}

impl std::fmt::Debug for WalLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WalLog")
            .field("directory", &self.directory)
            .field("state", &self.state.record)
            .field("failed", &self.failed)
            .finish_non_exhaustive()
    }
}

impl WalLog {
    /// Opens the log in the Raft directory `directory`, or creates one. Reads and verifies all of it.
    ///
    /// # Errors
    /// On damage, a newer format or an I/O error. Any state that a crash leaves opens.
    pub fn open(storage: Arc<dyn Storage>, directory: &Path, options: WalOptions) -> Result<Self, OpenError> {
        open::open(storage, directory, options)
    }

    /// Makes one change durable. Every error but [`LogError::DiskFull`] is fatal.
    fn commit(&mut self, mut records: Vec<Record>) -> Result<(), LogError> {
        if let Some(why) = &self.failed {
            return Err(LogError::Failed(why.clone()));
        }
        if self.pending_committed != self.state.record.committed {
            records.push(Record::Committed(self.pending_committed));
        }
        let written = self.write(&records);
        written.inspect_err(|e| {
            if !matches!(e, LogError::DiskFull) {
                self.failed = Some(e.to_string());
            }
        })
    }

    fn write(&mut self, records: &[Record]) -> Result<(), LogError> {
        let length: usize = records.iter().map(Record::len).sum();
        if length > GROUP_BYTES_MAX {
            return Err(LogError::Refused(format!("{length} bytes at once: more than {GROUP_BYTES_MAX}")));
        }
        if !self.current().fits(self.position, padded(length) + ROLL_BYTES as u64) {
            self.roll(length)?;
        }
        let group = self.group(records);
        let current = self.current();
        current
            .write_group(self.position, &group.head, &group.bytes)
            .map_err(|source| LogError::Io { action: "write the log", source })?;
        let number = current.header.number;
        apply_group(&mut self.state, &group, number, self.position)?;
        self.position += group.bytes.len() as u64;
        Ok(())
    }

    fn current(&self) -> &WalFile {
        self.files.back().expect("an open log has a file")
    }

    fn group(&self, records: &[Record]) -> Group {
        let salt = self.current().header.salt();
        Group::new(salt, self.state.next_change(), self.state.record.chain, records)
    }

    /// Continues in a new file that has space for a group with a body of `length` bytes.
    ///
    /// The new file is durable before the current one refers to it, so a missing file that is referred to is
    /// damage.
    fn roll(&mut self, length: usize) -> Result<(), LogError> {
        let io = |source| LogError::Io { action: "roll to a new file of the log", source };
        let current = self.current();
        let number = current.header.number.next();
        let log_id = current.header.log_id;
        let full = current.header.number;
        let group = self.group(&[Record::Roll(number)]);
        // Work on a copy: the state must not change before the new file exists.
        let mut after = WalState::new(self.state.record);
        apply_group(&mut after, &group, full, self.position)?;
        let header = |options: &WalOptions| FileHeader {
            log_id,
            number,
            capacity: capacity(options, length),
            slot_bytes: slot_bytes(options),
            state: after.record,
        };
        let next = match WalFile::create(&*self.storage, &self.directory, header(&self.options)) {
            Err(error) if is_full(&error) => self.create_small(header(&small_layout(&self.options)))?,
            created => {
                let created = created.map_err(io)?;
                self.set_room_aside().map_err(io)?;
                created
            }
        };
        self.current().write_group(self.position, &group.head, &group.bytes).map_err(io)?;
        apply_group(&mut self.state, &group, full, self.position)?;
        self.position = next.header.groups_start();
        self.files.push_back(next);
        Ok(())
    }

    /// Creates a file from the reserve, on a full disk.
    fn create_small(&self, header: FileHeader) -> Result<WalFile, LogError> {
        if header.capacity > SMALL_FILE_BYTES {
            // One large group must not use up the reserve and still fail.
            return Err(LogError::DiskFull);
        }
        let create = || WalFile::create(&*self.storage, &self.directory, header);
        let created = with_reserve(&*self.storage, &self.directory.join(ORIGIN), create);
        created.map_err(|source| match is_full(&source) {
            true => LogError::DiskFull,
            false => LogError::Io { action: "roll to a small new file of the log", source },
        })
    }

    /// Creates the reserve for a full disk, unless it exists or the disk is already full.
    fn set_room_aside(&self) -> std::io::Result<()> {
        let directory = self.directory.parent().unwrap_or(&self.directory);
        match create_reserve(&*self.storage, directory) {
            Err(error) if is_full(&error) => Ok(()),
            set_aside => set_aside,
        }
    }

    /// Removes the files before the oldest one that holds a live entry: one at a time and durably, so that no
    /// crash leaves a gap.
    fn remove_unneeded(&mut self) -> Result<(), LogError> {
        let io = |source| LogError::Io { action: "remove a file of the log", source };
        let needed = self.state.oldest_file().unwrap_or(self.current().header.number);
        while let Some(oldest) = self.files.front().filter(|file| file.header.number < needed) {
            self.storage.remove(&oldest.path).map_err(io)?;
            self.storage.sync_dir(&self.directory).map_err(io)?;
            self.files.pop_front();
        }
        self.set_room_aside().map_err(io)
    }

    /// Reads an entry that the state says is present.
    fn read_entry(&self, index: u64) -> Result<LogEntry, LogError> {
        let damaged = || LogError::Damaged(format!("entry {index} is not what was written"));
        let location = self.state.location(index).ok_or_else(damaged)?;
        let first = self.files.front().map_or(FileNumber::FIRST, |file| file.header.number);
        let at = location.file.0.checked_sub(first.0).and_then(|at| usize::try_from(at).ok());
        let file = at.and_then(|at| self.files.get(at)).ok_or_else(damaged)?;
        read_entry(file, location, index)
    }
}

/// Reads and verifies the entry `index` at its location.
fn read_entry(file: &WalFile, location: &state::EntryLocation, index: u64) -> Result<LogEntry, LogError> {
    let damaged = || LogError::Damaged(format!("entry {index} is not what was written"));
    let length = RECORD_HEAD_BYTES + location.length as usize;
    let bytes = file.read(location.offset, length).map_err(|source| match is_short(&source) {
        true => damaged(),
        false => LogError::Io { action: "read the log", source },
    })?;
    let position = Position { term: location.term, index };
    let record = read_record(&bytes, location.before, 0).map_err(|_| damaged())?;
    if record.change != RecordMeta::Entry(position) || record.location.chain != location.chain {
        return Err(damaged());
    }
    let payload = bytes::Bytes::from(bytes).slice(RECORD_HEAD_BYTES..);
    Ok(LogEntry { position, bytes: payload })
}

/// Applies a group that this process built, located at `position` in `file`, to the state.
fn apply_group(state: &mut WalState, group: &Group, file: FileNumber, position: u64) -> Result<(), LogError> {
    for (change, location) in &group.changes {
        state.apply(*change, *location, file, file::body(position)).map_err(LogError::Refused)?;
    }
    state.end_group(&group.head);
    Ok(())
}

/// The size of a file that can hold a group with a body of `length` bytes, plus the group that refers to the
/// next file.
fn capacity(options: &WalOptions, length: usize) -> u64 {
    let needed = groups_start(slot_bytes(options)) + padded(length) + ROLL_BYTES as u64;
    options.file_bytes.max(needed).next_multiple_of(format::HEADER_BYTES as u64)
}

/// The layout of a file on a full disk.
fn small_layout(options: &WalOptions) -> WalOptions {
    WalOptions {
        file_bytes: options.file_bytes.min(SMALL_FILE_BYTES),
        slot_bytes: options.slot_bytes.min(SMALL_SLOT_BYTES),
        ..*options
    }
}

fn slot_bytes(options: &WalOptions) -> u32 {
    let sector = format::SECTOR_BYTES as u32;
    options.slot_bytes.clamp(sector, 1 << 30).next_multiple_of(sector)
}

impl MetaLog for WalLog {
    fn append(&mut self, entries: &[LogEntry]) -> Result<(), LogError> {
        let mut last = self.state.record.last;
        for entry in entries {
            check_follows(last, entry)?;
            last = Some(entry.position);
        }
        if entries.is_empty() {
            Ok(())
        } else {
            self.commit(entries.iter().cloned().map(Record::Entry).collect())
        }
    }

    fn truncate_from(&mut self, index: u64) -> Result<(), LogError> {
        let record = self.state.record;
        if record.purged.is_some_and(|purged| index <= purged.index) {
            return Err(LogError::Refused(format!("truncation from {index}, which is purged")));
        }
        if self.pending_committed.is_some_and(|committed| index <= committed.index) {
            return Err(LogError::Refused(format!("truncation from {index}, which is committed")));
        }
        let Some((first, last)) = record.first.zip(record.last) else { return Ok(()) };
        if last.index < index {
            return Ok(());
        }
        let from = index.max(first);
        let last = from.checked_sub(1).filter(|_| from > first).and_then(|index| {
            self.state.location(index).map(|location| Position { term: location.term, index })
        });
        self.commit(vec![Record::Truncate { from, last }])
    }

    fn purge_up_to(&mut self, upto: Position) -> Result<(), LogError> {
        let record = self.state.record;
        if record.purged.is_some_and(|purged| purged.index >= upto.index) {
            return Ok(());
        }
        if let Some(first) = record.first.filter(|first| upto.index.saturating_add(1) < *first) {
            return Err(LogError::Refused(format!("purge up to {upto}, but the log starts at {first}")));
        }
        let stored = self
            .state
            .location(upto.index)
            .map(|location| Position { term: location.term, index: upto.index });
        self.commit(vec![Record::Purge(stored.unwrap_or(upto))])?;
        self.remove_unneeded().inspect_err(|e| self.failed = Some(e.to_string()))
    }

    fn save_vote(&mut self, vote: VoteRecord) -> Result<(), LogError> {
        self.commit(vec![Record::Vote(vote)])
    }

    fn read_vote(&self) -> Option<VoteRecord> {
        self.state.record.vote
    }

    fn note_committed(&mut self, committed: Option<Position>) {
        self.pending_committed = committed;
    }

    fn save_committed(&mut self) -> Result<(), LogError> {
        if self.pending_committed == self.state.record.committed { Ok(()) } else { self.commit(Vec::new()) }
    }

    fn read_committed(&self) -> Option<Position> {
        self.pending_committed
    }

    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<LogEntry>, LogError> {
        let Some((first, last)) = self.state.record.first.zip(self.state.record.last) else {
            return Ok(Vec::new());
        };
        let mut entries: Vec<LogEntry> = Vec::new();
        let mut bytes = 0;
        for index in range.start.max(first)..range.end.min(last.index + 1) {
            let entry = self.read_entry(index)?;
            bytes += entry.bytes.len();
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    fn bounds(&self) -> LogBounds {
        LogBounds { purged: self.state.record.purged, last: self.state.record.last }
    }
}

#[cfg(test)]
mod tests;
