//! Carries out a recovery plan. The writes are ordered so that recovery can start over after a crash at any point.

use std::io;
use std::sync::Arc;

use vltava_model::Offset;
use vltava_model::epochs::LeaderEpochs;
use vltava_model::seeded::{SeededBug, seeded};

use super::checkpoints::CheckpointedState;
use super::inventory::Inventory;
use super::plan::RecoveryPlan;
use super::scan::{RecoveryScan, ScanInput, ScanResult};
use super::{RecoveredLog, RecoveryError, RecoveryInput};
use crate::log::compaction::{self, CompactionProgress};
use crate::log::config::LogConfig;
use crate::log::leader_epoch_file;
use crate::log::location::LogLocation;
use crate::log::state_file::{self, LogState};
use crate::log::truncation_history::Truncation;

pub(super) fn execute(
    location: &Arc<LogLocation>,
    config: &LogConfig,
    input: &RecoveryInput,
    mut inventory: Inventory,
    mut plan: RecoveryPlan,
) -> Result<RecoveredLog, RecoveryError> {
    let log_start = plan.state.log_start;
    if let Some(state) = &plan.emptied_state {
        empty(location, &mut inventory, state)?;
    }
    if plan.is_state_unsaved {
        state_file::write(location, &plan.state)?;
    }
    inventory.remove_below(location, log_start)?;

    let mut saved = CheckpointedState::load(location, &inventory, &plan)?;
    if !input.clean && saved.scan_from <= log_start && !seeded(SeededBug::TrustsOldEpochFile) {
        // Only a clean shutdown updates the file below the log start, so its last epoch there may be stale.
        saved.epochs = LeaderEpochs::new();
    }
    let scan_input = ScanInput {
        producers_at_start: saved.producers_at_start(location, &inventory, &plan)?,
        trusted: plan.trusted,
        required_end: plan.required_end,
        proven: plan.proven,
        state: LogState { truncations: plan.truncations.clone(), ..plan.state.clone() },
        torn_end: plan.torn_end,
        segment_bytes: config.segment_bytes,
        now_ms: input.now_ms,
    };
    let mut scan =
        RecoveryScan::new(location.clone(), scan_input, saved.epochs, (saved.producers, saved.aborted));
    scan.begin(&inventory.bases, saved.scan_from)?;
    scan.apply(std::mem::take(&mut plan.replay.batches))?;
    let outcome = finish_scan(location, scan, &mut plan)?;

    let mut epochs = outcome.epochs;
    // An epoch in which nothing was written begins at the log's end, and no batch shows it.
    if let Some((epoch, start)) = saved.at_end
        && input.clean
        && start == outcome.end
    {
        let _ = epochs.assign(epoch, start);
    }
    epochs.advance_start(log_start);
    inventory.remove_left_over(location, &outcome.segments, saved.scan_from, log_start)?;
    Ok(RecoveredLog {
        state: plan.state,
        state_mark: state_file::find_mark(location, inventory.has_state_mark)?,
        segments: outcome.segments,
        saved_epochs: saved.on_disk.unwrap_or_default(),
        epochs,
        producers: outcome.producers,
        aborted: outcome.aborted,
        snapshots: inventory.snapshots,
        good_snapshot: saved.snapshot,
        recovery_point: plan.recovery_point.unwrap_or_default().min(outcome.end),
        compaction: plan.compaction,
        truncations: plan.truncations,
        report: outcome.report,
    })
}

/// Finishes [`crate::log::Log::delete_all_and_start_at`], or does the same for a deleted log.
fn empty(location: &LogLocation, inventory: &mut Inventory, state: &LogState) -> Result<(), RecoveryError> {
    if inventory.is_compacted {
        compaction::remove(location)?;
    }
    inventory.remove_all(location)?;
    // The epochs of removed records must not be compared with those of new ones.
    if leader_epoch_file::read(location)?.is_some_and(|saved| !saved.entries().is_empty()) {
        leader_epoch_file::write(location, &LeaderEpochs::new())?;
    }
    Ok(state_file::write(location, state)?)
}

/// Finds the log's end, and completes a truncation that the crash interrupted.
fn finish_scan(
    location: &LogLocation,
    scan: RecoveryScan,
    plan: &mut RecoveryPlan,
) -> Result<ScanResult, RecoveryError> {
    let outcome = scan.finish(plan.replay.truncation.map(|pending| pending.at), |end| {
        record_pending_truncation(location, plan, end)?;
        truncate_compaction(location, &mut plan.compaction, end)
    })?;
    truncate_compaction(location, &mut plan.compaction, outcome.end)?;
    record_pending_truncation(location, plan, outcome.end)?;
    if outcome.is_noted {
        plan.state.truncations = plan.truncations.clone();
    }
    Ok(outcome)
}

fn record_pending_truncation(location: &LogLocation, plan: &mut RecoveryPlan, end: Offset) -> io::Result<()> {
    let Some(pending) = plan.replay.truncation else { return Ok(()) };
    plan.truncations.push(Truncation::new(end.min(pending.at), pending.epoch));
    plan.state.truncations = plan.truncations.clone();
    state_file::write(location, &plan.state)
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
