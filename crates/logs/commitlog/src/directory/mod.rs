//! A log directory: its lock, its identity, how the last process left it, its partitions, and whether it is
//! still in service.
//!
//! | name | content |
//! |---|---|
//! | `vltava.lock` | locked while a process uses the directory |
//! | `vltava.meta` | cluster id, node id, directory id: a checkpoint |
//! | `clean-shutdown` | a checkpoint with the broker epoch of a clean shutdown; a start removes it first |
//! | `journal/` | the journal |
//! | `journal.damaged/` | the last unreadable journal |
//! | `reserve/` | space reserved for making space on a full disk |
//! | `<topic id>-<partition>/` | a partition, by the 32 digits of its topic's id |
//! | `<topic id>-<partition>/damaged` | a checkpoint that marks a damaged replica and describes the damage |
//! | `<topic id>-<partition>.damaged/` | the files of a damaged replica that is being rebuilt |
//! | `<topic id>-<partition>.unknown/` | a replica that the metadata does not know; only an operator deletes it |
//! | `<topic id>-<partition>.deleted/` | a partition being deleted |
//! | `<topic id>-<partition>.future/` | an unfinished copy from another log directory; a start removes it |
//!
//! Knows nothing of the files in a partition's directory.

mod identity;
mod quarantine;
mod unknown;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{BrokerEpoch, ClusterId, DirectoryId, NodeId, PartitionIndex, TopicPartition};

use vltava_storage::checkpoint::{
    CheckpointError, CheckpointKind, read_checkpoint, remove_checkpoint, write_checkpoint,
};
use vltava_storage::{
    RESERVE, Storage, StorageLock, create_dir_durably, create_reserve, is_full, with_reserve,
};

pub use identity::{DirectoryError, DirectoryIdentity};

const LOCK: &str = "vltava.lock";
const JOURNAL: &str = "journal";
const CLEAN: &str = "clean-shutdown";
const CLEAN_KIND: CheckpointKind = CheckpointKind(*b"clsh");
const CLEAN_VERSION: u16 = 1;
/// Some logs were not closed: the journal has what they lack. Earlier releases ignore a mark of this version.
const CLEAN_BUT_OPEN_VERSION: u16 = 2;
const DELETED: &str = ".deleted";
const FUTURE: &str = ".future";
const JOURNAL_ASIDE: &str = "journal.damaged";
const DAMAGED: &str = "damaged";
const DAMAGED_KIND: CheckpointKind = CheckpointKind(*b"DMGD");
const DAMAGED_VERSION: u16 = 1;

/// Whether a name in a log directory is one that a broker gives (see the module's table). Others are left
/// alone.
pub fn is_own_name(name: &str) -> bool {
    let partition = [DELETED, FUTURE, quarantine::SUFFIX]
        .into_iter()
        .find_map(|suffix| name.strip_suffix(suffix))
        .unwrap_or(name);
    [LOCK, identity::META, CLEAN, JOURNAL, JOURNAL_ASIDE, RESERVE].contains(&name)
        || name.ends_with("-checkpoint")
        || parse_partition(partition).is_some()
        || unknown::partition_of(name).is_some()
}

/// How the previous process that used a log directory ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LastShutdown {
    /// It shut down cleanly, with this broker epoch.
    Clean(BrokerEpoch),
    /// It shut down cleanly but left some logs open: their last changes are in the journal, as after a crash.
    CleanButOpen(BrokerEpoch),
    /// There is no mark: it may have crashed.
    Unknown,
    /// The mark is damaged. No crash does that, so other files may be damaged too.
    Damaged,
}

/// A log directory in use by this process.
pub struct LogDirectory {
    path: PathBuf,
    storage: Arc<dyn Storage>,
    identity: DirectoryIdentity,
    last_shutdown: LastShutdown,
    offline: OnceLock<String>,
    quarantined: BTreeSet<TopicPartition>,
    /// The names of the replicas that are set aside as unknown.
    unknown: BTreeSet<String>,
    _lock: Box<dyn StorageLock>,
}

