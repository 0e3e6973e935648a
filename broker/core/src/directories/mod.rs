//! This broker's log directories: which exist, which have failed, and which one holds each partition.
//!
//! All functions that are not `async` block. They are called from shard threads, at startup and at shutdown.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use vltava_commitlog::directory::{DirectoryError, LogDirectory};
use vltava_commitlog::durability::{Journal, JournalMetricsSnapshot, StoredFrames};
use vltava_commitlog::log::{IndexCache, LastAppend, TailBudget};
use vltava_model::{BrokerEpoch, ClusterId, DirectoryId, TopicPartition};
use vltava_storage::{FilePool, FilePoolMetrics, Storage};
use vltava_threads::lock;

mod damage;
mod deletion;
mod durability;
mod high_watermarks;
mod last_appends;
mod moves;
mod open_log;
mod partition_checkpoint;
mod placement;
mod recovery_points;
mod replay;
mod revert_evidence;
mod space;
mod stale_copies;
mod startup;
mod synced_offsets;
mod unknown;

pub use damage::RecreateError;
pub use deletion::DeletedFiles;
pub use durability::Journaling;
use high_watermarks::StoredOffsets;
pub use open_log::OpenLogError;
use partition_checkpoint::{CheckpointEntry, PartitionCheckpoint};
use placement::Placement;
use recovery_points::SharedRecoveryPoints;
use replay::ReplayProgress;
use space::Fullness;
pub use space::Usage;
pub use startup::{OpenError, OpenInput};
use synced_offsets::SyncedOffsets;

struct Directory {
    path: PathBuf,
    storage: Arc<dyn Storage>,
    handle: Mutex<LogDirectory>,
    journal: Mutex<Option<Arc<Journal>>>,
    synced: Arc<SyncedOffsets>,
    points: Arc<SharedRecoveryPoints>,
    appends: PartitionCheckpoint<LastAppend>,
    has_unsaved_appends: AtomicBool,
    watermarks: Arc<PartitionCheckpoint<StoredOffsets>>,
    /// The broker epoch of the previous process, if it shut down cleanly.
    clean_epoch: Option<BrokerEpoch>,
    /// Whether that process closed all logs.
    are_logs_closed: bool,
    /// Whether this process's shutdown left logs unclosed, to be recovered from the journal.
    has_left_logs: AtomicBool,
    /// Logs that were not opened and made durable since an unclean shutdown. Their state predates the crash,
    /// so no clean-shutdown marker may be written while there are any.
    unopened: Mutex<BTreeSet<TopicPartition>>,
    replay: Mutex<ReplayProgress>,
    space: Mutex<Option<(Instant, u64)>>,
    fullness: Mutex<Fullness>,
    evidence: revert_evidence::RevertEvidence,
}

pub struct Directories {
    all: BTreeMap<DirectoryId, Directory>,
    /// The configured directories that could not be opened, so that their ids are unknown.
    unusable: Vec<PathBuf>,
    placed: Mutex<Placement>,
    /// The copies that were found at startup, other than the placed ones.
    stale_copies: Mutex<BTreeSet<(DirectoryId, TopicPartition)>>,
    /// Also by directory, because a replica's former directory may still have its deletion in the journal.
    frames: Mutex<BTreeMap<(DirectoryId, TopicPartition), StoredFrames>>,
    /// The removed replicas whose last journal frame may be their deletion.
    removed: Mutex<BTreeSet<(DirectoryId, TopicPartition)>>,
    /// The replicas that are set aside as unknown. A copy of the handles' lists, whose locks are held during I/O.
    unknown: Mutex<Vec<PathBuf>>,
    /// Orders the writes of broker epochs and metadata positions.
    storing_evidence: Mutex<()>,
    /// Whether the feature level allows checkpoints with durable ends.
    has_durable_ends: AtomicBool,
    failed: watch::Sender<BTreeSet<DirectoryId>>,
    tails: TailBudget,
    indexes: IndexCache,
    files: FilePool,
    min_free_bytes: u64,
    /// Each batch of deleted files holds a clone until its space is free.
    freeing: Arc<()>,
}

impl Directories {
    /// The broker epoch of the last clean shutdown, if all directories have a marker with the same epoch.
    pub fn clean_shutdown_epoch(&self) -> Option<BrokerEpoch> {
        let mut epochs = self.all.values().map(|directory| directory.clean_epoch);
        let first = epochs.next().flatten()?;
        epochs.all(|epoch| epoch == Some(first)).then_some(first)
    }

