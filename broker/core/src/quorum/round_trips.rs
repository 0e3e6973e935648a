//! The round-trip time to the active controller, measured with heartbeats.

use std::collections::VecDeque;

const SAMPLES_MAX: usize = 16;

/// All times are in milliseconds since the session began.
#[derive(Default)]
pub(super) struct RoundTrips(VecDeque<u64>);

impl RoundTrips {
    pub(super) fn record(&mut self, sent_ms: u64, now_ms: u64) {
        self.0.truncate(SAMPLES_MAX - 1);
        self.0.push_front(now_ms.saturating_sub(sent_ms));
    }

    /// The minimum leaves out the time that a busy process adds. One sample is not enough, because the first
    /// response may wait for the unfencing to be committed. 0 if it is not known.
    pub(super) fn shortest_ms(&self) -> u32 {
        let shortest = self.0.iter().min().filter(|_| self.0.len() > 1);
        shortest.map_or(0, |ms| u32::try_from(*ms).unwrap_or(u32::MAX).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_delay_raises_the_round_trip_time() {
        let mut round_trips = RoundTrips::default();
        round_trips.record(0, 900);
        assert_eq!(round_trips.shortest_ms(), 0);
        round_trips.record(1_000, 1_002);
        for _ in 0..SAMPLES_MAX {
            assert_eq!(round_trips.shortest_ms(), 2);
            round_trips.record(2_000, 2_100);
        }
        assert_eq!(round_trips.shortest_ms(), 100);
    }
}
