//! Recovery of a log when it is opened: verifies what may be torn, and applies the journal's frames.
//!
//! There are three ranges. Below the recovery point and the durable end everything must be there: damage is an
//! error, never silently truncated. Data in a journal frame must be there too, and is written if it is missing. After
//! that, all consecutive intact batches stay, and the first other bytes end the log. Sealed segments below
//! the recovery point are not even opened.
//!
//! On a full disk it uses the reserved space. If that is not enough it fails with the disk's error, and can
//! be tried again, as after a crash.
//!
//! - `inventory`: the files of a log's directory.
//! - `plan`: decides what to delete, replay and trust, without I/O.
//! - `execute`: carries out the plan.
//! - `checkpoints`: loads the snapshot and the leader epochs from which the scan starts.
//! - `scan`: verifies the batches from the recovery point on.
//! - `write_buffer`: merges the scan's writes.
//!
//! Knows nothing of leaders and followers.

mod checkpoints;
mod execute;
mod inventory;
mod plan;
mod scan;
mod write_buffer;

use std::io;
use std::sync::Arc;

use vltava_model::Offset;
use vltava_model::epochs::LeaderEpochs;

use super::aborted::AbortedIndex;
use super::compaction::{self, CompactionProgress};
use super::config::LogConfig;
use super::damage::{Damage, SegmentError};
use super::location::{FileKind, LogLocation};
use super::producers::Producers;
use super::segment::{Segment, remove_files};
use super::state_file::{self, LogState, StateMark};
use super::truncation_history::TruncationHistory;
use crate::durability::{DurableEnd, RecoveredBody, RecoveredFrame};
use inventory::Inventory;
use plan::{RecoveryPlan, StoredLog};

/// What the owner knows about a log that it opens.
#[derive(Debug, Clone, Default)]
pub struct RecoveryInput {
    /// The recovery point that the log had last, 0 if it never had one. `None` if it is not known any more:
    /// then all is read, and a torn end counts as damage, because it may have been synced.
    pub recovery_point: Option<Offset>,
    /// The last saved evidence of how far the log was durable.
    pub durable_end: Option<DurableEnd>,
    /// The journal's frames for this log, in order.
    pub frames: Vec<RecoveredFrame>,
    /// The log was closed by [`super::Log::close_clean`], and nothing has been written since.
    pub clean: bool,
    pub scan: ScanMode,
    /// In milliseconds since 1970.
    pub now_ms: i64,
}

impl RecoveryInput {
    /// Adds frames that come before the journal's.
    pub(crate) fn with_earlier_frames(mut self, mut earlier: Vec<RecoveredFrame>) -> Self {
        if !earlier.is_empty() {
            earlier.append(&mut self.frames);
            self.frames = earlier;
            self.clean = false;
        }
        self
    }
}

/// How much of a log is read and checked when it is opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ScanMode {
    /// What a crash may have torn.
    #[default]
    Needed,
    /// Every batch: the log was damaged, and may have been restored.
    All,
}

/// What opening a log had to do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Bytes of the log that were read.
    pub scanned_bytes: u64,
    /// Bytes that were written because only the journal had them.
    pub rewritten_bytes: u64,
    /// Bytes that are intact, but not known to be on stable storage anywhere: neither by a sync of the
    /// segments, nor in the journal.
    pub unproven_bytes: u64,
    /// Why the log ends where it does, if other bytes followed its last batch.
    pub torn_tail: Option<Damage>,
}

/// Why a log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// Something durable is missing or wrong: this replica has to be copied again.
    #[error(transparent)]
    Corrupt(#[from] Damage),
    /// An I/O error: the whole log directory is suspect.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<SegmentError> for RecoveryError {
    fn from(error: SegmentError) -> Self {
        match error {
            SegmentError::Damaged(damage) => Self::Corrupt(damage),
            SegmentError::Io(error) => Self::Io(error),
        }
    }
}

