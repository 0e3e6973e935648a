//! A buffer of recent records, for brokers that follow the metadata log. Each session asks for the records
//! after its last one; a session that is too far behind has to send a snapshot. The feed keeps no list of
//! followers and knows no network.

use std::collections::VecDeque;
use std::sync::Mutex;

use bytes::Bytes;
use prost::Message;
use vltava_model::MetadataOffset;
use vltava_model::locking::MutexExt;
use vltava_proto::v1::{FeedRecords, MetadataEntry};

/// The number of `base_offset` in [`FeedRecords`] and in [`MetadataEntry`], which have the same fields.
const BASE_OFFSET_FIELD: u32 = 1;

/// One entry, kept encoded: decoded records take about ten times as much memory, and would have to be encoded
/// again for every broker.
#[derive(Clone, Debug)]
struct EncodedEntry {
    base: u64,
    end: u64,
    entry: Bytes,
}

impl EncodedEntry {
    /// Its size in memory.
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.entry.len()
    }
}

#[derive(Debug)]
struct FeedBuffer {
    batches: VecDeque<EncodedEntry>,
    bytes: usize,
    /// Where the next batch begins.
    end: u64,
}

/// The newest records, without a gap up to the newest one.
#[derive(Debug)]
pub(crate) struct Feed {
    max_bytes: usize,
    buffer: Mutex<FeedBuffer>,
}

/// What a follower gets next.
#[derive(Debug, PartialEq)]
pub(crate) enum FeedResult {
    /// The follower is up to date.
    UpToDate,
    /// The pieces of an encoded [`FeedRecords`], and the offset after its last record.
    Records { encoded: Vec<Bytes>, end: MetadataOffset },
    /// The records that it needs are no longer buffered.
    Snapshot,
    /// It has records that this node never applied: it followed another cluster.
    Ahead,
}

impl Feed {
    /// Keeps `max_bytes` of entries, and always the newest one.
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, buffer: Mutex::new(FeedBuffer { batches: VecDeque::new(), bytes: 0, end: 0 }) }
    }

    /// Adds an encoded [`MetadataEntry`] that holds `records` records.
    pub(crate) fn push(&self, base: MetadataOffset, records: usize, entry: &[u8]) {
        let base = base.get();
        let batch = EncodedEntry { base, end: base + records as u64, entry: Bytes::copy_from_slice(entry) };
        let mut buffer = self.lock();
        assert_eq!(base, buffer.end, "entries are applied without a gap");
        buffer.end = batch.end;
        buffer.bytes += batch.bytes();
        buffer.batches.push_back(batch);
        while buffer.bytes > self.max_bytes && buffer.batches.len() > 1 {
            let oldest = buffer.batches.pop_front().map_or(0, |batch| batch.bytes());
            buffer.bytes -= oldest;
        }
    }

    /// Clears the buffer: the state was replaced by a snapshot that ends at `end`.
    pub(crate) fn reset(&self, end: MetadataOffset) {
        *self.lock() = FeedBuffer { batches: VecDeque::new(), bytes: 0, end: end.get() };
    }

    /// The oldest offset from which a follower can continue.
    pub(crate) fn start(&self) -> MetadataOffset {
        let buffer = self.lock();
        MetadataOffset::new(buffer.batches.front().map_or(buffer.end, |first| first.base))
    }

    /// The records after `from`, up to about `max_bytes`.
    pub(crate) fn next(&self, from: MetadataOffset, max_bytes: usize) -> FeedResult {
        let from = from.get();
        let mut selected = Vec::new();
        {
            let buffer = self.lock();
            if from == buffer.end {
                return FeedResult::UpToDate;
            }
            if from > buffer.end {
                return FeedResult::Ahead;
            }
            if buffer.batches.front().is_none_or(|first| from < first.base) {
                return FeedResult::Snapshot;
            }
            let start = buffer.batches.partition_point(|batch| batch.end <= from);
            let mut bytes = 0;
            for batch in buffer.batches.iter().skip(start) {
                if bytes > 0 && bytes + batch.entry.len() > max_bytes {
                    break;
                }
                bytes += batch.entry.len();
                selected.push(batch.clone());
            }
        }
        let end = MetadataOffset::new(selected.last().map_or(from, |batch| batch.end));
        // Concatenated messages decode as one, with all their records and the last base offset.
        let mut encoded = Vec::new();
        for EncodedEntry { base, entry, .. } in selected {
            if base >= from {
                encoded.push(entry);
                continue;
            }
            // A follower's offset may lie within an entry, if it got a snapshot from another node.
            let mut entry = MetadataEntry::decode(entry).expect("it was decoded when it was applied");
            let records = entry.records.split_off((from - base) as usize);
            encoded.push(Bytes::from(FeedRecords { base_offset: from, records }.encode_to_vec()));
        }
        let mut base_offset: Vec<u8> = Vec::new();
        prost::encoding::uint64::encode(BASE_OFFSET_FIELD, &from, &mut base_offset);
        encoded.push(Bytes::from(base_offset));
        FeedResult::Records { encoded, end }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, FeedBuffer> {
        self.buffer.locked()
    }
}

