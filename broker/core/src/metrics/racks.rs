//! Bytes of record batches sent to each rack, which show the cost of traffic between availability zones.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use vltava_metadata::Image;
use vltava_model::NodeId;
use vltava_node::metrics::{MetricValue, Sample};

use super::Counter;

/// The label of receivers without a rack.
const UNKNOWN: &str = "unknown";
/// The label of racks that no broker has, so that clients can't create series.
const OTHER: &str = "other";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TrafficKind {
    Replication,
    Move,
    Fetch,
}

/// In the order of [`TrafficKind`].
const KIND_LABELS: [&str; 3] = ["replication", "move", "fetch"];

type KindCounters = Arc<[Counter; KIND_LABELS.len()]>;

pub struct RackTraffic {
    by_rack: ArcSwap<BTreeMap<String, KindCounters>>,
}

impl Default for RackTraffic {
    fn default() -> Self {
        Self {
            by_rack: ArcSwap::from_pointee(BTreeMap::from([(UNKNOWN.to_owned(), KindCounters::default())])),
        }
    }
}

impl RackTraffic {
    pub fn sent_to_broker(&self, image: &Image, node: NodeId, kind: TrafficKind, bytes: u64) {
        let rack = image.broker(node).and_then(|broker| broker.rack.as_deref());
        self.add(rack.unwrap_or(UNKNOWN), kind, bytes);
    }

    /// `rack` is empty if the consumer has none.
    pub fn sent_to_consumer(&self, image: &Image, rack: &str, bytes: u64) {
        if bytes == 0 {
            return;
        }
        let label = match rack {
            "" => UNKNOWN,
            _ if image.brokers().any(|broker| broker.rack.as_deref() == Some(rack)) => rack,
            _ => OTHER,
        };
        self.add(label, TrafficKind::Fetch, bytes);
    }

    fn add(&self, rack: &str, kind: TrafficKind, bytes: u64) {
        loop {
            if let Some(counters) = self.by_rack.load().get(rack) {
                return counters[kind as usize].add(bytes);
            }
            self.by_rack.rcu(|known| {
                let mut extended = BTreeMap::clone(known);
                extended.entry(rack.to_owned()).or_default();
                extended
            });
        }
    }

    pub fn sample(&self) -> Sample {
        let mut values = Vec::new();
        for (rack, counters) in self.by_rack.load().iter() {
            for (kind, counter) in KIND_LABELS.into_iter().zip(counters.iter()) {
                values.push((vec![kind.to_owned(), rack.clone()], counter.get() as f64));
            }
        }
        Sample {
            name: "vltava_broker_rack_sent_bytes_total",
            help: "Bytes of records sent to followers and consumers, by kind and by the receiver's rack.",
            value: MetricValue::Counters { labels: &["kind", "to_rack"], values },
        }
    }
}
