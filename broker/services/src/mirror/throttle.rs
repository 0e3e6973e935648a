//! This broker's share of a mirror's rate limit.

use std::num::NonZeroU64;

use tokio::sync::watch;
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
                rate.map(|rate| Rate { bytes_per_second: rate, limiter: RateLimiter::new(rate) }),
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

    /// Waits as long as the bytes take at the rate, or until the rate changes.
    pub async fn pay(&self, bytes: usize) {
        let mut rates = self.0.subscribe();
        let until = rates.borrow_and_update().as_ref().map(|rate| rate.limiter.reserve(bytes));
        if let Some(until) = until {
            let _ = tokio::time::timeout_at(until, rates.changed()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_new_rate_ends_the_wait_for_the_old_one() {
        let throttle = Throttle::default();
        let start = Instant::now();
        throttle.set_rate(NonZeroU64::new(1_000));
        throttle.pay(2_000).await;
        tokio::join!(throttle.pay(1_000_000), async {
            throttle.set_rate(NonZeroU64::new(1_000));
            tokio::time::sleep(Duration::from_secs(1)).await;
            throttle.set_rate(None);
        });
        assert_eq!(start.elapsed().as_secs(), 3);
    }
}
