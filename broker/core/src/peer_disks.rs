//! What this broker knows about the disks of the others: their speed from the controller, and their progress from the
//! replication streams.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use vltava_model::locking::MutexExt;
use vltava_model::{DirectoryId, DiskLatency, NodeId};
use vltava_proto::v1::{self, BrokerDisks};

/// How long a report lasts while controllers respond without it, as those of an earlier release do.
const REPORT_LIFETIME: Duration = Duration::from_secs(30);

pub type LatenciesByDirectory = BTreeMap<DirectoryId, DiskLatency>;

/// When a follower last reported more records for any replica in one of its log directories.
#[derive(Clone, Copy, Default, Debug)]
pub struct ReportedProgress {
    pub appended_at: Option<Instant>,
    pub synced_at: Option<Instant>,
}

struct LatencyReport {
    disks: LatenciesByDirectory,
    received_at: Instant,
}

#[derive(Default)]
pub struct PeerDisks {
    latencies: Mutex<BTreeMap<NodeId, LatencyReport>>,
    progress: Mutex<BTreeMap<DirectoryId, Arc<Mutex<ReportedProgress>>>>,
}

impl PeerDisks {
    /// Takes the controller's list. A new controller lacks the brokers that it has not heard from yet, so their last reports
    /// stay for a while if `is_peer` accepts them.
    pub fn update(&self, reports: &[BrokerDisks], now: Instant, is_peer: impl Fn(NodeId) -> bool) {
        let disk = |it: &v1::DiskLatency| {
            let latency =
                DiskLatency { shortest: duration(it.shortest_ms), longest: duration(it.longest_ms) };
            Some((DirectoryId::from_slice(&it.directory_id)?, latency))
        };
        let mut latencies = self.latencies.locked();
        for report in reports {
            let disks = report.disks.iter().filter_map(disk).collect();
            latencies.insert(NodeId::new(report.broker_id), LatencyReport { disks, received_at: now });
        }
        latencies.retain(|node, report| is_peer(*node) && now < report.received_at + REPORT_LIFETIME);
    }

    pub fn latencies(&self) -> LatenciesByDirectory {
        self.latencies.locked().values().flat_map(|report| report.disks.clone()).collect()
    }

    /// The longest wait that at least half of the other brokers have, and both of two.
    pub fn usual_wait(&self) -> Duration {
        let longest =
            |report: &LatencyReport| report.disks.values().map(|it| it.longest).max().unwrap_or_default();
        let mut waits: Vec<_> = self.latencies.locked().values().map(longest).collect();
        waits.sort_unstable();
        waits.get(waits.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }

    /// Where a stream records the progress of a directory. It is forgotten when no stream holds it.
    pub fn progress_of(&self, directory: DirectoryId) -> Arc<Mutex<ReportedProgress>> {
        self.progress.locked().entry(directory).or_default().clone()
    }

    pub fn progress(&self) -> Vec<(DirectoryId, ReportedProgress)> {
        let mut all = self.progress.locked();
        all.retain(|_, progress| Arc::strong_count(progress) > 1);
        all.iter().map(|(directory, progress)| (*directory, *progress.locked())).collect()
    }
}

/// The limit keeps multiples of it from overflowing.
fn duration(ms: u64) -> Duration {
    Duration::from_millis(ms.min(u32::MAX.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(broker_id: u32, longest_ms: u64) -> BrokerDisks {
        let directory_id = DirectoryId::new(broker_id.into()).to_wire();
        BrokerDisks { broker_id, disks: vec![v1::DiskLatency { directory_id, shortest_ms: 0, longest_ms }] }
    }

    #[test]
    fn a_report_outlasts_its_controller_but_not_its_broker() {
        let (disks, now) = (PeerDisks::default(), Instant::now());
        disks.update(&[report(2, 3_000), report(3, 4_000)], now, |_| true);
        assert_eq!(disks.usual_wait(), Duration::from_secs(3));
        disks.update(&[report(2, 5)], now, |_| true);
        assert_eq!(disks.latencies()[&DirectoryId::new(3)].longest, Duration::from_secs(4));
        assert_eq!(disks.usual_wait(), Duration::from_millis(5));
        disks.update(&[], now, |node| node == NodeId::new(2));
        assert_eq!(disks.latencies().len(), 1);
        disks.update(&[], now + REPORT_LIFETIME, |_| true);
        assert!(disks.latencies().is_empty(), "no controller has confirmed it");
    }
}
