//! Makes a newly opened log durable: by syncing its segments, or by leaving its records in the journal until
//! they are synced.

use vltava_commitlog::durability::DurableEnd;
use vltava_commitlog::log::{Log, LogError, NewerFormat};
use vltava_model::{DirectoryId, Offset, TopicPartition};

use super::{Directories, OpenLogError};

/// Whether a log's appends go to the journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Journaling {
    /// Every append is journaled.
    Each,
    /// None is (`flush.messages` above 1), so a replay of old frames cannot know what followed them.
    None,
}

impl Directories {
    /// Ensures that a newly opened log is entirely on stable storage, since only durable records count.
    /// Returns its recovery point, to be saved, if that has moved.
    ///
    /// If the journal has everything that may be unsynced in the segments, as after a kill, it keeps those
    /// frames until the segments are synced in the background. Nothing is awaited then, so a node with
    /// thousands of logs starts sooner.
    pub fn ensure_durable(
        &self,
        id: DirectoryId,
        partition: TopicPartition,
        log: &mut Log,
        journaling: Journaling,
    ) -> Result<Option<Offset>, OpenLogError> {
        let moved = self.make_durable(id, partition, log, journaling)?;
        let offset = log.log_end();
        // No truncation removes a record in the epoch in which it was written.
        let epoch = offset.get().checked_sub(1).and_then(|last| log.epochs().epoch_of(Offset::new(last)));
        self.record_durable_end(
            id,
            partition,
            epoch.map_or(DurableEnd::ZERO, |epoch| DurableEnd { epoch, offset }),
        );
        self.finish_recovery(id, partition);
        Ok(moved)
    }

    fn make_durable(
        &self,
        id: DirectoryId,
        partition: TopicPartition,
        log: &mut Log,
        journaling: Journaling,
    ) -> Result<Option<Offset>, OpenLogError> {
        let is_behind = log.recovery_point() < log.log_end();
        if !is_behind && log.recovery_report().rewritten_bytes == 0 && !log.has_kept_frames() {
            return Ok(None);
        }
        let point = log.sync_point().map_err(open_error)?;
        if journaling == Journaling::Each && log.is_kept_by_journal() {
            let journal =
                self.journal(id).ok_or_else(|| std::io::Error::other("the journal is unavailable"))?;
            journal.sync_later(partition, point.up_to, point.files);
            return Ok(None);
        }
        for file in &point.files {
            file.sync_data()?;
        }
        log.synced(&point).map_err(open_error)?;
        Ok(Some(log.recovery_point()))
    }
}

fn open_error(error: LogError) -> OpenLogError {
    match error {
        LogError::Corrupt(damage) => OpenLogError::Damaged(damage.to_string()),
        LogError::Io(error) if NewerFormat::of(&error).is_some() => OpenLogError::Newer(error.to_string()),
        LogError::Io(error) => OpenLogError::Io(error),
        LogError::DiskFull => OpenLogError::DiskFull,
        LogError::FailedBefore => OpenLogError::Io(std::io::Error::other(error)),
    }
}
