//! The checkpoint of last appends: the time of each log's newest batch, so that an idle log ages across
//! restarts. Without it, startup counts as the last append.
//!
//! Knows its file, not how reliable the time is.

use std::collections::BTreeMap;
use std::path::Path;

use vltava_commitlog::log::LastAppend;
use vltava_model::{DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use vltava_storage::Storage;
use vltava_storage::checkpoint::{CheckpointKind, read_checkpoint, write_checkpoint_without_reserve};
use vltava_threads::lock;

use super::Directories;

const FILE: &str = "last-append-checkpoint";
const KIND: CheckpointKind = CheckpointKind(*b"lapp");
const VERSION: u16 = 1;
const ENTRY_BYTES: usize = 40;

#[derive(Default)]
pub(super) struct LastAppends(BTreeMap<TopicPartition, LastAppend>);

impl LastAppends {
    /// Reads the checkpoint in the log directory `path`; empty if it is unreadable.
    pub(super) fn read(storage: &dyn Storage, path: &Path) -> Self {
        let payload = match read_checkpoint(storage, &path.join(FILE), KIND) {
            Ok(Some(checkpoint)) if checkpoint.version == VERSION => checkpoint.payload,
            Ok(_) => Vec::new(),
            Err(error) => {
                tracing::warn!(%error, "last appends can't be read: idle topics are kept longer");
                Vec::new()
            }
        };
        Self(payload.chunks_exact(ENTRY_BYTES).filter_map(decode).collect())
    }

    pub(super) fn of(&self, partition: TopicPartition) -> Option<LastAppend> {
        self.0.get(&partition).copied()
    }

    fn encode(&self) -> Vec<u8> {
        let mut payload = Vec::with_capacity(self.0.len() * ENTRY_BYTES);
        for (partition, last) in &self.0 {
            payload.extend_from_slice(&partition.topic.to_bytes());
            payload.extend_from_slice(&partition.partition.get().to_be_bytes());
            payload.extend_from_slice(&last.end.get().to_be_bytes());
            payload.extend_from_slice(&last.epoch.get().to_be_bytes());
            payload.extend_from_slice(&last.at_ms.to_be_bytes());
        }
        payload
    }
}

fn decode(bytes: &[u8]) -> Option<(TopicPartition, LastAppend)> {
    let topic = TopicId::from_slice(bytes.get(..16)?)?;
    let partition = u32::from_be_bytes(bytes.get(16..20)?.try_into().ok()?);
    let end = u64::from_be_bytes(bytes.get(20..28)?.try_into().ok()?);
    let epoch = u32::from_be_bytes(bytes.get(28..32)?.try_into().ok()?);
    let at_ms = i64::from_be_bytes(bytes.get(32..40)?.try_into().ok()?);
    let last = LastAppend { end: Offset::new(end), epoch: LeaderEpoch::new(epoch), at_ms };
    Some((TopicPartition::new(topic, PartitionIndex::new(partition)), last))
}

impl Directories {
    /// Records the last append of each log, and writes the checkpoints that changed.
    pub fn save_last_appends(&self, appends: &[(DirectoryId, TopicPartition, LastAppend)]) {
        for (id, directory) in self.all.iter().filter(|(id, _)| !self.has_failed(**id)) {
            let mut saved = lock(&directory.appends);
            let mut has_changed = false;
            for (_, partition, last) in appends.iter().filter(|(of, ..)| of == id) {
                has_changed |= saved.0.insert(*partition, *last) != Some(*last);
            }
            if !has_changed {
                continue;
            }
            let placed = lock(&self.placed);
            saved.0.retain(|partition, _| placed.of(*partition) == Some(*id));
            drop(placed);
            let path = directory.path.join(FILE);
            let storage = &*directory.storage;
            let payload = saved.encode();
            if let Err(error) = write_checkpoint_without_reserve(storage, &path, KIND, VERSION, &payload) {
                tracing::warn!(directory = %directory.path.display(), %error, "cannot save last appends: idle topics are kept longer");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_round_trip() {
        let partition = |index| TopicPartition::new(TopicId::new(7), PartitionIndex::new(index));
        let last =
            |end, epoch, at_ms| LastAppend { end: Offset::new(end), epoch: LeaderEpoch::new(epoch), at_ms };
        let appends =
            LastAppends([(partition(1), last(5, 2, -1)), (partition(2), last(1 << 40, 3, 1 << 41))].into());
        let read: BTreeMap<_, _> = appends.encode().chunks_exact(ENTRY_BYTES).filter_map(decode).collect();
        assert_eq!(read, appends.0);
        assert_eq!(decode(&[0; ENTRY_BYTES - 1]), None);
    }
}
