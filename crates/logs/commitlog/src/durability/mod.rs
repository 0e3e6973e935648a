//! The journal of a log directory: makes what many partitions appended durable by one write and one sync.
//!
//! ```text
//! submit ──▶ queue ──▶ committer: one group = one write + one sync ──▶ done, in the order of submission
//!                          │ full file           ▲ empty file, space in the current one
//!                          ▼                     │
//!                       checkpointer: syncs the  preparer
//!                       written segments
//! ```
//!
//! A fourth thread, the syncer, runs the callers' own background fsyncs.
//!
//! Rules that hold for its users:
//! - Bytes are in the segment (a buffered write) before they are submitted; the segment's name is synced by
//!   then.
//! - A segment runs one fsync at a time, and fails every one after a failure, as a [`vltava_storage::PooledFile`] does. A
//!   group and a checkpoint may both sync it.
//! - One partition's entries are submitted in order, by its one writer.
//! - A log is truncated or deleted only while none of its submissions is in flight; see
//!   [`EntryBody::Truncate`] and [`EntryBody::Delete`].
//! - After a restart every recovered frame is applied, in order, whatever the recovery point says: an append
//!   whose bytes the segment has already is written again in place (the cache may show what the disk lost),
//!   any other truncates the log at its base offset first. What was touched is synced, or left to
//!   [`Journal::sync_later`], then [`Journal::replay_done`] is called: until then no file is used again.
//! - A log that stops submitting its appends (`flush.messages` above 1) submits an [`EntryBody::Sync`] first.
//!
//! The first failed write or sync is final, because a second sync would wrongly succeed: everything that
//! waits and everything later gets that error. The journal waits only for disk space. Knows nothing of logs,
//! replication or configuration files.

mod checkpointer;
mod claim;
mod commit;
mod commit_times;
mod dirty;
mod durable_end;
mod entry;
mod erasure;
mod error;
mod file;
mod format;
mod group;
mod metrics;
mod options;
mod pending;
mod preparer;
mod queue;
mod recovery;
mod segment_sync;
mod shared;
mod sizing;
mod stored_frames;
mod syncer;
mod write_out;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use vltava_model::{Offset, TopicPartition};
use vltava_threads::queue::{self as channel, Sender};
use vltava_threads::{JoinHandle, Notifier, lock};

use claim::CommitterSlot;
use commit::Committer;
use erasure::FileContents;
use error::failed;
use pending::Submission;
use queue::Admission;
use shared::{
    BackgroundTask, GroupSummary, JournalShared, JournalState, ReplayStatus, SealedFile, Stage, SyncRequest,
};
use vltava_storage::{Storage, StorageFile};

pub use claim::CommitClaim;
pub use commit_times::{JournalLatency, LATENCY_PERIOD};
pub use durable_end::DurableEnd;
pub use entry::{EntryBody, JournalEntry, RecoveredBody, RecoveredFrame};
pub use error::{CompletionCallback, JournalError, RecoverError, RefusedSubmission, SubmitError};
pub use metrics::{JournalMetrics, JournalMetricsSnapshot};
pub use options::{JournalObserver, JournalOptions};
pub use recovery::RecoveredJournal;
pub use shared::SyncPriority;
pub use stored_frames::StoredFrames;

/// A running journal. Dropping it finishes what was submitted; [`Journal::close`] also empties it.
pub struct Journal {
    shared: Arc<JournalShared>,
    admission: Arc<Admission>,
    /// `None` while it is being closed.
    queue: Option<Sender<Submission>>,
    slot: Arc<CommitterSlot>,
    committer: Option<JoinHandle>,
    background_threads: Vec<JoinHandle>,
    started_at: Instant,
}

impl Journal {
    /// Reads the journal in `dir`, without changing anything.
    ///
    /// # Errors
    /// [`RecoverError::Corrupt`] when something that was acknowledged cannot be read.
    pub fn recover(storage: &dyn Storage, dir: &Path) -> Result<RecoveredJournal, RecoverError> {
        recovery::recover(storage, dir)
    }

