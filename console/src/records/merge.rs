//! Merges records of several partitions in the order of their timestamps, and keeps the first or the last
//! ones.
//!
//! Producers' clocks differ, so timestamps may decrease within a partition. Its records keep their order all
//! the same: each one is sorted as if it were no older than the one before. So the records that are kept of a
//! partition are always contiguous, and the next request can continue where they end.

use std::collections::BTreeMap;

use bytes::Bytes;
use vltava_client::{ConsumedRecord, RecordHeader};

use super::OffsetRange;

/// Of the records that are kept. A page of large records has fewer than its limit, but at least one.
const KEPT_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    Forwards,
    Backwards,
}

/// Timestamp, partition and offset.
type SortKey = (i64, u32, u64);

/// The timestamps that a partition's records are sorted by.
#[derive(Clone, Copy, Debug)]
struct Timestamps {
    /// That of the first record in this round.
    first: Option<i64>,
    latest: i64,
    /// When reading backwards, a record is sorted as no newer than the records of the newer window that was
    /// read before.
    upper_bound: i64,
}

#[derive(Debug)]
pub struct RecordMerger {
    limit: usize,
    direction: Direction,
    records: BTreeMap<SortKey, ConsumedRecord>,
    kept_bytes: usize,
    timestamps: BTreeMap<u32, Timestamps>,
    /// The dropped offset nearest to the kept ones, by partition.
    dropped: BTreeMap<u32, u64>,
}

impl RecordMerger {
    /// Keeps `limit` records.
    pub fn new(limit: usize, direction: Direction) -> Self {
        let (records, timestamps, dropped) = Default::default();
        Self { limit, direction, records, kept_bytes: 0, timestamps, dropped }
    }

    /// To be called before the records of the next windows. Within a window, records come in the order of
    /// their offsets.
    pub fn begin_round(&mut self) {
        if self.direction == Direction::Backwards {
            for times in self.timestamps.values_mut() {
                let upper_bound = times.first.unwrap_or(times.upper_bound);
                *times = Timestamps { first: None, latest: i64::MIN, upper_bound };
            }
        }
    }

    /// Adds a record if it matches and is among the first or last ones so far. The timestamps of all records
    /// count for the order.
    pub fn offer(&mut self, record: ConsumedRecord, is_match: bool) {
        let (partition, offset) = (record.partition.get(), record.offset.get());
        let initial = Timestamps { first: None, latest: i64::MIN, upper_bound: i64::MAX };
        let times = self.timestamps.entry(partition).or_insert(initial);
        times.latest = times.latest.max(record.timestamp_ms.unwrap_or(i64::MIN)).min(times.upper_bound);
        times.first.get_or_insert(times.latest);
        if !is_match {
            return;
        }
        let key = (times.latest, partition, offset);
        if self.is_full() && !self.is_better(key) {
            self.drop(key);
            return;
        }
        self.kept_bytes += size(&record);
        self.records.insert(key, detach(record));
        self.truncate(self.limit);
        while self.kept_bytes > KEPT_BYTES_MAX && self.records.len() > 1 {
            self.truncate(self.records.len() - 1);
        }
    }

    /// Lowers the limit, and leaves the records beyond it to the next request.
    pub fn truncate(&mut self, limit: usize) {
        self.limit = limit;
        while self.records.len() > limit {
            let worst = match self.direction {
                Direction::Forwards => self.records.pop_last(),
                Direction::Backwards => self.records.pop_first(),
            };
            if let Some((key, record)) = worst {
                self.kept_bytes -= size(&record);
                self.drop(key);
            }
        }
    }

    fn is_full(&self) -> bool {
        self.records.len() >= self.limit
    }

    /// Whether a record with this key would replace one that is kept.
    fn is_better(&self, key: SortKey) -> bool {
        match self.direction {
            Direction::Forwards => self.records.last_key_value().is_none_or(|(worst, _)| key < *worst),
            Direction::Backwards => self.records.first_key_value().is_none_or(|(worst, _)| key > *worst),
        }
    }

    fn drop(&mut self, (_, partition, offset): SortKey) {
        let next = self.dropped.entry(partition).or_insert(offset);
        *next = match self.direction {
            Direction::Forwards => offset.min(*next),
            Direction::Backwards => offset.max(*next),
        };
    }

    /// Whether the next window of a partition may have records to keep.
    pub fn needs(&self, partition: u32) -> bool {
        if !self.is_full() {
            return true;
        }
        let next = self.timestamps.get(&partition).map(|times| match self.direction {
            Direction::Forwards => (times.latest, partition, 0),
            Direction::Backwards => (times.first.unwrap_or(times.upper_bound), partition, u64::MAX),
        });
        !self.dropped.contains_key(&partition) && next.is_none_or(|next| self.is_better(next))
    }

    /// The offsets for the next request: the unread `ranges`, extended by the records that were dropped.
    pub fn remaining(&self, mut ranges: BTreeMap<u32, OffsetRange>) -> BTreeMap<u32, OffsetRange> {
        for (partition, offset) in &self.dropped {
            let Some(range) = ranges.get_mut(partition) else { continue };
            match self.direction {
                Direction::Forwards => range.start = *offset,
                Direction::Backwards => range.end = offset + 1,
            }
        }
        ranges
    }

