//! Searches one batch: its bytes as one text first, and its records only if that has a hit.

use std::ops::Range;

use bytes::Bytes;
use vltava_model::Offset;
use vltava_model::batch::{Batch, BatchError, BatchHeader, Compression, HEADER_BYTES, RecordView};
use vltava_proto::v1::SearchOutput;

use crate::filter::{Counts, Filter, RecordParts};

pub struct BatchSearch<'a> {
    pub header: &'a BatchHeader,
    /// They have the whole batch from `at` on, and its checksum was verified.
    pub bytes: &'a Bytes,
    pub at: usize,
    /// Other records are neither returned nor counted.
    pub offsets: Range<Offset>,
}

impl Filter {
    /// Gives `take` each matching record with its timestamp, and the counts before it. If that returns `false`, the record
    /// counts as not looked at, and its offset is returned.
    pub fn search_batch(
        &self,
        BatchSearch { header, bytes, at, offsets }: BatchSearch<'_>,
        counts: &mut Counts,
        mut take: impl FnMut(RecordView<'_>, i64, Counts) -> bool,
    ) -> Result<Option<Offset>, BatchError> {
        let is_out_of_time =
            self.batch_timestamps().is_some_and(|wanted| !wanted.contains(&header.max_timestamp));
        if header.is_control || header.record_count == 0 || is_out_of_time {
            return Ok(None);
        }
        let is_whole = offsets.start <= header.base_offset && header.end_offset() <= offsets.end;
        let mut passes_over = |records: &[u8]| {
            let has_no_hit = is_whole && !self.may_match_in(records);
            counts.records += if has_no_hit { header.record_count.into() } else { 0 };
            has_no_hit
        };
        let (end, is_compressed) = (at + header.length, header.compression != Compression::None);
        // Counting needs only the header.
        if (!is_compressed || self.output == SearchOutput::Nothing)
            && passes_over(&bytes[at + HEADER_BYTES..end])
        {
            return Ok(None);
        }
        let mut records = Batch::parse(bytes.slice(at..end))?.records()?;
        if is_compressed && passes_over(records.bytes()) {
            return Ok(None);
        }
        let mut refused = None;
        records.visit_while(|mut record, timestamp_ms| {
            let before = *counts;
            let parts =
                RecordParts { timestamp_ms, key: record.key, value: record.value, headers: record.headers() };
            let is_hit = offsets.contains(&record.offset) && self.matches(&parts, counts);
            record.value.take_if(|_| self.output == SearchOutput::WithoutValues);
            if is_hit && self.output != SearchOutput::Nothing && !take(record, timestamp_ms, before) {
                (*counts, refused) = (before, Some(record.offset));
            }
            refused.is_none() && record.offset.next() < offsets.end
        })?;
        Ok(refused)
    }
}
