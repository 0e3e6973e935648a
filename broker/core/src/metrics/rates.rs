//! The last ten minutes of this broker's traffic by topic and client, and of its groups' lag. Pure: samples
//! and the time are arguments.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use vltava_transport::RecordBytes;

use super::history::{History, STEP_MS, Series, Step};
use super::traffic::{Figure, Figures};

// A series takes at most 2.6 KB, so all of them 65 MB.
const TOPICS_MAX: usize = 10_000;
const CLIENTS_MAX: usize = 5_000;
const GROUPS_MAX: usize = 10_000;

/// The trend of a lag is that of a minute.
const TREND_STEPS: u32 = 12;

/// The shortest time from which a trend is derived: lag is measured every other step.
const TREND_STEPS_MIN: u32 = 4;

/// The default of `auto.commit.interval.ms`. A steady lag varies by what a group reads in this time.
const COMMIT_INTERVAL_SECONDS: f32 = 5.0;

/// Written bytes, read bytes, written records and read records, per second.
pub type TrafficSeries = Series<4>;

/// The lag, and committed records per second.
pub type LagSeries = Series<2>;

/// A client, however many connections it has.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ClientKey {
    pub principal: Arc<str>,
    pub client_id: Arc<str>,
    pub host: IpAddr,
}

/// What has happened since the last sample.
#[derive(Default)]
pub struct RateSample {
    pub elapsed: Duration,
    pub topics: Vec<(Arc<str>, Figures)>,
    /// One entry for each connection.
    pub clients: Vec<(ClientKey, RecordBytes)>,
    /// The figures of a [`LagSeries`].
    pub groups: Vec<(Arc<str>, [f32; 2])>,
}

pub struct Rates {
    /// The last step that was recorded.
    pub newest: Step,
    pub total: TrafficSeries,
    pub topics: History<Arc<str>, 4>,
    pub clients: History<ClientKey, 4>,
    pub groups: History<Arc<str>, 2>,
}

impl Default for Rates {
    fn default() -> Self {
        Self {
            newest: 0,
            total: Series::default(),
            topics: History::new(TOPICS_MAX),
            clients: History::new(CLIENTS_MAX),
            groups: History::new(GROUPS_MAX),
        }
    }
}

impl Rates {
    /// Records a sample that ends with `step`. One that is late is spread over the steps that it covers.
    pub fn record(&mut self, step: Step, sample: RateSample) {
        let seconds = sample.elapsed.as_secs_f32().max(STEP_MS as f32 / 1000.0 / 2.0);
        let by_duration = (seconds * 1000.0 / STEP_MS as f32).round().max(1.0) as Step;
        // All steps since the last sample, unless the clock has jumped.
        let by_clock =
            step.checked_sub(self.newest).filter(|steps| (1..=by_duration.saturating_add(1)).contains(steps));
        let covered = by_clock.unwrap_or(by_duration);
        let steps = step.saturating_sub(covered - 1)..=step;
        let mut total = [0.0; 4];
        let topics = sample.topics.into_iter().map(|(topic, figures)| {
            let figures = [
                Figure::ProducedBytes,
                Figure::FetchedBytes,
                Figure::ProducedRecords,
                Figure::FetchedRecords,
            ]
            .map(|figure| figures[figure as usize] as f32 / seconds);
            total.iter_mut().zip(figures).for_each(|(total, figure)| *total += figure);
            (topic, figures)
        });
        self.topics.record(steps.clone(), topics);
        self.total.record(steps.clone(), total);
        let mut clients: BTreeMap<ClientKey, [f32; 4]> = BTreeMap::new();
        for (client, bytes) in sample.clients {
            let [written, read, ..] = clients.entry(client).or_default();
            *written += bytes.produced as f32 / seconds;
            *read += bytes.fetched as f32 / seconds;
        }
        self.clients.record(steps.clone(), clients);
        self.groups.record(steps, sample.groups);
        self.newest = step;
    }

    pub const fn is_partial(&self) -> bool {
        self.topics.is_partial() || self.clients.is_partial() || self.groups.is_partial()
    }
}

