//! The journal's committer: takes all submitted entries, makes them durable as one group, and reports
//! that.
//!
//! One write and one sync for each group, whatever the number of partitions. Large writes of one partition
//! are not copied into the journal: its segments are synced, and a frame records that. Knows nothing of how
//! files are prepared.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{Offset, TopicPartition};

use super::dirty::{DirtySegments, add_segment};
use super::entry::{EntryBody, JournalEntry};
use super::error::{CompletionCallback, JournalError, failed};
use super::file::JournalFile;
use super::format::{FILE_HEADER_BYTES, FRAME_HEADER_BYTES};
use super::group::{GroupBuilder, block_filler, group_len};
use super::queue::Reservation;
use super::shared::{GrowthRequest, JournalShared, SealedFile, SpareDemand, Stage};
use super::syncer::sync_segment;
use vltava_storage::StorageFile;
use vltava_threads::lock;
use vltava_threads::queue::{Disconnected, Receiver};

/// What one caller has submitted.
pub(super) struct Submission {
    pub entries: Vec<JournalEntry>,
    pub done: CompletionCallback,
    pub reservation: Reservation,
}

/// Writes groups into the current file.
pub(super) struct Committer {
    shared: Arc<JournalShared>,
    queue: Receiver<Submission>,
    /// Taken from the queue, but too large for the previous group.
    deferred: Option<Submission>,
    current: Arc<JournalFile>,
    /// Where the next group begins in the current file.
    pos: u64,
    next_sequence: u64,
    /// Segments that the current file's groups left unsynced.
    dirty: DirtySegments,
    /// Full files that may not be free yet, oldest first.
    sealed: Vec<Arc<SealedFile>>,
    /// The capacity at which space was last requested.
    requested_at: Option<u64>,
    builder: GroupBuilder,
    entries: Vec<JournalEntry>,
    callbacks: Vec<(CompletionCallback, Reservation)>,
}

/// For partitions whose segments were synced with a group: the end of the log to report once the group is
/// durable.
type SyncedEnds = BTreeMap<TopicPartition, Option<Offset>>;

impl Committer {
    pub fn new(
        shared: Arc<JournalShared>,
        queue: Receiver<Submission>,
        current: JournalFile,
        pos: u64,
        next_sequence: u64,
    ) -> Self {
        let mut committer = Self {
            shared,
            queue,
            deferred: None,
            current: Arc::new(current),
            pos,
            next_sequence,
            dirty: DirtySegments::default(),
            sealed: Vec::new(),
            requested_at: None,
            builder: GroupBuilder::default(),
            entries: Vec::new(),
            callbacks: Vec::new(),
        };
        committer.request_space();
        committer
    }

    /// Whether a submission waits, or the queue is closed.
    pub fn has_work(&self) -> bool {
        self.deferred.is_some() || self.queue.is_ready()
    }

    /// Commits the next group if there is one, calls `after_io`, and then the group's callbacks.
    pub fn commit_next(&mut self, after_io: impl FnOnce()) -> Result<(), Disconnected> {
        let next = match self.deferred.take() {
            Some(deferred) => Ok(Some(deferred)),
            None => self.queue.try_recv(),
        };
        match next {
            Ok(Some(first)) => self.collect_group(first),
            nothing => {
                after_io();
                return nothing.map(drop);
            }
        }
        let outcome = self.shared.check().and_then(|()| self.commit());
        if let Err(error) = &outcome {
            self.shared.fail(error);
        }
        // This may close the files of a deleted segment.
        self.entries.clear();
        after_io();
        // Another thread may have failed meanwhile.
        let outcome = outcome.and_then(|()| self.shared.check());
        for (done, reservation) in self.callbacks.drain(..) {
            drop(reservation);
            done(outcome.clone());
        }
        Ok(())
    }

    /// Ends the current file if the journal is being emptied.
    pub fn finish(&mut self) {
        if self.shared.state().stage == Stage::Closing && self.shared.check().is_ok() {
            self.seal();
        }
    }

    /// Collects `first` and the submissions after it, up to the limits of a group.
    fn collect_group(&mut self, first: Submission) {
        let options = &self.shared.options;
        let mut bytes = first.reservation.bytes();
        self.entries.extend(first.entries);
        self.callbacks.push((first.done, first.reservation));
        while let Ok(Some(next)) = self.queue.try_recv() {
            bytes += next.reservation.bytes();
            if bytes > options.group_bytes_max
                || self.entries.len() + next.entries.len() > options.group_frames_max()
            {
                self.deferred = Some(next);
                return;
            }
            self.entries.extend(next.entries);
            self.callbacks.push((next.done, next.reservation));
        }
    }

