//! The task of a scheduled partition at its leader. It works in rounds: it reads the time, indexes all that is committed
//! by then, and delivers all that is due by then, each step saved before it is sent.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::requests::{self, inspect};
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::shard::shared::Isolation;
use vltava_broker_core::state::BrokerState;
use vltava_commitlog::log::Log;
use vltava_metadata::Image;
use vltava_model::locking::MutexExt;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{Backoff, ErrorCode, LeaderEpoch, Offset, Refusal, TopicId};
use vltava_schedule::{
    IndexError, IndexFiles, LeaderLog, MergedRun, Schedule, ScheduleError, ScheduleLog, ScheduleState,
    StepBatches,
};
use vltava_storage::{is_full, is_out_of_descriptors};
use vltava_threads::{OffloadHandle, joined, offload, offload_waiting};

use super::log::{LedLog, LogError};
use super::{Schedules, Status, state_requests, target};

/// The least time from one round to the next: each append would cost one otherwise.
const ROUND_INTERVAL: Duration = Duration::from_millis(2);
/// How often the figures are brought up to date while they change.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(100);
/// How long a state may stay unsaved that differs in no more than the end of a step, and its figures.
const SAVE_DELAY: Duration = Duration::from_secs(1);
/// The longest sleep while records wait: the clock may be corrected.
const SLEEP_MAX: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// Before the log is read again, after a failure that will likely repeat.
const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), RESTART_BACKOFF_MAX);
const RESTART_BACKOFF_MAX: Duration = Duration::from_secs(5);
/// How many entries the indexes of a broker have in memory, in each of their tables; and the limits for one index.
const ENTRIES_OF_BROKER: usize = 1 << 20;
const ENTRIES_OF_INDEX: (usize, usize) = (1 << 10, 1 << 17);

pub struct Leadership {
    pub schedules: Arc<Schedules>,
    pub handle: PartitionHandle,
    pub epoch: LeaderEpoch,
}

/// Why a round has ended early.
enum Interruption {
    /// The next one may succeed.
    Hold(String),
    /// The state has to be loaded again.
    Restart(String),
    /// The state has to be loaded again because of an error in the index's files.
    Index(IndexError),
}

impl From<Refusal> for Interruption {
    fn from(refusal: Refusal) -> Self {
        Self::Restart(refusal.message)
    }
}

impl From<IndexError> for Interruption {
    fn from(error: IndexError) -> Self {
        Self::Index(error)
    }
}

impl From<ScheduleError<LogError>> for Interruption {
    fn from(error: ScheduleError<LogError>) -> Self {
        match error {
            ScheduleError::Index(error) => Self::Index(error),
            ScheduleError::TooManyRefused => {
                Self::Hold(format!("{error}: change the target's configs, or delete these records"))
            }
            ScheduleError::Log(_) | ScheduleError::Batch(_) => Self::Restart(error.to_string()),
        }
    }
}

/// A mirror writes the progress of its topics until promotion. A stopped primary still finishes its open step.
pub fn owns_progress(image: &Image, topic: TopicId) -> bool {
    image.mirrors().topic(topic).is_none_or(|mirrored| !mirrored.state.is_read_only() || mirrored.is_demoted)
}

impl Leadership {
    /// Returns when this broker no longer leads in the epoch, or the topic has no `deliver.to`.
    pub async fn run(self) {
        let mut backoff = RESTART_BACKOFF;
        self.update_status(|_| {});
        while self.is_current() {
            let started_at = Instant::now();
            let Err(interruption) = Box::pin(self.serve()).await;
            let why = match interruption {
                Interruption::Hold(why) | Interruption::Restart(why) => why,
                Interruption::Index(error) => self.handle_index_error(error).await,
            };
            tracing::debug!(
                partition = self.handle.shared().name(),
                why,
                "scheduled delivery is interrupted"
            );
            self.set_hold(Some(why));
            if started_at.elapsed() > RESTART_BACKOFF_MAX {
                backoff.reset();
            }
            let mut published = self.state().metadata_published();
            let ended = async { while self.is_current() && published.changed().await.is_ok() {} };
            let _ = tokio::time::timeout(backoff.next_delay(), ended).await;
        }
        self.handle.shared().set_scheduled_from(Offset::ZERO);
        self.schedules.statuses().remove(&self.handle.partition());
        if self.state().topic_config(self.handle.partition().topic).delivery.is_none() {
            self.remove_index().await;
        }
    }

