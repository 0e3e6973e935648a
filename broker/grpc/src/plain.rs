//! Converts plain records to batches and back.

use bytes::Bytes;
use vltava_model::batch::{
    Batch, BatchBuilder, BatchError, Compression, HEADER_BYTES, ProducerStamp, Record, RecordHeader, Records,
};
use vltava_model::{ErrorCode, Offset, ProducerEpoch, ProducerId, Refusal, Sequence};
use vltava_proto::plain::PlainError;
use vltava_proto::v1::{self, PlainRecords};

/// Why records can't be converted.
#[derive(Debug, thiserror::Error)]
pub enum RecordsError {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Plain(#[from] PlainError),
    /// So many small records that the batch would be much larger than the request.
    #[error("{count} records in {bytes} bytes make too large a batch: send fewer at once")]
    TooSmall { count: usize, bytes: usize },
    #[error("a batch must hold at least one record")]
    Empty,
    #[error("invalid compression type {0}: it must be 0 to 4")]
    Compression(i32),
    #[error("producer epoch {0} is above 32,767")]
    ProducerEpoch(u32),
    #[error("transactional records require a producer_id")]
    NoProducer,
}

impl From<RecordsError> for Refusal {
    fn from(error: RecordsError) -> Self {
        let code = match &error {
            RecordsError::Batch(error) => error.code(),
            RecordsError::Empty => ErrorCode::InvalidRecord,
            RecordsError::Compression(_)
            | RecordsError::ProducerEpoch(_)
            | RecordsError::NoProducer
            | RecordsError::Plain(_) => ErrorCode::InvalidRequest,
            RecordsError::TooSmall { .. } => ErrorCode::MessageTooLarge,
        };
        Self::new(code, error.to_string())
    }
}

/// How many bytes larger a batch may be than its records on the wire.
const GROWTH_MAX: usize = 512 * 1024;

/// A record is rarely more than this many bytes larger in a batch than on the wire.
const RECORD_GROWTH_BYTES: usize = 8;

/// The producer that plain records name.
pub fn producer(plain: &PlainRecords) -> Result<Option<ProducerStamp>, RecordsError> {
    let Some(id) = plain.producer_id else { return Ok(None) };
    let epoch = u16::try_from(plain.producer_epoch)
        .ok()
        .filter(|epoch| *epoch <= i16::MAX as u16)
        .ok_or(RecordsError::ProducerEpoch(plain.producer_epoch))?;
    Ok(Some(ProducerStamp {
        id: ProducerId::new(id),
        epoch: ProducerEpoch::new(epoch),
        base_sequence: Sequence::new(plain.base_sequence),
    }))
}

/// Builds a batch from plain records; those without a timestamp get `now_ms`. Needs at most twice the
/// records' bytes plus 1 MiB of memory.
pub fn encode(plain: &PlainRecords, now_ms: i64, is_transactional: bool) -> Result<Bytes, RecordsError> {
    if plain.is_empty() {
        return Err(RecordsError::Empty);
    }
    let compression = u8::try_from(plain.compression)
        .ok()
        .and_then(|number| Compression::from_number(number).ok())
        .ok_or(RecordsError::Compression(plain.compression))?;
    // A buffer that grows by doubling can be half empty, and the log's tail cache counts only its length.
    let growth = plain.len().saturating_mul(RECORD_GROWTH_BYTES).min(GROWTH_MAX);
    let mut builder = BatchBuilder::with_capacity(compression, HEADER_BYTES + plain.bytes() + growth);
    builder = match producer(plain)? {
        Some(stamp) if is_transactional => builder.transactional(stamp),
        Some(stamp) => builder.producer(stamp),
        None if is_transactional => return Err(RecordsError::NoProducer),
        None => builder,
    };
    for record in plain.records() {
        let record = record?;
        let headers: Vec<RecordHeader> =
            record.headers.into_iter().map(|header| RecordHeader::new(header.key, header.value)).collect();
        let timestamp = record.timestamp_ms.unwrap_or(now_ms);
        builder.append(timestamp, record.key.as_deref(), record.value.as_deref(), &headers)?;
        if builder.encoded_len_estimate() > plain.bytes() + GROWTH_MAX {
            return Err(RecordsError::TooSmall { count: plain.len(), bytes: plain.bytes() });
        }
    }
    Ok(builder.build())
}

/// Unpacks stored batches into chunks of bounded size: they may decompress to thousands of times their size.
pub struct Unpacker {
    batches: std::vec::IntoIter<Batch>,
    /// The batch that is being read.
    open: Option<Records>,
    /// A record that did not fit into the previous chunk.
    carried_over: Option<v1::Record>,
    from: Offset,
    end: Offset,
}

/// The plain records of one response.
#[derive(Debug, Default, PartialEq)]
pub struct RecordChunk {
    pub records: Vec<v1::Record>,
    /// The offset of the next read.
    pub next: Offset,
    /// How much memory the records take.
    pub bytes: usize,
}

impl Unpacker {
    /// `batches` are whole and end at `end`; records before `from` are skipped.
    pub fn new(batches: Bytes, from: Offset, end: Offset) -> Result<Self, RecordsError> {
        let batches = Batch::split(batches, usize::MAX)?.into_iter();
        Ok(Self { batches, open: None, carried_over: None, from, end })
    }

