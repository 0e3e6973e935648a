//! How much is copied, at which rate, and how long the rest takes. Reads no clock: callers pass the time
//! since the beginning.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use serde::Serialize;

/// Topic and partition.
pub type PartitionName = (String, u32);

/// The rate is measured over this time, since the load on disks and networks changes.
const RATE_WINDOW: Duration = Duration::from_secs(30);

/// There is no rate before this time.
pub const MIN_WINDOW: Duration = Duration::from_secs(2);

/// The copies of a plan: for each partition its new replicas, as the broker and the size in bytes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CopyJob(pub BTreeMap<PartitionName, Vec<(u32, u64)>>);

/// Complete partitions and copied bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct CopiedAmount {
    pub partitions: usize,
    pub bytes: u64,
}

impl CopyJob {
    /// The whole amount.
    pub fn total(&self) -> CopiedAmount {
        self.copied(&BTreeSet::new(), |_, _| 0)
    }

    /// The amount that is copied while some partitions are still `under_way`. `held` returns the bytes that a
    /// new replica has.
    pub fn copied(
        &self,
        under_way: &BTreeSet<PartitionName>,
        held: impl Fn(&PartitionName, u32) -> u64,
    ) -> CopiedAmount {
        let mut done = CopiedAmount::default();
        for (name, copies) in &self.0 {
            let is_under_way = under_way.contains(name);
            done.partitions += usize::from(!is_under_way);
            let copied = |(broker, size): &(u32, u64)| match is_under_way {
                true => held(name, *broker).min(*size),
                false => *size,
            };
            done.bytes += copies.iter().map(copied).sum::<u64>();
        }
        done
    }
}

#[derive(Debug, Default)]
pub struct CopyRate(VecDeque<(Duration, u64)>);

impl CopyRate {
    /// Adds a measurement.
    pub fn record(&mut self, at: Duration, amount: u64) {
        while self.0.get(1).is_some_and(|(earlier, _)| *earlier + RATE_WINDOW <= at) {
            self.0.pop_front();
        }
        self.0.push_back((at, amount));
    }

    /// The present rate; `None` before there are enough measurements.
    pub fn per_second(&self) -> Option<u64> {
        let ((begun_at, before), (at, now)) = (self.0.front()?, self.0.back()?);
        let took = at.saturating_sub(*begun_at);
        (took >= MIN_WINDOW).then(|| rate(now.saturating_sub(*before), took))
    }
}

fn rate(amount: u64, took: Duration) -> u64 {
    let per_second = u128::from(amount) * 1000 / took.as_millis().max(1);
    u64::try_from(per_second).unwrap_or(u64::MAX)
}

/// How long an amount takes at a rate; `None` if it never ends.
pub fn time_for(amount: u64, per_second: u64) -> Option<Duration> {
    (per_second > 0 || amount == 0).then(|| Duration::from_secs(amount.div_ceil(per_second.max(1))))
}

/// How long it takes until every broker has sent its bytes at its throttle. `None` if one of them has no
/// throttle.
pub fn throttled_time(sent: &BTreeMap<u32, u64>, throttle: impl Fn(u32) -> Option<u64>) -> Option<Duration> {
    let times = sent
        .iter()
        .filter(|(_, bytes)| **bytes > 0)
        .map(|(broker, bytes)| time_for(*bytes, throttle(*broker)?));
    times.collect::<Option<Vec<_>>>().map(|times| times.into_iter().max().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(partition: u32) -> PartitionName {
        ("t".into(), partition)
    }

    #[test]
    fn complete_partitions_count_in_full_and_others_by_their_copied_bytes() {
        let job = CopyJob(BTreeMap::from([
            (name(0), vec![(1, 100), (2, 100)]),
            (name(1), vec![(1, 50)]),
            (name(2), Vec::new()),
        ]));
        assert_eq!(job.total(), CopiedAmount { partitions: 3, bytes: 250 });
        let under_way = BTreeSet::from([name(0), name(2)]);
        // A replica that has more than was planned, since records were written, counts with the planned size.
        let held = |_: &PartitionName, broker| if broker == 1 { 30 } else { 1000 };
        assert_eq!(job.copied(&under_way, held), CopiedAmount { partitions: 1, bytes: 30 + 100 + 50 });
    }

    #[test]
    fn the_rate_is_that_of_the_last_window() {
        let mut rate = CopyRate::default();
        let seconds = Duration::from_secs;
        rate.record(seconds(0), 0);
        rate.record(seconds(1), 500);
        assert_eq!(rate.per_second(), None, "it is too early");
        rate.record(seconds(10), 1000);
        assert_eq!(rate.per_second(), Some(100));
        for at in 11..=60 {
            rate.record(seconds(at), 1000);
        }
        assert_eq!(rate.per_second(), Some(0), "nothing came of late");
        rate.record(seconds(61), 0);
        assert_eq!(rate.per_second(), Some(0), "a copy began anew");
    }

    #[test]
    fn the_slowest_broker_decides_how_long_it_takes() {
        assert_eq!(time_for(101, 50), Some(Duration::from_secs(3)));
        assert_eq!((time_for(1, 0), time_for(0, 0)), (None, Some(Duration::ZERO)));
        let sent = BTreeMap::from([(1, 100), (2, 900), (3, 0)]);
        assert_eq!(throttled_time(&sent, |_| Some(10)), Some(Duration::from_secs(90)));
        assert_eq!(throttled_time(&sent, |broker| Some(broker.into())), Some(Duration::from_secs(450)));
        assert_eq!(throttled_time(&sent, |broker| (broker != 2).then_some(10)), None);
        assert_eq!(
            throttled_time(&sent, |broker| (broker != 3).then_some(10)),
            Some(Duration::from_secs(90))
        );
    }
}
