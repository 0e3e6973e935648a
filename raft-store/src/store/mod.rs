//! openraft's log storage on a `MetaLog`.
//!
//! One thread owns the log. Vote, entries, truncation and purge reach it in the order in which openraft
//! issued them.
//!
//! Appends and purges return before they are durable, because openraft sends and answers no heartbeats until they return. An
//! entry counts for this voter only once its callback reports the fsync. The other voters may commit it before that.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use tokio::sync::mpsc::Sender;
use tokio::sync::{oneshot, watch};
use vltava_threads::{read, write};

use crate::codec::{decode_entry, encode_entry};
use crate::failure::FailureReporter;
use crate::log_thread::{self, Request, Responder};
use crate::meta_log::{LogBounds, LogEntry, LogError, MetaLog};
use crate::space_wait::{RETRY_INTERVAL, SpaceWaits};
use crate::tail::Tail;
use crate::types::{RaftEntry, RaftLogId, RaftVote, TypeConfig};
use crate::write_time::WriteTime;

/// How long a purge waits for the snapshot that must cover it: installing one may take a while.
const PURGE_TIMEOUT: Duration = Duration::from_secs(120);

/// The store's limits on memory and on the size of reads.
#[derive(Clone, Copy, Debug)]
pub struct LogStoreOptions {
    /// The bytes of recent entries kept in memory; entries that are not durable yet are kept even beyond
    /// this.
    pub tail_bytes: usize,
    /// The maximum bytes of one read for a follower, unless a single entry is larger.
    pub replication_bytes: usize,
}

impl Default for LogStoreOptions {
    fn default() -> Self {
        Self { tail_bytes: 32 << 20, replication_bytes: 1 << 20 }
    }
}

/// openraft's view of the log; also its reader. Clones share the log.
#[derive(Clone, Debug)]
pub struct LogStore {
    requests: Sender<Request>,
    tail: Arc<RwLock<Tail>>,
    /// The last index that a durable snapshot covers; nothing beyond it is purged.
    snapshotted: watch::Receiver<Option<u64>>,
    failure: FailureReporter,
    write_time: WriteTime,
    options: LogStoreOptions,
}

/// Waits for the log to be closed after the last [`LogStore`] is dropped.
#[derive(Debug)]
pub struct LogCloser(vltava_threads::JoinHandle, SpaceWaits);

impl LogCloser {
    /// Fails every wait for space on a full disk. Call it before shutting down a `Raft` that may be waiting.
    pub fn cancel_space_waits(&self) {
        self.1.give_up();
    }

    /// Blocks until the log's files are closed. Drop every `LogStore`, and the `Raft` that has one, first.
    pub fn wait(self) {
        // A panic of that thread was already reported.
        let _ = self.0.join();
    }
}

impl LogStore {
    /// Starts the thread that owns `log`. Purging waits for `snapshotted` to reach what is to be purged.
    pub(crate) fn start<L: MetaLog>(
        log: L,
        snapshotted: watch::Receiver<Option<u64>>,
        failure: FailureReporter,
        options: LogStoreOptions,
    ) -> io::Result<(Self, LogCloser)> {
        let space_waits = failure.space_waits().clone();
        let write_time = WriteTime::default();
        let (requests, thread) = log_thread::spawn(log, failure.clone(), write_time.clone())?;
        let tail = Arc::new(RwLock::new(Tail::new(options.tail_bytes)));
        Ok((
            Self { requests, tail, snapshotted, failure, write_time, options },
            LogCloser(thread, space_waits),
        ))
    }

    pub fn write_time(&self) -> WriteTime {
        self.write_time.clone()
    }

    async fn call<T>(&self, request: impl FnOnce(Responder<T>) -> Request) -> io::Result<T> {
        let (responder, response) = oneshot::channel();
        self.send(request(responder)).await?;
        match response.await {
            Ok(result) => result.map_err(io::Error::other),
            Err(_) => Err(self.thread_gone()),
        }
    }

    async fn send(&self, request: Request) -> io::Result<()> {
        self.requests.send(request).await.map_err(|_| self.thread_gone())
    }

    fn thread_gone(&self) -> io::Error {
        let why = "Raft log: its thread is gone";
        self.failure.report(why);
        io::Error::other(why)
    }

