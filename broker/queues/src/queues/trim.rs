//! Removes the records that a member has not acquired from its batches. A member that takes one job at a time would
//! otherwise receive the whole batch for each.

use bytes::Bytes;
use vltava_broker_core::requests::read;
use vltava_coordinator::share_partition::AcquiredRecords;
use vltava_model::Offset;
use vltava_model::batch::{Batch, BatchError, Compression, FilterOptions};
use vltava_threads::{joined, offload};

/// Batches are rewritten if at most one in so many of their records was acquired. Sending them as stored needs no copy.
const RATIO_MIN: u64 = 4;
/// Less fits into one packet anyway.
const BYTES_MIN: usize = 1 << 10;
/// Handing less to another thread costs more than the work itself.
const INLINE_BYTES_MAX: usize = 128 << 10;
/// Compressing less saves a few packets at most, and setting up a codec costs more than sending them.
const COMPRESSED_BYTES_MIN: usize = 4 << 10;

/// Leaves the batches as they are if that costs less.
pub async fn trim(batches: &mut Bytes, acquired: &[AcquiredRecords]) -> Result<(), BatchError> {
    let records: u64 = read::headers(batches).map(|header| u64::from(header.record_count)).sum();
    let wanted: u64 = acquired.iter().map(|run| run.last.since(run.first) + 1).sum();
    if batches.len() < BYTES_MIN || wanted * RATIO_MIN > records {
        return Ok(());
    }
    rewrite(batches, acquired).await
}

/// Trims an uncompressed part of a stored batch, and gives it the compression of that batch again.
pub async fn trim_part(
    part: &mut Bytes,
    acquired: &[AcquiredRecords],
    compression: Compression,
) -> Result<(), BatchError> {
    rewrite(part, acquired).await?;
    if compression != Compression::None && part.len() >= COMPRESSED_BYTES_MIN {
        let plain = part.clone();
        *part =
            joined(offload(move || Batch::parse(plain)?.with_compression(compression))).await?.into_bytes();
    }
    Ok(())
}

async fn rewrite(batches: &mut Bytes, acquired: &[AcquiredRecords]) -> Result<(), BatchError> {
    let stored = batches.clone();
    let is_compressed = read::headers(&stored).any(|header| header.compression != Compression::None);
    if !is_compressed && stored.len() <= INLINE_BYTES_MAX {
        *batches = only_acquired(stored, acquired)?;
        return Ok(());
    }
    let acquired = acquired.to_vec();
    *batches = joined(offload(move || only_acquired(stored, &acquired))).await?;
    Ok(())
}

/// To a client, the result looks like compacted batches.
fn only_acquired(batches: Bytes, acquired: &[AcquiredRecords]) -> Result<Bytes, BatchError> {
    let is_acquired = |offset: Offset| {
        acquired.get(acquired.partition_point(|run| run.last < offset)).is_some_and(|run| run.first <= offset)
    };
    let mut trimmed = Vec::new();
    for batch in Batch::split(batches, usize::MAX)? {
        let options =
            FilterOptions { base: batch.header().base_offset, keeps_producer: true, delete_horizon_ms: None };
        if let Some(kept) = batch.filter_records(options, |record| is_acquired(record.offset))? {
            trimmed.extend_from_slice(kept.bytes());
        }
    }
    Ok(trimmed.into())
}
