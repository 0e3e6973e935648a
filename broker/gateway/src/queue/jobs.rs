//! The records that are locked for one worker: those that it holds, and those that wait for it to have room. Pure: the time
//! is an argument.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::TopicPartition;
use vltava_proto::v1::Job;

use super::leader::SessionId;

/// A record for which the worker has no room goes back after this time. A quick worker takes it before.
const SURPLUS_TIME: Duration = Duration::from_millis(100);
/// How often per lock duration the broker renews a record that waits to run alone, so that the worker has time for its first renewal.
const RENEWALS_PER_LOCK: u32 = 4;

/// Where a job is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lock {
    pub session: SessionId,
    pub partition: TopicPartition,
    pub offset: u64,
}

struct WaitingJob {
    lock: Lock,
    job: Job,
    needs_isolation: bool,
    /// When it is given back or renewed.
    due: Instant,
    fixed_until: Option<Instant>,
}

struct HeldJob {
    /// `None` once it is lost.
    lock: Option<Lock>,
    is_watched: bool,
    /// The latest possible end of a lock that can't be renewed.
    fixed_until: Option<Instant>,
}

#[derive(Default)]
pub struct Jobs {
    pub grant: u32,
    surplus: VecDeque<WaitingJob>,
    /// Runs alone when the held jobs have ended. Giving it back would starve it while all workers are busy.
    next_isolated: Option<WaitingJob>,
    /// By their ids.
    held: BTreeMap<u64, HeldJob>,
    last_id: u64,
    last_isolated_id: u64,
}

impl WaitingJob {
    fn postpone(&mut self, now: Instant) {
        self.due = now + Duration::from_millis(self.job.lock_duration_ms.into()) / RENEWALS_PER_LOCK;
    }
}

impl Jobs {
    pub fn room(&self) -> u32 {
        let is_isolating = self.next_isolated.is_some() || self.held.contains_key(&self.last_isolated_id);
        if is_isolating { 0 } else { self.grant.saturating_sub(self.held.len() as u32) }
    }

    pub fn add(&mut self, lock: Lock, job: Job, needs_isolation: bool, now: Instant) {
        let fixed_until =
            job.has_fixed_lock.then(|| now + Duration::from_millis(job.lock_duration_ms.into()));
        self.surplus.push_back(WaitingJob {
            lock,
            job,
            needs_isolation,
            due: now + SURPLUS_TIME,
            fixed_until,
        });
    }

    /// The next job that the worker has room for, with its id.
    pub fn hand_out(&mut self, now: Instant) -> Option<Job> {
        let next = if self.room() > 0 {
            self.surplus.pop_front()
        } else {
            self.next_isolated.take_if(|_| self.held.is_empty() && self.grant > 0)
        };
        let next = next?;
        if next.needs_isolation && !self.held.is_empty() {
            self.next_isolated.insert(next).postpone(now);
            return None;
        }
        self.last_id += 1;
        if next.needs_isolation {
            self.last_isolated_id = self.last_id;
        }
        self.held.insert(
            self.last_id,
            HeldJob { lock: Some(next.lock), is_watched: false, fixed_until: next.fixed_until },
        );
        Some(Job { id: self.last_id, ..next.job })
    }

    /// Removes a record that has to be given back.
    pub fn take_overdue(&mut self, now: Instant) -> Option<Lock> {
        let isolated =
            self.next_isolated.take_if(|it| self.grant == 0 || (it.job.has_fixed_lock && it.due <= now));
        isolated.or_else(|| self.surplus.pop_front_if(|it| it.due <= now)).map(|it| it.lock)
    }

    /// A lock that has to be renewed now.
    pub fn take_renewal(&mut self, now: Instant) -> Option<Lock> {
        let waiting = self.next_isolated.as_mut().filter(|it| it.due <= now)?;
        waiting.postpone(now);
        Some(waiting.lock)
    }

    pub fn next_due(&self) -> Option<Instant> {
        self.surplus.front().into_iter().chain(&self.next_isolated).map(|it| it.due).min()
    }

    pub fn held_count(&self) -> usize {
        self.held.len()
    }

    pub fn has_surplus(&self) -> bool {
        !self.surplus.is_empty()
    }

    pub fn is_held(&self, id: u64) -> bool {
        self.held.contains_key(&id)
    }

    pub fn lock(&self, id: u64) -> Option<Lock> {
        self.held.get(&id)?.lock
    }

    /// The leader may already have locked such a record again, so giving it back would undo the next attempt.
    pub fn has_expired(&self, id: u64, now: Instant) -> bool {
        self.held.get(&id).and_then(|job| job.fixed_until).is_some_and(|until| until <= now)
    }

    pub fn held_locks(&self) -> Vec<Lock> {
        self.held.values().filter_map(|job| job.lock).collect()
    }

    pub fn watch(&mut self, id: u64) {
        self.held.entry(id).and_modify(|job| job.is_watched = true);
    }

    pub fn remove(&mut self, id: u64) {
        self.held.remove(&id);
    }

    /// Forgets locks, and returns the ids of the watched jobs among them. Held jobs still count towards the grant.
    pub fn lose(&mut self, is_lost: impl Fn(&Lock) -> bool) -> Vec<u64> {
        self.surplus.retain(|it| !is_lost(&it.lock));
        self.next_isolated.take_if(|it| is_lost(&it.lock));
        let mut watched = Vec::new();
        for (id, job) in &mut self.held {
            if job.lock.take_if(|lock| is_lost(lock)).is_some() && job.is_watched {
                watched.push(*id);
            }
        }
        watched
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;

    fn lock(session: SessionId) -> Lock {
        Lock { session, partition: TopicPartition::new(TopicId::new(1), PartitionIndex::new(0)), offset: 0 }
    }

    #[test]
    fn an_isolated_job_waits_for_the_jobs_of_all_leaders_and_runs_alone() {
        let now = Instant::now();
        let mut jobs = Jobs { grant: 4, ..Jobs::default() };
        for session in 1..=3 {
            jobs.add(lock(session), Job { lock_duration_ms: 4_000, ..Job::default() }, session == 2, now);
        }
        assert_eq!([(); 3].map(|()| jobs.hand_out(now).map(|job| job.id)), [Some(1), None, None]);
        let later = now + Duration::from_secs(1);
        assert_eq!([(); 2].map(|()| jobs.take_overdue(later)), [Some(lock(3)), None]);
        assert_eq!([(); 2].map(|()| jobs.take_renewal(later)), [Some(lock(2)), None]);
        jobs.remove(1);
        assert_eq!((jobs.hand_out(later).map(|job| job.id), jobs.room()), (Some(2), 0));
        jobs.remove(2);
        assert_eq!(jobs.room(), 4);
    }
}