    /// The next records, within `max_bytes` of memory plus one batch; at least one record, if any is left.
    pub fn next_chunk(&mut self, max_bytes: usize) -> Result<RecordChunk, RecordsError> {
        let mut chunk = RecordChunk::default();
        // The records keep the whole decompressed batch alive.
        let mut unpacked = 0;
        loop {
            while let Some(record) = self.next_record()? {
                let bytes = memory_size(&record);
                if !chunk.records.is_empty() && chunk.bytes + bytes > max_bytes {
                    chunk.next = Offset::new(record.offset);
                    self.carried_over = Some(record);
                    return Ok(chunk);
                }
                chunk.bytes += bytes;
                chunk.records.push(record);
            }
            match self.batches.as_slice().first() {
                Some(batch) if unpacked >= max_bytes && !chunk.records.is_empty() => {
                    chunk.next = batch.header().base_offset;
                    return Ok(chunk);
                }
                Some(_) => {}
                None => {
                    chunk.next = self.end;
                    return Ok(chunk);
                }
            }
            let batch = self.batches.next().filter(|batch| !batch.header().is_control);
            self.open = batch.map(|batch| batch.records()).transpose()?;
            unpacked += self.open_bytes();
        }
    }

    /// Whether any batch that has not been opened is compressed.
    pub fn is_compressed(&self) -> bool {
        self.batches.as_slice().iter().any(|batch| batch.header().compression != Compression::None)
    }

    pub fn is_done(&self) -> bool {
        self.carried_over.is_none() && self.open.is_none() && self.batches.as_slice().is_empty()
    }

    /// The decompressed size of the open batch.
    pub fn open_bytes(&self) -> usize {
        self.open.as_ref().map_or(0, Records::decompressed_bytes)
    }

