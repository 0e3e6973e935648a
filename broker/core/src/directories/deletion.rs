//! Deletes replicas: their frame in the journal, their recovery points, and their files.
//!
//! Knows nothing of the reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use vltava_commitlog::directory::DeletedPartitions;
use vltava_commitlog::durability::{EntryBody, Journal, JournalEntry, SubmitError};
use vltava_metadata::Image;
use vltava_model::{DirectoryId, LeaderEpoch, NodeId, Offset, TopicId, TopicPartition};
use vltava_storage::is_full;
use vltava_threads::{Notifier, lock, queue};

use super::recovery_points::CheckpointSource;
use super::{Directories, Directory};

/// How many deletions are awaited together: far fewer than the journal's queue holds.
const DELETIONS_PER_WAIT: usize = 512;

/// The space that a rebuild may write between two checks of the quarantined replicas.
const REBUILD_HEADROOM_BYTES: u64 = 2 << 30;

/// The files of deleted partitions, by directory: see [`Directories::free`].
#[must_use]
pub struct DeletedFiles {
    by_directory: Vec<(DirectoryId, DeletedPartitions)>,
    freeing: Arc<()>,
}

impl Directories {
    /// Durably deletes partitions with their frames and recovery points. Their disk space is not freed yet.
    pub fn delete(&self, partitions: &[TopicPartition]) -> DeletedFiles {
        let mut placed = lock(&self.placed);
        let copies: Vec<_> = partitions.iter().filter_map(|of| Some((placed.remove(*of)?, *of))).collect();
        drop(placed);
        self.delete_copies(&copies)
    }

    /// Like [`Self::delete`], for copies that are not placed. A failed directory might hang, so it keeps them until
    /// it returns at a later start.
    pub fn delete_copies(&self, copies: &[(DirectoryId, TopicPartition)]) -> DeletedFiles {
        let mut by_directory: BTreeMap<DirectoryId, Vec<TopicPartition>> = BTreeMap::new();
        for (id, partition) in copies.iter().filter(|(id, _)| !self.has_failed(*id)) {
            by_directory.entry(*id).or_default().push(*partition);
        }
        for (id, partitions) in &by_directory {
            if let Err(error) = self.remove_durable_ends(*id, partitions) {
                tracing::warn!(
                    directory = %self.path(*id).display(), %error,
                    "cannot remove the durable ends of deleted replicas: if one is assigned to this broker again, it may \
                     be treated as corrupted. Check the disk and its free space"
                );
            }
            self.try_journal_deletion(partitions, *id);
            lock(&self.removed).extend(partitions.iter().map(|partition| (*id, *partition)));
            let mut synced = lock(&self.get(*id).synced.ends);
            for partition in partitions {
                synced.remove(partition);
            }
        }
        let delete = |(id, partitions): (DirectoryId, Vec<TopicPartition>)| {
            self.remove_recovery_points(id, &partitions);
            partitions.iter().for_each(|partition| self.finish_recovery(id, *partition));
            let (deleted, done) = lock(&self.get(id).handle).delete_partitions(&partitions);
            self.handle_deletion_result(id, done);
            (id, deleted)
        };
        DeletedFiles {
            by_directory: by_directory.into_iter().map(delete).collect(),
            freeing: self.freeing.clone(),
        }
    }

    /// Frees the disk space of deleted partitions. This is slow for many or large ones.
    pub fn free(&self, remains: DeletedFiles) {
        let DeletedFiles { by_directory, freeing } = remains;
        by_directory.into_iter().for_each(|(id, deleted)| self.handle_deletion_result(id, deleted.free()));
        drop(freeing);
    }

    /// Deletes the quarantined replicas that were rebuilt or removed, or whose space a rebuild needs. `image` must
    /// return metadata that are caught up.
    pub fn expire_quarantined(&self, node: NodeId, image: impl Fn() -> Arc<Image>) {
        for id in self.working() {
            let handle = &self.get(id).handle;
            let quarantined = lock(handle).quarantined();
            for partition in quarantined {
                // An image from before the listing could still have the damaged replica in the ISR.
                let is_needed = image().partition(partition).is_some_and(|state| {
                    let has_room =
                        self.spare_bytes(id) > self.min_free_bytes.saturating_add(REBUILD_HEADROOM_BYTES);
                    // The controller may not know yet that the replica's directory has failed.
                    let is_in_sync =
                        state.isr.contains(&node) && self.of(partition).is_some_and(|id| self.is_working(id));
                    let has_other_leader = state.leader.is_some_and(|leader| leader != node);
                    state.has_replica(node) && !is_in_sync && (has_room || !has_other_leader)
                });
                if !is_needed {
                    tracing::info!(%partition, "deleting the files of a corrupted replica or an old copy");
                    let deleted = lock(handle).delete_quarantined(partition);
                    self.handle_deletion_result(id, deleted.and_then(DeletedPartitions::free));
                }
            }
        }
    }

    /// Forgets the removed replicas that cannot return, because their topic is gone.
    pub fn forget_removed(&self, image: impl Fn() -> Arc<Image>) {
        let mut removed = lock(&self.removed);
        let image = image();
        removed.retain(|(_, partition)| image.partition(*partition).is_some());
    }

    /// Whether deleted partitions still take up space that is about to be free.
    pub fn is_freeing(&self) -> bool {
        Arc::strong_count(&self.freeing) > 1
    }

    pub(super) fn handle_deletion_result(&self, id: DirectoryId, done: io::Result<()>) {
        let directory = self.get(id).path.display();
        match done {
            Ok(()) => {}
            Err(error) if is_full(&error) => {
                tracing::warn!(%directory, %error, "cannot delete all files of a partition: the broker retries at its next start");
            }
            Err(error) => {
                tracing::error!(
                    %directory, %error,
                    "cannot delete a partition: its log directory goes offline. Check the disk, and \
                     see `vltava cluster health` for the repair"
                );
                self.fail(id, &error.to_string());
            }
        }
    }

