//! The periods that the cluster has not seen pass, so that state which was stored by a slow clock does not expire early.
//!
//! After a restart, nothing tells a corrected clock from a cluster that was switched off. Both leave a gap between two
//! records of the time, and a long gap does not count towards the age of offsets and transactional ids.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use vltava_model::Level;
use vltava_proto::v1::{ClockGap, ClockRecord, MetadataRecord};

use super::Image;
use crate::error::RecordError;
use crate::record;

const HOUR_MS: i64 = 3_600_000;

/// How far the time moves before it is recorded again.
const RECORD_INTERVAL_MS: i64 = HOUR_MS;

/// Longer than the interval, so that a running cluster has no gaps.
const GAP_MIN_MS: i64 = 2 * RECORD_INTERVAL_MS;

/// A shorter gap is taken for downtime, unless it is as long as the lifetime in question. Otherwise a cluster that is
/// off every night would keep everything several times too long.
const LONG_GAP_MS: i64 = 7 * 24 * HOUR_MS;

/// Beyond this, the shortest gap is forgotten.
const GAPS_MAX: usize = 64;

/// All times are in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClockHistory {
    time_ms: i64,
    /// The oldest comes first.
    gaps: Vec<Range<i64>>,
}

fn length_ms(gap: &Range<i64>) -> i64 {
    gap.end.saturating_sub(gap.start)
}

impl ClockHistory {
    fn at(&self, now_ms: i64) -> Self {
        let mut gaps = self.gaps.clone();
        gaps.push(self.time_ms..now_ms);
        // If the time has gone back, what it skipped before is yet to come.
        gaps.iter_mut().for_each(|gap| gap.end = gap.end.min(now_ms));
        gaps.retain(|gap| length_ms(gap) >= GAP_MIN_MS);
        if gaps.len() > GAPS_MAX
            && let Some(shortest) = (0..gaps.len()).min_by_key(|index| length_ms(&gaps[*index]))
        {
            gaps.remove(shortest);
        }
        Self { time_ms: now_ms, gaps }
    }

    pub(crate) fn to_record(&self) -> MetadataRecord {
        let gaps = self.gaps.iter().map(|gap| ClockGap { start_ms: gap.start, end_ms: gap.end }).collect();
        record::clock(ClockRecord { time_ms: self.time_ms, gaps })
    }
}

impl Image {
    /// The recorded gaps, the oldest first.
    pub fn clock_gaps_ms(&self) -> &[Range<i64>] {
        match &self.clock_history {
            Some(history) => &history.gaps,
            None => &[],
        }
    }

    /// The record of the brokers' time, if one is due.
    pub fn next_clock_record(&self, now_ms: i64) -> Option<MetadataRecord> {
        if self.level() < Level::CLOCK_CORRECTIONS {
            return None;
        }
        let Some(history) = &self.clock_history else {
            return Some(ClockHistory { time_ms: now_ms, gaps: Vec::new() }.to_record());
        };
        let is_due = now_ms.abs_diff(history.time_ms) >= RECORD_INTERVAL_MS.unsigned_abs();
        is_due.then(|| history.at(now_ms).to_record())
    }

    /// The time by which state with this `lifetime` expires: `now_ms` without the long gaps in the last lifetime. That
    /// includes a gap which the controller has yet to record.
    pub fn expiry_time_ms(&self, now_ms: i64, lifetime: Duration) -> i64 {
        let Some(history) = &self.clock_history else { return now_ms };
        let lifetime_ms = i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX);
        let mut time_ms = now_ms;
        for gap in history.at(now_ms).gaps.iter().rev() {
            let is_long = length_ms(gap) >= lifetime_ms.min(LONG_GAP_MS);
            if is_long && gap.end > time_ms.saturating_sub(lifetime_ms) {
                time_ms = time_ms.saturating_sub(length_ms(gap));
            }
        }
        time_ms
    }

    pub(super) fn replay_clock(&mut self, record: &ClockRecord) -> Result<(), RecordError> {
        let level = self.level();
        if level < Level::CLOCK_CORRECTIONS {
            let what = "the cluster's time";
            return Err(RecordError::TooEarly { what, needs: Level::CLOCK_CORRECTIONS, level });
        }
        let gaps = record.gaps.iter().map(|gap| gap.start_ms..gap.end_ms).collect();
        self.clock_history = Some(Arc::new(ClockHistory { time_ms: record.time_ms, gaps }));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{ClusterId, MetadataOffset};

    use super::*;

    const DAY_MS: i64 = 24 * HOUR_MS;
    const WEEK: Duration = Duration::from_secs(7 * 86_400);
    const YEAR: Duration = Duration::from_secs(365 * 86_400);

    fn new_cluster(level: Level) -> Image {
        let records = [record::cluster(ClusterId::new(5)), record::level(level)];
        Image::empty().replayed(MetadataOffset::ZERO, &records).unwrap()
    }

    /// A cluster whose controller has seen these days.
    fn after_days(days: impl IntoIterator<Item = i64>) -> Image {
        days.into_iter().fold(new_cluster(Level::HIGHEST), |image, day| {
            let record = image.next_clock_record(day * DAY_MS).unwrap();
            image.replayed(image.offset(), &[record]).unwrap()
        })
    }

    fn expiry_day(image: &Image, day: i64, lifetime: Duration) -> i64 {
        image.expiry_time_ms(day * DAY_MS, lifetime) / DAY_MS
    }

    #[test]
    fn a_long_gap_adds_nothing_to_ages_whether_or_not_it_is_recorded() {
        assert_eq!(expiry_day(&after_days([0]), 1_000, WEEK), 0);
        let image = after_days([0, 1_000, 1_003]);
        assert_eq!([1_003, 1_006, 1_007].map(|day| expiry_day(&image, day, WEEK)), [3, 6, 1_007]);
        assert_eq!(expiry_day(&image, 1_007, YEAR), 7);
        assert_eq!(Image::from_snapshot(&image.to_snapshot()).unwrap(), image);
    }

    #[test]
    fn a_short_gap_counts_as_time_unless_the_lifetime_is_shorter() {
        let image = after_days([0, 5]);
        assert_eq!([WEEK, YEAR, WEEK / 7].map(|lifetime| expiry_day(&image, 5, lifetime)), [5, 5, 0]);
    }

    #[test]
    fn clocks_that_were_ahead_leave_no_gap() {
        assert_eq!(expiry_day(&after_days([10, 1_000, 11]), 11, WEEK), 11);
    }

    #[test]
    fn many_short_gaps_do_not_displace_a_long_one() {
        let image = after_days([0].into_iter().chain(1_000..1_100));
        assert_eq!(image.clock_gaps_ms().len(), GAPS_MAX);
        assert_eq!(expiry_day(&image, 1_100, YEAR), 100);
    }

    #[test]
    fn the_time_is_recorded_hourly_and_only_from_its_level() {
        let image = after_days([0]);
        assert!(image.next_clock_record(HOUR_MS - 1).is_none());
        let record = image.next_clock_record(HOUR_MS).unwrap();
        let old = new_cluster(Level::REVERT_DETECTION);
        assert!(old.next_clock_record(0).is_none() && old.replayed(old.offset(), &[record]).is_err());
    }
}