    /// Makes `entries` durable as one group.
    fn commit(&mut self) -> Result<(), JournalError> {
        let began = Instant::now();
        let (by_segment, payload) = self.plan();
        let synced = self.sync_segments(&by_segment)?;
        let len = group_len(self.entries.len(), payload);
        self.ensure_space(len)?;
        let sync = self.write_group(&by_segment, len)?;
        self.pos += len;
        self.next_sequence += 1;
        let entries = mem::take(&mut self.entries);
        let mut pieces = Vec::new();
        for entry in &entries {
            match &entry.body {
                EntryBody::Delete | EntryBody::Empty { .. } => self.forget(entry.partition),
                EntryBody::Truncate { .. } => {
                    self.clear_end(entry.partition);
                    self.dirty.add(entry);
                }
                _ if by_segment.contains(&entry.partition) => {}
                _ => pieces.extend(self.dirty.add(entry)),
            }
        }
        self.entries = entries;
        if !pieces.is_empty() {
            self.shared.change(|state| state.pieces.append(&mut pieces));
        }
        for (partition, end) in synced {
            self.forget(partition);
            if let Some(end) = end {
                self.shared.observer.synced(partition, end);
            }
        }
        self.shared.metrics.group(self.entries.len(), len, sync, began.elapsed());
        self.request_space();
        Ok(())
    }

    fn write_group(
        &mut self,
        by_segment: &BTreeSet<TopicPartition>,
        len: u64,
    ) -> Result<Duration, JournalError> {
        let current = &self.current;
        let pos = self.pos;
        let filler = block_filler(pos + len, current.capacity());
        self.builder
            .write(self.shared.salt, self.next_sequence, &self.entries, by_segment, filler, |slices| {
                current.file.write_all_at(pos, slices)
            })
            .map_err(failed("writing", &current.path))?;
        let began = Instant::now();
        if !seeded(SeededBug::AcksJournalBeforeSync) {
            current.sync()?;
        }
        Ok(began.elapsed())
    }

    /// Chooses the partitions whose segments are synced, instead of copying their batches into the journal.
    /// Also returns the size of all other batches.
    fn plan(&self) -> (BTreeSet<TopicPartition>, u64) {
        let options = &self.shared.options;
        let mut by_segment: BTreeSet<_> = self
            .entries
            .iter()
            .filter(|entry| matches!(entry.body, EntryBody::Sync { .. }))
            .map(|entry| entry.partition)
            .collect();
        let total: u64 = self.entries.iter().map(|entry| entry.body.payload().len() as u64).sum();
        let fits = |payload| group_len(self.entries.len(), payload) <= options.group_len_max();
        if by_segment.is_empty() && total < options.segment_sync_bytes && fits(total) {
            return (by_segment, total);
        }
        let mut sizes = BTreeMap::<TopicPartition, u64>::new();
        for entry in &self.entries {
            *sizes.entry(entry.partition).or_default() += entry.body.payload().len() as u64;
        }
        let mut threshold = options.segment_sync_bytes;
        loop {
            let large = sizes.iter().filter(|(_, size)| **size >= threshold && **size > 0);
            by_segment.extend(large.map(|(partition, _)| *partition));
            let small = sizes.iter().filter(|(partition, _)| !by_segment.contains(partition));
            let payload = small.map(|(_, size)| size).sum();
            if fits(payload) {
                return (by_segment, payload);
            }
            // The limit for a submission guarantees that the frames alone always fit.
            assert!(threshold > 0, "{} frames do not fit into a group", self.entries.len());
            threshold /= 2;
        }
    }

    /// Syncs everything unsynced of these partitions, in segments of earlier groups, too: the frame will say
    /// that no earlier frame is needed.
    fn sync_segments(&self, by_segment: &BTreeSet<TopicPartition>) -> Result<SyncedEnds, JournalError> {
        let mut synced = SyncedEnds::new();
        let mut segments = Vec::new();
        for entry in self.entries.iter().filter(|entry| by_segment.contains(&entry.partition)) {
            let end = synced.entry(entry.partition).or_default();
            match &entry.body {
                EntryBody::Append { end_offset, segment, .. } => {
                    *end = Some(*end_offset);
                    add_segment(&mut segments, segment);
                }
                EntryBody::Truncate { .. } => *end = None,
                EntryBody::Sync { end_offset, segments: more } => {
                    *end = Some(*end_offset);
                    more.iter().for_each(|segment| add_segment(&mut segments, segment));
                }
                EntryBody::StartOffset { .. } | EntryBody::Delete | EntryBody::Empty { .. } => {}
            }
        }
        for partition in by_segment {
            self.earlier_segments(*partition, &mut segments);
        }
        for segment in &segments {
            sync_segment(&self.shared, &**segment)?;
        }
        Ok(synced)
    }