impl LogDirectory {
    /// Opens the directory at `path` for the node `node` of the cluster `cluster`, if that is known yet. A
    /// new or empty directory gets the directory id `fresh`.
    ///
    /// Removes the mark of a clean shutdown durably before it returns: if this process crashes, the next
    /// start finds none.
    pub fn open(
        storage: Arc<dyn Storage>,
        path: &Path,
        node: NodeId,
        cluster: Option<ClusterId>,
        fresh: DirectoryId,
    ) -> Result<Self, DirectoryError> {
        let disk = |action| move |source| DirectoryError::Io { action, path: path.to_owned(), source };
        create_dir_durably(&*storage, path).map_err(disk("create"))?;
        let Some(lock) = storage.lock(&path.join(LOCK)).map_err(disk("lock"))? else {
            return Err(DirectoryError::InUse { path: path.to_owned() });
        };
        let identity = identity::load_or_create(&*storage, path, node, cluster, fresh)?;
        let last_shutdown = take_clean_mark(&*storage, path).map_err(disk("read"))?;
        let mut quarantined = BTreeSet::new();
        let mut unknown = BTreeSet::new();
        for name in storage.list(path).map_err(disk("list"))? {
            unknown.extend(unknown::partition_of(&name).map(|_| name.clone()));
            quarantined.extend(name.strip_suffix(quarantine::SUFFIX).and_then(parse_partition));
            if name.strip_suffix(DELETED).or(name.strip_suffix(FUTURE)).and_then(parse_partition).is_some() {
                remove_if_exists(&*storage, &path.join(name)).map_err(disk("finish a deletion in"))?;
            }
        }
        // An earlier process may have created names that it did not sync.
        storage.sync_dir(path).map_err(disk("sync"))?;
        let path = path.to_owned();
        let directory = Self {
            path,
            storage,
            identity,
            last_shutdown,
            offline: OnceLock::new(),
            quarantined,
            unknown,
            _lock: lock,
        };
        directory.create_reserve().map_err(disk("set room aside in"))?;
        Ok(directory)
    }

