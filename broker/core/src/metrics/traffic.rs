//! Counters of client traffic. A request adds to counters that its partition already holds.
//!
//! Knows nothing of how the counters are exported; see [`super::topics`].

use std::array;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use vltava_model::Time;
use vltava_model::locking::MutexExt;

use super::Counter;
use super::load::Load;
use super::producers::RecentProducers;

/// The number of variants of [`Figure`].
pub const FIGURES: usize = 6;

/// One number for each [`Figure`].
pub type Figures = [u64; FIGURES];

/// What is counted of a topic.
#[derive(Clone, Copy, Debug)]
pub enum Figure {
    ProducedBatches,
    ProducedRecords,
    ProducedBytes,
    /// Reads of a partition by clients, including empty ones.
    Fetches,
    FetchedRecords,
    FetchedBytes,
}

/// The counters of one topic on this broker. Clones share them.
#[derive(Clone)]
pub struct TopicTraffic(Arc<TopicCounters>);

struct TopicCounters {
    topic: Arc<str>,
    figures: [Counter; FIGURES],
    producers: RecentProducers,
}

impl TopicTraffic {
    /// Counters that appear in no metrics by themselves.
    pub fn new(topic: Arc<str>) -> Self {
        Self(Arc::new(TopicCounters {
            topic,
            figures: array::from_fn(|_| Counter::default()),
            producers: RecentProducers::default(),
        }))
    }

    pub fn topic(&self) -> &Arc<str> {
        &self.0.topic
    }

    pub fn producers(&self) -> &RecentProducers {
        &self.0.producers
    }

    pub fn read(&self) -> Figures {
        self.0.figures.each_ref().map(Counter::get)
    }

    /// Whether this is the last clone, so that [`Self::read`] is final.
    pub(super) fn is_unique(&mut self) -> bool {
        Arc::get_mut(&mut self.0).is_some()
    }

    fn add(&self, figure: Figure, by: u64) {
        self.0.figures[figure as usize].add(by);
    }
}

#[cfg(test)]
impl From<&str> for TopicTraffic {
    fn from(topic: &str) -> Self {
        Self::new(topic.into())
    }
}

/// The counters of one partition, and those of its topic.
pub struct Traffic {
    /// Replaced when the topic is deleted or restored.
    topic: ArcSwap<TopicTraffic>,
    bytes: Counter,
    fetches: Counter,
    /// Set while this broker leads the partition.
    leading: Mutex<Option<LeaderStats>>,
}

/// Periodic measurements while this broker leads a partition.
struct LeaderStats {
    load: Load,
    begun_at: Time,
    /// The fetch count at the last measurement, and the time of the measurement that last saw it change.
    fetches: (u64, Time),
    now: Time,
}

impl LeaderStats {
    fn measure(&mut self, bytes: u64, fetches: u64, now: Time) {
        self.load.measure(bytes, now);
        if self.fetches.0 != fetches {
            self.fetches = (fetches, now);
        }
        self.now = now;
    }
}

impl Traffic {
    pub fn of(topic: TopicTraffic) -> Self {
        let topic = ArcSwap::from_pointee(topic);
        Self { topic, bytes: Counter::default(), fetches: Counter::default(), leading: Mutex::default() }
    }

    pub fn topic(&self) -> Guard<Arc<TopicTraffic>> {
        self.topic.load()
    }

    /// Counts in another topic from now on.
    pub fn set_topic(&self, topic: TopicTraffic) {
        self.topic.store(Arc::new(topic));
    }

    /// Counts a batch that a client appended.
    pub fn produced(&self, records: u32, bytes: usize) {
        let topic = self.topic();
        topic.add(Figure::ProducedBatches, 1);
        topic.add(Figure::ProducedRecords, records.into());
        topic.add(Figure::ProducedBytes, bytes as u64);
        self.bytes.add(bytes as u64);
    }

