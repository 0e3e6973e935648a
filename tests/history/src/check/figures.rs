//! Throughput and latency for each second of a run.

use std::collections::BTreeMap;
use std::time::Duration;

/// Buckets for each doubling, so that a quantile is exact to a sixteenth.
const BUCKETS_PER_DOUBLING: u64 = 16;
/// The width of the smallest bucket, in nanoseconds.
const UNIT_NANOS: u64 = 1 << 14;

/// A histogram of durations, exact to about 6 % and 16 µs, and small enough to keep one for each second.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Histogram {
    counts: Vec<u32>,
}

impl Histogram {
    pub fn add(&mut self, time: Duration, count: u32) {
        let at = bucket(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
        if self.counts.len() <= at {
            self.counts.resize(at + 1, 0);
        }
        self.counts[at] = self.counts[at].saturating_add(count);
    }

    pub fn merge(&mut self, other: &Self) {
        if self.counts.len() < other.counts.len() {
            self.counts.resize(other.counts.len(), 0);
        }
        for (mine, theirs) in self.counts.iter_mut().zip(&other.counts) {
            *mine = mine.saturating_add(*theirs);
        }
    }

    /// `share` is between 0 and 1. `None` if the histogram is empty.
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let total: u64 = self.counts.iter().map(|count| u64::from(*count)).sum();
        let rank = ((total as f64 * share).ceil() as u64).clamp(1, total.max(1));
        let mut sum = 0;
        for (at, count) in self.counts.iter().enumerate() {
            sum += u64::from(*count);
            if sum >= rank {
                return Some(Duration::from_nanos(upper_bound(at)));
            }
        }
        None
    }
}

/// Linear up to `BUCKETS_PER_DOUBLING` units, then that many buckets for each doubling.
fn bucket(nanos: u64) -> usize {
    let units = nanos / UNIT_NANOS;
    if units < BUCKETS_PER_DOUBLING {
        return units as usize;
    }
    let doublings = u64::from(units.ilog2() - BUCKETS_PER_DOUBLING.ilog2());
    (BUCKETS_PER_DOUBLING * doublings + (units >> doublings)) as usize
}

/// The largest time that falls into a bucket.
fn upper_bound(bucket: usize) -> u64 {
    let bucket = bucket as u64;
    if bucket < BUCKETS_PER_DOUBLING {
        return (bucket + 1) * UNIT_NANOS - 1;
    }
    let doublings = bucket / BUCKETS_PER_DOUBLING - 1;
    let first = (bucket % BUCKETS_PER_DOUBLING + BUCKETS_PER_DOUBLING + 1) << doublings;
    first.saturating_mul(UNIT_NANOS).saturating_sub(1)
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Second {
    pub acked: u64,
    /// Records read during the load, by all consumers.
    pub read: u64,
    /// Records that failed or got no response.
    pub unacked: u64,
    /// From passing a record to the client until its ack.
    pub latency: Histogram,
}

/// Seconds without events may be missing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Figures {
    /// By second since the start.
    pub seconds: BTreeMap<u64, Second>,
}

impl Figures {
    pub(super) fn second(&mut self, nanos: u64) -> &mut Second {
        self.seconds.entry(nanos / 1_000_000_000).or_default()
    }

    /// The latency of all acks.
    pub fn latency(&self) -> Histogram {
        let mut all = Histogram::default();
        self.seconds.values().for_each(|second| all.merge(&second.latency));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_ordered_and_bound_their_values() {
        let mut last = 0;
        for nanos in (0..64).flat_map(|shift| [(1u64 << shift) - 1, 1 << shift, 3 << shift >> 1]) {
            let at = bucket(nanos);
            assert!(upper_bound(at) >= nanos, "{nanos} in {at}");
            assert!(at == 0 || upper_bound(at - 1) < nanos, "{nanos} in {at}");
            last = last.max(at);
        }
        assert!(last < 1000, "{last} buckets");
    }

    #[test]
    fn quantiles_are_exact_to_a_sixteenth() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.quantile(0.5), None);
        for millis in 1..=1000 {
            histogram.add(Duration::from_millis(millis), 1);
        }
        for (share, millis) in [(0.0, 1.0), (0.5, 500.0), (0.99, 990.0), (1.0, 1000.0)] {
            let found = histogram.quantile(share).unwrap().as_secs_f64() * 1000.0;
            assert!((millis..millis * 1.07).contains(&found), "{share}: {found}");
        }
        let mut twice = histogram.clone();
        twice.merge(&histogram);
        assert_eq!(twice.quantile(0.5), histogram.quantile(0.5));
    }
}