    async fn read(&self, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<RaftEntry>> {
        // Read the tail first: an entry leaves it only once it is in the log.
        let (before, newest) = read(&self.tail).read(range, max_bytes);
        if before.is_empty() {
            return Ok(newest);
        }
        let older = self.call(|responder| Request::Read(before.clone(), max_bytes, responder)).await?;
        let mut entries = Vec::with_capacity(older.len() + newest.len());
        for entry in &older {
            let decoded = decode_entry(entry).map_err(|e| {
                let error = LogError::Damaged(format!("entry {}: {e}", entry.position));
                self.failure.report(&format!("Raft log: {error}"));
                io::Error::other(error)
            })?;
            entries.push(decoded);
        }
        // A limited read that stopped before the tail begins must not skip to it.
        let reaches_tail = match (entries.last(), newest.first()) {
            (Some(last), Some(first)) => last.log_id.index + 1 == first.log_id.index,
            _ => true,
        };
        if reaches_tail {
            entries.extend(newest);
        }
        Ok(entries)
    }

    /// Waits until a durable snapshot covers `upto`: openraft may purge while the snapshot is still being
    /// installed, and a crash in between would leave neither. The timeout is paused while a snapshot waits
    /// for disk space.
    async fn wait_for_snapshot(&mut self, upto: RaftLogId) -> io::Result<()> {
        let mut remaining = PURGE_TIMEOUT;
        while !remaining.is_zero() {
            let covered = self.snapshotted.wait_for(|index| index.is_some_and(|index| index >= upto.index));
            match tokio::time::timeout(RETRY_INTERVAL, covered).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(_)) => break,
                Err(_) if self.failure.space_waits().is_given_up() => {
                    return Err(io::Error::other(LogError::DiskFull));
                }
                Err(_) if self.failure.space_waits().has_waiting_snapshot() => {}
                Err(_) => remaining = remaining.saturating_sub(RETRY_INTERVAL),
            }
        }
        let error = LogError::Refused(format!("purge up to {upto}, which no durable snapshot covers"));
        self.failure.report(&format!("Raft log: {error}"));
        Err(io::Error::other(error))
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<RaftEntry>> {
        self.read(half_open(&range), usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        Ok(self.call(Request::ReadVote).await?.map(Into::into))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<RaftEntry>> {
        self.read(start..end, self.options.replication_bytes).await
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let LogBounds { purged, last } = self.call(Request::Bounds).await?;
        Ok(LogState { last_purged_log_id: purged.map(Into::into), last_log_id: last.map(Into::into) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        let vote = (*vote).into();
        self.call(|responder| Request::SaveVote(vote, responder)).await
    }

    /// Does not wait: it is called for every commit, and losing the latest position costs only a little
    /// replay.
    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> io::Result<()> {
        self.send(Request::NoteCommitted(committed.map(Into::into))).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<RaftLogId>> {
        Ok(self.call(Request::ReadCommitted).await?.map(Into::into))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<RaftEntry> = entries.into_iter().collect();
        let Some(end) = entries.last().map(|last| last.log_id.index + 1) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let encoded: Vec<LogEntry> = entries.iter().map(encode_entry).collect();
        write(&self.tail).push(&entries);
        let tail = self.tail.clone();
        let complete = move |result: Result<(), &LogError>| {
            if result.is_ok() {
                write(&tail).mark_durable(end);
            }
            callback.io_completed(result.map_err(|error| io::Error::other(error.to_string())));
        };
        self.send(Request::Append(encoded, Box::new(complete))).await
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        self.call(|responder| Request::TruncateFrom(from, responder)).await?;
        // Only now have all earlier appends marked their entries as durable.
        write(&self.tail).truncate_from(from);
        Ok(())
    }

    async fn purge(&mut self, log_id: RaftLogId) -> io::Result<()> {
        self.wait_for_snapshot(log_id).await?;
        write(&self.tail).purge_up_to(log_id);
        self.send(Request::PurgeUpTo(log_id.into())).await
    }
}

/// The range as `start..end`; an open end is the largest index, which no log reaches.
fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end.max(start)
}

#[cfg(test)]
mod tests;
