//! This broker's share of a mirror's rate limit.

use std::num::NonZeroU64;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use vltava_broker_core::rate_limiter::RateLimiter;

/// With one request in flight, a round trip of 100 ms limits a source broker to 80 MiB/s.
const FETCH_BYTES_MAX: u64 = 8 << 20;
/// Smaller fetches keep a limited copy steady, and its lag known.
const FETCHES_PER_SECOND: u64 = 8;

struct Rate {
    bytes_per_second: NonZeroU64,
    limiter: RateLimiter,
}

#[derive(Default)]
pub(super) struct Throttle(watch::Sender<Option<Rate>>);

impl Throttle {
    pub fn set_rate(&self, rate: Option<NonZeroU64>) {
        if self.rate() != rate {
            self.0.send_replace(
                rate.map(|rate| Rate { bytes_per_second: rate, limiter: RateLimiter::default() }),
            );
        }
    }

    fn rate(&self) -> Option<NonZeroU64> {
        self.0.borrow().as_ref().map(|rate| rate.bytes_per_second)
    }

    pub fn fetch_bytes(&self) -> usize {
        self.rate()
            .map_or(FETCH_BYTES_MAX, |rate| rate.get().div_ceil(FETCHES_PER_SECOND).min(FETCH_BYTES_MAX))
            as usize
    }

    /// The pause after a fetch: as long as its bytes take at the rate, or as long as the source's quota demands.
    pub fn pause(&self, bytes: usize, source_pause_end: Option<Instant>) -> Option<Pause> {
        let mut rates = self.0.subscribe();
        let end =
            rates.borrow_and_update().as_ref().map(|rate| rate.limiter.reserve(bytes, rate.bytes_per_second));
        Some(Pause { end: end.max(source_pause_end)?, rates })
    }
}

pub(super) struct Pause {
    end: Instant,
    rates: watch::Receiver<Option<Rate>>,
}

impl Pause {
    /// Waits at most for `limit`, and returns the rest of the pause. A new rate ends it.
    pub async fn wait(mut self, limit: Duration) -> Option<Self> {
        let until = self.end.min(Instant::now() + limit);
        let has_new_rate = timeout_at(until, self.rates.changed()).await.is_ok();
        (!has_new_rate && until < self.end).then_some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_new_rate_ends_the_wait_for_the_old_one() {
        let throttle = Throttle::default();
        let start = Instant::now();
        throttle.set_rate(NonZeroU64::new(1_000));
        let limit = Duration::from_millis(1_500);
        let rest = throttle.pause(2_000, None).unwrap().wait(limit).await.unwrap();
        assert!(rest.wait(limit).await.is_none());
        let (rest, ()) = tokio::join!(throttle.pause(1_000_000, None).unwrap().wait(limit), async {
            throttle.set_rate(NonZeroU64::new(1_000));
            tokio::time::sleep(Duration::from_secs(1)).await;
            throttle.set_rate(None);
        });
        assert!(rest.is_none());
        assert_eq!(start.elapsed().as_secs(), 3);
    }
}
