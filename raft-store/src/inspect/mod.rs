//! Describes a stopped node's Raft directory: vote, positions, entries, snapshots, and whether it would open.
//!
//! The directory itself is never changed. A write-ahead log is read in place. sled can't open a database
//! without writing to it, so a copy of it is read.

mod read_only;

use std::path::Path;
use std::sync::Arc;

use vltava_storage::Storage;

use crate::codec::decode_entry;
use crate::engine::{self, LogEngine};
use crate::error::OpenError;
use crate::meta_log::{LogEntry, LogError};
use crate::open::SNAPSHOTS;
use crate::record::StateRecord;
use crate::sled_log::{LogCopy, lock_shared};
use crate::snapshot_store::{self, SnapshotFile};
use crate::types::{Position, RaftEntry, VoteRecord};
use crate::wal_log::WalView;
use read_only::ReadOnlyStorage;

/// What a Raft directory holds.
#[derive(Debug)]
pub struct Inspection {
    pub engine: LogEngine,
    /// Why this node would refuse to start, if it would.
    pub damage: Option<String>,
    /// The number of durable changes so far.
    pub changes: u64,
    pub vote: Option<VoteRecord>,
    /// The last committed position that was saved.
    pub committed: Option<Position>,
    /// The last purged entry.
    pub purged: Option<Position>,
    /// The index of the first entry present.
    pub first: Option<u64>,
    /// The last entry present, else `purged`.
    pub last: Option<Position>,
    /// The snapshots, newest first.
    pub snapshots: Vec<SnapshotFile>,
    log: InspectedLog,
}

/// A read-only view of a log on either engine.
#[derive(Debug)]
enum InspectedLog {
    Wal(WalView),
    Sled(LogCopy),
}

impl InspectedLog {
    fn take(disk: &Arc<dyn Storage>, directory: &Path, engine: LogEngine) -> Result<Self, OpenError> {
        Ok(match engine {
            LogEngine::Wal => Self::Wal(WalView::take(disk.clone(), directory, lock_shared(directory)?)?),
            LogEngine::Sled => Self::Sled(LogCopy::take(directory)?),
        })
    }

    fn record(&self) -> &StateRecord {
        match self {
            Self::Wal(log) => log.record(),
            Self::Sled(log) => log.record(),
        }
    }

    fn damage(&self) -> Option<&str> {
        match self {
            Self::Wal(log) => log.damage(),
            Self::Sled(log) => log.damage(),
        }
    }

    fn entries(&self) -> Box<dyn Iterator<Item = Result<LogEntry, LogError>> + '_> {
        match self {
            Self::Wal(log) => Box::new(log.entries()),
            Self::Sled(log) => Box::new(log.entries().map(|found| found.map(|chained| chained.entry))),
        }
    }
}

/// Reads the Raft directory of a node that is not running.
pub fn inspect(directory: &Path) -> Result<Inspection, OpenError> {
    let disk: Arc<dyn Storage> = Arc::new(ReadOnlyStorage);
    let engine = engine::present(&*disk, directory)?.unwrap_or_default();
    let log = InspectedLog::take(&disk, directory, engine)?;
    let path = directory.join(SNAPSHOTS);
    let snapshots = snapshot_store::read_all(&*disk, &path).map_err(OpenError::io("read", &path))?;
    let covered = snapshots
        .iter()
        .find_map(|file| file.content.as_ref().ok())
        .and_then(|s| s.meta.last_log_id.map(|id| id.index));
    let record = log.record();
    let uncovered = record.purged.filter(|purged| covered.is_none_or(|covered| covered < purged.index));
    let damage = log.damage().map(str::to_owned).or_else(|| {
        uncovered.map(|purged| {
            format!("no intact snapshot reaches the beginning of the log, after entry {purged}")
        })
    });
    Ok(Inspection {
        engine,
        damage,
        changes: record.change,
        vote: record.vote,
        committed: record.committed,
        purged: record.purged,
        first: record.first,
        last: record.last,
        snapshots,
        log,
    })
}

impl Inspection {
    /// All stored entries in order, even unexpected ones; ends after the first that cannot be read.
    pub fn entries(&self) -> impl Iterator<Item = Result<RaftEntry, LogError>> + '_ {
        let mut has_failed = false;
        let entries = self.log.entries().map(|found| {
            let entry = found?;
            decode_entry(&entry).map_err(|e| LogError::Damaged(format!("entry {}: {e}", entry.position)))
        });
        entries.take_while(move |entry| !std::mem::replace(&mut has_failed, entry.is_err()))
    }
}

#[cfg(test)]
mod tests;
