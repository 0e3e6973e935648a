//! A checkpoint with one entry for each partition of a log directory. The file may be outdated or missing.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Mutex;

use bytes::{Buf, BufMut};
use vltava_model::{PartitionIndex, TopicId, TopicPartition};
use vltava_storage::checkpoint::{
    CheckpointKind, read_checkpoint, write_checkpoint, write_checkpoint_without_reserve,
};
use vltava_storage::{Storage, is_full};
use vltava_threads::lock;

const KEY_BYTES: usize = 20;

pub(super) trait CheckpointEntry: Copy + PartialEq + Send {
    const FILE: &'static str;
    const KIND: CheckpointKind;
    /// The size of an entry in each version of the file, from version 1.
    const BYTES: &'static [usize];
    /// What happens without the file, for warnings.
    const CONSEQUENCE: &'static str;

    /// The first version that can hold this entry. A file has the lowest one that holds all of its entries.
    fn version(&self) -> u16 {
        1
    }

    fn encode(&self, version: u16, payload: &mut Vec<u8>);
    /// Gets the bytes of one entry, of any version.
    fn decode(bytes: &[u8]) -> Self;
}

pub(super) struct PartitionCheckpoint<E> {
    /// Never locked during I/O, because shards update it.
    entries: Mutex<BTreeMap<TopicPartition, E>>,
    /// The payload of the file, if that is known. Its lock orders the writes.
    saved: Mutex<Option<Vec<u8>>>,
}

impl<E: CheckpointEntry> PartitionCheckpoint<E> {
    /// Reads the checkpoint of a log directory. It is empty if the file is unreadable.
    pub(super) fn read(storage: &dyn Storage, directory: &Path) -> Self {
        let checkpoint =
            read_checkpoint(storage, &directory.join(E::FILE), E::KIND).unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot read {}: {}", E::FILE, E::CONSEQUENCE);
                None
            });
        let (entry_bytes, payload) = checkpoint
            .and_then(|it| Some((*E::BYTES.get(usize::from(it.version).checked_sub(1)?)?, it.payload)))
            .unwrap_or_default();
        let entries = payload.chunks_exact(KEY_BYTES + entry_bytes).map(|mut bytes| {
            let topic = TopicId::new(bytes.get_u128());
            (TopicPartition::new(topic, PartitionIndex::new(bytes.get_u32())), E::decode(bytes))
        });
        Self { entries: Mutex::new(entries.collect()), saved: Mutex::new(Some(payload)) }
    }

    pub(super) fn get(&self, partition: TopicPartition) -> Option<E> {
        lock(&self.entries).get(&partition).copied()
    }

    pub(super) fn set(&self, partition: TopicPartition, entry: E) {
        lock(&self.entries).insert(partition, entry);
    }

    /// Replaces a partition's entry, or removes it.
    pub(super) fn update(&self, partition: TopicPartition, change: impl FnOnce(Option<E>) -> Option<E>) {
        let mut entries = lock(&self.entries);
        match change(entries.get(&partition).copied()) {
            Some(entry) => entries.insert(partition, entry),
            None => entries.remove(&partition),
        };
    }

    /// Drops the partitions that have left the directory, and writes the file if it has changed.
    pub(super) fn save(
        &self,
        storage: &dyn Storage,
        directory: &Path,
        is_here: impl Fn(TopicPartition) -> bool,
    ) {
        lock(&self.entries).retain(|partition, _| is_here(*partition));
        let path = directory.join(E::FILE);
        let result = self.write(|version, payload| {
            write_checkpoint_without_reserve(storage, &path, E::KIND, version, payload)
        });
        Self::report(directory, result);
    }

    /// Writes the file if it has changed, also on a full disk.
    pub(super) fn save_with_reserve(&self, storage: &dyn Storage, directory: &Path) -> io::Result<()> {
        let path = directory.join(E::FILE);
        self.write(|version, payload| write_checkpoint(storage, &path, E::KIND, version, payload))
    }

    /// Logs a failed write, which the next save repeats.
    pub(super) fn report(directory: &Path, result: io::Result<()>) {
        // A full disk has its own warning.
        if let Err(error) = result
            && !is_full(&error)
        {
            tracing::warn!(directory = %directory.display(), %error, "cannot write {}: {}", E::FILE, E::CONSEQUENCE);
        }
    }

    fn write(&self, replace_file: impl FnOnce(u16, &[u8]) -> io::Result<()>) -> io::Result<()> {
        let mut saved = lock(&self.saved);
        let entries = lock(&self.entries);
        let version = entries.values().map(E::version).max().unwrap_or(1);
        let mut payload =
            Vec::with_capacity(entries.len() * (KEY_BYTES + E::BYTES[usize::from(version) - 1]));
        for (partition, entry) in entries.iter() {
            payload.put_slice(&partition.topic.to_bytes());
            payload.put_u32(partition.partition.get());
            entry.encode(version, &mut payload);
        }
        drop(entries);
        if saved.as_ref() != Some(&payload) {
            // A failed replacement leaves either file.
            *saved = None;
            replace_file(version, &payload)?;
            *saved = Some(payload);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use vltava_commitlog::durability::DurableEnd;
    use vltava_commitlog::log::LastAppend;
    use vltava_model::{LeaderEpoch, Offset};
    use vltava_partition::StoredWatermark;
    use vltava_storage::MemoryStorage;

    use super::*;
    use crate::directories::high_watermarks::StoredOffsets;

    fn assert_round_trip<E: CheckpointEntry + std::fmt::Debug>(entry: E) {
        let storage = MemoryStorage::new();
        let directory = Path::new("/logs");
        storage.create_dir_all(directory).unwrap();
        let partitions =
            [1, 2, 3].map(|index| TopicPartition::new(TopicId::new(7), PartitionIndex::new(index)));
        let checkpoint = PartitionCheckpoint::read(&storage, directory);
        for partition in partitions {
            checkpoint.set(partition, entry);
        }
        checkpoint.save(&storage, directory, |partition| partition != partitions[1]);
        let read = PartitionCheckpoint::read(&storage, directory);
        assert_eq!(partitions.map(|partition| read.get(partition)), [Some(entry), None, Some(entry)]);
    }

    #[test]
    fn the_entries_of_remaining_partitions_round_trip() {
        let offset = Offset::new(1 << 40);
        let epoch = LeaderEpoch::new(3);
        assert_round_trip(LastAppend { end: offset, epoch, at_ms: -1 });
        for matched_in in [None, Some(LeaderEpoch::ZERO), Some(epoch)] {
            let watermark = Some(StoredWatermark { offset, epoch, matched_in });
            for durable_end in [None, Some(DurableEnd { epoch, offset: Offset::new(7) })] {
                assert_round_trip(StoredOffsets { watermark, durable_end });
            }
        }
        assert_round_trip(StoredOffsets { watermark: None, durable_end: Some(DurableEnd { epoch, offset }) });
    }
}
