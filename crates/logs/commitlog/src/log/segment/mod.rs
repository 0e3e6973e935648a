//! One segment of a log: consecutive whole batches from a base offset on, with `.check` file and indexes.
//!
//! Written by one thread, read by many. Readers see one `Extent`, published under a short lock after the
//! bytes are written; the file's own length is never queried while the segment is in use. Files are opened
//! when first needed; their pool closes them again. Positional reads, never a memory map. Knows nothing of
//! other segments, epochs or producers.
//!
//! - `check_repair`: rebuilding corrupted entries of the `.check` file.
//! - `files`: the files and their sync.
//! - `lookup`: finding and reading batches.
//! - `write`: changes, for the log's only writer.

mod check_repair;
mod files;
mod lookup;
mod write;

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{
    Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak,
};

use vltava_model::Offset;
use vltava_model::batch::{BatchHeader, HEADER_BYTES as BATCH_HEADER_BYTES};
use vltava_model::locking::MutexExt;
use vltava_storage::StorageFile;

use files::ReadMode;
pub(crate) use files::{SegmentFiles, remove_files, remove_if_exists};
pub(crate) use lookup::{CACHED_READ_MAX, Span};

use super::check::{self, CheckEntry, CheckSeed, ENTRY_BYTES};
use super::damage::{Damage, SegmentError};
use super::error::too_new;
use super::index::{Coverage, SparseIndex, TimeSummary, decode_summary};
use super::index_cache::{CachedIndex, IndexHolder};
use super::location::{FileKind, LogLocation};

/// How many check entries the first read of a lookup gets.
const LOOKUP_ENTRIES: u32 = 128;

/// The most offsets that a segment grows to. Earlier releases wrote segments with one more, which compaction can turn into a single
/// batch that they refuse to copy. Such a batch gets a segment of its own.
pub(crate) const OFFSETS_MAX: u64 = i32::MAX as u64;

/// The readable part of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Extent {
    pub batches: u32,
    pub bytes: u32,
    /// The offset after the last batch.
    pub end: Offset,
    /// The largest timestamp of any record, -1 if there is none; `None` until it is needed.
    pub max_timestamp: Option<i64>,
    /// When the first batch was appended or, for some copies, when it was copied; meaningless in an empty segment.
    pub created_ms: i64,
    /// When the last batch was appended, or later; `None` while that is unknown, see `append_times`.
    pub last_append_ms: Option<i64>,
}

impl Extent {
    const fn empty(base: Offset) -> Self {
        Self { batches: 0, bytes: 0, end: base, max_timestamp: Some(-1), created_ms: 0, last_append_ms: None }
    }

    /// When the first batch was appended, or later.
    pub(crate) fn first_append_ms(&self) -> i64 {
        self.created_ms.min(self.last_append_ms.unwrap_or(i64::MAX))
    }

    const fn coverage(&self) -> Coverage {
        Coverage { batches: self.batches, bytes: self.bytes }
    }
}

struct SegmentState {
    /// `None` until a sealed segment is first used.
    extent: Option<Extent>,
    /// `None` until it is needed, and after its eviction. If there is an index, the extent's largest timestamp
    /// is known.
    index: Option<CachedIndex>,
    /// Whether the index cache knows this segment.
    is_in_cache: bool,
    /// Whether the files were created.
    is_on_disk: bool,
    /// Its open files, while others are about to take their names. The index must then stay in memory.
    pinned: Vec<Arc<dyn StorageFile>>,
    truncation_count: u64,
}

impl SegmentState {
    fn new(extent: Option<Extent>, index: Option<CachedIndex>, is_on_disk: bool) -> Self {
        Self { extent, index, is_in_cache: false, is_on_disk, pinned: Vec::new(), truncation_count: 0 }
    }
}

impl IndexHolder for RwLock<SegmentState> {
    fn try_evict(&self) -> bool {
        let Ok(mut state) = self.try_write() else { return false };
        if !state.pinned.is_empty() || state.index.as_mut().is_some_and(CachedIndex::take_was_used) {
            return false;
        }
        state.index = None;
        state.is_in_cache = false;
        true
    }
}

pub(crate) struct Segment {
    location: Arc<LogLocation>,
    base: Offset,
    seed: CheckSeed,
    files: Mutex<Option<Arc<SegmentFiles>>>,
    names_synced: Arc<AtomicBool>,
    state: Arc<RwLock<SegmentState>>,
    /// Where a sealed segment that was found on disk has to end.
    expected_end: Option<Offset>,
    /// The length of the `.log` file of a sealed segment whose extent is not loaded.
    file_bytes: OnceLock<u64>,
    /// Whether a compacted segment has taken its place.
    is_replaced: AtomicBool,
}