    /// Counts a client's fetch.
    pub fn fetched(&self, records: u64, bytes: usize) {
        let topic = self.topic();
        topic.add(Figure::Fetches, 1);
        self.fetches.add(1);
        if bytes == 0 {
            return;
        }
        topic.add(Figure::FetchedRecords, records);
        topic.add(Figure::FetchedBytes, bytes as u64);
        self.bytes.add(bytes as u64);
    }

    /// Counts the fetches of a session that skipped this partition because it had nothing new.
    pub fn skipped(&self, fetches: u64) {
        if fetches > 0 {
            self.topic().add(Figure::Fetches, fetches);
        }
    }

    /// Counts what a search scanned. A search is no sign of a consumer, and too brief to justify moving leaders.
    pub fn searched(&self, records: u64, bytes: u64) {
        let topic = self.topic();
        topic.add(Figure::FetchedRecords, records);
        topic.add(Figure::FetchedBytes, bytes);
    }

    /// Called periodically by the shard. Load is measured only on the leader.
    pub fn measure(&self, is_leader: bool, now: Time) {
        let mut leading = self.leading();
        let bytes = self.bytes.get();
        let fetches = self.fetches.get();
        let begin =
            || LeaderStats { load: Load::begin(bytes, now), begun_at: now, fetches: (fetches, now), now };
        match &mut *leading {
            Some(leading) if is_leader => leading.measure(bytes, fetches, now),
            _ => *leading = is_leader.then(begin),
        }
    }

    /// The recent rate of client writes and reads, as of the last measurement; 0 unless this broker leads.
    pub fn bytes_per_second(&self) -> u64 {
        self.leading().as_ref().map_or(0, |leading| leading.load.bytes_per_second())
    }

    /// For how long [`Self::bytes_per_second`] has been measured; zero unless this broker leads.
    pub fn measured_for(&self) -> Duration {
        self.leading().as_ref().map_or(Duration::ZERO, |leading| leading.now.since(leading.begun_at))
    }

    /// The time since the last fetch, as of the last measurement; zero unless this broker leads.
    pub fn time_since_fetch(&self) -> Duration {
        self.leading().as_ref().map_or(Duration::ZERO, |leading| leading.now.since(leading.fetches.1))
    }

    /// The fields are independent of each other, so poisoning is ignored.
    fn leading(&self) -> MutexGuard<'_, Option<LeaderStats>> {
        self.leading.locked()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leader_has_a_load() {
        let traffic = Traffic::of("t".into());
        let at = |seconds| Time::new(Duration::from_secs(seconds));
        traffic.produced(1, 1_000);
        traffic.measure(true, at(0));
        traffic.produced(1, 3_000);
        traffic.fetched(1, 17_000);
        traffic.measure(true, at(20));
        assert_eq!(traffic.bytes_per_second(), 1_000);
        traffic.measure(false, at(25));
        assert_eq!(traffic.bytes_per_second(), 0);
        // The average restarts with the leadership.
        traffic.measure(true, at(30));
        traffic.fetched(1, 40_000);
        traffic.measure(true, at(50));
        assert_eq!((traffic.bytes_per_second(), traffic.measured_for().as_secs()), (2_000, 20));
    }

    #[test]
    fn the_time_since_the_last_fetch_is_measured() {
        let traffic = Traffic::of("t".into());
        let at = |seconds| Time::new(Duration::from_secs(seconds));
        let time_since_fetch = |seconds| {
            traffic.measure(true, at(seconds));
            traffic.time_since_fetch().as_secs()
        };
        assert_eq!((time_since_fetch(10), time_since_fetch(25)), (0, 15));
        // An empty fetch also shows that a consumer is there.
        traffic.fetched(0, 0);
        assert_eq!((time_since_fetch(30), time_since_fetch(70)), (0, 40));
        traffic.measure(false, at(80));
        assert_eq!(traffic.time_since_fetch(), Duration::ZERO);
    }
}
