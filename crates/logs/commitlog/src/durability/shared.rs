//! State shared by the journal's threads and its handle: the failure, and the files that are not being
//! written.
//!
//! The committer takes empty files and returns full ones. The checkpointer syncs the segments that the full
//! ones cover and empties them; the preparer creates more. Each use of a file takes the next generation. Full
//! files are emptied oldest first, and empty ones are removed newest first, so the generations on disk never
//! have a gap. Knows nothing of groups.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use super::commit_times::CommitTimes;
use super::dirty::DirtySegments;
use super::erasure::{Erasure, FileContents};
use super::error::{CompletionCallback, JournalError, failed};
use super::file::{JournalFile, NewSpace};
use super::format::FILE_HEADER_BYTES;
use super::metrics::JournalMetrics;
use super::options::{JournalObserver, JournalOptions};
use super::sizing::{CheckpointPace, JournalSizing};
use vltava_storage::{Storage, StorageFile};
use vltava_threads::{ChangeSignal, lock};

/// How often a waiting group checks for progress within [`JournalOptions::stall_max`].
const PROGRESS_CHECKS: u32 = 16;

pub(super) struct JournalShared {
    pub storage: Arc<dyn Storage>,
    pub dir: PathBuf,
    pub options: JournalOptions,
    pub salt: u64,
    pub observer: Arc<dyn JournalObserver>,
    pub metrics: JournalMetrics,
    pub commit_times: Mutex<CommitTimes>,
    /// Never locked together with `state`.
    pub dirty: Mutex<DirtySegments>,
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
    pub sealed: VecDeque<SealedFile>,
    /// What the file that is being written holds, including the groups of this use.
    pub current_contents: FileContents,
    pub erasure: Erasure,
    /// Empty files by generation, ready to be used.
    pub spares: VecDeque<JournalFile>,
    pub spare: SpareDemand,
    pub growth: GrowthRequest,
    pub new_space: NewSpace,
    /// How many files there are, including the one that is being written.
    pub files: usize,
    /// How many files the previous process has left.
    pub recovered_files: usize,
    pub sizing: JournalSizing,
    pub replay: ReplayStatus,
    /// Whether a checkpoint must follow the replay at once, so that another crash does not repeat its work.
    pub has_unsynced_replay: bool,
    pub stage: Stage,
    pub syncs: VecDeque<SyncRequest>,
    pub tasks: VecDeque<BackgroundTask>,
    /// Segments with a piece to be written out; at most as many as the journal's files have pieces.
    pub pieces: Vec<Arc<dyn StorageFile>>,
}

impl JournalState {
    /// The state of a journal that has these files, from the oldest generation to the newest.
    pub fn new(
        options: &JournalOptions,
        sealed: VecDeque<SealedFile>,
        current_contents: FileContents,
        spares: VecDeque<JournalFile>,
    ) -> Self {
        let files = sealed.len() + 1 + spares.len();
        Self {
            sealed,
            current_contents,
            erasure: Erasure::IDLE,
            spares,
            spare: SpareDemand::No,
            growth: GrowthRequest::Enough,
            new_space: NewSpace::Zeroed,
            files,
            recovered_files: files,
            sizing: JournalSizing::new(options, files),
            replay: ReplayStatus::Pending,
            has_unsynced_replay: false,
            stage: Stage::Running,
            syncs: VecDeque::new(),
            tasks: VecDeque::new(),
            pieces: Vec::new(),
        }
    }

    /// Panics unless the generations run without a gap from the full files over the current one to the empty
    /// ones. Recovery would report such a journal as corrupted. Takes constant time.
    fn assert_invariants(&self) {
        let listed = self.sealed.len() + self.spares.len();
        // There is no current file while the committer waits for an empty one.
        assert!((listed..=listed + 1).contains(&self.files), "{listed} of {} files are listed", self.files);
        let span = |oldest: &JournalFile, newest: &JournalFile| {
            newest.header.generation + 1 - oldest.header.generation
        };
        if let (Some(oldest), Some(newest)) = (self.sealed.front(), self.sealed.back()) {
            assert_eq!(span(&oldest.file, &newest.file), self.sealed.len() as u64, "full files have a gap");
            assert!(oldest.end_sequence <= newest.end_sequence, "full files are out of order");
        }
        if let (Some(oldest), Some(newest)) = (self.spares.front(), self.spares.back()) {
            assert_eq!(span(oldest, newest), self.spares.len() as u64, "empty files have a gap");
        }
        if let (Some(oldest), Some(newest)) = (self.sealed.front(), self.spares.back()) {
            assert_eq!(span(&oldest.file, newest), self.files as u64, "the generations have a gap");
        }
    }

    /// There is no current file while the committer waits for an empty one.
    pub fn has_current_file(&self) -> bool {
        self.files > self.sealed.len() + self.spares.len()
    }

    pub fn oldest_contents(&self) -> FileContents {
        let sealed = self.sealed.iter().map(SealedFile::contents);
        sealed.chain(self.spares.iter().map(|spare| spare.contents)).fold(self.current_contents, Ord::min)
    }

    /// Starts an erasure if one is due, and returns whether the committer has to switch files for it now.
    pub fn continue_erasure(&mut self, max_age: Duration, now: Instant) -> bool {
        if self.replay != ReplayStatus::Done {
            return false;
        }
        let oldest = self.oldest_contents();
        self.erasure.start_if_due(oldest, max_age, now);
        if self.erasure.covers(self.current_contents) && self.has_current_file() {
            self.spare = SpareDemand::Yes;
        }
        self.can_retire_current_file()
    }

