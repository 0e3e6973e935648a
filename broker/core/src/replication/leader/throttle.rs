//! A configured limit on the bytes sent per second. Pure: the time is an argument.

use std::time::Duration;

use tokio::time::Instant;

/// The longest wait that is returned, since the rate may change meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The bytes sent in excess of the rate. The rate is not stored, so that a new one takes effect at once.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    owed: f64,
    at: Option<Instant>,
}

impl Throttle {
    pub(super) fn sent(&mut self, bytes: u64) {
        self.owed += bytes as f64;
    }

    /// When sending may resume at `rate` bytes per second; `None` if now.
    pub(super) fn free_at(&mut self, rate: u64, now: Instant) -> Option<Instant> {
        let passed = self.at.replace(now).map_or(Duration::ZERO, |at| now - at);
        let rate = rate.max(1) as f64;
        self.owed = (self.owed - passed.as_secs_f64() * rate).max(0.0);
        let wait = Duration::from_secs_f64((self.owed / rate).min(WAIT_MAX.as_secs_f64()));
        (!wait.is_zero()).then(|| now + wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_follows_the_current_rate() {
        let mut throttle = Throttle::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        assert_eq!(throttle.free_at(1000, start), None);
        throttle.sent(500);
        assert_eq!(throttle.free_at(1000, start), Some(at(500)));
        assert_eq!(throttle.free_at(1000, at(250)), Some(at(500)));
        assert_eq!(throttle.free_at(500, at(250)), Some(at(750)), "half the rate, twice the time");
        assert_eq!(throttle.free_at(500, at(5000)), None);
        throttle.sent(100);
        assert_eq!(throttle.free_at(1000, at(5000)), Some(at(5100)), "unused time does not accumulate");
        throttle.sent(1_000_000);
        assert_eq!(throttle.free_at(1, at(5000)), Some(at(6000)), "a raised rate takes effect promptly");
    }
}
