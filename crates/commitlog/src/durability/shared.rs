//! State shared by the journal's threads and its handle: the failure, and the files that are not being
//! written.
//!
//! The committer takes empty files and returns full ones. The syncer syncs the segments that the full ones
//! cover and empties them; the preparer creates more. Each use of a file takes the next generation, and full
//! files are emptied oldest first, so the generations on disk never have a gap. Knows nothing of groups.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use super::dirty::DirtySegments;
use super::error::{CompletionCallback, JournalError, failed};
use super::file::JournalFile;
use super::metrics::JournalMetrics;
use super::options::{JournalObserver, JournalOptions};
use vltava_storage::{Storage, StorageFile};
use vltava_threads::{ChangeSignal, lock};

pub(super) struct JournalShared {
    pub storage: Arc<dyn Storage>,
    pub dir: PathBuf,
    pub options: JournalOptions,
    pub salt: u64,
    pub observer: Arc<dyn JournalObserver>,
    pub metrics: JournalMetrics,
    /// Segments that hold the recovered frames, unsynced. They are synced before any recovered file is
    /// reused.
    pub replayed: Mutex<DirtySegments>,
    failure: OnceLock<JournalError>,
    /// The generation for the next use of a file. Locked while a header is written, so that headers get to
    /// the disk in order.
    generation: Mutex<u64>,
    state: Mutex<JournalState>,
    changed: ChangeSignal,
}

/// The files that are not being written, and the threads' requests to each other.
pub(super) struct JournalState {
    /// Full files by generation; their segments have to be synced.
    pub sealed: VecDeque<Arc<SealedFile>>,
    /// Empty files by generation, ready to be used.
    pub spares: VecDeque<JournalFile>,
    pub spare: SpareDemand,
    pub growth: GrowthRequest,
    /// How many files there are, including the one that is being written.
    pub files: usize,
    pub replay: ReplayStatus,
    pub stage: Stage,
    pub syncs: VecDeque<SyncRequest>,
    pub tasks: VecDeque<BackgroundTask>,
    /// Segments with a piece to be written out; at most as many as the journal's files have pieces.
    pub pieces: Vec<Arc<dyn StorageFile>>,
}

pub(super) struct SealedFile {
    pub file: Arc<JournalFile>,
    pub dirty: Mutex<DirtySegments>,
    /// The sequence after that of its last group.
    pub end_sequence: u64,
}

/// Whether another empty file is needed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SpareDemand {
    No,
    Yes,
    /// A group waits for it.
    Now,
    /// It is needed, but the disk is full: a file has to be freed.
    OnlyFreed,
}

/// Whether the current file needs more space.
pub(super) enum GrowthRequest {
    Enough,
    Wanted {
        file: Arc<JournalFile>,
        bytes: u64,
    },
    /// The disk is full.
    Refused,
}

/// Whether the recovered frames are in segments that are synced, or will be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplayStatus {
    Pending,
    Done,
}

/// The stages in the life of a journal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Running,
    /// The committer is about to end; then everything is synced.
    Closing,
    /// The committer has ended; the syncer syncs everything, then ends.
    Emptying,
    /// All threads end, without further syncs.
    Stopping,
}

/// A task that waits for the disk, and is not urgent.
pub type BackgroundTask = Box<dyn FnOnce() + Send>;

/// Whether a sync may take a little longer, to delay others less.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncPriority {
    /// A config says that the records are due.
    Urgent,
    /// The files are written out in pieces first, which takes up to a tenth of a second.
    Routine,
}

pub(super) struct SyncRequest {
    pub files: Vec<Arc<dyn StorageFile>>,
    pub priority: SyncPriority,
    pub done: CompletionCallback,
}

impl JournalShared {
    pub fn new(
        storage: Arc<dyn Storage>,
        dir: PathBuf,
        options: JournalOptions,
        salt: u64,
        observer: Arc<dyn JournalObserver>,
        generation: u64,
        state: JournalState,
    ) -> Self {
        Self {
            storage,
            dir,
            options,
            salt,
            observer,
            metrics: JournalMetrics::default(),
            replayed: Mutex::default(),
            failure: OnceLock::new(),
            generation: Mutex::new(generation),
            state: Mutex::new(state),
            changed: ChangeSignal::default(),
        }
    }

