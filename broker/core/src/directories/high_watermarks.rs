//! The checkpoint of high watermarks, from which a restarted leader serves committed records while its followers
//! are down, and by which a restarted follower recognises a leader that lacks them.

use bytes::{Buf, BufMut};
use vltava_model::{DirectoryId, LeaderEpoch, Offset, TopicPartition};
use vltava_partition::StoredWatermark;
use vltava_storage::checkpoint::CheckpointKind;

use super::Directories;
use super::partition_checkpoint::CheckpointEntry;

const NO_EPOCH: u32 = u32::MAX;

impl CheckpointEntry for StoredWatermark {
    const FILE: &'static str = "high-watermark-checkpoint";
    const KIND: CheckpointKind = CheckpointKind(*b"hwmk");
    const BYTES: &'static [usize] = &[12, 16];
    const CONSEQUENCE: &'static str = "after a restart, consumers wait until enough replicas are in sync";

    fn version(&self) -> u16 {
        if self.matched_in.is_some() { 2 } else { 1 }
    }

    fn encode(&self, version: u16, payload: &mut Vec<u8>) {
        payload.put_u64(self.offset.get());
        payload.put_u32(self.epoch.get());
        if version > 1 {
            payload.put_u32(self.matched_in.map_or(NO_EPOCH, LeaderEpoch::get));
        }
    }

    fn decode(mut bytes: &[u8]) -> Self {
        Self {
            offset: Offset::new(bytes.get_u64()),
            epoch: LeaderEpoch::new(bytes.get_u32()),
            matched_in: bytes.try_get_u32().ok().filter(|epoch| *epoch != NO_EPOCH).map(LeaderEpoch::new),
        }
    }
}

impl Directories {
    pub fn stored_watermark(&self, id: DirectoryId, partition: TopicPartition) -> Option<StoredWatermark> {
        self.get(id).watermarks.get(partition)
    }

    /// Records a watermark for the next [`Self::save_watermarks`], without waiting for a disk.
    pub fn record_watermark(&self, id: DirectoryId, partition: TopicPartition, watermark: StoredWatermark) {
        self.get(id).watermarks.set(partition, watermark);
    }

    pub fn save_watermarks(&self) {
        self.save_checkpoints(|directory| &directory.watermarks);
    }
}
