//! One partition of the model source. As in Kafka, there may be gaps between its batches.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use vltava_model::batch::{
    Batch, BatchBuilder, Compression, EndMarker, FilterOptions, ProducerStamp, Record, TransactionResult,
};
use vltava_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};

/// The first id that any cluster allocates, so that it would collide with a local producer's.
const IDEMPOTENT: ProducerStamp =
    ProducerStamp { id: ProducerId::ZERO, epoch: ProducerEpoch::ZERO, base_sequence: Sequence::ZERO };
pub(super) const TRANSACTIONAL: ProducerStamp = ProducerStamp { id: ProducerId::new(1), ..IDEMPOTENT };
const KEYS: u64 = 7;
const FIRST_TIMESTAMP_MS: i64 = 1_600_000_000_000;

pub(super) type Records = BTreeMap<u64, Record>;

#[derive(Default)]
pub struct ModelLog {
    pub start: u64,
    /// Raising it leaves a gap.
    pub end: u64,
    pub epoch: u32,
    /// Served after the last batch, as they are.
    pub trailing_bytes: Vec<u8>,
    batches: Vec<Batch>,
    open: Vec<Record>,
    /// From each transaction's first offset to the one after its marker.
    pub(super) aborted: Vec<Range<u64>>,
    /// All committed records, including those that retention and compaction have removed.
    pub(super) committed: Records,
    /// What `committed` was before each truncation.
    pub(super) earlier_histories: Vec<Records>,
    /// Makes every record unique, also after a truncation.
    serial: u64,
}

fn records_of(batch: &Batch) -> impl Iterator<Item = Record> {
    batch
        .records()
        .expect("the model's batches are valid")
        .map(|record| record.expect("so are their records"))
}

impl ModelLog {
    pub fn last_stable(&self) -> u64 {
        self.open.first().map_or(self.end, |first| first.offset.get())
    }

    pub fn produce(&mut self, count: usize) {
        let codec = [Compression::None, Compression::Lz4][self.batches.len() % 2];
        let records = self.push_records(BatchBuilder::new(codec).producer(IDEMPOTENT), count, 0);
        self.commit(records);
    }

    /// Appends one uncompressed record.
    pub fn produce_bytes(&mut self, bytes: usize) {
        let records = self.push_records(BatchBuilder::new(Compression::None), 1, bytes);
        self.commit(records);
    }

    pub fn produce_in_transaction(&mut self, count: usize) {
        let records =
            self.push_records(BatchBuilder::new(Compression::Lz4).transactional(TRANSACTIONAL), count, 0);
        self.open.extend(records);
    }

    pub fn end_transaction(&mut self, result: TransactionResult) {
        let first = self.last_stable();
        let marker = EndMarker {
            producer: TRANSACTIONAL.id,
            epoch: TRANSACTIONAL.epoch,
            result,
            coordinator_epoch: LeaderEpoch::new(5),
        };
        self.push(marker.to_batch(FIRST_TIMESTAMP_MS));
        let records = std::mem::take(&mut self.open);
        match result {
            TransactionResult::Commit => self.commit(records),
            TransactionResult::Abort => self.aborted.push(first..self.end),
        }
    }

    /// Removes the replaced records of stable batches outside transactions. Some emptied batches stay.
    pub fn compact(&mut self) {
        let stable = self.last_stable();
        let latest: BTreeMap<_, _> =
            self.committed.range(..stable).map(|(offset, record)| (record.key.as_deref(), *offset)).collect();
        let cleaned = self.batches.iter().filter_map(|batch| {
            let header = batch.header();
            if header.is_transactional || header.end_offset().get() > stable {
                return Some(batch.clone());
            }
            let options =
                FilterOptions { base: header.base_offset, keeps_producer: true, delete_horizon_ms: None };
            let kept = batch.filter_records(options, |record| latest[&record.key] == record.offset.get());
            kept.expect("the model's batches are valid")
                .or_else(|| header.base_offset.get().is_multiple_of(3).then(|| batch.without_records()))
        });
        self.batches = cleaned.collect();
    }

    /// An unclean election: the batches that end after `end` are lost. It must not cut a transaction.
    pub fn truncate(&mut self, end: u64) {
        self.earlier_histories.push(self.committed.clone());
        self.batches.retain(|batch| batch.header().end_offset().get() <= end);
        self.end = self.batches.last().map_or(0, |last| last.header().end_offset().get());
        self.committed.retain(|offset, _| *offset < self.end);
        self.epoch += 1;
    }

    /// As in Kafka, the last batch may be cut off, but not the first of a response.
    pub(super) fn read(&self, offset: u64, max_bytes: usize, is_first: bool) -> Bytes {
        let batches = &self.batches
            [self.batches.partition_point(|batch| batch.header().end_offset().get() <= offset)..];
        let limit = batches
            .first()
            .filter(|_| is_first)
            .map_or(max_bytes, |first| max_bytes.max(first.bytes().len()));
        let mut bytes = Vec::new();
        for batch in
            batches.iter().take_while(|batch| batch.header().end_offset().get() <= self.last_stable())
        {
            if bytes.len() >= limit {
                break;
            }
            bytes.extend_from_slice(batch.bytes());
        }
        bytes.extend_from_slice(&self.trailing_bytes);
        bytes.truncate(limit);
        bytes.into()
    }

    /// Appends another log's records below `end`, at their offsets.
    pub(super) fn adopt(&mut self, records: &Records, end: u64) {
        for (offset, record) in records.range(..end) {
            let mut builder = BatchBuilder::new(Compression::None);
            builder
                .append(record.timestamp_ms, record.key.as_deref(), record.value.as_deref(), &record.headers)
                .expect("the record fits");
            self.end = *offset;
            self.push(builder.build_batch());
            self.committed.insert(*offset, record.clone());
        }
        self.end = end;
    }

    fn commit(&mut self, records: Vec<Record>) {
        self.committed.extend(records.into_iter().map(|record| (record.offset.get(), record)));
    }

    fn push_records(&mut self, mut builder: BatchBuilder, count: usize, padding: usize) -> Vec<Record> {
        for _ in 0..count {
            self.serial += 1;
            let key = format!("key {}", self.serial % KEYS);
            let value = format!("value {}{}", self.serial, ".".repeat(padding));
            let timestamp_ms = FIRST_TIMESTAMP_MS + self.serial.cast_signed();
            builder
                .append(timestamp_ms, Some(key.as_bytes()), Some(value.as_bytes()), &[])
                .expect("the record fits");
        }
        records_of(&self.push(builder.build_batch())).collect()
    }

    fn push(&mut self, batch: Batch) -> Batch {
        let batch = batch.with_position(Offset::new(self.end), LeaderEpoch::new(self.epoch));
        self.end = batch.header().end_offset().get();
        self.batches.push(batch.clone());
        batch
    }
}
