//! The segments that have to be synced before a journal file can be reused.
//!
//! Knows nothing of the journal's files.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_model::{Offset, TopicPartition};

use super::entry::{EntryBody, JournalEntry};
use super::write_out::PIECE_BYTES;
use vltava_storage::StorageFile;

/// The segments that the groups of one journal file left unsynced, by partition.
#[derive(Default)]
pub(super) struct DirtySegments(BTreeMap<TopicPartition, DirtyPartition>);

#[derive(Clone, Default)]
pub(super) struct DirtyPartition {
    /// Where the log ended after its last frame; `None` if nothing was appended, or the log was truncated
    /// since.
    pub end: Option<Offset>,
    /// Without duplicates.
    pub segments: Vec<Arc<dyn StorageFile>>,
    /// Bytes appended since the last piece was written out.
    unwritten_bytes: u64,
}

impl DirtySegments {
    /// Adds the segment of an entry whose batches are in the journal. Returns it if a piece of
    /// [`PIECE_BYTES`] is to be written out.
    pub fn add(&mut self, entry: &JournalEntry) -> Option<Arc<dyn StorageFile>> {
        match &entry.body {
            EntryBody::Append { end_offset, segment, bytes, .. } => {
                let partition = self.0.entry(entry.partition).or_default();
                partition.end = Some(*end_offset);
                add_segment(&mut partition.segments, segment);
                partition.unwritten_bytes += bytes.len() as u64;
                if partition.unwritten_bytes >= PIECE_BYTES {
                    partition.unwritten_bytes -= PIECE_BYTES;
                    return Some(segment.clone());
                }
            }
            EntryBody::Truncate { .. } => self.clear_end(entry.partition),
            EntryBody::StartOffset { .. }
            | EntryBody::Delete
            | EntryBody::Empty { .. }
            | EntryBody::Sync { .. } => {}
        }
        None
    }

    /// Adds segments that hold, unsynced, the frames that were recovered for the partition.
    pub fn keep(&mut self, partition: TopicPartition, end: Offset, segments: Vec<Arc<dyn StorageFile>>) {
        self.0.insert(partition, DirtyPartition { end: Some(end), segments, unwritten_bytes: 0 });
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The log is truncated, so it does not end where it did, though its segments still have to be synced.
    /// Nor does it end exactly at the truncation, if that is within a batch.
    pub fn clear_end(&mut self, partition: TopicPartition) {
        if let Some(partition) = self.0.get_mut(&partition) {
            partition.end = None;
        }
    }

    pub fn forget(&mut self, partition: TopicPartition) {
        self.0.remove(&partition);
    }

    pub fn get(&self, partition: TopicPartition) -> Option<&DirtyPartition> {
        self.0.get(&partition)
    }

    /// Any remaining partition.
    pub fn next(&self) -> Option<(TopicPartition, DirtyPartition)> {
        self.0.first_key_value().map(|(partition, dirty)| (*partition, dirty.clone()))
    }
}

/// Adds a file to a short list, unless it is there.
pub(super) fn add_segment(segments: &mut Vec<Arc<dyn StorageFile>>, segment: &Arc<dyn StorageFile>) {
    if !segments.iter().any(|known| Arc::ptr_eq(known, segment)) {
        segments.push(Arc::clone(segment));
    }
}
