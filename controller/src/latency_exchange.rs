//! Passes what each broker reports about the speed of its disks on to the others, whose leaders compare their replicas by it.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::watch;
use vltava_model::locking::MutexExt;
use vltava_model::{DiskLatency, NodeId};
use vltava_proto::v1::{self, BrokerDisks};

/// More than any broker has.
const DISKS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct LatencyExchange {
    reports: Mutex<BTreeMap<NodeId, Vec<v1::DiskLatency>>>,
    slowdowns: watch::Sender<()>,
}

fn has_slow_disk(disks: &[v1::DiskLatency]) -> bool {
    disks.iter().any(|disk| Duration::from_millis(disk.longest_ms) >= DiskLatency::SLOW)
}

impl LatencyExchange {
    pub(crate) fn record(&self, broker: NodeId, disks: &[v1::DiskLatency]) {
        let before = self.reports.locked().insert(broker, disks.iter().take(DISKS_MAX).cloned().collect());
        if has_slow_disk(disks) && !before.is_some_and(|before| has_slow_disk(&before)) {
            self.slowdowns.send_replace(());
        }
    }

    /// Changes when a broker becomes slow.
    pub(crate) fn slowdowns(&self) -> watch::Receiver<()> {
        self.slowdowns.subscribe()
    }

    /// The brokers that have reported in this term and are still present. Their disks are left out while none is slow.
    pub(crate) fn to_proto(&self, is_present: impl Fn(NodeId) -> bool) -> Vec<BrokerDisks> {
        let mut reports = self.reports.locked();
        reports.retain(|broker, _| is_present(*broker));
        let is_any_slow = reports.values().any(|disks| has_slow_disk(disks));
        let latency = |(broker, disks): (&NodeId, &Vec<_>)| BrokerDisks {
            broker_id: broker.get(),
            disks: if is_any_slow { disks.clone() } else { Vec::new() },
        };
        reports.iter().map(latency).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_are_passed_on_only_while_one_is_slow() {
        let exchange = LatencyExchange::default();
        let mut slowdowns = exchange.slowdowns();
        let mut record = |broker, longest_ms| {
            exchange
                .record(NodeId::new(broker), &[v1::DiskLatency { longest_ms, ..v1::DiskLatency::default() }]);
            let is_news = slowdowns.borrow_and_update().has_changed();
            (is_news, exchange.to_proto(|_| true).iter().map(|it| it.disks.len()).collect::<Vec<_>>())
        };
        assert_eq!(record(1, 3), (false, vec![0]));
        assert_eq!(record(2, 900), (true, vec![1, 1]));
        assert_eq!(record(2, 1_400), (false, vec![1, 1]));
        assert!(exchange.to_proto(|broker| broker == NodeId::new(1))[0].disks.is_empty());
    }
}
