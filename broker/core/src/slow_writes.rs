//! Notices that records keep waiting for seconds for their acknowledgement, whatever the cause.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use vltava_model::locking::MutexExt;

/// A shorter wait is not recorded.
const SLOW_WAIT: Duration = Duration::from_secs(2);

/// For how long after a slow write the next one is expected, beyond its own wait.
const QUIET_TIME: Duration = Duration::from_secs(2);

/// A write that is still unanswered counts from this age in seconds, which is above that of a usual failover.
const UNANSWERED_SECONDS_MIN: u64 = 4;

/// Only half of them are read, so that a write that begins meanwhile is not taken for an old one.
const SLOTS: u64 = 512;

pub struct SlowWrites {
    origin: Instant,
    /// How many unanswered writes began in each second, indexed by its number modulo their count.
    unanswered: [AtomicU32; SLOTS as usize],
    period: Mutex<Option<SlowPeriod>>,
}

#[derive(Clone, Copy)]
struct SlowPeriod {
    first_at: Instant,
    last_at: Instant,
    last_wait: Duration,
}

impl SlowPeriod {
    fn lasts(&self, now: Instant) -> bool {
        now - self.last_at <= self.last_wait.min(3 * SLOW_WAIT) + QUIET_TIME
    }
}

/// Counts a write as unanswered until it is dropped.
pub struct WriteTimer {
    writes: Arc<SlowWrites>,
    began: Instant,
}

impl WriteTimer {
    /// For tests that send commands to a shard themselves.
    pub fn unreported() -> Self {
        let now = Instant::now();
        SlowWrites::new(now).start_timer(now)
    }
}

impl Drop for WriteTimer {
    fn drop(&mut self) {
        self.writes.slot(self.writes.second(self.began)).fetch_sub(1, Ordering::Relaxed);
        self.writes.record(self.began, Instant::now());
    }
}

impl SlowWrites {
    pub fn new(origin: Instant) -> Arc<Self> {
        Arc::new(Self {
            origin,
            unanswered: std::array::from_fn(|_| AtomicU32::new(0)),
            period: Mutex::default(),
        })
    }

    fn second(&self, at: Instant) -> u64 {
        (at - self.origin).as_secs()
    }

    fn slot(&self, second: u64) -> &AtomicU32 {
        &self.unanswered[(second % SLOTS) as usize]
    }

    pub fn start_timer(self: &Arc<Self>, began: Instant) -> WriteTimer {
        self.slot(self.second(began)).fetch_add(1, Ordering::Relaxed);
        WriteTimer { writes: self.clone(), began }
    }

    fn record(&self, began: Instant, now: Instant) {
        if now - began >= SLOW_WAIT {
            let mut period = self.period.locked();
            let first_at = period.filter(|it| it.lasts(now)).map_or(now, |it| it.first_at);
            *period = Some(SlowPeriod { first_at, last_at: now, last_wait: now - began });
        }
    }

    /// The wait of the oldest unanswered write or of the latest slow one, or zero. The writes that one failover has delayed end
    /// together, and do not count.
    pub fn wait(&self, now: Instant) -> Duration {
        let second = self.second(now);
        let oldest = (UNANSWERED_SECONDS_MIN..=second.min(SLOTS / 2))
            .rfind(|age| self.slot(second - age).load(Ordering::Relaxed) > 0);
        let period = self.period.locked().filter(|it| it.lasts(now) && it.last_at - it.first_at >= SLOW_WAIT);
        oldest.map(Duration::from_secs).max(period.map(|it| it.last_wait)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_slow_writes_count_and_only_while_they_last() {
        let seconds = Duration::from_secs;
        let origin = Instant::now() + seconds(10);
        let writes = SlowWrites::new(origin);
        let record = |wait, at| {
            writes.record(origin + seconds(at) - seconds(wait), origin + seconds(at));
            writes.wait(origin + seconds(at)).as_secs()
        };
        assert_eq!([record(3, 0), record(3, 0), record(1, 3)], [0, 0, 0]);
        assert_eq!([record(4, 4), record(0, 5), record(0, 11), record(3, 12)], [4, 4, 0, 0]);
    }

    #[test]
    fn the_oldest_unanswered_write_counts_before_it_ends() {
        let origin = Instant::now();
        let at = |second| origin + Duration::from_secs(second);
        let writes = SlowWrites::new(origin);
        let wait = |second| writes.wait(at(second)).as_secs();
        let [first, second] = [1_000, 1_020].map(|second| writes.start_timer(at(second)));
        assert_eq!([wait(1_003), wait(1_029)], [0, 29]);
        drop(first);
        assert_eq!(wait(1_029), 9);
        drop(second);
        assert_eq!(wait(1_029), 0);
    }
}
