//! A run: a file of sorted entries that never changes. Memory has one entry of each block.
//!
//! Layout, big-endian: blocks of entries; then the first entry of each block, and the last entry of all. Each block and
//! that list end with a CRC-32C that also covers the run's id and their place.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use vltava_storage::{Storage, StorageFile};

const BLOCK_BYTES: usize = 4096;
const CRC_BYTES: usize = 4;
/// The size of a write.
const WRITE_BYTES: usize = 256 << 10;
pub(super) const RUN_PREFIX: &str = "schedule-run-";

/// Ordered word by word.
pub(super) type Entry<const N: usize> = [u64; N];

/// Where an index is kept: beside the log that it is about, so that it goes when that goes.
#[derive(Clone)]
pub struct IndexFiles {
    pub storage: Arc<dyn Storage>,
    pub dir: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// The log has everything to build it again.
    #[error("the scheduled delivery index is corrupted: {0}")]
    Damaged(&'static str),
    #[error("cannot read the scheduled delivery index: {0}")]
    Read(io::Error),
    #[error("cannot write the scheduled delivery index: {0}")]
    Write(io::Error),
}

pub(super) struct Run<const N: usize> {
    pub id: u64,
    pub len: u64,
    /// The first entry of each block, and the last of all.
    fences: Vec<Entry<N>>,
}

pub(super) struct RunWriter<const N: usize> {
    run: Run<N>,
    file: Arc<dyn StorageFile>,
    written: u64,
    /// Whole blocks, and the beginning of one.
    buffer: Vec<u8>,
    last: Entry<N>,
}

/// Reads a run from some entry on.
pub(super) struct RunCursor<'a, const N: usize> {
    run: &'a Run<N>,
    file: Arc<dyn StorageFile>,
    next_block: usize,
    block: Vec<u8>,
    at: usize,
}

impl IndexFiles {
    pub(super) fn run_name(id: u64) -> String {
        format!("{RUN_PREFIX}{id:016x}")
    }

    fn open(&self, id: u64) -> Result<Arc<dyn StorageFile>, IndexError> {
        self.storage.open(&self.dir.join(Self::run_name(id))).map_err(IndexError::Read)
    }
}

fn checksum(id: u64, place: u64, bytes: &[u8]) -> [u8; CRC_BYTES] {
    crc32c::crc32c_append(crc32c::crc32c(&[id.to_be_bytes(), place.to_be_bytes()].concat()), bytes)
        .to_be_bytes()
}

fn decode<const N: usize>(bytes: &[u8]) -> Entry<N> {
    let (words, _) = bytes.as_chunks::<8>();
    std::array::from_fn(|word| u64::from_be_bytes(words[word]))
}

fn read_checked(file: &dyn StorageFile, id: u64, place: u64, len: usize) -> Result<Vec<u8>, IndexError> {
    let mut bytes = file.read_new(place, len + CRC_BYTES).map_err(IndexError::Read)?;
    match bytes.split_at_checked(len) {
        Some((content, stored)) if *stored == checksum(id, place, content) => bytes.truncate(len),
        _ => return Err(IndexError::Damaged("a checksum does not match")),
    }
    Ok(bytes)
}

impl<const N: usize> Run<N> {
    const ENTRY_BYTES: usize = 8 * N;
    const BLOCK_ENTRIES: u64 = ((BLOCK_BYTES - CRC_BYTES) / Self::ENTRY_BYTES) as u64;

    /// `len` is not 0.
    pub fn open(files: &IndexFiles, id: u64, len: u64) -> Result<Self, IndexError> {
        let blocks = len.div_ceil(Self::BLOCK_ENTRIES);
        let place = len * Self::ENTRY_BYTES as u64 + blocks * CRC_BYTES as u64;
        let bytes = read_checked(&*files.open(id)?, id, place, (blocks as usize + 1) * Self::ENTRY_BYTES)?;
        Ok(Self { id, len, fences: bytes.chunks(Self::ENTRY_BYTES).map(decode).collect() })
    }

    pub fn last(&self) -> Entry<N> {
        self.fences[self.fences.len() - 1]
    }

    /// The first entry of the block that is `blocks` from the end, if there are so many.
    pub fn fence_from_end(&self, blocks: usize) -> Option<Entry<N>> {
        (self.fences.len() - 1).checked_sub(blocks).map(|block| self.fences[block])
    }