    /// Whether an erasure needs the current file, and the next one is ready, so that no group has to wait.
    pub fn can_retire_current_file(&self) -> bool {
        self.erasure.covers(self.current_contents) && !self.spares.is_empty() && !self.has_spares_to_erase()
    }

    pub fn has_spares_to_erase(&self) -> bool {
        self.spares.iter().any(|spare| self.erasure.covers(spare.contents))
    }

    /// The pace of the running checkpoint, which frees `covered` files.
    pub fn checkpoint_pace(&self, covered: usize) -> CheckpointPace {
        if self.stage != Stage::Running || self.spare == SpareDemand::OnlyFreed {
            return CheckpointPace::FULL;
        }
        self.sizing.pace(covered, self.sealed.len())
    }
}

#[derive(Clone)]
pub(super) struct SealedFile {
    pub file: Arc<JournalFile>,
    /// The sequence after that of its last group.
    pub end_sequence: u64,
    pub groups: GroupSummary,
}

impl SealedFile {
    /// What it holds, including what is left of earlier uses after its last group.
    pub fn contents(&self) -> FileContents {
        self.file.contents.min(self.groups.contents)
    }
}

/// The groups of one use of a file.
#[derive(Clone, Copy)]
pub(super) struct GroupSummary {
    pub contents: FileContents,
    pub frames: u64,
    /// The position after the last one.
    pub end: u64,
}

impl GroupSummary {
    pub const NONE: Self = Self { contents: FileContents::Zeroes, frames: 0, end: FILE_HEADER_BYTES };
    /// A start is followed by a checkpoint, so the frames need not be counted.
    pub const RECOVERED: Self = Self { contents: FileContents::Recovered, ..Self::NONE };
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
    /// The committer has ended; the checkpointer syncs everything, then ends.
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
            commit_times: Mutex::default(),
            dirty: Mutex::default(),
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
            tracing::error!(
                %error,
                "the journal failed; its log directory has to stop serving. Check the disk, then restart the \
                 node"
            );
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

    /// Removes the newest empty file, if there is one, and makes its generation the next. Only the thread that
    /// creates files may call this, or the name of an unfinished file could be given out again.
    pub fn remove_newest_spare(&self) -> Result<(), JournalError> {
        let mut generation = lock(&self.generation);
        self.check()?;
        let Some(spare) = self.change(|state| state.spares.pop_back().inspect(|_| state.files -= 1)) else {
            return Ok(());
        };
        assert_eq!(spare.header.generation + 1, *generation, "empty files have the newest generations");
        self.remove_file(&spare).inspect_err(|error| self.fail(error))?;
        *generation -= 1;
        Ok(())
    }

    /// Removes a file durably.
    pub fn remove_file(&self, file: &JournalFile) -> Result<(), JournalError> {
        self.storage.remove(&file.path).map_err(failed("removing", &file.path))?;
        self.storage.sync_dir(&self.dir).map_err(failed("syncing", &self.dir))?;
        self.metrics.shrunk(file.capacity());
        Ok(())
    }

    /// Drops the synced part of a file before `end` from the page cache, if the journal has grown. The few files of a
    /// small journal are soon overwritten, and allocating their pages again each time would slow producers down.
    pub fn evict(&self, file: &JournalFile, end: u64) {
        if self.options.evicts_pages && self.state().files > self.options.base_files {
            file.file.evict(0..end);
        }
    }

    pub fn sync_segment(&self, segment: &dyn StorageFile) -> Result<(), JournalError> {
        let synced = segment.sync_data().map_err(failed("syncing a segment for", &self.dir));
        self.metrics.segment_synced();
        synced
    }

    /// Syncs a segment in the background. If its partition was deleted meanwhile, so is the directory, and
    /// nothing has to be synced.
    pub fn sync_unless_deleted(&self, segment: &dyn StorageFile) -> Result<(), JournalError> {
        match self.sync_segment(segment) {
            Err(error) if error.source.kind() == ErrorKind::NotFound => Ok(()),
            synced => synced,
        }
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
        let mut state = self.state();
        let result = change(&mut state);
        state.assert_invariants();
        drop(state);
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

    /// Waits until `ready` returns something or the journal fails. A slow disk only delays the caller: it has
    /// failed if the checkpoint completes no fsync for [`JournalOptions::stall_max`].
    pub fn wait_for<R>(
        &self,
        mut ready: impl FnMut(&mut JournalState) -> Option<R>,
    ) -> Result<R, JournalError> {
        let stall_max = self.options.stall_max;
        let mut progress = self.metrics.progress();
        let mut progress_at = Instant::now();
        let mut state = self.state();
        loop {
            self.check()?;
            if let Some(result) = ready(&mut state) {
                return Ok(result);
            }
            let now = self.metrics.progress();
            if std::mem::replace(&mut progress, now) != now {
                progress_at = Instant::now();
            } else if progress_at.elapsed() >= stall_max {
                let cause = format!("the disk has completed no fsync for {} s", stall_max.as_secs());
                return Err(failed("waiting for space in", &self.dir)(io::Error::new(
                    ErrorKind::TimedOut,
                    cause,
                )));
            }
            // A completed fsync sends no notification.
            state = self.changed.wait(&self.state, state, Some(stall_max / PROGRESS_CHECKS));
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_storage::MemoryStorage;

    use super::*;

    #[test]
    fn no_generation_follows_one_whose_header_failed() {
        let storage = Arc::new(MemoryStorage::new());
        let options = JournalOptions::default();
        let state = JournalState::new(&options, VecDeque::new(), FileContents::Zeroes, VecDeque::new());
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
