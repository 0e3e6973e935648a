//! The benchmarks: each row is a load, run on each system in turn.
//!
//! | module | loads |
//! |---|---|
//! | `bare` | pre-encoded batches over plain sockets: the brokers are the bottleneck |
//! | `clients` | librdkafka, and Kafka's own tool |
//! | `backlog` | old records, read from the page cache and from the disk |
//! | `tail` | many consumers that wait at the end of the log |
//! | `latency` | single records, beside the disk's own syncs |
//! | `background`, `compaction`, `moves` | a steady load while another topic is compacted or moved |
//! | `mix`, `events` | many partitions, compression and three consumer groups at once |
//! | `mirror` | mirroring from Kafka, compared with MirrorMaker 2 |
//! | `grpc` | the gRPC listener, relative to the Kafka listener |
//! | `groups`, `loading`, `rebalance` | commits, coordinators, members |
//! | `share`, `members` | share groups, with Kafka's Java client |
//! | `tls` | librdkafka's throughput with and without TLS |
//! | `transactions` | the latency of transactions, and the throughput of a transactional producer |

mod background;
mod backlog;
mod bare;
mod clients;
mod compaction;
mod events;
mod fetches;
mod groups;
mod grpc;
mod latency;
mod loading;
mod members;
mod mirror;
mod mix;
mod moves;
mod rebalance;
mod share;
mod tail;
mod tls;
mod transactions;

use crate::Fallible;
use crate::load::Span;
use crate::systems::{Cluster, System};

/// One system in one setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Column {
    pub system: System,
    /// Whether a record is on the disk before it is acknowledged.
    pub is_synced: bool,
    /// Whether MirrorMaker copies into the system, instead of its own mirroring.
    pub uses_mirror_maker: bool,
}

impl Column {
    pub const KAFKA: Self = Self { system: System::Kafka, is_synced: false, uses_mirror_maker: false };
    /// Kafka that syncs each record before it acknowledges it.
    pub const KAFKA_SYNCED: Self = Self { system: System::Kafka, is_synced: true, uses_mirror_maker: false };
    const VLTAVA: Self = Self { system: System::Vltava, is_synced: true, uses_mirror_maker: false };
    const VLTAVA_UNSYNCED: Self = Self { system: System::Vltava, is_synced: false, uses_mirror_maker: false };
    const MIRROR_MAKER: Self = Self { uses_mirror_maker: true, ..Self::VLTAVA };

    /// In the order of the table.
    pub const ALL: [Self; 4] = [Self::KAFKA, Self::KAFKA_SYNCED, Self::VLTAVA_UNSYNCED, Self::VLTAVA];

    /// The one of [`Self::ALL`] under which it is shown.
    pub const fn place(self) -> Self {
        if self.uses_mirror_maker { Self::KAFKA } else { self }
    }

