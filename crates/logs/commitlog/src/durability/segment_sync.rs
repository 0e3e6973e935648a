//! Syncs the segments of the partitions whose batches a group does not copy into the journal.
//!
//! These fsyncs may begin while the group before is written, so that the disk has more to do than that one small write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use vltava_model::TopicPartition;
use vltava_storage::StorageFile;
use vltava_threads::{JoinHandle, lock, try_for_each_concurrently};

use super::dirty::{FrameEnd, add_segment};
use super::entry::{EntryBody, JournalEntry};
use super::error::JournalError;
use super::shared::JournalShared;
use super::sizing::SYNC_THREADS_MAX;

const THREAD_NAME: &str = "journal-segment";

pub(super) type Segments = Vec<Arc<dyn StorageFile>>;

/// What a group's `Synced` frames declare durable.
#[derive(Default)]
pub(super) struct SegmentSync {
    segments: Segments,
    /// The end of each log, to be reported once the group is durable.
    pub ends: BTreeMap<TopicPartition, Option<FrameEnd>>,
}

impl SegmentSync {
    pub fn of(entries: &[JournalEntry], partitions: &BTreeSet<TopicPartition>) -> Self {
        let mut sync = Self::default();
        for entry in entries.iter().filter(|entry| partitions.contains(&entry.partition)) {
            let end = sync.ends.entry(entry.partition).or_default();
            match &entry.body {
                EntryBody::Append { end_offset, segment, .. } => {
                    *end = Some(FrameEnd { offset: *end_offset, append_epoch: Some(entry.leader_epoch) });
                    add_segment(&mut sync.segments, segment);
                }
                EntryBody::Truncate { .. } => *end = None,
                EntryBody::Sync { end_offset, segments } => {
                    *end = Some(FrameEnd { offset: *end_offset, append_epoch: None });
                    segments.iter().for_each(|segment| add_segment(&mut sync.segments, segment));
                }
                EntryBody::StartOffset { .. } | EntryBody::Delete | EntryBody::Empty { .. } => {}
            }
        }
        sync
    }

    /// Syncs everything unsynced of the partitions, in segments of earlier groups too, because the frame will say that no
    /// earlier frame is needed. `done` are the segments whose fsyncs began after the entries were submitted, and succeeded.
    pub fn run(&mut self, shared: &Arc<JournalShared>, done: &Segments) -> Result<(), JournalError> {
        if self.ends.is_empty() {
            return Ok(());
        }
        let mut segments = std::mem::take(&mut self.segments);
        let dirty = lock(&shared.dirty);
        for segment in self.ends.keys().flat_map(|partition| dirty.segments(*partition)) {
            add_segment(&mut segments, segment);
        }
        drop(dirty);
        segments.retain(|segment| !done.iter().any(|done| Arc::ptr_eq(done, segment)));
        sync_all(Arc::clone(shared), segments)
    }

    /// Starts the fsyncs of the entries' own segments on another thread. Without one, [`Self::run`] does them later.
    pub fn start_early(self, shared: &Arc<JournalShared>) -> Option<EarlySync> {
        if self.segments.is_empty() {
            return None;
        }
        let result = Arc::new(Mutex::new(Ok(())));
        let slot = Arc::clone(&result);
        let shared = Arc::clone(shared);
        let segments = self.segments.clone();
        let thread = vltava_threads::spawn(THREAD_NAME, move || {
            let synced = sync_all(shared, segments);
            *lock(&slot) = synced;
        });
        Some(EarlySync { segments: self.segments, thread: thread.ok()?, result })
    }
}

/// The running fsyncs of the next group's segments.
pub(super) struct EarlySync {
    pub segments: Segments,
    thread: JoinHandle,
    result: Arc<Mutex<Result<(), JournalError>>>,
}

impl EarlySync {
    pub fn wait(self) -> Result<(), JournalError> {
        if self.thread.join().is_err() {
            // The thread has reported its own panic.
            std::panic::resume_unwind(Box::new("a thread of the journal panicked"));
        }
        lock(&self.result).clone()
    }
}

fn sync_all(shared: Arc<JournalShared>, segments: Segments) -> Result<(), JournalError> {
    try_for_each_concurrently(THREAD_NAME, SYNC_THREADS_MAX, segments, move |segment| {
        // A segment's small `.check` file is synced first. Meanwhile, the disk can already write the batches.
        segment.write_out(u64::MAX);
        shared.sync_segment(&*segment)
    })
}
