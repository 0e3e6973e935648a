//! Reads a log after a stop, and reports damage instead of guessing. Changes nothing: repairs are only noted.
//!
//! Groups are read in order, each chained to the previous one. If the next one can't be read, there are three
//! cases:
//! - Its slot holds a copy: it is restored.
//! - There is no evidence that it was durable: it was being written when the power failed and was never
//!   acknowledged, so the log ends before it.
//! - There is evidence: a later group, even a torn one, the later group's slot, a later file, or its own slot
//!   with the mark of a completed sync. All of these are written only after its sync, so it was acknowledged,
//!   and the log is damaged.
//!
//! The log is also damaged if both copies of the group are present and neither is intact: a crash leaves each
//! sector as it was before or after a write.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_storage::{Storage, StorageFile};

use super::file::{self, TEMPORARY, WalFile, is_short};
use super::format::{
    FileHeader, FileNumber, FormatError, GROUP_HEAD_BYTES, GroupHead, HEADER_BYTES, ROLL_BYTES, RecordMeta,
    SECTOR_BYTES, Slot, decode_slot,
};
use super::origin::{self, Origin};
use super::state::WalState;
use crate::error::OpenError;

/// The directory of the files in the Raft directory.
pub(crate) const DIRECTORY: &str = "wal";

/// Reads a log, and collects the repairs that it needs.
pub(super) struct Recovery {
    storage: Arc<dyn Storage>,
    /// The Raft directory, for messages.
    directory: PathBuf,
    /// The log's state, as far as it was read.
    pub state: WalState,
    /// The content of `wal.origin`.
    pub origin: Origin,
    /// The files of the log, oldest first.
    pub files: Vec<RecoveredFile>,
    /// Unneeded files that a crash left behind.
    pub leftovers: Vec<PathBuf>,
}

/// A file that was read.
pub(super) struct RecoveredFile {
    pub file: WalFile,
    /// One of the copies of its header cannot be read.
    pub has_damaged_header: bool,
    /// The offsets of slots with unreadable content.
    pub torn_slots: Vec<u64>,
    /// The offsets and bytes of groups that were restored from their slots.
    pub restored: Vec<(u64, Vec<u8>)>,
    pub last: Option<LastGroup>,
    /// Where the next group goes.
    pub end: u64,
    /// The end of the non-zero bytes after `end`.
    pub remains: u64,
    /// The next file, if this one refers to it.
    next_file: Option<FileNumber>,
    /// Whether the file shows that a group was written, even if none can be read.
    has_groups: bool,
}

impl RecoveredFile {
    /// A file without any group.
    pub(super) fn new(file: WalFile) -> Self {
        let start = file.header.groups_start();
        Self {
            file,
            has_damaged_header: false,
            torn_slots: Vec::new(),
            restored: Vec::new(),
            last: None,
            end: start,
            remains: start,
            next_file: None,
            has_groups: false,
        }
    }
}

/// A group as it is stored, without padding.
pub(super) struct LastGroup {
    pub position: u64,
    pub head: GroupHead,
    pub bytes: Vec<u8>,
}

impl Recovery {
    pub(super) fn new(storage: Arc<dyn Storage>, directory: &Path) -> Self {
        Self {
            storage,
            directory: directory.to_owned(),
            state: WalState::new(Default::default()),
            origin: Origin::Absent,
            files: Vec::new(),
            leftovers: Vec::new(),
        }
    }

    /// Reads the whole log. After an error, the state covers what was read.
    pub(super) fn run(&mut self) -> Result<(), OpenError> {
        self.origin = origin::read(&*self.storage, &self.directory)?;
        let numbers = self.list()?;
        let Some((&newest, older)) = numbers.split_last() else {
            return match self.origin {
                Origin::Absent => Ok(()),
                _ => Err(self.damaged("its files are gone")),
            };
        };
        // The log is the newest file and its consecutive predecessors. Files before a gap were removed, and
        // came back in a crash.
        let mut first = newest;
        for number in older.iter().rev().take_while(|number| **number < newest) {
            if number.next() != first {
                break;
            }
            first = *number;
        }
        let unneeded: Vec<_> =
            numbers.iter().filter(|number| **number < first).map(|number| self.path(*number)).collect();
        self.leftovers.extend(unneeded);
        for number in numbers.into_iter().filter(|number| *number >= first) {
            self.read_file(number)?;
        }
        if let Some(RecoveredFile { next_file: Some(to), .. }) = self.files.last() {
            return Err(self.damaged(format!("file {to} of it is gone")));
        }
        match self.state.missing() {
            0 => Ok(()),
            missing => Err(self.damaged(format!(
                "its first {missing} entries, up from {:?}, are gone with a file older than {first}",
                self.state.record.first
            ))),
        }
    }