/// A log after recovery.
pub(crate) struct RecoveredLog {
    pub state: LogState,
    pub state_mark: StateMark,
    /// At least one; the last one is the active one.
    pub segments: Vec<Arc<Segment>>,
    pub epochs: LeaderEpochs,
    /// The content of the epochs' file.
    pub saved_epochs: LeaderEpochs,
    pub producers: Producers,
    pub aborted: AbortedIndex,
    /// The offsets of the producer snapshots on disk, ascending.
    pub snapshots: Vec<Offset>,
    /// The newest one that was read successfully.
    pub good_snapshot: Option<Offset>,
    pub recovery_point: Offset,
    pub compaction: CompactionProgress,
    /// Recent truncations.
    pub truncations: TruncationHistory,
    pub report: RecoveryReport,
}

pub(crate) fn recover(
    location: &Arc<LogLocation>,
    config: &LogConfig,
    input: RecoveryInput,
) -> Result<RecoveredLog, RecoveryError> {
    // A log's durable end is removed before its deletion is journaled, so the frames of its successor are missing.
    if input.frames.last().is_some_and(|frame| matches!(frame.body, RecoveredBody::Delete))
        && input.durable_end.is_some_and(|end| end.offset > Offset::ZERO)
    {
        return Err(
            Damage::of_file(location.dir.clone(), "the journal has lost the log's newest frames").into()
        );
    }
    let mut inventory = match Inventory::of(location) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            location.with_reserve(|| location.storage.create_dir_all(&location.dir))?;
            Inventory::of(location)?
        }
        found => found?,
    };
    let stored = read_stored(location, &mut inventory, input.clean)?;
    let plan = RecoveryPlan::new(stored, &input).map_err(|_| frame_damage(location))?;
    execute::execute(location, config, &input, inventory, plan)
}

/// Completes an interrupted compaction first, since that determines which segments exist.
fn read_stored(
    location: &LogLocation,
    inventory: &mut Inventory,
    is_clean: bool,
) -> Result<StoredLog, RecoveryError> {
    let compaction =
        if inventory.is_compacted { compaction::read(location)? } else { CompactionProgress::default() };
    inventory.finish_replacing(location, &compaction)?;
    let state = state_file::read(location)?;
    if state.is_some() && !is_clean {
        // If the process was killed before it fsynced the directory, the file's name is only in the page cache.
        location.storage.sync_dir(&location.dir)?;
    }
    if state.is_none() && inventory.has_state_mark && !inventory.is_lost_start_accepted {
        return Err(state_file::missing(location).into());
    }
    let mut state = state.unwrap_or_default();
    if inventory.is_lost_start_accepted {
        accept_lost_start(location, inventory, &mut state)?;
    }
    let truncations = inventory.last_truncations(location)?.merge(&state.truncations);
    Ok(StoredLog { bases: inventory.bases.clone(), state, compaction, truncations })
}

/// Moves the log start to the first remaining segment, and replaces a missing state file. The operator's file applies only
/// once.
fn accept_lost_start(location: &LogLocation, inventory: &Inventory, state: &mut LogState) -> io::Result<()> {
    if let Some(first) = inventory.bases.first().filter(|first| **first > state.log_start) {
        tracing::warn!(log = %location.dir.display(), from = %state.log_start, to = %first, "moving the log start past lost segments, as requested");
        state.log_start = *first;
    }
    state_file::write(location, state)?;
    location.storage.remove(&location.dir.join(inventory::ACCEPT_LOST_START))?;
    location.storage.sync_dir(&location.dir)
}

fn frame_damage(location: &LogLocation) -> Damage {
    Damage::of_file(location.dir.clone(), "a journal frame contains an incomplete batch")
}

fn log_file(location: &LogLocation, base: Offset) -> std::path::PathBuf {
    location.path(base, FileKind::Log)
}

/// Removes a segment that does not belong to the log, durably at once, so that a crash leaves no gap.
fn remove_segment(location: &LogLocation, base: Offset) -> io::Result<()> {
    remove_files(location, base)?;
    location.storage.sync_dir(&location.dir)
}