    /// `None` if it has no entry from `from` on.
    pub fn cursor(
        &self,
        files: &IndexFiles,
        from: &Entry<N>,
    ) -> Result<Option<RunCursor<'_, N>>, IndexError> {
        if self.last() < *from {
            return Ok(None);
        }
        let firsts = &self.fences[..self.fences.len() - 1];
        let next_block = firsts.partition_point(|first| first <= from).saturating_sub(1);
        let file = files.open(self.id)?;
        let mut cursor = RunCursor { run: self, file, next_block, block: Vec::new(), at: 0 };
        cursor.read_block()?;
        let (mut low, mut high) = (0, cursor.block.len() / Self::ENTRY_BYTES);
        while low < high {
            let middle = low.midpoint(high);
            match decode::<N>(&cursor.block[middle * Self::ENTRY_BYTES..]) < *from {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        cursor.at = low * Self::ENTRY_BYTES;
        Ok(Some(cursor))
    }
}

impl<const N: usize> RunCursor<'_, N> {
    #[inline]
    pub fn next(&mut self) -> Result<Option<Entry<N>>, IndexError> {
        if self.at == self.block.len() {
            if self.next_block == self.run.fences.len() - 1 {
                return Ok(None);
            }
            self.read_block()?;
        }
        self.at += Run::<N>::ENTRY_BYTES;
        Ok(Some(decode(&self.block[self.at - Run::<N>::ENTRY_BYTES..])))
    }

    fn read_block(&mut self) -> Result<(), IndexError> {
        let before = self.next_block as u64 * Run::<N>::BLOCK_ENTRIES;
        let place = before * Run::<N>::ENTRY_BYTES as u64 + (self.next_block * CRC_BYTES) as u64;
        let entries = (self.run.len - before).min(Run::<N>::BLOCK_ENTRIES) as usize;
        self.block = read_checked(&*self.file, self.run.id, place, entries * Run::<N>::ENTRY_BYTES)?;
        (self.next_block, self.at) = (self.next_block + 1, 0);
        Ok(())
    }
}

impl<const N: usize> RunWriter<N> {
    pub fn create(files: &IndexFiles, id: u64) -> Result<Self, IndexError> {
        let file =
            files.storage.create(&files.dir.join(IndexFiles::run_name(id))).map_err(IndexError::Write)?;
        Ok(Self {
            run: Run { id, len: 0, fences: Vec::new() },
            file,
            written: 0,
            buffer: Vec::new(),
            last: [0; N],
        })
    }

    /// In order.
    pub fn push(&mut self, entry: Entry<N>) -> Result<(), IndexError> {
        if self.run.len.is_multiple_of(Run::<N>::BLOCK_ENTRIES) {
            self.run.fences.push(entry);
        }
        self.put(entry);
        (self.run.len, self.last) = (self.run.len + 1, entry);
        if self.run.len.is_multiple_of(Run::<N>::BLOCK_ENTRIES) {
            self.end_block(Run::<N>::BLOCK_ENTRIES);
            if self.buffer.len() >= WRITE_BYTES {
                self.write()?;
            }
        }
        Ok(())
    }

    /// Syncs the file. `None` if there are no entries.
    pub fn finish(mut self) -> Result<Option<Run<N>>, IndexError> {
        if self.run.len == 0 {
            return Ok(None);
        }
        match self.run.len % Run::<N>::BLOCK_ENTRIES {
            0 => {}
            entries => self.end_block(entries),
        }
        let mut fences = std::mem::take(&mut self.run.fences);
        fences.push(self.last);
        fences.shrink_to_fit();
        fences.iter().for_each(|fence| self.put(*fence));
        self.end_block(fences.len() as u64);
        self.write()?;
        self.file.sync_data().map_err(IndexError::Write)?;
        Ok(Some(Run { fences, ..self.run }))
    }

    fn put(&mut self, entry: Entry<N>) {
        entry.iter().for_each(|word| self.buffer.extend_from_slice(&word.to_be_bytes()));
    }

    fn end_block(&mut self, entries: u64) {
        let start = self.buffer.len() - entries as usize * Run::<N>::ENTRY_BYTES;
        let crc = checksum(self.run.id, self.written + start as u64, &self.buffer[start..]);
        self.buffer.extend_from_slice(&crc);
    }

    fn write(&mut self) -> Result<(), IndexError> {
        self.file.write_at(self.written, &self.buffer).map_err(IndexError::Write)?;
        // Keeps the final sync short, so that it delays appends less.
        self.file.write_out(self.buffer.len() as u64);
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}