    /// The numbers of all files, sorted.
    fn list(&mut self) -> Result<Vec<FileNumber>, OpenError> {
        let directory = self.directory.join(DIRECTORY);
        let names = match self.storage.list(&directory) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            names => names.map_err(OpenError::io("list", &directory))?,
        };
        let unfinished = names.iter().filter(|name| name.ends_with(TEMPORARY));
        self.leftovers.extend(unfinished.map(|name| directory.join(name)));
        let mut numbers: Vec<_> = names.iter().filter_map(|name| file::parse_name(name)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn path(&self, number: FileNumber) -> PathBuf {
        self.directory.join(DIRECTORY).join(file::name(number))
    }

    fn damaged(&self, what: impl Into<String>) -> OpenError {
        OpenError::damaged(&self.directory, what)
    }

    fn malformed(&self, path: &Path, what: &str, malformed: FormatError) -> OpenError {
        match malformed {
            FormatError::Damaged => self.damaged(format!("{}: {what} cannot be read", path.display())),
            FormatError::Newer { what, number } => {
                OpenError::NewerFormat { path: path.to_owned(), what, number }
            }
        }
    }

    fn read_file(&mut self, number: FileNumber) -> Result<(), OpenError> {
        let path = self.path(number);
        let file = self.storage.open(&path).map_err(OpenError::io("open", &path))?;
        let (header, has_damaged_header) = self.read_header(&*file, &path)?;
        let length = file.len().map_err(OpenError::io("measure", &path))?;
        if header.number != number || header.capacity != length {
            let what = format!("{} is another file or has another length", path.display());
            return Err(self.damaged(what));
        }
        if let Origin::Known(log_id) = self.origin
            && log_id != header.log_id
        {
            return Err(self.damaged(format!("{} belongs to another log", path.display())));
        }
        let bytes = self.read_bytes(&*file, &path, 0, length)?;
        let file = WalFile::existing(header, path, file);
        let has_groups = is_used(&header, &bytes);
        if !self.files.is_empty() && !self.follows(&header, has_groups)? {
            // The file was created, but the power failed before the previous file referred to it.
            self.leftovers.push(file.path);
            return Ok(());
        }
        if self.files.is_empty() {
            self.state = WalState::new(header.state);
        }
        self.files.push(RecoveredFile { has_damaged_header, has_groups, ..RecoveredFile::new(file) });
        let found = self.files.len() - 1;
        self.replay_file(found, bytes)
    }

    /// Whether the log continues in the file with this header; if not, that file was never used.
    fn follows(&self, header: &FileHeader, has_groups: bool) -> Result<bool, OpenError> {
        let before = self.files.last().map(|found| (found.next_file, found.file.header.number));
        match before {
            Some((Some(_), _)) if self.state.record == header.state => Ok(true),
            // A file is created only when all groups before the one that refers to it are durable.
            Some((None, _)) if !has_groups && header.state.change == self.state.next_change() => Ok(false),
            Some((_, number)) => {
                let change = self.state.record.change;
                Err(self.damaged(format!(
                    "file {number} ends with change {change}, but file {} continues after change {}",
                    header.number, header.state.change
                )))
            }
            None => Ok(true),
        }
    }

    /// The header, and whether one of its copies needs to be written again.
    fn read_header(&self, file: &dyn StorageFile, path: &Path) -> Result<(FileHeader, bool), OpenError> {
        let pages = self.read_bytes(file, path, 0, 2 * HEADER_BYTES as u64)?;
        let (one, other) = pages.split_at(HEADER_BYTES);
        match (FileHeader::decode(one), FileHeader::decode(other)) {
            (Ok(header), again) => Ok((header, again != Ok(header))),
            (Err(FormatError::Damaged), Ok(header)) => Ok((header, true)),
            (Err(newer @ FormatError::Newer { .. }), _) => Err(self.malformed(path, "its header", newer)),
            (Err(FormatError::Damaged), Err(why)) => Err(self.malformed(path, "its header", why)),
        }
    }

    fn read_bytes(
        &self,
        file: &dyn StorageFile,
        path: &Path,
        position: u64,
        length: u64,
    ) -> Result<Vec<u8>, OpenError> {
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
        match file.read_exact_at(position, &mut bytes) {
            Ok(()) => Ok(bytes),
            Err(e) if is_short(&e) => Err(self.damaged(format!("{} is truncated", path.display()))),
            Err(e) => Err(OpenError::io("read", path)(e)),
        }
    }

    /// Replays the file's groups until no valid one follows.
    fn replay_file(&mut self, found: usize, mut bytes: Vec<u8>) -> Result<(), OpenError> {
        let header = self.files[found].file.header;
        let slots = slots(&header, &bytes);
        let mut position = header.groups_start();
        while self.files[found].next_file.is_none() {
            if !self.replay_group(found, position, &bytes)? {
                let Some(copy) = self.copy_in_slot(&slots, position) else { break };
                let target = bytes.get_mut(position as usize..).and_then(|rest| rest.get_mut(..copy.len()));
                let Some(target) = target else { break };
                target.copy_from_slice(copy);
                if !self.replay_group(found, position, &bytes)? {
                    break;
                }
                self.files[found].restored.push((position, copy.to_vec()));
            }
            position = self.files[found].end;
        }
        if self.files[found].next_file.is_none() {
            self.expect_nothing_after(found, position, &bytes, &slots)?;
            let file = &self.files[found].file;
            if !file.fits(position, ROLL_BYTES as u64) {
                // Each group leaves space for one that refers to the next file: without it the log could not
                // continue.
                return Err(self.damaged(format!("{} is shorter than it was", file.path.display())));
            }
        }
        let torn = [0, 1].into_iter().filter(|sequence| !slot_is_untouched(&header, &bytes, *sequence));
        self.files[found].torn_slots = torn.map(|sequence| header.slot_position(sequence)).collect();
        self.files[found].remains = position + trim_trailing_zeroes(&bytes[position as usize..]).len() as u64;
        Ok(())
    }

    /// Replays the group at `position`, if it is intact and the next in sequence.
    fn replay_group(&mut self, found: usize, position: u64, bytes: &[u8]) -> Result<bool, OpenError> {
        let file = &self.files[found].file;
        let number = file.header.number;
        let path = file.path.clone();
        let Some(rest) = bytes.get(position as usize..) else { return Ok(false) };
        let Some(head) = GroupHead::decode(rest, file.header.salt()) else { return Ok(false) };
        let next = head.sequence == self.state.next_change() && head.before == self.state.record.chain;
        if !next || !file.fits(position, head.padded()) {
            return Ok(false);
        }
        let records = match head.records(&rest[GROUP_HEAD_BYTES..]) {
            Ok(records) => records,
            Err(FormatError::Damaged) => return Ok(false),
            Err(newer) => return Err(self.malformed(&path, "a record", newer)),
        };
        for record in records {
            let applied = self.state.apply(record.change, record.location, number, file::body(position));
            applied.map_err(|what| self.damaged(format!("{}: {what}", path.display())))?;
            if let RecordMeta::Roll(to) = record.change {
                self.files[found].next_file = Some(to);
            }
        }
        self.state.end_group(&head);
        let length = GROUP_HEAD_BYTES + head.length as usize;
        let found = &mut self.files[found];
        found.last = Some(LastGroup { position, head, bytes: rest[..length].to_vec() });
        found.end = position + head.padded();
        Ok(true)
    }

    /// The copy of the next group, expected at `position`, if a slot has it.
    fn copy_in_slot<'a>(&self, slots: &'a [Slot], position: u64) -> Option<&'a [u8]> {
        let next = self.state.next_change();
        let chain = self.state.record.chain;
        let slot = slots.iter().find(|slot| {
            slot.position == position && slot.head.sequence == next && slot.head.before == chain
        })?;
        slot.group.as_deref()
    }

    /// Checks that the file has no evidence of a durable group at `end`, where none can be read.
    fn expect_nothing_after(
        &self,
        found: usize,
        end: u64,
        bytes: &[u8],
        slots: &[Slot],
    ) -> Result<(), OpenError> {
        let WalFile { header, path, .. } = &self.files[found].file;
        let next = self.state.next_change();
        let mut evidence =
            slots.iter().map(|slot| slot.head.sequence).filter(|sequence| *sequence >= next).max();
        let sectors = bytes[end as usize..].chunks(SECTOR_BYTES);
        let later = sectors.filter_map(|sector| GroupHead::decode(sector, header.salt()));
        evidence = evidence.max(later.map(|head| head.sequence).filter(|sequence| *sequence > next).max());
        if let Some(evidence) = evidence {
            return Err(self.damaged(format!(
                "{}: change {next} cannot be read at byte {end}, but was durable, as change {evidence} shows",
                path.display()
            )));
        }
        // The slot is written after the group, and a disk writes sectors atomically: a crash leaves an
        // untouched slot, or a group with missing sectors.
        if is_torn(header, &bytes[end as usize..]) || slot_is_untouched(header, bytes, next) {
            return Ok(());
        }
        Err(self.damaged(format!(
            "{}: change {next} can be read neither at byte {end} nor in its slot, and no crash leaves both like that",
            path.display()
        )))
    }

    /// Whether there is at most a new log's first file, which may never have become durable.
    pub(super) fn is_unused(&self) -> bool {
        match self.files.as_slice() {
            [] => true,
            [only] => only.file.header.number == FileNumber::FIRST && !only.has_groups,
            _ => false,
        }
    }
}

