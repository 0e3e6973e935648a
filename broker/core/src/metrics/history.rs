//! Ten minutes of figures for each of many keys, in bounded memory. Pure: the time is an argument.

use std::borrow::Borrow;
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

/// The length of a step.
pub const STEP_MS: i64 = 5_000;

/// How many steps are kept.
pub const STEPS: u32 = 120;

/// The number of a step since 1970. Brokers agree on the time, so their steps can be added up.
pub type Step = u32;

/// The last step that is over at `time_ms`.
pub fn step_ended_by(time_ms: i64) -> Step {
    // Leaves room to count back a whole history.
    Step::try_from(time_ms / STEP_MS - 1).unwrap_or_default().max(STEPS)
}

pub fn end_ms(step: Step) -> i64 {
    (i64::from(step) + 1) * STEP_MS
}

/// The figures of one key, the oldest first. Steps in which nothing happened take no memory.
#[derive(Clone, Debug, Default)]
pub struct Series<const N: usize>(VecDeque<(Step, [f32; N])>);

impl<const N: usize> Series<N> {
    /// Sets the figures of steps, and forgets later ones: the clock may have been set back.
    pub fn record(&mut self, steps: RangeInclusive<Step>, figures: [f32; N]) {
        while self.0.back().is_some_and(|(step, _)| step >= steps.start()) {
            self.0.pop_back();
        }
        self.expire(*steps.end());
        let first = (*steps.start()).max(first_kept(*steps.end()));
        self.0.extend((first..=*steps.end()).map(|step| (step, figures)));
    }

    fn expire(&mut self, now: Step) {
        while self.0.front().is_some_and(|(step, _)| *step < first_kept(now)) {
            self.0.pop_front();
        }
        while self.0.back().is_some_and(|(step, _)| *step > now) {
            self.0.pop_back();
        }
    }

    /// The recorded ones of the last `count` steps up to `until`, the newest first.
    pub fn recent(&self, until: Step, count: u32) -> impl Iterator<Item = (Step, [f32; N])> {
        let up_to = self.0.iter().rev().skip_while(move |(step, _)| *step > until);
        up_to.take_while(move |(step, _)| until - step < count).copied()
    }

    /// The mean of the last `count` steps up to `until`.
    pub fn mean(&self, until: Step, count: u32) -> [f32; N] {
        let mut mean = [0.0; N];
        for (_, figures) in self.recent(until, count) {
            mean.iter_mut().zip(figures).for_each(|(mean, figure)| *mean += figure / count as f32);
        }
        mean
    }

    /// One figure of all [`STEPS`] steps up to `until`, the oldest first; 0 where none was recorded.
    pub fn values(&self, figure: usize, until: Step) -> Vec<f32> {
        let mut values = vec![0.0; STEPS as usize];
        for (step, figures) in self.recent(until, STEPS) {
            values[(STEPS - 1 - (until - step)) as usize] = figures[figure];
        }
        values
    }
}

fn first_kept(now: Step) -> Step {
    now.saturating_sub(STEPS - 1)
}

/// The series of the keys that had figures within the last ten minutes.
#[derive(Debug)]
pub struct History<K, const N: usize> {
    series: BTreeMap<K, Series<N>>,
    keys_max: usize,
    /// Whether the last step had figures for more than `keys_max` keys.
    is_partial: bool,
}

impl<K: Ord, const N: usize> History<K, N> {
    pub const fn new(keys_max: usize) -> Self {
        Self { series: BTreeMap::new(), keys_max, is_partial: false }
    }

    /// Records the figures of all keys that have any. With too many keys, those with the largest current
    /// figures stay.
    pub fn record(&mut self, steps: RangeInclusive<Step>, all: impl IntoIterator<Item = (K, [f32; N])>) {
        let now = *steps.end();
        let mut count = 0;
        for (key, figures) in all {
            self.series.entry(key).or_default().record(steps.clone(), figures);
            count += 1;
        }
        self.is_partial = count > self.keys_max;
        self.series.retain(|_, series| {
            series.expire(now);
            !series.0.is_empty()
        });
        if self.series.len() > self.keys_max {
            let weigh =
                |(key, series): (K, Series<N>)| (series.mean(now, 2).iter().sum::<f32>(), key, series);
            let mut all: Vec<_> = std::mem::take(&mut self.series).into_iter().map(weigh).collect();
            all.select_nth_unstable_by(self.keys_max, |a, b| b.0.total_cmp(&a.0));
            all.truncate(self.keys_max);
            self.series = all.into_iter().map(|(_, key, series)| (key, series)).collect();
        }
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&Series<N>>
    where
        K: Borrow<Q>,
    {
        self.series.get(key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&K, &Series<N>)> {
        self.series.iter()
    }

    pub const fn is_partial(&self) -> bool {
        self.is_partial
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_without_figures_are_zero_and_old_ones_are_forgotten() {
        let mut series = Series::default();
        series.record(1000..=1000, [6.0]);
        series.record(1002..=1003, [2.0]);
        assert_eq!(series.values(0, 1004)[115..], [6.0, 0.0, 2.0, 2.0, 0.0]);
        assert_eq!(series.values(0, 1002)[117..], [6.0, 0.0, 2.0], "another broker asks for an earlier end");
        assert_eq!((series.mean(1003, 2), series.mean(1004, 2), series.mean(1005, 2)), ([2.0], [1.0], [0.0]));
        series.record(1121..=1121, [1.0]);
        assert_eq!(series.values(0, 1121)[..3], [2.0, 2.0, 0.0]);
        assert_eq!(series.0.len(), 3);
    }

    #[test]
    fn a_long_pause_and_a_clock_that_is_set_back_take_no_more_memory() {
        let mut series = Series::default();
        series.record(1000..=900_000, [1.0]);
        assert_eq!(series.0.len(), STEPS as usize);
        series.record(899_990..=899_990, [5.0]);
        assert_eq!(series.values(0, 899_991)[117..], [1.0, 5.0, 0.0]);
        assert_eq!(step_ended_by(i64::MIN), STEPS);
        assert_eq!(end_ms(step_ended_by(1_000_004_999)), 1_000_000_000);
    }

    #[test]
    fn of_too_many_keys_the_busiest_stay_and_silent_ones_go() {
        let mut history = History::new(3);
        let keys = |history: &History<u32, 1>| history.iter().map(|(key, _)| *key).collect::<Vec<_>>();
        history.record(1000..=1000, (1..=5).map(|key| (key, [key as f32])));
        assert_eq!((keys(&history), history.is_partial()), (vec![3, 4, 5], true));
        history.record(1001..=1001, [(9, [100.0]), (3, [3.0])]);
        assert_eq!((keys(&history), history.is_partial()), (vec![3, 5, 9], false));
        history.record(1120..=1120, []);
        assert_eq!(keys(&history), [3, 9]);
    }
}
