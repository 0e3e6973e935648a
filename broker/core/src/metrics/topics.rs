//! Client traffic by topic for `/metrics`: a series for each of the busiest topics, and one for all others.
//!
//! Each byte is counted in exactly one series. When a topic gets its own series, its earlier counts stay in
//! the shared one. When it loses its series, that value is kept for the next time. So no series ever
//! decreases, and the rates add up to the broker's.

use std::array;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use vltava_model::locking::MutexExt;
use vltava_node::metrics::{MetricValue, Sample};

use super::traffic::{FIGURES, Figure, Figures, TopicTraffic};

/// The label of all topics without their own series. Not a valid topic name.
pub const OTHERS: &str = "(others)";

/// Metric name and help of each [`Figure`], in its order: for the whole broker, then by topic.
const METRIC_NAMES: [[(&str, &str); 2]; FIGURES] = [
    [
        ("vltava_broker_produced_batches_total", "Batches appended by clients."),
        ("vltava_topic_produced_batches_total", "Batches appended by clients, by topic."),
    ],
    [
        ("vltava_broker_produced_records_total", "Records appended by clients."),
        ("vltava_topic_produced_records_total", "Records appended by clients, by topic."),
    ],
    [
        ("vltava_broker_produced_bytes_total", "Bytes appended by clients."),
        ("vltava_topic_produced_bytes_total", "Bytes appended by clients, by topic."),
    ],
    [
        ("vltava_broker_fetches_total", "Partition fetches by clients, including empty ones."),
        ("vltava_topic_fetches_total", "Reads of a partition by clients, by topic."),
    ],
    [
        ("vltava_broker_fetched_records_total", "Records read by clients."),
        ("vltava_topic_fetched_records_total", "Records read by clients, by topic."),
    ],
    [
        ("vltava_broker_fetched_bytes_total", "Bytes read by clients."),
        ("vltava_topic_fetched_bytes_total", "Bytes read by clients, by topic."),
    ],
];

/// The counters of all topics of which this broker has, or had, a replica.
pub struct TopicMetrics {
    /// The most topics with their own series.
    series_max: usize,
    table: Mutex<TopicTable>,
}

#[derive(Default)]
struct TopicTable {
    /// By name, so that a recreated topic continues its counters.
    topics: BTreeMap<Arc<str>, Topic>,
    /// How many of them have a series of their own.
    shown: usize,
    /// The totals of deleted topics.
    deleted: Figures,
    /// The part of those totals that is in [`OTHERS`].
    deleted_in_others: Figures,
}

struct Topic {
    traffic: TopicTraffic,
    series: Series,
    /// The totals at the last [`TopicMetrics::take_traffic`].
    taken: Figures,
}

/// The series that a topic's new traffic goes to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Series {
    /// The topic's own.
    Own {
        /// The topic's part of [`OTHERS`].
        in_others: Figures,
    },
    /// [`OTHERS`].
    Others {
        /// The last values of the topic's own series.
        own: Figures,
    },
}

struct Split {
    own: Figures,
    in_others: Figures,
}

fn sum(a: Figures, b: Figures) -> Figures {
    array::from_fn(|i| a[i] + b[i])
}

fn difference(a: Figures, b: Figures) -> Figures {
    array::from_fn(|i| a[i] - b[i])
}

impl Topic {
    fn is_shown(&self) -> bool {
        matches!(self.series, Series::Own { .. })
    }

    fn split(&self, total: Figures) -> Split {
        match self.series {
            Series::Own { in_others } => Split { own: difference(total, in_others), in_others },
            Series::Others { own } => Split { own, in_others: difference(total, own) },
        }
    }

    fn show(&mut self, is_shown: bool) {
        let Split { own, in_others } = self.split(self.traffic.read());
        self.series = if is_shown { Series::Own { in_others } } else { Series::Others { own } };
    }

    /// Bytes that clients wrote and read.
    fn bytes(&self) -> u64 {
        let figures = self.traffic.read();
        figures[Figure::ProducedBytes as usize] + figures[Figure::FetchedBytes as usize]
    }
}

impl TopicTable {
    /// Drops deleted topics once none of their partitions can add to the counters.
    fn forget(&mut self, exists: impl Fn(&str) -> bool) {
        let Self { topics, shown, deleted, deleted_in_others } = self;
        topics.retain(|name, topic| {
            if !topic.traffic.is_unique() || exists(name) {
                return true;
            }
            let total = topic.traffic.read();
            *deleted = sum(*deleted, total);
            *deleted_in_others = sum(*deleted_in_others, topic.split(total).in_others);
            *shown -= usize::from(topic.is_shown());
            false
        });
    }

