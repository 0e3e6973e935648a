//! Maintenance of all logs of a shard: recovery points, append times, retention, and closing.
//!
//! The work on a single log is in `replica/maintenance.rs`.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use vltava_commitlog::log::LogError;
use vltava_model::{DirectoryId, Offset, TopicPartition};

use super::Worker;
use super::log_changes::LOGS_PER_WAIT;
use crate::shard::replica::Replica;
use crate::shard::shared::PartitionShared;

/// The time budget at shutdown for closing logs whose records the journal has.
const CLOSE_BUDGET: Duration = Duration::from_secs(5);

/// How often a long shutdown says how far it is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

/// How long a shard works on the files of its logs at a time, and how long it serves only requests afterwards.
const SLICE: Duration = Duration::from_millis(10);

/// How many logs of a slice share their waits for the disk.
const LOGS_PER_STEP: usize = 32;

/// A pass over all logs for the maintenance that changes files. With thousands of logs it takes seconds, so it
/// runs in slices.
pub(super) struct FilePass {
    pub remaining: VecDeque<TopicPartition>,
    pub has_retention: bool,
    pub next_slice: Instant,
}

impl Worker {
    pub(super) fn save_points(&mut self) {
        if self.points.is_empty() {
            return;
        }
        let points = std::mem::take(&mut self.points);
        let saved = self.state.directories.save_recovery_points(&points);
        for (_, partition, _) in points.iter().filter(|(_, of, _)| !saved.contains_key(of)) {
            self.with_replica(*partition, |replica, _| replica.log().recovery_point_unsaved());
        }
        for (partition, point) in saved {
            self.with_replica(partition, |replica, turn| {
                let directory = replica.directory();
                if let Err(error) = replica.log().recovery_point_saved(point) {
                    turn.handle_error_later(partition, directory, &error);
                }
            });
        }
    }

    /// As [`Self::save_points`], but does not keep clients waiting for the disk, unless a log was truncated
    /// recently: that one has to know when its point is durable.
    fn save_points_later(&mut self) {
        let replicas = &mut self.replicas;
        let has_only_advanced = self.points.iter().all(|(_, partition, _)| {
            replicas.get_mut(partition).is_some_and(|replica| !replica.log().has_recent_truncations())
        });
        if has_only_advanced {
            self.state.directories.save_recovery_points_later(&std::mem::take(&mut self.points));
        } else {
            self.save_points();
        }
    }

    /// Does the maintenance that takes little time per log, and starts a [`FilePass`] unless one is running.
    pub(super) fn maintain(&mut self, retention: bool) {
        self.finish_log_changes();
        let confirmed_ms = self.state.clock.confirmed_ms();
        let corrected_ms = self.state.clock.corrected_ms();
        // Restamp before retention can overestimate the age of a record.
        let restamp_ms = corrected_ms.filter(|_| corrected_ms != self.restamped_ms);
        self.restamped_ms = corrected_ms;
        let all: VecDeque<_> = self.replicas.keys().copied().collect();
        for partition in all.iter().copied() {
            if let Some(now_ms) = confirmed_ms {
                self.with_replica(partition, |replica, turn| replica.confirm_clock(turn, now_ms));
            }
            if let Some(at_ms) = restamp_ms {
                self.with_replica(partition, |replica, turn| replica.restamp(turn, at_ms));
            }
            self.with_replica(partition, |replica, turn| {
                replica.measure_load(turn);
                replica.record_watermark(turn);
                replica.flush_unsynced(turn);
                replica.release_idle_memory();
            });
        }
        self.count_producers();
        self.is_retention_due |= retention;
        if self.file_pass.is_none() {
            let has_retention = std::mem::take(&mut self.is_retention_due);
            self.file_pass = Some(FilePass { remaining: all, has_retention, next_slice: Instant::now() });
            self.continue_file_pass();
        }
    }