    /// In the order of the direction.
    pub fn records(&self) -> Vec<ConsumedRecord> {
        match self.direction {
            Direction::Forwards => self.records.values().cloned().collect(),
            Direction::Backwards => self.records.values().rev().cloned().collect(),
        }
    }
}

fn size(record: &ConsumedRecord) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers =
        record.headers.iter().map(|it| size_of::<RecordHeader>() + it.key.len() + length(&it.value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

/// Copies a record's bytes, which would otherwise keep its whole batch in memory.
fn detach(mut record: ConsumedRecord) -> ConsumedRecord {
    let headers = record.headers.iter_mut().map(|header| &mut header.value);
    for bytes in headers.chain([&mut record.key, &mut record.value]).flatten() {
        *bytes = Bytes::copy_from_slice(bytes);
    }
    record
}

#[cfg(test)]
mod tests {
    use vltava_model::{Offset, PartitionIndex};

    use super::*;

    fn record(partition: u32, offset: u64, time: i64) -> ConsumedRecord {
        ConsumedRecord {
            topic: "t".into(),
            partition: PartitionIndex::new(partition),
            offset: Offset::new(offset),
            timestamp_ms: Some(time),
            key: None,
            value: None,
            headers: Vec::new(),
        }
    }

    /// Reads logs, whose records have these times, page by page, and returns what each page has.
    fn pages(logs: &[&[i64]], direction: Direction, limit: usize, size: u64) -> Vec<Vec<(u32, u64)>> {
        let whole =
            |(partition, log): (u32, &&[i64])| (partition, OffsetRange { start: 0, end: log.len() as u64 });
        let mut ranges: BTreeMap<u32, OffsetRange> = (0..).zip(logs).map(whole).collect();
        let mut pages = Vec::new();
        while ranges.values().any(|range| range.start < range.end) {
            let mut merger = RecordMerger::new(limit, direction);
            loop {
                let wanted = ranges.iter_mut().filter(|(partition, _)| merger.needs(**partition));
                let windows: Vec<_> = wanted
                    .filter_map(|(partition, range)| Some((*partition, range.take_window(size, direction)?)))
                    .collect();
                if windows.is_empty() {
                    break;
                }
                merger.begin_round();
                for (partition, window) in windows {
                    for offset in window.start..window.end {
                        let time = logs[partition as usize][offset as usize];
                        merger.offer(record(partition, offset, time), true);
                    }
                }
            }
            ranges = merger.remaining(ranges);
            pages.push(merger.records().iter().map(|it| (it.partition.get(), it.offset.get())).collect());
        }
        pages
    }

    #[test]
    fn large_records_end_a_page_early_without_a_gap() {
        let mut merger = RecordMerger::new(50, Direction::Forwards);
        for (offset, bytes) in (0..).zip([1, KEPT_BYTES_MAX / 2, KEPT_BYTES_MAX / 2, 1]) {
            merger.offer(ConsumedRecord { value: Some(vec![0; bytes].into()), ..record(0, offset, 0) }, true);
        }
        let next = |merger: &RecordMerger| {
            merger.remaining([(0, OffsetRange { start: 4, end: 4 })].into())[&0].start
        };
        assert_eq!((merger.records().len(), next(&merger)), (2, 2));
        merger.truncate(1);
        assert_eq!((merger.records().len(), next(&merger)), (1, 1));
    }

    #[test]
    fn the_newest_records_come_first_whatever_partition_they_are_in() {
        let logs: [&[i64]; 3] = [&[1, 2, 9, 10, 11, 12], &[3], &[4, 8]];
        let expected =
            [vec![(0, 5), (0, 4), (0, 3), (0, 2)], vec![(2, 1), (2, 0), (1, 0), (0, 1)], vec![(0, 0)]];
        for size in 1..8 {
            assert_eq!(pages(&logs, Direction::Backwards, 4, size), expected, "windows of {size}");
        }
    }

    #[test]
    fn the_oldest_records_come_first_when_reading_forwards() {
        let logs: [&[i64]; 2] = [&[1, 2, 9], &[3, 4, 5, 6]];
        for size in 1..5 {
            let pages = pages(&logs, Direction::Forwards, 3, size);
            assert_eq!(pages, [vec![(0, 0), (0, 1), (1, 0)], vec![(1, 1), (1, 2), (1, 3)], vec![(0, 2)]]);
        }
    }

    #[test]
    fn decreasing_timestamps_neither_hide_nor_repeat_a_record() {
        let logs: [&[i64]; 3] = [&[5, 1, 9, 2, 2, 30, 3], &[7, 7, 7, 0, 7], &[100, -1, 4]];
        for direction in [Direction::Forwards, Direction::Backwards] {
            for (limit, size) in [(1, 1), (2, 3), (4, 2), (3, 8), (50, 1)] {
                let mut seen: Vec<_> = pages(&logs, direction, limit, size).concat();
                for partition in 0..3 {
                    let offsets = seen.iter().filter(|place| place.0 == partition).map(|place| place.1);
                    let is_ordered = match direction {
                        Direction::Forwards => offsets.is_sorted(),
                        Direction::Backwards => offsets.rev().is_sorted(),
                    };
                    assert!(is_ordered, "{direction:?}, {limit} of windows of {size}: {seen:?}");
                }
                seen.sort_unstable();
                seen.dedup();
                assert_eq!(seen.len(), 15, "{direction:?}, {limit} of windows of {size}");
            }
        }
    }
}
