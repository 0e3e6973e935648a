//! The journal's background thread for syncs, in this order: files that a caller waits for, other callers'
//! tasks, pieces of segments that are written out early, data that a start left unsynced, then the segments
//! of full journal files, oldest first, so that those files can be reused.
//!
//! A sync may take long, so this thread does nothing that the committer needs soon. Knows nothing of groups.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex};

use vltava_model::seeded::{SeededBug, seeded};

use super::dirty::DirtySegments;
use super::error::{JournalError, failed};
use super::format::FileHeader;
use super::shared::{BackgroundTask, JournalShared, ReplayStatus, SealedFile, Stage, SyncRequest};
use super::write_out::{WriteOutResult, write_out, write_out_routine, write_pieces};
use vltava_storage::StorageFile;
use vltava_threads::lock;

/// Whether there was a partition to sync.
enum SyncProgress {
    More,
    Finished,
}

enum Job {
    Sync(VecDeque<SyncRequest>),
    BackgroundTask(BackgroundTask),
    Pieces(Vec<Arc<dyn StorageFile>>),
    Replayed,
    Release(Arc<SealedFile>),
}

/// Runs until the journal ends.
pub(super) fn run(shared: &JournalShared) {
    while let Some(job) = next_job(shared) {
        let result = match job {
            Job::Sync(requests) => sync(shared, requests),
            Job::BackgroundTask(task) => {
                task();
                Ok(())
            }
            Job::Pieces(segments) => {
                write_pieces(&segments);
                Ok(())
            }
            Job::Replayed => sync_one(shared, &shared.replayed).map(drop),
            Job::Release(sealed) => release_step(shared, &sealed),
        };
        if let Err(error) = result {
            shared.fail(&error);
        }
    }
}

/// Waits for a job; `None` when the journal ends.
fn next_job(shared: &JournalShared) -> Option<Job> {
    let mut state = shared.state();
    loop {
        if !state.syncs.is_empty() {
            // Also after a failure, which is then reported to the callers.
            return Some(Job::Sync(std::mem::take(&mut state.syncs)));
        }
        let failed = shared.check().is_err();
        if !failed
            && state.stage != Stage::Stopping
            && let Some(task) = state.tasks.pop_front()
        {
            return Some(Job::BackgroundTask(task));
        }
        if !state.pieces.is_empty() {
            return Some(Job::Pieces(std::mem::take(&mut state.pieces)));
        }
        let next = match state.replay {
            ReplayStatus::Done if failed => None,
            ReplayStatus::Done if !lock(&shared.replayed).is_empty() => Some(Job::Replayed),
            ReplayStatus::Done => state.sealed.front().map(|sealed| Job::Release(Arc::clone(sealed))),
            ReplayStatus::Pending => None,
        };
        match (state.stage, next) {
            (Stage::Running | Stage::Closing | Stage::Emptying, Some(job)) => return Some(job),
            (Stage::Stopping, _) | (Stage::Emptying, None) => return None,
            (Stage::Running | Stage::Closing, None) => state = shared.wait(state),
        }
    }
}

/// Syncs each file once, however many wait for it.
fn sync(shared: &JournalShared, requests: VecDeque<SyncRequest>) -> Result<(), JournalError> {
    write_out_routine(shared, &requests);
    let mut synced: Vec<Arc<dyn StorageFile>> = Vec::new();
    let mut result = Ok(());
    for request in requests {
        for file in request.files {
            if result.is_ok() && !synced.iter().any(|known| Arc::ptr_eq(known, &file)) {
                result = shared.check().and_then(|()| sync_unless_deleted(shared, &*file));
                synced.push(file);
            }
        }
        if let Err(error) = &result {
            shared.fail(error);
        }
        (request.done)(result.clone().and_then(|()| shared.check()));
    }
    result
}

/// Syncs one partition of a full file; if none is left, makes the file reusable.
fn release_step(shared: &JournalShared, sealed: &SealedFile) -> Result<(), JournalError> {
    match sync_one(shared, &sealed.dirty)? {
        SyncProgress::More => Ok(()),
        SyncProgress::Finished => recycle(shared, sealed),
    }
}

/// Syncs one partition, if one is left.
fn sync_one(shared: &JournalShared, dirty: &Mutex<DirtySegments>) -> Result<SyncProgress, JournalError> {
    let next = lock(dirty).next();
    let Some((partition, left)) = next else { return Ok(SyncProgress::Finished) };
    if left.segments.iter().any(|segment| write_out(shared, &**segment) == WriteOutResult::Interrupted) {
        return Ok(SyncProgress::More);
    }
    for segment in left.segments.iter().filter(|_| !seeded(SeededBug::RecyclesBeforeSync)) {
        sync_unless_deleted(shared, &**segment)?;
    }
    // Removed only after the sync: until then, a sync of the whole partition has to find it here. If the log
    // was truncated or deleted meanwhile, there is no end to report. The lock is held until after the report,
    // so that a truncation comes before or after it.
    let mut dirty = lock(dirty);
    let end = dirty.get(partition).and_then(|left| left.end);
    dirty.forget(partition);
    if let Some(end) = end {
        shared.observer.synced(partition, end);
    }
    Ok(SyncProgress::More)
}

/// Empties a full file whose segments are synced, so that it can be reused, or removes it if there are too
/// many.
fn recycle(shared: &JournalShared, sealed: &SealedFile) -> Result<(), JournalError> {
    let is_surplus = shared.state().files > shared.options.files_max;
    if is_surplus {
        let path = &sealed.file.path;
        shared.storage.remove(path).map_err(failed("removing", path))?;
        shared.storage.sync_dir(&shared.dir).map_err(failed("syncing", &shared.dir))?;
        shared.change(|state| {
            state.sealed.pop_front();
            state.files -= 1;
        });
        return Ok(());
    }
    shared.next_generation(|generation| {
        let header = FileHeader { salt: shared.salt, generation, floor: sealed.end_sequence };
        let file = sealed.file.reuse(header)?;
        shared.metrics.file_recycled();
        shared.change(|state| {
            state.sealed.pop_front();
            state.spares.push_back(file);
        });
        Ok(())
    })
}

/// Syncs a segment in the background. If its partition was deleted meanwhile, so is the directory, and
/// nothing has to be synced.
fn sync_unless_deleted(shared: &JournalShared, segment: &dyn StorageFile) -> Result<(), JournalError> {
    match sync_segment(shared, segment) {
        Err(error) if error.source.kind() == ErrorKind::NotFound => Ok(()),
        synced => synced,
    }
}

pub(super) fn sync_segment(shared: &JournalShared, segment: &dyn StorageFile) -> Result<(), JournalError> {
    shared.metrics.segment_synced();
    segment.sync_data().map_err(failed("syncing a segment for", &shared.dir))
}
