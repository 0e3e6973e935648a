//! The benchmarks: each row is a load, run on each system in turn.
//!
//! | module | loads |
//! |---|---|
//! | `catalog`, `figures`, `templates` | the list of all rows |
//! | `bare` | pre-encoded batches over plain sockets: the brokers are the bottleneck |
//! | `clients` | librdkafka, and Kafka's own tool |
//! | `backlog` | old records, read from the page cache and from the disk |
//! | `page_cache` | how far consumers can lag before they read from the disk |
//! | `tail` | many consumers that wait at the end of the log |
//! | `latency` | single records, beside the disk's own syncs |
//! | `background`, `compaction`, `moves` | a steady load while another topic is compacted or moved |
//! | `mix`, `events` | many partitions, compression and three consumer groups at once |
//! | `mirror` | mirroring from Kafka, compared with MirrorMaker 2 |
//! | `grpc` | the gRPC listener, relative to the Kafka listener |
//! | `groups`, `loading`, `rebalance` | commits, coordinators, members |
//! | `share`, `members` | share groups, with Kafka's Java client |
//! | `wide` | many partitions without traffic |
//! | `faults`, `healing` | failover times and repairs |
//! | `overload`, `idle_clients` | too many records, slow disks, and clients that only hold memory |
//! | `memory`, `large_cluster`, `stand_ins` | a broker and a controller quorum at scale |
//! | `pubsub`, `telemetry` | the costs of these features |
//! | `tls` | librdkafka's throughput with and without TLS |
//! | `transactions` | the latency of transactions, and the throughput of a transactional producer |

mod background;
mod backlog;
mod bare;
mod catalog;
mod clients;
mod compaction;
mod events;
mod faults;
mod fetches;
mod figures;
mod groups;
mod grpc;
mod healing;
mod idle_clients;
mod large_cluster;
mod latency;
mod loading;
mod members;
mod memory;
mod mirror;
mod mix;
mod moves;
mod overload;
mod page_cache;
mod pubsub;
mod rebalance;
mod share;
mod stand_ins;
mod tail;
mod telemetry;
mod templates;
mod tls;
mod transactions;
mod wide;

pub use catalog::{ALL, HEADLINE, MIRROR_SETTINGS};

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
    /// Nothing, and each load gets a new cluster, which it may leave in any state.
    NewCluster,
    /// Small requests to the cluster. For rows that timers decide, rather than the speed of code.
    Cluster,
    /// Small requests, then the row's own load until the system levels off.
    Load,
}

pub type LoadFn = fn(&mut Load<'_, '_>) -> Fallible<Vec<f64>>;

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
    pub take: LoadFn,
}

/// The load that warms a cluster up.
pub fn warm_up(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    bare::single_records(load)
}

/// Samples with and without a feature.
#[derive(Default)]
struct PairedSamples {
    with: Vec<f64>,
    without: Vec<f64>,
}

impl PairedSamples {
    /// The ratio of the means, the mean with the feature, and the mean without it.
    fn ratio_and_means(self) -> Vec<f64> {
        let [with, without] = [self.with, self.without].map(|all| all.iter().sum::<f64>() / all.len() as f64);
        vec![with / without, with, without]
    }
}

/// Measures with (`true`) and without a feature. The order changes with each pair, so that a drift favours neither.
fn alternate(pairs: usize, mut measure: impl FnMut(bool) -> Fallible<f64>) -> Fallible<PairedSamples> {
    let mut samples = PairedSamples::default();
    for has_feature in [false, true, true, false].into_iter().cycle().take(2 * pairs) {
        let side = if has_feature { &mut samples.with } else { &mut samples.without };
        side.push(measure(has_feature)?);
    }
    Ok(samples)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_drift_is_not_attributed_to_the_feature() {
        let mut drift = 0.0;
        let samples = alternate(2, |has_feature| {
            drift += 2.0;
            Ok(drift + 5.0 * f64::from(has_feature))
        });
        assert_eq!(samples.unwrap().ratio_and_means(), [2.0, 10.0, 5.0]);
    }

    #[test]
    fn each_name_selects_one_row() {
        for id in ALL.iter().map(|row| &row.id).chain(HEADLINE) {
            assert_eq!(ALL.iter().filter(|row| row.id == *id).count(), 1, "{id}");
        }
    }
}
