//! Consumer options. Names and meanings are Kafka's where Kafka has them.

use std::time::Duration;

use vltava_model::Offset;
use vltava_proto::v1::IsolationLevel;

/// Where a consumer starts to read a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartAt {
    /// At the oldest record.
    Earliest,
    /// At the next record that is written.
    Latest,
    /// At this offset.
    Offset(Offset),
    /// At the first record with this timestamp (milliseconds since the Unix epoch) or a later one.
    Timestamp(i64),
}

/// `auto.offset.reset`: what to do when a position is out of range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OffsetReset {
    /// Fail, so that no record is skipped silently.
    #[default]
    None,
    /// Continue with the oldest record.
    Earliest,
    /// Continue with the next record that is written.
    Latest,
}

/// `isolation.level`: which records a consumer gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Isolation {
    /// All replicated records, including those of open and aborted transactions.
    #[default]
    ReadUncommitted,
    /// No records of open or aborted transactions. Reading stops at the first open transaction until it ends.
    ReadCommitted,
}

impl Isolation {
    pub(super) fn to_proto(self) -> i32 {
        match self {
            Self::ReadUncommitted => IsolationLevel::ReadUncommitted.into(),
            Self::ReadCommitted => IsolationLevel::ReadCommitted.into(),
        }
    }
}

/// Settings of a [`Consumer`](super::Consumer).
#[derive(Debug, Clone)]
pub struct ConsumerOptions {
    /// `auto.offset.reset`: what to do when a position is out of range.
    pub offset_reset: OffsetReset,
    /// `max.poll.records`: the most records that one poll returns.
    pub max_poll_records: usize,
    /// `max.partition.fetch.bytes`: the size limit of one fetch response.
    pub max_partition_fetch_bytes: u32,
    /// How many bytes of each partition may be read ahead.
    pub read_ahead_bytes: u64,
    /// `default.api.timeout.ms`: how long looking up or committing an offset may take, including retries.
    pub default_api_timeout: Duration,
    /// How long a manually assigned partition without a responding leader is retried before a poll fails.
    pub give_up_after: Duration,
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        Self {
            offset_reset: OffsetReset::None,
            max_poll_records: 10_000,
            max_partition_fetch_bytes: 1024 * 1024,
            read_ahead_bytes: 4 * 1024 * 1024,
            default_api_timeout: Duration::from_secs(60),
            give_up_after: Duration::from_secs(300),
        }
    }
}
