//! The records of one fetch response. They are decompressed in advance while that takes little memory,
//! otherwise one batch at a time on demand: a few bytes may expand to many.

use std::collections::VecDeque;
use std::sync::Arc;

use vltava_model::batch::{Batch, BatchError, Record, Records};
use vltava_model::{Offset, PartitionIndex};

use super::ConsumedRecord;

/// A batch that expands by more than this factor is decompressed on demand.
const EAGER_EXPANSION_MAX: usize = 8;

#[derive(Debug, Clone)]
pub(super) struct RecordSource {
    pub(super) topic: Arc<str>,
    pub(super) partition: PartitionIndex,
}

#[derive(Debug)]
pub(super) struct RecordChunk {
    source: RecordSource,
    /// Records below this offset are skipped.
    from: Offset,
    ready: VecDeque<ConsumedRecord>,
    open: Option<Records>,
    undecoded: VecDeque<Batch>,
    decode_error: Option<BatchError>,
}

impl RecordChunk {
    pub(super) fn empty(source: RecordSource, from: Offset) -> Self {
        Self {
            source,
            from,
            ready: VecDeque::new(),
            open: None,
            undecoded: VecDeque::new(),
            decode_error: None,
        }
    }

    /// The records of `batches` from the offset `from` on. The checksums must have been verified.
    ///
    /// # Errors
    /// When a record that is decoded in advance is malformed.
    pub(super) fn new(source: RecordSource, batches: Vec<Batch>, from: Offset) -> Result<Self, BatchError> {
        let undecoded = batches.into_iter().filter(|batch| !batch.header().is_control).collect();
        let mut chunk = Self { undecoded, ..Self::empty(source, from) };
        while let Some(batch) = chunk.undecoded.front() {
            let records = match batch.records_within(EAGER_EXPANSION_MAX * batch.bytes().len()) {
                Err(BatchError::DecompressedTooLarge { .. }) => break,
                records => records?,
            };
            for record in records {
                let record = record?;
                if record.offset >= from {
                    chunk.ready.push_back(chunk.source.consumed(record));
                }
            }
            chunk.undecoded.pop_front();
        }
        Ok(chunk)
    }

    /// Whether there is certainly no further record.
    pub(super) fn is_done(&self) -> bool {
        self.ready.is_empty() && self.open.is_none() && self.undecoded.is_empty()
    }

    /// After an error, every further call returns the same error.
    pub(super) fn next(&mut self) -> Result<Option<ConsumedRecord>, BatchError> {
        if let Some(record) = self.ready.pop_front() {
            return Ok(Some(record));
        }
        if let Some(decode_error) = &self.decode_error {
            return Err(decode_error.clone());
        }
        let decoded = self.decode_next();
        self.decode_error = decoded.as_ref().err().cloned();
        decoded
    }

    fn decode_next(&mut self) -> Result<Option<ConsumedRecord>, BatchError> {
        loop {
            for record in self.open.iter_mut().flatten() {
                let record = record?;
                if record.offset >= self.from {
                    return Ok(Some(self.source.consumed(record)));
                }
            }
            let Some(batch) = self.undecoded.pop_front() else {
                self.open = None;
                return Ok(None);
            };
            self.open = Some(batch.records()?);
        }
    }
}

impl RecordSource {
    fn consumed(&self, record: Record) -> ConsumedRecord {
        ConsumedRecord {
            topic: self.topic.clone(),
            partition: self.partition,
            offset: record.offset,
            timestamp_ms: (record.timestamp_ms >= 0).then_some(record.timestamp_ms),
            key: record.key,
            value: record.value,
            headers: record.headers,
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::LeaderEpoch;
    use vltava_model::batch::{BatchBuilder, Compression};

    use super::*;

    fn batch(base: u64, value: &[u8]) -> Batch {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        for _ in 0..3 {
            builder.append(1, None, Some(value), &[]).unwrap();
        }
        builder.build_batch().with_position(Offset::new(base), LeaderEpoch::ZERO)
    }

    #[test]
    fn a_batch_that_expands_much_is_decompressed_on_demand() {
        let source = RecordSource { topic: "t".into(), partition: PartitionIndex::new(0) };
        let batches = vec![batch(0, b"small"), batch(3, &[7; 1 << 20]), batch(6, b"small")];
        let mut chunk = RecordChunk::new(source, batches, Offset::new(1)).unwrap();
        assert_eq!((chunk.ready.len(), chunk.undecoded.len()), (2, 2));
        let mut offsets = Vec::new();
        while let Some(record) = chunk.next().unwrap() {
            offsets.push(record.offset.get());
        }
        assert_eq!(offsets, (1..9).collect::<Vec<_>>());
        assert!(chunk.is_done());
    }
}