/// What the file's slots hold.
fn slots(header: &FileHeader, bytes: &[u8]) -> Vec<Slot> {
    let slot = |sequence: u64| {
        let slot = decode_slot(slot_bytes(header, bytes, sequence)?, header.salt())?;
        (slot.head.sequence % 2 == sequence).then_some(slot)
    };
    [slot(0), slot(1)].into_iter().flatten().collect()
}

/// Whether the group at the front of `bytes`, which cannot be read, lacks a sector that was to be written
/// over zeroes.
fn is_torn(header: &FileHeader, bytes: &[u8]) -> bool {
    let length = GroupHead::decode(bytes, header.salt()).map_or(SECTOR_BYTES as u64, |head| head.padded());
    let extent = bytes.get(..usize::try_from(length).unwrap_or(usize::MAX)).unwrap_or(bytes);
    extent.chunks(SECTOR_BYTES).any(is_zero)
}

/// Whether the slot of the group with this sequence is as it was before that group was written.
fn slot_is_untouched(header: &FileHeader, bytes: &[u8], sequence: u64) -> bool {
    let slot = slot_bytes(header, bytes, sequence).unwrap_or_default();
    slot.get(..SECTOR_BYTES).is_some_and(is_zero) || decode_slot(slot, header.salt()).is_some()
}

