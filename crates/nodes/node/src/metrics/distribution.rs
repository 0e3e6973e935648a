//! A histogram of durations, cheap enough for hot paths.
//!
//! An observation takes three relaxed additions, no lock and no allocation. The bounds range from 50 µs to 26 s.

use std::array;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The first upper bound in microseconds. Each further one is twice the previous one.
const FIRST_MICROS: u64 = 50;

/// The number of bounds. Longer durations are only included in the total count.
const BOUNDS: usize = 20;

/// A histogram of durations.
#[derive(Debug)]
pub struct Distribution {
    within: [AtomicU64; BOUNDS],
    count: AtomicU64,
    sum_micros: AtomicU64,
}

impl Default for Distribution {
    fn default() -> Self {
        Self {
            within: array::from_fn(|_| AtomicU64::new(0)),
            count: AtomicU64::new(0),
            sum_micros: AtomicU64::new(0),
        }
    }
}

/// The values of a [`Distribution`] at one moment.
#[derive(Clone, PartialEq, Debug)]
pub struct DistributionSnapshot {
    /// Upper bounds in seconds, with the number of durations up to each. These are cumulative.
    pub within: Vec<(f64, u64)>,
    /// The number of all durations.
    pub count: u64,
    /// The sum of all durations, in seconds.
    pub sum: f64,
}

fn bounds() -> impl Iterator<Item = f64> {
    (0..BOUNDS).map(|i| (FIRST_MICROS << i) as f64 / 1e6)
}

impl Distribution {
    pub fn observe(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let steps = micros.div_ceil(FIRST_MICROS).max(1).next_power_of_two().trailing_zeros() as usize;
        if let Some(bucket) = self.within.get(steps) {
            bucket.fetch_add(1, Ordering::Relaxed);
        }
        self.sum_micros.fetch_add(micros, Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub fn snapshot(&self) -> DistributionSnapshot {
        let mut sum = 0;
        let each = self.within.iter().map(|bucket| {
            sum += bucket.load(Ordering::Relaxed);
            sum
        });
        let within: Vec<_> = bounds().zip(each).collect();
        let longest = within.last().map_or(0, |(_, count)| *count);
        DistributionSnapshot {
            within,
            // Read last, and never less than the buckets say, because readers take the difference for the
            // longest durations.
            count: self.count.load(Ordering::Relaxed).max(longest),
            sum: self.sum_micros.load(Ordering::Relaxed) as f64 / 1e6,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_is_counted_within_its_bound_and_not_within_the_one_before() {
        for (i, bound) in bounds().enumerate() {
            for (micros, least) in
                [((bound * 1e6).round() as u64, i), ((bound * 1e6).round() as u64 + 1, i + 1)]
            {
                let distribution = Distribution::default();
                distribution.observe(Duration::from_micros(micros));
                let snapshot = distribution.snapshot();
                let first = snapshot.within.iter().position(|(_, count)| *count == 1).unwrap_or(BOUNDS);
                assert_eq!((first, snapshot.count), (least, 1), "{micros} µs");
                assert!((snapshot.sum - micros as f64 / 1e6).abs() < 1e-9);
            }
        }
        let nothing = Distribution::default();
        nothing.observe(Duration::ZERO);
        assert_eq!(nothing.snapshot().within[0].1, 1);
    }
}