    fn state(&self) -> &Arc<BrokerState> {
        &self.schedules.state
    }

    fn is_current(&self) -> bool {
        let (state, partition) = (self.state(), self.handle.partition());
        let image = state.image();
        let led = image.topic(partition.topic).and_then(|topic| topic.partition(partition.partition));
        led.is_some_and(|led| (led.leader, led.leader_epoch) == (Some(state.node_id), self.epoch))
            && state.topic_config(partition.topic).delivery.is_some()
            && owns_progress(&image, partition.topic)
            && state.partition(partition).is_some_and(|now| Arc::ptr_eq(now.shared(), self.handle.shared()))
    }

    /// Returns the log, and its end when the epoch began.
    fn check(&self) -> Result<(LedLog, Offset), Refusal> {
        let shared = self.handle.shared();
        let led = shared.check_leader(Some(self.epoch));
        let led =
            led.and_then(|led| if self.is_current() { Ok(led) } else { Err(ErrorCode::NotLeaderOrFollower) });
        let (epoch, epoch_start, reader) =
            led.map_err(|code| requests::target::explain(self.state(), self.handle.partition(), code))?;
        Ok((
            LedLog { shared: shared.clone(), reader, epoch, isolation: Isolation::ReadCommitted },
            epoch_start,
        ))
    }

    fn update_status(&self, update: impl FnOnce(&mut Status)) {
        update(self.schedules.statuses().entry(self.handle.partition()).or_default());
    }

    fn set_hold(&self, why: Option<String>) {
        self.update_status(|status| {
            let since = status.hold.take().map_or_else(Instant::now, |(since, _)| since);
            status.hold = why.map(|why| (since, why));
        });
    }

