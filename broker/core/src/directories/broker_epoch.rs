//! The latest broker epoch of each log directory. The controller remembers it too, so a directory that names an older
//! one has been reverted (ADR 60).

use std::collections::BTreeMap;
use std::path::Path;

use vltava_model::{BrokerEpoch, DirectoryId};
use vltava_storage::checkpoint::{CheckpointKind, read_checkpoint, write_checkpoint_without_reserve};
use vltava_storage::{Storage, is_full};
use vltava_threads::lock;

use super::Directories;

const FILE: &str = "broker-epoch-checkpoint";
const KIND: CheckpointKind = CheckpointKind(*b"bepo");
const VERSION: u16 = 1;

/// Zero for a directory without the file, and `None` if it is unreadable, which says nothing about the disk's age.
pub(super) fn read(storage: &dyn Storage, directory: &Path) -> Option<BrokerEpoch> {
    match read_checkpoint(storage, &directory.join(FILE), KIND) {
        Ok(None) => Some(BrokerEpoch::ZERO),
        Ok(Some(checkpoint)) => {
            Some(BrokerEpoch::new(u64::from_be_bytes(checkpoint.payload.try_into().ok()?)))
        }
        Err(error) => {
            tracing::warn!(%error, "cannot read {FILE}: this start cannot tell whether the disk was reverted");
            None
        }
    }
}

impl Directories {
    pub fn epochs_at_start(&self) -> BTreeMap<DirectoryId, BrokerEpoch> {
        self.all.iter().filter_map(|(id, directory)| Some((*id, directory.epoch_at_start?))).collect()
    }

    /// Whether every working directory has this epoch on stable storage. Does no I/O.
    pub fn has_stored_epoch(&self, epoch: BrokerEpoch) -> bool {
        self.working().into_iter().all(|id| *lock(&self.get(id).stored_epoch) == Some(epoch))
    }

    /// Writes the epoch to the working directories that lack it. After a failure, the next call retries.
    pub fn store_epoch(&self, epoch: BrokerEpoch) {
        // A concurrent call would share the temporary file, and does the same work.
        let Ok(_storing) = self.storing_epoch.try_lock() else { return };
        for directory in self.working().into_iter().map(|id| self.get(id)) {
            if *lock(&directory.stored_epoch) >= Some(epoch) {
                continue;
            }
            let path = directory.path.join(FILE);
            match write_checkpoint_without_reserve(
                &*directory.storage,
                &path,
                KIND,
                VERSION,
                &epoch.get().to_be_bytes(),
            ) {
                Ok(()) => *lock(&directory.stored_epoch) = Some(epoch),
                // A full disk has its own warning.
                Err(error) if is_full(&error) => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot write {}: a revert of this disk may go unnoticed", path.display());
                }
            }
        }
    }
}