#[cfg(test)]
mod tests {
    use vltava_metadata::record;
    use vltava_proto::v1::MetadataRecord;

    use super::*;

    fn at(offset: u64) -> MetadataOffset {
        MetadataOffset::new(offset)
    }

    fn records(from: u32, count: u32) -> Vec<MetadataRecord> {
        (from..from + count).map(|level| record::feature("f", level + 1)).collect()
    }

    fn push(feed: &Feed, base: u64, records: Vec<MetadataRecord>) -> usize {
        let count = records.len();
        let entry = MetadataEntry { base_offset: base, records }.encode_to_vec();
        feed.push(at(base), count, &entry);
        entry.len()
    }

    fn next_records(feed: &Feed, from: u64, max_bytes: usize) -> FeedRecords {
        let FeedResult::Records { encoded, end } = feed.next(at(from), max_bytes) else {
            panic!("no records")
        };
        let encoded: Vec<u8> = encoded.concat();
        let records = FeedRecords::decode(encoded.as_slice()).unwrap();
        assert_eq!(end, at(from + records.records.len() as u64));
        records
    }

    /// A feed with three entries, and the size of the first one.
    fn feed() -> (Feed, usize) {
        let feed = Feed::new(1000);
        let first = push(&feed, 0, records(0, 2));
        push(&feed, 2, records(2, 3));
        push(&feed, 5, records(5, 1));
        (feed, first)
    }

    #[test]
    fn a_follower_gets_missing_records_in_bounded_messages() {
        let (feed, first) = feed();
        assert_eq!(feed.next(at(6), 1000), FeedResult::UpToDate);
        assert_eq!(feed.next(at(7), 1000), FeedResult::Ahead);
        let all = FeedRecords { base_offset: 0, records: records(0, 6) };
        assert_eq!(next_records(&feed, 0, 1000), all);
        let some = FeedRecords { base_offset: 0, records: records(0, 2) };
        assert_eq!(next_records(&feed, 0, first + 1), some.clone());
        assert_eq!(next_records(&feed, 0, 1), some, "at least one entry");
        let within = FeedRecords { base_offset: 3, records: records(3, 3) };
        assert_eq!(next_records(&feed, 3, 1000), within);
    }

    #[test]
    fn followers_share_the_buffered_entries() {
        let (feed, _) = feed();
        let FeedResult::Records { encoded, .. } = feed.next(at(0), 1000) else { panic!("no records") };
        let buffered = feed.lock().batches[0].entry.clone();
        assert_eq!(encoded[0].as_ptr(), buffered.as_ptr());
    }

    #[test]
    fn an_offset_before_the_buffer_needs_a_snapshot() {
        let (feed, _) = feed();
        push(&feed, 6, records(6, 150));
        assert_eq!(feed.next(at(1), 1000), FeedResult::Snapshot);
        assert_eq!(next_records(&feed, 6, 1).records.len(), 150, "the newest entry is always kept");
        feed.reset(at(500));
        assert_eq!(feed.next(at(6), 1000), FeedResult::Snapshot);
        assert_eq!(feed.next(at(500), 1000), FeedResult::UpToDate);
    }

    #[test]
    fn the_byte_count_matches_the_buffered_entries() {
        let feed = Feed::new(100_000);
        for base in 0..10_000 {
            push(&feed, base, records(0, 1));
        }
        let buffer = feed.lock();
        let actual =
            buffer.batches.iter().map(|batch| size_of::<EncodedEntry>() + batch.entry.len()).sum::<usize>();
        assert_eq!(actual, buffer.bytes);
        assert!((90_000..=100_000).contains(&actual), "{actual}");
    }
}
