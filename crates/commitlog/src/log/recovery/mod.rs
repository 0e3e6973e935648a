//! Recovery of a log when it is opened: verifies what may be torn, and applies the journal's frames.
//!
//! There are three ranges. Below the recovery point everything must be there: damage is an error, never
//! silently truncated. Data in a journal frame must be there too, and is written if it is missing. After
//! that, all consecutive intact batches stay, and the first other bytes end the log. Sealed segments below
//! the recovery point are not even opened.
//!
//! On a full disk it uses the reserved space. If that is not enough it fails with the disk's error, and can
//! be tried again, as after a crash.
//!
//! - `inventory`: the files of a log's directory.
//! - `scan`: verifies the batches from the recovery point on.
//! - this file: where recovery starts, and the log's state afterwards.
//!
//! Knows nothing of leaders and followers.

mod inventory;
mod scan;

use std::io;
use std::sync::Arc;

use vltava_model::epochs::LeaderEpochs;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{LeaderEpoch, Offset};

use super::aborted::{AbortedFileContent, AbortedIndex};
use super::compaction::{self, CompactionProgress};
use super::config::LogConfig;
use super::damage::{Damage, SegmentError};
use super::location::{FileKind, LogLocation};
use super::producers::Producers;
use super::replay::ReplayPlan;
use super::segment::{Segment, remove_files};
use super::state_file::{self, LogState, Phase};
use super::truncation_history::{Truncation, TruncationHistory};
use super::{leader_epoch_file, producer_snapshot};
use crate::durability::RecoveredFrame;
use inventory::Inventory;
use scan::{RecoveryScan, ScanInput, SyncedRange, TornEndPolicy};

