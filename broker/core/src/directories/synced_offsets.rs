//! Up to where each log is synced: reported by the journal, taken by the log's owner, and saved as recovery
//! points.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use tokio::sync::watch;
use vltava_commitlog::durability::{DurableEnd, JournalError, JournalObserver};
use vltava_model::{DirectoryId, LeaderEpoch, Offset, TopicPartition};
use vltava_storage::Storage;
use vltava_threads::lock;

use super::Directories;
use super::high_watermarks::StoredOffsets;
use super::partition_checkpoint::PartitionCheckpoint;
use super::recovery_points::CheckpointSource;

/// The offsets up to which the journal has synced segments, until the logs' shards take them.
#[derive(Default)]
pub(super) struct SyncedOffsets {
    pub(super) ends: Mutex<BTreeMap<TopicPartition, Offset>>,
}

pub(super) struct DirectoryObserver {
    pub(super) directory: DirectoryId,
    pub(super) path: PathBuf,
    pub(super) storage: Arc<dyn Storage>,
    pub(super) synced: Arc<SyncedOffsets>,
    pub(super) watermarks: Arc<PartitionCheckpoint<StoredOffsets>>,
    pub(super) failed: watch::Sender<BTreeSet<DirectoryId>>,
}

impl JournalObserver for DirectoryObserver {
    fn synced(&self, partition: TopicPartition, end: Offset, append_epoch: Option<LeaderEpoch>) {
        lock(&self.synced.ends).insert(partition, end);
        if let Some(epoch) = append_epoch {
            self.watermarks
                .change_durable_end(partition, |known| known.max(DurableEnd { epoch, offset: end }));
        }
    }

    /// A failure does not stop the checkpoint, because a full disk needs the journal to make room.
    fn save_durable_ends(&self) {
        let saved = self.watermarks.save_with_reserve(&*self.storage, &self.path);
        PartitionCheckpoint::<StoredOffsets>::report(&self.path, saved);
    }

    fn failed(&self, error: &JournalError) {
        tracing::error!(
            directory = %self.directory, %error,
            "the journal failed: the log directory is offline. Check the disk, and \
             see `vltava cluster health` for the repair"
        );
        self.failed.send_if_modified(|failed| failed.insert(self.directory));
    }
}

impl Directories {
    /// Removes and returns a partition's synced end if `accept` agrees; otherwise it stays for a later call.
    pub fn take_synced(
        &self,
        directory: DirectoryId,
        partition: TopicPartition,
        accept: impl FnOnce(Offset) -> bool,
    ) -> Option<Offset> {
        let mut ends = lock(&self.get(directory).synced.ends);
        if accept(*ends.get(&partition)?) { ends.remove(&partition) } else { None }
    }

    /// After a truncation, an earlier sync does not cover the new appends at the same offsets.
    pub fn forget_synced(&self, partition: TopicPartition) {
        for directory in self.all.values() {
            lock(&directory.synced.ends).remove(&partition);
            directory.watermarks.change_durable_end(partition, |_| DurableEnd::ZERO);
        }
    }

    /// Durably saves recovery points. Returns those that were saved, for [`Log::recovery_point_saved`].
    pub fn save_recovery_points(
        &self,
        points: &[(DirectoryId, TopicPartition, Offset)],
    ) -> BTreeMap<TopicPartition, Offset> {
        let mut durable = BTreeMap::new();
        let ids: BTreeSet<DirectoryId> = points.iter().map(|(id, ..)| *id).collect();
        for id in ids {
            let directory = self.get(id);
            let mut saved = directory.points.lock();
            for (_, partition, point) in points.iter().filter(|(of, ..)| *of == id) {
                saved.known.insert(*partition, *point);
            }
            if saved.source == CheckpointSource::Lost {
                // A log that is missing from the file counts as never synced, and the next start would
                // mistake damage in it for a torn tail. So the file is not written until all points are known
                // again.
                let known = |logs: &Vec<TopicPartition>| logs.iter().all(|log| saved.known.contains_key(log));
                if !lock(&directory.handle).partitions().as_ref().is_ok_and(known) {
                    continue;
                }
                saved.source = CheckpointSource::Read;
            }
            if let Err(error) = saved.write(&*directory.storage, &directory.path) {
                // Harmless: the next start only reads more than necessary.
                tracing::warn!(
                    directory = %directory.path.display(), %error,
                    "cannot save recovery points: the next start may take longer. Check the disk and its \
                     free space"
                );
                continue;
            }
            // The last point of each partition wins.
            let own = points.iter().filter(|(of, ..)| *of == id);
            durable.extend(own.map(|(_, partition, point)| (*partition, *point)));
        }
        durable
    }

    /// Has the journal's background thread save recovery points that have only advanced. Nothing may depend
    /// on when they are durable, or whether.
    pub fn save_recovery_points_later(&self, points: &[(DirectoryId, TopicPartition, Offset)]) {
        let ids: BTreeSet<DirectoryId> = points.iter().map(|(id, ..)| *id).collect();
        for id in ids {
            let directory = self.get(id);
            let own = || points.iter().copied().filter(|(of, ..)| *of == id);
            let (shared, storage, path) =
                (directory.points.clone(), directory.storage.clone(), directory.path.clone());
            let save = Box::new(move || {
                if let Err(error) = shared.lock().write(&*storage, &path) {
                    tracing::warn!(
                        directory = %path.display(), %error,
                        "cannot save recovery points: the next start may take longer. Check the disk and its \
                         free space"
                    );
                }
            });
            let is_under_way = directory.points.queue(own().map(|(_, partition, point)| (partition, point)))
                && self.journal(id).is_some_and(|journal| journal.run_in_background(save).is_ok());
            if !is_under_way {
                self.save_recovery_points(&own().collect::<Vec<_>>());
            }
        }
    }
}