impl Drop for Segment {
    fn drop(&mut self) {
        // The journal may refer to the files until its next checkpoint, which would keep their disk space.
        if *self.is_replaced.get_mut() {
            self.abandon_files();
        }
    }
}

impl Segment {
    fn with(
        location: Arc<LogLocation>,
        base: Offset,
        state: SegmentState,
        synced: bool,
        expected_end: Option<Offset>,
    ) -> Self {
        Self {
            seed: CheckSeed::new(location.partition, base),
            location,
            base,
            files: Mutex::new(None),
            names_synced: Arc::new(AtomicBool::new(synced)),
            state: Arc::new(RwLock::new(state)),
            expected_end,
            file_bytes: OnceLock::new(),
            is_replaced: AtomicBool::new(false),
        }
    }

    /// A new segment, whose files the first append creates.
    pub(crate) fn fresh(location: Arc<LogLocation>, base: Offset) -> Self {
        let index = CachedIndex::new(SparseIndex::default(), &location.index_cache);
        let state = SegmentState::new(Some(Extent::empty(base)), Some(index), false);
        Self::with(location, base, state, false, None)
    }

    /// A segment below the recovery point, which is opened when it is first used.
    pub(crate) fn sealed(location: Arc<LogLocation>, base: Offset, end: Offset) -> Self {
        Self::with(location, base, SegmentState::new(None, None, true), true, Some(end))
    }

    /// A segment that recovery has checked.
    pub(crate) fn recovered(
        location: Arc<LogLocation>,
        base: Offset,
        extent: Extent,
        files: Arc<SegmentFiles>,
    ) -> Self {
        let index =
            (extent.batches == 0).then(|| CachedIndex::new(SparseIndex::default(), &location.index_cache));
        let mut segment =
            Self::with(location, base, SegmentState::new(Some(extent), index, true), false, None);
        segment.names_synced = files.names_synced();
        segment.files = Mutex::new(Some(files));
        segment
    }

    /// A compacted segment whose files have just got their final names.
    pub(crate) fn installed(location: Arc<LogLocation>, base: Offset, extent: Extent) -> Self {
        let state = SegmentState::new(Some(extent), None, true);
        Self::with(location, base, state, true, Some(extent.end))
    }

    /// Keeps the files open for readers while other files take their names: the pool would open those.
    pub(crate) fn pin(&self) -> Result<(), SegmentError> {
        let files = self.files()?;
        let open: Vec<Arc<dyn StorageFile>> = vec![files.log.pin()?, files.check.pin()?];
        self.write_state().pinned = open;
        self.with_index(|_, _| ()).inspect_err(|_| self.unpin())
    }

    /// Ends [`Self::pin`], if the files keep their names.
    pub(crate) fn unpin(&self) {
        // Closed after the lock is released.
        let _files = std::mem::take(&mut self.write_state().pinned);
    }

    /// Has the files closed when the last reader has dropped this segment.
    pub(crate) fn mark_replaced(&self) {
        self.is_replaced.store(true, Ordering::Relaxed);
    }

    /// Removes the files, which no reader uses any more. The journal may sync them for long yet, but their
    /// space is free at once.
    pub(crate) fn remove(&self) -> io::Result<()> {
        remove_files(&self.location, self.base)?;
        self.abandon_files();
        Ok(())
    }

    fn abandon_files(&self) {
        if let Some(files) = &*self.lock_files() {
            files.log.abandon();
            files.check.abandon();
        }
    }

    pub(crate) const fn base(&self) -> Offset {
        self.base
    }

    /// Whether it has files; an active segment without a batch may not.
    pub(crate) fn is_on_disk(&self) -> bool {
        self.read_state().is_on_disk
    }

    /// While this stays the same, the segment only grows.
    pub(crate) fn truncation_count(&self) -> u64 {
        self.read_state().truncation_count
    }

    /// Describes damage in one of this segment's files.
    pub(crate) fn damage(
        &self,
        kind: FileKind,
        position: u64,
        offset: Offset,
        reason: &'static str,
    ) -> Damage {
        Damage { file: self.location.path(self.base, kind), position, offset, reason }
    }