    /// Runs work on the files of the index, on the blocking pool.
    async fn with_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(IndexFiles) -> Result<T, IndexError> + Send + 'static,
    ) -> Result<T, IndexError> {
        let (directories, partition) = (self.state().directories.clone(), self.handle.partition());
        let work = move || match directories.folder_of(partition) {
            Some((_, storage, dir)) => work(IndexFiles { storage, dir }),
            None => Err(IndexError::Read(ErrorKind::NotFound.into())),
        };
        joined(offload_waiting(work)).await
    }

    async fn remove_index(&self) {
        if let Err(error) = self.with_files(|files| files.remove()).await {
            self.fail_directory_after(&error);
        }
    }

    async fn handle_index_error(&self, error: IndexError) -> String {
        match &error {
            IndexError::Read(error) if is_out_of_descriptors(error) => {}
            IndexError::Damaged(_) | IndexError::Read(_) if self.check().is_ok() => {
                tracing::warn!(
                    partition = self.handle.shared().name(), %error,
                    "rebuilding the scheduled delivery index from the log, because it is corrupted or \
                     unreadable. Check the disk if this recurs"
                );
                self.remove_index().await;
            }
            _ => self.fail_directory_after(&error),
        }
        error.to_string()
    }

    fn fail_directory_after(&self, error: &IndexError) {
        let directories = &self.state().directories;
        // The partition may have been deleted, and its folder with it.
        if let (IndexError::Write(cause), Some(directory)) = (error, directories.of(self.handle.partition()))
            && !(is_full(cause) || is_out_of_descriptors(cause) || cause.kind() == ErrorKind::NotFound)
        {
            directories.fail(directory, &error.to_string());
        }
    }

    async fn serve(&self) -> Result<Infallible, Interruption> {
        let (state, shared) = (self.state(), self.handle.shared());
        shared.set_replacements_from(Offset::ZERO);
        // Until the high watermark reaches this epoch, records that an earlier leader has indexed may not count as committed here.
        let log = loop {
            let changed = shared.changed();
            match self.check()? {
                (log, epoch_start) if shared.high_watermark() >= epoch_start => break log,
                _ => self
                    .set_hold(Some("the partition's new leader waits for its in-sync replicas".to_owned())),
            }
            let _ = tokio::time::timeout(SLEEP_MAX, changed).await;
        };
        let (partition, epoch) = (self.handle.partition(), self.epoch);
        let (generation, saved) = state_requests::load(&self.schedules, partition, Some(epoch)).await?;
        shared.set_schedule_fenced(epoch);
        let (epochs, log_end) =
            inspect::log(state, &self.handle, |log: &Log| (log.epochs().clone(), log.log_end())).await?;
        self.check()?;
        // A mirror can move the state back, so an index from before the saved state may lack any record.
        let was_mirrored = state.image().mirrors().topic(partition.topic).is_some();
        let compacted_to = if was_mirrored { Offset::MAX } else { log.reader.compacted_to() };
        let start = (log.start(), rand::random());
        let open = move |files| {
            let end_of = |earlier| epochs.end_for_reader(earlier, log_end).map_or(log_end, |it| it.end);
            let log = LeaderLog { partition: partition.partition, epoch, end_of: &end_of, compacted_to };
            Schedule::open(files, saved, &log, start)
        };
        let schedule = self.with_files(open).await?;
        let now = Instant::now();
        let mut deliverer = Deliverer {
            leadership: self,
            log,
            saved: schedule.state().clone(),
            schedule: Arc::new(Mutex::new(schedule)),
            generation,
            sequence: 0,
            saved_at: now,
            maintained_at: now,
            is_maintained: false,
            merge: None,
        };
        deliverer.save().await?;
        self.set_hold(None);
        deliverer.run().await
    }
}

/// A leadership from one load of the state to the next.
struct Deliverer<'a> {
    leadership: &'a Leadership,
    log: LedLog,
    /// Locked by this task, or by work on the blocking pool that it waits for.
    schedule: Arc<Mutex<Schedule>>,
    saved: ScheduleState,
    /// Fences the writes of earlier loads.
    generation: u64,
    /// The sequence number of the last write.
    sequence: u64,
    saved_at: Instant,
    maintained_at: Instant,
    /// Whether nothing has changed since then.
    is_maintained: bool,
    merge: Option<OffloadHandle<Result<MergedRun, IndexError>>>,
}

