//! The aborted transactions of a log, whose records are skipped by readers of committed records.
//!
//! They are in memory, ordered by their markers, and in a file, so that a start need not read the whole log.
//! The file is derived from the log and not synced. A producer snapshot says which transaction was the last
//! one in the file, and with which checksum, so that recovery can tell whether the file still has all of
//! them. If not, it takes an older snapshot, and reads the batches after that again.
//!
//! Layout of the file, big-endian: magic, version, sum before the first entry, crc32c of all before,
//! continued from the log's identity. Entry: producer id, first offset, offset of the marker, stable end (8
//! each), and the sum: crc32c of these, continued from the sum before. So one sum vouches for all entries up
//! to it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::PathBuf;

use vltava_model::batch::{BatchHeader, TransactionResult};
use vltava_model::fields::FieldReader;
use vltava_model::{Offset, ProducerId, TopicPartition};
use vltava_storage::replace_file_without_reserve;

use super::check::CheckSeed;
use super::location::LogLocation;
use super::producers::{EndedTransaction, Producers};

/// The name of the file.
pub(crate) const NAME: &str = "aborted-transactions";
const MAGIC: &[u8; 4] = b"VABT";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 16;
const ENTRY_BYTES: usize = 36;

/// How many obsolete entries may stay in the file.
const OBSOLETE_MAX: usize = 1_000;

/// A transaction that was aborted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortedTransaction {
    /// All its records from `first` to `marker` are void.
    pub producer: ProducerId,
    /// The offset of its first record.
    pub first: Offset,
    /// The offset of the marker that ended it.
    pub marker: Offset,
}

/// Finds batches that belong to aborted transactions.
#[derive(Clone, Debug, Default)]
pub struct AbortedBatches(BTreeMap<(ProducerId, Offset), Offset>);

impl AbortedBatches {
    pub fn new(transactions: &[AbortedTransaction]) -> Self {
        Self(transactions.iter().map(|it| ((it.producer, it.first), it.marker)).collect())
    }

    /// Whether a batch belongs to one of them.
    pub fn contains(&self, header: &BatchHeader) -> bool {
        let Some(stamp) = header.producer().filter(|_| header.is_transactional) else { return false };
        let began = (stamp.id, Offset::ZERO)..=(stamp.id, header.last_offset());
        self.0.range(began).next_back().is_some_and(|(_, marker)| header.last_offset() < *marker)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct AbortedEntry {
    transaction: AbortedTransaction,
    /// All transactions with records below this had ended by then, so that later entries are about other
    /// records.
    stable_end: Offset,
    /// The checksum of this entry and all before it, as in the file.
    sum: u32,
}

/// The last transaction in the file, as a producer snapshot states it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct AbortedWatermark {
    /// The offset of its marker.
    pub marker: Offset,
    /// The checksum up to there.
    pub sum: u32,
}

/// The state of the file, compared with the entries in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FileState {
    /// It is complete up to some entry, and can be appended to.
    Appendable,
    /// It is missing, or about other transactions: it is replaced when there is something to write.
    Unusable,
    /// It has transactions whose markers were removed. With these, readers would skip valid records.
    Stale,
}

/// The aborted transactions of one log.
#[derive(Clone, Debug)]
pub(crate) struct AbortedIndex {
    /// Ordered by their markers.
    entries: VecDeque<AbortedEntry>,
    /// The checksum before the first entry.
    before: u32,
    /// How many entries the file has before the first one here.
    removed: usize,
    /// How many of the entries are in the file.
    saved: usize,
    file: FileState,
    /// How often entries were removed.
    removals: u64,
}

impl AbortedIndex {
    /// For a log without aborted transactions, whatever the file says.
    pub(crate) fn none(location: &LogLocation) -> Self {
        let before = seed(location.partition).sum(&[]);
        Self {
            entries: VecDeque::new(),
            before,
            removed: 0,
            saved: 0,
            file: FileState::Unusable,
            removals: 0,
        }
    }

