//! Reads the segments of a replica directly from a disk, without its broker and without triggering faults.

use std::ops::RangeBounds;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use vltava_model::batch::BatchHeader;
use vltava_model::{Offset, TopicPartition, mark_branch};
use vltava_storage::MemoryStorage;

use crate::settings;

pub struct SegmentFile {
    pub path: PathBuf,
    pub bytes: Bytes,
}

/// The segments whose base offsets are in `bases`, oldest first, from the log directory that has the replica.
pub fn segments(
    disk: &MemoryStorage,
    partition: TopicPartition,
    bases: impl RangeBounds<Offset>,
) -> Vec<SegmentFile> {
    let is_wanted = |name: &str| {
        let base = name.strip_suffix(".log").and_then(|base| base.parse().ok());
        base.is_some_and(|base| bases.contains(&Offset::new(base)))
    };
    for (index, log_dir) in settings::get().log_dirs.iter().enumerate() {
        let dir = Path::new(log_dir).join(partition.to_string());
        let Ok(mut files) = disk.files_in(&dir, is_wanted) else { continue };
        if index > 0 {
            mark_branch!(ReplicaInLaterLogDirectory);
        }
        files.sort_unstable();
        return files
            .into_iter()
            .map(|(name, bytes)| SegmentFile { path: dir.join(name), bytes: bytes.into() })
            .collect();
    }
    Vec::new()
}

/// The base offset of the batch that contains the log start.
pub fn first_batch(disk: &MemoryStorage, partition: TopicPartition, log_start: Offset) -> Offset {
    let Some(segment) = segments(disk, partition, ..log_start).pop() else { return log_start };
    let mut rest = &segment.bytes[..];
    while let Ok(Some(header)) = BatchHeader::peek(rest) {
        if header.end_offset() > log_start {
            return header.base_offset;
        }
        rest = rest.get(header.length..).unwrap_or_default();
    }
    log_start
}