    /// Durably removes the partitions' recovery points. Otherwise an empty replica that is placed here later
    /// would appear to have lost records.
    fn remove_recovery_points(&self, id: DirectoryId, partitions: &[TopicPartition]) {
        let directory = self.get(id);
        let mut points = directory.points.lock();
        let removed = partitions.iter().filter(|partition| points.known.remove(partition).is_some()).count();
        if removed == 0 || points.source == CheckpointSource::Lost {
            return;
        }
        if let Err(error) = points.write(&*directory.storage, &directory.path) {
            tracing::warn!(
                directory = %directory.path.display(), %error,
                "cannot remove the recovery points of deleted replicas: if one is assigned to this broker \
                 again, it may be treated as corrupted. Check the disk and its free space"
            );
        }
    }

    /// Deletes local partitions that are assigned elsewhere, or whose topics were removed. Those that the metadata does
    /// not know at all are set aside, as are all of them if the metadata may be older than the logs. `image` must be caught up.
    pub async fn remove_strays(self: &Arc<Self>, image: &Image, node: NodeId) {
        let is_stray = |partition: &TopicPartition| {
            !image.partition(*partition).is_some_and(|known| known.has_replica(node))
        };
        let strays: Vec<_> =
            lock(&self.placed).iter().map(|(partition, _)| partition).filter(is_stray).collect();
        // Recovery points that outlived their partitions.
        let stale_of = |directory: &Directory| -> Vec<_> {
            directory.points.lock().known.keys().copied().filter(is_stray).collect()
        };
        let stale_points: Vec<_> =
            self.all.iter().map(|(id, directory)| (*id, stale_of(directory))).collect();
        if strays.is_empty() && stale_points.iter().all(|(_, points)| points.is_empty()) {
            return;
        }
        let removed: BTreeSet<TopicId> = image.removed_topics().iter().map(|(_, id)| id).collect();
        let mut unknown = strays.clone();
        unknown.retain(|partition| {
            // Older metadata may not know yet that a replica was moved here.
            (image.partition(*partition).is_none() || self.accepts_older_metadata())
                && !removed.contains(&partition.topic)
        });
        tracing::info!(
            partitions = strays.len() - unknown.len(),
            "deleting partitions that were deleted or moved while this broker was offline"
        );
        let this = self.clone();
        let deleting = vltava_threads::offload_waiting(move || {
            unknown.iter().for_each(|partition| this.set_aside_unknown(*partition));
            this.list_unknown();
            stale_points.iter().for_each(|(id, points)| this.remove_recovery_points(*id, points));
            this.free(this.delete(&strays));
        });
        if let Err(error) = deleting.await {
            std::panic::resume_unwind(error.into_panic());
        }
    }

    /// A replay must not bring deleted partitions back.
    fn try_journal_deletion(&self, partitions: &[TopicPartition], id: DirectoryId) {
        let Some(journal) = self.journal(id) else { return };
        // A failed journal takes its directory offline by itself.
        if let Err(error) = journal_deletion(&journal, partitions) {
            let directory = self.get(id).path.display();
            tracing::warn!(
                %directory, partitions = partitions.len(), %error,
                "cannot write a partition's deletion to the journal: check the disk and its free space"
            );
        }
    }

    /// Journals that a deleted log exists again, so that a replay does not delete its new records, which may
    /// all bypass the journal. Does not wait: the journal may have no space before the replay is done.
    pub(super) fn journal_recreation(
        &self,
        partition: TopicPartition,
        id: DirectoryId,
        start: Offset,
    ) -> std::io::Result<()> {
        let journal = self.journal(id).ok_or_else(|| std::io::Error::other("the journal is unavailable"))?;
        let body = EntryBody::StartOffset { to: start };
        let entry = JournalEntry { partition, leader_epoch: LeaderEpoch::ZERO, body };
        // A failure takes the directory offline by itself.
        let submitted = journal.submit(vec![entry], Box::new(|_| ()));
        submitted.map_err(|refused| match refused.error {
            // The caller then retries, instead of taking the directory offline.
            SubmitError::Full => io::Error::new(io::ErrorKind::StorageFull, refused.error),
            error => io::Error::other(error),
        })
    }
}

/// Why a deletion was not journaled.
#[derive(Debug, thiserror::Error)]
pub(super) enum JournalDeletionError {
    /// The journal refused the entry.
    #[error(transparent)]
    Refused(#[from] SubmitError),
    /// The journal accepted the entry, then failed.
    #[error("the journal has failed")]
    Failed,
}

/// Journals the deletion of partitions, and waits until that is durable.
pub(super) fn journal_deletion(
    journal: &Journal,
    partitions: &[TopicPartition],
) -> Result<(), JournalDeletionError> {
    for partitions in partitions.chunks(DELETIONS_PER_WAIT) {
        let (done, finished) = queue::bounded(&Notifier::new(), partitions.len());
        for partition in partitions {
            let partition = *partition;
            let leader_epoch = LeaderEpoch::ZERO;
            let entry = JournalEntry { partition, leader_epoch, body: EntryBody::Delete };
            let done = done.clone();
            let submitted = journal.submit(vec![entry], Box::new(move |result| drop(done.send(result))));
            submitted.map_err(|refused| refused.error)?;
        }
        for _ in partitions {
            match vltava_storage::hang_detection::tracked(|| finished.recv()) {
                Ok(Ok(_)) => {}
                Ok(Err(_)) | Err(_) => return Err(JournalDeletionError::Failed),
            }
        }
    }
    Ok(())
}
