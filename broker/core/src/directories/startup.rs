//! Opens the log directories: identity, journal, recovery points and partitions of each.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use tokio::sync::watch;
use vltava_commitlog::directory::{DirectoryError, LastShutdown, LogDirectory};
use vltava_commitlog::durability::{DurableEnd, Journal, JournalOptions, RecoverError};
use vltava_commitlog::log::{IndexCache, TailBudget};
use vltava_model::{ClusterId, DirectoryId, NodeId};
use vltava_storage::{FilePool, Storage};
use vltava_threads::lock;

use super::damage::discard_journal;
use super::high_watermarks::StoredOffsets;
use super::partition_checkpoint::PartitionCheckpoint;
use super::recovery_points::{RecoveryPoints, SharedRecoveryPoints};
use super::revert_evidence::RevertEvidence;
use super::synced_offsets::{DirectoryObserver, SyncedOffsets};
use super::{Directories, Directory};

/// Why a broker can't use its directories.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The message says what to do.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error("{0}: restore the disk, or empty the directory and let its data be replicated again")]
    Journal(#[from] RecoverError),
    #[error("no log directory is usable: {0}")]
    NoneWorks(String),
    #[error("the log directories belong to different clusters: {0} and {1}")]
    TwoClusters(ClusterId, ClusterId),
    #[error(
        "the log directories {} and {} have the same id, so one is a copy of the other: remove the copy from log.dirs, or \
         empty it",
        .0.display(),
        .1.display()
    )]
    Copied(PathBuf, PathBuf),
}

pub struct OpenInput<'a> {
    /// The storage, and the pool of the logs' open files.
    pub files: FilePool,
    pub paths: &'a [PathBuf],
    /// Those of `paths` whose volumes are not mounted. They are offline, and nothing is written there.
    pub unmounted: &'a [PathBuf],
    pub node: NodeId,
    /// `cluster.id`, if pinned.
    pub cluster: Option<ClusterId>,
    pub journal_file_bytes: u64,
    /// Appends are refused below this much free space.
    pub min_free_bytes: u64,
    /// Memory that the newest batches of all partitions share, in bytes.
    pub tail_bytes: usize,
    /// Memory that the segment indexes of all partitions share, in bytes.
    pub index_cache_bytes: usize,
    /// `log.page.cache.eviction.enable`.
    pub evicts_pages: bool,
}

impl Directories {
    /// Opens all directories. One with an I/O error is skipped as long as another works.
    pub fn open(input: &OpenInput<'_>) -> Result<Self, OpenError> {
        let (failed, _) = watch::channel(BTreeSet::new());
        let mut directories = Self {
            all: BTreeMap::new(),
            unusable: input.unmounted.to_vec(),
            placed: Mutex::default(),
            stale_copies: Mutex::default(),
            frames: Mutex::default(),
            removed: Mutex::default(),
            unknown: Mutex::default(),
            storing_evidence: Mutex::default(),
            has_durable_ends: AtomicBool::new(false),
            failed,
            tails: TailBudget::new(input.tail_bytes),
            indexes: IndexCache::new(input.index_cache_bytes),
            files: input.files.clone(),
            min_free_bytes: input.min_free_bytes,
            freeing: Arc::default(),
        };
        let mut refused = Vec::new();
        let storage = input.files.storage();
        for path in input.paths.iter().filter(|path| !input.unmounted.contains(path)) {
            let fresh = DirectoryId::new(rand::random());
            match LogDirectory::open(storage.clone(), path, input.node, input.cluster, fresh) {
                Ok(handle) => match directories.add(input, &storage, handle) {
                    Err(OpenError::Journal(error @ RecoverError::Io(_))) => {
                        tracing::error!(
                            %error,
                            "cannot open a log directory: it is not used. Check its path in log.dirs, its \
                             permissions and its disk, then restart the node"
                        );
                        refused.push(error.to_string());
                        directories.unusable.push(path.clone());
                    }
                    added => added?,
                },
                Err(error @ DirectoryError::Io { .. }) => {
                    tracing::error!(
                        %error,
                        "cannot open a log directory: it is not used. Check its path in log.dirs, its \
                         permissions and its disk, then restart the node"
                    );
                    refused.push(error.to_string());
                    directories.unusable.push(path.clone());
                }
                Err(error) => return Err(error.into()),
            }
        }
        if directories.all.is_empty() {
            return Err(OpenError::NoneWorks(refused.join("; ")));
        }
        directories.cluster()?;
        directories.list_unknown();
        Ok(directories)
    }