    /// Runs a slice of the [`FilePass`], if one is due.
    pub(super) fn continue_file_pass(&mut self) {
        let Some(mut pass) = self.file_pass.take_if(|pass| pass.next_slice <= Instant::now()) else { return };
        // Nothing is deleted by age between a correction of the clock and the restamping that follows it.
        let now_ms = self.state.clock.certain_ms().ok();
        let now_ms = now_ms.filter(|_| self.state.clock.corrected_ms() == self.restamped_ms);
        // Save the recovery points before any of them moves again.
        self.save_points_later();
        let until = Instant::now() + SLICE;
        while !pass.remaining.is_empty() {
            let count = pass.remaining.len().min(LOGS_PER_STEP);
            let partitions: Vec<_> = pass.remaining.drain(..count).collect();
            for partition in &partitions {
                self.with_replica(*partition, Replica::advance_recovery_point);
            }
            if let Some(now_ms) = now_ms {
                for partition in &partitions {
                    self.with_replica(*partition, |replica, turn| replica.roll_for_compaction(turn, now_ms));
                }
            }
            for partition in partitions {
                self.with_replica(partition, |replica, turn| {
                    // On a full disk, retention runs at once.
                    if pass.has_retention || !turn.state.directories.has_room(replica.directory()) {
                        replica.retain(turn, now_ms);
                    }
                    replica.remove_deleted(turn);
                    replica.mark_log_state(turn);
                });
            }
            self.finish_log_changes();
            if Instant::now() >= until {
                break;
            }
        }
        self.save_points_later();
        if !pass.remaining.is_empty() {
            self.file_pass = Some(FilePass { next_slice: Instant::now() + SLICE, ..pass });
            return;
        }
        if pass.has_retention {
            self.count_producers();
            self.record_last_appends();
        }
        // Retention may have freed enough space.
        self.retry_open();
    }

    /// Updates this shard's part of the broker's count of producer ids.
    fn count_producers(&mut self) {
        let count = self.replicas.values_mut().map(|replica| replica.log().producers().len() as u64).sum();
        self.state.metrics.producer_ids.replace_part(&mut self.counted_producers, count);
    }

    /// Lets idle logs age even if the node restarts often. Skipped while the time is uncertain.
    fn record_last_appends(&mut self) {
        if self.state.clock.certain_ms().is_err() {
            return;
        }
        for (partition, replica) in &mut self.replicas {
            if let Some(last) = replica.log().last_append() {
                self.state.directories.record_last_append(replica.directory(), *partition, last);
            }
        }
    }

    /// Closes all logs, starting with those whose records are not journaled. The journaled ones are closed
    /// only as time allows, since a shutdown must not take longer than a crash and its recovery.
    pub(super) fn close(&mut self) {
        self.leave_swaps_undecided();
        self.save_points();
        self.record_last_appends();
        let until = Instant::now() + CLOSE_BUDGET;
        let mut all: Vec<_> =
            self.replicas.iter().map(|(of, replica)| (is_journaled(replica), *of)).collect();
        all.sort_unstable();
        let many = all.len();
        let mut left = 0;
        let mut report_at = Instant::now() + PROGRESS_INTERVAL;
        for (step, partitions) in all.chunks(LOGS_PER_WAIT).enumerate() {
            if Instant::now() >= report_at {
                tracing::info!(done = step * LOGS_PER_WAIT, logs = many, "a shard is still closing its logs");
                report_at = Instant::now() + PROGRESS_INTERVAL;
            }
            let mut closing = Vec::new();
            for (is_journaled, partition) in partitions.iter().copied() {
                self.with_replica(partition, |replica, turn| replica.settle(turn));
                self.with_replica(partition, Replica::record_watermark);
                let Some(replica) = self.replicas.remove(&partition) else { continue };
                if is_journaled && Instant::now() >= until {
                    self.state.directories.leave_to_journal(replica.directory());
                    left += 1;
                } else {
                    closing.push(replica);
                }
            }
            let closed = self.on_disk_threads(closing, |replica| {
                (replica.directory(), replica.assigned().shared.clone(), replica.into_log().close_clean())
            });
            for (directory, replica, result) in closed {
                self.finish_close(directory, &replica, result);
            }
        }
        if left > 0 {
            tracing::info!(
                logs = many,
                left,
                "some logs were not closed cleanly: they are recovered from the journal at the next start"
            );
        }
        self.save_points();
    }

    /// `result` has the log's last recovery point.
    fn finish_close(
        &mut self,
        directory: DirectoryId,
        replica: &PartitionShared,
        result: Result<Offset, LogError>,
    ) {
        let partition = replica.partition();
        match result {
            Ok(point) => self.points.push((directory, partition, point)),
            Err(LogError::DiskFull) => {
                tracing::warn!(
                    partition = replica.name(),
                    "cannot close the log cleanly because its disk is full: it is recovered at the next start"
                );
                self.state.directories.mark_unclosed(directory, partition);
            }
            Err(LogError::Corrupt(damage)) => {
                tracing::error!(
                    partition = replica.name(), %damage,
                    "the replica is corrupted: after the next start, it is rebuilt from another replica \
                     if there is one. Check the disk"
                );
                self.mark_damaged(directory, replica, &damage.to_string());
            }
            Err(error) => {
                tracing::error!(
                    partition = replica.name(), %error,
                    "cannot close the log: its log directory goes offline. Check the disk before you \
                     start the node again"
                );
                self.state.directories.fail(directory, &error.to_string());
            }
        }
    }
}

fn is_journaled(replica: &Replica) -> bool {
    replica.assigned().config.is_synced()
}
