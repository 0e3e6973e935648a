//! The records of a response, within its limits.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use vltava_filter::Counts;
use vltava_model::batch::{NO_TIMESTAMP, RecordView};
use vltava_proto::v1::{Header, Record, SearchStop};

/// What a record or a header takes in memory besides its bytes.
const OVERHEAD_BYTES: usize = 128;
const BUFFER_BYTES: usize = 64 << 10;

pub struct Hits {
    /// In the order of their offsets, each with its size and the counts before it.
    pub records: VecDeque<(Record, usize, Counts)>,
    bytes: usize,
    count_max: usize,
    bytes_max: usize,
    /// Whether one record is taken whatever its size.
    is_first: bool,
    /// Copies go here: a slice would keep its whole batch in memory.
    buffer: BytesMut,
}

pub fn size_of(record: &RecordView<'_>) -> usize {
    let length = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
    let headers: usize =
        record.headers().map(|(name, value)| OVERHEAD_BYTES + name.len() + length(value)).sum();
    OVERHEAD_BYTES + length(record.key) + length(record.value) + headers
}

impl Hits {
    pub fn new(count_max: usize, bytes_max: usize) -> Self {
        Self {
            records: VecDeque::new(),
            bytes: 0,
            count_max,
            bytes_max,
            is_first: true,
            buffer: BytesMut::new(),
        }
    }

    /// An empty one with the room that this one has left.
    pub fn rest(&self) -> Self {
        let (count_max, bytes_max) =
            (self.count_max - self.records.len(), self.bytes_max.saturating_sub(self.bytes));
        Self { is_first: self.records.is_empty(), ..Self::new(count_max, bytes_max) }
    }

    pub fn is_full(&self) -> bool {
        self.records.len() >= self.count_max
    }

    /// Why a record of this size does not fit, if it does not.
    pub fn refusal(&self, size: usize) -> Option<SearchStop> {
        let is_too_large = self.bytes + size > self.bytes_max && !(self.is_first && self.records.is_empty());
        self.is_full().then_some(SearchStop::Hits).or(is_too_large.then_some(SearchStop::ResponseSize))
    }

    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if self.buffer.capacity() < bytes.len() {
            self.buffer = BytesMut::with_capacity(bytes.len().max(BUFFER_BYTES));
        }
        self.buffer.extend_from_slice(bytes);
        self.buffer.split().freeze()
    }

    pub fn push(&mut self, (record, size): (&RecordView<'_>, usize), timestamp_ms: i64, before: Counts) {
        let header = |(name, value): (&[u8], Option<&[u8]>)| Header {
            key: String::from_utf8_lossy(name).into_owned(),
            value: value.map(|it| self.copy(it)),
        };
        let record = Record {
            headers: record.headers().map(header).collect(),
            key: record.key.map(|key| self.copy(key)),
            value: record.value.map(|value| self.copy(value)),
            timestamp_ms: Some(timestamp_ms).filter(|ms| *ms != NO_TIMESTAMP),
            offset: record.offset.get(),
        };
        self.bytes += size;
        self.records.push_back((record, size, before));
    }

    /// Returns whether there was one.
    pub fn drop_oldest(&mut self) -> bool {
        self.records.pop_front().inspect(|(_, size, _)| self.bytes -= size).is_some()
    }

    /// Adds records with lower offsets.
    pub fn prepend(&mut self, older: Self) {
        self.bytes += older.bytes;
        older.records.into_iter().rev().for_each(|record| self.records.push_front(record));
    }
}
