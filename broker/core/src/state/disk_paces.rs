//! The speed of this broker's disks, and the limits that follow from it and that of the others.

use std::time::{Duration, Instant};

use vltava_commitlog::durability::{JournalPace, PACE_PERIOD};
use vltava_model::{DirectoryId, DiskPace};
use vltava_partition::{DiskProgress, FAR_SLOWER, Paces, Time};
use vltava_proto::v1;

use super::BrokerState;
use crate::configs;

impl BrokerState {
    /// The paces of the working log directories, without delays outside their journals.
    pub fn journal_paces(&self) -> Vec<(DirectoryId, JournalPace)> {
        let pace = |id| Some((id, self.directories.journal(id)?.pace()));
        self.working_directories().into_iter().filter_map(pace).collect()
    }

    /// A paused process and a blocked shard delay records as a slow disk does.
    fn own_paces(&self) -> Vec<(DirectoryId, JournalPace)> {
        let delay =
            self.pauses.longest_within(PACE_PERIOD).max(self.shard_calls.longest().unwrap_or_default());
        let mut paces = self.journal_paces();
        paces.iter_mut().for_each(|(_, pace)| pace.disk.longest = pace.disk.longest.max(delay));
        paces
    }

    /// The report for a heartbeat. While any disk of the cluster has delays, idle ones are probed: otherwise they would
    /// look faster than busy ones, and a slow one that gets no more writes would never be seen to recover.
    pub fn report_paces(&self) -> Vec<v1::DiskPace> {
        let own = self.own_paces();
        if own
            .iter()
            .map(|(_, pace)| &pace.disk)
            .chain(self.peer_disks.paces().values())
            .any(DiskPace::has_delays)
        {
            let idle = own.iter().filter(|(_, pace)| pace.waiting.is_none());
            idle.filter_map(|(id, _)| self.directories.journal(*id)).for_each(|journal| journal.probe());
        }
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let report = |(id, pace): (DirectoryId, JournalPace)| v1::DiskPace {
            directory_id: id.to_wire(),
            shortest_ms: millis(pace.disk.shortest),
            longest_ms: millis(pace.disk.longest),
        };
        own.into_iter().map(report).collect()
    }

    /// The input of the partitions' state machines, whose time counts from `origin`.
    pub fn paces(&self, origin: Instant) -> Paces {
        let time = |at: Option<Instant>| at.map(|at| Time::new(at.saturating_duration_since(origin)));
        let mut paces = Paces { disks: self.peer_disks.paces(), ..Paces::default() };
        for (id, it) in self.peer_disks.progress() {
            paces.progress.insert(
                id,
                DiskProgress { appended_at: time(it.appended_at), synced_at: time(it.synced_at) },
            );
        }
        for (id, pace) in self.own_paces() {
            paces.disks.insert(id, pace.disk);
            paces.progress.insert(id, DiskProgress { appended_at: None, synced_at: time(pace.committed_at) });
        }
        if !paces.disks.values().any(DiskPace::has_delays) {
            paces.disks.clear();
        }
        paces
    }

    /// How long a shard may wait for one disk call before other brokers should take over.
    pub fn disk_call_limit(&self) -> Duration {
        let configured = configs::cluster(&self.image(), &self.options).replica_stall_time_max_ms;
        let own = self.journal_paces().into_iter().map(|(_, pace)| pace.disk.shortest);
        Duration::from_millis(configured)
            .max(FAR_SLOWER * own.fold(self.peer_disks.usual_wait(), Duration::max))
    }
}