    /// Adds a transaction that has ended, if it was aborted. `producers` know the marker already.
    pub(crate) fn note(&mut self, ended: &EndedTransaction, producers: &Producers) {
        let EndedTransaction { producer, result, first, marker, .. } = *ended;
        if result == TransactionResult::Commit {
            return;
        }
        let stable_end = producers.first_open().unwrap_or(marker.next());
        self.push(AbortedTransaction { producer, first, marker }, stable_end);
    }

    fn push(&mut self, transaction: AbortedTransaction, stable_end: Offset) {
        let before = self.entries.back().map_or(self.before, |last| last.sum);
        let sum = sum(before, &encode(&transaction, stable_end));
        self.entries.push_back(AbortedEntry { transaction, stable_end, sum });
    }

    pub(crate) const fn removals(&self) -> u64 {
        self.removals
    }

    /// Those with records from `from` on and below `to`, by their first offsets.
    pub(crate) fn between(&self, from: Offset, to: Offset) -> Vec<AbortedTransaction> {
        let mut found = Vec::new();
        let begin = self.entries.partition_point(|entry| entry.transaction.marker < from);
        for entry in self.entries.range(begin..) {
            if entry.transaction.first < to {
                found.push(entry.transaction);
            }
            if entry.stable_end >= to {
                break;
            }
        }
        found.sort_unstable_by_key(|transaction| transaction.first);
        found
    }

    /// Removes the transactions that ended at or above the log's new end.
    pub(crate) fn truncate_to(&mut self, end: Offset) {
        let left = self.entries.partition_point(|entry| entry.transaction.marker < end);
        if left < self.entries.len() {
            self.entries.truncate(left);
            self.saved = self.saved.min(left);
            self.removals += 1;
        }
    }

    /// Removes the transactions that ended below the new log start.
    pub(crate) fn advance_start(&mut self, start: Offset) {
        let removed = self.entries.partition_point(|entry| entry.transaction.marker < start);
        if let Some(last) = removed.checked_sub(1) {
            self.before = self.entries[last].sum;
            self.entries.drain(..removed);
            if removed > self.saved && self.file == FileState::Appendable {
                // Entries that were never saved would leave a gap in the file.
                self.file = FileState::Unusable;
            }
            self.removed += removed;
            self.saved = self.saved.saturating_sub(removed);
            self.removals += 1;
        }
    }

    /// Removes all entries, because the log was emptied.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        (self.saved, self.file) = (0, FileState::Unusable);
        self.removals += 1;
    }

    /// Removes the transactions whose markers were removed by compaction.
    pub(crate) fn forget(&mut self, markers: &BTreeSet<Offset>) {
        if !self.entries.iter().any(|entry| markers.contains(&entry.transaction.marker)) {
            return;
        }
        for entry in std::mem::take(&mut self.entries) {
            if !markers.contains(&entry.transaction.marker) {
                self.push(entry.transaction, entry.stable_end);
            }
        }
        (self.saved, self.file) = (0, FileState::Stale);
        self.removals += 1;
    }
}

/// The file.
impl AbortedIndex {
    /// What a producer snapshot has to say about the file, once everything is saved.
    pub(crate) fn written(&self) -> Option<AbortedWatermark> {
        self.entries.back().map(|last| AbortedWatermark { marker: last.transaction.marker, sum: last.sum })
    }

    /// What is missing in the file; `None` if nothing is.
    pub(crate) fn unsaved(&self, location: &LogLocation) -> Option<UnsavedEntries> {
        let needs_write = match self.file {
            FileState::Appendable => self.saved < self.entries.len(),
            FileState::Unusable => !self.entries.is_empty(),
            FileState::Stale => true,
        };
        if !needs_write {
            return None;
        }
        let has_few_obsolete = self.removed <= OBSOLETE_MAX.max(self.entries.len());
        let (position, mut bytes, from) = match self.file {
            FileState::Appendable if has_few_obsolete => {
                let position = HEADER_BYTES + (self.removed + self.saved) * ENTRY_BYTES;
                (Some(position as u64), Vec::new(), self.saved)
            }
            FileState::Unusable => (Some(0), header(location.partition, self.before).to_vec(), 0),
            FileState::Appendable | FileState::Stale => {
                (None, header(location.partition, self.before).to_vec(), 0)
            }
        };
        for entry in self.entries.range(from..) {
            bytes.extend_from_slice(&encode(&entry.transaction, entry.stable_end));
            bytes.extend_from_slice(&entry.sum.to_be_bytes());
        }
        Some(UnsavedEntries { position, bytes })
    }

