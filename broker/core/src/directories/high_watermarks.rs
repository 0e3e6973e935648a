//! The checkpoint of high watermarks and durable ends.
//!
//! From a high watermark, a restarted leader serves committed records while its followers are down, and a restarted
//! follower recognises a leader that lacks them. By a durable end, recovery tells corruption from a torn write.
//!
//! A stale high watermark is harmless. A durable end of a deleted log would make its successor look corrupted, so it is
//! removed durably.

use std::io;
use std::sync::atomic::Ordering;

use bytes::{Buf, BufMut};
use vltava_commitlog::durability::DurableEnd;
use vltava_model::{DirectoryId, LeaderEpoch, Level, Offset, TopicPartition};
use vltava_partition::StoredWatermark;
use vltava_storage::checkpoint::CheckpointKind;

use super::Directories;
use super::partition_checkpoint::{CheckpointEntry, PartitionCheckpoint};

const NO_EPOCH: u32 = u32::MAX;

#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(super) struct StoredOffsets {
    pub watermark: Option<StoredWatermark>,
    pub durable_end: Option<DurableEnd>,
}

impl CheckpointEntry for StoredOffsets {
    const FILE: &'static str = "high-watermark-checkpoint";
    const KIND: CheckpointKind = CheckpointKind(*b"hwmk");
    const BYTES: &'static [usize] = &[12, 16, 28];
    const CONSEQUENCE: &'static str = "after a restart, consumers wait until enough replicas are in sync, and \
                                       corruption of the newest records may not be detected";

    fn version(&self) -> u16 {
        match (self.watermark, self.durable_end) {
            (Some(StoredWatermark { matched_in: None, .. }), None) => 1,
            (Some(_), None) => 2,
            (None, _) | (_, Some(_)) => 3,
        }
    }

    fn encode(&self, version: u16, payload: &mut Vec<u8>) {
        payload.put_u64(self.watermark.map_or(0, |watermark| watermark.offset.get()));
        put_epoch(payload, self.watermark.map(|watermark| watermark.epoch));
        if version >= 2 {
            put_epoch(payload, self.watermark.and_then(|watermark| watermark.matched_in));
        }
        if version >= 3 {
            payload.put_u64(self.durable_end.map_or(0, |end| end.offset.get()));
            put_epoch(payload, self.durable_end.map(|end| end.epoch));
        }
    }

    fn decode(mut bytes: &[u8]) -> Self {
        let offset = Offset::new(bytes.get_u64());
        let epoch = get_epoch(&mut bytes);
        let matched_in = get_epoch(&mut bytes);
        let watermark = epoch.map(|epoch| StoredWatermark { offset, epoch, matched_in });
        let offset = Offset::new(bytes.try_get_u64().unwrap_or_default());
        Self { watermark, durable_end: get_epoch(&mut bytes).map(|epoch| DurableEnd { epoch, offset }) }
    }
}

fn put_epoch(payload: &mut Vec<u8>, epoch: Option<LeaderEpoch>) {
    payload.put_u32(epoch.map_or(NO_EPOCH, LeaderEpoch::get));
}

fn get_epoch(bytes: &mut &[u8]) -> Option<LeaderEpoch> {
    bytes.try_get_u32().ok().filter(|epoch| *epoch != NO_EPOCH).map(LeaderEpoch::new)
}

impl PartitionCheckpoint<StoredOffsets> {
    /// Changes the durable end of a log that has one. A checkpoint may still report a log that is being deleted, and must
    /// not give it a new one.
    pub(super) fn change_durable_end(
        &self,
        partition: TopicPartition,
        change: impl FnOnce(DurableEnd) -> DurableEnd,
    ) {
        self.update(partition, |stored| {
            stored.map(|stored| StoredOffsets { durable_end: stored.durable_end.map(change), ..stored })
        });
    }
}

impl Directories {
    /// Lets the checkpoints hold what the cluster's feature level allows.
    pub fn set_level(&self, level: Level) {
        self.has_durable_ends.store(level >= Level::RECOVERY_EVIDENCE, Ordering::Relaxed);
    }

    pub fn stored_watermark(&self, id: DirectoryId, partition: TopicPartition) -> Option<StoredWatermark> {
        self.get(id).watermarks.get(partition)?.watermark
    }

    /// Records a watermark for the next [`Self::save_watermarks`], without waiting for a disk.
    pub fn record_watermark(&self, id: DirectoryId, partition: TopicPartition, watermark: StoredWatermark) {
        self.get(id).watermarks.update(partition, |stored| {
            Some(StoredOffsets { watermark: Some(watermark), ..stored.unwrap_or_default() })
        });
    }

    /// As [`Self::record_watermark`]. Older evidence than the recorded one is ignored.
    pub fn record_durable_end(&self, id: DirectoryId, partition: TopicPartition, end: DurableEnd) {
        if self.has_durable_ends.load(Ordering::Relaxed) {
            self.get(id).watermarks.update(partition, |stored| {
                let stored = stored.unwrap_or_default();
                Some(StoredOffsets { durable_end: stored.durable_end.max(Some(end)), ..stored })
            });
        }
    }

    /// Durably removes the entries of logs before their deletion is journaled. A durable end then always belongs to a log that
    /// was created after the deletion.
    pub(super) fn remove_durable_ends(
        &self,
        id: DirectoryId,
        partitions: &[TopicPartition],
    ) -> io::Result<()> {
        let directory = self.get(id);
        for partition in partitions {
            directory.watermarks.update(*partition, |_| None);
        }
        directory.watermarks.save_with_reserve(&*directory.storage, &directory.path)
    }

    pub fn save_watermarks(&self) {
        self.save_checkpoints(|directory| &directory.watermarks);
    }
}
