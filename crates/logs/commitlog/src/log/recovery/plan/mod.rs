//! Decides what recovery must do, from a log's metadata files and the journal's frames. It does no I/O.

#[cfg(test)]
mod tests;

use vltava_model::Offset;
use vltava_model::batch::BatchError;
use vltava_model::seeded::{SeededBug, seeded};

use super::scan::{SyncedRange, TornEndPolicy};
use super::{RecoveryInput, ScanMode};
use crate::log::compaction::CompactionProgress;
use crate::log::replay::ReplayPlan;
use crate::log::state_file::{LogState, Phase};
use crate::log::truncation_history::TruncationHistory;

/// What a log's directory says about the log, before any batch is read.
#[derive(Default)]
pub(super) struct StoredLog {
    /// The base offsets of the segments, ascending.
    pub bases: Vec<Offset>,
    pub state: LogState,
    pub compaction: CompactionProgress,
    /// Merged from the state file and the segments' `.check` files.
    pub truncations: TruncationHistory,
}

pub(super) struct RecoveryPlan {
    /// Set if a crash interrupted the deletion of all records. The first step removes all segments, and then
    /// writes this state.
    pub emptied_state: Option<LogState>,
    /// The state when the scan begins.
    pub state: LogState,
    /// Whether `state` must be written before the segments below its log start are removed.
    pub is_state_unsaved: bool,
    pub compaction: CompactionProgress,
    pub truncations: TruncationHistory,
    pub replay: ReplayPlan,
    /// The part of the saved recovery point that is still valid.
    pub recovery_point: Option<Offset>,
    /// The scan must start at or below this offset. `None` means that it reads the entire log.
    pub latest_scan_start: Option<Offset>,
    /// Below this offset, the segments and their `.check` files were fsynced.
    pub trusted: Offset,
    /// A log that ends below this offset after the replay is corrupted.
    pub required_end: Offset,
    /// Batches outside this range may be only in the page cache, and are written again.
    pub proven: SyncedRange,
    pub torn_end: TornEndPolicy,
}

impl RecoveryPlan {
    /// # Errors
    /// If a journal frame does not consist of complete batches.
    pub(super) fn new(mut stored: StoredLog, input: &RecoveryInput) -> Result<Self, BatchError> {
        let mut replay = ReplayPlan::of(&input.frames, &stored.truncations)?;
        if seeded(SeededBug::IgnoresJournalFrames) {
            replay.batches.clear();
        }
        let is_emptied = replay.is_deleted || stored.state.phase == Phase::Emptying;
        if is_emptied {
            stored.empty(&replay);
        }
        skip_compacted(&mut replay, stored.compaction.synced_to);
        replay.batches.retain(|batch| batch.header().end_offset() > stored.state.log_start);
        let state = stored.updated_state(&replay);
        let recovery_point =
            if is_emptied { None } else { valid_recovery_point(input, &stored.truncations, &replay) };
        let first_replayed = replay.batches.first().map_or(Offset::MAX, |batch| batch.header().base_offset);
        let latest_scan_start = recovery_point
            .filter(|point| *point >= state.log_start && input.scan == ScanMode::Needed)
            .map(|point| point.min(first_replayed));
        // Without a recovery point, sealed segments count as fsynced, so that corruption in them is reported.
        let trusted = recovery_point.or(stored.bases.last().copied()).max(replay.durable).unwrap_or_default();
        // A log that ends below its start lacks only deleted records.
        let durable_end = valid_durable_end(input, &stored.truncations, &replay)
            .filter(|end| !is_emptied && *end > state.log_start);
        let proven = if input.clean && input.frames.is_empty() {
            SyncedRange::All
        } else {
            SyncedRange::Below(recovery_point.max(replay.durable).unwrap_or_default())
        };
        let torn_end = if input.recovery_point.is_none() && !is_emptied {
            TornEndPolicy::ReportDamage
        } else {
            TornEndPolicy::Truncate
        };
        Ok(Self {
            // The disk may be full, so an unchanged state is not written.
            is_state_unsaved: state != stored.state,
            emptied_state: is_emptied.then_some(stored.state),
            state,
            compaction: stored.compaction,
            truncations: stored.truncations,
            replay,
            recovery_point,
            latest_scan_start,
            trusted,
            required_end: durable_end.map_or(trusted, |end| end.max(trusted)),
            proven,
            torn_end,
        })
    }
}

impl StoredLog {
    fn empty(&mut self, replay: &ReplayPlan) {
        self.bases.clear();
        self.compaction = CompactionProgress::default();
        if replay.is_deleted {
            self.state = LogState { log_start: replay.new_start, ..LogState::default() };
        }
        self.state.phase = Phase::Normal;
    }

    /// The state file takes over what is about to disappear: a log start that only the journal has, and the
    /// truncations that are recorded in segments below the log start.
    fn updated_state(&self, replay: &ReplayPlan) -> LogState {
        let log_start = self.state.log_start.max(replay.start.unwrap_or_default());
        let has_deleted_segments = self.bases.get(1).is_some_and(|second| *second <= log_start);
        if log_start > self.state.log_start || has_deleted_segments {
            LogState { log_start, truncations: self.truncations.clone(), phase: self.state.phase }
        } else {
            self.state.clone()
        }
    }
}

/// Compacted segments are durable up to `synced_to`. Replaying their batches would restore removed records.
fn skip_compacted(replay: &mut ReplayPlan, synced_to: Offset) {
    if synced_to > Offset::ZERO {
        replay.batches.retain(|batch| batch.header().end_offset() > synced_to);
        let durable = replay.truncation.map_or(synced_to, |truncation| truncation.at.min(synced_to));
        replay.durable = replay.durable.max(Some(durable));
    }
}

fn valid_recovery_point(
    input: &RecoveryInput,
    truncations: &TruncationHistory,
    replay: &ReplayPlan,
) -> Option<Offset> {
    let saved = input.recovery_point?;
    Some(match replay.truncation {
        Some(pending) => truncations.limit(saved).min(pending.at),
        // After a clean shutdown the recovery point is newer than any truncation.
        None if input.clean => saved,
        None => truncations.limit(saved),
    })
}

/// The saved durable end, unless a truncation may have followed it.
fn valid_durable_end(
    input: &RecoveryInput,
    truncations: &TruncationHistory,
    replay: &ReplayPlan,
) -> Option<Offset> {
    let saved = input.durable_end?;
    let is_outdated = replay.truncation.is_some() || truncations.newest() > Some(saved.epoch);
    (!is_outdated || seeded(SeededBug::TrustsTruncatedDurableEnd)).then_some(saved.offset)
}
