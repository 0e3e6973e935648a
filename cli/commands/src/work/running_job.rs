//! A job whose program runs, and the timers of its lock.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::Instant;
use vltava_proto::v1::Job;

use super::terminal::report;

/// The lock of a job is extended so many times within its duration.
const EXTENSIONS_PER_LOCK: u32 = 3;

const FIXED_LOCK_EXPIRED: &str =
    "it ran longer than share.record.lock.duration.ms, and share.renew.acknowledge.enable is false";

pub struct RunningJob {
    /// The latest delivery of its record.
    pub job: Job,
    /// The number of the stream that delivered it.
    pub stream: u64,
    pub task: AbortHandle,
    pub is_killed: bool,
    /// Whether it was killed for running longer than a lock that can't be renewed.
    pub has_timed_out: bool,
    /// `None` if the lock is fixed or lost.
    extend_at: Option<Instant>,
    /// When the extensions without a result were sent.
    unconfirmed: VecDeque<Instant>,
    /// `None` once the lock is lost.
    locked_until: Option<Instant>,
}

impl RunningJob {
    pub fn new(job: Job, stream: u64, task: AbortHandle, now: Instant) -> Self {
        let extend_at = (!job.has_fixed_lock).then(|| now + lock_duration(&job) / EXTENSIONS_PER_LOCK);
        let locked_until = Some(now + lock_duration(&job));
        Self {
            job,
            stream,
            task,
            is_killed: false,
            has_timed_out: false,
            extend_at,
            unconfirmed: VecDeque::new(),
            locked_until,
        }
    }

    pub fn name(&self) -> String {
        let Job { topic, partition, record, attempt, .. } = &self.job;
        format!("{topic}-{partition} offset {}, attempt {attempt}", record.as_ref().map_or(0, |it| it.offset))
    }

    /// Compares the contents too, because a recreated topic uses the same offsets.
    pub fn has_record_of(&self, other: &Job) -> bool {
        let offset = |job: &Job| job.record.as_ref().map(|record| record.offset);
        offset(&self.job) == offset(other)
            && self.job.partition == other.partition
            && self.job.topic == other.topic
            && self.job.record == other.record
    }

    pub fn next_tick(&self) -> Option<Instant> {
        self.locked_until.filter(|_| self.job.is_ordered).into_iter().chain(self.extend_at).min()
    }

    /// Returns whether an extension has to be sent.
    pub fn tick(&mut self, now: Instant) -> bool {
        if self.job.is_ordered && self.locked_until.is_some_and(|until| until <= now) {
            self.has_timed_out = self.job.has_fixed_lock;
            self.lose_lock(if self.has_timed_out {
                FIXED_LOCK_EXPIRED
            } else {
                "it was not extended in time"
            });
        }
        let is_due = self.extend_at.take_if(|at| *at <= now).is_some();
        if is_due {
            self.unconfirmed.push_back(now);
            self.extend_at = Some(now + lock_duration(&self.job) / EXTENSIONS_PER_LOCK);
        }
        is_due
    }

    pub fn confirm_extension(&mut self) {
        if let Some(sent_at) = self.unconfirmed.pop_front()
            && let Some(until) = &mut self.locked_until
        {
            *until = sent_at + lock_duration(&self.job);
        }
    }

    /// With key order, the program is killed: another worker may now finish the record and start its successor.
    pub fn lose_lock(&mut self, cause: &str) {
        if self.locked_until.take().is_none() {
            return;
        }
        self.extend_at = None;
        self.is_killed = self.job.is_ordered;
        if self.is_killed {
            self.task.abort();
        }
        let effect = if self.is_killed { "it is killed to keep the key order" } else { "it may run again" };
        report(&format!("{}: its lock is lost, so {effect}: {cause}", self.name()));
    }
}

fn lock_duration(job: &Job) -> Duration {
    Duration::from_millis(job.lock_duration_ms.into())
}