/// What the owner knows about a log that it opens.
#[derive(Debug, Clone, Default)]
pub struct RecoveryInput {
    /// The recovery point that the log had last, 0 if it never had one. `None` if it is not known any more:
    /// then all is read, and a torn end counts as damage, because it may have been synced.
    pub recovery_point: Option<Offset>,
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
    let mut inventory = match Inventory::of(location) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            location.with_reserve(|| location.storage.create_dir_all(&location.dir))?;
            Inventory::of(location)?
        }
        found => found?,
    };
    let mut compaction =
        if inventory.is_compacted { compaction::read(location)? } else { CompactionProgress::default() };
    inventory.finish_replacing(location, &compaction)?;
    let state = state_file::read(location)?;
    if state.is_some() && !input.clean {
        // A process that was killed before it synced the name of this file has left it in the page cache
        // alone.
        location.storage.sync_dir(&location.dir)?;
    }
    let mut state = state.unwrap_or_default();
    let mut truncations = inventory.last_truncations(location)?.merge(&state.truncations);
    let mut plan = ReplayPlan::of(&input.frames, &truncations).map_err(|_| frame_damage(location))?;
    plan.batches.retain(|_| !seeded(SeededBug::IgnoresJournalFrames));
    let is_void = plan.is_deleted || state.phase == Phase::Emptying;
    if is_void {
        if inventory.is_compacted {
            compaction::remove(location)?;
            compaction = CompactionProgress::default();
        }
        empty(location, &mut inventory, &mut state, &plan)?;
    }
    if compaction.synced_to > Offset::ZERO {
        // The compacted segments are synced up to there. The journal's frames would bring back what was
        // removed.
        plan.batches.retain(|batch| batch.header().end_offset() > compaction.synced_to);
        let synced_to = plan
            .truncation
            .map_or(compaction.synced_to, |truncation| truncation.at.min(compaction.synced_to));
        plan.durable = plan.durable.max(Some(synced_to));
    }
    plan.batches.retain(|batch| batch.header().end_offset() > state.log_start);
    let is_later = plan.start.is_some_and(|start| start > state.log_start);
    if is_later || inventory.has_below(state.log_start) {
        // The journal's frames, and the segment that notes the truncations, will not be there for ever.
        let log_start = state.log_start.max(plan.start.unwrap_or_default());
        let known = LogState { log_start, truncations: truncations.clone(), phase: state.phase };
        // On a full disk, nothing is written without need.
        if known != state {
            state = known;
            state_file::write(location, &state)?;
        }
    }
    inventory.remove_below(location, state.log_start)?;

    let recovery_point = match input.recovery_point {
        // After a clean shutdown the recovery point is newer than any truncation.
        Some(saved_point) if input.clean && plan.truncation.is_none() => Some(saved_point),
        saved_point => saved_point.map(|saved_point| truncations.limit(saved_point)),
    };
    let recovery_point = recovery_point.filter(|_| !is_void);
    let recovery_point =
        recovery_point.map(|point| plan.truncation.map_or(point, |truncation| point.min(truncation.at)));
    // If it is not known, sealed segments count as synced: damage in them must not be truncated silently.
    let trusted = recovery_point.or(inventory.bases.last().copied()).max(plan.durable);
    let proven = match input.clean && input.frames.is_empty() {
        true => SyncedRange::All,
        false => SyncedRange::Below(recovery_point.max(plan.durable).unwrap_or_default()),
    };
    let range = (state.log_start, compaction.compacted_to());
    let mut saved =
        CheckpointedState::load(location, &inventory, range, (recovery_point, input.scan), &plan)?;
    if !input.clean && saved.scan_from <= state.log_start && !seeded(SeededBug::TrustsOldEpochFile) {
        // Only closing brings the file up to date below the log start: its last epoch there may not be the last record's.
        saved.epochs = LeaderEpochs::new();
    }
    let at_start =
        match saved.snapshot < Some(state.log_start) && inventory.snapshots.contains(&state.log_start) {
            true => producer_snapshot::read(location, state.log_start)?,
            false => None,
        };
    let at_start =
        at_start.and_then(|it| it.of_log(state.log_start, state.log_start, compaction.compacted_to()));
    let scan_input = ScanInput {
        producers_at_start: at_start.map(|snapshot| snapshot.producers),
        trusted: trusted.unwrap_or_default(),
        proven,
        state: LogState { truncations: truncations.clone(), ..state.clone() },
        torn_end: if input.recovery_point.is_none() && !is_void {
            TornEndPolicy::ReportDamage
        } else {
            TornEndPolicy::Truncate
        },
        segment_bytes: config.segment_bytes,
        now_ms: input.now_ms,
    };
    let mut recovery_scan =
        RecoveryScan::new(location.clone(), scan_input, saved.epochs, (saved.producers, saved.aborted));
    recovery_scan.begin(&inventory.bases, saved.scan_from)?;
    recovery_scan.apply(plan.batches)?;
    let outcome = recovery_scan.finish(plan.truncation.map(|truncation| truncation.at), |end| {
        if let Some(truncation) = plan.truncation {
            truncations.push(Truncation::new(end, truncation.epoch));
            state.truncations = truncations.clone();
            state_file::write(location, &state)?;
        }
        truncate_compaction(location, &mut compaction, end)
    })?;
    truncate_compaction(location, &mut compaction, outcome.end)?;
    if let Some(truncation) = plan.truncation {
        truncations.push(Truncation::new(outcome.end.min(truncation.at), truncation.epoch));
        state.truncations = truncations.clone();
        state_file::write(location, &state)?;
    } else if outcome.is_noted {
        state.truncations = truncations.clone();
    }

    let mut epochs = outcome.epochs;
    // An epoch in which nothing was written begins at the log's end, and no batch shows it.
    if let Some((epoch, start)) = saved.at_end
        && input.clean
        && start == outcome.end
    {
        let _ = epochs.assign(epoch, start);
    }
    epochs.advance_start(state.log_start);
    inventory.remove_left_over(location, &outcome.segments, saved.scan_from, state.log_start)?;
    Ok(RecoveredLog {
        state,
        segments: outcome.segments,
        saved_epochs: saved.on_disk.unwrap_or_default(),
        epochs,
        producers: outcome.producers,
        aborted: outcome.aborted,
        snapshots: inventory.snapshots,
        good_snapshot: saved.snapshot,
        recovery_point: recovery_point.unwrap_or_default().min(outcome.end),
        compaction,
        truncations,
        report: outcome.report,
    })
}

/// Reduces the compaction's progress to `end`, if the log ends there.
fn truncate_compaction(
    location: &LogLocation,
    compaction: &mut CompactionProgress,
    end: Offset,
) -> io::Result<()> {
    if end < compaction.synced_to.max(compaction.clean_to) {
        *compaction = compaction.truncated_to(end);
        // The new progress does not name the last replaced segments, so their removal has to be durable.
        location.storage.sync_dir(&location.dir)?;
        compaction::write(location, compaction)?;
    }
    Ok(())
}

fn frame_damage(location: &LogLocation) -> Damage {
    Damage::of_file(location.dir.clone(), "a journal frame contains an incomplete batch")
}

