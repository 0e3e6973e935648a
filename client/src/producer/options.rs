//! Producer options. Names and meanings are Kafka's.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::batch::Compression;

use super::partitioner::{Partitioner, Sticky};

/// Stands in for an infinite timeout.
pub(super) const ONE_YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

const DEFAULT_BATCH_SIZE: usize = 16 * 1024;

/// When a record counts as written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Acks {
    /// When every in-sync replica has it on stable storage.
    #[default]
    All,
    /// As `All`. Only on topics with `flush.messages` above 1 or `unsafe.leader.acks.enable`: when the leader has it.
    Leader,
    /// At once. It may be lost.
    None,
}

/// Settings of a [`Producer`](super::Producer).
#[derive(Clone)]
pub struct ProducerOptions {
    /// `acks`: when a record counts as written.
    pub acks: Acks,
    /// `enable.idempotence`: retries neither duplicate nor reorder records.
    pub idempotence: bool,
    /// `batch.size`: a batch is sent when it reaches this many bytes. With the default, batches that wait for
    /// those in flight are merged, up to `max_request_size` and the topic's `max.message.bytes`. See also
    /// [`Producer::with_max_batch_size`](super::Producer::with_max_batch_size).
    pub batch_size: usize,
    /// `linger.ms`: a smaller batch is sent when its first record has waited this long.
    pub linger: Duration,
    /// `compression.type`: the codec for batches.
    pub compression: Compression,
    /// `buffer.memory`: how many bytes of records may be buffered or in flight.
    pub buffer_memory: usize,
    /// `max.block.ms`: how long a send waits for buffer space.
    pub max_block: Duration,
    /// `max.request.size`: the largest record, in bytes.
    pub max_request_size: usize,
    /// `max.in.flight.requests.per.connection`: batches of one partition in flight.
    pub max_in_flight: usize,
    /// `request.timeout.ms`: how long a broker may take for one batch.
    pub request_timeout: Duration,
    /// `delivery.timeout.ms`: the total time for a record, including retries.
    pub delivery_timeout: Duration,
    /// `retry.backoff.ms`: the first delay before a retry; it doubles up to one second.
    pub retry_backoff: Duration,
    /// `partitioner.class`: chooses the partition of records that name none.
    pub partitioner: Arc<dyn Partitioner>,
}

impl ProducerOptions {
    /// An application that has chosen a batch size gets no larger batches.
    pub(super) fn default_max_batch_size(&self) -> usize {
        if self.batch_size == DEFAULT_BATCH_SIZE { self.max_request_size } else { self.batch_size }
    }

    /// The delivery deadline of a record that was buffered at `begun_at`.
    pub(super) fn expiry(&self, created_at: Instant) -> Instant {
        created_at.checked_add(self.delivery_timeout).unwrap_or_else(|| created_at + ONE_YEAR)
    }
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            idempotence: true,
            batch_size: DEFAULT_BATCH_SIZE,
            linger: Duration::from_millis(5),
            compression: Compression::None,
            buffer_memory: 32 * 1024 * 1024,
            max_block: Duration::from_secs(60),
            max_request_size: 1024 * 1024,
            max_in_flight: 5,
            request_timeout: Duration::from_secs(30),
            delivery_timeout: Duration::from_secs(120),
            retry_backoff: Duration::from_millis(20),
            partitioner: Arc::new(Sticky::default()),
        }
    }
}