    /// The failure, if there was one.
    pub fn check(&self) -> Result<(), JournalError> {
        match self.failure.get() {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// Stops the journal. The first failure is kept.
    pub fn fail(&self, error: &JournalError) {
        if self.failure.set(error.clone()).is_ok() {
            tracing::error!(%error, "the journal failed; its log directory has to stop serving");
            self.observer.failed(error);
        }
        // Locks, so that no thread checks, misses the failure, and then waits.
        drop(self.state());
        self.changed.notify_all();
    }

    /// Starts the next use of a file: `begin` writes its header durably. There is one at a time, and none
    /// after one that failed: its header may be on disk or not, so that neither its generation nor the next
    /// one can be used.
    pub fn next_generation(
        &self,
        begin: impl FnOnce(u64) -> Result<(), JournalError>,
    ) -> Result<(), JournalError> {
        let mut generation = lock(&self.generation);
        self.check()?;
        begin(*generation).inspect_err(|error| self.fail(error))?;
        *generation += 1;
        Ok(())
    }

    /// A number for the name of a new file. It is unique, because each new file takes a generation after it
    /// got its number.
    pub fn file_name(&self) -> u64 {
        *lock(&self.generation)
    }

    pub fn state(&self) -> MutexGuard<'_, JournalState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, and wakes the threads that wait for a change.
    pub fn change<R>(&self, change: impl FnOnce(&mut JournalState) -> R) -> R {
        let result = change(&mut self.state());
        self.changed.notify_all();
        result
    }

    /// Waits for a change of the state.
    pub fn wait<'a>(&'a self, state: MutexGuard<'a, JournalState>) -> MutexGuard<'a, JournalState> {
        self.changed.wait(&self.state, state, None)
    }

    /// Like [`Self::wait`], with a timeout.
    pub fn wait_timeout<'a>(
        &'a self,
        state: MutexGuard<'a, JournalState>,
        limit: Duration,
    ) -> MutexGuard<'a, JournalState> {
        self.changed.wait(&self.state, state, Some(limit))
    }

    /// Waits until `ready` returns something, the journal fails, or the disk has stalled for too long.
    pub fn wait_for<R>(
        &self,
        mut ready: impl FnMut(&mut JournalState) -> Option<R>,
    ) -> Result<R, JournalError> {
        let deadline = Instant::now() + self.options.stall_max;
        let mut state = self.state();
        loop {
            self.check()?;
            if let Some(result) = ready(&mut state) {
                return Ok(result);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                let error = std::io::Error::new(std::io::ErrorKind::TimedOut, "the disk is too slow");
                return Err(failed("waiting for room in", &self.dir)(error));
            }
            state = self.changed.wait(&self.state, state, Some(left));
        }
    }
}

impl SealedFile {
    /// A full file from before the restart. The logs that replay its frames sync them, or leave that to
    /// `replayed`.
    pub fn recovered(file: JournalFile, end_sequence: u64) -> Self {
        Self { file: Arc::new(file), dirty: Mutex::default(), end_sequence }
    }
}

#[cfg(test)]
mod tests {
    use vltava_storage::MemoryStorage;

    use super::*;

    #[test]
    fn no_generation_follows_one_whose_header_failed() {
        let state = JournalState {
            sealed: VecDeque::new(),
            spares: VecDeque::new(),
            spare: SpareDemand::No,
            growth: GrowthRequest::Enough,
            files: 1,
            replay: ReplayStatus::Done,
            stage: Stage::Running,
            syncs: VecDeque::new(),
            tasks: VecDeque::new(),
            pieces: Vec::new(),
        };
        let storage = Arc::new(MemoryStorage::new());
        let options = JournalOptions::default();
        let shared = JournalShared::new(storage, PathBuf::from("/"), options, 0, Arc::new(()), 7, state);
        let mut begun = Vec::new();
        let mut begin = |outcome: Result<(), JournalError>| {
            shared.next_generation(|generation| {
                begun.push(generation);
                outcome
            })
        };
        begin(Ok(())).unwrap();
        let error = failed("syncing", std::path::Path::new("/"))(std::io::ErrorKind::Other.into());
        begin(Err(error)).unwrap_err();
        begin(Ok(())).unwrap_err();
        assert_eq!(begun, [7, 8]);
    }
}