/// By how many records a second a lag has grown within the last minute: 0 if the pauses between commits
/// explain the change, and `None` if it has not been watched for long enough.
pub fn lag_growth(series: &LagSeries, until: Step) -> Option<f32> {
    let recent = || series.recent(until, TREND_STEPS + 1);
    let (last_step, [last, _]) = recent().next()?;
    let (first_step, [first, _]) = recent().last()?;
    let steps = last_step - first_step;
    let committed = recent().map(|(_, [_, committed])| committed).fold(0.0, f32::max);
    let is_steady = (last - first).abs() <= committed * COMMIT_INTERVAL_SECONDS;
    let seconds = steps as f32 * STEP_MS as f32 / 1000.0;
    (steps >= TREND_STEPS_MIN).then(|| if is_steady { 0.0 } else { (last - first) / seconds })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn produced(topic: &str, records: u64, bytes: u64) -> (Arc<str>, Figures) {
        let mut figures = Figures::default();
        figures[Figure::ProducedRecords as usize] = records;
        figures[Figure::ProducedBytes as usize] = bytes;
        (topic.into(), figures)
    }

    #[test]
    fn counts_become_rates_and_the_connections_of_a_client_are_added_up() {
        let client =
            ClientKey { principal: "User:a".into(), client_id: "app".into(), host: [10, 0, 0, 1].into() };
        let connection = |produced, fetched| (client.clone(), RecordBytes { produced, fetched });
        let sample = RateSample {
            elapsed: Duration::from_secs(5),
            topics: vec![produced("a", 10, 5_000), produced("b", 5, 500)],
            clients: vec![connection(5_000, 0), connection(500, 50)],
            groups: Vec::new(),
        };
        let mut rates = Rates::default();
        rates.record(1000, sample);
        assert_eq!(rates.topics.get("a").unwrap().mean(1000, 1), [1_000.0, 0.0, 2.0, 0.0]);
        assert_eq!(rates.total.mean(1000, 1), [1_100.0, 0.0, 3.0, 0.0]);
        assert_eq!(rates.clients.get(&client).unwrap().mean(1000, 1), [1_100.0, 10.0, 0.0, 0.0]);
    }

    #[test]
    fn a_late_sample_is_no_peak() {
        let mut rates = Rates::default();
        let topics = vec![produced("a", 0, 15_000)];
        rates.record(1000, RateSample { elapsed: Duration::from_secs(15), topics, ..RateSample::default() });
        assert_eq!(rates.total.values(0, 1000)[116..], [0.0, 1_000.0, 1_000.0, 1_000.0]);
        let sample = RateSample {
            elapsed: Duration::from_secs(7),
            topics: vec![produced("a", 0, 14_000)],
            ..RateSample::default()
        };
        rates.record(1002, sample);
        assert_eq!(rates.total.values(0, 1002)[117..], [1_000.0, 2_000.0, 2_000.0], "and leaves no gap");
    }

    fn growth(lags: &[f32], committed: f32) -> Option<f32> {
        let mut series = LagSeries::default();
        (1000..).zip(lags).for_each(|(step, lag)| series.record(step..=step, [*lag, committed]));
        lag_growth(&series, 999 + lags.len() as Step)
    }

    #[test]
    fn a_trend_is_more_than_the_pauses_between_commits_explain() {
        assert_eq!(growth(&[0.0, 500.0, 1_000.0], 0.0), None, "too soon");
        assert_eq!(growth(&[0.0, 500.0, 1_000.0, 1_500.0, 2_000.0], 0.0), Some(100.0));
        assert_eq!(growth(&[9_000.0, 8_000.0, 7_000.0, 6_000.0, 5_000.0], 300.0), Some(-200.0));
        assert_eq!(growth(&[10.0, 200.0, 300.0, 400.0, 490.0], 100.0), Some(0.0));
        let past = [[0.0; 20].as_slice(), &[7_000.0; 13]].concat();
        assert_eq!(growth(&past, 0.0), Some(0.0), "it grew more than a minute ago");
    }
}
