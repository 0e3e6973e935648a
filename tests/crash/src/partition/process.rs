//! The storage side of a broker's process: opens a log directory and its logs, and shuts down.
//!
//! Directories and recovery points are the broker's own code. The calls that shards make on logs are repeated
//! here in the same order.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};
use std::time::Duration;

use vltava_broker_core::directories::{Directories, Journaling, OpenInput, OpenLogError};
use vltava_commitlog::log::{Log, LogConfig, ScanMode};
use vltava_model::batch::Batch;
use vltava_model::epochs::LeaderEpochs;
use vltava_model::{BrokerEpoch, ClusterId, DirectoryId, Level, NodeId, Offset, TopicPartition};
use vltava_storage::{FilePool, MemoryStorage, Storage};

use super::disk::PreemptingDisk;
use super::history::Content;
use crate::random::Random;
use crate::threads;

pub const DIR: &str = "/data";

/// The fixed wall clock, in milliseconds since 1970.
pub const NOW_MS: i64 = 5;

/// More than any process here opens: the file pool is not under test.
const FILES_MAX: usize = 100_000;

const CLUSTER: ClusterId = ClusterId::new(5);

/// The broker's configuration.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub journal_file_bytes: u64,
    /// `log.journal.max.bytes`.
    pub journal_max_bytes: u64,
    /// `segment.bytes`.
    pub segment_bytes: u32,
}

impl Setup {
    /// Random sizes, small enough that a few dozen calls reach every edge case.
    pub fn random(random: &mut Random) -> Self {
        let journal_file_bytes = 8192 + 4096 * random.below(3);
        let segment_bytes = [500, 900, 4000][random.below(3) as usize];
        Self {
            journal_file_bytes,
            segment_bytes,
            journal_max_bytes: if segment_bytes == 900 { 0 } else { 7 * journal_file_bytes },
        }
    }

    pub fn log_config(&self) -> LogConfig {
        LogConfig {
            segment_bytes: self.segment_bytes,
            index_interval_bytes: 150,
            retention_ms: None,
            // Some logs leave deleted files to the next retention pass or the next start.
            file_delete_delay: Duration::from_secs(if self.segment_bytes == 900 { 60 } else { 0 }),
            tail_bytes_max: 600,
            ..LogConfig::default()
        }
    }
}

pub fn empty_disk() -> MemoryStorage {
    MemoryStorage::new()
}

/// The partitions that the cluster metadata assigns to the broker.
#[derive(Clone, Debug, Default)]
pub struct Assignment {
    pub served: BTreeSet<TopicPartition>,
    /// Damaged replicas that may be recreated, because another replica has their data.
    pub recreated: BTreeSet<TopicPartition>,
    /// The newest leader epoch of a record that was, or may have been, deleted. That record was committed, so
    /// no leader has records of an older epoch after it; a log that starts after it no longer knows the
    /// epoch.
    pub deleted_epoch: BTreeMap<TopicPartition, u32>,
}

/// A started broker.
pub struct Process {
    pub storage: MemoryStorage,
    /// Holds exactly one directory.
    pub directories: Arc<Directories>,
    pub directory: DirectoryId,
    /// The epoch in the previous process's clean shutdown marker.
    pub clean_shutdown_epoch: Option<BrokerEpoch>,
    pub logs: BTreeMap<TopicPartition, Log>,
    /// Logs that failed to open, with the reason.
    pub refused: BTreeMap<TopicPartition, String>,
    /// The partitions on disk at startup.
    pub found: Vec<TopicPartition>,
    /// Recovery points that are not saved yet.
    pub points: Vec<(DirectoryId, TopicPartition, Offset)>,
    setup: Setup,
}

thread_local! {
    static IS_SILENCED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `run` and returns a panic as an error, without printing it. Callers count every panic as a loss.
pub fn catch_panic<R>(run: impl FnOnce() -> R) -> Result<R, String> {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if !IS_SILENCED.get() {
                default_hook(info);
            }
        }));
    });
    IS_SILENCED.set(true);
    let outcome = catch_unwind(AssertUnwindSafe(run));
    IS_SILENCED.set(false);
    outcome.map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        format!("a panic: {}", text.unwrap_or_default())
    })
}

