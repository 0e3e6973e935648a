//! Keeps the batch that a queue is delivering in many small pieces unpacked. Otherwise each delivery would read and
//! decompress all of it.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use vltava_broker_core::request_memory::{MemoryPermit, PermitPool};
use vltava_broker_core::requests::read::{self, Isolation, Position, Slice};
use vltava_commitlog::log::AbortedBatches;
use vltava_model::LeaderEpoch;
use vltava_model::batch::{Batch, Compression, UnpackedBatch};
use vltava_threads::{joined, offload};

/// The memory must not depend on members that may never fetch again.
const LIFETIME: Duration = Duration::from_secs(1);
/// A batch is kept if it has records for so many deliveries.
const DELIVERIES_MIN: u64 = 4;
/// A batch with fewer records costs each delivery little.
const RECORDS_MIN: u32 = 64;

#[derive(Default)]
pub struct CurrentBatch(Arc<ArcSwapOption<CachedBatch>>);

struct CachedBatch {
    batch: UnpackedBatch,
    epoch: Option<LeaderEpoch>,
    isolation: Isolation,
    _memory: Option<MemoryPermit>,
}

/// A part of the log.
pub struct DeliverySlice {
    pub slice: Slice,
    /// If the slice is an uncompressed piece of one stored batch, the compression of that batch.
    pub unpacked_from: Option<Compression>,
}

impl CachedBatch {
    fn part(&self, position: &Position) -> Option<DeliverySlice> {
        let is_valid = self.epoch == position.epoch && self.isolation == position.isolation;
        let part = is_valid.then(|| self.batch.part(position.offset, position.max_bytes))??;
        let slice = Slice { next: part.header().end_offset(), bytes: part.into_bytes(), aborted: Vec::new() };
        Some(DeliverySlice { slice, unpacked_from: Some(self.batch.header().compression) })
    }
}

impl CurrentBatch {
    pub fn read(&self, position: &Position) -> Option<DeliverySlice> {
        self.0.load().as_ref()?.part(position)
    }

    /// Unpacks the first batch of a read if deliveries of `room` records take little of it, and returns its first part.
    pub async fn replace(
        &self,
        position: &Position,
        slice: &Slice,
        room: usize,
        memory: &PermitPool,
    ) -> Option<DeliverySlice> {
        let header = read::headers(&slice.bytes).next()?;
        let deliveries = header.end_offset().since(position.offset) / room as u64;
        // A record that is delivered again must not displace the batch that new ones come from.
        let is_earlier =
            self.0.load().as_ref().is_some_and(|it| position.offset < it.batch.header().base_offset);
        if header.record_count < RECORDS_MIN
            || deliveries < DELIVERIES_MIN
            || is_earlier
            || AbortedBatches::new(&slice.aborted).contains(&header)
        {
            return None;
        }
        let stored = slice.bytes.slice(..header.length);
        // The usual path reports a batch that cannot be read.
        let batch = joined(offload(move || Batch::parse(stored)?.unpack())).await.ok()?;
        // Uncompressed records keep the whole read in memory, and the buffer of others has grown by doubling.
        let bytes =
            if header.compression == Compression::None { slice.bytes.len() } else { 2 * batch.bytes() };
        // Subscribers read ahead less while the pool is short.
        let _memory = memory.take(bytes).filter(|_| !memory.is_short());
        let kept =
            Arc::new(CachedBatch { batch, epoch: position.epoch, isolation: position.isolation, _memory });
        if kept._memory.is_some() {
            self.0.store(Some(kept.clone()));
            let (current, expiring) = (self.0.clone(), Arc::downgrade(&kept));
            tokio::spawn(async move {
                tokio::time::sleep(LIFETIME).await;
                current.compare_and_swap(expiring.as_ptr(), None);
            });
        }
        kept.part(position)
    }
}

#[cfg(test)]
mod tests {
    use vltava_broker_core::requests::read::ReadRole;
    use vltava_broker_testing as testing;
    use vltava_model::Offset;
    use vltava_storage::MemoryStorage;

    use super::*;

    #[tokio::test]
    async fn a_large_batch_is_kept_for_small_deliveries_until_it_expires() {
        let (state, handle) = testing::lead_internal(&MemoryStorage::new(), "jobs").await;
        testing::produce(&handle, &[&[1_u8; 100][..]; 1_000]).await;
        let at = |offset, isolation| Position {
            handle: handle.clone(),
            offset: Offset::new(offset),
            max_bytes: 2_000,
            epoch: None,
            isolation,
            role: ReadRole::Leader,
        };
        let first = at(0, Isolation::ReadUncommitted);
        let slice = read::read_uncounted(&state, &first).await.unwrap();
        let (current, memory) = (CurrentBatch::default(), &state.memory.relay_prefetch);
        assert!(current.replace(&first, &slice, 500, memory).await.is_none(), "two deliveries take it all");
        assert!(current.replace(&first, &slice, 1, memory).await.is_some());
        let part = current.read(&at(700, Isolation::ReadUncommitted)).unwrap().slice;
        assert!(part.bytes.len() < 5_000 && part.next > Offset::new(700));
        assert!(current.read(&at(700, Isolation::ReadCommitted)).is_none(), "it may have been aborted");
        assert!(current.read(&at(1_000, Isolation::ReadUncommitted)).is_none());
        assert!(state.memory.relayed_bytes() >= 100_000);
        tokio::time::pause();
        tokio::time::sleep(2 * LIFETIME).await;
        assert_eq!(state.memory.relayed_bytes(), 0);
    }
}