    /// Gives the topics with the most bytes their own series. A topic needs twice the bytes of another to
    /// displace it; totals only grow, so two topics cannot keep swapping.
    fn choose(&mut self, series_max: usize) {
        if self.shown == self.topics.len() {
            return;
        }
        let (mut shown, mut others): (Vec<_>, Vec<_>) =
            self.topics.values_mut().map(|topic| (topic.bytes(), topic)).partition(|(_, it)| it.is_shown());
        shown.sort_unstable_by_key(|(bytes, _)| *bytes);
        let room = series_max - self.shown;
        if let (0, Some((least, _))) = (room, shown.first()) {
            // Usually this leaves nothing to sort.
            let least = least.saturating_mul(2);
            others.retain(|(bytes, _)| *bytes > least);
        }
        others.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        let mut others = others.into_iter();
        for (_, topic) in others.by_ref().take(room) {
            topic.show(true);
            self.shown += 1;
        }
        for ((less, out), (more, topic)) in shown.into_iter().zip(others) {
            if more <= less.saturating_mul(2) {
                return;
            }
            out.show(false);
            topic.show(true);
        }
    }
}

impl TopicMetrics {
    /// At most `series_max` topics get their own series.
    pub fn new(series_max: usize) -> Self {
        Self { series_max, table: Mutex::default() }
    }

    /// The counters of a topic, for its partitions.
    pub fn of(&self, name: &Arc<str>) -> TopicTraffic {
        let mut table = self.lock();
        if let Some(topic) = table.topics.get(name) {
            return topic.traffic.clone();
        }
        let nothing = Figures::default();
        let series = if table.shown < self.series_max {
            table.shown += 1;
            Series::Own { in_others: nothing }
        } else {
            Series::Others { own: nothing }
        };
        let traffic = TopicTraffic::new(name.clone());
        table.topics.insert(name.clone(), Topic { traffic: traffic.clone(), series, taken: nothing });
        traffic
    }

    /// `None` if this broker has no replica of the topic.
    pub fn get(&self, name: &str) -> Option<TopicTraffic> {
        self.lock().topics.get(name).map(|topic| topic.traffic.clone())
    }

    /// What was counted since the last call, for the topics of which clients wrote or read anything.
    pub fn take_traffic(&self) -> Vec<(Arc<str>, Figures)> {
        let mut table = self.lock();
        let new = table.topics.iter_mut().filter_map(|(name, topic)| {
            let total = topic.traffic.read();
            let new = difference(total, std::mem::replace(&mut topic.taken, total));
            let bytes = new[Figure::ProducedBytes as usize] + new[Figure::FetchedBytes as usize];
            (bytes > 0).then(|| (name.clone(), new))
        });
        new.collect()
    }

    /// Drops deleted topics, for brokers whose metrics are never scraped.
    pub fn forget(&self, exists: impl Fn(&str) -> bool) {
        self.lock().forget(exists);
    }

    pub fn samples(&self, exists: impl Fn(&str) -> bool) -> Vec<Sample> {
        let mut table = self.lock();
        table.forget(exists);
        table.choose(self.series_max);
        let mut broker = table.deleted;
        let mut others = table.deleted_in_others;
        let mut series: [Vec<(Vec<String>, f64)>; FIGURES] = Default::default();
        for (name, topic) in &table.topics {
            let total = topic.traffic.read();
            let Split { own, in_others } = topic.split(total);
            (broker, others) = (sum(broker, total), sum(others, in_others));
            if topic.is_shown() {
                for (values, own) in series.iter_mut().zip(own) {
                    values.push((vec![name.to_string()], own as f64));
                }
            }
        }
        drop(table);
        let figures = METRIC_NAMES.into_iter().zip(series).zip(broker.into_iter().zip(others));
        let samples = figures.flat_map(|((names, mut values), (broker, others))| {
            values.push((vec![OTHERS.to_owned()], others as f64));
            let shown =
                [MetricValue::Counter(broker as f64), MetricValue::Counters { labels: &["topic"], values }];
            names.into_iter().zip(shown).map(|((name, help), value)| Sample { name, help, value })
        });
        samples.collect()
    }

    /// Every update leaves the state consistent, so poisoning is ignored.
    fn lock(&self) -> MutexGuard<'_, TopicTable> {
        self.table.locked()
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::metrics::traffic::Traffic;

    /// The broker's bytes read by clients, and those of each series.
    fn fetched(topics: &TopicMetrics, exists: impl Fn(&str) -> bool) -> (f64, BTreeMap<String, f64>) {
        let samples = topics.samples(exists);
        let value = |name| &samples.iter().find(|sample| sample.name == name).unwrap().value;
        let MetricValue::Counter(broker) = value("vltava_broker_fetched_bytes_total") else {
            panic!("a counter")
        };
        let MetricValue::Counters { values, .. } = value("vltava_topic_fetched_bytes_total") else {
            panic!("one for each topic")
        };
        (*broker, values.iter().map(|(labels, value)| (labels[0].clone(), *value)).collect())
    }

    fn topic(topics: &TopicMetrics, name: &str) -> Traffic {
        Traffic::of(topics.of(&name.into()))
    }

