//! A batch whose records are decompressed and indexed, so that a few of them can be taken without reading all.

use super::builder::seal;
use super::{Batch, BatchError, BatchHeader, Compression, HEADER_BYTES, Records};
use crate::Offset;

/// The least distance between two entries of the index.
const INDEX_INTERVAL_BYTES: usize = 1 << 10;

/// The result of [`Batch::unpack`].
pub struct UnpackedBatch {
    header: BatchHeader,
    records: Records,
    /// From the first record to the end.
    index: Vec<Boundary>,
}

/// The place before a record.
#[derive(Clone, Copy)]
struct Boundary {
    offset: Offset,
    position: usize,
    records_before: u32,
}

impl Batch {
    /// Decompresses the records, and indexes them.
    ///
    /// # Errors
    /// When they can't be decompressed, or one is malformed.
    pub fn unpack(&self) -> Result<UnpackedBatch, BatchError> {
        let header = self.header;
        let mut records = self.records()?;
        let mut next = Boundary { offset: header.base_offset, position: 0, records_before: 0 };
        let mut index = vec![next];
        while let Some(raw) = records.next_raw() {
            let raw = raw?;
            if index.last().is_some_and(|last| next.position >= last.position + INDEX_INTERVAL_BYTES) {
                index.push(Boundary { offset: records.view(&raw).offset, ..next });
            }
            next.position = raw.content.end;
            next.records_before += 1;
        }
        index.push(Boundary { offset: header.end_offset(), ..next });
        Ok(UnpackedBatch { header, records, index })
    }
}

impl UnpackedBatch {
    /// The header of the stored batch.
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The size of the decompressed records.
    pub const fn bytes(&self) -> usize {
        self.records.decompressed_bytes()
    }

    /// An uncompressed batch with about `bytes` of the records from `offset` on, and possibly a few before it. It looks as
    /// if compaction had removed the earlier ones, and ends where the next part begins. `None` for an offset of another batch.
    pub fn part(&self, offset: Offset, bytes: usize) -> Option<Batch> {
        let first = self.index.partition_point(|it| it.offset <= offset).checked_sub(1)?;
        let (start, later) = (self.index[first], &self.index[first + 1..]);
        let end_position = later.first()?.position.saturating_add(bytes);
        let end = later[later.partition_point(|it| it.position <= end_position) - 1];
        let part = [&[0; HEADER_BYTES], &self.records.bytes()[start.position..end.position]].concat();
        let header = BatchHeader {
            length: part.len(),
            compression: Compression::None,
            last_offset_delta: end.offset.since(self.header.base_offset) as u32 - 1,
            record_count: end.records_before - start.records_before,
            ..self.header
        };
        Some(seal(header, part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LeaderEpoch;
    use crate::batch::{BatchBuilder, FilterOptions, Record};

    fn records(batch: &Batch) -> Vec<Record> {
        Batch::parse(batch.bytes().clone()).unwrap().records().unwrap().map(Result::unwrap).collect()
    }

    #[test]
    fn the_parts_of_a_batch_have_all_of_its_records() {
        let base = Offset::new(100);
        let mut builder = BatchBuilder::new(Compression::Gzip);
        for number in 0..500 {
            builder.append(number, None, Some(&vec![7; number as usize % 90]), &[]).unwrap();
        }
        let whole = builder.build_batch().with_position(base, LeaderEpoch::ZERO);
        let options = FilterOptions { base, keeps_producer: true, delete_horizon_ms: None };
        let compacted = whole.filter_records(options, |it| it.offset.get() % 50 > 30).unwrap().unwrap();
        for batch in [whole, compacted] {
            let unpacked = batch.unpack().unwrap();
            for bytes in [0, 3_000, usize::MAX] {
                let (mut offset, mut found) = (base, Vec::new());
                while let Some(part) = unpacked.part(offset, bytes) {
                    assert!(part.bytes().len() < bytes.saturating_add(2 * INDEX_INTERVAL_BYTES));
                    found.extend(records(&part));
                    offset = part.header().end_offset();
                }
                assert_eq!((found, offset), (records(&batch), Offset::new(600)));
            }
            for record in records(&batch) {
                assert!(records(&unpacked.part(record.offset, 0).unwrap()).contains(&record));
            }
            assert!(unpacked.part(Offset::new(99), 0).is_none());
        }
    }
}
