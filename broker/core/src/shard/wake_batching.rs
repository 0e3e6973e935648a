//! Decides when a produce request wakes its shard.
//!
//! A shard that is woken for every request of a burst writes each one separately, and sleeps in between. So a
//! request that closely follows another one lets the network thread read the other ready connections first.

use std::time::{Duration, Instant};

/// A request that comes later than this after the previous one wakes the shard at once.
const BURST_GAP: Duration = Duration::from_micros(200);

/// After this time, requests stop relying on a deferred wake-up: its thread is busy, perhaps with large fetches.
const DEFERRAL_MAX: Duration = Duration::from_micros(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wake {
    Now,
    /// After the network thread's other ready tasks. The caller must then call [`WakeBatching::on_deferred_wake`].
    Deferred,
    /// An earlier request's deferred wake-up covers this one.
    Covered,
}

#[derive(Default)]
pub struct WakeBatching {
    last_request: Option<Instant>,
    deferred_since: Option<Instant>,
}

impl WakeBatching {
    /// To be called after the request is queued.
    pub fn on_request(&mut self, now: Instant) -> Wake {
        let is_burst = self.last_request.replace(now).is_some_and(|last| now - last < BURST_GAP);
        match self.deferred_since {
            Some(since) if now - since < DEFERRAL_MAX => Wake::Covered,
            None if is_burst => {
                self.deferred_since = Some(now);
                Wake::Deferred
            }
            Some(_) | None => Wake::Now,
        }
    }

    /// To be called before the shard is woken.
    pub fn on_deferred_wake(&mut self) {
        self.deferred_since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_burst_shares_a_wake_up_and_only_until_it_is_overdue() {
        let start = Instant::now();
        let at = |micros| start + Duration::from_micros(micros);
        let mut batching = WakeBatching::default();
        let wakes = [0, 1000, 1010, 1020, 1500, 1510].map(|micros| batching.on_request(at(micros)));
        assert_eq!(wakes, [Wake::Now, Wake::Now, Wake::Deferred, Wake::Covered, Wake::Covered, Wake::Now]);
        batching.on_deferred_wake();
        assert_eq!(batching.on_request(at(1520)), Wake::Deferred);
    }
}