    #[test]
    fn each_figure_has_its_names() {
        let topics = TopicMetrics::new(9);
        let orders = topic(&topics, "orders");
        orders.produced(3, 100);
        orders.produced(4, 10);
        topic(&topics, "orders").fetched(5, 1_000);
        orders.fetched(0, 0);
        let samples = topics.samples(|_| true);
        let expected = [
            ("produced_batches", 2.0),
            ("produced_records", 7.0),
            ("produced_bytes", 110.0),
            ("fetches", 2.0),
            ("fetched_records", 5.0),
            ("fetched_bytes", 1_000.0),
        ];
        assert_eq!(samples.len(), 2 * expected.len());
        for (samples, (figure, count)) in samples.chunks(2).zip(expected) {
            assert_eq!(samples[0].name, format!("vltava_broker_{figure}_total"));
            assert_eq!(samples[0].value, MetricValue::Counter(count));
            assert_eq!(samples[1].name, format!("vltava_topic_{figure}_total"));
            let values = vec![(vec!["orders".to_owned()], count), (vec![OTHERS.to_owned()], 0.0)];
            assert_eq!(samples[1].value, MetricValue::Counters { labels: &["topic"], values });
        }
    }

    #[test]
    fn the_busiest_topics_have_the_series() {
        let topics = TopicMetrics::new(2);
        let all: Vec<_> = ["a", "b", "c", "d"].iter().map(|name| topic(&topics, name)).collect();
        let names = |topics: &TopicMetrics| fetched(topics, |_| true).1.into_keys().collect::<Vec<_>>();
        assert_eq!(names(&topics), [OTHERS, "a", "b"]);
        all[0].fetched(1, 10);
        all[3].fetched(1, 5);
        assert_eq!(names(&topics), [OTHERS, "a", "d"]);
        // More than another one's bytes, but not twice as many.
        all[1].fetched(1, 10);
        assert_eq!(names(&topics), [OTHERS, "a", "d"]);
        all[1].fetched(1, 1);
        assert_eq!(names(&topics), [OTHERS, "a", "b"]);
        // Traffic from before "b" and "d" had their own series stays in the shared one.
        all[1].fetched(1, 100);
        let (broker, series) = fetched(&topics, |_| true);
        assert_eq!((broker, series["b"], series[OTHERS]), (126.0, 100.0, 11.0 + 5.0));
    }

    #[test]
    fn without_room_everything_is_in_one_series() {
        let topics = TopicMetrics::new(0);
        topic(&topics, "a").fetched(1, 7);
        topic(&topics, "b").fetched(1, 8);
        assert_eq!(fetched(&topics, |_| true), (15.0, BTreeMap::from([(OTHERS.to_owned(), 15.0)])));
    }

    #[test]
    fn a_topic_is_forgotten_when_it_is_deleted_and_not_when_its_partitions_move_away() {
        let topics = TopicMetrics::new(9);
        let partition = topic(&topics, "a");
        partition.fetched(1, 7);
        // A client may still be reading a topic that was just deleted.
        assert_eq!(fetched(&topics, |_| false).1["a"], 7.0);
        drop(partition);
        assert_eq!(fetched(&topics, |_| true).1["a"], 7.0);
        topic(&topics, "a").fetched(1, 1);
        assert_eq!(fetched(&topics, |_| true).1["a"], 8.0);
        assert_eq!(fetched(&topics, |_| false), (8.0, BTreeMap::from([(OTHERS.to_owned(), 0.0)])));
        topics.forget(|_| false);
        assert!(topics.lock().topics.is_empty() && topics.lock().shown == 0);
    }

    #[test]
    fn no_series_falls_and_all_add_up_whatever_happens() {
        for seed in 0..50 {
            let mut random = StdRng::seed_from_u64(seed);
            let topics = TopicMetrics::new(random.random_range(0..5));
            let mut held: BTreeMap<String, Traffic> = BTreeMap::new();
            // The last value of each series; deleted topics in one sum.
            let mut last = BTreeMap::<String, f64>::new();
            let mut deleted = 0.0;
            let mut bytes = 0;
            for _ in 0..300 {
                let name = random.random_range(0..9).to_string();
                match random.random_range(0..10) {
                    0 => drop(held.remove(&name)),
                    1 => {
                        held.remove(&name);
                        // Scrape its final values before it is dropped.
                        last.extend(fetched(&topics, |_| true).1);
                        topics.forget(|topic| topic != name);
                        deleted += last.remove(&name).unwrap_or(0.0);
                    }
                    _ => {
                        let more = 1 << random.random_range(0..12);
                        held.entry(name.clone()).or_insert_with(|| topic(&topics, &name)).fetched(1, more);
                        bytes += more;
                    }
                }
                let (broker, series) = fetched(&topics, |_| true);
                assert!(series.len() <= topics.series_max + 1, "seed {seed}");
                for (name, value) in series {
                    let before = last.insert(name.clone(), value).unwrap_or(0.0);
                    assert!(before <= value, "seed {seed}: {name} fell from {before} to {value}");
                }
                assert_eq!(broker, bytes as f64, "seed {seed}");
                assert_eq!(last.values().sum::<f64>() + deleted, broker, "seed {seed}");
            }
        }
    }
}
