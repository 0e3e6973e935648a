//! Compacts the logs of topics with `cleanup.policy=compact` or `deliver.to`: in each log directory, one
//! log of an internal topic and one other log at a time, under a shared rate limit. Every replica compacts
//! independently.
//!
//! Decides when and in which order. `vltava_commitlog::log::Compactor` does the work, and the shard installs
//! the results. `tombstones` finds the tombstones that other replicas still need.

mod backlog;
mod delivered;
mod tombstones;

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::Instant;
use vltava_broker_core::metrics::compaction::CleanerScope;
use vltava_broker_core::rate_limiter::RateLimiter;
use vltava_broker_core::scrubber;
use vltava_broker_core::shard::command::Command;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_commitlog::log::{
    CompactError, CompactionResult, CompactionSettings, CompactionStats, CompactionStep, Compactor,
    DirtyStats, LogReader, ReadError,
};
use vltava_model::configs::TopicConfig;
use vltava_schedule::ScheduleState;
use vltava_storage::{is_full, is_out_of_descriptors};

use self::backlog::{BacklogTracker, DueLog, automatic_rate};
use self::delivered::{Delivered, Passes};
use self::tombstones::Tombstones;
pub use self::tombstones::describe;
use vltava_broker_queues::schedules::{Schedules, state_requests};

/// The key map for internal topics has this fraction of the memory of the other one. Their segments are small.
const INTERNAL_BUFFER_DIVISOR: usize = 4;

/// The shortest interval at which the backlog is measured again during a round.
const SURVEY_INTERVAL_MIN: Duration = Duration::from_secs(5);

/// A shorter pause is left to accumulate, because the timer would round it up to a millisecond.
const PAUSE_MIN: Duration = Duration::from_millis(2);

struct Candidate {
    handle: PartitionHandle,
    reader: LogReader,
    config: Arc<TopicConfig>,
    stats: DirtyStats,
    /// `None` while the cluster's time is uncertain.
    now_ms: Option<i64>,
    /// With `deliver.to`.
    schedule: Option<ScheduleState>,
}

/// Runs until the task is aborted.
pub async fn run(schedules: Arc<Schedules>) {
    let state = &schedules.state;
    let directories = state.directories.working();
    let buffer_bytes = state.options.cleaner_buffer_bytes / directories.len().max(1);
    let limiter = Arc::new(RateLimiter::default());
    let mut all = JoinSet::new();
    // A slow disk delays only its own logs.
    for (directory, is_internal) in directories.into_iter().flat_map(|id| [(id, true), (id, false)]) {
        let cleaner = Cleaner {
            state: state.clone(),
            schedules: schedules.clone(),
            passes: Passes::default(),
            scope: CleanerScope { directory, is_internal },
            limiter: limiter.clone(),
            buffer_bytes: if is_internal { buffer_bytes / INTERNAL_BUFFER_DIVISOR } else { buffer_bytes },
            backlog: BacklogTracker::default(),
            surveyed_at: Instant::now(),
            tombstones: Tombstones::default(),
            is_out_of_space: false,
        };
        all.spawn(cleaner.run());
    }
    while let Some(ended) = all.join_next().await {
        if let Err(error) = ended {
            std::panic::resume_unwind(error.into_panic());
        }
    }
}

/// Compacts the logs of one scope.
struct Cleaner {
    state: Arc<BrokerState>,
    schedules: Arc<Schedules>,
    passes: Passes,
    scope: CleanerScope,
    backlog: BacklogTracker,
    surveyed_at: Instant,
    limiter: Arc<RateLimiter>,
    /// Memory for the map of keys.
    buffer_bytes: usize,
    tombstones: Tombstones,
    /// Whether the last pass failed for lack of disk space.
    is_out_of_space: bool,
}

impl Cleaner {
    async fn run(mut self) {
        let mut limits = self.state.limits.subscribe();
        let mut began_at = Instant::now();
        loop {
            // Counted from the start of the last round, so that a cleaner that is behind never rests.
            let next_at = began_at + limits.borrow_and_update().cleaner_backoff;
            if tokio::time::timeout_at(next_at, limits.changed()).await.is_err() {
                began_at = Instant::now();
                self.run_round().await;
            }
        }
    }