    fn read_state(&self) -> RwLockReadGuard<'_, SegmentState> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_state(&self) -> RwLockWriteGuard<'_, SegmentState> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_files(&self) -> MutexGuard<'_, Option<Arc<SegmentFiles>>> {
        self.files.locked()
    }

    /// The open files of a segment that has some. No lock is held while they are opened: that may wait until
    /// others are synced and closed.
    pub(crate) fn files(&self) -> Result<Arc<SegmentFiles>, SegmentError> {
        if let Some(files) = &*self.lock_files() {
            return Ok(files.clone());
        }
        let files = match SegmentFiles::open(&self.location, self.base, self.names_synced.clone()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let has_log = self.location.storage.exists(&self.location.path(self.base, FileKind::Log))?;
                let missing = if has_log { FileKind::Check } else { FileKind::Log };
                return Err(self.damage(missing, 0, self.base, "the file is missing").into());
            }
            files => files?,
        };
        Ok(self.lock_files().get_or_insert(files).clone())
    }

    /// Frees what can be loaded again.
    pub(crate) fn release(&self) {
        let mut state = self.write_state();
        if state.is_on_disk && state.pinned.is_empty() {
            state.index = None;
        }
    }

    /// Charges the cache for the growth of the index, which may evict this index or others.
    fn charge_index(&self, mut state: RwLockWriteGuard<'_, SegmentState>) {
        if state.index.as_mut().is_some_and(CachedIndex::charge) {
            let is_new = !std::mem::replace(&mut state.is_in_cache, true);
            drop(state);
            let holder = || Arc::downgrade(&self.state) as Weak<dyn IndexHolder>;
            self.location.index_cache.enforce(is_new.then(holder));
        }
    }

    /// The size of the batches. Unlike [`Self::extent`], this neither reads nor keeps open a sealed segment.
    pub(crate) fn size_bytes(&self) -> Result<u64, SegmentError> {
        if let Some(bytes) = self.loaded_extent().map(|it| it.bytes.into()).or(self.file_bytes.get().copied())
        {
            return Ok(bytes);
        }
        match self.location.storage.open(&self.location.path(self.base, FileKind::Log)) {
            Ok(file) => {
                let bytes = file.len()?;
                Ok(*self.file_bytes.get_or_init(|| bytes))
            }
            // This reports a missing file as corruption.
            Err(_) => Ok(self.extent()?.bytes.into()),
        }
    }

    /// The readable part. The first call for a sealed segment opens and checks it.
    pub(crate) fn extent(&self) -> Result<Extent, SegmentError> {
        if let Some(extent) = self.read_state().extent {
            return Ok(extent);
        }
        let loaded = self.load_extent()?;
        Ok(*self.write_state().extent.get_or_insert(loaded))
    }

    /// As [`Self::extent`], but `None` for a sealed segment that was not used since it was found on disk.
    pub(crate) fn loaded_extent(&self) -> Option<Extent> {
        self.read_state().extent
    }

    fn load_extent(&self) -> Result<Extent, SegmentError> {
        let files = self.files()?;
        let log_len = files.log.len()?;
        let check_len = files.check.len()?;
        let mut header = [0u8; check::HEADER_BYTES];
        let read = files.check.read_at(0, &mut header)?;
        if let Some(version) = check::newer_version(&header[..read]) {
            return Err(too_new(&self.location.path(self.base, FileKind::Check), version).into());
        }
        let created_ms = check::decode_corrected_header(&header[..read], self.location.partition, self.base)
            .ok_or_else(|| self.damage(FileKind::Check, 0, self.base, "the header is not this segment's"))?;
        let batches = check_len.saturating_sub(check::ENTRIES_AT) / ENTRY_BYTES as u64;
        let whole =
            u32::try_from(batches).ok().filter(|batches| check::entry_position(*batches) == check_len);
        let (Some(batches @ 1..), Ok(bytes)) = (whole, u32::try_from(log_len)) else {
            return Err(self
                .damage(FileKind::Check, check_len, self.base, "the length is impossible")
                .into());
        };
        let last = self.read_entry(&files, batches - 1)?;
        let (header, _) = self.header_of(&files, &last)?;
        let position = u64::from(last.position);
        if header.end_offset() != self.base.checked_add(u64::from(last.last) + 1).unwrap_or(Offset::MAX)
            || position + header.length as u64 != log_len
        {
            let reason = "the length does not agree with the check file";
            return Err(self.damage(FileKind::Log, position, header.base_offset, reason).into());
        }
        let end = header.end_offset();
        if self.expected_end.is_some_and(|expected_end| expected_end != end) {
            return Err(self.damage(FileKind::Log, log_len, end, "the next segment begins elsewhere").into());
        }
        let summary = self.read_summary(Coverage { batches, bytes })?;
        let (max_timestamp, last_append_ms) = summary.map(|it| (it.max_timestamp, it.last_append_ms)).unzip();
        Ok(Extent { batches, bytes, end, max_timestamp, created_ms, last_append_ms })
    }

    /// Takes the time of the last append from the time index, if that is intact and covers exactly the recovered batches.
    pub(crate) fn recover_last_append(&self) -> Result<(), SegmentError> {
        let summary = self.read_summary(self.extent()?.coverage())?;
        self.set_last_append(summary.map(|it| it.last_append_ms));
        Ok(())
    }

    fn read_summary(&self, coverage: Coverage) -> io::Result<Option<TimeSummary>> {
        match self.read_whole(FileKind::TimeIndex) {
            Ok(times) => Ok(decode_summary(self.seed, coverage, &times)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn read_whole(&self, kind: FileKind) -> io::Result<Vec<u8>> {
        let file = self.location.storage.open(&self.location.path(self.base, kind))?;
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(|_| io::ErrorKind::InvalidData)?];
        let read = file.read_at(0, &mut bytes)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    /// Reads the entry of one batch.
    pub(crate) fn read_entry(&self, files: &SegmentFiles, ordinal: u32) -> Result<CheckEntry, SegmentError> {
        self.entry(files, ReadMode::Blocking, ordinal)
    }

    fn entry(&self, files: &SegmentFiles, mode: ReadMode, ordinal: u32) -> Result<CheckEntry, SegmentError> {
        let mut found = None;
        self.visit_entries(files, mode, ordinal..ordinal + 1, |_, entry| {
            found = Some(entry);
            true
        })?;
        found.ok_or_else(|| self.entry_damage(ordinal, "the entry is missing").into())
    }

    fn entry_damage(&self, ordinal: u32, reason: &'static str) -> Damage {
        self.damage(FileKind::Check, check::entry_position(ordinal), self.base, reason)
    }

    /// Visits the entries `from..to`, verifying each and their order, until `visit` returns false.
    pub(crate) fn for_each_entry(
        &self,
        files: &SegmentFiles,
        from: u32,
        to: u32,
        visit: impl FnMut(u32, CheckEntry) -> bool,
    ) -> Result<(), SegmentError> {
        self.visit_entries(files, ReadMode::Blocking, from..to, visit)
    }

    fn visit_entries(
        &self,
        files: &SegmentFiles,
        mode: ReadMode,
        Range { start: from, end: to }: Range<u32>,
        mut visit: impl FnMut(u32, CheckEntry) -> bool,
    ) -> Result<(), SegmentError> {
        let mut previous: Option<CheckEntry> = None;
        let mut next = from;
        while next < to {
            let count = (to - next).min(if next == from { LOOKUP_ENTRIES } else { 16 * LOOKUP_ENTRIES });
            let bytes = mode.read(&files.check, check::entry_position(next), count as usize * ENTRY_BYTES)?;
            let mut chunks = bytes.as_chunks::<ENTRY_BYTES>().0.iter();
            for ordinal in next..next + count {
                let entry = chunks.next().and_then(|chunk| CheckEntry::decode(self.seed, ordinal, chunk));
                let entry = match entry {
                    None if mode == ReadMode::Blocking => self.repair_entry(files, ordinal)?,
                    entry => entry,
                };
                let Some(entry) = entry else {
                    return Err(self.entry_damage(ordinal, "the entry's checksum does not match").into());
                };
                if previous.is_some_and(|p| p.last >= entry.last || p.position >= entry.position) {
                    return Err(self.entry_damage(ordinal, "the entries are out of order").into());
                }
                previous = Some(entry);
                if !visit(ordinal, entry) {
                    return Ok(());
                }
            }
            next += count;
        }
        Ok(())
    }

    /// The header of the batch that an entry describes, verified against the entry.
    pub(crate) fn header_of(
        &self,
        files: &SegmentFiles,
        entry: &CheckEntry,
    ) -> Result<(BatchHeader, u32), SegmentError> {
        let mut bytes = [0u8; BATCH_HEADER_BYTES];
        let position = u64::from(entry.position);
        let read = files.log.read_at(position, &mut bytes)?;
        let header = BatchHeader::peek(&bytes[..read]).ok().flatten();
        match header {
            Some(header) if self.seed.batch_sum(&header) == entry.batch_sum => {
                let end = u64::from(entry.position) + header.length as u64;
                let end = u32::try_from(end).map_err(|_| {
                    self.damage(FileKind::Log, position, header.base_offset, "the batch is too long")
                })?;
                Ok((header, end))
            }
            _ => {
                let reason = "the batch's header does not agree with the check file";
                Err(self.damage(FileKind::Log, position, self.base, reason).into())
            }
        }
    }
}
