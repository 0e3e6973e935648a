//! Forecasts when a disk will be full, from the decline of its free space. Pure: the time is an argument.

use std::collections::VecDeque;
use std::time::Duration;

use vltava_model::Time;

/// The length of the history. Retention frees space periodically, which must not look like a trend.
const WINDOW: Duration = Duration::from_secs(3_600);

/// The interval between stored samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);

/// The shortest history from which a rate is derived.
const HISTORY_MIN: Duration = Duration::from_secs(30);

/// A rate is extrapolated to this multiple of the time observed: an hour predicts a day, a minute does not.
const EXTRAPOLATION_MAX: u32 = 24;

/// The free space of a disk within the last hour.
#[derive(Clone, Debug, Default)]
pub struct FreeSpace {
    /// The oldest first.
    samples: VecDeque<(Time, u64)>,
    last: Option<(Time, u64)>,
}

impl FreeSpace {
    /// Records how many bytes can be written before the disk is full.
    pub fn measure(&mut self, free_bytes: u64, now: Time) {
        self.last = Some((now, free_bytes));
        if self.samples.back().is_none_or(|(at, _)| now.since(*at) >= SAMPLE_INTERVAL) {
            self.samples.push_back((now, free_bytes));
        }
        // Keep one sample older than the window, so that the window is always covered.
        while self.samples.get(1).is_some_and(|(at, _)| now.since(*at) >= WINDOW) {
            self.samples.pop_front();
        }
    }

    /// The time until the disk is full at the current rate; `None` if free space is not shrinking, or too
    /// slowly for a forecast.
    pub fn full_in(&self) -> Option<Duration> {
        let (began, before) = *self.samples.front()?;
        let (now, free_bytes) = self.last?;
        let passed = now.since(began);
        let used = before.checked_sub(free_bytes).filter(|used| *used > 0)?;
        let seconds = passed.as_secs_f64() * free_bytes as f64 / used as f64;
        let full_in = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
        (passed >= HISTORY_MIN && full_in <= EXTRAPOLATION_MAX * passed).then_some(full_in)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Time {
        Time::new(Duration::from_secs(seconds))
    }

    fn full_in(space: &FreeSpace) -> Option<u64> {
        space.full_in().map(|time| time.as_secs())
    }

    #[test]
    fn the_forecast_extrapolates_the_observed_rate() {
        let mut space = FreeSpace::default();
        assert_eq!(full_in(&space), None);
        space.measure(1_000, at(0));
        space.measure(990, at(10));
        assert_eq!(full_in(&space), None, "ten seconds are too short for a rate");
        space.measure(980, at(60));
        assert_eq!(full_in(&space), None, "a minute does not predict the next hour");
        space.measure(900, at(100));
        assert_eq!(full_in(&space), Some(900));
        space.measure(0, at(200));
        assert_eq!(full_in(&space), Some(0));
    }

    #[test]
    fn space_that_comes_and_goes_is_no_trend() {
        let mut space = FreeSpace::default();
        // A sawtooth: 60 bytes a minute, which retention frees every ten minutes.
        for minute in 0..240 {
            space.measure(10_000 - 60 * (minute % 10), at(minute * 60));
        }
        assert_eq!(full_in(&space), None);
        assert!(space.samples.len() <= 62, "{}", space.samples.len());
    }

    #[test]
    fn samples_older_than_an_hour_expire() {
        let mut space = FreeSpace::default();
        (0..60).for_each(|minute| space.measure(1_000_000 - 10_000 * minute, at(minute * 60)));
        assert_eq!(full_in(&space), Some(41 * 60));
        (60..130).for_each(|minute| space.measure(400_000, at(minute * 60)));
        assert_eq!(full_in(&space), None);
    }
}