    /// The entries were written; nothing has changed since [`Self::unsaved`].
    pub(crate) fn saved(&mut self, unsaved: &UnsavedEntries) {
        self.saved = self.entries.len();
        if unsaved.position.is_none_or(|position| position == 0) {
            (self.removed, self.file) = (0, FileState::Appendable);
        }
    }
}

/// Entries to be written to the file. Readers do not wait meanwhile.
pub(crate) struct UnsavedEntries {
    /// Where to write them; `None` if they replace the file durably.
    position: Option<u64>,
    bytes: Vec<u8>,
}

impl UnsavedEntries {
    /// Writes them. On a full disk the file is left as it was, or useless.
    pub(crate) fn write(&self, location: &LogLocation) -> io::Result<()> {
        let path = path(location);
        let bytes = &self.bytes[..];
        let Some(position) = self.position else {
            return replace_file_without_reserve(&*location.storage, &path, &[bytes]);
        };
        let file = location.storage.create(&path)?;
        file.write_at(position, bytes)?;
        file.set_len(position + bytes.len() as u64)
    }
}

/// The content of the file when a log is opened.
pub(crate) struct AbortedFileContent {
    /// The checksum before the first entry.
    before: u32,
    /// The entries before the first damaged one.
    entries: Vec<AbortedEntry>,
}

impl AbortedFileContent {
    /// Reads the file. A missing or damaged one has no entries.
    pub(crate) fn read(location: &LogLocation) -> io::Result<Self> {
        let file = match location.storage.open(&path(location)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Self::decode(location.partition, &[]));
            }
            file => file?,
        };
        let bytes =
            file.read_new(0, usize::try_from(file.len()?).map_err(|_| io::ErrorKind::InvalidData)?)?;
        Ok(Self::decode(location.partition, &bytes))
    }

    fn decode(partition: TopicPartition, bytes: &[u8]) -> Self {
        let mut found = Self { before: 0, entries: Vec::new() };
        let Some((head, entries)) = bytes.split_first_chunk::<HEADER_BYTES>() else { return found };
        found.before = u32::from_be_bytes([head[8], head[9], head[10], head[11]]);
        if *head != header(partition, found.before) {
            return found;
        }
        let mut last = found.before;
        for entry in entries.as_chunks::<ENTRY_BYTES>().0.iter().map_while(|bytes| decode(bytes)) {
            let is_valid = sum(last, &encode(&entry.transaction, entry.stable_end)) == entry.sum;
            if !is_valid {
                break;
            }
            last = entry.sum;
            found.entries.push(entry);
        }
        found
    }

    /// The transactions of a log that begins at `log_start`, up to the last one that a producer snapshot
    /// names; `None` if the file does not have them all.
    pub(crate) fn up_to(
        &self,
        location: &LogLocation,
        written: Option<AbortedWatermark>,
        log_start: Offset,
    ) -> Option<AbortedIndex> {
        let Some(written) = written.filter(|written| written.marker >= log_start) else {
            return Some(AbortedIndex::none(location));
        };
        let last = self
            .entries
            .iter()
            .position(|entry| entry.transaction.marker == written.marker && entry.sum == written.sum)?;
        let mut aborted = AbortedIndex {
            entries: self.entries[..=last].iter().copied().collect(),
            before: self.before,
            removed: 0,
            saved: last + 1,
            file: FileState::Appendable,
            removals: 0,
        };
        aborted.advance_start(log_start);
        Some(aborted)
    }
}

/// Reads a partition's file for tools: the transactions before the first damaged entry, and how many entries
/// there are from that one on. `None` if a broker would not use the file.
pub(crate) fn inspect(partition: TopicPartition, bytes: &[u8]) -> Option<(Vec<AbortedTransaction>, usize)> {
    let before = FieldReader(bytes.get(8..)?).u32()?;
    if bytes.first_chunk() != Some(&header(partition, before)) {
        return None;
    }
    let entries = AbortedFileContent::decode(partition, bytes).entries;
    let damaged = (bytes.len() - HEADER_BYTES).div_ceil(ENTRY_BYTES) - entries.len();
    Some((entries.iter().map(|entry| entry.transaction).collect(), damaged))
}

