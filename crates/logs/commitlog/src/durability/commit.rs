//! The journal's committer: takes all submitted entries, makes them durable as one group, and reports
//! that.
//!
//! One write and one sync for each group, whatever the number of partitions. Large writes of one partition
//! are not copied into the journal: its segments are synced, and a frame records that. Knows nothing of how
//! files are prepared.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use vltava_model::TopicPartition;
use vltava_model::seeded::{SeededBug, seeded};

use super::entry::{EntryBody, JournalEntry};
use super::erasure::FileContents;
use super::error::{JournalError, failed};
use super::file::{JournalFile, NewSpace};
use super::format::{FILE_HEADER_BYTES, FRAME_HEADER_BYTES};
use super::group::{GroupBuilder, block_filler, group_len};
use super::pending::{PendingGroup, Submission, Submissions};
use super::segment_sync::{EarlySync, SegmentSync, Segments};
use super::shared::{GroupSummary, GrowthRequest, JournalShared, SealedFile, SpareDemand, Stage};
use vltava_threads::lock;
use vltava_threads::queue::{Disconnected, Receiver};

/// Synced groups leave the page cache in steps of this size. The block in which the next group begins has to stay, or the
/// kernel would read it back.
const EVICTION_STEP_BYTES: u64 = 2 << 20;

/// Writes groups into the current file.
pub(super) struct Committer {
    shared: Arc<JournalShared>,
    submissions: Submissions,
    current: Arc<JournalFile>,
    /// The groups in the current file. The next one begins at their end.
    groups: GroupSummary,
    /// A moving average of the length of recent groups.
    usual_len: u64,
    next_sequence: u64,
    /// The capacity at which space was last requested.
    requested_at: Option<u64>,
    builder: GroupBuilder,
}

/// How the next group is made durable.
struct GroupPlan {
    /// How many entries it has.
    entries: usize,
    /// The partitions whose segments are synced, instead of copying their batches into the journal.
    by_segment: BTreeSet<TopicPartition>,
    /// The size of all other batches.
    payload: u64,
}

impl GroupPlan {
    /// Every entry is either copied into the group or covered by a sync of its segments.
    fn assert_matches(&self, entries: &[JournalEntry]) {
        let mut payload = 0;
        for entry in entries.iter().filter(|entry| !self.by_segment.contains(&entry.partition)) {
            assert!(!matches!(entry.body, EntryBody::Sync { .. }), "a requested sync is skipped");
            payload += entry.body.payload().len() as u64;
        }
        assert_eq!(payload, self.payload, "a group's batches differ from the space planned for them");
    }
}

impl Committer {
    pub fn new(
        shared: Arc<JournalShared>,
        queue: Receiver<Submission>,
        current: JournalFile,
        pos: u64,
        next_sequence: u64,
    ) -> Self {
        let groups = if pos == FILE_HEADER_BYTES { GroupSummary::NONE } else { GroupSummary::RECOVERED };
        let mut committer = Self {
            shared,
            submissions: Submissions::new(queue),
            current: Arc::new(current),
            groups: GroupSummary { end: pos, ..groups },
            usual_len: 0,
            next_sequence,
            requested_at: None,
            builder: GroupBuilder::default(),
        };
        committer.request_space();
        committer
    }

    /// Whether a submission waits, or the queue is closed.
    pub fn has_work(&self) -> bool {
        self.submissions.is_ready()
    }