    /// Measures all logs of this cleaner, and publishes the backlog.
    async fn survey(&mut self) -> Vec<Candidate> {
        let image = self.state.image();
        let mut candidates = Vec::new();
        for (partition, handle) in self.state.partitions().iter() {
            let is_internal = image.stored_topic(partition.topic).is_some_and(|topic| topic.is_internal);
            if is_internal == self.scope.is_internal
                && self.state.directories.of(*partition) == Some(self.scope.directory)
            {
                candidates.extend(candidate(&self.schedules, handle).await);
            }
        }
        let due = candidates.iter().filter(|log| self.is_due(log)).map(|log| DueLog {
            partition: log.handle.partition(),
            topic: log.handle.shared().topic_name(),
            dirty_bytes: log.stats.dirty_bytes,
            compacted_to: log.reader.compacted_to(),
            end: log.stats.end,
        });
        let due: Vec<_> = due.collect();
        self.surveyed_at = Instant::now();
        let backlog = self.backlog.update(due.into_iter(), self.surveyed_at);
        self.state.metrics.compaction_backlogs.set(self.scope, backlog);
        candidates
    }

    /// Waits as long as the rate limit demands after a step. A round can take hours, so this also keeps the
    /// backlog and with it the rate current.
    async fn pause(&mut self, bytes: usize) {
        let mut changes = self.state.limits.subscribe();
        let limits = self.state.limits();
        if self.surveyed_at.elapsed() >= limits.cleaner_backoff.max(SURVEY_INTERVAL_MIN) {
            self.survey().await;
        }
        let backlog_bytes = self.state.metrics.compaction_backlogs.total().map_or(0, |backlog| backlog.bytes);
        let until = self.limiter.reserve(bytes, limits.cleaner_rate.unwrap_or(automatic_rate(backlog_bytes)));
        // A mistaken rate can demand a pause of days, so new limits end it.
        if until >= Instant::now() + PAUSE_MIN
            && tokio::time::timeout_at(until, changes.changed()).await.is_ok()
        {
            self.limiter.reset();
        }
    }

    async fn run_round(&mut self) {
        self.passes.retain(|partition| self.state.partition(partition).is_some());
        let candidates = self.survey().await;
        let with_old_tombstones = candidates.iter().filter(|log| has_old_tombstones(&log.stats, log.now_ms));
        let with_old_tombstones = with_old_tombstones.map(|log| log.handle.partition()).collect();
        self.tombstones.survey(&self.state, with_old_tombstones).await;
        let mut due: Vec<_> = candidates
            .into_iter()
            .filter(|log| self.is_due(log))
            .map(|log| (log.stats.dirty_ppm(), log.handle))
            .collect();
        // The dirtiest first.
        due.sort_by_key(|(dirty_ppm, _)| std::cmp::Reverse(*dirty_ppm));
        for (_, handle) in &due {
            // The previous logs may have taken hours, during which the topic's configs may have changed.
            if let Some(log) = candidate(&self.schedules, handle).await
                && self.is_due(&log)
                && has_current_config(&self.state, &log).await
            {
                self.compact(log).await;
            }
        }
        if !due.is_empty() {
            self.survey().await;
        }
    }

    fn is_due(&self, log: &Candidate) -> bool {
        let partition = log.handle.partition();
        let is_due = is_due(&log.stats, &log.config, log.now_ms, self.tombstones.has_removable(partition));
        log.schedule.as_ref().map_or(is_due, |schedule| self.passes.is_due(partition, schedule, is_due))
    }

    /// Compacts one log. A failure is harmless: the next round retries.
    async fn compact(&mut self, log: Candidate) {
        let Candidate { handle, reader, config, stats, schedule, .. } = log;
        let (began_at, finished) = (Instant::now(), schedule.as_ref().map(|schedule| schedule.finished));
        let settings = CompactionSettings {
            now_ms: self.state.clock.certain_ms().ok(),
            delete_retention: Duration::from_millis(config.delete_retention_ms),
            buffer_bytes: self.buffer_bytes,
            tombstones_below: self.tombstones.removable_below(handle.partition()),
        };
        let (sender, made) = oneshot::channel();
        let state = self.state.clone();
        let directory = self.scope.directory;
        let callback = Box::new(move |log: &vltava_commitlog::log::Log| {
            // A moved log has another cleaner, and a moving one would have to be copied again.
            if state.directories.of(log.partition()) == Some(directory)
                && !state.directory_moves.is_running(log.partition())
            {
                // The receiver is gone when the broker stops.
                let _ = sender.send(log.compactor(stats.end, settings));
            }
        });
        handle.send_waiting(Command::Inspect { partition: handle.partition(), callback }).await;
        let Ok(mut compactor) = made.await else { return };
        let directories = self.state.directories.clone();
        compactor.limit_space(move || directories.spare_bytes(directory));
        if let Some(schedule) = schedule {
            compactor.remove_delivered(Delivered(schedule));
        }
        let mut next = Some(compactor);
        while let Some(compactor) = next.take() {
            let (rest, step) = step(compactor).await;
            next = rest;
            match step {
                Ok((CompactionStep::More, bytes)) => {
                    self.state.metrics.compaction_bytes.add(bytes as u64);
                    self.pause(bytes).await;
                }
                Ok((CompactionStep::Ready(compacted), _)) => {
                    if !install(&handle, &reader, compacted).await {
                        tracing::debug!(
                            partition = handle.shared().name(),
                            "the log changed while it was compacted"
                        );
                        return;
                    }
                }
                Ok((CompactionStep::Done(stats), _)) => {
                    finished.into_iter().for_each(|it| self.passes.record(handle.partition(), it, began_at));
                    self.on_finished(&handle, stats);
                }
                Err(error) => self.on_failed(&handle, &reader, error),
            }
        }
    }

