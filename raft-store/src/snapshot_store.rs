//! Stores the newest two snapshots as files. Their data is opaque here.
//!
//! `<entries covered, 20 digits>-<term, 20 digits>.snapshot` holds, little-endian:
//! `magic [8], version u32, meta length u32, data length u64`,
//! then `meta (JSON), data, CRC-32C u32 of all before it`.
//! A file gets its name only when it is durable.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use tokio::sync::watch;
use vltava_storage::{
    Storage, TEMPORARY, create_dir_durably, read_file, replace_file, replace_file_without_reserve,
};

use crate::error::OpenError;
use crate::types::{Position, RaftSnapshotMeta, SnapshotMetaRecord};

const MAGIC: &[u8; 8] = b"VLSNAP01";
/// The versions that this release reads. They differ only in what the state machine's data may hold: the
/// number lets an older release reject a snapshot without decoding it.
const VERSIONS: std::ops::RangeInclusive<u32> = 1..=2;
const HEAD_BYTES: usize = 24;
const SUFFIX: &str = ".snapshot";
const DAMAGED: &str = ".damaged";
/// The suffix of a snapshot while [`resync_name`] renames it.
const RENAMING: &str = ".again";
/// A longer file cannot be a snapshot.
const BYTES_MAX: u64 = 8 << 30;
/// A larger snapshot does not use the reserve for a full disk: it might use all of it and still fail.
const SMALL_BYTES: usize = 256 << 10;
/// The newest, and one more in case that one is damaged.
const SNAPSHOTS_KEPT: usize = 2;

/// A snapshot read back: what it covers, and the state machine's bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSnapshot {
    /// The last entry that it covers, the membership at that entry, and its id.
    pub meta: RaftSnapshotMeta,
    /// What the state machine wrote.
    pub data: Vec<u8>,
}

/// The snapshots of one directory. Every call blocks.
pub struct SnapshotStore {
    storage: Arc<dyn Storage>,
    directory: PathBuf,
    /// The name of the newest one; the lock orders writers.
    newest: Mutex<Option<SnapshotName>>,
    durable: watch::Sender<Option<u64>>,
}

impl std::fmt::Debug for SnapshotStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotStore").field("directory", &self.directory).finish_non_exhaustive()
    }
}

impl SnapshotStore {
    /// Opens or creates `directory`, and finds the newest intact snapshot. Damaged ones are renamed to
    /// `*.damaged` with a warning; the caller decides whether an older one is enough. A snapshot of a later
    /// release is not damage: it is an error.
    pub fn open(
        storage: Arc<dyn Storage>,
        directory: &Path,
    ) -> Result<(Self, Option<StoredSnapshot>), OpenError> {
        let disk = &*storage;
        create_dir_durably(disk, directory).map_err(OpenError::io("create", directory))?;
        for name in list(disk, directory, TEMPORARY).map_err(OpenError::io("list", directory))? {
            let path = directory.join(name);
            disk.remove(&path).map_err(OpenError::io("remove", &path))?;
        }
        for name in list(disk, directory, RENAMING).map_err(OpenError::io("list", directory))? {
            let path = directory.join(&name);
            let named = directory.join(name.trim_end_matches(RENAMING));
            disk.rename(&path, &named).map_err(OpenError::io("rename", &path))?;
        }
        let mut newest = None;
        for name in names(disk, directory).map_err(OpenError::io("list", directory))? {
            let path = directory.join(name.file());
            match load(disk, &path).map_err(OpenError::io("read", &path))? {
                Ok(snapshot) if name == SnapshotName::of(&snapshot.meta) => {
                    newest = Some((name, snapshot));
                    break;
                }
                Ok(_) => set_aside(disk, directory, name, "its name does not match its content")?,
                Err(DecodeError::TooNew(number)) => {
                    return Err(OpenError::NewerFormat { path, what: "version", number });
                }
                Err(why) => set_aside(disk, directory, name, &why.to_string())?,
            }
        }
        let durable = newest.as_ref().and_then(|(_, s)| s.meta.last_log_id.map(|id| id.index));
        if let Some((name, _)) = &newest {
            resync_name(disk, directory, *name)?;
        }
        let store = Self {
            storage,
            directory: directory.to_owned(),
            newest: Mutex::new(newest.as_ref().map(|(name, _)| *name)),
            durable: watch::channel(durable).0,
        };
        Ok((store, newest.map(|(_, snapshot)| snapshot)))
    }