fn slot_bytes<'a>(header: &FileHeader, bytes: &'a [u8], sequence: u64) -> Option<&'a [u8]> {
    let start = header.slot_position(sequence) as usize;
    bytes.get(start..start + header.slot_bytes as usize)
}

/// Does not exit early: scanning all bytes is faster than branching on each.
fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().fold(0, |any, byte| any | byte) == 0
}

/// Files are mostly zeroes when they are read, so these are skipped by sectors.
fn trim_trailing_zeroes(bytes: &[u8]) -> &[u8] {
    let Some(sector) = bytes.chunks(SECTOR_BYTES).rposition(|sector| !is_zero(sector)) else { return &[] };
    let bytes = &bytes[..bytes.len().min((sector + 1) * SECTOR_BYTES)];
    let last = bytes.iter().rposition(|byte| *byte != 0);
    &bytes[..last.map_or(0, |last| last + 1)]
}

/// Whether any group was begun in the file.
fn is_used(header: &FileHeader, bytes: &[u8]) -> bool {
    let mut sectors = bytes.get(header.groups_start() as usize..).unwrap_or_default().chunks(SECTOR_BYTES);
    !slots(header, bytes).is_empty()
        || sectors.any(|sector| GroupHead::decode(sector, header.salt()).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trailing_zeroes_are_trimmed_at_every_position() {
        for length in [0, 1, SECTOR_BYTES, SECTOR_BYTES + 1, 3 * SECTOR_BYTES + 7] {
            let mut bytes = vec![0; length];
            assert!(trim_trailing_zeroes(&bytes).is_empty());
            for last in 0..length {
                bytes[last] = 1;
                assert_eq!(trim_trailing_zeroes(&bytes).len(), last + 1);
                bytes[last] = 0;
            }
        }
    }
}
