//! A batch that the sender has taken, and the topic's limit for its size.

use std::collections::VecDeque;

use tokio::time::Instant;
use vltava_model::batch::{self, BatchBuilder, BatchError, Compression, ProducerStamp, record_len_bound};

use super::accumulator::BufferedBatch;

pub(super) struct PendingBatch {
    pub(super) ready: Box<BufferedBatch>,
    /// `None` until the first attempt.
    pub(super) encoded: Option<batch::Batch>,
    /// Whether `encoded` has the current producer id and sequence number.
    pub(super) is_numbered: bool,
    /// The correlation id of the last attempt.
    pub(super) correlation_id: u64,
    /// When the last attempt began.
    pub(super) sent_at: Instant,
    /// Its size before compression.
    pub(super) uncompressed_bytes: usize,
    /// Whether an attempt may have written it: it was sent, and no response ruled that out.
    pub(super) may_be_written: bool,
    /// The same, before the current attempt.
    pub(super) was_maybe_written: bool,
    /// Whether the leader has rejected it as too large.
    pub(super) is_oversized: bool,
}

impl PendingBatch {
    pub(super) fn new(ready: Box<BufferedBatch>) -> Self {
        Self {
            sent_at: ready.created,
            uncompressed_bytes: ready.builder.encoded_len_estimate(),
            ready,
            encoded: None,
            is_numbered: false,
            correlation_id: 0,
            may_be_written: false,
            was_maybe_written: false,
            is_oversized: false,
        }
    }

    /// Its size, if it may be split. A broker that already has the batch would reject its parts for their
    /// sequence numbers, so such a batch is split only if it would fail otherwise.
    pub(super) fn splittable_bytes(&self) -> Option<usize> {
        let encoded = self.encoded.as_ref().filter(|encoded| {
            (self.is_oversized || !self.may_be_written) && encoded.header().record_count > 1
        })?;
        Some(encoded.bytes().len())
    }

    /// Splits it into batches of at most `most` uncompressed bytes, or of one record. Each record keeps its
    /// sequence number, so that later batches follow without a gap.
    pub(super) fn split(mut self, most: usize, compression: Compression) -> VecDeque<Self> {
        let Some(whole) = self.encoded.take() else { return VecDeque::from([self]) };
        let stamp = whole.header().producer();
        let mut parts = VecDeque::new();
        let mut done = 0;
        for part in builders(&whole, most, compression).expect("a batch that this producer built is valid") {
            let count = part.record_count();
            let part = match stamp {
                Some(stamp) => {
                    let stamp = ProducerStamp { base_sequence: stamp.base_sequence.advance(done), ..stamp };
                    let is_transactional = whole.header().is_transactional;
                    if is_transactional { part.transactional(stamp) } else { part.producer(stamp) }
                }
                None => part,
            };
            let ready = Box::new(self.ready.take_front(count as usize));
            let uncompressed_bytes = part.encoded_len_estimate();
            let encoded = Some(part.build_batch());
            parts.push_back(Self {
                encoded,
                uncompressed_bytes,
                is_numbered: self.is_numbered,
                may_be_written: self.may_be_written,
                ..Self::new(ready)
            });
            done += count;
        }
        parts
    }
}

fn builders(
    whole: &batch::Batch,
    most: usize,
    compression: Compression,
) -> Result<Vec<BatchBuilder>, BatchError> {
    let mut parts: Vec<BatchBuilder> = Vec::new();
    for record in whole.records_within(usize::MAX)? {
        let record = record?;
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        let size = record_len_bound(key, value, &record.headers);
        if parts.last().is_none_or(|part| part.encoded_len_estimate() + size > most) {
            parts.push(BatchBuilder::new(compression));
        }
        if let Some(part) = parts.last_mut() {
            part.append(record.timestamp_ms, key, value, &record.headers)?;
        }
    }
    Ok(parts)
}

/// The largest batch that a topic accepts, as far as is known.
#[derive(Debug, Default)]
pub(super) struct BatchSizeLimit {
    /// From the topic's metadata.
    configured: Option<usize>,
    /// Half the size of the last batch that was rejected as too large.
    refused: Option<usize>,
}

impl BatchSizeLimit {
    pub(super) fn update(&mut self, configured: Option<usize>) {
        if self.configured != configured {
            *self = Self { configured, refused: None };
        }
    }

    /// Records that a batch of this size was too large.
    pub(super) fn record_rejection(&mut self, bytes: usize) {
        self.refused = Some(bytes / 2);
    }

    pub(super) fn bytes(&self) -> usize {
        self.configured.unwrap_or(usize::MAX).min(self.refused.unwrap_or(usize::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lowered_limit_holds_until_the_topics_limit_changes() {
        let mut limit = BatchSizeLimit::default();
        assert_eq!(limit.bytes(), usize::MAX);
        limit.record_rejection(1000);
        assert_eq!(limit.bytes(), 500, "a broker that does not tell");
        limit.update(None);
        assert_eq!(limit.bytes(), 500);
        limit.update(Some(800));
        assert_eq!(limit.bytes(), 800);
        limit.record_rejection(700);
        limit.update(Some(800));
        assert_eq!(limit.bytes(), 350, "it was lowered since");
    }
}
