//! Builds the batches of dead letters and of redriven records.
//!
//! `max.message.bytes` applies to a record as a producer could send it: compressed, and without the headers
//! that the broker adds. A record that fitted its own topic therefore fits another one with the same limit.

use bytes::Bytes;
use vltava_broker_core::state::BrokerState;
use vltava_model::TopicId;
use vltava_model::batch::{BatchBuilder, BatchError, Compression, ProducerStamp, Record, record_len_bound};
use vltava_threads::{joined, offload};

/// A larger batch has only one record, and is compressed.
const BATCH_BYTES: usize = 1 << 20;
/// Headers, and compression that makes records larger, need less than this fraction of a limit plus these bytes.
const OVERHEAD_DIVISOR: usize = 64;
const OVERHEAD_BYTES: usize = 128;

#[derive(Clone, Copy)]
pub struct BatchEncoder {
    pub bytes_max: usize,
    /// The topic's `compression.type`, unless that is `producer`.
    compression: Option<Compression>,
    now_ms: i64,
}

/// An upper bound for a record's uncompressed size.
pub fn record_bytes(record: &Record) -> usize {
    record_len_bound(record.key.as_deref(), record.value.as_deref(), &record.headers)
}

impl BatchEncoder {
    pub fn for_topic(state: &BrokerState, topic: TopicId) -> Self {
        let config = state.topic_config(topic);
        // The broker's own limit also applies to the headers that it adds.
        let broker_max = state.options.max_batch_bytes - state.options.max_batch_bytes / OVERHEAD_DIVISOR;
        let bytes_max = usize::try_from(config.max_message_bytes).unwrap_or(usize::MAX).min(broker_max);
        Self { bytes_max, compression: config.compression, now_ms: state.clock.now_ms() }
    }

    /// The limit on the sum of [`record_bytes`] in a batch with several records.
    pub fn room(self) -> usize {
        (self.bytes_max - self.bytes_max / OVERHEAD_DIVISOR).saturating_sub(OVERHEAD_BYTES).min(BATCH_BYTES)
    }

    pub async fn fits(self, record: &Record) -> bool {
        record_bytes(record) <= self.room()
            || self.encode(vec![record.clone()], None).await.is_ok_and(|batch| batch.len() <= self.bytes_max)
    }

    /// Uses the cheapest codec with which the batch fits, or else the one that makes it smallest.
    pub async fn encode(
        self,
        records: Vec<Record>,
        stamp: Option<ProducerStamp>,
    ) -> Result<Bytes, BatchError> {
        joined(offload(move || self.encode_blocking(&records, stamp))).await
    }

    fn encode_blocking(self, records: &[Record], stamp: Option<ProducerStamp>) -> Result<Bytes, BatchError> {
        let build = |codec: Compression| -> Result<Bytes, BatchError> {
            let mut batch = BatchBuilder::new(codec);
            if let Some(stamp) = stamp {
                batch = batch.producer(stamp);
            }
            for record in records {
                batch.append(self.now_ms, record.key.as_deref(), record.value.as_deref(), &record.headers)?;
            }
            Ok(batch.build())
        };
        let mut smallest = build(self.compression.unwrap_or(Compression::None))?;
        if self.compression.is_some() || smallest.len() <= self.bytes_max.min(BATCH_BYTES) {
            return Ok(smallest);
        }
        for codec in [Compression::Lz4, Compression::Zstd, Compression::Gzip] {
            smallest = std::cmp::min_by_key(smallest, build(codec)?, Bytes::len);
            if smallest.len() <= self.bytes_max {
                break;
            }
        }
        Ok(smallest)
    }
}
