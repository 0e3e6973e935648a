//! The journal's thread that frees full files. A checkpoint syncs every written partition once, however many
//! files hold its batches, and then empties all those files.
//!
//! It has its own thread so that other background fsyncs can never starve it. Knows nothing of groups.

use std::sync::Arc;

use vltava_model::TopicPartition;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_threads::{lock, try_for_each_concurrently};

use super::error::JournalError;
use super::format::FileHeader;
use super::shared::{JournalShared, ReplayStatus, SpareDemand, Stage};
use super::write_out::write_out;

/// The number of threads is chosen again after each has synced about this many partitions.
const PARTITIONS_PER_ROUND: usize = 32;

/// Runs until the journal ends or fails.
pub(super) fn run(shared: &Arc<JournalShared>) {
    while let Some(covered) = wait_until_due(shared) {
        if let Err(error) = checkpoint(shared, covered) {
            shared.fail(&error);
        }
    }
}

/// Returns the number of full files when a checkpoint is due; `None` when the journal ends.
fn wait_until_due(shared: &JournalShared) -> Option<usize> {
    let mut state = shared.state();
    while state.stage != Stage::Stopping && shared.check().is_ok() {
        let full = state.sealed.len();
        let is_urgent = state.stage == Stage::Emptying || state.spare == SpareDemand::OnlyFreed;
        let frames: u64 = state.sealed.iter().map(|sealed| sealed.groups.frames).sum();
        let is_due = state.has_unsynced_replay
            || (is_urgent && full > 0)
            || state.sizing.is_checkpoint_due(full)
            || frames >= shared.options.checkpoint_frames
            || state.sealed.iter().any(|sealed| state.erasure.covers(sealed.contents()));
        if is_due && state.replay == ReplayStatus::Done {
            state.has_unsynced_replay = false;
            return Some(full);
        }
        if state.stage == Stage::Emptying {
            break;
        }
        state = shared.wait(state);
    }
    None
}

/// Syncs all written partitions and frees the oldest `covered` files. These were full before the list of
/// partitions was taken, so the list includes all their groups.
fn checkpoint(shared: &Arc<JournalShared>, covered: usize) -> Result<(), JournalError> {
    let partitions = lock(&shared.dirty).begin_checkpoint();
    shared.change(|state| state.sizing.checkpoint_partitions = partitions.len());
    let mut left = partitions.as_slice();
    while !left.is_empty() {
        let threads = shared.state().checkpoint_pace(covered).threads;
        let (round, rest) = left.split_at(left.len().min(threads * PARTITIONS_PER_ROUND));
        let syncing = Arc::clone(shared);
        try_for_each_concurrently("journal-flush", threads, round.to_vec(), move |partition| {
            sync_partition(&syncing, partition, covered)
        })?;
        left = rest;
    }
    if covered > 0 && !seeded(SeededBug::FreesJournalBeforeEvidence) {
        shared.observer.save_durable_ends();
    }
    for _ in 0..covered {
        // A journal that is being stopped has skipped partitions.
        if shared.state().stage == Stage::Stopping {
            return Ok(());
        }
        free_oldest_file(shared)?;
    }
    shared.metrics.checkpoint_finished();
    Ok(())
}

fn sync_partition(
    shared: &JournalShared,
    partition: TopicPartition,
    covered: usize,
) -> Result<(), JournalError> {
    shared.check()?;
    if shared.state().stage == Stage::Stopping {
        return Ok(());
    }
    let segments = lock(&shared.dirty).checkpoint_segments(partition);
    for segment in segments.iter().filter(|_| !seeded(SeededBug::RecyclesBeforeSync)) {
        write_out(shared, &**segment, covered);
        shared.sync_unless_deleted(&**segment)?;
        shared.metrics.checkpoint_advanced();
    }
    // Removed only after the fsync, because until then a sync of the whole partition has to find it. The lock
    // is held during the report, so that a truncation comes before or after it.
    let mut dirty = lock(&shared.dirty);
    if let Some(end) = dirty.finish_partition(partition) {
        shared.observer.synced(partition, end.offset, end.append_epoch);
    }
    Ok(())
}

/// Empties the oldest full file so that it can be reused, or removes it if there are too many or it is too old.
fn free_oldest_file(shared: &JournalShared) -> Result<(), JournalError> {
    vltava_model::mark_branch!(JournalCheckpoint);
    let state = shared.state();
    assert!(state.replay == ReplayStatus::Done, "a file is freed before it was replayed");
    let sealed = state.sealed.front().expect("only the checkpoint removes full files").clone();
    let is_surplus = state.files > state.sizing.files_allowed();
    // A committer that waits for a file gets this one, because the disk may have no space for another.
    let must_erase = state.erasure.covers(sealed.contents()) && state.has_current_file();
    let is_running = state.stage == Stage::Running;
    drop(state);
    if is_surplus || must_erase {
        shared.remove_file(&sealed.file)?;
        shared.change(|state| {
            state.sealed.pop_front();
            state.files -= 1;
        });
        return Ok(());
    }
    // The end of a full file may never be overwritten. Clearing it spares a busy journal every erasure.
    let has_older_end = sealed.file.contents < sealed.groups.contents;
    let mut contents = sealed.contents();
    if is_running && has_older_end {
        sealed.file.clear_from(sealed.groups.end)?;
        contents = sealed.groups.contents;
    }
    shared.next_generation(|generation| {
        let header = FileHeader { salt: shared.salt, generation, floor: sealed.end_sequence };
        let file = sealed.file.reuse(header, contents)?;
        shared.evict(&file, file.capacity());
        shared.metrics.file_recycled();
        shared.change(|state| {
            state.sealed.pop_front();
            state.spares.push_back(file);
        });
        Ok(())
    })
}