    fn add(
        &mut self,
        input: &OpenInput<'_>,
        storage: &Arc<dyn Storage>,
        handle: LogDirectory,
    ) -> Result<(), OpenError> {
        let id = handle.identity().directory;
        let path = handle.path().to_owned();
        if let Some(first) = self.all.get(&id) {
            return Err(OpenError::Copied(first.path.clone(), path));
        }
        let disk = |action| {
            let path = path.clone();
            move |source| DirectoryError::Io { action, path, source }
        };
        let watermarks = Arc::new(PartitionCheckpoint::<StoredOffsets>::read(&**storage, &path));
        let partitions = handle.partitions().map_err(disk("list"))?;
        let mut recovered = match Journal::recover(&**storage, &handle.journal_path()) {
            Err(error @ RecoverError::Corrupt { .. }) => {
                discard_journal(&handle, &error).map_err(disk("discard the journal in"))?;
                // An operator who removes a marker gives up the records that only the journal had.
                for partition in &partitions {
                    watermarks.change_durable_end(*partition, |_| DurableEnd::ZERO);
                }
                Journal::recover(&**storage, &handle.journal_path())?
            }
            recovered => recovered?,
        };
        let frames = std::mem::take(&mut recovered.partitions);
        let synced = Arc::new(SyncedOffsets::default());
        let observer = DirectoryObserver {
            directory: id,
            path: path.clone(),
            storage: storage.clone(),
            synced: synced.clone(),
            watermarks: watermarks.clone(),
            failed: self.failed.clone(),
        };
        let options = JournalOptions {
            file_bytes: input.journal_file_bytes,
            first_bytes: JournalOptions::default().first_bytes.min(input.journal_file_bytes),
            partition_bytes_max: input.journal_file_bytes,
            evicts_pages: input.evicts_pages,
            fresh_salt: rand::random(),
            ..JournalOptions::default()
        };
        let journal = Journal::start(storage.clone(), recovered, options, Arc::new(observer))?;
        // Only after the last fallible step, so that no partition is placed in a directory that was not
        // added.
        let mut placed = lock(&self.placed);
        let unopened = match handle.last_shutdown() {
            LastShutdown::Clean(_) => BTreeSet::new(),
            _ => partitions.iter().copied().collect(),
        };
        for partition in partitions {
            lock(&self.stale_copies).extend(placed.of(partition).map(|other| (other, partition)));
            placed.insert(partition, id);
        }
        drop(placed);
        lock(&self.frames).extend(frames.into_iter().map(|(partition, frames)| ((id, partition), frames)));
        let directory = Directory {
            points: SharedRecoveryPoints::new(match handle.last_shutdown() {
                LastShutdown::Damaged => RecoveryPoints::lost(),
                LastShutdown::Clean(_) | LastShutdown::CleanButOpen(_) | LastShutdown::Unknown => {
                    RecoveryPoints::read(&**storage, &path)
                }
            }),
            appends: PartitionCheckpoint::read(&**storage, &path),
            watermarks,
            evidence: RevertEvidence::read(&**storage, &path),
            fullness: Mutex::default(),
            path,
            storage: storage.clone(),
            clean_epoch: handle.clean_shutdown_epoch(),
            are_logs_closed: matches!(handle.last_shutdown(), LastShutdown::Clean(_)),
            has_unsaved_appends: AtomicBool::new(false),
            has_left_logs: AtomicBool::new(false),
            unopened: Mutex::new(unopened),
            replay: Mutex::default(),
            handle: Mutex::new(handle),
            journal: Mutex::new(Some(Arc::new(journal))),
            synced,
            space: Mutex::new(None),
        };
        self.all.insert(id, directory);
        Ok(())
    }

    /// The cluster that the directories belong to, if any. Fails if they belong to different ones.
    pub fn cluster(&self) -> Result<Option<ClusterId>, OpenError> {
        let clusters: BTreeSet<ClusterId> =
            self.all.values().filter_map(|directory| lock(&directory.handle).identity().cluster).collect();
        let mut clusters = clusters.into_iter();
        match (clusters.next(), clusters.next()) {
            (Some(one), Some(other)) => Err(OpenError::TwoClusters(one, other)),
            (one, _) => Ok(one),
        }
    }
}
