//! Reads the segments of a replica directly from a disk, without triggering faults.

use std::ops::RangeBounds;
use std::path::PathBuf;

use bytes::Bytes;
use vltava_broker_core::state::BrokerState;
use vltava_model::batch::BatchHeader;
use vltava_model::{Offset, TopicPartition, mark_branch};
use vltava_storage::MemoryStorage;

use crate::machine::Machine;
use crate::settings;

pub struct SegmentFile {
    pub path: PathBuf,
    pub bytes: Bytes,
}

/// The segments whose base offsets are in `bases`, oldest first, from the log directory that the broker uses.
pub fn segments(
    disk: &MemoryStorage,
    broker: &BrokerState,
    partition: TopicPartition,
    bases: impl RangeBounds<Offset>,
) -> Vec<SegmentFile> {
    let is_wanted = |name: &str| {
        let base = name.strip_suffix(".log").and_then(|base| base.parse().ok());
        base.is_some_and(|base| bases.contains(&Offset::new(base)))
    };
    let Some(dir) = folder_in(broker, partition) else { return Vec::new() };
    let Ok(mut files) = disk.files_in(&dir, is_wanted) else { return Vec::new() };
    if !dir.starts_with(settings::get().log_dirs[0]) {
        mark_branch!(ReplicaInLaterLogDirectory);
    }
    files.sort_unstable();
    files.into_iter().map(|(name, bytes)| SegmentFile { path: dir.join(name), bytes: bytes.into() }).collect()
}

/// Where a machine's running broker keeps a replica.
pub fn folder(machine: &Machine, partition: TopicPartition) -> Option<PathBuf> {
    folder_in(machine.handles().broker.as_ref()?, partition)
}

/// The folders of all replicas of a machine's running broker.
pub fn folders(machine: &Machine) -> Vec<PathBuf> {
    let Some(broker) = machine.handles().broker.clone() else { return Vec::new() };
    broker.partitions().keys().filter_map(|partition| folder_in(&broker, *partition)).collect()
}

/// `Directories::folder_of` takes a lock that a suspended thread may hold.
fn folder_in(broker: &BrokerState, partition: TopicPartition) -> Option<PathBuf> {
    let id = broker.directories.of(partition)?;
    let (_, usage) = broker.directories.usage().into_iter().find(|(other, _)| *other == id)?;
    Some(usage.path.join(partition.to_string()))
}

/// The base offset of the batch that contains the log start.
pub fn first_batch(
    disk: &MemoryStorage,
    broker: &BrokerState,
    partition: TopicPartition,
    log_start: Offset,
) -> Offset {
    let Some(segment) = segments(disk, broker, partition, ..log_start).pop() else { return log_start };
    let mut rest = &segment.bytes[..];
    while let Ok(Some(header)) = BatchHeader::peek(rest) {
        if header.end_offset() > log_start {
            return header.base_offset;
        }
        rest = rest.get(header.length..).unwrap_or_default();
    }
    log_start
}