    /// Adds the segments that earlier groups left unsynced of a partition.
    fn earlier_segments(&self, partition: TopicPartition, segments: &mut Vec<Arc<dyn StorageFile>>) {
        let mut add = |dirty: &DirtySegments| {
            let earlier = dirty.get(partition).into_iter().flat_map(|dirty| &dirty.segments);
            earlier.for_each(|segment| add_segment(segments, segment));
        };
        add(&self.dirty);
        self.earlier().for_each(|dirty| add(&lock(dirty)));
    }

    /// The segments that groups in earlier files left unsynced.
    fn earlier(&self) -> impl Iterator<Item = &Mutex<DirtySegments>> {
        self.sealed.iter().map(|sealed| &sealed.dirty).chain([&self.shared.replayed])
    }

    /// Forgets where a truncated log ended according to earlier files, so that this is not reported to the
    /// observer.
    fn clear_end(&self, partition: TopicPartition) {
        self.earlier().for_each(|dirty| lock(dirty).clear_end(partition));
    }

    /// Removes a partition for which nothing has to be synced any more.
    fn forget(&mut self, partition: TopicPartition) {
        self.dirty.forget(partition);
        self.earlier().for_each(|dirty| lock(dirty).forget(partition));
    }

    /// Makes sure that `len` bytes fit at `pos`, if need be in another file.
    fn ensure_space(&mut self, len: u64) -> Result<(), JournalError> {
        let end = self.pos + len;
        if end <= self.current.capacity() {
            return Ok(());
        }
        if end <= self.shared.options.file_bytes && self.wait_for_growth(end)? {
            return Ok(());
        }
        // An empty file has space for any group.
        assert!(self.pos > FILE_HEADER_BYTES, "a group of {len} bytes does not fit into a file");
        self.seal();
        self.take_spare()?;
        Ok(())
    }

    /// Waits until the current file reaches to `end`; returns whether it does.
    fn wait_for_growth(&self, end: u64) -> Result<bool, JournalError> {
        let current = &self.current;
        self.shared.change(|state| {
            if !matches!(state.growth, GrowthRequest::Refused) {
                state.growth = GrowthRequest::Wanted { file: Arc::clone(current), bytes: end };
            }
        });
        self.shared.metrics.stalled();
        self.shared.wait_for(|state| match state.growth {
            _ if end <= current.capacity() => Some(true),
            GrowthRequest::Refused => Some(false),
            GrowthRequest::Wanted { .. } | GrowthRequest::Enough => None,
        })
    }

    /// Hands over the current file, so that its segments are synced and it can be reused.
    fn seal(&mut self) {
        let sealed = Arc::new(SealedFile {
            file: Arc::clone(&self.current),
            dirty: Mutex::new(mem::take(&mut self.dirty)),
            end_sequence: self.next_sequence,
        });
        self.shared.change(|state| {
            // Files that are not there any more are free.
            self.sealed.retain(|known| state.sealed.iter().any(|left| Arc::ptr_eq(known, left)));
            state.sealed.push_back(Arc::clone(&sealed));
            state.spare = SpareDemand::Yes;
            state.growth = GrowthRequest::Enough;
        });
        self.sealed.push(sealed);
    }

    /// Makes the next empty file the current one, and waits for one if need be: this is how a slow disk slows
    /// down its users.
    fn take_spare(&mut self) -> Result<(), JournalError> {
        self.shared.change(|state| {
            if state.spares.is_empty() {
                state.spare = SpareDemand::Now;
            }
        });
        let mut waits = 0;
        let metrics = &self.shared.metrics;
        let spare = self.shared.wait_for(|state| {
            let spare = state.spares.pop_front();
            if spare.is_none() {
                waits += 1;
                // Counted when the wait begins, so that one without end is visible.
                if waits == 1 {
                    metrics.stalled();
                }
            }
            spare
        })?;
        self.shared.change(|state| state.spare = SpareDemand::No);
        self.current = Arc::new(spare);
        self.pos = FILE_HEADER_BYTES;
        self.requested_at = None;
        Ok(())
    }

    /// Requests space before it is needed: in the current file, then in another.
    fn request_space(&mut self) {
        let options = &self.shared.options;
        let capacity = self.current.capacity();
        if self.pos + options.ahead_bytes <= capacity || self.requested_at == Some(capacity) {
            return;
        }
        self.requested_at = Some(capacity);
        let bytes = (self.pos + options.ahead_bytes).min(options.file_bytes);
        self.shared.change(|state| {
            if bytes > capacity && !matches!(state.growth, GrowthRequest::Refused) {
                state.growth = GrowthRequest::Wanted { file: Arc::clone(&self.current), bytes };
            }
            if bytes == options.file_bytes && state.spare == SpareDemand::No {
                state.spare = SpareDemand::Yes;
            }
        });
    }
}

// A group's frames have to fit into any file; the constants agree on that.
const _: () = assert!(FRAME_HEADER_BYTES < FILE_HEADER_BYTES as usize);
