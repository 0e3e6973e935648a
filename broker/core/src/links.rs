//! What this broker knows about its links to other brokers: which are slow, and which are broken.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use vltava_model::NodeId;
use vltava_model::locking::MutexExt;
use vltava_node::metrics::{MetricValue, Sample};

/// The shortest time between two samples of a follower, so that one slow fsync of many partitions counts once.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

const SAMPLES_MIN: usize = 10;
const SAMPLES_MAX: usize = 40;
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(120);

/// A broker is unreachable after this many failed probes in a row. One that has died is usually fenced first.
const FAILURES_MIN: u32 = 3;

struct AckSample {
    taken_at: Instant,
    latency: Duration,
}

#[derive(Default)]
pub struct Links {
    acks: Mutex<BTreeMap<NodeId, VecDeque<AckSample>>>,
    /// The brokers to probe, with the number of probes that have failed.
    suspects: Mutex<BTreeMap<NodeId, u32>>,
    suspected: Notify,
}

impl Links {
    /// Records the time from an append to a follower's acknowledgement.
    pub fn record_ack(&self, follower: NodeId, latency: Duration, now: Instant) {
        let mut acks = self.acks.locked();
        let samples = acks.entry(follower).or_default();
        if samples.front().is_none_or(|last| now.duration_since(last.taken_at) >= SAMPLE_INTERVAL) {
            samples.truncate(SAMPLES_MAX - 1);
            samples.push_front(AckSample { taken_at: now, latency });
        }
    }

    /// The median latency of each follower that has enough recent samples.
    pub fn ack_latencies(&self, now: Instant) -> BTreeMap<NodeId, Duration> {
        let mut medians = BTreeMap::new();
        self.acks.locked().retain(|follower, samples| {
            samples.retain(|sample| now.duration_since(sample.taken_at) <= SAMPLE_AGE_MAX);
            if samples.len() >= SAMPLES_MIN {
                let mut latencies: Vec<_> = samples.iter().map(|sample| sample.latency).collect();
                latencies.sort_unstable();
                medians.insert(*follower, latencies[latencies.len() / 2]);
            }
            !samples.is_empty()
        });
        medians
    }

    /// Starts probes of a broker.
    pub fn suspect(&self, node: NodeId) {
        self.suspects.locked().entry(node).or_default();
        self.suspected.notify_one();
    }

    pub fn is_suspect(&self, node: NodeId) -> bool {
        self.suspects.locked().contains_key(&node)
    }

    pub fn clear_suspicion(&self, node: NodeId) {
        self.suspects.locked().remove(&node);
    }

    /// Returns whether the broker has just become unreachable.
    pub fn record_failed_probe(&self, node: NodeId) -> bool {
        let mut suspects = self.suspects.locked();
        let failures = suspects.entry(node).or_default();
        *failures = failures.saturating_add(1);
        *failures == FAILURES_MIN
    }

    /// Waits until there are brokers to probe. Only one task may wait.
    pub async fn suspects(&self) -> Vec<NodeId> {
        loop {
            let suspects: Vec<_> = self.suspects.locked().keys().copied().collect();
            if !suspects.is_empty() {
                return suspects;
            }
            self.suspected.notified().await;
        }
    }

    pub fn unreachable(&self) -> BTreeSet<NodeId> {
        let suspects = self.suspects.locked();
        suspects.iter().filter(|(_, failures)| **failures >= FAILURES_MIN).map(|(node, _)| *node).collect()
    }

    pub fn samples(&self, now: Instant) -> [Sample; 2] {
        let latencies = self.ack_latencies(now).into_iter();
        let values =
            latencies.map(|(node, latency)| (vec![node.to_string()], latency.as_secs_f64())).collect();
        [
            Sample {
                name: "vltava_broker_follower_ack_seconds",
                help: "Median time from a recent append to its acknowledgement by a follower.",
                value: MetricValue::Gauges { labels: &["follower"], values },
            },
            Sample {
                name: "vltava_broker_unreachable_brokers",
                help: "Brokers that became unreachable from this one while they had a controller session.",
                value: MetricValue::Gauge(self.unreachable().len() as f64),
            },
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId::new(2);

    #[test]
    fn one_stall_does_not_move_the_median_and_old_samples_expire() {
        let links = Links::default();
        let mut now = Instant::now();
        for _ in 0..100 {
            links.record_ack(NODE, Duration::from_secs(1), now);
        }
        assert!(links.ack_latencies(now).is_empty());
        for _ in 1..SAMPLES_MIN {
            now += SAMPLE_INTERVAL;
            links.record_ack(NODE, Duration::from_millis(5), now);
        }
        assert_eq!(links.ack_latencies(now)[&NODE], Duration::from_millis(5));
        assert!(links.ack_latencies(now + SAMPLE_AGE_MAX).is_empty());
    }

    #[test]
    fn a_suspect_is_unreachable_after_repeated_failures_until_it_responds() {
        let links = Links::default();
        for failures in 1..=FAILURES_MIN {
            links.suspect(NODE);
            assert!(links.unreachable().is_empty());
            assert_eq!(links.record_failed_probe(NODE), failures == FAILURES_MIN);
        }
        assert!(links.unreachable().contains(&NODE));
        links.clear_suspicion(NODE);
        assert!(links.unreachable().is_empty());
    }
}