fn path(location: &LogLocation) -> PathBuf {
    location.dir.join(NAME)
}

fn seed(partition: TopicPartition) -> CheckSeed {
    CheckSeed::new(partition, Offset::ZERO)
}

fn header(partition: TopicPartition, before: u32) -> [u8; HEADER_BYTES] {
    let mut bytes = [0; HEADER_BYTES];
    bytes[..4].copy_from_slice(MAGIC);
    bytes[4..8].copy_from_slice(&VERSION.to_be_bytes());
    bytes[8..12].copy_from_slice(&before.to_be_bytes());
    let sum = seed(partition).sum(&bytes[..12]);
    bytes[12..].copy_from_slice(&sum.to_be_bytes());
    bytes
}

fn encode(transaction: &AbortedTransaction, stable_end: Offset) -> [u8; ENTRY_BYTES - 4] {
    let AbortedTransaction { producer, first, marker } = *transaction;
    let mut bytes = [0; ENTRY_BYTES - 4];
    let numbers = [producer.get(), first.get(), marker.get(), stable_end.get()];
    for (field, number) in bytes.as_chunks_mut().0.iter_mut().zip(numbers) {
        *field = number.to_be_bytes();
    }
    bytes
}

fn decode(bytes: &[u8]) -> Option<AbortedEntry> {
    let mut fields = FieldReader(bytes);
    let producer = ProducerId::new(fields.u64()?);
    let mut offset = || fields.u64().map(Offset::new).filter(|offset| *offset <= Offset::MAX);
    let first = offset()?;
    let marker = offset()?;
    let stable_end = offset()?;
    let transaction = AbortedTransaction { producer, first, marker };
    Some(AbortedEntry { transaction, stable_end, sum: fields.u32()? })
}

