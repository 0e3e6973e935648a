//! Deletes replicas: their frame in the journal, their recovery points, and their files.
//!
//! Knows nothing of the reasons.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use vltava_commitlog::directory::Deleted;
use vltava_commitlog::durability::{EntryBody, Journal, JournalEntry, SubmitError};
use vltava_metadata::Image;
use vltava_model::{DirectoryId, LeaderEpoch, NodeId, Offset, TopicPartition};
use vltava_storage::is_full;
use vltava_threads::{Bell, lock, queue};

use super::points::Source;
use super::{Directories, Directory};

/// How many deletions are awaited together: far fewer than the journal's queue holds.
const TOLD_AT_ONCE: usize = 512;

/// The files of deleted partitions, by directory: see [`Directories::free`].
#[must_use]
pub struct Remains(Vec<(DirectoryId, Deleted)>);

impl Directories {
    /// Durably deletes partitions with their frames and recovery points. Their disk space is not freed yet.
    pub fn delete(&self, partitions: &[TopicPartition]) -> Remains {
        let mut placed: BTreeMap<DirectoryId, Vec<TopicPartition>> = BTreeMap::new();
        for partition in partitions {
            if let Some(id) = self.of(*partition) {
                placed.entry(id).or_default().push(*partition);
            }
        }
        for (id, partitions) in &placed {
            self.tell_journal_of_deletion(partitions, *id);
        }
        for partition in partitions {
            lock(&self.placed).remove(*partition);
        }
        let delete = |(id, partitions): (DirectoryId, Vec<TopicPartition>)| {
            self.forget_claims(id, &partitions);
            partitions.iter().for_each(|partition| self.is_settled(id, *partition));
            let (deleted, done) = lock(&self.get(id).handle).delete_partitions(&partitions);
            self.judge(id, done);
            (id, deleted)
        };
        Remains(placed.into_iter().map(delete).collect())
    }

    /// Frees the disk space of deleted partitions. This is slow for many or large ones.
    pub fn free(&self, remains: Remains) {
        remains.0.into_iter().for_each(|(id, deleted)| self.judge(id, deleted.free()));
    }

    fn judge(&self, id: DirectoryId, done: io::Result<()>) {
        let directory = self.get(id).path.display();
        match done {
            Ok(()) => {}
            Err(error) if is_full(&error) => {
                tracing::warn!(%directory, %error, "cannot delete all of a partition: the next start does it");
            }
            Err(error) => {
                tracing::error!(%directory, %error, "cannot delete a partition");
                self.fail(id, &error.to_string());
            }
        }
    }

    /// Durably removes the partitions' recovery points. Otherwise an empty replica that is placed here later
    /// would appear to have lost records.
    fn forget_claims(&self, id: DirectoryId, partitions: &[TopicPartition]) {
        let directory = self.get(id);
        let mut points = lock(&directory.points);
        let claims = partitions.iter().filter(|partition| points.known.remove(partition).is_some()).count();
        if claims == 0 || points.source == Source::Lost {
            return;
        }
        if let Err(error) = points.write(&*directory.storage, &directory.path) {
            tracing::warn!(directory = %directory.path.display(), %error, "cannot forget recovery points: if such a replica comes back now, it counts as damaged");
        }
    }

    /// Deletes local partitions that are not assigned to this broker. `image` must be caught up.
    pub async fn remove_strays(self: &Arc<Self>, image: &Image, node: NodeId) {
        let is_stray = |partition: &TopicPartition| {
            !image.partition(*partition).is_some_and(|known| known.has_replica(node))
        };
        let strays: Vec<_> =
            lock(&self.placed).iter().map(|(partition, _)| partition).filter(is_stray).collect();
        // Recovery points that outlived their partitions.
        let claims = |directory: &Directory| -> Vec<_> {
            lock(&directory.points).known.keys().copied().filter(is_stray).collect()
        };
        let claims: Vec<_> = self.all.iter().map(|(id, directory)| (*id, claims(directory))).collect();
        if strays.is_empty() && claims.iter().all(|(_, claims)| claims.is_empty()) {
            return;
        }
        tracing::info!(
            partitions = strays.len(),
            "deleting partitions that were deleted or moved while this broker was away"
        );
        let this = self.clone();
        let deleting = vltava_threads::offload_waiting(move || {
            claims.iter().for_each(|(id, claims)| this.forget_claims(*id, claims));
            this.free(this.delete(&strays));
        });
        if let Err(error) = deleting.await {
            std::panic::resume_unwind(error.into_panic());
        }
    }

    /// A replay must not bring deleted partitions back.
    fn tell_journal_of_deletion(&self, partitions: &[TopicPartition], id: DirectoryId) {
        let Some(journal) = self.journal(id) else { return };
        // A failed journal takes its directory offline by itself.
        if let Err(error) = tell_of_deletion(&journal, partitions) {
            tracing::warn!(?partitions, %error, "the journal was not told of a deletion");
        }
    }

    /// Journals that a deleted log exists again, so that a replay does not delete its new records, which may
    /// all bypass the journal. Does not wait: the journal may have no space before the replay is done.
    pub(super) fn tell_journal_of_beginning(
        &self,
        partition: TopicPartition,
        id: DirectoryId,
        start: Offset,
    ) -> std::io::Result<()> {
        let journal =
            self.journal(id).ok_or_else(|| std::io::Error::other("the journal is not to be had"))?;
        let body = EntryBody::StartOffset { to: start };
        let entry = JournalEntry { partition, leader_epoch: LeaderEpoch::ZERO, body };
        // A failure takes the directory offline by itself.
        let told = journal.submit(vec![entry], Box::new(|_| ()));
        told.map_err(|refused| std::io::Error::other(refused.error))
    }
}

/// Why a deletion was not journaled.
#[derive(Debug, thiserror::Error)]
pub(super) enum Untold {
    /// The journal refused the entry.
    #[error(transparent)]
    Refused(#[from] SubmitError),
    /// The journal accepted the entry, then failed.
    #[error("the journal has failed")]
    Failed,
}

/// Journals the deletion of partitions, and waits until that is durable.
pub(super) fn tell_of_deletion(journal: &Journal, partitions: &[TopicPartition]) -> Result<(), Untold> {
    for partitions in partitions.chunks(TOLD_AT_ONCE) {
        let (done, finished) = queue::bounded(&Bell::new(), partitions.len());
        for partition in partitions {
            let (partition, leader_epoch) = (*partition, LeaderEpoch::ZERO);
            let entry = JournalEntry { partition, leader_epoch, body: EntryBody::Delete };
            let done = done.clone();
            let told = journal.submit(vec![entry], Box::new(move |result| drop(done.send(result))));
            told.map_err(|refused| refused.error)?;
        }
        for _ in partitions {
            match vltava_storage::calls::noted(|| finished.recv()) {
                Ok(Ok(_)) => {}
                Ok(Err(_)) | Err(_) => return Err(Untold::Failed),
            }
        }
    }
    Ok(())
}
