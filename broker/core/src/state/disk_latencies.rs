//! The speed of this broker's disks, and the limits that follow from it and that of the others.

use std::time::{Duration, Instant};

use vltava_commitlog::durability::{JournalLatency, LATENCY_PERIOD};
use vltava_model::{DirectoryId, DiskLatency, FAR_SLOWER};
use vltava_partition::{DiskLatencies, DiskProgress, Time};
use vltava_proto::v1;

use super::BrokerState;
use crate::configs;
use crate::produce_window::Admitted;

impl BrokerState {
    /// The latencies of the working log directories, without delays outside their journals.
    pub fn journal_latencies(&self) -> Vec<(DirectoryId, JournalLatency)> {
        let latency = |id| Some((id, self.directories.journal(id)?.latency()));
        self.working_directories().into_iter().filter_map(latency).collect()
    }

    /// A paused process and a blocked shard delay records as a slow disk does.
    fn own_latencies(&self) -> Vec<(DirectoryId, JournalLatency)> {
        let delay =
            self.pauses.longest_within(LATENCY_PERIOD).max(self.shard_calls.longest().unwrap_or_default());
        let mut latencies = self.journal_latencies();
        latencies.iter_mut().for_each(|(_, latency)| latency.disk.longest = latency.disk.longest.max(delay));
        latencies
    }

    /// The report for a heartbeat. While any disk of the cluster has delays, idle ones are probed: otherwise they would
    /// look faster than busy ones, and a slow one that gets no more writes would never be seen to recover.
    pub fn report_latencies(&self) -> Vec<v1::DiskLatency> {
        let own = self.own_latencies();
        if own
            .iter()
            .map(|(_, latency)| &latency.disk)
            .chain(self.peer_disks.latencies().values())
            .any(DiskLatency::has_delays)
        {
            let idle = own.iter().filter(|(_, latency)| latency.is_due_for_probe(Instant::now()));
            idle.filter_map(|(id, _)| self.directories.journal(*id)).for_each(|journal| journal.probe());
        }
        let report = |(id, latency): (DirectoryId, JournalLatency)| v1::DiskLatency {
            directory_id: id.to_wire(),
            shortest_ms: latency.disk.shortest.as_millis() as u64,
            longest_ms: latency.disk.longest.as_millis() as u64,
        };
        own.into_iter().map(report).collect()
    }

    /// The input of the partitions' state machines, whose time counts from `origin`.
    pub fn latencies(&self, origin: Instant) -> DiskLatencies {
        let time = |at: Option<Instant>| at.map(|at| Time::new(at.saturating_duration_since(origin)));
        let mut latencies = DiskLatencies { disks: self.peer_disks.latencies(), ..DiskLatencies::default() };
        for (id, it) in self.peer_disks.progress() {
            latencies.progress.insert(
                id,
                DiskProgress { appended_at: time(it.appended_at), synced_at: time(it.synced_at) },
            );
        }
        for (id, latency) in self.own_latencies() {
            latencies.disks.insert(id, latency.disk);
            latencies
                .progress
                .insert(id, DiskProgress { appended_at: None, synced_at: time(latency.committed_at) });
        }
        if !latencies.disks.values().any(DiskLatency::has_delays) {
            latencies.disks.clear();
        }
        latencies
    }

    /// How long a shard may wait for one disk call before other brokers should take over.
    pub fn disk_call_limit(&self) -> Duration {
        let configured = configs::cluster(&self.image(), &self.options).replica_stall_time_max_ms;
        Duration::from_millis(configured).max(self.far_slower_than_usual())
    }

    /// Waits until the produce window has room for a client's records.
    pub async fn admit_records(&self, connection: Option<u64>, bytes: usize) -> Admitted {
        self.produce_window.admit(connection, bytes, || self.far_slower_than_usual()).await
    }

    /// A wait that the speed of the cluster's disks does not explain.
    fn far_slower_than_usual(&self) -> Duration {
        let own = self.journal_latencies().into_iter().map(|(_, latency)| latency.disk.shortest);
        FAR_SLOWER * own.fold(self.peer_disks.usual_wait(), Duration::max)
    }
}
