//! One file of the log: created completely before it gets its name, then filled with groups, never reused.
//!
//! Knows no state: the groups' content is interpreted elsewhere.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_model::seeded::{SeededBug, seeded};
use vltava_storage::{Storage, StorageFile};

use super::format::{
    FileHeader, FileNumber, GROUP_HEAD_BYTES, GroupHead, HEADER_BYTES, SlotContent, encode_slot,
};

/// A file's name is its number with this suffix.
const SUFFIX: &str = ".wal";
/// The suffix of a file that is still being created.
pub(super) const TEMPORARY: &str = ".tmp";

/// An open file of the log.
#[derive(Clone)]
pub(super) struct WalFile {
    pub header: FileHeader,
    pub path: PathBuf,
    file: Arc<dyn StorageFile>,
}

impl std::fmt::Debug for WalFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WalFile").field("path", &self.path).finish_non_exhaustive()
    }
}

pub(super) fn name(number: FileNumber) -> String {
    format!("{number:020}{SUFFIX}")
}

/// The inverse of [`name`].
pub(super) fn parse_name(text: &str) -> Option<FileNumber> {
    let number = FileNumber(text.strip_suffix(SUFFIX)?.parse().ok()?);
    (name(number) == text).then_some(number)
}

impl WalFile {
    /// Creates a file durably. It is zeroed and has its header before it gets its name.
    pub(super) fn create(storage: &dyn Storage, directory: &Path, header: FileHeader) -> io::Result<Self> {
        let path = directory.join(name(header.number));
        let temporary = directory.join(name(header.number) + TEMPORARY);
        let file = storage.create(&temporary)?;
        let page = header.encode();
        let created = file
            .set_len(0)
            .and_then(|()| file.allocate_zeroed(header.capacity))
            .and_then(|()| file.write_at(0, &page))
            .and_then(|()| file.write_at(HEADER_BYTES as u64, &page))
            .and_then(|()| file.sync_data());
        if let Err(error) = created.and_then(|()| storage.rename(&temporary, &path)) {
            // Free the space again; a failure to do so changes nothing.
            let _ = storage.remove(&temporary);
            return Err(error);
        }
        storage.sync_dir(directory)?;
        Ok(Self { header, path, file })
    }

    /// Wraps an existing file whose header was read.
    pub(super) fn existing(header: FileHeader, path: PathBuf, file: Arc<dyn StorageFile>) -> Self {
        Self { header, path, file }
    }

    /// Whether `length` bytes fit at `position`.
    pub(super) fn fits(&self, position: u64, length: u64) -> bool {
        position.checked_add(length).is_some_and(|end| end <= self.header.capacity)
    }

    /// Writes both copies of a group and makes them durable. If the group is too large for its slot, the slot
    /// gets only its head, after the group is durable: that distinguishes it from a group that was never
    /// acknowledged.
    pub(super) fn write_group(&self, position: u64, head: &GroupHead, bytes: &[u8]) -> io::Result<()> {
        assert!(self.fits(position, bytes.len() as u64), "the caller has checked that the group fits");
        let content = SlotContent::of(head, self.header.slot_bytes);
        let slot = encode_slot(position, head, bytes, content);
        self.file.write_at(position, bytes)?;
        if content == SlotContent::Proof {
            self.file.sync_data()?;
        }
        self.file.write_at(self.header.slot_position(head.sequence), &slot)?;
        if seeded(SeededBug::AcksRaftWritesBeforeSync) {
            return Ok(());
        }
        self.file.sync_data()
    }

    /// Overwrites torn or damaged bytes. Durable with the next sync.
    pub(super) fn repair(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(position, bytes)
    }

    /// Rewrites both copies of the header.
    pub(super) fn repair_header(&self) -> io::Result<()> {
        let page = self.header.encode();
        self.file.write_at(0, &page)?;
        self.file.write_at(HEADER_BYTES as u64, &page)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Reads exactly `length` bytes; a short read is an `UnexpectedEof` error.
    pub(super) fn read(&self, position: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(position, &mut bytes)?;
        Ok(bytes)
    }
}

/// Whether a read failed because the file ends too early.
pub(super) fn is_short(error: &io::Error) -> bool {
    error.kind() == ErrorKind::UnexpectedEof
}

/// The start of the body of the group at `position`.
pub(super) fn body(position: u64) -> u64 {
    position + GROUP_HEAD_BYTES as u64
}