    /// Durably binds all directories to the cluster. One that cannot be written goes offline, and is bound at the next start.
    pub fn bind(&self, cluster: ClusterId) -> Result<(), String> {
        for id in self.working() {
            let bound = lock(&self.get(id).handle).bind(cluster);
            match bound {
                Err(error @ DirectoryError::Io { .. }) => {
                    tracing::error!(%error, "a write failed: its log directory goes offline. Check the disk");
                    self.fail(id, &error.to_string());
                }
                bound => bound.map_err(|error| error.to_string())?,
            }
        }
        Ok(())
    }

    /// [`Self::bind`] on the blocking pool: a shard may hold a directory's lock for as long as its disk takes
    /// to create or delete something.
    pub async fn bind_async(self: &Arc<Self>, cluster: ClusterId) -> Result<(), String> {
        let this = self.clone();
        let binding = vltava_threads::offload_waiting(move || this.bind(cluster));
        binding.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    pub fn working(&self) -> Vec<DirectoryId> {
        let failed = self.failed.borrow();
        self.all.keys().filter(|id| !failed.contains(id)).copied().collect()
    }

    /// Directories that failed since the start.
    pub fn failed(&self) -> Vec<DirectoryId> {
        self.failed.borrow().iter().copied().collect()
    }

    /// Directories that had already failed at the start.
    pub fn unusable(&self) -> &[PathBuf] {
        &self.unusable
    }

    pub fn has_failed(&self, id: DirectoryId) -> bool {
        self.failed.borrow().contains(&id)
    }

    pub fn failures(&self) -> watch::Receiver<BTreeSet<DirectoryId>> {
        self.failed.subscribe()
    }

    /// Takes a directory offline permanently.
    pub fn fail(&self, id: DirectoryId, reason: &str) {
        if let Some(directory) = self.all.get(&id) {
            lock(&directory.handle).fail(reason);
        }
        self.failed.send_if_modified(|failed| failed.insert(id));
    }

    /// The directory that holds a partition.
    pub fn of(&self, partition: TopicPartition) -> Option<DirectoryId> {
        lock(&self.placed).of(partition)
    }

    /// Finds or chooses a partition's directory. `None` if that directory has failed: the log is never
    /// recreated elsewhere, since an empty log must not pass for the lost one. If all configured directories
    /// work, a recorded directory that is not among them was on a replaced disk.
    ///
    /// A new replica goes to the directory with the fewest replicas among those whose disks have the most room.
    pub fn place(&self, partition: TopicPartition, recorded: Option<DirectoryId>) -> Option<DirectoryId> {
        let mut placed = lock(&self.placed);
        if let Some(known) = placed.of(partition) {
            return Some(known);
        }
        let are_all_online = self.are_all_online();
        let failed = self.failed.borrow();
        let chosen = match recorded {
            Some(recorded) if self.all.contains_key(&recorded) => {
                (!failed.contains(&recorded)).then_some(recorded)?
            }
            Some(_) if !are_all_online => return None,
            Some(_) | None => {
                let working = self.all.iter().filter(|(id, _)| !failed.contains(id));
                *working.min_by_key(|(id, directory)| (*lock(&directory.fullness), placed.load(**id)))?.0
            }
        };
        placed.insert(partition, chosen);
        Some(chosen)
    }

    pub fn are_all_online(&self) -> bool {
        self.failed.borrow().is_empty() && self.unusable.is_empty()
    }

    pub fn is_working(&self, id: DirectoryId) -> bool {
        self.all.contains_key(&id) && !self.has_failed(id)
    }

    /// Places a replica of a failed directory in the one where the controller rebuilds it. The metadata must list the
    /// replica as emptied.
    pub fn place_for_rebuild(&self, partition: TopicPartition, recorded: DirectoryId) {
        let mut placed = lock(&self.placed);
        if placed.of(partition).is_some_and(|id| self.has_failed(id)) && self.is_working(recorded) {
            placed.insert(partition, recorded);
        }
    }

    pub fn partitions_in(&self, id: DirectoryId) -> Vec<TopicPartition> {
        lock(&self.placed).iter().filter(|(_, of)| *of == id).map(|(partition, _)| partition).collect()
    }

    /// The directory that was opened at `path`. A relative one also matches its absolute path.
    pub fn with_path(&self, path: &Path) -> Option<DirectoryId> {
        let matches = |own: &Path| own == path || std::path::absolute(own).is_ok_and(|own| own == path);
        self.all.iter().find(|(_, directory)| matches(&directory.path)).map(|(id, _)| *id)
    }

    pub fn path(&self, id: DirectoryId) -> &Path {
        &self.get(id).path
    }

    /// The disk and the folder of a partition's log, unless its directory has failed.
    pub fn folder_of(&self, partition: TopicPartition) -> Option<(DirectoryId, Arc<dyn Storage>, PathBuf)> {
        let id = self.of(partition).filter(|id| !self.has_failed(*id))?;
        let directory = self.get(id);
        Some((id, directory.storage.clone(), lock(&directory.handle).partition_path(partition)))
    }

    fn get(&self, id: DirectoryId) -> &Directory {
        self.all.get(&id).expect("partitions are placed in directories that exist")
    }

    /// Writes one kind of checkpoint in each working directory where it has changed.
    fn save_checkpoints<E: CheckpointEntry>(&self, select: fn(&Directory) -> &PartitionCheckpoint<E>) {
        for (id, directory) in self.all.iter().filter(|(id, _)| !self.has_failed(**id)) {
            select(directory)
                .save(&*directory.storage, &directory.path, |partition| self.of(partition) == Some(*id));
        }
    }

    /// The journal of a directory; `None` when the directory failed or is closed.
    pub fn journal(&self, id: DirectoryId) -> Option<Arc<Journal>> {
        if self.has_failed(id) {
            return None;
        }
        lock(&self.get(id).journal).clone()
    }

    pub fn index_cache(&self) -> &IndexCache {
        &self.indexes
    }

    pub fn file_metrics(&self) -> FilePoolMetrics {
        self.files.metrics()
    }

    pub fn journal_metrics(&self) -> Vec<(DirectoryId, JournalMetricsSnapshot)> {
        let of = |(id, directory): (&DirectoryId, &Directory)| {
            lock(&directory.journal).as_ref().map(|journal| (*id, journal.metrics()))
        };
        self.all.iter().filter_map(of).collect()
    }

    /// The age of the oldest data in the journals of the working directories.
    pub fn journal_data_age(&self) -> Duration {
        let now = Instant::now();
        let age = |id| lock(&self.get(id).journal).as_ref().map(|journal| journal.oldest_data_age(now));
        self.working().into_iter().filter_map(age).max().unwrap_or_default()
    }

    /// A log was closed, but there was no space to record that: the next start recovers the whole directory
    /// as after a crash.
    pub fn mark_unclosed(&self, id: DirectoryId, partition: TopicPartition) {
        lock(&self.get(id).unopened).insert(partition);
    }

    /// A log was not closed, and the journal has everything that it may lack: the next start replays that, as
    /// after a crash.
    pub fn leave_to_journal(&self, id: DirectoryId) {
        self.get(id).has_left_logs.store(true, Ordering::Relaxed);
    }

    /// Closes the journals and writes the clean-shutdown markers. All opened logs must be closed by now.
    pub fn close(&self, epoch: Option<BrokerEpoch>) {
        self.save_watermarks();
        // Also if a write is in progress, which this waits for.
        self.save_checkpoints(|directory| &directory.appends);
        for (id, directory) in &self.all {
            let Some(journal) = lock(&directory.journal).take() else { continue };
            let Some(journal) = Arc::into_inner(journal) else {
                tracing::warn!(
                    directory = %directory.path.display(),
                    "the journal is still in use: the shutdown is not clean, so the next start recovers the \
                     logs. No action is needed"
                );
                continue;
            };
            let has_left_logs = directory.has_left_logs.load(Ordering::Relaxed);
            if let Err(error) = if has_left_logs { journal.stop() } else { journal.close() } {
                tracing::error!(
                    %error,
                    "cannot close the journal: the next start recovers the logs. Check the disk"
                );
                continue;
            }
            let unopened = lock(&directory.unopened).len();
            if unopened > 0 {
                tracing::info!(directory = %directory.path.display(), unopened, "logs were not opened since a crash, or not closed for lack of space: the next start recovers all logs");
            }
            let is_clean = !self.failed.borrow().contains(id) && unopened == 0;
            let Some(epoch) = epoch.filter(|_| is_clean) else { continue };
            let handle = lock(&directory.handle);
            let marked =
                if has_left_logs { handle.mark_clean_but_open(epoch) } else { handle.mark_clean(epoch) };
            if let Err(error) = marked {
                tracing::warn!(
                    %error,
                    "cannot write the clean-shutdown marker: the next start recovers the logs. Check the \
                     disk and its free space"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests;