    /// Watches the last index that a durable snapshot covers.
    pub fn durable_index(&self) -> watch::Receiver<Option<u64>> {
        self.durable.subscribe()
    }

    /// Makes a snapshot durable, unless one that covers more exists, and removes old ones. `version` is the
    /// data's [`crate::StateMachine::snapshot_version`].
    pub fn save(&self, meta: &RaftSnapshotMeta, version: u32, data: &[u8]) -> io::Result<()> {
        let mut newest = self.newest.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        let name = SnapshotName::of(meta);
        if newest.is_some_and(|newest| newest > name) {
            return Ok(());
        }
        let meta_json = serde_json::to_vec(&SnapshotMetaRecord::new(meta, data))?;
        let mut head = Vec::with_capacity(HEAD_BYTES + meta_json.len());
        head.extend_from_slice(MAGIC);
        head.extend_from_slice(&version.to_le_bytes());
        head.extend_from_slice(&(meta_json.len() as u32).to_le_bytes());
        head.extend_from_slice(&(data.len() as u64).to_le_bytes());
        head.extend_from_slice(&meta_json);
        let crc = crc32c::crc32c_append(crc32c::crc32c(&head), data);
        let path = self.directory.join(name.file());
        let replace = if data.len() <= SMALL_BYTES { replace_file } else { replace_file_without_reserve };
        replace(&*self.storage, &path, &[&head, data, &crc.to_le_bytes()])?;
        *newest = Some(name);
        self.durable.send_replace(meta.last_log_id.map(|id| id.index));
        for old in names(&*self.storage, &self.directory)?.into_iter().skip(SNAPSHOTS_KEPT) {
            self.storage.remove(&self.directory.join(old.file()))?;
        }
        Ok(())
    }

    /// Reads the newest snapshot, and checks it.
    pub fn newest(&self) -> io::Result<Option<StoredSnapshot>> {
        let newest = self.newest.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        let Some(name) = *newest else { return Ok(None) };
        let path = self.directory.join(name.file());
        match load(&*self.storage, &path)? {
            Ok(snapshot) => Ok(Some(snapshot)),
            Err(why) => Err(io::Error::new(io::ErrorKind::InvalidData, format!("{}: {why}", path.display()))),
        }
    }
}

/// One file of a snapshot directory, read without changing anything.
#[derive(Debug)]
pub struct SnapshotFile {
    pub path: PathBuf,
    pub bytes: u64,
    /// What it holds, or what is wrong with it.
    pub content: Result<StoredSnapshot, String>,
}

/// Every snapshot in `directory`, newest first; none if there is no such directory.
pub(crate) fn read_all(storage: &dyn Storage, directory: &Path) -> io::Result<Vec<SnapshotFile>> {
    if !storage.exists(directory)? {
        return Ok(Vec::new());
    }
    let read = |name: SnapshotName| {
        let path = directory.join(name.file());
        let bytes = read_file(storage, &path, BYTES_MAX)?;
        let length = bytes.len() as u64;
        Ok(SnapshotFile { bytes: length, content: decode(bytes).map_err(|why| why.to_string()), path })
    };
    names(storage, directory)?.into_iter().map(read).collect()
}

/// A snapshot's name: how many entries it covers and in which term the last one was written. Sorts by age.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct SnapshotName {
    entries: u64,
    term: u64,
}

impl SnapshotName {
    fn of(meta: &RaftSnapshotMeta) -> Self {
        match meta.last_log_id.map(Position::from) {
            None => Self { entries: 0, term: 0 },
            Some(Position { term, index }) => Self { entries: index.saturating_add(1), term },
        }
    }