    /// Continues where `recovered` ended. The caller has to apply the frames in it, and then to call
    /// [`Self::replay_done`]; if there are none, at once.
    ///
    /// # Panics
    /// If `options` contradict each other.
    pub fn start(
        storage: Arc<dyn Storage>,
        mut recovered: RecoveredJournal,
        mut options: JournalOptions,
        observer: Arc<dyn JournalObserver>,
    ) -> Result<Self, RecoverError> {
        options.check();
        let resumed = recovery::resume(&storage, &mut recovered, options.first_bytes, options.fresh_salt)?;
        options.first_bytes = resumed.first_bytes;
        let files = resumed.full.iter().chain(&resumed.spares).chain([&resumed.current]);
        let size_bytes = files.map(|file| file.capacity()).sum();
        let seal = |file| SealedFile {
            file: Arc::new(file),
            end_sequence: recovered.next_sequence,
            groups: GroupSummary::RECOVERED,
        };
        let sealed = resumed.full.into_iter().map(seal).collect();
        let state = JournalState::new(&options, sealed, resumed.current.contents, resumed.spares.into());
        let salt = resumed.current.header.salt;
        let admission = Arc::new(Admission::new(options.queue_max, options.queue_bytes_max));
        let shared = Arc::new(JournalShared::new(
            storage,
            recovered.dir,
            options,
            salt,
            observer,
            resumed.next_generation,
            state,
        ));
        shared.metrics.grown(size_bytes);
        // Bounded by the admission, which counts bytes as well. The slot wakes the thread, not the queue.
        let (queue, receiver) = channel::unbounded(&Notifier::new());
        let committer = Committer::new(
            Arc::clone(&shared),
            receiver,
            resumed.current,
            resumed.pos,
            recovered.next_sequence,
        );
        let slot = CommitterSlot::new(committer);
        let committing = Arc::clone(&slot);
        let preparing = Arc::clone(&shared);
        let syncing = Arc::clone(&shared);
        let checkpointing = Arc::clone(&shared);
        let mut journal = Self {
            shared,
            admission,
            queue: Some(queue),
            slot,
            committer: None,
            background_threads: Vec::new(),
            started_at: Instant::now(),
        };
        journal.background_threads.push(journal.spawn("journal-prepare", move || preparer::run(&preparing))?);
        journal.background_threads.push(journal.spawn("journal-sync", move || syncer::run(&syncing))?);
        journal
            .background_threads
            .push(journal.spawn("journal-flush", move || checkpointer::run(&checkpointing))?);
        journal.committer = Some(journal.spawn("journal-commit", move || committing.run())?);
        Ok(journal)
    }

    fn spawn(&self, name: &str, run: impl FnOnce() + Send + 'static) -> Result<JoinHandle, JournalError> {
        vltava_threads::spawn(name, run).map_err(failed("starting a thread for", &self.shared.dir))
    }

    /// Leaves the sync of recovered frames to the journal: a log was found to hold all frames of the
    /// partition, up to `end`, in `segments`. They are synced in the background after the replay. Until then
    /// no file is reused that may hold the frames. Call this before anything is submitted for the partition.
    pub fn sync_later(&self, partition: TopicPartition, end: Offset, segments: Vec<Arc<dyn StorageFile>>) {
        lock(&self.shared.dirty).keep(partition, end, segments);
        self.shared.state().has_unsynced_replay = true;
    }

    /// All recovered frames are in segments that are synced, or were passed to [`Self::sync_later`]. The
    /// journal may reuse the files with the frames once those are synced, too.
    pub fn replay_done(&self) {
        self.shared.change(|state| state.replay = ReplayStatus::Done);
    }

    /// Lets the journal grow to `bytes` if many partitions are written, or makes it shrink to that size. It may
    /// always have [`JournalOptions::base_files`], which is also the limit until this is called.
    pub fn set_size_limit(&self, bytes: u64) {
        self.shared.change(|state| state.sizing.set_limit(bytes));
    }

    /// Removes all data from the disk once any of it is older than `max_age`, or is from an earlier process. The work
    /// runs in the background and needs space for one new file. Call this every few seconds: it takes two calls.
    pub fn erase_older_than(&self, max_age: Duration, now: Instant) {
        if self.shared.change(|state| state.continue_erasure(max_age, now)) {
            // A full queue is retried by the next call, and a failure has been reported to the observer.
            let _ = self.enqueue(Vec::new(), Box::new(|_| ()), true);
        }
    }

    /// The age of the oldest data in the files. That of an earlier process counts from this journal's start.
    pub fn oldest_data_age(&self, now: Instant) -> Duration {
        match self.shared.state().oldest_contents() {
            FileContents::Recovered => now.saturating_duration_since(self.started_at),
            FileContents::WrittenAt(at) => now.saturating_duration_since(at),
            FileContents::Zeroes => Duration::ZERO,
        }
    }

    /// Submits entries. `done` is called when all of them are on stable storage, or when the journal has
    /// failed. Submissions are completed in order.
    ///
    /// # Errors
    /// [`RefusedSubmission`] gives everything back; `done` is not called then.
    pub fn submit(
        &self,
        entries: Vec<JournalEntry>,
        done: CompletionCallback,
    ) -> Result<(), RefusedSubmission> {
        self.enqueue(entries, done, false)
    }

