//! A broker's counters, cheap enough for hot paths.
//!
//! | module | contents |
//! |---|---|
//! | [`traffic`] | client traffic, counted for partitions and topics |
//! | [`topics`] | its export to `/metrics`, by topic |
//! | [`load`] | the recent rate in bytes per second |
//! | [`rates`], [`history`] | the last ten minutes by topic, client and group |
//! | [`racks`] | bytes sent to each rack |
//! | [`compaction`] | the compaction backlog |
//! | [`free_space`] | when a disk will be full |

pub mod compaction;
pub mod free_space;
pub mod history;
pub mod load;
pub mod producers;
pub mod racks;
pub mod rates;
pub mod topics;
pub mod traffic;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use tokio::time::Instant;
use vltava_model::DirectoryId;
use vltava_model::locking::MutexExt;
use vltava_node::metrics::{Distribution, MetricValue, Sample};

use self::compaction::CompactionBacklogs;
use self::free_space::FreeSpace;
use self::racks::RackTraffic;
use self::rates::Rates;

/// A monotonic counter.
#[derive(Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn add(&self, by: u64) {
        self.0.fetch_add(by, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A value that is the sum of parts, each of which has one writer.
#[derive(Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    /// Changes the caller's `part` of the sum to `value`.
    pub fn replace_part(&self, part: &mut u64, value: u64) {
        self.0.fetch_add(value.wrapping_sub(std::mem::replace(part, value)), Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A broker's metrics, apart from client traffic.
#[derive(Default)]
pub struct BrokerMetrics {
    /// From the arrival of a produce request to its response, for acknowledged requests.
    pub produce_time: Distribution,
    /// Bytes appended as a follower.
    pub replicated_bytes: Counter,
    /// Bytes sent to replicas that a reassignment adds.
    pub moved_bytes: Counter,
    pub racks: RackTraffic,
    /// Produce requests refused because too many of a partition were waiting for their acknowledgement.
    pub refused_full_queue: Counter,
    /// Produce requests refused because a disk was full.
    pub refused_full_disk: Counter,
    /// Appends refused because no file could be opened.
    pub refused_no_descriptors: Counter,
    /// Fetches that asked for a session and got none.
    pub refused_fetch_sessions: Counter,
    /// `PubSub` streams that ended because a delivery was not acknowledged in time.
    pub overdue_deliveries: Counter,
    /// Offsets that were passed over for `PubSub` subscribers without being delivered.
    pub skipped_records: Counter,
    /// Changes of an ISR that were proposed.
    pub isr_proposals: Counter,
    /// Elections that made this broker a leader.
    pub promotions: Counter,
    /// Inconsistencies between replicas that must never happen.
    pub alarms: Counter,
    /// Replicas that were found damaged.
    pub damage_found: Counter,
    /// Bytes read by the scrubber.
    pub scrubbed_bytes: Counter,
    /// Damage found by the scrubber that no other replica could repair.
    pub unrepairable_damage: Counter,
    /// Times that a log was compacted.
    pub compactions: Counter,
    /// Records that compaction removed.
    pub compacted_records: Counter,
    /// Bytes that compaction removed.
    pub compacted_bytes: Counter,
    /// Bytes that compaction read and wrote.
    pub compaction_bytes: Counter,
    pub compaction_backlogs: CompactionBacklogs,
    /// Bytes that the scrubber has yet to read in its current round.
    pub scrubber_backlog: Gauge,
    /// The producer ids that all logs remember.
    pub producer_ids: Gauge,
    /// Damaged replicas that were deleted and recreated empty.
    pub recreated: Counter,
    /// The free space of the log directories' disks.
    pub free_space: Mutex<BTreeMap<PathBuf, FreeSpace>>,
    /// The size of all replicas in each log directory, and when they were added up.
    pub replica_bytes: Mutex<Option<(Instant, BTreeMap<DirectoryId, u64>)>>,
    rates: Mutex<Rates>,
}

impl BrokerMetrics {
    /// No request that writes or reads records takes this lock.
    pub fn rates(&self) -> MutexGuard<'_, Rates> {
        self.rates.locked()
    }

    pub fn samples(&self) -> Vec<Sample> {
        let backlog = self.compaction_backlogs.total();
        vec![
            Sample::gauge(
                "vltava_compaction_backlog_bytes",
                "Uncompacted bytes of the logs that are due for compaction.",
                backlog.as_ref().map_or(0.0, |backlog| backlog.bytes as f64),
            ),
            Sample::gauge(
                "vltava_compaction_delay_seconds",
                "The longest time that a log has been due for compaction, in seconds.",
                backlog.map_or(0.0, |backlog| backlog.delay().as_secs_f64()),
            ),
            Sample::gauge(
                "vltava_scrubber_backlog_bytes",
                "Bytes that the scrubber has yet to read in its current pass.",
                self.scrubber_backlog.get() as f64,
            ),
            Sample::gauge(
                "vltava_broker_producer_ids",
                "Producer ids that this broker remembers, summed over its partitions.",
                self.producer_ids.get() as f64,
            ),
            counter(
                "vltava_broker_replicated_bytes_total",
                "Bytes appended as a follower.",
                &self.replicated_bytes,
            ),
            counter(
                "vltava_broker_moved_bytes_total",
                "Bytes sent to replicas that a reassignment adds.",
                &self.moved_bytes,
            ),
            self.racks.sample(),
            counter(
                "vltava_broker_refused_full_queue_total",
                "Produce requests refused because too many of a partition were waiting for their acknowledgement.",
                &self.refused_full_queue,
            ),
            counter(
                "vltava_broker_refused_full_disk_total",
                "Produce requests refused because a disk was full.",
                &self.refused_full_disk,
            ),
            counter(
                "vltava_broker_refused_no_descriptors_total",
                "Appends refused because no file could be opened.",
                &self.refused_no_descriptors,
            ),
            counter(
                "vltava_broker_refused_fetch_sessions_total",
                "Fetches that got no session because of max.incremental.fetch.session.cache.slots.",
                &self.refused_fetch_sessions,
            ),
            counter(
                "vltava_pubsub_overdue_deliveries_total",
                "Subscriptions that ended because a delivery was not acknowledged in time.",
                &self.overdue_deliveries,
            ),
            counter(
                "vltava_pubsub_skipped_records_total",
                "Records that subscribers missed because they were deleted or too large.",
                &self.skipped_records,
            ),
            counter(
                "vltava_broker_isr_proposals_total",
                "ISR changes proposed by this broker.",
                &self.isr_proposals,
            ),
            counter(
                "vltava_broker_replication_alarms_total",
                "Inconsistencies between replicas, with details in the log.",
                &self.alarms,
            ),
            counter(
                "vltava_broker_damage_found_total",
                "Replicas found to be corrupted, with details in the log.",
                &self.damage_found,
            ),
            counter(
                "vltava_scrubber_bytes_total",
                "Bytes read by the background scrubber.",
                &self.scrubbed_bytes,
            ),
            counter(
                "vltava_scrubber_left_total",
                "Corruption left unrepaired because no other replica is in sync.",
                &self.unrepairable_damage,
            ),
            counter("vltava_compaction_passes_total", "Compaction passes.", &self.compactions),
            counter(
                "vltava_compaction_removed_records_total",
                "Superseded or deleted records removed.",
                &self.compacted_records,
            ),
            counter(
                "vltava_compaction_removed_bytes_total",
                "Bytes reclaimed by compaction.",
                &self.compacted_bytes,
            ),
            counter(
                "vltava_compaction_io_bytes_total",
                "Bytes read and written for compaction.",
                &self.compaction_bytes,
            ),
            counter(
                "vltava_broker_begun_anew_total",
                "Corrupted replicas deleted to be rebuilt from their leaders.",
                &self.recreated,
            ),
            counter(
                "vltava_broker_promotions_total",
                "Elections that made this broker a leader.",
                &self.promotions,
            ),
            Sample {
                name: "vltava_broker_produce_seconds",
                help: "Produce latency from arrival to acknowledgement, in seconds.",
                value: MetricValue::Histogram(self.produce_time.snapshot()),
            },
        ]
    }
}

fn counter(name: &'static str, help: &'static str, counter: &Counter) -> Sample {
    Sample::counter(name, help, counter.get())
}
