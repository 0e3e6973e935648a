//! Damaged replicas on disk: markers that survive restarts, the journal's frames for them, and their
//! replacement by an empty log.
//!
//! Knows neither how damage is found, nor who decides about the replica.

use std::path::PathBuf;

use vltava_commitlog::directory::LogDirectory;
use vltava_commitlog::durability::{RecoverError, RecoveredBody, RecoveredFrame};
use vltava_commitlog::log::keep_frames;
use vltava_model::{DirectoryId, Offset, TopicPartition};
use vltava_storage::is_full;
use vltava_threads::lock;

use super::Directories;
use super::deletion::journal_deletion;

/// Why a damaged replica was not deleted. Nothing is lost, and the deletion may be retried.
#[derive(Debug, thiserror::Error)]
pub enum RecreateError {
    /// The journal is full or has failed.
    #[error("the journal is unavailable")]
    Journal,
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl Directories {
    /// Saves the journal's frames of a replica that cannot be opened, because the journal will discard them.
    /// If they cannot be saved, raises the recovery point to their end, so that their absence is detected.
    pub(super) fn keep_frames(
        &self,
        id: DirectoryId,
        partition: TopicPartition,
        frames: &[RecoveredFrame],
    ) -> std::io::Result<()> {
        use std::io::ErrorKind::{InvalidData, OutOfMemory};
        if frames.is_empty() {
            return Ok(());
        }
        let directory = self.get(id);
        let dir = lock(&directory.handle).partition_path(partition);
        match keep_frames(&*directory.storage, &dir, frames) {
            Err(error) if is_full(&error) || matches!(error.kind(), InvalidData | OutOfMemory) => {
                tracing::warn!(
                    directory = %dir.display(), %error,
                    "cannot save the journal entries of a corrupted replica: restoring its files may not \
                     bring back its newest records, so keep another replica running to rebuild it from"
                );
                let known = directory.points.lock().known.get(&partition).copied();
                let end = end_of(frames).filter(|end| Some(*end) > known);
                self.save_recovery_points(
                    &end.map(|end| (id, partition, end)).into_iter().collect::<Vec<_>>(),
                );
                Ok(())
            }
            kept => kept,
        }
    }

    /// The text of a partition's damage marker, if it has one.
    pub fn damage_mark(&self, id: DirectoryId, partition: TopicPartition) -> std::io::Result<Option<String>> {
        lock(&self.get(id).handle).damage_of(partition)
    }

    pub fn damage_mark_path(&self, id: DirectoryId, partition: TopicPartition) -> PathBuf {
        lock(&self.get(id).handle).damage_mark(partition)
    }

    /// Durably marks a partition as damaged.
    pub fn mark_damaged(
        &self,
        id: DirectoryId,
        partition: TopicPartition,
        what: &str,
    ) -> std::io::Result<()> {
        let directory = self.get(id);
        lock(&directory.handle).mark_damaged(partition, what)?;
        // The marker is all that the next start needs.
        self.finish_recovery(id, partition);
        Ok(())
    }

    /// Quarantines a damaged replica and durably deletes its journal frames and recovery point, so that it can be
    /// opened empty. None of its writes may be in flight.
    pub fn recreate_replica(&self, id: DirectoryId, partition: TopicPartition) -> Result<(), RecreateError> {
        let journal = self.journal(id).ok_or(RecreateError::Journal)?;
        self.remove_durable_ends(id, &[partition])?;
        journal_deletion(&journal, &[partition]).map_err(|_| RecreateError::Journal)?;
        lock(&self.frames).remove(&(id, partition));
        self.forget_synced(partition);
        let directory = self.get(id);
        lock(&directory.handle).quarantine(partition)?;
        self.finish_recovery(id, partition);
        // A recovery point of the deleted log would make the next start report lost records.
        let mut points = directory.points.lock();
        if let Some(saved_point) = points.known.remove(&partition)
            && let Err(error) = points.write(&*directory.storage, &directory.path)
        {
            // The file still has it.
            points.known.insert(partition, saved_point);
            return Err(error.into());
        }
        drop(points);
        Ok(self.journal_recreation(partition, id, Offset::ZERO)?)
    }
}

/// The contents of an unreadable journal are unknown, so no log in its directory can be trusted to be
/// complete. The markers are written first, so that a crash cannot make such a log look intact.
pub(super) fn discard_journal(handle: &LogDirectory, error: &RecoverError) -> std::io::Result<()> {
    let partitions = handle.partitions()?;
    tracing::error!(
        directory = %handle.path().display(), %error, partitions = partitions.len(),
        "the journal is corrupted: all replicas in this log directory are marked as corrupted, because they \
         may lack records"
    );
    for partition in partitions {
        handle
            .mark_damaged(partition, &format!("it may lack records that only the journal held: {error}"))?;
    }
    handle.set_journal_aside()
}

/// A log's end offset according to its journal frames.
fn end_of(frames: &[RecoveredFrame]) -> Option<Offset> {
    let mut reached = None;
    for frame in frames {
        reached = match frame.body {
            RecoveredBody::Append { end_offset, .. } | RecoveredBody::Synced { end_offset } => {
                Some(end_offset)
            }
            RecoveredBody::Truncate { to } => reached.map(|end: Offset| end.min(to)),
            RecoveredBody::StartOffset { .. } => reached,
            RecoveredBody::Delete | RecoveredBody::Empty { .. } => None,
        };
    }
    reached
}