    /// Commits the next group if there is one, calls `after_io`, and then the group's callbacks.
    pub fn commit_next(&mut self, after_io: impl FnOnce()) -> Result<(), Disconnected> {
        let mut group = match self.submissions.take(&self.shared.options) {
            Ok(Some(group)) => group,
            nothing => {
                after_io();
                return nothing.map(drop);
            }
        };
        let began = Instant::now();
        let submitted_at = group.callbacks.first().map_or(began, |(_, reservation)| reservation.reserved_at);
        lock(&self.shared.commit_times).begin(submitted_at);
        let outcome = self.commit(&mut group, began);
        lock(&self.shared.commit_times).end(began, Instant::now());
        if let Err(error) = &outcome {
            self.shared.fail(error);
        }
        // This may close the files of a deleted segment.
        group.entries.clear();
        after_io();
        // Another thread may have failed meanwhile.
        let outcome = outcome.and_then(|()| self.shared.check());
        for (done, reservation) in group.callbacks {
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

    /// Makes the entries durable, as one group unless they are too large for it.
    fn commit(&mut self, group: &mut PendingGroup, mut began: Instant) -> Result<(), JournalError> {
        let synced_early: Segments = group.early_sync.iter().flat_map(|it| it.segments.clone()).collect();
        if !seeded(SeededBug::WritesFrameBeforeSegmentSync) {
            group.early_sync.take().map_or(Ok(()), EarlySync::wait)?;
        }
        self.shared.check()?;
        let mut rest = group.entries.as_slice();
        loop {
            let plan = self.plan(rest);
            let entries =
                rest.split_off(..plan.entries).expect("a plan has no more entries than it was given");
            let mut sync = SegmentSync::of(entries, &plan.by_segment);
            sync.run(&self.shared, &synced_early)?;
            // All fsyncs of this group's segments have returned, so the next group's cannot overlap with them.
            if rest.is_empty() && !plan.by_segment.is_empty() {
                self.start_next_segments();
            }
            self.commit_group(entries, &plan, sync, began)?;
            if rest.is_empty() {
                break;
            }
            began = Instant::now();
        }
        if group.is_for_erasure && self.shared.state().can_retire_current_file() {
            self.seal();
            self.take_spare()?;
            self.request_space();
        }
        Ok(())
    }

    fn start_next_segments(&mut self) {
        self.submissions.collect(&self.shared.options);
        let entries = &self.submissions.next.entries;
        let sync = SegmentSync::of(entries, &self.plan(entries).by_segment);
        self.submissions.next.early_sync = sync.start_early(&self.shared);
    }

    /// Writes and syncs a group whose segments are `synced`.
    fn commit_group(
        &mut self,
        entries: &[JournalEntry],
        plan: &GroupPlan,
        synced: SegmentSync,
        began: Instant,
    ) -> Result<(), JournalError> {
        plan.assert_matches(entries);
        let len = group_len(entries.len(), plan.payload);
        self.ensure_space(len)?;
        assert!(self.groups.end + len <= self.current.capacity(), "a group exceeds the prepared space");
        assert!(self.next_sequence >= self.current.header.floor, "recovery would skip this group");
        if self.groups.contents == FileContents::Zeroes {
            let contents = FileContents::WrittenAt(began);
            self.groups.contents = contents;
            self.shared.change(|state| state.current_contents = state.current_contents.min(contents));
        }
        let sync = self.write_group(entries, &plan.by_segment, len)?;
        self.groups.end += len;
        let past_step = self.groups.end % EVICTION_STEP_BYTES;
        if past_step < len {
            self.shared.evict(&self.current, self.groups.end - past_step);
        }
        self.usual_len = (7 * self.usual_len + len) / 8;
        self.groups.frames += entries.len() as u64;
        self.next_sequence += 1;
        let mut dirty = lock(&self.shared.dirty);
        let journaled = entries.iter().filter(|entry| !plan.by_segment.contains(&entry.partition));
        let mut pieces: Vec<_> = journaled.filter_map(|entry| dirty.add(entry)).collect();
        for (partition, end) in synced.ends {
            dirty.forget(partition);
            if let Some(end) = end {
                self.shared.observer.synced(partition, end.offset, end.append_epoch);
            }
        }
        drop(dirty);
        if !pieces.is_empty() {
            self.shared.change(|state| state.pieces.append(&mut pieces));
        }
        self.shared.metrics.group(entries.len(), len, sync, began.elapsed());
        self.request_space();
        Ok(())
    }

    fn write_group(
        &mut self,
        entries: &[JournalEntry],
        by_segment: &BTreeSet<TopicPartition>,
        len: u64,
    ) -> Result<Duration, JournalError> {
        let current = &self.current;
        let pos = self.groups.end;
        let filler = block_filler(pos + len, current.capacity());
        self.builder
            .write(self.shared.salt, self.next_sequence, entries, by_segment, filler, |slices| {
                current.file.write_all_at(pos, slices)
            })
            .map_err(failed("writing", &current.path))?;
        let began = Instant::now();
        if !seeded(SeededBug::AcksJournalBeforeSync) {
            current.sync()?;
        }
        Ok(began.elapsed())
    }

    /// Plans a group of as many of `entries` as fit. A partition's segments are synced instead of copying its
    /// batches if these are large, or if it has too much in the journal already.
    fn plan(&self, entries: &[JournalEntry]) -> GroupPlan {
        let options = &self.shared.options;
        let size = |entry: &JournalEntry| entry.body.payload().len() as u64;
        let dirty = lock(&self.shared.dirty);
        let needs_sync = |entry: &&JournalEntry| match entry.body {
            EntryBody::Sync { .. } => true,
            EntryBody::Append { .. } => {
                dirty.written_bytes(entry.partition) >= options.partition_bytes_max
                    || group_len(1, size(entry)) > options.group_len_max()
            }
            _ => false,
        };
        let mut by_segment: BTreeSet<_> = entries.iter().filter(needs_sync).map(|it| it.partition).collect();
        drop(dirty);
        if entries.iter().map(size).sum::<u64>() >= options.segment_sync_bytes {
            let mut sizes = BTreeMap::<TopicPartition, u64>::new();
            for entry in entries {
                *sizes.entry(entry.partition).or_default() += size(entry);
            }
            sizes.retain(|_, size| *size >= options.segment_sync_bytes.max(1));
            by_segment.extend(sizes.into_keys());
        }
        let mut plan = GroupPlan { entries: 0, by_segment, payload: 0 };
        for entry in entries {
            let copied = if plan.by_segment.contains(&entry.partition) { 0 } else { size(entry) };
            if group_len(plan.entries + 1, plan.payload + copied) > options.group_len_max() {
                assert!(plan.entries > 0, "an entry that is too large for a group is not copied");
                let included: BTreeSet<_> = entries[..plan.entries].iter().map(|it| it.partition).collect();
                plan.by_segment.retain(|partition| included.contains(partition));
                break;
            }
            plan.entries += 1;
            plan.payload += copied;
        }
        plan
    }

    /// Makes sure that `len` bytes fit after the last group, if need be in another file.
    fn ensure_space(&mut self, len: u64) -> Result<(), JournalError> {
        let end = self.groups.end + len;
        if end <= self.current.capacity() {
            return Ok(());
        }
        if end <= self.shared.options.file_bytes && self.wait_for_growth(end)? {
            return Ok(());
        }
        // An empty file has space for any group.
        assert!(self.groups.end > FILE_HEADER_BYTES, "a group of {len} bytes does not fit into a file");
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
        self.shared.evict(&self.current, self.current.capacity());
        let sealed = SealedFile {
            file: Arc::clone(&self.current),
            end_sequence: self.next_sequence,
            groups: self.groups,
        };
        let written_partitions = lock(&self.shared.dirty).written_partitions();
        self.shared.change(|state| {
            state.sealed.push_back(sealed);
            state.current_contents = FileContents::Zeroes;
            state.sizing.written_partitions = written_partitions;
            state.spare = SpareDemand::Yes;
            state.growth = GrowthRequest::Enough;
        });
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
        self.shared.change(|state| {
            state.spare = SpareDemand::No;
            state.current_contents = spare.contents;
        });
        assert_eq!(spare.header.generation, self.current.header.generation + 1, "a file was skipped");
        self.current = Arc::new(spare);
        self.groups = GroupSummary::NONE;
        self.requested_at = None;
        Ok(())
    }

    /// Requests space before it is needed: in the current file, then in another.
    fn request_space(&mut self) {
        let options = &self.shared.options;
        let capacity = self.current.capacity();
        if self.groups.end + options.ahead_bytes <= capacity || self.requested_at == Some(capacity) {
            return;
        }
        self.requested_at = Some(capacity);
        let bytes = (self.groups.end + options.ahead_bytes).min(options.file_bytes);
        // Zeroing changes the metadata once per step, so it saves nothing for groups of that size.
        let has_large_groups = self.usual_len >= options.growth_bytes_min();
        self.shared.change(|state| {
            state.new_space = if has_large_groups { NewSpace::Allocated } else { NewSpace::Zeroed };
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