    fn enqueue(
        &self,
        entries: Vec<JournalEntry>,
        done: CompletionCallback,
        is_for_erasure: bool,
    ) -> Result<(), RefusedSubmission> {
        let max = self.shared.options.group_frames_max();
        let admitted = if entries.len() > max {
            Err(SubmitError::TooManyEntries { entries: entries.len(), max })
        } else {
            let bytes = entries.iter().map(|entry| entry.body.payload().len() as u64).sum();
            let admitted = self.admission.reserve(bytes).ok_or(SubmitError::Full);
            self.shared.check().map_err(SubmitError::from).and(admitted)
        };
        let reservation = match admitted {
            Ok(reservation) => reservation,
            Err(error) => return Err(RefusedSubmission { error, entries, done }),
        };
        let queue = self.queue.as_ref().expect("the queue is there until the journal is closed or dropped");
        let sent = queue.send(Submission { entries, done, reservation, is_for_erasure });
        assert!(sent.is_ok(), "the committer works until the queue is gone");
        self.slot.notify();
        Ok(())
    }

    /// Lets the caller commit the next group on its own thread, which saves two thread hand-offs. Returns `None`
    /// unless the journal is idle. Claim first, then [submit](Self::submit).
    pub fn claim(&self) -> Option<CommitClaim> {
        self.slot.claim()
    }

    /// Syncs files in the background, on several threads if there are many; `done` is called when all are on
    /// stable storage. For topics that do not sync every append.
    ///
    /// # Errors
    /// `done` is not called then.
    pub fn sync_files(
        &self,
        files: Vec<Arc<dyn StorageFile>>,
        priority: SyncPriority,
        done: CompletionCallback,
    ) -> Result<(), SubmitError> {
        self.shared.check()?;
        self.shared.change(|state| {
            if state.syncs.len() >= self.shared.options.queue_max {
                return Err(SubmitError::Full);
            }
            state.syncs.push_back(SyncRequest { files, priority, done });
            Ok(())
        })
    }

    /// Runs a task that waits for the disk in the background, possibly at the same time as other tasks. If the
    /// journal fails before, the task never runs.
    ///
    /// # Errors
    /// The task does not run then.
    pub fn run_in_background(&self, task: BackgroundTask) -> Result<(), SubmitError> {
        self.shared.check()?;
        self.shared.change(|state| {
            if state.tasks.len() >= self.shared.options.queue_max {
                return Err(SubmitError::Full);
            }
            state.tasks.push_back(task);
            Ok(())
        })
    }

    pub fn metrics(&self) -> JournalMetricsSnapshot {
        self.shared.metrics.snapshot()
    }

    pub fn latency(&self) -> JournalLatency {
        lock(&self.shared.commit_times).latency(Instant::now())
    }

    /// Commits an empty group, so that [`Self::latency`] is current although nothing is written.
    pub fn probe(&self) {
        // A full queue needs no probe, and a failure has been reported to the observer.
        let _ = self.submit(Vec::new(), Box::new(|_| ()));
    }

    pub fn failure(&self) -> Option<JournalError> {
        self.shared.check().err()
    }

    /// Finishes what was submitted, syncs every segment, and leaves an empty journal. Before
    /// [`Self::replay_done`] it only finishes what was submitted.
    ///
    /// # Errors
    /// The journal's failure, if there was one. What was acknowledged before it is in the journal.
    pub fn close(mut self) -> Result<(), JournalError> {
        self.end(Stage::Emptying);
        self.shared.check()
    }

    /// Finishes what was submitted, but syncs no segments: the next start replays the journal, as after a
    /// crash.
    pub fn stop(mut self) -> Result<(), JournalError> {
        self.end(Stage::Stopping);
        self.shared.check()
    }

    /// Ends all threads, the committer first, because it may need the others.
    fn end(&mut self, last: Stage) {
        if last == Stage::Emptying {
            self.shared.change(|state| state.stage = Stage::Closing);
        }
        self.queue = None;
        self.slot.notify();
        join(self.committer.take());
        self.shared.change(|state| state.stage = last);
        self.background_threads.drain(..).for_each(|thread| join(Some(thread)));
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        if self.queue.is_some() {
            self.end(Stage::Stopping);
        }
    }
}

/// Waits for a thread to end, unless it is the current one: a callback may hold the last handle.
fn join(thread: Option<JoinHandle>) {
    if let Some(thread) = thread
        && !thread.is_current()
        && thread.join().is_err()
    {
        tracing::error!("a thread of the journal panicked: report a bug with the log");
    }
}

#[cfg(test)]
mod tests;