impl Process {
    /// Starts on the disk, up to the point where clients are served. Does not reseed the thread scheduler.
    /// Fails if the whole directory is unusable.
    pub fn start(storage: &MemoryStorage, setup: Setup, assignment: &Assignment) -> Result<Self, String> {
        let mut process = Self::open_directory(storage, setup)?;
        for partition in &assignment.served {
            process.serve(*partition, assignment.recreated.contains(partition));
        }
        process.save_points();
        let is_stray = |found: &TopicPartition| !assignment.served.contains(found);
        let strays: Vec<_> = process.found.iter().copied().filter(is_stray).collect();
        process.delete(&strays);
        process.directories.limit_journals(setup.journal_max_bytes);
        process.directories.replay_done();
        Ok(process)
    }

    /// Starts, opens some logs but not all, and shuts down cleanly. Returns whether the disk had any log:
    /// without one, the shutdown writes its marker. Fails if the whole directory is unusable.
    pub fn start_and_end(
        storage: &MemoryStorage,
        setup: Setup,
        epoch: BrokerEpoch,
        random: &mut Random,
    ) -> Result<bool, String> {
        let mut process = Self::open_directory(storage, setup)?;
        let found = process.found.clone();
        let has_logs = !found.is_empty();
        let left_out = random.below(found.len().max(1) as u64) as usize;
        for (place, partition) in found.into_iter().enumerate() {
            if place != left_out && random.percent(50) {
                process.serve(partition, false);
            }
        }
        process.close(epoch).map(|()| has_logs)
    }

    /// Opens the directory, but no log.
    fn open_directory(storage: &MemoryStorage, setup: Setup) -> Result<Self, String> {
        let input = OpenInput {
            unmounted: &[],
            files: FilePool::new(Arc::new(PreemptingDisk(storage.clone())), FILES_MAX, threads::pause),
            paths: &[PathBuf::from(DIR)],
            node: NodeId::new(1),
            cluster: None,
            journal_file_bytes: setup.journal_file_bytes,
            min_free_bytes: 0,
            tail_bytes: 64 << 20,
            index_cache_bytes: 256,
            evicts_pages: true,
        };
        let directories = Directories::open(&input).map_err(|error| error.to_string())?;
        directories.bind(CLUSTER)?;
        directories.set_level(Level::HIGHEST);
        let directory = directories.working()[0];
        Ok(Self {
            storage: storage.clone(),
            clean_shutdown_epoch: directories.clean_shutdown_epoch(),
            directories: Arc::new(directories),
            directory,
            logs: BTreeMap::new(),
            refused: BTreeMap::new(),
            found: partitions_on(storage),
            points: Vec::new(),
            setup,
        })
    }

    /// Opens a partition's log, creating it if needed.
    pub fn serve(&mut self, partition: TopicPartition, may_recreate: bool) {
        let placed = self.directories.place(partition, Some(self.directory));
        assert_eq!(placed, Some(self.directory), "there is one directory, and it works");
        let opened = match self.open(partition) {
            Err(OpenLogError::Damaged(_)) if may_recreate => {
                let deleted = self.directories.recreate_replica(self.directory, partition);
                deleted.map_err(|error| error.to_string()).and_then(|()| {
                    self.points.retain(|(_, of, _)| *of != partition);
                    self.open(partition).map_err(|error| error.to_string())
                })
            }
            opened => opened.map_err(|error| match error {
                OpenLogError::Damaged(what) => what,
                OpenLogError::Io(error) => format!("the directory goes offline: {error}"),
                newer => newer.to_string(),
            }),
        };
        match opened {
            Ok(log) => drop(self.logs.insert(partition, log)),
            Err(why) => drop(self.refused.insert(partition, why)),
        }
    }

