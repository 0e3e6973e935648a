//! A topic's configuration as one log needs it, parsed and with defaults.
//!
//! Knows no property names: the text is parsed elsewhere.

use std::time::Duration;

/// From when `retention.ms` counts for a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentAge {
    /// From its last append or its largest timestamp, whichever is later.
    SinceAppend,
    /// From its largest timestamp, since restored records are older than their append. A wrong timestamp expires a
    /// segment early, so this is only for logs whose deleted records remain in a remote store.
    SinceTimestamp,
    /// As `SinceTimestamp`, but a segment without a plausible timestamp expires at once. During a restore, it would keep
    /// all later segments on the disk.
    SinceTimestampOrExpired,
}

/// The settings of one log; the names are Kafka's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// `segment.bytes`: a segment that would grow beyond this is rolled. A single larger batch gets a segment
    /// of its own.
    pub segment_bytes: u32,
    /// `segment.ms`: a segment whose first append is older than this is rolled by the next append.
    pub segment_ms: Duration,
    /// `index.interval.bytes`: the log bytes between two entries of an index.
    pub index_interval_bytes: u32,
    /// `segment.index.bytes`: a segment whose offset index has grown to this is rolled.
    pub segment_index_bytes: u32,
    /// `preallocate`: whether a segment reserves `segment_bytes` of disk space when it is created.
    pub preallocate: bool,
    /// `file.delete.delay.ms`: how long the files of a deleted segment stay; zero removes them at once.
    pub file_delete_delay: Duration,
    /// `retention.ms`: how long a record is kept; `None` keeps it for ever.
    pub retention_ms: Option<Duration>,
    pub segment_age: SegmentAge,
    /// `retention.bytes`: how many bytes of the log are kept; `None` sets no limit.
    pub retention_bytes: Option<u64>,
    /// How far a record's timestamp may lie ahead of the clock before retention stops believing it.
    pub timestamp_ahead_max: Duration,
    /// The limit for the newest batches that one log keeps in memory: enough for several large batches in
    /// flight, so that followers read them from there.
    pub tail_bytes_max: usize,
    /// Whether the feature level allows the file that marks a log as having a `log-state`.
    pub is_state_marked: bool,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: Duration::from_secs(7 * 24 * 3600),
            index_interval_bytes: 4096,
            segment_index_bytes: 10 << 20,
            preallocate: false,
            file_delete_delay: Duration::ZERO,
            retention_ms: Some(Duration::from_secs(7 * 24 * 3600)),
            segment_age: SegmentAge::SinceAppend,
            retention_bytes: None,
            timestamp_ahead_max: Duration::from_secs(3600),
            tail_bytes_max: 8 << 20,
            is_state_marked: true,
        }
    }
}

/// A duration in the milliseconds that timestamps are counted in; capped, never wrapping.
pub(crate) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
