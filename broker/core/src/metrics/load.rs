//! The recent rate in bytes per second, from a monotonic total. Pure: the time is an argument.

use std::time::Duration;

use vltava_model::Time;

/// The time constant: bytes of this age weigh about a third of new ones.
const TIME_CONSTANT: Duration = Duration::from_secs(300);

/// The shortest time that bytes are averaged over, so that a burst does not look like a rate.
const AVERAGING_MIN: Duration = Duration::from_secs(10);

/// An exponentially weighted moving average.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    total: u64,
    at: Time,
    bytes: f64,
    seconds: f64,
}

impl Load {
    /// Counts what is added to `total` from now on.
    pub const fn begin(total: u64, now: Time) -> Self {
        Self { total, at: now, bytes: 0.0, seconds: 0.0 }
    }

    pub fn measure(&mut self, total: u64, now: Time) {
        let passed = now.since(self.at).as_secs_f64();
        let time_constant = TIME_CONSTANT.as_secs_f64();
        let decay = (-passed / time_constant).exp();
        // Assume that the new bytes arrived evenly, so that the result does not depend on how often this is
        // called.
        let seconds = time_constant * (1.0 - decay);
        let weight = if passed > 0.0 { seconds / passed } else { 1.0 };
        self.bytes = self.bytes * decay + total.saturating_sub(self.total) as f64 * weight;
        self.seconds = self.seconds * decay + seconds;
        (self.total, self.at) = (total, now);
    }

    /// Bytes a second, as of the last measurement.
    pub fn bytes_per_second(&self) -> u64 {
        (self.bytes / self.seconds.max(AVERAGING_MIN.as_secs_f64())).round() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Time {
        Time::new(Duration::from_secs(seconds))
    }

    fn measured(load: &mut Load, total: u64, now: Time) -> u64 {
        load.measure(total, now);
        load.bytes_per_second()
    }

    /// Measures every five seconds while `rate` bytes come each second; the last result.
    fn run(load: &mut Load, rate: u64, from: u64, to: u64) -> u64 {
        for now in (from + 5..=to).step_by(5) {
            load.measure(load.total + 5 * rate, at(now));
        }
        load.bytes_per_second()
    }

    #[test]
    fn a_steady_rate_is_known_soon_and_stays() {
        let mut load = Load::begin(7_000_000, at(100));
        assert_eq!(measured(&mut load, 7_000_000, at(100)), 0);
        assert_eq!(run(&mut load, 1_000, 100, 115), 1_000);
        assert_eq!(run(&mut load, 1_000, 115, 5_000), 1_000);
    }

    #[test]
    fn a_burst_is_not_taken_for_a_rate() {
        let mut load = Load::begin(0, at(0));
        assert_eq!(measured(&mut load, 1_000, Time::new(Duration::from_millis(1))), 100);
        assert!(measured(&mut load, 1_000, at(100)) < 10);
    }

    #[test]
    fn past_traffic_decays_within_minutes() {
        let mut load = Load::begin(0, at(0));
        assert_eq!(run(&mut load, 1_000_000, 0, 3_600), 1_000_000);
        let soon = run(&mut load, 0, 3_600, 3_660);
        let later = run(&mut load, 0, 3_660, 4_500);
        assert!((800_000..850_000).contains(&soon), "{soon} after a minute");
        assert!((40_000..60_000).contains(&later), "{later} after a quarter of an hour");
        assert_eq!(run(&mut load, 0, 4_500, 4_500 + 7_200), 0);
    }

    #[test]
    fn it_does_not_matter_how_often_it_is_measured() {
        let mut often = Load::begin(0, at(0));
        let mut seldom = Load::begin(0, at(0));
        run(&mut often, 1_000, 0, 600);
        seldom.measure(600_000, at(600));
        assert_eq!((often.bytes_per_second(), seldom.bytes_per_second()), (1_000, 1_000));
        let often = run(&mut often, 0, 600, 900);
        let seldom = measured(&mut seldom, 600_000, at(900));
        assert_eq!((often, seldom), (335, 335));
    }
}
