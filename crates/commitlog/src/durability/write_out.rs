//! Writes segments out in small pieces before they are synced: a disk that gets tens of MB at once delays
//! every other sync, and with it acknowledgements.
//!
//! A busy segment is written out while the journal's file fills, as soon as there is a piece; the rest
//! follows when the file is full, a piece at a time, with pauses. Logs that are not journaled are written out
//! that way before their routine syncs.
//!
//! Makes nothing durable: the sync does, and finds little left. Knows nothing of the segments' owners.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::shared::{JournalShared, JournalState, Stage, SyncPriority, SyncRequest};
use vltava_storage::StorageFile;

/// The size of a piece. A disk with 250 MB/s needs a millisecond for it.
pub(super) const PIECE_BYTES: u64 = 256 << 10;

/// How much is written out before routine syncs, and the pause after each piece. Logs with more than that
/// keep the disk busy anyway.
const ROUTINE_BYTES: u64 = 24 * PIECE_BYTES;
const ROUTINE_PAUSE: Duration = Duration::from_millis(4);

/// Writes out a piece of each segment that has one.
pub(super) fn write_pieces(segments: &[Arc<dyn StorageFile>]) {
    for segment in segments {
        segment.write_out(PIECE_BYTES);
    }
}

/// The result of [`write_out`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WriteOutResult {
    /// Everything is being written, or there is no time for it: sync the segment.
    Finished,
    /// Another job waits for this thread: do that first, then go on.
    Interrupted,
}

/// The pause after a piece, which leaves the disk to others. The more full files wait to be reused, the
/// shorter it is: when there are as many as allowed, groups have to wait for one.
fn pause(state: &JournalState) -> Option<Duration> {
    match state.sealed.len() {
        _ if state.stage != Stage::Running => None,
        0 | 1 => Some(Duration::from_millis(10)),
        2 => Some(Duration::from_millis(2)),
        _ => None,
    }
}

/// Writes out what the page cache holds of a segment, but no more than a journal file covers, in case the
/// segment grows.
pub(super) fn write_out(shared: &JournalShared, segment: &dyn StorageFile) -> WriteOutResult {
    for _ in 0..shared.options.file_bytes.div_ceil(PIECE_BYTES) {
        let written = segment.write_out(PIECE_BYTES);
        if written == 0 {
            break;
        }
        let began = Instant::now();
        let mut state = shared.state();
        loop {
            if !state.syncs.is_empty() || !state.tasks.is_empty() || !state.pieces.is_empty() {
                return WriteOutResult::Interrupted;
            }
            let Some(pause) = pause(&state) else { return WriteOutResult::Finished };
            let pause = pause.mul_f64(written as f64 / PIECE_BYTES as f64);
            let left = pause.saturating_sub(began.elapsed());
            if left.is_zero() {
                break;
            }
            state = shared.wait_timeout(state, left);
        }
    }
    WriteOutResult::Finished
}

/// Writes out the files of routine syncs, as long as no urgent one waits.
pub(super) fn write_out_routine(shared: &JournalShared, requests: &VecDeque<SyncRequest>) {
    let has_urgent = |requests: &VecDeque<SyncRequest>| {
        requests.iter().any(|request| request.priority == SyncPriority::Urgent)
    };
    if has_urgent(requests) {
        return;
    }
    let mut left = ROUTINE_BYTES;
    for file in requests.iter().flat_map(|request| &request.files) {
        // No pause follows less than a piece, so small files cost no time.
        while file.write_out(PIECE_BYTES) == PIECE_BYTES {
            left -= PIECE_BYTES;
            let began = Instant::now();
            let mut state = shared.state();
            while let Some(pause) =
                ROUTINE_PAUSE.checked_sub(began.elapsed()).filter(|pause| !pause.is_zero())
            {
                if state.stage != Stage::Running || has_urgent(&state.syncs) {
                    return;
                }
                state = shared.wait_timeout(state, pause);
            }
            if left == 0 {
                return;
            }
        }
    }
}