fn sum(before: u32, entry: &[u8]) -> u32 {
    crc32c::crc32c_append(before, entry)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use vltava_storage::{MemoryStorage, Storage};

    use super::*;
    use crate::log::testing::log_context;

    fn at(offset: u64) -> Offset {
        Offset::new(offset)
    }

    /// Adds an aborted transaction from `first` to `marker`.
    fn push(aborted: &mut AbortedIndex, producer: u64, first: u64, marker: u64, stable_end: u64) {
        let transaction =
            AbortedTransaction { producer: ProducerId::new(producer), first: at(first), marker: at(marker) };
        aborted.push(transaction, at(stable_end));
    }

    fn markers(found: &[AbortedTransaction]) -> Vec<u64> {
        found.iter().map(|transaction| transaction.marker.get()).collect()
    }

    fn save(aborted: &mut AbortedIndex, location: &LogLocation) {
        if let Some(unsaved) = aborted.unsaved(location) {
            unsaved.write(location).unwrap();
            aborted.saved(&unsaved);
        }
    }

    fn location() -> (MemoryStorage, LogLocation) {
        let storage = MemoryStorage::new();
        let location = LogLocation::new(log_context(Arc::new(storage.clone())), 4096);
        storage.create_dir_all(&location.dir).unwrap();
        (storage, location)
    }

    #[test]
    fn transactions_with_records_in_a_range_are_found() {
        let (_, location) = location();
        let mut aborted = AbortedIndex::none(&location);
        // The second one began first, and a third one was open meanwhile.
        push(&mut aborted, 1, 10, 20, 5);
        push(&mut aborted, 2, 5, 30, 25);
        push(&mut aborted, 3, 25, 40, 41);
        push(&mut aborted, 1, 50, 60, 61);
        let between = |from, to| markers(&aborted.between(at(from), at(to)));
        assert_eq!(between(0, 100), [30, 20, 40, 60], "in the order in which they began");
        assert_eq!(between(0, 5), [0u64; 0]);
        assert_eq!((between(0, 6), between(0, 11)), (vec![30], vec![30, 20]));
        assert_eq!((between(20, 25), between(21, 25)), (vec![30, 20], vec![30]));
        assert_eq!((between(41, 50), between(41, 51), between(61, 100)), (vec![], vec![60], vec![]));
    }

    /// What recovery would load with a snapshot written now.
    fn reload(location: &LogLocation, aborted: &AbortedIndex, log_start: u64) -> Option<AbortedIndex> {
        AbortedFileContent::read(location).unwrap().up_to(location, aborted.written(), at(log_start))
    }

    #[test]
    fn the_file_is_trusted_up_to_the_snapshots_checksum() {
        let (storage, location) = location();
        let mut aborted = AbortedIndex::none(&location);
        save(&mut aborted, &location);
        assert!(!storage.exists(&path(&location)).unwrap(), "most logs need none");
        let mut first = 0;
        let mut snapshots = Vec::new();
        for n in 0..4_000u64 {
            push(&mut aborted, n % 3, n * 10, n * 10 + 5, n * 10 + 6);
            if n % 7 == 0 {
                save(&mut aborted, &location);
                let found = reload(&location, &aborted, first).unwrap();
                assert_eq!(found.entries, aborted.entries);
                snapshots.push((aborted.written(), aborted.entries.clone()));
            }
            if n % 100 == 99 {
                first = n * 7;
                aborted.advance_start(at(first));
            }
        }
        let bytes = storage.open(&path(&location)).unwrap().len().unwrap();
        assert!(bytes < 3_500 * 36, "{bytes}: obsolete entries are dropped");
        // Older snapshots load the transactions of their time that the log still has.
        let found = AbortedFileContent::read(&location).unwrap();
        for (written, mut entries) in snapshots {
            entries.retain(|entry| entry.transaction.marker >= at(first));
            assert_eq!(found.up_to(&location, written, at(first)).unwrap().entries, entries);
        }
    }

    #[test]
    fn truncated_entries_are_ignored_and_damage_is_detected() {
        let (storage, location) = location();
        let mut aborted = AbortedIndex::none(&location);
        (0..4).for_each(|n| push(&mut aborted, n, n * 10, n * 10 + 5, n * 10 + 6));
        save(&mut aborted, &location);
        let old = aborted.clone();
        aborted.truncate_to(at(20));
        assert_eq!(
            reload(&location, &aborted, 0).unwrap().entries.len(),
            2,
            "the rest of the file means nothing"
        );
        push(&mut aborted, 9, 21, 22, 23);
        save(&mut aborted, &location);
        assert_eq!(reload(&location, &aborted, 0).unwrap().entries, aborted.entries);
        assert!(reload(&location, &old, 0).is_none());
        aborted.forget(&BTreeSet::from([at(5), at(7)]));
        assert!(reload(&location, &aborted, 0).is_none(), "it is written anew");
        save(&mut aborted, &location);
        assert_eq!(markers(&reload(&location, &aborted, 0).unwrap().between(at(0), at(99))), [15, 22]);
        let file = storage.open(&path(&location)).unwrap();
        let bytes = file.read_new(0, 1_000).unwrap();
        let decoded =
            |bytes: &[u8]| inspect(location.partition, bytes).map(|(found, bad)| (markers(&found), bad));
        assert_eq!(decoded(&bytes), Some((vec![15, 22], 0)));
        assert_eq!(decoded(&bytes[..bytes.len() - 1]), Some((vec![15], 1)));
        assert!(decoded(&bytes[1..]).is_none() && decoded(&[]).is_none());
        for bit in 0..bytes.len() * 8 {
            storage.flip_bit(&path(&location), (bit / 8) as u64, (bit % 8) as u8);
            assert!(reload(&location, &aborted, 0).is_none(), "bit {bit}");
            storage.flip_bit(&path(&location), (bit / 8) as u64, (bit % 8) as u8);
        }
        for len in 0..bytes.len() {
            file.set_len(len as u64).unwrap();
            assert!(reload(&location, &aborted, 0).is_none());
        }
        storage.remove(&path(&location)).unwrap();
        assert!(reload(&location, &aborted, 0).is_none());
        assert!(
            reload(&location, &aborted, 30).unwrap().entries.is_empty(),
            "the log has none of them any more"
        );
    }
}
