//! How many records a member may hold. It begins with one, and finds the number that it can finish well
//! within the lock duration: so nobody has to tune `max.poll.records`, and slow members keep their locks.

use std::time::Duration;

use vltava_model::Time;

/// A record is finished in time within this part of the lock duration.
const IN_TIME_DIVISOR: u32 = 3;

#[derive(Clone, Debug)]
pub(super) struct Allowance {
    limit: usize,
    held: usize,
    /// Records that were acknowledged or renewed in time since `limit` last changed.
    in_time: usize,
    /// Whether the member has held `limit` since then. Otherwise nothing shows that it could take more.
    was_used_up: bool,
    /// Locks that end by then were taken under a limit that has been halved for them already.
    halved_for: Time,
    /// Whether `limit` does not count.
    is_lifted: bool,
}

impl Default for Allowance {
    fn default() -> Self {
        Self {
            limit: 1,
            held: 0,
            in_time: 0,
            was_used_up: false,
            halved_for: Time::default(),
            is_lifted: false,
        }
    }
}

impl Allowance {
    /// How many more it may take, if `share` is its part of the window.
    pub fn room(&self, share: usize) -> usize {
        let limit = if self.is_lifted { usize::MAX } else { self.limit };
        limit.min(share.max(1)).saturating_sub(self.held)
    }

    pub const fn lift(&mut self) {
        self.is_lifted = true;
    }

    pub const fn held(&self) -> usize {
        self.held
    }

    pub fn take(&mut self, count: usize) {
        self.held += count;
        self.was_used_up |= self.held >= self.limit;
    }

    pub fn give_back(&mut self) {
        self.held -= 1;
    }

    /// Notes that a lock which lasts `until` was acknowledged, renewed or lost at `now`.
    pub fn measure(&mut self, until: Time, now: Time, lock_duration: Duration) {
        let taken = lock_duration.saturating_sub(until.since(now));
        if taken <= lock_duration / IN_TIME_DIVISOR {
            self.in_time += 1;
            if self.was_used_up && self.in_time >= self.limit {
                self.set_limit(self.limit * 2);
            }
        } else if until > self.halved_for {
            self.halved_for = now.after(lock_duration);
            self.set_limit((self.limit / 2).max(1));
        } else {
            self.in_time = 0;
        }
    }

    fn set_limit(&mut self, limit: usize) {
        (self.limit, self.in_time, self.was_used_up) = (limit, 0, false);
    }
}
