//! Opens one partition's log, using its journal frames and its recovery point.

use std::path::PathBuf;

use vltava_commitlog::durability::{DurableEnd, RecoveredBody, RecoveredFrame};
use vltava_commitlog::log::{
    Log, LogConfig, LogContext, NewerFormat, RecoveryError, RecoveryInput, ScanMode,
};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{DirectoryId, Offset, TopicPartition};
use vltava_storage::is_full;
use vltava_threads::lock;

use super::Directories;
use super::recovery_points::CheckpointSource;

/// Why a replica can't be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenLogError {
    /// Its bytes are not what was written.
    #[error("{0}")]
    Damaged(String),
    /// A later release wrote it.
    #[error("{0}")]
    Newer(String),
    /// The disk has no space for what recovery has to write. May be retried.
    #[error("the disk has no free space")]
    DiskFull,
    #[error(transparent)]
    Io(std::io::Error),
}

impl From<std::io::Error> for OpenLogError {
    fn from(error: std::io::Error) -> Self {
        if is_full(&error) { Self::DiskFull } else { Self::Io(error) }
    }
}

impl From<RecoveryError> for OpenLogError {
    fn from(error: RecoveryError) -> Self {
        match error {
            RecoveryError::Corrupt(damage) => Self::Damaged(damage.to_string()),
            RecoveryError::Io(error) if NewerFormat::of(&error).is_some() => Self::Newer(error.to_string()),
            RecoveryError::Io(error) => error.into(),
        }
    }
}

impl Directories {
    /// Durably creates the directories of many partitions with a single sync. On any error but a full disk,
    /// the caller must fail the log directory.
    pub fn create_partitions(&self, id: DirectoryId, partitions: Vec<TopicPartition>) -> std::io::Result<()> {
        lock(&self.get(id).handle).create_partitions(partitions)
    }

    /// Opens a partition's log, and creates its directory if necessary.
    pub fn open_log(
        &self,
        id: DirectoryId,
        partition: TopicPartition,
        topic_name: &str,
        settings: (LogConfig, ScanMode),
        now_ms: i64,
    ) -> Result<Log, OpenLogError> {
        let stored = lock(&self.frames).remove(&(id, partition)).unwrap_or_default();
        // The journal was intact a moment ago, so the disk is at fault, and the directory goes offline.
        let frames = stored.load().map_err(|error| OpenLogError::Io(std::io::Error::other(error)))?;
        let opened = self.open_with(id, partition, topic_name, settings, &frames, now_ms);
        if let Err(OpenLogError::DiskFull) = opened {
            self.postpone(id, partition, stored);
        }
        opened
    }

    pub(super) fn log_context(
        &self,
        dir: PathBuf,
        partition: TopicPartition,
        topic_name: &str,
    ) -> LogContext {
        LogContext {
            files: self.files.clone(),
            dir,
            partition,
            topic_name: topic_name.to_owned(),
            tail_budget: self.tails.clone(),
            index_cache: self.indexes.clone(),
        }
    }

    fn open_with(
        &self,
        id: DirectoryId,
        partition: TopicPartition,
        topic_name: &str,
        (config, scan): (LogConfig, ScanMode),
        frames: &[RecoveredFrame],
        now_ms: i64,
    ) -> Result<Log, OpenLogError> {
        let directory = self.get(id);
        if let Some(what) = self.damage_mark(id, partition)? {
            self.keep_frames(id, partition, frames)?;
            // The marker is all that the next start needs.
            self.finish_recovery(id, partition);
            return Err(OpenLogError::Damaged(what));
        }
        let dir = lock(&directory.handle).create_partition(partition)?;
        let context = self.log_context(dir, partition, topic_name);
        let durable_end = directory.watermarks.get(partition).and_then(|stored| stored.durable_end);
        let input = RecoveryInput {
            durable_end,
            recovery_point: directory.points.lock().of(partition),
            frames: frames.to_vec(),
            clean: directory.are_logs_closed,
            scan,
            now_ms,
        };
        let opened = Log::open(context, config, input);
        let opened = opened.map_err(OpenLogError::from);
        if let Err(OpenLogError::Damaged(_) | OpenLogError::Newer(_)) = &opened {
            self.keep_frames(id, partition, frames)?;
        }
        let mut log = opened?;
        // `create_partition` has synced it.
        log.mark_directory_durable();
        if let Some(last) = directory.appends.get(partition) {
            log.restore_last_append(last);
        }
        // This comes first: once the journal no longer shows the deletion, a stale recovery point or durable end
        // would look like lost records.
        self.correct_recovery_point(id, partition, &log)?;
        if durable_end.is_some_and(|end| end.offset > log.log_end()) {
            directory.watermarks.change_durable_end(partition, |_| DurableEnd::ZERO);
            directory.watermarks.save_with_reserve(&*directory.storage, &directory.path)?;
        }
        let has_returned = lock(&self.removed).contains(&(id, partition));
        let last = frames.last().map(|frame| &frame.body);
        if has_returned || matches!(last, Some(RecoveredBody::Delete | RecoveredBody::Empty { .. })) {
            self.journal_recreation(partition, id, log.log_start())?;
            lock(&self.removed).remove(&(id, partition));
        }
        Ok(log)
    }

    /// Corrects the saved recovery point of a newly opened log. A crash during deletion leaves an empty log
    /// with its old recovery point: once the log grew again, the next start would report lost records. And an
    /// empty log never syncs, so it never reports a point: a lost checkpoint would never become complete
    /// again.
    fn correct_recovery_point(
        &self,
        id: DirectoryId,
        partition: TopicPartition,
        log: &Log,
    ) -> std::io::Result<()> {
        let directory = self.get(id);
        let point = log.recovery_point();
        let mut points = directory.points.lock();
        let points = &mut *points;
        match points.known.get_mut(&partition) {
            Some(saved_point) if *saved_point > point && !seeded(SeededBug::BelievesOldClaims) => {
                *saved_point = point
            }
            None if points.source == CheckpointSource::Lost && log.log_end() == Offset::ZERO => {
                points.known.insert(partition, point);
            }
            Some(_) | None => return Ok(()),
        }
        if points.source == CheckpointSource::Lost {
            return Ok(());
        }
        points.write(&*directory.storage, &directory.path)
    }
}
