//! The segments that have to be synced before a journal file can be reused.
//!
//! Knows nothing of the journal's files.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_model::{LeaderEpoch, Offset, TopicPartition};

use super::entry::{EntryBody, JournalEntry};
use super::write_out::PIECE_BYTES;
use vltava_storage::StorageFile;

/// The segments that groups have left unsynced, by partition.
#[derive(Default)]
pub(super) struct DirtySegments {
    /// Written since the last checkpoint began.
    next: BTreeMap<TopicPartition, DirtyPartition>,
    /// What the running checkpoint has not synced yet.
    running: BTreeMap<TopicPartition, DirtyPartition>,
}

/// Where a log ended after its last frame.
#[derive(Clone, Copy)]
pub(super) struct FrameEnd {
    pub offset: Offset,
    /// The leader epoch of that frame, if it is an append. A truncation may follow other frames in their own epoch.
    pub append_epoch: Option<LeaderEpoch>,
}

#[derive(Default)]
struct DirtyPartition {
    /// `None` if nothing was appended, or the log was truncated since.
    end: Option<FrameEnd>,
    /// Without duplicates.
    segments: Vec<Arc<dyn StorageFile>>,
    /// The size of its batches in the journal.
    bytes: u64,
}

impl DirtySegments {
    /// Records a durable entry. An append must have its batches in the journal; its segment is returned if a
    /// piece of [`PIECE_BYTES`] is to be written out.
    pub fn add(&mut self, entry: &JournalEntry) -> Option<Arc<dyn StorageFile>> {
        match &entry.body {
            EntryBody::Append { end_offset, segment, bytes, .. } => {
                let partition = self.next.entry(entry.partition).or_default();
                partition.end =
                    Some(FrameEnd { offset: *end_offset, append_epoch: Some(entry.leader_epoch) });
                add_segment(&mut partition.segments, segment);
                let pieces = partition.bytes / PIECE_BYTES;
                partition.bytes += bytes.len() as u64;
                if partition.bytes / PIECE_BYTES > pieces {
                    return Some(segment.clone());
                }
            }
            EntryBody::Truncate { .. } => self.clear_end(entry.partition),
            EntryBody::Delete | EntryBody::Empty { .. } => self.forget(entry.partition),
            EntryBody::StartOffset { .. } | EntryBody::Sync { .. } => {}
        }
        None
    }

    /// Adds segments that hold, unsynced, the frames that were recovered for the partition.
    pub fn keep(&mut self, partition: TopicPartition, end: Offset, segments: Vec<Arc<dyn StorageFile>>) {
        let end = Some(FrameEnd { offset: end, append_epoch: None });
        self.next.insert(partition, DirtyPartition { end, segments, bytes: 0 });
    }

    /// How many partitions were written since the last checkpoint began.
    pub fn written_partitions(&self) -> usize {
        self.next.len()
    }

    /// The size of the batches that the journal has taken from a partition since the last checkpoint began.
    pub fn written_bytes(&self, partition: TopicPartition) -> u64 {
        self.next.get(&partition).map_or(0, |dirty| dirty.bytes)
    }

    /// The log is truncated, so it does not end where it did, though its segments still have to be synced.
    /// Nor does it end exactly at the truncation, if that is within a batch.
    fn clear_end(&mut self, partition: TopicPartition) {
        for dirty in self.next.get_mut(&partition).into_iter().chain(self.running.get_mut(&partition)) {
            dirty.end = None;
        }
    }

    /// Removes a partition for which nothing has to be synced any more.
    pub fn forget(&mut self, partition: TopicPartition) {
        self.next.remove(&partition);
        self.running.remove(&partition);
    }

    /// All unsynced segments of a partition, possibly with duplicates.
    pub fn segments(&self, partition: TopicPartition) -> impl Iterator<Item = &Arc<dyn StorageFile>> {
        let dirty = self.running.get(&partition).into_iter().chain(self.next.get(&partition));
        dirty.flat_map(|dirty| &dirty.segments)
    }

    /// Starts a checkpoint of everything that is unsynced, and returns its partitions.
    pub fn begin_checkpoint(&mut self) -> Vec<TopicPartition> {
        assert!(self.running.is_empty(), "the previous checkpoint has not synced all its partitions");
        self.running = std::mem::take(&mut self.next);
        self.running.keys().copied().collect()
    }

    /// The segments that the running checkpoint has to sync for a partition.
    pub fn checkpoint_segments(&self, partition: TopicPartition) -> Vec<Arc<dyn StorageFile>> {
        self.running.get(&partition).map(|dirty| dirty.segments.clone()).unwrap_or_default()
    }

    /// Removes a partition that the running checkpoint has synced. Returns the offset below which its log is
    /// durable, unless the log was truncated or deleted meanwhile.
    pub fn finish_partition(&mut self, partition: TopicPartition) -> Option<FrameEnd> {
        self.running.remove(&partition)?.end
    }
}

/// Adds a file to a short list, unless it is there.
pub(super) fn add_segment(segments: &mut Vec<Arc<dyn StorageFile>>, segment: &Arc<dyn StorageFile>) {
    if !segments.iter().rev().any(|known| Arc::ptr_eq(known, segment)) {
        segments.push(Arc::clone(segment));
    }
}
