//! The benchmarks: one function per row, each with a cluster of its own.

mod broker;
mod contention;
mod faults;
mod healing;
mod image;
mod large_cluster;
mod latency;
mod memory;
mod moves;
mod produce;
mod pubsub;
mod scale;
mod telemetry;

use tokio::runtime::Runtime;

use crate::Fallible;
use crate::cluster::{Cluster, Site};
use crate::cpu_times::CpuTimes;
use crate::load::Span;
use crate::report::Row;
use crate::{idle_disk, usage};

/// What all rows share.
pub struct Bench {
    /// The binary and the disk.
    pub site: Site,
    /// Where clients run.
    pub runtime: Runtime,
    /// How often each figure is measured.
    pub repetitions: u32,
    pub span: Span,
}

impl Bench {
    fn start_three_nodes(&self) -> Fallible<Cluster> {
        Cluster::start(&self.site, 3)
    }
}

/// The definition of a row.
pub struct RowSpec {
    /// Its name on the command line.
    pub id: &'static str,
    pub about: &'static str,
    run: fn(&Bench, &mut Row) -> Fallible<()>,
}

const fn spec(id: &'static str, about: &'static str, run: fn(&Bench, &mut Row) -> Fallible<()>) -> RowSpec {
    RowSpec { id, about, run }
}

/// All rows, in the order in which they are measured.
pub const ALL: &[RowSpec] = &[
    spec("one-in-flight", "One record in flight", latency::one_in_flight),
    spec("open-1k", "Open loop, 1,000 records/s", latency::open_1k),
    spec("open-5k", "Open loop, 5,000 records/s over 6 and over 500 partitions", latency::open_5k),
    spec("end-to-end", "Produce to consume, 1,000 records/s", latency::end_to_end),
    spec("batch-16k", "Produce in batches of 16 KiB", produce::batch_16k),
    spec("batch-1m", "Produce in batches of 1 MB", produce::batch_1m),
    spec("unsynced", "One broker, one replica, not synced: what bytes in cost", broker::unsynced),
    spec("backlog", "One broker: what bytes out cost by gRPC", broker::backlog),
    spec("pubsub-publish", "Streamed publishing through one broker", pubsub::publish::throughput),
    spec("pubsub-subscribe", "Subscribing through one broker", pubsub::subscribe::throughput),
    spec("pubsub-latency", "One record in flight through a follower", pubsub::publish::latency),
    spec("pubsub-idle", "Memory per idle subscriber", pubsub::idle::memory),
    spec("producers", "50 producers instead of one at the same rate", contention::producers),
    spec("telemetry", "Produce while 1,000 clients push their metrics", telemetry::throughput),
    spec("catch-up", "A follower catches up beside a load", contention::catch_up),
    spec("moves-beside", "Producers beside partitions that move", moves::beside),
    spec("moves-alone", "How fast partitions move", moves::alone),
    spec("heal-voter", "An emptied voter regains its vote", healing::voter),
    spec("heal-rebuild", "How fast a lost broker's replicas are rebuilt", healing::rebuild),
    spec(
        "heal-planning",
        "Failovers while repairs of 100,000 partitions are planned",
        large_cluster::planning,
    ),
    spec("heal-idle", "The CPU time of self-healing in a healthy cluster", healing::idle),
    spec("image", "The image of 200,000 partitions", image::image),
    spec("kill-leader", "kill -9 of a leader", faults::kill_leader),
    spec("kill-follower", "kill -9 of a follower", faults::kill_follower),
    spec("kill-leader-controller", "kill -9 of a leader that is the active controller", faults::kill_both),
    spec("stop-leader", "SIGSTOP of a leader", faults::stop_leader),
    spec("kill-controller", "kill -9 of the active controller: next topic created", faults::kill_controller),
    spec("rolling-restart", "Rolling restart by SIGTERM", faults::rolling_restart),
    spec("partitions-1k", "1,000 partitions x 3 created: all serve", scale::create_partitions),
    spec("idle", "Three idle nodes with 1,000 partitions: CPU, memory", scale::idle),
    spec(
        "restart-10k",
        "10,000 partitions x 3 with data: all serve after kill -9 and restart of a node",
        scale::restart,
    ),
    spec("large-cluster", "100 stand-in brokers and 500,000 partitions", large_cluster::large_cluster),
    spec("reference-broker", "20,000 written partitions: memory and restart", memory::reference_broker),
    spec("index-memory", "Memory as the indexes outgrow their cache", memory::indexes),
    spec("producer-ids", "A million producer ids", memory::producer_ids),
    spec("held-back-streams", "200 produce streams behind a paused follower", memory::held_back_streams),
    spec("start", "Start of one empty node to the first acknowledged write", scale::start),
];

/// Measures the selected rows. A row that fails keeps its samples so far and gets the error as a note.
pub fn measure(bench: &Bench, is_selected: impl Fn(&str) -> bool, mut on_row: impl FnMut(Row)) {
    for spec in ALL.iter().filter(|spec| is_selected(spec.id)) {
        let mut row = Row {
            id: spec.id,
            title: spec.about.to_owned(),
            setting: String::new(),
            measures: Vec::new(),
            notes: Vec::new(),
        };
        let before = usage::load_average();
        let mut begun = CpuTimes::now();
        let measured = idle_disk::wait(&bench.site.dir).and_then(|note| {
            row.notes.extend(note);
            begun = CpuTimes::now();
            (spec.run)(bench, &mut row)
        });
        if let Err(error) = measured {
            row.notes.push(format!("FAILED, the figures above are incomplete: {error}"));
        }
        row.notes.push(CpuTimes::now().since(begun).to_string());
        row.notes.push(format!("load average {before} before, {} after", usage::load_average()));
        on_row(row);
    }
}