    pub const fn name(self) -> &'static str {
        match (self.system, self.is_synced) {
            _ if self.uses_mirror_maker => "MirrorMaker 2",
            (System::Kafka, false) => "Kafka",
            (System::Kafka, true) => "Kafka, synced",
            (System::Vltava, true) => "Vltava, synced",
            (System::Vltava, false) => "Vltava",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Target {
    /// An upper bound for the ratio of Vltava to Kafka.
    RatioAtMost(f64),
    /// Upper bounds for the ratios of Vltava to Kafka with its defaults and to synced Kafka.
    RatiosAtMost { released: f64, synced: f64 },
    /// A lower bound for the ratio of Vltava to Kafka.
    RatioAtLeast(f64),
    /// An upper bound for Vltava's own figure.
    AtMost(f64),
    /// A lower bound for Vltava's own figure.
    AtLeast(f64),
    /// No target.
    Unset,
}

/// One of the numbers that a load returns.
#[derive(Clone, Copy, Debug)]
pub struct Figure {
    pub what: &'static str,
    pub unit: &'static str,
    pub target: Target,
}

impl Figure {
    /// Whether it is a throughput.
    pub fn is_rate(&self) -> bool {
        self.unit.ends_with("/s")
    }

    /// Its name and unit.
    pub fn label(&self) -> String {
        [self.what, self.unit].join(", ").trim_end_matches(", ").to_owned()
    }
}

const fn figure(what: &'static str, unit: &'static str, target: Target) -> Figure {
    Figure { what, unit, target }
}

/// The parameters of one run of a row.
pub struct Load<'a, 'b> {
    pub cluster: &'a mut Cluster<'b>,
    /// Whether topics sync each record before it is acknowledged.
    pub is_synced: bool,
    pub span: Span,
}

/// What runs before a row is measured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WarmUp {
    /// Nothing: the row measures nodes that have just started.
    None,
    /// Small requests to the cluster. For rows that timers decide, rather than the speed of code.
    Cluster,
    /// Small requests, then the row's own load until the system levels off.
    Load,
}

/// The definition of a benchmark.
pub struct Row {
    /// Its name on the command line.
    pub id: &'static str,
    pub about: &'static str,
    pub nodes: usize,
    /// Ratios divide the last column by the first; a single column has none.
    pub columns: &'static [Column],
    /// The figures that the load returns, in order.
    pub figures: &'static [Figure],
    /// Lines for the configuration of both systems' nodes.
    pub settings: &'static [&'static str],
    pub warm_up: WarmUp,
    /// Returns NaN for a figure that does not apply to the column.
    pub take: fn(&mut Load<'_, '_>) -> Fallible<Vec<f64>>,
}

const UNSYNCED: &[Column] = &[Column::KAFKA, Column::VLTAVA_UNSYNCED];
const AS_RELEASED: &[Column] = &[Column::KAFKA, Column::VLTAVA];
const BOTH_SYNCED: &[Column] = &[Column::KAFKA_SYNCED, Column::VLTAVA];
const VLTAVA_ALONE: &[Column] = &[Column::VLTAVA];
const SYNCED_OR_NOT: &[Column] = &[Column::KAFKA, Column::VLTAVA_UNSYNCED, Column::VLTAVA];
const SYNCED_TOO: &[Column] = &[Column::KAFKA, Column::KAFKA_SYNCED, Column::VLTAVA];

const BACKLOG_FIGURES: &[Figure] = &[
    figure("rate", "MB/s", Target::RatioAtLeast(0.9)),
    figure("broker's CPU", "CPU-s/GB", Target::RatioAtMost(1.5)),
];

/// The figures of a client with TLS, compared with the same client without.
const TLS_FIGURES: &[Figure] = &[
    figure("rate by that without", "", Target::AtLeast(0.5)),
    figure("rate", "MB/s", Target::RatioAtLeast(1.0)),
    figure("rate without", "MB/s", Target::Unset),
    figure("broker's CPU", "CPU-s/GB", Target::Unset),
];

const SHARE_RATE_FIGURES: &[Figure] = &[
    figure("accepted", "records/s", Target::RatioAtLeast(2.0)),
    figure("broker's CPU", "CPU-s/million", Target::RatioAtMost(0.5)),
];

const SHARE_WORK_FIGURES: &[Figure] = &[
    figure("share of the ideal rate with batches of 1", "", Target::AtLeast(0.9)),
    figure("with batches of 500", "", Target::AtLeast(0.9)),
];

const BACKGROUND_FIGURES: &[Figure] = &[
    figure("p99 relative to idle", "", Target::AtMost(2.0)),
    figure("p99 when idle", "ms", Target::Unset),
    figure("p99", "ms", Target::Unset),
    figure("duration", "s", Target::Unset),
];

const MIX_FIGURES: &[Figure] = &[
    figure("brokers' CPU", "CPU-s/GB", Target::RatioAtMost(0.5)),
    figure("end-to-end p50", "ms", Target::Unset),
    figure("end-to-end p99", "ms", Target::RatioAtMost(0.5)),
    figure("memory per broker", "MB", Target::RatioAtMost(0.25)),
    figure("time to catch up", "s", Target::Unset),
];

