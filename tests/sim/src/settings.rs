//! The layout, buffer sizes and thresholds of a run's nodes, drawn from its seed.

use std::sync::OnceLock;
use std::time::Duration;

use rand::RngExt;
use vltava_model::thresholds::Threshold;

use crate::random::{self, Random, pick};

/// Every log directory's path begins with this.
pub const LOG_DIR_PREFIX: &str = "/data";
const LOG_DIRS: [&str; 3] = [LOG_DIR_PREFIX, "/data2", "/data3"];

/// Each threshold takes one of its values in three of four seeds, and otherwise keeps its default.
const THRESHOLDS: [(Threshold, [u32; 3]); 8] = [
    (Threshold::StreamedFetch, [256, 1 << 10, 8 << 10]),
    (Threshold::StreamedPiece, [1, 1 << 10, 8 << 10]),
    (Threshold::ReplicationMessage, [1 << 10, 4 << 10, 32 << 10]),
    (Threshold::CompactionPiece, [512, 2 << 10, 8 << 10]),
    (Threshold::ScanChunk, [100, 1 << 10, 8 << 10]),
    (Threshold::JournalGrowth, [16 << 10, 32 << 10, 128 << 10]),
    (Threshold::JournalAhead, [4 << 10, 16 << 10, 128 << 10]),
    (Threshold::SegmentSync, [512, 2 << 10, 8 << 10]),
];

static SETTINGS: OnceLock<Settings> = OnceLock::new();

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Whether the first three brokers are also the controllers.
    pub has_combined_nodes: bool,
    pub log_dirs: &'static [&'static str],
    /// Whether topics may have `flush.messages` above 1.
    pub has_relaxed_topics: bool,
    pub shards: usize,
    pub shard_queue: usize,
    pub open_files: usize,
    pub replica_window_bytes: u64,
    pub index_cache_bytes: usize,
    pub tail_bytes: usize,
    pub journal_file_bytes: u64,
    /// `offsets.retention.check.interval.ms`.
    pub offset_expiry_interval: Duration,
    /// The recent metadata that each controller keeps in memory for brokers.
    pub feed_bytes: usize,
}

/// Files are reopened and indexes are evicted all the time even with these.
const FIXED: Settings = Settings {
    has_combined_nodes: false,
    log_dirs: &[LOG_DIR_PREFIX],
    has_relaxed_topics: false,
    shards: 2,
    shard_queue: 256,
    open_files: 8,
    replica_window_bytes: 8 << 20,
    index_cache_bytes: 2 << 10,
    tail_bytes: 64 << 20,
    journal_file_bytes: 1 << 20,
    offset_expiry_interval: Duration::from_secs(600),
    feed_bytes: 32 << 20,
};

/// Must be called before the world is created. Zones place their controllers themselves.
pub fn vary(seed: u64, has_zones: bool, is_short: bool) {
    let random = &mut random::stream(seed, "settings");
    for (threshold, values) in THRESHOLDS {
        if random.random_ratio(3, 4) {
            threshold.set(pick(random, &values));
        }
    }
    // A new file must hold a frame for each batch that a follower receives in one turn.
    let journal_first_bytes = if is_short { 64 << 10 } else { 256 << 10 };
    Threshold::JournalFirstSize.set(journal_first_bytes);
    let is_healing = crate::healing::is_enabled();
    let log_dir_counts = if is_healing { [1, 1, 2, 2, 2, 3] } else { [1, 1, 1, 1, 2, 3] };
    SETTINGS.get_or_init(|| Settings {
        has_combined_nodes: random.random_ratio(1, 3) && !has_zones,
        log_dirs: &LOG_DIRS[..pick(random, &log_dir_counts)],
        has_relaxed_topics: random.random_ratio(1, 8) && !has_zones && !is_healing,
        shards: pick(random, &[1, 1, 2, 3]),
        shard_queue: pick(random, &[16, 256]),
        open_files: pick(random, &[8, 32, 1_000]),
        replica_window_bytes: pick(random, &[64 << 10, 8 << 20]),
        index_cache_bytes: pick(random, &[0, 2 << 10, 1 << 20]),
        tail_bytes: pick(random, &[4 << 10, 256 << 10, 64 << 20]),
        journal_file_bytes: u64::from(journal_first_bytes) * pick(random, &[1, 2, 4]),
        ..FIXED
    });
}

/// The settings of a run that spans years. Buffers that fill by design are full within the first month. The limit on open
/// files is high, so that it hides no growth.
pub fn set_for_ageing() {
    Threshold::JournalFirstSize.set(64 << 10);
    SETTINGS.get_or_init(|| Settings {
        shards: 1,
        open_files: 10_000,
        journal_file_bytes: 64 << 10,
        offset_expiry_interval: Duration::from_secs(5),
        feed_bytes: 16 << 10,
        ..FIXED
    });
}

/// The settings of a run with slow nodes. With the limit on open files that other runs have, most writes would wait for several fsyncs.
pub fn set_for_slowness(has_combined_nodes: bool) {
    SETTINGS.get_or_init(|| Settings {
        has_combined_nodes,
        open_files: 1_000,
        journal_file_bytes: 64 << 20,
        ..FIXED
    });
}

pub fn is_varied() -> bool {
    SETTINGS.get().is_some()
}

pub fn get() -> &'static Settings {
    SETTINGS.get().unwrap_or(&FIXED)
}

/// Further configs of a topic. A run with fixed settings draws nothing.
pub fn draw_configs(random: &mut Random) -> Vec<(&'static str, String)> {
    let mut configs = Vec::new();
    if is_varied() && random.random_bool(0.5) {
        configs.push(("segment.ms", pick(random, &[1_000, 4_000]).to_string()));
    }
    if get().has_relaxed_topics && random.random_ratio(3, 4) {
        configs.push(("flush.messages", pick(random, &[2, 20, 100_000]).to_string()));
        configs.push(("flush.ms", pick(random, &[100, 5_000]).to_string()));
    }
    configs
}