    /// Creates the files whose deletion frees space when the disk is full. Does nothing if they exist, or if
    /// the disk is full already.
    pub fn create_reserve(&self) -> io::Result<()> {
        match create_reserve(&*self.storage, &self.path) {
            Err(error) if is_full(&error) => Ok(()),
            set_aside => set_aside,
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn storage(&self) -> &Arc<dyn Storage> {
        &self.storage
    }

    pub fn identity(&self) -> DirectoryIdentity {
        self.identity
    }

    pub fn journal_path(&self) -> PathBuf {
        self.path.join(JOURNAL)
    }

    /// The broker epoch of the previous process if it shut down cleanly, which proves that nothing was lost
    /// since. This holds for one start only.
    pub fn clean_shutdown_epoch(&self) -> Option<BrokerEpoch> {
        match self.last_shutdown {
            LastShutdown::Clean(epoch) | LastShutdown::CleanButOpen(epoch) => Some(epoch),
            LastShutdown::Unknown | LastShutdown::Damaged => None,
        }
    }

    pub fn last_shutdown(&self) -> LastShutdown {
        self.last_shutdown
    }

    /// Binds the directory to its cluster, durably. Fails if it is bound to another.
    pub fn bind(&mut self, cluster: ClusterId) -> Result<(), DirectoryError> {
        self.identity = identity::bind(&*self.storage, &self.path, self.identity, cluster)?;
        Ok(())
    }

    /// Writes the mark of a clean shutdown: the last step, after all logs and the journal are closed. An
    /// offline directory gets none.
    ///
    /// # Errors
    /// After an error the next start recovers as after a crash.
    pub fn mark_clean(&self, epoch: BrokerEpoch) -> io::Result<()> {
        self.mark(epoch, CLEAN_VERSION)
    }

    /// As [`Self::mark_clean`], for a shutdown that left logs open whose last changes are in the journal.
    pub fn mark_clean_but_open(&self, epoch: BrokerEpoch) -> io::Result<()> {
        self.mark(epoch, CLEAN_BUT_OPEN_VERSION)
    }

    fn mark(&self, epoch: BrokerEpoch, version: u16) -> io::Result<()> {
        if self.offline().is_some() {
            return Ok(());
        }
        let payload = epoch.get().to_be_bytes();
        write_checkpoint(&*self.storage, &self.path.join(CLEAN), CLEAN_KIND, version, &payload)
    }

    /// The partitions that have a directory here, sorted. Other names are ignored.
    pub fn partitions(&self) -> io::Result<Vec<TopicPartition>> {
        let mut partitions: Vec<_> =
            self.storage.list(&self.path)?.iter().filter_map(|name| parse_partition(name)).collect();
        partitions.sort_unstable();
        Ok(partitions)
    }

    pub fn partition_path(&self, partition: TopicPartition) -> PathBuf {
        self.path.join(partition.to_string())
    }

    /// Where a partition is copied to while it moves here.
    pub fn future_path(&self, partition: TopicPartition) -> PathBuf {
        self.path.join(format!("{partition}{FUTURE}"))
    }

    /// Gives up an unfinished copy, if there is one.
    pub fn abandon_future(&self, partition: TopicPartition) -> DeletedPartitions {
        DeletedPartitions { storage: Arc::clone(&self.storage), paths: vec![self.future_path(partition)] }
    }

    /// Creates a partition's directory durably, unless it exists.
    pub fn create_partition(&self, partition: TopicPartition) -> io::Result<PathBuf> {
        self.create_partitions([partition])?;
        Ok(self.partition_path(partition))
    }

    /// Creates the directories of many partitions with one sync, except those that exist.
    ///
    /// # Errors
    /// On a full disk, the directories created so far stay. After any other error the log directory has to
    /// stop serving, because names that exist count as durable.
    pub fn create_partitions(&self, partitions: impl IntoIterator<Item = TopicPartition>) -> io::Result<()> {
        let mut is_new = false;
        let mut created = Ok(());
        for path in partitions.into_iter().map(|partition| self.partition_path(partition)) {
            // Names that existed at the start were synced then.
            if self.storage.exists(&path)? {
                continue;
            }
            created = self.storage.create_dir_all(&path);
            if created.is_err() {
                break;
            }
            is_new = true;
        }
        if is_new {
            self.storage.sync_dir(&self.path)?;
        }
        created
    }

    /// Deletes a partition's directory with its files. See [`Self::delete_partitions`].
    pub fn delete_partition(&self, partition: TopicPartition) -> io::Result<()> {
        let (deleted, done) = self.delete_partitions(&[partition]);
        done.and(deleted.free())
    }

    /// Renames the directories of deleted partitions durably, so that they stay deleted after a crash;
    /// [`DeletedPartitions::free`] then removes their files. Skips those that do not exist. After an error some of them
    /// may still exist.
    ///
    /// Submit [`crate::durability::EntryBody::Delete`] to the journal first, or a replay brings the
    /// partitions back.
    pub fn delete_partitions(&self, partitions: &[TopicPartition]) -> (DeletedPartitions, io::Result<()>) {
        let mut paths = Vec::new();
        let mut done = Ok(());
        for partition in partitions {
            match self.rename_for_deletion(*partition, self.partition_path(*partition)) {
                Ok(aside) => paths.extend(aside),
                Err(error) => done = Err(error),
            }
        }
        if !paths.is_empty()
            && let Err(error) = self.storage.sync_dir(&self.path)
        {
            done = Err(error);
        }
        (DeletedPartitions { storage: Arc::clone(&self.storage), paths }, done)
    }

    /// Renames a partition's directory, if it exists, so that the next start finishes the deletion.
    fn rename_for_deletion(&self, partition: TopicPartition, path: PathBuf) -> io::Result<Option<PathBuf>> {
        if !self.storage.exists(&path)? {
            return Ok(None);
        }
        let aside = self.path.join(format!("{partition}{DELETED}"));
        remove_if_exists(&*self.storage, &aside)?;
        with_reserve(&*self.storage, &aside, || self.storage.rename(&path, &aside))?;
        Ok(Some(aside))
    }

    /// Marks a partition as damaged, durably. The mark lasts until the partition is deleted, or until
    /// an operator who has restored it removes the file.
    pub fn mark_damaged(&self, partition: TopicPartition, what: &str) -> io::Result<()> {
        let path = self.damage_mark(partition);
        write_checkpoint(&*self.storage, &path, DAMAGED_KIND, DAMAGED_VERSION, what.as_bytes())
    }

    /// The description of the damage of a marked partition; `None` if it is not marked.
    pub fn damage_of(&self, partition: TopicPartition) -> io::Result<Option<String>> {
        match read_checkpoint(&*self.storage, &self.damage_mark(partition), DAMAGED_KIND) {
            Ok(None) => Ok(None),
            Ok(Some(mark)) => Ok(Some(String::from_utf8_lossy(&mark.payload).into_owned())),
            Err(CheckpointError::Io { source, .. }) => Err(source),
            // An unreadable mark still means damage.
            Err(error @ CheckpointError::Corrupt { .. }) => Ok(Some(error.to_string())),
        }
    }

    /// Renames an unreadable journal to `journal.damaged`, durably, replacing an older one.
    pub fn set_journal_aside(&self) -> io::Result<()> {
        let aside = self.path.join(JOURNAL_ASIDE);
        if self.storage.exists(&aside)? {
            self.storage.remove_dir_all(&aside)?;
        }
        self.storage.rename(&self.journal_path(), &aside)?;
        self.storage.sync_dir(&self.path)
    }

    /// The file that marks a partition as damaged.
    pub fn damage_mark(&self, partition: TopicPartition) -> PathBuf {
        self.partition_path(partition).join(DAMAGED)
    }

    /// Takes the directory out of service until the process ends. Keeps the first reason; returns whether
    /// this was the first.
    pub fn fail(&self, reason: impl Into<String>) -> bool {
        let reason = reason.into();
        let is_first = self.offline.set(reason.clone()).is_ok();
        if is_first {
            tracing::error!(directory = %self.path.display(), reason, "the log directory is offline");
        }
        is_first
    }

    /// Why the directory is out of service; `None` while it serves.
    pub fn offline(&self) -> Option<&str> {
        self.offline.get().map(String::as_str)
    }
}

/// Deleted partitions whose files still take space. The next start removes what [`Self::free`] does not.
#[must_use]
pub struct DeletedPartitions {
    storage: Arc<dyn Storage>,
    paths: Vec<PathBuf>,
}

impl DeletedPartitions {
    /// Removes the files, which may take long.
    pub fn free(self) -> io::Result<()> {
        self.paths.iter().try_for_each(|dir| match remove_if_exists(&*self.storage, dir) {
            // The partition was created and deleted again meanwhile: that deletion removes the new files.
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
            removed => removed,
        })
    }
}

/// Removes a directory, also if another thread is removing it.
fn remove_if_exists(storage: &dyn Storage, dir: &Path) -> io::Result<()> {
    match storage.remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Reads and removes the mark of a clean shutdown. An unreadable mark proves nothing.
fn take_clean_mark(storage: &dyn Storage, dir: &Path) -> io::Result<LastShutdown> {
    let path = dir.join(CLEAN);
    let end = match read_checkpoint(storage, &path, CLEAN_KIND) {
        Ok(Some(mark)) if matches!(mark.version, CLEAN_VERSION | CLEAN_BUT_OPEN_VERSION) => {
            let ended =
                if mark.version == CLEAN_VERSION { LastShutdown::Clean } else { LastShutdown::CleanButOpen };
            let epoch = mark.payload.try_into().map(|bytes| BrokerEpoch::new(u64::from_be_bytes(bytes)));
            epoch.map_or(LastShutdown::Damaged, ended)
        }
        Ok(_) => LastShutdown::Unknown,
        // A start that found no mark creates an empty one below, and was killed before it removed it.
        Err(_) if storage.open(&path)?.len()? == 0 => LastShutdown::Unknown,
        Err(error) => {
            tracing::warn!(
                %error,
                "the clean-shutdown marker is unreadable: treating the last shutdown as unclean, and \
                 recovering the logs. Check the disk if this recurs"
            );
            LastShutdown::Damaged
        }
    };
    if !seeded(SeededBug::KeepsCleanMark) {
        // Also if there is none: its removal may be in the page cache only, after a failed sync of the
        // directory, and the next sync would find nothing to write.
        with_reserve(storage, &path, || storage.create(&path))?;
        remove_checkpoint(storage, &path)?;
    }
    Ok(end)
}

/// Reads a partition directory's name; `None` for any other.
fn parse_partition(name: &str) -> Option<TopicPartition> {
    let (topic, partition) = name.split_at_checked(32)?;
    let partition = TopicPartition::new(
        topic.parse().ok()?,
        PartitionIndex::new(partition.strip_prefix('-')?.parse().ok()?),
    );
    // Only the canonical form: no upper case, no leading zeroes or plus signs.
    (partition.to_string() == name).then_some(partition)
}

#[cfg(test)]
mod tests;