const GRPC_FIGURES: &[Figure] = &[
    figure("rate relative to the Kafka listener", "", Target::AtLeast(0.9)),
    figure("rate", "MB/s", Target::Unset),
    figure("rate of the Kafka listener", "MB/s", Target::Unset),
    figure("broker's CPU", "CPU-s/GB", Target::Unset),
    figure("broker's CPU with the Kafka listener", "CPU-s/GB", Target::Unset),
];

const COPIERS: &[Column] = &[Column::MIRROR_MAKER, Column::VLTAVA];
pub const MIRROR_SETTINGS: &[&str] = &["mirror.sources.dir = \"{dir}\"", "auto.create.topics.enable = false"];

const fn mirror_backlog_figures(speedup: f64) -> [Figure; 5] {
    [
        figure("rate", "MB/s", Target::RatioAtLeast(speedup)),
        figure("CPU", "CPU-s/GB", Target::RatioAtMost(0.5)),
        figure("rate relative to direct producers", "", Target::AtLeast(0.8)),
        figure("CPU relative to direct producers", "", Target::AtMost(1.2)),
        figure("MirrorMaker's memory", "MB", Target::Unset),
    ]
}

/// All rows. Those that can share a cluster are adjacent.
pub const ALL: &[Row] = &[
    Row {
        id: "batches",
        about: "1 replica, acks=1, batches of 16 KiB over 6 bare sockets",
        nodes: 1,
        columns: UNSYNCED,
        figures: &[
            figure("brokers' CPU", "CPU-s/GB", Target::RatioAtMost(1.0 / 3.0)),
            figure("rate", "MB/s", Target::RatioAtLeast(2.0)),
        ],
        settings: &[],
        warm_up: WarmUp::Load,
        take: bare::batches,
    },
    Row {
        id: "batches-librdkafka",
        about: "the same by one producer of librdkafka",
        nodes: 1,
        columns: UNSYNCED,
        figures: &[
            figure("brokers' CPU", "CPU-s/GB", Target::RatioAtMost(1.0 / 3.0)),
            figure("rate", "MB/s", Target::RatioAtLeast(1.5)),
        ],
        settings: &[],
        warm_up: WarmUp::Load,
        take: clients::batches,
    },
    Row {
        id: "single-records",
        about: "1 replica, acks=1, 50 connections with one record of 1 KiB a request",
        nodes: 1,
        columns: UNSYNCED,
        figures: &[
            figure("rate", "requests/s", Target::RatioAtLeast(1.5)),
            figure("brokers' CPU", "CPU-s/million", Target::RatioAtMost(0.5)),
        ],
        settings: &[],
        warm_up: WarmUp::Load,
        take: bare::single_records,
    },
    Row {
        id: "backlog",
        about: "half a GB out of the page cache by 2 bare sockets, 1 MiB a request",
        nodes: 1,
        columns: UNSYNCED,
        figures: BACKLOG_FIGURES,
        settings: &[],
        warm_up: WarmUp::Load,
        take: backlog::cached,
    },
    Row {
        id: "backlog-many",
        about: "the same by 50 consumers, each with 1 MiB of each of 6 partitions a request",
        nodes: 1,
        columns: UNSYNCED,
        figures: BACKLOG_FIGURES,
        settings: &[],
        warm_up: WarmUp::Load,
        take: backlog::many_consumers,
    },
    Row {
        id: "backlog-disk",
        about: "a GB from the disk by 2 bare sockets, beside 2 threads that only read the same files",
        nodes: 1,
        columns: UNSYNCED,
        figures: &[
            figure("rate by the disk's", "", Target::AtLeast(0.9)),
            figure("rate", "MB/s", Target::Unset),
            figure("broker's CPU", "CPU-s/GB", Target::Unset),
        ],
        settings: &[],
        warm_up: WarmUp::Load,
        take: backlog::from_disk,
    },
    Row {
        id: "waiting",
        about: "1,000 consumers of 10 partitions each that get nothing, and fetch again every 500 ms",
        nodes: 1,
        columns: UNSYNCED,
        figures: &[figure("broker's CPU", "% of a processor", Target::RatioAtMost(1.0))],
        settings: &[],
        warm_up: WarmUp::Load,
        take: tail::waiting,
    },
    Row {
        id: "tail",
        about: "1,000 consumers at the ends of 100 partitions, which get 500 records/s: 5,000 small fetches a second",
        nodes: 1,
        columns: UNSYNCED,
        figures: &[
            figure("broker's CPU", "CPU-s/million", Target::RatioAtMost(1.0)),
            figure("producer to consumer, p50", "ms", Target::Unset),
            figure("p99", "ms", Target::Unset),
        ],
        settings: &[],
        warm_up: WarmUp::Load,
        take: tail::small_fetches,
    },
    Row {
        id: "small-records",
        about: "1 replica, acks=1, records of 100 bytes by one producer of librdkafka",
        nodes: 1,
        columns: UNSYNCED,
        figures: &[
            figure("rate", "records/s", Target::RatioAtLeast(1.0)),
            figure("broker's CPU", "CPU-s/GB", Target::RatioAtMost(1.0 / 3.0)),
        ],
        settings: &[],
        warm_up: WarmUp::Load,
        take: clients::small_records,
    },
    Row {
        id: "perf-test",
        about: "the same by kafka-producer-perf-test",
        nodes: 1,
        columns: UNSYNCED,
        figures: &[figure("rate", "records/s", Target::RatioAtLeast(1.0))],
        settings: &[],
        warm_up: WarmUp::Load,
        take: clients::perf_test,
    },
    Row {
        id: "perf-test-transactional",
        about: "the same with acks=all in transactions of 100 ms, beside that without transactions",
        nodes: 1,
        columns: UNSYNCED,
        figures: &[
            figure("rate by that without", "", Target::RatioAtLeast(1.0)),
            figure("rate", "records/s", Target::Unset),
            figure("rate without", "records/s", Target::Unset),
        ],
        settings: &[],
        warm_up: WarmUp::Load,
        take: transactions::perf_test,
    },
    Row {
        id: "tls-produce",
        about: "1 replica, acks=1, records of 1 KiB by one producer of librdkafka over TLS, beside that without TLS",
        nodes: 1,
        columns: UNSYNCED,
        figures: TLS_FIGURES,
        settings: &[],
        warm_up: WarmUp::Load,
        take: tls::produce,
    },
    Row {
        id: "tls-fetch",
        about: "a GB out of the page cache by one consumer of librdkafka over TLS, beside that without TLS",
        nodes: 1,
        columns: UNSYNCED,
        figures: TLS_FIGURES,
        settings: &[],
        warm_up: WarmUp::Load,
        take: tls::fetch,
    },
    Row {
        id: "grpc-produce",
        about: "1 replica, acks=1, records of 1 KiB from the Rust client over gRPC, and from librdkafka",
        nodes: 1,
        columns: &[Column::VLTAVA_UNSYNCED],
        figures: GRPC_FIGURES,
        settings: &[],
        warm_up: WarmUp::Load,
        take: grpc::produce,
    },
    Row {
        id: "grpc-consume",
        about: "1 GB from the page cache to the Rust client over gRPC, and to librdkafka",
        nodes: 1,
        columns: &[Column::VLTAVA_UNSYNCED],
        figures: GRPC_FIGURES,
        settings: &[],
        warm_up: WarmUp::Load,
        take: grpc::consume,
    },
    Row {
        id: "share",
        about: "1 node, a share group with one member in Java accepts a backlog of records of 100 bytes in 4 partitions",
        nodes: 1,
        columns: SYNCED_TOO,
        figures: SHARE_RATE_FIGURES,
        settings: &[],
        warm_up: WarmUp::Load,
        take: share::one_member,
    },
    Row {
        id: "share-8",
        about: "as share, with 8 members",
        nodes: 1,
        columns: AS_RELEASED,
        figures: SHARE_RATE_FIGURES,
        settings: &[],
        warm_up: WarmUp::Load,
        take: share::several_members,
    },
    Row {
        id: "share-latency",
        about: "1,000 records/s from a producer with linger.ms=0 to a share group of 8 members",
        nodes: 1,
        columns: SYNCED_OR_NOT,
        figures: &[figure("p50", "ms", Target::Unset), figure("p99", "ms", Target::RatioAtMost(0.5))],
        settings: &[],
        warm_up: WarmUp::Load,
        take: share::latency,
    },
    Row {
        id: "share-work",
        about: "32 members on 4 partitions with 20 ms of work a record, produced in batches of 1 and of 500",
        nodes: 1,
        columns: AS_RELEASED,
        figures: SHARE_WORK_FIGURES,
        settings: &[],
        warm_up: WarmUp::Cluster,
        take: share::even_work,
    },
    Row {
        id: "share-work-uneven",
        about: "the same with 1 to 200 ms of work a record",
        nodes: 1,
        columns: AS_RELEASED,
        figures: SHARE_WORK_FIGURES,
        settings: &[],
        warm_up: WarmUp::Cluster,
        take: share::uneven_work,
    },
    Row {
        id: "share-beside",
        about: "a consumer group reads a backlog beside a share group, and beside a second consumer group",
        nodes: 1,
        columns: AS_RELEASED,
        figures: &[
            figure("rate beside the share group by that beside the other", "", Target::AtLeast(0.9)),
            figure("rate beside the share group", "records/s", Target::Unset),
            figure("beside the other", "records/s", Target::Unset),
            figure("the share group's rate", "records/s", Target::Unset),
        ],
        settings: &[],
        warm_up: WarmUp::Load,
        take: share::beside,
    },
    Row {
        id: "group-memory",
        about: "1 node, 10,000 groups with a member each over 100 connections",
        nodes: 1,
        columns: UNSYNCED,
        figures: &[figure("memory a group", "KB", Target::AtMost(10.0))],
        settings: &["group.initial.rebalance.delay.ms=0"],
        warm_up: WarmUp::None,
        take: groups::memory,
    },
    Row {
        id: "compaction",
        about: "1 replica, acks=all, 1,000 records/s by librdkafka while 500 MB of another topic are compacted",
        nodes: 1,
        columns: AS_RELEASED,
        figures: BACKGROUND_FIGURES,
        // By default both wait up to 15 s before they start compacting.
        settings: &["log.cleaner.backoff.ms=100"],
        warm_up: WarmUp::Load,
        take: compaction::beside,
    },
    Row {
        id: "replicated",
        about: "3 replicas, acks=all, batches of 16 KiB over 6 bare sockets",
        nodes: 3,
        columns: SYNCED_TOO,
        figures: &[
            figure("brokers' CPU", "CPU-s/GB", Target::RatioAtMost(0.25)),
            figure("rate", "MB/s", Target::Unset),
        ],
        settings: &[],
        warm_up: WarmUp::Load,
        take: bare::batches,
    },
    Row {
        id: "one-in-flight",
        about: "3 replicas, acks=all, one record of 1 KiB after the other over a bare socket",
        nodes: 3,
        columns: SYNCED_TOO,
        figures: &[
            figure("p50", "ms", Target::RatioAtMost(1.1)),
            figure("p99", "ms", Target::RatioAtMost(1.5)),
            figure("the disk's median sync", "ms", Target::Unset),
        ],
        settings: &[],
        warm_up: WarmUp::Load,
        take: latency::one_in_flight,
    },
    Row {
        id: "open-1k",
        about: "3 replicas, acks=all, 1,000 records/s to one partition by librdkafka",
        nodes: 3,
        columns: SYNCED_OR_NOT,
        figures: &[
            figure("p50", "ms", Target::RatioAtMost(1.1)),
            figure("p99", "ms", Target::RatioAtMost(1.0)),
            figure("p99.9", "ms", Target::Unset),
            figure("the disk's slowest sync", "ms", Target::Unset),
            figure("p99.9 by that, or by 5 ms if that is longer", "", Target::AtMost(1.0)),
            figure("p99.9 of the client's own late wake-ups", "ms", Target::Unset),
        ],
        settings: &[],
        warm_up: WarmUp::Load,
        take: latency::open_1k,
    },
    Row {
        id: "open-5k",
        about: "3 replicas, acks=all, 5,000 records/s to 6 partitions by librdkafka",
        nodes: 3,
        columns: SYNCED_TOO,
        figures: &[figure("p50", "ms", Target::Unset), figure("p99", "ms", Target::RatioAtMost(1.0))],
        settings: &[],
        warm_up: WarmUp::Load,
        take: clients::open_5k,
    },
    Row {
        id: "transactions",
        about: "3 replicas, 100 records to 3 partitions a transaction, one after the other by librdkafka",
        nodes: 3,
        columns: SYNCED_TOO,
        figures: &[
            figure("p50", "ms", Target::RatiosAtMost { released: 1.5, synced: 1.0 }),
            figure("p99", "ms", Target::RatiosAtMost { released: 1.5, synced: 1.0 }),
        ],
        settings: &[],
        warm_up: WarmUp::Load,
        take: transactions::one_by_one,
    },
    Row {
        id: "commits",
        about: "3 replicas, 50 groups that commit one offset after the other",
        nodes: 3,
        columns: BOTH_SYNCED,
        figures: &[
            figure("rate", "commits/s", Target::RatioAtLeast(3.0)),
            figure("brokers' CPU", "CPU-s/million", Target::Unset),
        ],
        settings: &[],
        warm_up: WarmUp::Load,
        take: groups::commits,
    },
    Row {
        id: "moves",
        about: "3 replicas, acks=all, 1,000 records/s while 1 GB of another topic moves between the brokers",
        nodes: 3,
        columns: AS_RELEASED,
        figures: BACKGROUND_FIGURES,
        settings: &[],
        warm_up: WarmUp::Load,
        take: moves::beside,
    },
    Row {
        id: "mix",
        about: "3 replicas, 1,000 partitions, 5,000 lz4 records/s of 512 bytes, 3 groups of which 1 catches up",
        nodes: 3,
        columns: AS_RELEASED,
        figures: MIX_FIGURES,
        settings: &[],
        warm_up: WarmUp::Load,
        take: mix::plain,
    },
    Row {
        id: "mix-tls",
        about: "the same with TLS between clients and brokers",
        nodes: 3,
        columns: AS_RELEASED,
        figures: MIX_FIGURES,
        settings: &[],
        warm_up: WarmUp::Load,
        take: mix::secured,
    },
    Row {
        id: "rebalance",
        about: "3 nodes, 10 members of librdkafka, 100 partitions: one member joins, and leaves",
        nodes: 3,
        columns: AS_RELEASED,
        figures: &[
            figure("joins", "s", Target::RatioAtMost(1.0)),
            figure("leaves", "s", Target::RatioAtMost(1.0)),
        ],
        settings: &[],
        warm_up: WarmUp::Cluster,
        take: rebalance::classic,
    },
    Row {
        id: "rebalance-consumer",
        about: "the same with group.protocol=consumer (KIP-848)",
        nodes: 3,
        columns: AS_RELEASED,
        figures: &[figure("joins", "s", Target::AtMost(1.0)), figure("leaves", "s", Target::AtMost(0.5))],
        settings: &[],
        warm_up: WarmUp::Cluster,
        take: rebalance::consumer,
    },
    Row {
        id: "rebalance-grpc",
        about: "as rebalance, with Vltava's own client and protocol",
        nodes: 3,
        columns: VLTAVA_ALONE,
        figures: &[figure("joins", "s", Target::AtMost(0.2)), figure("leaves", "s", Target::AtMost(0.2))],
        settings: &[],
        warm_up: WarmUp::Cluster,
        take: rebalance::grpc,
    },
    Row {
        id: "coordinator-killed",
        about: "3 nodes, kill -9 of a group's coordinator: until its next commit is acknowledged",
        nodes: 3,
        columns: AS_RELEASED,
        figures: &[figure("gap", "s", Target::AtMost(1.0))],
        settings: &[],
        warm_up: WarmUp::Cluster,
        take: groups::coordinator_killed,
    },
    Row {
        id: "coordinator-loads",
        about: "3 nodes, a coordinator is elected that has to load a million commits: until its first answer",
        nodes: 3,
        columns: AS_RELEASED,
        figures: &[figure("load", "s", Target::AtMost(1.0))],
        // All commits are in one partition, whose leadership moves only on request.
        settings: &["offsets.topic.num.partitions=1", "auto.leader.rebalance.enable=false"],
        warm_up: WarmUp::Load,
        take: loading::load,
    },
    Row {
        id: "mirror-backlog",
        about: "copying 500 MB of uncompressed 1 KiB records from Kafka into 3 replicas",
        nodes: 3,
        columns: COPIERS,
        figures: &mirror_backlog_figures(1.2),
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::Load,
        take: mirror::backlog::uncompressed,
    },
    Row {
        id: "mirror-distant",
        about: "copying 500 MB in 6 partitions from one broker with a round trip of 100 ms",
        nodes: 3,
        columns: COPIERS,
        figures: &[
            figure("rate", "MB/s", Target::RatioAtLeast(1.0)),
            figure("rate relative to 40 MB/s", "", Target::AtLeast(1.0)),
        ],
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::Load,
        take: mirror::backlog::distant,
    },
    Row {
        id: "mirror-lz4",
        about: "copying 250 MB of 100-byte records, compressed with lz4",
        nodes: 3,
        columns: COPIERS,
        figures: &mirror_backlog_figures(2.0),
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::Load,
        take: mirror::backlog::compressed,
    },
    Row {
        id: "mirror-lag",
        about: "1,000 records/s from a producer of the source to a consumer of the target",
        nodes: 3,
        columns: COPIERS,
        figures: &[
            figure("p50", "ms", Target::Unset),
            figure("p99", "ms", Target::RatioAtMost(1.0)),
            figure("p99 relative to 50 ms", "", Target::AtMost(1.0)),
        ],
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::Load,
        take: mirror::lag,
    },
    Row {
        id: "mirror-group",
        about: "from a group's last commit at the source until `mirror status` says ready, or MirrorMaker has copied it",
        nodes: 3,
        columns: COPIERS,
        figures: &[
            figure("wait", "s", Target::AtMost(10.0)),
            figure("repeated", "records", Target::AtMost(0.0)),
        ],
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::None,
        take: mirror::group,
    },
    Row {
        id: "mirror-leader-killed",
        about: "kill -9 of the target's leader at 1,000 records/s: until copying continues",
        nodes: 3,
        columns: COPIERS,
        figures: &[
            figure("gap", "s", Target::AtMost(2.0)),
            figure("duplicates", "records", Target::AtMost(0.0)),
        ],
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::None,
        take: mirror::leader_killed,
    },
    Row {
        id: "mirror-promote",
        about: "promoting 1,000 partitions, with the quiet period: until a write is accepted",
        nodes: 3,
        columns: VLTAVA_ALONE,
        figures: &[figure("duration", "s", Target::AtMost(15.0))],
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::None,
        take: mirror::promote,
    },
    Row {
        id: "mirror-failover",
        about: "failing over 1,000 partitions of an unresponsive source: until a write is accepted",
        nodes: 3,
        columns: VLTAVA_ALONE,
        figures: &[figure("duration", "s", Target::AtMost(2.0))],
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::None,
        take: mirror::failover,
    },
    Row {
        id: "mirror-memory",
        about: "following 10,000 nearly idle partitions, compared with the same mirror paused",
        nodes: 3,
        columns: VLTAVA_ALONE,
        figures: &[
            figure("added per broker", "MB", Target::AtMost(100.0)),
            figure("total per broker", "MB", Target::Unset),
        ],
        settings: MIRROR_SETTINGS,
        warm_up: WarmUp::None,
        take: mirror::memory,
    },
];

/// The load that warms a cluster up.
pub fn warm_up(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    bare::single_records(load)
}