    fn on_finished(&mut self, handle: &PartitionHandle, stats: CompactionStats) {
        let CompactionStats { removed_records, bytes_before, bytes_after, held_tombstone } = stats;
        self.is_out_of_space = false;
        self.tombstones.record_pass(handle.partition(), held_tombstone);
        let metrics = &self.state.metrics;
        metrics.compactions.add(1);
        metrics.compacted_records.add(removed_records);
        metrics.compacted_bytes.add(bytes_before.saturating_sub(bytes_after));
        tracing::info!(
            partition = handle.shared().name(),
            removed_records,
            bytes_before,
            bytes_after,
            "compacted the log"
        );
    }

    fn on_failed(&mut self, handle: &PartitionHandle, reader: &LogReader, error: CompactError) {
        let partition = || handle.shared().name();
        match error {
            CompactError::Changed | CompactError::Read(ReadError::OutOfRange { .. }) => {
                tracing::debug!(partition = partition(), "the log changed while it was compacted");
            }
            CompactError::Read(error) => {
                scrubber::handle_read_error(&self.state, handle.shared(), reader, &error)
            }
            CompactError::NoSpace => self.warn_out_of_space(handle),
            CompactError::Write(error) if is_full(&error) => self.warn_out_of_space(handle),
            // The partition may have been deleted, and its directory with it.
            CompactError::Write(error)
                if is_out_of_descriptors(&error) || error.kind() == ErrorKind::NotFound =>
            {
                tracing::debug!(partition = partition(), %error, "the log was not compacted");
            }
            CompactError::Write(error) => {
                tracing::error!(
                    partition = partition(), %error,
                    "a write failed: its log directory goes offline. Check the disk, and \
                     see `vltava cluster health` for the repair"
                );
                self.state.directories.fail(self.scope.directory, &error.to_string());
            }
        }
    }

    fn warn_out_of_space(&mut self, handle: &PartitionHandle) {
        if !std::mem::replace(&mut self.is_out_of_space, true) {
            tracing::warn!(
                partition = handle.shared().name(),
                "not enough disk space for compaction, which will be retried: it needs the size of the \
                 log's largest segment in addition to log.dir.free.bytes.min"
            );
        }
    }
}

/// Measures the dirty part of a log; `None` if its topic is not compacted.
async fn candidate(schedules: &Schedules, handle: &PartitionHandle) -> Option<Candidate> {
    let state = &schedules.state;
    let now_ms = state.clock.certain_ms().ok();
    let shared = handle.shared();
    let config = state.topic_config(handle.partition().topic);
    let is_scheduled = config.delivery.is_some() && !shared.is_deleted();
    let reader =
        shared.reader().filter(|_| (config.cleanup.compact || is_scheduled) && !config.is_frozen())?;
    let limit = shared.last_stable().min(shared.durable_end());
    let appended_before = match (config.min_compaction_lag_ms, now_ms) {
        (0, _) => None,
        (lag, Some(now)) => Some(now.saturating_sub_unsigned(lag)),
        // No record's age is known.
        (_, None) => return None,
    };
    let own = reader.clone();
    let measured = vltava_threads::offload(move || own.dirty_stats(limit, appended_before)).await;
    match measured.unwrap_or_else(|ended| std::panic::resume_unwind(ended.into_panic())) {
        Ok(stats) if is_scheduled && stats.clean_bytes + stats.dirty_bytes == 0 => None,
        Ok(stats) => {
            let schedule = match is_scheduled {
                // If it can't be read now, the next round tries again.
                true => Some(state_requests::load(schedules, handle.partition(), None).await.ok()?.1),
                false => None,
            };
            Some(Candidate { handle: handle.clone(), reader, config, stats, now_ms, schedule })
        }
        Err(error) => {
            scrubber::handle_read_error(state, shared, &reader, &error);
            None
        }
    }
}