    fn parse(file: &str) -> Option<Self> {
        let (entries, term) = file.strip_suffix(SUFFIX)?.split_once('-')?;
        let name = Self { entries: entries.parse().ok()?, term: term.parse().ok()? };
        (name.file() == file).then_some(name)
    }

    fn file(self) -> String {
        format!("{:020}-{:020}{SUFFIX}", self.entries, self.term)
    }
}

/// The names in `directory` with this ending.
fn list(storage: &dyn Storage, directory: &Path, ending: &str) -> io::Result<Vec<String>> {
    Ok(storage.list(directory)?.into_iter().filter(|name| name.ends_with(ending)).collect())
}

/// The snapshots in `directory`, newest first.
fn names(storage: &dyn Storage, directory: &Path) -> io::Result<Vec<SnapshotName>> {
    let mut names: Vec<SnapshotName> =
        list(storage, directory, SUFFIX)?.iter().filter_map(|file| SnapshotName::parse(file)).collect();
    names.sort_unstable_by(|a, b| b.cmp(a));
    Ok(names)
}

fn set_aside(
    storage: &dyn Storage,
    directory: &Path,
    name: SnapshotName,
    why: &str,
) -> Result<(), OpenError> {
    let path = directory.join(name.file());
    tracing::warn!(
        path = %path.display(), why,
        "a metadata snapshot is corrupted and was set aside: check the disk of metadata.log.dir"
    );
    let aside = directory.join(name.file() + DAMAGED);
    storage.rename(&path, &aside).map_err(OpenError::io("rename", &path))?;
    storage.sync_dir(directory).map_err(OpenError::io("sync", directory))
}

/// Makes the name of an existing snapshot durable, because the log is purged on the strength of it. The
/// previous process may have died of a failed sync: then only the page cache has the name, and another sync
/// would find nothing to write and report success. Renaming gives it something to write. (The content is
/// durable before a file gets its name.)
fn resync_name(storage: &dyn Storage, directory: &Path, name: SnapshotName) -> Result<(), OpenError> {
    let path = directory.join(name.file());
    let renaming = directory.join(name.file() + RENAMING);
    storage.rename(&path, &renaming).map_err(OpenError::io("rename", &path))?;
    storage.rename(&renaming, &path).map_err(OpenError::io("rename", &renaming))?;
    storage.sync_dir(directory).map_err(OpenError::io("sync", directory))
}

/// Why this release cannot read a snapshot.
#[derive(Debug, thiserror::Error)]
enum DecodeError {
    #[error("{0}")]
    Damaged(String),
    #[error("it has format version {0}, which this release does not know")]
    TooNew(u32),
}

impl From<&str> for DecodeError {
    fn from(why: &str) -> Self {
        Self::Damaged(why.to_owned())
    }
}

/// Reads and checks one file; the inner error says what is wrong with its bytes.
fn load(storage: &dyn Storage, path: &Path) -> io::Result<Result<StoredSnapshot, DecodeError>> {
    Ok(decode(read_file(storage, path, BYTES_MAX)?))
}

