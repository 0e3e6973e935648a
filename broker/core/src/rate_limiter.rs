//! A limit on the rate of background work that several tasks share.

use std::num::NonZeroU64;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;
use vltava_threads::lock;

/// The rate is an argument, so that it can change at any time.
pub struct RateLimiter {
    /// When the bytes read and written so far are paid for.
    busy_until: Mutex<Instant>,
}

impl Default for RateLimiter {
    fn default() -> Self {
        Self { busy_until: Mutex::new(Instant::now()) }
    }
}

impl RateLimiter {
    /// Accounts for bytes read and written, and returns until when to pause.
    pub fn reserve(&self, bytes: usize, bytes_per_second: NonZeroU64) -> Instant {
        let time = Duration::from_secs_f64(bytes as f64 / bytes_per_second.get() as f64);
        let mut busy_until = lock(&self.busy_until);
        *busy_until = (*busy_until).max(Instant::now()) + time;
        *busy_until
    }

    /// Forgets the pause that an earlier rate has caused.
    pub fn reset(&self) {
        *lock(&self.busy_until) = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_callers_share_the_rate() {
        let limiter = RateLimiter::default();
        let rate = NonZeroU64::new(1_000).unwrap();
        let start = Instant::now();
        let pause_ms = |until: Instant| (until - start).as_millis();
        assert_eq!([500, 0, 250].map(|bytes| pause_ms(limiter.reserve(bytes, rate))), [500, 500, 750]);
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(pause_ms(limiter.reserve(100, rate)), 5_100, "unused time does not accumulate");
        limiter.reset();
        assert_eq!(pause_ms(limiter.reserve(0, rate)), 5_000);
    }
}