    /// Opens a log and makes all of it durable, as a shard does.
    fn open(&mut self, partition: TopicPartition) -> Result<Log, OpenLogError> {
        let config = (self.setup.log_config(), ScanMode::Needed);
        let mut log = self.directories.open_log(self.directory, partition, "topic", config, NOW_MS)?;
        if let Some(point) =
            self.directories.ensure_durable(self.directory, partition, &mut log, Journaling::Each)?
        {
            self.points.push((self.directory, partition, point));
        }
        Ok(log)
    }

    /// Makes recovery points durable.
    pub fn save_points(&mut self) {
        if self.points.is_empty() {
            return;
        }
        for (partition, point) in self.directories.save_recovery_points(&std::mem::take(&mut self.points)) {
            if let Some(log) = self.logs.get_mut(&partition) {
                log.recovery_point_saved(point).expect("the disk has no faults");
            }
        }
    }

    /// Deletes partitions, which must have no writes in flight.
    pub fn delete(&mut self, partitions: &[TopicPartition]) {
        self.points.retain(|(_, of, _)| !partitions.contains(of));
        for partition in partitions {
            drop(self.logs.remove(partition));
        }
        self.directories.free(self.directories.delete(partitions));
    }

    /// Closes all logs and writes the clean shutdown marker.
    pub fn close(mut self, epoch: BrokerEpoch) -> Result<(), String> {
        self.save_points();
        for (partition, log) in std::mem::take(&mut self.logs) {
            let point = log.close_clean().map_err(|error| error.to_string())?;
            self.points.push((self.directory, partition, point));
        }
        self.save_points();
        self.directories.close(Some(epoch));
        Ok(())
    }
}

/// The partitions that have a directory.
fn partitions_on(storage: &MemoryStorage) -> Vec<TopicPartition> {
    let names = storage.list(Path::new(DIR)).unwrap_or_default();
    let parsed = names.iter().filter_map(|name| {
        let (topic, index) = name.split_at_checked(32)?;
        let index = index.strip_prefix('-')?.parse().ok()?;
        Some(TopicPartition::new(topic.parse().ok()?, vltava_model::PartitionIndex::new(index)))
    });
    parsed.collect()
}

/// Why [`audit`] failed.
#[derive(Clone, Debug)]
pub enum AuditError {
    /// The log reports damage.
    Damaged(String),
    /// The log's responses contradict each other.
    Inconsistent(String),
}

/// Reads a whole log and cross-checks its batches, epochs, producers, offsets and timestamps.
pub fn audit(log: &Log) -> Result<Content, AuditError> {
    let reader = log.reader();
    let start = log.log_start();
    let end = log.log_end();
    let mut next = start;
    let mut batches = Vec::new();
    while next < end {
        let read = reader.read(next, 300, end).map_err(|error| AuditError::Damaged(error.to_string()))?;
        if read.bytes.is_empty() || read.end <= next {
            return Err(AuditError::Inconsistent(format!("nothing is read at {next} of {start}..{end}")));
        }
        let split = Batch::split(read.bytes, usize::MAX);
        batches.extend(split.map_err(|error| AuditError::Inconsistent(format!("at {next}: {error}")))?);
        next = read.end;
    }
    let floor = batches.first().map_or(start, |first| first.header().base_offset).get();
    let content = Content { batches, start: start.get(), floor };
    super::checks::epochs(log, &content)?;
    super::checks::producers(log, &content)?;
    super::checks::transactions(log, &content)?;
    super::checks::lookups(log, &content)?;
    Ok(content)
}

/// The leader epochs according to a scan of all batches.
pub fn scanned_epochs(content: &Content) -> Option<LeaderEpochs> {
    let mut scanned = LeaderEpochs::new();
    for header in content.batches.iter().map(Batch::header) {
        scanned.assign(header.leader_epoch?, header.base_offset).ok()?;
    }
    scanned.advance_start(Offset::new(content.start));
    Some(scanned)
}
