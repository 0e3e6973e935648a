//! The benchmarks: each row is a load, run on each system in turn.
//!
//! | module | loads |
//! |---|---|
//! | `catalog` | the list of all rows |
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
mod catalog;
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

pub use catalog::{ALL, MIRROR_SETTINGS};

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
            (System::Kafka, true) => "Kafka with fsync",
            (System::Vltava, true) => "Vltava with fsync",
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
    /// False for figures that only help to judge the others.
    pub is_published: bool,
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

/// The load that warms a cluster up.
pub fn warm_up(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    bare::single_records(load)
}