    /// The next record of the batch that is open.
    fn next_record(&mut self) -> Result<Option<v1::Record>, BatchError> {
        if self.carried_over.is_some() {
            return Ok(self.carried_over.take());
        }
        for record in self.open.iter_mut().flatten() {
            let record = record?;
            if record.offset >= self.from {
                return Ok(Some(plain(record)));
            }
        }
        self.open = None;
        Ok(None)
    }
}

pub fn plain(record: Record) -> v1::Record {
    let headers = record.headers.into_iter();
    v1::Record {
        key: record.key,
        value: record.value,
        headers: headers.map(|header| v1::Header { key: header.key, value: header.value }).collect(),
        timestamp_ms: (record.timestamp_ms >= 0).then_some(record.timestamp_ms),
        offset: record.offset.get(),
    }
}

/// Never less than the record's size on the wire.
pub fn memory_size(record: &v1::Record) -> usize {
    let headers = record.headers.iter();
    let headers =
        headers.map(|header| size_of::<v1::Header>() + header.key.len() + optional_len(&header.value));
    size_of::<v1::Record>() + optional_len(&record.key) + optional_len(&record.value) + headers.sum::<usize>()
}

fn optional_len(bytes: &Option<Bytes>) -> usize {
    bytes.as_ref().map_or(0, Bytes::len)
}

#[cfg(test)]
mod tests {
    use vltava_model::LeaderEpoch;

    use super::*;

    /// One batch of `count` records with this value, starting at offset `base`.
    fn batch(base: u64, count: usize, value: &[u8]) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        for _ in 0..count {
            builder.append(1, None, Some(value), &[]).unwrap();
        }
        builder.build_batch().with_position(Offset::new(base), LeaderEpoch::ZERO).into_bytes()
    }

    fn offsets(chunk: &RecordChunk) -> Vec<u64> {
        chunk.records.iter().map(|record| record.offset).collect()
    }

    #[test]
    fn a_batch_of_plain_records_has_little_spare_capacity() {
        for (count, bytes) in [(1, 16_000), (1, 500_000), (1_000, 100)] {
            let record = v1::Record { value: Some(Bytes::from(vec![7_u8; bytes])), ..v1::Record::default() };
            let records: PlainRecords = std::iter::repeat_n(record, count).collect();
            let batch = encode(&records, 1, false).unwrap().try_into_mut().unwrap();
            assert!(batch.capacity() < batch.len() * 11 / 10, "{} for {}", batch.capacity(), batch.len());
        }
    }

    #[test]
    fn a_chunk_may_end_within_a_batch_and_the_next_continues_there() {
        let stored = [batch(0, 5, &[7; 1000]), batch(5, 1, &[7; 50_000]), batch(6, 2, b"x")].concat();
        assert!(stored.len() < 1000);
        let mut all = Unpacker::new(stored.into(), Offset::new(1), Offset::new(8)).unwrap();
        let mut chunks = Vec::new();
        while !all.is_done() {
            let chunk = all.next_chunk(2500).unwrap();
            assert!(chunk.bytes <= 2500 || chunk.records.len() == 1);
            let wire: usize = chunk.records.iter().map(prost::Message::encoded_len).sum();
            assert!(wire <= chunk.bytes);
            chunks.push((offsets(&chunk), chunk.next.get()));
        }
        let expected = [(vec![1, 2], 3), (vec![3, 4], 5), (vec![5], 6), (vec![6, 7], 8)];
        assert_eq!(chunks, expected);
    }

    #[test]
    fn no_chunk_retains_several_large_batches_for_a_few_records() {
        // The end of one batch, and what follows it.
        let stored = [batch(0, 100, &[7; 1000]), batch(100, 100, &[7; 1000])].concat();
        let mut all = Unpacker::new(stored.into(), Offset::new(99), Offset::new(200)).unwrap();
        let first = all.next_chunk(50_000).unwrap();
        assert_eq!((offsets(&first), first.next.get()), (vec![99], 100));
        assert_eq!(offsets(&all.next_chunk(usize::MAX).unwrap()), (100..200).collect::<Vec<_>>());
        assert!(all.is_done());
    }

    #[test]
    fn small_records_count_as_what_they_take_in_memory() {
        let mut all = Unpacker::new(batch(0, 10_000, b""), Offset::ZERO, Offset::new(10_000)).unwrap();
        let chunk = all.next_chunk(100_000).unwrap();
        assert!(chunk.records.len() * size_of::<v1::Record>() <= 100_000);
        assert!(chunk.records.len() > 100);
    }
}
