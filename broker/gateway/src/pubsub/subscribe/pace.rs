//! Chooses the size of a subscriber's window from the latency of its deliveries, one round at a time.
//!
//! A long latency has two possible causes. If it follows the size of the window, records are queueing in the
//! subscriber or on the link, and the window shrinks until they wait for about a second. If it stays the same, the
//! subscriber has concurrent handlers or acknowledges on a timer, and a larger window means more throughput. Only a
//! change of the size tells the two apart, so the size keeps moving.

use std::time::Duration;

/// The bytes take half a second on a link of 256 kbit/s.
const SIZE_MIN: Work = Work { records: 1, bytes: 16 << 10 };
/// The latency at which a window that causes queueing settles.
const LATENCY_TARGET: Duration = Duration::from_secs(1);
/// Below this latency the window shrinks in small steps, so that it leaves few concurrent handlers idle.
const LATENCY_EXCESSIVE: Duration = Duration::from_secs(30);
/// The work in one delivery.
const DELIVERY_TIME: Duration = Duration::from_millis(250);
/// The most growth in one round.
const GROWTH_MAX: f64 = 4.0;
/// The factor of the first growth after queueing. Each further one is its predecessor's square.
const FIRST_STEP: f64 = 1.5;
/// The latencies of loads that differ by less than this factor are too similar to be compared.
const COMPARABLE_RATIO: f64 = 1.3;

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Work {
    pub records: usize,
    pub bytes: usize,
}

impl Work {
    pub fn combine(self, other: Self, combine: impl Fn(usize, usize) -> usize) -> Self {
        Self { records: combine(self.records, other.records), bytes: combine(self.bytes, other.bytes) }
    }

    pub fn plus(self, other: Self) -> Self {
        self.combine(other, usize::saturating_add)
    }

    pub fn minus(self, other: Self) -> Self {
        self.combine(other, |a, b| a - b)
    }

    pub fn times(self, factor: f64) -> Self {
        Self {
            records: (self.records as f64 * factor) as usize,
            bytes: (self.bytes as f64 * factor) as usize,
        }
    }
}

/// What was observed with one size of the window.
#[derive(Clone, Copy, Default)]
pub struct Round {
    /// The most that was unacknowledged at once.
    pub load: Work,
    /// The longest time from a delivery to its acknowledgement.
    pub latency: Duration,
    /// Whether records had to wait for the window. Otherwise the round says nothing about a larger or smaller one.
    pub was_full: bool,
}

pub struct Pace {
    pub size: Work,
    pub delivery_size: Work,
    /// The round with which the next one of a different size is compared.
    reference: Option<Round>,
    is_queueing: bool,
    /// The factor of the next growth while nothing queues.
    step: f64,
}

impl Pace {
    pub fn new() -> Self {
        let delivery_size = SIZE_MIN.times(0.25);
        Self { size: SIZE_MIN, delivery_size, reference: None, is_queueing: false, step: 2.0 }
    }

    pub fn adjust(&mut self, round: Round) {
        let latency = round.latency.max(Duration::from_micros(1));
        let to_target = LATENCY_TARGET.div_duration_f64(latency);
        let size = if round.was_full {
            self.compare(Round { latency, ..round });
            let factor = if round.load.records == 1 {
                to_target.max(2.0)
            } else if !self.is_queueing {
                to_target.max(self.step)
            } else if to_target < 1.0 {
                // A latency just above the target may be the handler's own, which only a real change shows.
                let largest_step = if latency < LATENCY_EXCESSIVE { FIRST_STEP } else { GROWTH_MAX };
                to_target.clamp(1.0 / largest_step, 0.9)
            } else {
                to_target
            };
            self.step = self.step.powi(2).min(GROWTH_MAX);
            round.load.times(factor.min(GROWTH_MAX))
        } else {
            // A subscriber that keeps up earns the window for a later burst.
            let earned = self.size.plus(round.load.times(GROWTH_MAX));
            earned.combine(round.load.times(to_target), usize::min).combine(self.size, usize::max)
        };
        self.size = size.combine(SIZE_MIN, usize::max);
        let finished_in_time = round.load.times(DELIVERY_TIME.div_duration_f64(latency));
        self.delivery_size = finished_in_time.combine(self.size.times(0.25), usize::min);
    }

    /// Records are queueing if the latency has followed the load at least half way, on a logarithmic scale.
    fn compare(&mut self, round: Round) {
        let reference = *self.reference.get_or_insert(round);
        let load_change = (round.load.records as f64 / reference.load.records as f64).ln();
        let latency_change = round.latency.div_duration_f64(reference.latency).ln();
        let is_queueing = if load_change.abs() >= COMPARABLE_RATIO.ln() {
            latency_change / load_change >= 0.5
        } else if latency_change >= 2.0_f64.ln() {
            // The handler has become slower, perhaps while the window could not grow any more.
            true
        } else {
            return;
        };
        if std::mem::replace(&mut self.is_queueing, is_queueing) != is_queueing {
            self.step = FIRST_STEP;
        }
        self.reference = Some(round);
    }
}