impl Deliverer<'_> {
    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.locked()
    }

    /// Work for the blocking pool.
    fn work<T, F: FnOnce(&mut Schedule, &LedLog) -> T>(&mut self, work: F) -> impl FnOnce() -> T + use<T, F> {
        self.is_maintained = false;
        let (schedule, log) = (self.schedule.clone(), self.log.clone());
        move || work(&mut schedule.locked(), &log)
    }

    async fn run(mut self) -> Result<Infallible, Interruption> {
        let leadership = self.leadership;
        let (state, shared) = (leadership.state(), leadership.handle.shared());
        let mut published = state.metadata_published();
        let mut backoff = RETRY_BACKOFF;
        let mut retry_at = None;
        // The first summary is reported as complete, so it has to count the records behind an open transaction.
        let high_watermark = shared.high_watermark();
        self.index(shared.last_stable()).await?;
        self.scan_unstable(high_watermark).await?;
        self.maintain().await?;
        leadership.update_status(|status| status.is_loaded = true);
        loop {
            let (began_at, changed) = (Instant::now(), shared.changed());
            published.borrow_and_update();
            leadership.check()?;
            let now_ms = state.clock.certain_ms();
            // Read first, so that it exceeds the last stable offset only while a transaction is open.
            let high_watermark = shared.high_watermark();
            let until = shared.last_stable();
            if !self.schedule().has_indexed(self.log.start(), until) {
                self.index(until).await?;
            }
            self.scan_unstable(high_watermark).await?;
            if retry_at.is_none_or(|at| at <= began_at) {
                let delivered = match now_ms {
                    Ok(now_ms) => self.deliver(now_ms).await,
                    Err(why) => Err(Interruption::Hold(why.to_string())),
                };
                let hold = match delivered {
                    Ok(()) => None,
                    Err(Interruption::Hold(why)) => Some(why),
                    Err(interruption) => return Err(interruption),
                };
                let was_held = retry_at.is_some();
                retry_at = hold.is_some().then(|| Instant::now() + backoff.next_delay());
                if hold.is_none() {
                    backoff.reset();
                }
                if was_held || hold.is_some() {
                    leadership.set_hold(hold);
                }
            }
            self.tend().await?;
            let wake_at =
                retry_at.or_else(|| self.next_due_at()).into_iter().chain(self.next_tending()).min();
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(wake_at.unwrap_or(began_at)), if wake_at.is_some() => {}
                // The cause of a hold may be gone.
                _ = published.changed() => retry_at = retry_at.map(|_| began_at),
                () = changed => {}
            }
            if began_at.elapsed() < ROUND_INTERVAL {
                tokio::time::sleep_until(began_at + ROUND_INTERVAL).await;
            }
        }
    }

    fn next_due_at(&self) -> Option<Instant> {
        if self.schedule().is_held() {
            return None;
        }
        let wait_ms = self.schedule().next_due_ms()?.saturating_sub(self.leadership.state().clock.now_ms());
        Some(Instant::now() + Duration::from_millis(wait_ms.max(0).cast_unsigned()).min(SLEEP_MAX))
    }

    async fn index(&mut self, until: Offset) -> Result<(), Interruption> {
        let (least, most) = ENTRIES_OF_INDEX;
        let share = ENTRIES_OF_BROKER / self.leadership.schedules.statuses().len().max(1);
        self.schedule().limit_memory(share.clamp(least, most));
        while !joined(offload_waiting(self.work(move |schedule, log| schedule.index_log(log, until)))).await?
        {
            self.tend().await?;
        }
        Ok(())
    }

    async fn scan_unstable(&mut self, high_watermark: Offset) -> Result<(), Interruption> {
        while !self.schedule().has_scanned(high_watermark) {
            let scan = self.work(|schedule, log| {
                schedule.scan_unstable(&LedLog { isolation: Isolation::ReadUncommitted, ..log.clone() })
            });
            joined(offload_waiting(scan)).await?;
        }
        Ok(())
    }

    /// Ends the step that is under way, and delivers all that is due at `due_ms`.
    async fn deliver(&mut self, due_ms: i64) -> Result<(), Interruption> {
        let leadership = self.leadership;
        let state = leadership.state();
        loop {
            let Some(batches) = self.next_step(due_ms).await? else { return Ok(()) };
            let count: u32 = batches.batches.iter().map(|(_, batch)| batch.header().record_count).sum();
            target::send(state, batches).await.map_err(|refusal| Interruption::Hold(refusal.message))?;
            if seeded(SeededBug::SendsBeforeSaving) {
                self.save().await?;
            }
            self.schedule().end_step();
            self.is_maintained = false;
            leadership.update_status(|status| {
                (status.delivered, status.hold) = (status.delivered + u64::from(count), None)
            });
            self.tend().await?;
        }
    }

    /// The batches of a step that is saved.
    async fn next_step(&mut self, due_ms: i64) -> Result<Option<StepBatches>, Interruption> {
        self.leadership.check()?;
        let state = self.leadership.state();
        let target =
            target::resolve(state, self.leadership.handle.partition().topic).map_err(Interruption::Hold);
        let now_ms = state.clock.now_ms().max(due_ms);
        let under_way = self.schedule().state().step.as_ref().map(|step| step.route.topic);
        if let Some(topic) = under_way {
            if state.image().topic(topic).is_none() {
                let route = target?.route;
                self.find_producer().await?;
                self.schedule().reroute_step(route);
                self.save().await?;
            }
            return Ok(Some(
                joined(offload(self.work(move |schedule, log| schedule.repeat_step(log, now_ms)))).await?,
            ));
        }
        let target = target?;
        if !self.schedule().has_due(&target, due_ms) {
            return Ok(None);
        }
        self.find_producer().await?;
        let begin = self.work(move |schedule, log| schedule.begin_step(log, &target, (due_ms, now_ms)));
        let batches = joined(offload(begin)).await?;
        if !seeded(SeededBug::SendsBeforeSaving) {
            self.save().await?;
        }
        Ok(Some(batches))
    }

    async fn find_producer(&self) -> Result<(), Interruption> {
        if self.schedule().needs_producer() {
            let id = self.leadership.state().producer_ids.next().await;
            self.schedule().set_producer(id.map_err(|refusal| Interruption::Hold(refusal.message))?);
        }
        Ok(())
    }

    /// Returns when the state is saved, however long that takes.
    async fn save(&mut self) -> Result<(), Interruption> {
        let Leadership { schedules, handle, .. } = self.leadership;
        let unsaved = self.schedule().state().clone();
        self.sequence += 1;
        let mut backoff = RETRY_BACKOFF;
        while let Err(refusal) =
            state_requests::store(schedules, handle.partition(), (self.generation, self.sequence), &unsaved)
                .await
        {
            if refusal.code == ErrorCode::FencedStateEpoch {
                return Err(refusal.into());
            }
            self.leadership.set_hold(Some(format!("the progress can't be saved: {}", refusal.message)));
            tokio::time::sleep(backoff.next_delay()).await;
            self.leadership.check()?;
        }
        if backoff.has_failed() {
            self.leadership.set_hold(None);
        }
        handle.shared().set_scheduled_from(unsaved.needed_from());
        (self.saved, self.saved_at) = (unsaved, Instant::now());
        Ok(())
    }

    /// When [`Self::tend`] may have work.
    fn next_tending(&self) -> Option<Instant> {
        let maintain =
            (!self.is_maintained || self.merge.is_some()).then(|| self.maintained_at + MAINTENANCE_INTERVAL);
        let save = (*self.schedule().state() != self.saved).then(|| self.saved_at + SAVE_DELAY);
        maintain.into_iter().chain(save).min()
    }

    /// Maintains the index and saves the state, if either is due.
    async fn tend(&mut self) -> Result<(), Interruption> {
        if self.maintained_at.elapsed() >= MAINTENANCE_INTERVAL {
            if let Some(merge) = self.merge.take_if(|merge| merge.is_finished()) {
                let merged = joined(merge).await?;
                self.schedule().end_merge(merged);
                self.is_maintained = false;
            }
            self.maintain().await?;
        }
        if self.saved_at.elapsed() >= SAVE_DELAY && *self.schedule().state() != self.saved {
            self.save().await?;
        }
        Ok(())
    }

    async fn maintain(&mut self) -> Result<(), Interruption> {
        if !self.is_maintained {
            let summary = joined(offload_waiting(self.work(|schedule, _| schedule.maintain()))).await?;
            self.leadership.update_status(|status| status.set_summary(summary));
            self.leadership.handle.shared().set_replacements_from(self.schedule().replacements_needed_from());
            let merge = self.schedule().begin_merge();
            if let Some(merge) = merge {
                self.merge = Some(offload_waiting(move || merge.run()));
            }
        }
        (self.maintained_at, self.is_maintained) = (Instant::now(), true);
        Ok(())
    }
}