/// Finishes [`super::Log::delete_all_and_start_at`], or does the same for a deleted log.
fn empty(
    location: &LogLocation,
    inventory: &mut Inventory,
    state: &mut LogState,
    plan: &ReplayPlan,
) -> Result<(), RecoveryError> {
    inventory.remove_all(location)?;
    // The epochs of removed records must not be compared with those of new ones.
    if leader_epoch_file::read(location)?.is_some_and(|saved| !saved.entries().is_empty()) {
        leader_epoch_file::write(location, &LeaderEpochs::new())?;
    }
    if plan.is_deleted {
        *state = LogState { log_start: plan.new_start, ..LogState::default() };
    }
    state.phase = Phase::Normal;
    Ok(state_file::write(location, state)?)
}

/// The state in checkpoints, and from where on the batches have to be read.
struct CheckpointedState {
    scan_from: Offset,
    epochs: LeaderEpochs,
    producers: Producers,
    aborted: AbortedIndex,
    /// The snapshot from which the producers and the aborted transactions are.
    snapshot: Option<Offset>,
    /// The newest epoch, if it begins at the recovery point.
    at_end: Option<(LeaderEpoch, Offset)>,
    on_disk: Option<LeaderEpochs>,
}

impl CheckpointedState {
    fn load(
        location: &LogLocation,
        inventory: &Inventory,
        (log_start, compacted_to): (Offset, Offset),
        (recovery_point, scan): (Option<Offset>, ScanMode),
        plan: &ReplayPlan,
    ) -> Result<Self, RecoveryError> {
        let on_disk = leader_epoch_file::read(location)?;
        let mut epochs = on_disk.clone().unwrap_or_default();
        let at_end = epochs.entries().last().copied().filter(|(_, start)| Some(*start) == recovery_point);
        let first_base =
            inventory.bases.iter().rfind(|base| **base <= log_start).copied().unwrap_or(log_start);
        let first_frame = plan.batches.first().map(|batch| batch.header().base_offset);
        let limit = recovery_point.filter(|point| *point >= log_start && scan == ScanMode::Needed);
        let limit = limit.map(|point| first_frame.map_or(point, |first| point.min(first)));
        let newest = |limit| newest_snapshot(location, inventory, limit, (log_start, compacted_to));
        if let Some(limit) = limit
            && let Some((snapshot, producers, aborted)) = newest(limit)?
        {
            let scan_from = snapshot.max(log_start).min(limit);
            if !seeded(SeededBug::TrustsOldEpochFile) {
                epochs.truncate_to(scan_from);
            }
            // If the epochs do not reach down to the log start, they are another log's: the batches have to
            // be read.
            if scan_from <= log_start || epochs.epoch_of(log_start).is_some() {
                let snapshot = Some(snapshot);
                return Ok(Self { scan_from, epochs, producers, aborted, snapshot, at_end, on_disk });
            }
        }
        let (snapshot, producers, aborted) = match newest(first_base)? {
            Some((snapshot, producers, aborted)) => (Some(snapshot), producers, aborted),
            None => (None, Producers::new(), AbortedIndex::none(location)),
        };
        let epochs = LeaderEpochs::new();
        Ok(Self { scan_from: first_base, epochs, producers, aborted, snapshot, at_end, on_disk })
    }
}

/// The newest usable snapshot at or below `limit`, with the aborted transactions up to there. A snapshot is
/// not usable if it is damaged, if the file of aborted transactions is not complete up to it, or if it does
/// not know how a transaction ended.
fn newest_snapshot(
    location: &LogLocation,
    inventory: &Inventory,
    limit: Offset,
    (log_start, compacted_to): (Offset, Offset),
) -> io::Result<Option<(Offset, Producers, AbortedIndex)>> {
    let mut found = None;
    for offset in inventory.snapshots.iter().rev().filter(|offset| **offset <= limit) {
        let snapshot = producer_snapshot::read(location, *offset)?;
        let Some(snapshot) = snapshot.and_then(|it| it.of_log(*offset, log_start, compacted_to)) else {
            continue;
        };
        if snapshot.aborted.is_none() {
            return Ok(Some((*offset, snapshot.producers, AbortedIndex::none(location))));
        }
        let found = match &mut found {
            Some(found) => found,
            None => found.insert(AbortedFileContent::read(location)?),
        };
        if let Some(aborted) = found.up_to(location, snapshot.aborted, log_start) {
            return Ok(Some((*offset, snapshot.producers, aborted)));
        }
    }
    Ok(None)
}

fn log_file(location: &LogLocation, base: Offset) -> std::path::PathBuf {
    location.path(base, FileKind::Log)
}

/// Removes a segment that does not belong to the log, durably at once, so that a crash leaves no gap.
fn remove_segment(location: &LogLocation, base: Offset) -> io::Result<()> {
    remove_files(location, base)?;
    location.storage.sync_dir(&location.dir)
}
