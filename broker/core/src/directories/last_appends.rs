//! The checkpoint of last appends: the time of each log's newest batch, so that an idle log ages across
//! restarts. Without it, the active segment ages from the start of the broker.
//!
//! Knows its file, not how reliable the time is.

use std::sync::atomic::Ordering;

use bytes::{Buf, BufMut};
use vltava_commitlog::log::LastAppend;
use vltava_model::{DirectoryId, LeaderEpoch, Offset, TopicPartition};
use vltava_storage::checkpoint::CheckpointKind;

use super::Directories;
use super::partition_checkpoint::CheckpointEntry;

impl CheckpointEntry for LastAppend {
    const FILE: &'static str = "last-append-checkpoint";
    const KIND: CheckpointKind = CheckpointKind(*b"lapp");
    const BYTES: &'static [usize] = &[20];
    const CONSEQUENCE: &'static str = "idle topics are kept longer";

    fn encode(&self, _: u16, payload: &mut Vec<u8>) {
        payload.put_u64(self.end.get());
        payload.put_u32(self.epoch.get());
        payload.put_i64(self.at_ms);
    }

    fn decode(mut bytes: &[u8]) -> Self {
        Self {
            end: Offset::new(bytes.get_u64()),
            epoch: LeaderEpoch::new(bytes.get_u32()),
            at_ms: bytes.get_i64(),
        }
    }
}

impl Directories {
    pub fn record_last_append(&self, id: DirectoryId, partition: TopicPartition, last: LastAppend) {
        let directory = self.get(id);
        directory.appends.set(partition, last);
        directory.has_unsaved_appends.store(true, Ordering::Release);
    }

    /// Writes the checkpoints that have changed. It waits for the disks, so no shard may call it.
    pub fn save_last_appends(&self) {
        let unsaved = self.all.values().filter(|it| it.has_unsaved_appends.swap(false, Ordering::Acquire));
        if unsaved.count() > 0 {
            self.save_checkpoints(|directory| &directory.appends);
        }
    }
}
