//! Notices that records keep waiting for seconds for their acknowledgement, whatever the cause. Time is an argument.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use vltava_model::locking::MutexExt;

/// A shorter wait is not recorded.
const SLOW_WAIT: Duration = Duration::from_secs(2);

/// For how long after a slow write the next one is expected, beyond its own wait.
const QUIET_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct SlowWrites(Mutex<Option<SlowPeriod>>);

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

impl SlowWrites {
    pub fn record(&self, wait: Duration, now: impl FnOnce() -> Instant) {
        if wait >= SLOW_WAIT {
            let now = now();
            let mut period = self.0.locked();
            let first_at = period.filter(|it| it.lasts(now)).map_or(now, |it| it.first_at);
            *period = Some(SlowPeriod { first_at, last_at: now, last_wait: wait });
        }
    }

    /// The latest wait, or zero. The writes that one failover has delayed end together, and do not count.
    pub fn wait(&self, now: Instant) -> Duration {
        let period = self.0.locked().filter(|it| it.lasts(now) && it.last_at - it.first_at >= SLOW_WAIT);
        period.map_or(Duration::ZERO, |it| it.last_wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_slow_writes_count_and_only_while_they_last() {
        let seconds = Duration::from_secs;
        let origin = Instant::now();
        let writes = SlowWrites::default();
        let record = |wait, at| {
            writes.record(seconds(wait), || origin + seconds(at));
            writes.wait(origin + seconds(at)).as_secs()
        };
        assert_eq!([record(3, 0), record(3, 0), record(1, 3)], [0, 0, 0]);
        assert_eq!([record(4, 4), record(0, 5), record(0, 11), record(3, 12)], [4, 4, 0, 0]);
    }
}