/// A mirror commits a topic's configs just before the records that depend on them, but a follower can receive the
/// records first.
async fn has_current_config(state: &BrokerState, log: &Candidate) -> bool {
    !log.config.is_read_only_mirror()
        || (state.read_index.catch_up_once().await
            && state.topic_config(log.handle.partition().topic) == log.config)
}

fn has_elapsed(now_ms: Option<i64>, since: i64, duration_ms: u64) -> bool {
    now_ms.is_some_and(|now| now >= since.saturating_add_unsigned(duration_ms))
}

/// Whether a log has tombstones that consumers had time to see.
fn has_old_tombstones(stats: &DirtyStats, now_ms: Option<i64>) -> bool {
    stats.clean_bytes > 0 && has_elapsed(now_ms, stats.tombstones_due_ms, 0)
}

/// Whether a log should be compacted now. `can_remove_tombstones` is set if no other replica needs them.
fn is_due(
    stats: &DirtyStats,
    config: &TopicConfig,
    now_ms: Option<i64>,
    can_remove_tombstones: bool,
) -> bool {
    let is_dirty = stats.dirty_ppm() > config.min_cleanable_dirty_ppm
        || stats.oldest_ms.is_some_and(|oldest| has_elapsed(now_ms, oldest, config.max_compaction_lag_ms));
    (stats.dirty_bytes > 0 && is_dirty) || (can_remove_tombstones && has_old_tombstones(stats, now_ms))
}

/// Runs one step on the blocking pool. After its last step the compactor is dropped there too, since that
/// closes files and frees memory.
async fn step(
    mut compactor: Compactor,
) -> (Option<Compactor>, Result<(CompactionStep, usize), CompactError>) {
    let working = vltava_threads::offload_waiting(move || {
        let step = vltava_threads::run_preemptible(|| compactor.step());
        let goes_on = matches!(step, Ok((CompactionStep::More | CompactionStep::Ready(_), _)));
        (goes_on.then_some(compactor), step)
    });
    working.await.unwrap_or_else(|ended| std::panic::resume_unwind(ended.into_panic()))
}

async fn install(handle: &PartitionHandle, reader: &LogReader, compacted: Box<CompactionResult>) -> bool {
    let (reply, response) = oneshot::channel();
    let partition = handle.partition();
    let reader = reader.clone();
    handle.send_waiting(Command::Install { partition, reader, compacted, reply }).await;
    response.await.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use vltava_model::Offset;

    use super::*;

    fn dirty_stats(clean_bytes: u64, dirty_bytes: u64) -> DirtyStats {
        let oldest_ms = (dirty_bytes > 0).then_some(1_000);
        DirtyStats { end: Offset::new(9), clean_bytes, dirty_bytes, oldest_ms, tombstones_due_ms: i64::MAX }
    }

    #[test]
    fn a_log_is_due_above_the_dirty_ratio() {
        let config = TopicConfig::default();
        let due = |clean, dirty| is_due(&dirty_stats(clean, dirty), &config, Some(2_000), false);
        assert!(!due(0, 0) && !due(100, 0) && !due(100, 100) && due(100, 101) && due(0, 1));
        let eager = TopicConfig { min_cleanable_dirty_ppm: 0, ..config };
        assert!(
            is_due(&dirty_stats(1_000, 1), &eager, None, false)
                && !is_due(&dirty_stats(1_000, 0), &eager, None, true)
        );
    }

    #[test]
    fn the_max_compaction_lag_applies_if_the_time_is_certain() {
        let config = TopicConfig { max_compaction_lag_ms: 500, ..TopicConfig::default() };
        let due = |now| is_due(&dirty_stats(1_000, 1), &config, now, false);
        assert!(!due(Some(1_499)) && due(Some(1_500)) && !due(None));
    }

    #[test]
    fn expired_tombstones_make_an_idle_log_due() {
        let config = TopicConfig::default();
        let kept = DirtyStats { tombstones_due_ms: 5_000, ..dirty_stats(1_000, 0) };
        let due = |now| is_due(&kept, &config, now, true);
        assert!(!due(Some(4_999)) && due(Some(5_000)) && !due(None));
        assert!(!is_due(&kept, &config, Some(5_000), false), "other replicas need them");
        let marked_in_doubt = DirtyStats { tombstones_due_ms: i64::MIN, ..kept };
        assert!(
            is_due(&marked_in_doubt, &config, Some(0), true)
                && !is_due(&marked_in_doubt, &config, None, true)
        );
    }
}