fn decode(mut bytes: Vec<u8>) -> Result<StoredSnapshot, DecodeError> {
    let (body, crc) = bytes.split_last_chunk::<4>().ok_or("it is too short")?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
        return Err("its checksum is wrong".into());
    }
    let (head, rest) = body.split_first_chunk::<HEAD_BYTES>().ok_or("it is too short")?;
    let number = |at: usize, length: usize| {
        head[at..at + length].iter().rev().fold(0u64, |number, byte| number << 8 | u64::from(*byte))
    };
    let version = u32::try_from(number(8, 4)).unwrap_or(u32::MAX);
    if &head[..8] == MAGIC && version > *VERSIONS.end() {
        return Err(DecodeError::TooNew(version));
    }
    if &head[..8] != MAGIC || !VERSIONS.contains(&version) {
        return Err("it is not a snapshot".into());
    }
    let meta_length = number(12, 4);
    let data_length = number(16, 8);
    if meta_length.checked_add(data_length) != Some(rest.len() as u64) {
        return Err("its lengths do not add up".into());
    }
    let meta_length = meta_length as usize;
    let meta = serde_json::from_slice(&rest[..meta_length]);
    let meta = meta.map_err(|error| DecodeError::Damaged(error.to_string()))?;
    let end = body.len();
    bytes.truncate(end);
    bytes.drain(..HEAD_BYTES + meta_length);
    Ok(StoredSnapshot { meta, data: bytes })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use vltava_storage::{CrashMode, MemoryStorage, RealStorage};

    use super::*;

    fn meta(term: u64, index: u64) -> RaftSnapshotMeta {
        RaftSnapshotMeta { last_log_id: Some(Position { term, index }.into()), ..RaftSnapshotMeta::default() }
    }

    fn files(directory: &Path) -> Vec<String> {
        let mut files = list(&RealStorage, directory, "").unwrap();
        files.sort();
        files
    }

    #[test]
    fn the_newest_two_are_kept_and_the_newest_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let (store, none) = SnapshotStore::open(RealStorage::shared(), dir.path()).unwrap();
        assert_eq!((none, store.newest().unwrap()), (None, None));
        let durable = store.durable_index();
        for index in [9, 100, 1000] {
            store.save(&meta(2, index), 1, &index.to_le_bytes()).unwrap();
            assert_eq!(*durable.borrow(), Some(index));
        }
        assert_eq!(files(dir.path()).len(), 2);
        let (store, newest) = SnapshotStore::open(RealStorage::shared(), dir.path()).unwrap();
        assert_eq!(newest, store.newest().unwrap());
        assert_eq!(
            newest.unwrap(),
            StoredSnapshot { meta: meta(2, 1000), data: 1000u64.to_le_bytes().to_vec() }
        );
    }

    #[test]
    fn an_older_snapshot_does_not_replace_a_newer_one() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = SnapshotStore::open(RealStorage::shared(), dir.path()).unwrap();
        store.save(&meta(2, 50), 1, b"new").unwrap();
        store.save(&meta(2, 40), 1, b"old").unwrap();
        assert_eq!(*store.durable_index().borrow(), Some(50));
        assert_eq!(store.newest().unwrap().unwrap().data, b"new");
        store.save(&RaftSnapshotMeta::default(), 1, b"empty").unwrap();
        assert_eq!(store.newest().unwrap().unwrap().data, b"new");
    }

    #[test]
    fn a_snapshot_of_a_later_release_is_refused_and_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = SnapshotStore::open(RealStorage::shared(), dir.path()).unwrap();
        store.save(&meta(1, 1), 1, b"older").unwrap();
        store.save(&meta(1, 2), 1, b"newer").unwrap();
        let path = dir.path().join(SnapshotName::of(&meta(1, 2)).file());
        let mut bytes = fs::read(&path).unwrap();
        bytes.truncate(bytes.len() - 4);
        bytes[8..12].copy_from_slice(&3u32.to_le_bytes());
        let crc = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        fs::write(&path, &bytes).unwrap();
        let before = files(dir.path());
        let refused = SnapshotStore::open(RealStorage::shared(), dir.path()).unwrap_err();
        assert!(matches!(refused, OpenError::NewerFormat { number: 3, .. }), "{refused}");
        assert_eq!((files(dir.path()), fs::read(&path).unwrap()), (before, bytes));
    }

    #[test]
    fn a_damaged_snapshot_falls_back_to_the_previous_one() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = SnapshotStore::open(RealStorage::shared(), dir.path()).unwrap();
        store.save(&meta(1, 1), 1, b"older").unwrap();
        store.save(&meta(1, 2), 1, b"newer").unwrap();
        fs::write(dir.path().join("x.snapshot.tmp"), b"half").unwrap();
        let path = dir.path().join(SnapshotName::of(&meta(1, 2)).file());
        let whole = fs::read(&path).unwrap();
        for position in 0..whole.len() {
            let mut changed = whole.clone();
            changed[position] ^= 0x10;
            fs::write(&path, &changed).unwrap();
            assert!(store.newest().is_err(), "byte {position}");
            assert!(decode(whole[..position].to_vec()).is_err(), "cut to {position}");
        }
        let (store, newest) = SnapshotStore::open(RealStorage::shared(), dir.path()).unwrap();
        assert_eq!(newest.unwrap().data, b"older");
        assert_eq!(*store.durable_index().borrow(), Some(1));
        let left = files(dir.path());
        assert!(left.len() == 2 && left[1].ends_with(".snapshot.damaged"), "{left:?}");
    }

    #[test]
    fn a_snapshot_whose_name_failed_to_be_synced_is_made_durable_before_it_is_trusted() {
        use std::io::ErrorKind;

        use rand::SeedableRng;
        use rand::rngs::StdRng;
        use vltava_storage::{Fault, FaultPoint};

        let storage = MemoryStorage::new();
        let directory = Path::new("/raft/snapshots");
        let open = |storage: &MemoryStorage| SnapshotStore::open(Arc::new(storage.clone()), directory);
        let index_of =
            |snapshot: Option<StoredSnapshot>| snapshot.and_then(|s| s.meta.last_log_id).map(|id| id.index);
        let (store, _) = open(&storage).unwrap();
        store.save(&meta(1, 1), 1, b"older").unwrap();
        let error = ErrorKind::Other;
        storage.inject(Fault { at: FaultPoint::SyncDir, path: String::new(), after: 0, times: 1, error });
        assert!(store.save(&meta(1, 2), 1, b"newer").is_err());
        assert_eq!(*store.durable_index().borrow(), Some(1));
        drop(store);
        // The process starts again, and the page cache still has the name.
        storage.record();
        let (store, newest) = open(&storage).unwrap();
        assert_eq!(index_of(newest), Some(2));
        assert_eq!(*store.durable_index().borrow(), Some(2));
        let done = storage.operations();
        for operations in 0..=done {
            for (seed, mode) in CrashMode::ALL.into_iter().enumerate() {
                let mut rng = StdRng::seed_from_u64(seed as u64);
                let survivor = storage.at(operations).survivor(&mut rng, mode);
                let found = index_of(open(&survivor).unwrap().1);
                let trusted = operations == done;
                assert!(
                    found == Some(2) || (!trusted && found == Some(1)),
                    "{operations}, {mode:?}: {found:?}"
                );
            }
        }
    }

    #[test]
    fn a_crash_at_any_point_leaves_a_whole_snapshot() {
        use rand::SeedableRng;
        use rand::rngs::StdRng;

        let storage = MemoryStorage::recording();
        let directory = Path::new("/raft/snapshots");
        let open = |storage: &MemoryStorage| SnapshotStore::open(Arc::new(storage.clone()), directory);
        let (store, _) = open(&storage).unwrap();
        let mut saved = vec![(storage.operations(), None)];
        for index in 0..5 {
            store.save(&meta(1, index), 1, &vec![index as u8; 3000]).unwrap();
            saved.push((storage.operations(), Some(index)));
        }
        for operations in saved[0].0..=storage.operations() {
            for (seed, mode) in CrashMode::ALL.into_iter().enumerate() {
                let mut rng = StdRng::seed_from_u64(seed as u64);
                let survivor = storage.at(operations).survivor(&mut rng, mode);
                let (_, newest) = open(&survivor).unwrap();
                let found = newest.and_then(|snapshot| snapshot.meta.last_log_id.map(|id| id.index));
                let at = saved.iter().rposition(|(done, _)| *done <= operations).unwrap();
                let legal = found == saved[at].1 || saved.get(at + 1).is_some_and(|next| found == next.1);
                assert!(legal, "after {operations}, {mode:?}: {found:?}");
                let damaged = list(&survivor, directory, DAMAGED).unwrap();
                assert!(damaged.is_empty(), "after {operations}, {mode:?}: {damaged:?}");
            }
        }
    }
}
