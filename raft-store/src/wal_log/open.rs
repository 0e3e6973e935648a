//! Opening: reads the log, and only then repairs the files so that they can be written.
//!
//! After a process died, its last writes may be in the page cache and nowhere else, and after a failed sync
//! the cache marks them clean. So the last group is written again and synced, before anything follows it.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use vltava_storage::{Storage, StorageLock, create_dir_durably};

use super::file::WalFile;
use super::format::{FileHeader, FileNumber, SECTOR_BYTES};
use super::origin::{self, Origin};
use super::recovery::{DIRECTORY, RecoveredFile, Recovery};
use super::state::WalState;
use super::{WalLog, WalOptions, capacity, read_entry, slot_bytes};
use crate::error::OpenError;
use crate::meta_log::{LogEntry, LogError};
use crate::open::LOCK;
use crate::record::StateRecord;

pub(super) fn open(
    storage: Arc<dyn Storage>,
    directory: &Path,
    options: WalOptions,
) -> Result<WalLog, OpenError> {
    create_dir_durably(&*storage, directory).map_err(OpenError::io("create", directory))?;
    let lock = lock(&*storage, directory)?;
    let mut recovery = Recovery::new(storage.clone(), directory);
    recovery.run()?;
    let files = directory.join(DIRECTORY);
    create_dir_durably(&*storage, &files).map_err(OpenError::io("create", &files))?;
    if recovery.origin == Origin::Absent && recovery.is_unused() {
        create_log(&*storage, directory, &options, &mut recovery)?;
    }
    apply_repairs(&*storage, directory, &recovery)?;
    let Recovery { state, files: found, .. } = recovery;
    let position = found.last().map_or(0, |found| found.end);
    let pending_committed = state.record.committed;
    let log = WalLog {
        storage,
        directory: files,
        options,
        files: found.into_iter().map(|found| found.file).collect(),
        position,
        state,
        pending_committed,
        failed: None,
        _lock: lock,
    };
    log.set_room_aside().map_err(OpenError::io("set room aside in", directory))?;
    Ok(log)
}

/// Locks the directory for this process.
fn lock(storage: &dyn Storage, directory: &Path) -> Result<Box<dyn StorageLock>, OpenError> {
    let path = directory.join(LOCK);
    let lock = storage.lock(&path).map_err(OpenError::io("lock", &path))?;
    lock.ok_or_else(|| OpenError::InUse { directory: directory.to_owned() })
}

/// Creates the first file of a new log.
fn create_log(
    storage: &dyn Storage,
    directory: &Path,
    options: &WalOptions,
    recovery: &mut Recovery,
) -> Result<(), OpenError> {
    let files = directory.join(DIRECTORY);
    let header = FileHeader {
        log_id: options.log_id,
        number: FileNumber::FIRST,
        capacity: capacity(options, 0),
        slot_bytes: slot_bytes(options),
        state: StateRecord::default(),
    };
    let file = WalFile::create(storage, &files, header).map_err(OpenError::io("begin a log in", &files))?;
    recovery.state = WalState::new(header.state);
    recovery.files = vec![RecoveredFile::new(file)];
    Ok(())
}

/// Carries out the removals and repairs that recovery found necessary.
fn apply_repairs(storage: &dyn Storage, directory: &Path, recovery: &Recovery) -> Result<(), OpenError> {
    let files = directory.join(DIRECTORY);
    for path in &recovery.leftovers {
        match storage.remove(path) {
            // A newly created log has reused the name.
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            removed => removed.map_err(OpenError::io("remove", path))?,
        }
        storage.sync_dir(&files).map_err(OpenError::io("sync", &files))?;
    }
    let last_used = recovery.files.iter().rposition(|found| found.last.is_some());
    for (at, found) in recovery.files.iter().enumerate() {
        let is_newest = at + 1 == recovery.files.len();
        repair(found, is_newest, last_used == Some(at)).map_err(OpenError::io("mend", &found.file.path))?;
    }
    if let Some(log_id) = recovery.files.last().map(|found| found.file.header.log_id)
        && recovery.origin != Origin::Known(log_id)
    {
        origin::write(storage, directory, log_id)?;
    }
    Ok(())
}

fn repair(found: &RecoveredFile, is_newest: bool, has_last_group: bool) -> std::io::Result<()> {
    let file = &found.file;
    if found.has_damaged_header {
        tracing::warn!(
            path = %file.path.display(),
            "repaired a corrupted copy of a Raft log file's header: nothing was lost. Check the disk if this \
             recurs"
        );
        file.repair_header()?;
    }
    for (position, bytes) in &found.restored {
        tracing::warn!(
            path = %file.path.display(), position,
            "restored an incomplete or corrupted Raft log write from its copy: check the disk, unless this \
             follows a crash or a power failure"
        );
        file.repair(*position, bytes)?;
    }
    if is_newest && found.remains > found.end {
        // The remains of a change that was never acknowledged. New groups must only be written over zeroes.
        let end = found.remains.next_multiple_of(SECTOR_BYTES as u64).min(file.header.capacity);
        file.repair(found.end, &vec![0; (end - found.end) as usize])?;
    }
    for slot in &found.torn_slots {
        // Otherwise it would make the next torn change look like damage.
        file.repair(*slot, &[0; SECTOR_BYTES])?;
    }
    match &found.last {
        Some(last) if has_last_group => file.write_group(last.position, &last.head, &last.bytes),
        _ if found.has_damaged_header
            || !found.restored.is_empty()
            || !found.torn_slots.is_empty()
            || is_newest =>
        {
            file.sync()
        }
        _ => Ok(()),
    }
}

/// A read-only view of a stopped node's log. Holds a lock that keeps a node from opening it.
pub(crate) struct WalView {
    recovery: Recovery,
    damage: Option<String>,
    _lock: File,
}

impl std::fmt::Debug for WalView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WalCopy").field("damage", &self.damage).finish_non_exhaustive()
    }
}

impl WalView {
    /// Reads the log in `directory` as a start would, and keeps `lock` until it is dropped.
    pub(crate) fn take(storage: Arc<dyn Storage>, directory: &Path, lock: File) -> Result<Self, OpenError> {
        let mut recovery = Recovery::new(storage, directory);
        let damage = match recovery.run() {
            Ok(()) => None,
            Err(OpenError::Damaged { what, .. }) => Some(what),
            Err(other) => return Err(other),
        };
        Ok(Self { recovery, damage, _lock: lock })
    }

    /// The state, as far as it could be read.
    pub(crate) fn record(&self) -> &StateRecord {
        &self.recovery.state.record
    }

    /// Why the log would not open, if it would not.
    pub(crate) fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
    }

    /// All stored entries.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Result<LogEntry, LogError>> {
        let Recovery { state, files, .. } = &self.recovery;
        let range = state.record.first.zip(state.record.last).map(|(first, last)| first..last.index + 1);
        range.into_iter().flatten().filter_map(move |index| {
            let location = state.location(index)?;
            let found = files.iter().find(|found| found.file.header.number == location.file)?;
            Some(read_entry(&found.file, location, index))
        })
    }
}
