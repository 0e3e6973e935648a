//! The trait of a durable Raft log, independent of openraft and of sled.
//!
//! The store on top (`store/`) and the tests know only this trait, so another log, or one in memory for
//! simulations, can take sled's place. It stores bytes; the entries' content is opaque.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use crate::types::{Position, VoteRecord};

/// The largest entry, in bytes. A proposer must reject larger ones: an entry that no log accepts would stop
/// every controller in turn.
pub const MAX_ENTRY_BYTES: usize = 32 << 20;

/// An encoded entry with its position.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogEntry {
    pub position: Position,
    /// The output of `codec::encode_entry`.
    pub bytes: Bytes,
}

/// The two ends of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogBounds {
    /// The last purged entry.
    pub purged: Option<Position>,
    /// The last entry present, else the same as `purged`.
    pub last: Option<Position>,
}

/// An error of a log. All but [`LogError::DiskFull`] are fatal: the owner must stop, because the state on disk
/// is unknown.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// A call of the operating system or the database failed.
    #[error("could not {action}: {source}")]
    Io {
        /// Completes "could not …".
        action: &'static str,
        source: io::Error,
    },
    /// Written data does not read back correctly.
    #[error("damaged: {0}")]
    Damaged(String),
    /// The request would break an invariant of the log, for example by leaving a gap.
    #[error("refused: {0}")]
    Refused(String),
    /// The disk has no space for another file. Nothing has changed, so the call may be retried.
    #[error("not enough disk space for another Raft log file")]
    DiskFull,
    /// An earlier error was fatal.
    #[error("the log failed before: {0}")]
    Failed(String),
}

/// A durable Raft log with its vote. One owner; every call blocks, and what it wrote is on stable storage on
/// return.
pub trait MetaLog: Send + 'static {
    /// Appends entries that follow the last one without a gap. All or none of them are there after a crash.
    fn append(&mut self, entries: &[LogEntry]) -> Result<(), LogError>;

    /// Removes the entry at `index` and all after it. A crash in between leaves a shorter log without a gap.
    fn truncate_from(&mut self, index: u64) -> Result<(), LogError>;

    /// Removes all entries up to and including `upto`, which may lie beyond the last one. A crash in between
    /// leaves a log that starts earlier, without a gap.
    fn purge_up_to(&mut self, upto: Position) -> Result<(), LogError>;

    fn save_vote(&mut self, vote: VoteRecord) -> Result<(), LogError>;

    /// The vote that was saved last.
    fn read_vote(&self) -> Option<VoteRecord>;

    /// Records the committed position, to be saved with the next write: losing it costs a little replay,
    /// never data.
    fn note_committed(&mut self, committed: Option<Position>);

    /// Writes the position from [`MetaLog::note_committed`], unless it is saved already.
    fn save_committed(&mut self) -> Result<(), LogError>;

    /// The last position given to [`MetaLog::note_committed`].
    fn read_committed(&self) -> Option<Position>;

    /// The entries of `range` that exist, in order, up to about `max_bytes` but at least one.
    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<LogEntry>, LogError>;

    fn bounds(&self) -> LogBounds;
}

/// Checks that `entry` may follow `last`: it has the next index, no lower term, and at most
/// [`MAX_ENTRY_BYTES`].
pub(crate) fn check_follows(last: Option<Position>, entry: &LogEntry) -> Result<(), LogError> {
    let position = entry.position;
    if entry.bytes.len() > MAX_ENTRY_BYTES {
        let length = entry.bytes.len();
        return Err(LogError::Refused(format!(
            "entry {position} of {length} bytes: more than {MAX_ENTRY_BYTES}"
        )));
    }
    if last.is_some_and(|last| position.index != last.index + 1 || position.term < last.term) {
        return Err(LogError::Refused(format!("entry {position} does not follow the last one: {last:?}")));
    }
    Ok(())
}
