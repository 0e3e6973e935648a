//! Reads a log from the recovery point to its end, verifies every batch, and repairs it from the journal.
//!
//! There is one cursor, always at the next offset. A segment that begins at that offset becomes the current
//! one.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use vltava_model::Offset;
use vltava_model::batch::Batch;
use vltava_model::epochs::LeaderEpochs;
use vltava_model::seeded::{SeededBug, seeded};

use super::write_buffer::WriteBuffer;
use super::{RecoveryError, RecoveryReport, log_file, remove_segment};
use crate::log::aborted::AbortedIndex;
use crate::log::check::{self, CheckEntry, CheckSeed, ENTRY_BYTES};
use crate::log::damage::{Damage, SegmentError};
use crate::log::error::too_new;
use crate::log::location::{FileKind, LogLocation};
use crate::log::producers::Producers;
use crate::log::scan::{ScanItem, Scanner};
use crate::log::segment::{Extent, OFFSETS_MAX, Segment, SegmentFiles};
use crate::log::state_file::{self, LogState};
use vltava_storage::StorageFile;

const MISSING_SEGMENT: &str = "the segment is missing";

/// The segment at the cursor.
struct OpenSegment {
    base: Offset,
    seed: CheckSeed,
    files: Arc<SegmentFiles>,
    scanner: Scanner,
    /// Accepted batches that have to be written. They lie before the cursor, where the scanner does not read.
    unwritten: WriteBuffer,
    /// How many batches come before the first one that was read.
    before: u32,
    /// The entries that the `.check` file should have for the batches that were read.
    entries: Vec<CheckEntry>,
    /// The entries that it has, from the same batch on.
    on_disk: Vec<u8>,
    /// Its header, with the note of recent truncations.
    head: Vec<u8>,
    created_ms: Option<i64>,
    /// Whether batches were written that were missing or different.
    was_changed: bool,
    /// Whether bytes were written again that reads may have shown already. Then the `.check` file and both
    /// lengths have to be written even if they look right.
    was_rewritten: bool,
}

enum NextBatch {
    Batch(Batch),
    /// There is no batch that continues the log.
    Missing(Damage),
}

/// What is known before the scan begins.
pub(super) struct ScanInput {
    /// Below this, everything must be in the segments and their `.check` files.
    pub(super) trusted: Offset,
    /// Below this, every batch must be in the segments or in the journal.
    pub(super) required_end: Offset,
    /// What a successful sync has made durable. Everything else may be in the page cache alone, even if it
    /// counts as synced because nothing is known.
    pub(super) proven: SyncedRange,
    /// The log start and the recent truncations, for the state file: it has to have them before a segment is
    /// removed that may note them.
    pub(super) state: LogState,
    /// The snapshot at the log start, if the scan does not begin with that or a later one. It knows more than what is left of
    /// the deleted batches.
    pub(super) producers_at_start: Option<Producers>,
    pub(super) torn_end: TornEndPolicy,
    pub(super) segment_bytes: u32,
    pub(super) now_ms: i64,
}

/// How to treat bytes after the last valid batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TornEndPolicy {
    /// Truncate them: a crash tore what was not synced.
    Truncate,
    /// Report damage: the recovery point is lost, which no crash causes, so they may have been synced.
    ReportDamage,
}

/// The part of a log that is known to be on stable storage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SyncedRange {
    /// The log was closed cleanly.
    All,
    /// Everything below this offset.
    Below(Offset),
}

impl SyncedRange {
    /// Whether everything below `end` is on stable storage.
    fn covers(self, end: Offset) -> bool {
        match self {
            Self::All => true,
            Self::Below(proven) => end <= proven,
        }
    }
}

/// A scan in progress.
pub(super) struct RecoveryScan {
    location: Arc<LogLocation>,
    input: ScanInput,
    epochs: LeaderEpochs,
    producers: Producers,
    aborted: AbortedIndex,
    next: Offset,
    current: Option<OpenSegment>,
    /// The segments after the current one.
    remaining: VecDeque<Offset>,
    segments: Vec<Arc<Segment>>,
    /// Whether the state file has the content of `input.state`.
    is_noted: bool,
    report: RecoveryReport,
}

/// The result of a scan.
pub(super) struct ScanResult {
    pub(super) end: Offset,
    pub(super) segments: Vec<Arc<Segment>>,
    pub(super) epochs: LeaderEpochs,
    pub(super) producers: Producers,
    pub(super) aborted: AbortedIndex,
    /// Whether the state file has the recent truncations.
    pub(super) is_noted: bool,
    pub(super) report: RecoveryReport,
}

impl RecoveryScan {
    pub(super) fn new(
        location: Arc<LogLocation>,
        input: ScanInput,
        epochs: LeaderEpochs,
        (producers, aborted): (Producers, AbortedIndex),
    ) -> Self {
        Self {
            location,
            input,
            epochs,
            producers,
            aborted,
            next: Offset::ZERO,
            current: None,
            remaining: VecDeque::new(),
            segments: Vec::new(),
            is_noted: false,
            report: RecoveryReport::default(),
        }
    }

    /// Removes a segment that does not belong to the log.
    fn remove(&mut self, base: Offset) -> io::Result<()> {
        if !self.is_noted && !self.input.state.truncations.is_empty() {
            state_file::write(&self.location, &self.input.state)?;
            self.is_noted = true;
        }
        remove_segment(&self.location, base)
    }

    /// Moves the cursor to the batch that holds `from`.
    pub(super) fn begin(&mut self, bases: &[Offset], from: Offset) -> Result<(), RecoveryError> {
        let log_start = self.input.state.log_start;
        // A gap between two segments is found when the first of them is read. No segment precedes this gap.
        if from > log_start
            && bases.first().is_none_or(|first| *first > log_start)
            && !seeded(SeededBug::IgnoresLostFirstSegment)
        {
            self.next = log_start;
            return Err(self.damage_at_cursor(MISSING_SEGMENT).into());
        }
        let at = bases.partition_point(|base| *base <= from);
        for pair in bases[..at].windows(2) {
            self.segments.push(Arc::new(Segment::sealed(self.location.clone(), pair[0], pair[1])));
        }
        self.move_to(from);
        self.remaining = bases[at..].iter().copied().collect();
        match at.checked_sub(1).map(|within| bases[within]) {
            None => {}
            Some(base) if base == from => self.remaining.push_front(base),
            Some(base) => self.begin_within(base, from)?,
        }
        Ok(())
    }

    /// Opens a segment at the batch that holds `from`. Everything before it was synced.
    fn begin_within(&mut self, base: Offset, from: Offset) -> Result<(), RecoveryError> {
        let segment = Segment::sealed(self.location.clone(), base, from);
        let mut open = self.open(base)?;
        if open.created_ms.is_none() {
            return Err(segment.damage(FileKind::Check, 0, base, "the header is not this segment's").into());
        }
        let end_of = |entry: &CheckEntry| Offset::new(base.get() + u64::from(entry.last) + 1);
        let count = open.entries_on_disk(0)?;
        // Entries of batches that were not synced may be torn. They come after those of synced ones.
        let lies_before = |ordinal: u32| match segment.read_entry(&open.files, ordinal) {
            Ok(entry) => Ok(end_of(&entry) <= from),
            Err(SegmentError::Damaged(_)) => Ok(false),
            Err(SegmentError::Io(error)) => Err(error),
        };
        // After a clean shutdown `from` is the end, which needs no search.
        let is_end = count > 0 && lies_before(count - 1)?;
        let mut low = if is_end { count } else { 0 };
        let mut high = count;
        while low < high {
            let middle = low + (high - low) / 2;
            if lies_before(middle)? { low = middle + 1 } else { high = middle }
        }
        let before = low.checked_sub(1).map(|before| segment.read_entry(&open.files, before)).transpose()?;
        self.next = before.as_ref().map_or(base, end_of);
        let position = match &before {
            Some(before) => u64::from(segment.header_of(&open.files, before)?.1),
            None => 0,
        };
        if position > open.scanner.file_len() || (low == count && self.next < from) {
            return Err(self.damage(base, position, "the log ends before what was synced").into());
        }
        open.start_at(low, position)?;
        self.current = Some(open);
        Ok(())
    }

    fn open(&self, base: Offset) -> Result<OpenSegment, RecoveryError> {
        let files = self.location.with_reserve(|| SegmentFiles::open_or_create(&self.location, base))?;
        let mut head = vec![0u8; check::ENTRIES_AT as usize];
        let read = files.check.read_at(0, &mut head)?;
        head.truncate(read);
        if let Some(version) = check::newer_version(&head) {
            return Err(too_new(&self.location.path(base, FileKind::Check), version).into());
        }
        let created_ms = check::decode_corrected_header(&head, self.location.partition, base);
        let scanner = Scanner::new(files.log.clone(), 0)?;
        let seed = CheckSeed::new(self.location.partition, base);
        let entries = Vec::new();
        let on_disk = Vec::new();
        Ok(OpenSegment {
            base,
            seed,
            files,
            scanner,
            unwritten: WriteBuffer::default(),
            before: 0,
            entries,
            on_disk,
            head,
            created_ms,
            was_changed: false,
            was_rewritten: false,
        })
    }

    fn open_from_its_start(&self, base: Offset) -> Result<OpenSegment, RecoveryError> {
        let mut open = self.open(base)?;
        open.start_at(0, 0)?;
        Ok(open)
    }

    fn damage(&self, base: Offset, position: u64, reason: &'static str) -> Damage {
        Damage { file: log_file(&self.location, base), position, offset: self.next, reason }
    }

    /// Makes sure that the log has the journal's batches.
    pub(super) fn apply(&mut self, batches: Vec<Batch>) -> Result<(), RecoveryError> {
        for batch in batches {
            let base = batch.header().base_offset;
            if batch.header().end_offset() <= self.next {
                continue;
            }
            if self.is_empty() && base < self.next {
                // The log start lies within this batch.
                self.next = base;
            }
            while self.next < base {
                match self.peek_batch(base)? {
                    NextBatch::Batch(found) => self.keep_unjournaled(found)?,
                    NextBatch::Missing(_)
                        if self.next < self.input.state.log_start && base <= self.input.state.log_start =>
                    {
                        self.restart_at(base)?
                    }
                    NextBatch::Missing(damage) => return Err(damage.into()),
                }
            }
            if self.next != base {
                return Err(self.damage_at_cursor("the journal's batch begins within one on disk").into());
            }
            self.replay_batch(batch)?;
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.current.is_none() && self.segments.is_empty() && self.remaining.front() != Some(&self.next)
    }

    /// Removes all segments so far. None of them reaches the log start, so what they held was never synced.
    fn restart_at(&mut self, at: Offset) -> io::Result<()> {
        if let Some(open) = self.current.take() {
            self.remove(open.base)?;
        }
        while let Some(segment) = self.segments.pop() {
            self.remove(segment.base())?;
        }
        // The marker of a transaction may be among the lost batches, and nobody sends it again.
        self.producers.begin_at(at);
        // So may newer epochs. With a stale one, the leader would send this log back to where that ended.
        self.epochs = LeaderEpochs::new();
        self.move_to(at);
        Ok(())
    }

    fn move_to(&mut self, next: Offset) {
        self.next = next;
        if let Some(producers) = self.input.producers_at_start.take_if(|_| next == self.input.state.log_start)
        {
            self.producers = producers;
        }
    }

    /// Accepts all valid batches up to `truncate_at`, where a truncation is due, and ends the log at the
    /// first invalid one.
    ///
    /// A batch that `truncate_at` lies within is removed as a whole. Before that, `on_deeper_truncation` gets
    /// the new end and notes the truncation durably: a start after a crash must not miss the rest of it.
    pub(super) fn finish(
        mut self,
        truncate_at: Option<Offset>,
        on_deeper_truncation: impl FnOnce(Offset) -> io::Result<()>,
    ) -> Result<ScanResult, RecoveryError> {
        let end = loop {
            match self.peek_batch(truncate_at.unwrap_or(Offset::MAX))? {
                NextBatch::Batch(batch) => self.keep_unjournaled(batch)?,
                NextBatch::Missing(damage) => break damage,
            }
        };
        let is_truncated =
            truncate_at.is_some() && matches!(self.peek_batch(Offset::MAX)?, NextBatch::Batch(_));
        if self.next < self.input.required_end && !is_truncated {
            return Err(end.into());
        }
        let has_more = |open: &OpenSegment| open.scanner.position() < open.scanner.file_len();
        let drops_bytes = self.current.as_ref().is_some_and(has_more) || !self.remaining.is_empty();
        if drops_bytes && self.input.torn_end == TornEndPolicy::ReportDamage && truncate_at.is_none() {
            return Err(end.into());
        }
        if is_truncated && truncate_at.is_some_and(|truncate_at| self.next < truncate_at) {
            on_deeper_truncation(self.next)?;
            self.is_noted = true;
        }
        if self.next < self.input.state.log_start {
            self.restart_at(self.input.state.log_start)?;
        }
        if drops_bytes {
            tracing::warn!(
                log = %self.location.dir.display(), topic = %self.location.topic_name, %end,
                "log recovery truncated an incomplete write at the end of the log: this is normal after a \
                 crash or a power failure"
            );
            self.report.torn_tail = Some(end);
        }
        for base in std::mem::take(&mut self.remaining).into_iter().rev() {
            self.remove(base)?;
        }
        self.close_current()?;
        let ends_there = self.segments.last().is_some_and(|segment| segment.base() <= self.next);
        if self.segments.is_empty() || !ends_there {
            self.segments.push(Arc::new(Segment::fresh(self.location.clone(), self.next)));
        }
        let Self { next, segments, epochs, producers, aborted, is_noted, report, .. } = self;
        Ok(ScanResult { end: next, segments, epochs, producers, aborted, is_noted, report })
    }

    /// Reads the batch at the cursor, which may not reach beyond `limit`.
    fn peek_batch(&mut self, limit: Offset) -> Result<NextBatch, RecoveryError> {
        if self.remaining.front() == Some(&self.next) {
            self.next_segment()?;
        }
        let limit = self.remaining.front().map_or(limit, |remaining| limit.min(*remaining));
        let latest = self.epochs.latest();
        let next = self.next;
        let trusted = self.input.trusted;
        let Some(open) = &mut self.current else {
            return Ok(NextBatch::Missing(self.damage_at_cursor(MISSING_SEGMENT)));
        };
        if open.was_changed {
            // Rebuilding a corrupted entry of the `.check` file reads the batches before it.
            open.unwritten.flush(&open.files)?;
        }
        let reason = match open.scanner.peek()? {
            ScanItem::End => "the log ends here",
            ScanItem::Bad(reason) => reason,
            ScanItem::Batch(batch) => {
                let header = batch.header();
                let follows = header.base_offset == next && header.end_offset() <= limit;
                if !follows || header.leader_epoch.is_none() || header.leader_epoch < latest {
                    "the batch does not follow the one before"
                } else if let Some(reason) = open.check_entry_mismatch(&self.location, &batch, trusted)? {
                    reason
                } else {
                    return Ok(NextBatch::Batch(batch));
                }
            }
        };
        Ok(NextBatch::Missing(self.damage_at_cursor(reason)))
    }

    fn damage_at_cursor(&self, reason: &'static str) -> Damage {
        let open = self.current.as_ref();
        self.damage(
            open.map_or(self.next, |open| open.base),
            open.map_or(0, |open| open.scanner.position()),
            reason,
        )
    }

    /// Accepts a batch at the cursor that the journal does not have.
    fn keep_unjournaled(&mut self, batch: Batch) -> Result<(), RecoveryError> {
        if !self.input.proven.covers(batch.header().end_offset()) {
            self.report.unproven_bytes += batch.bytes().len() as u64;
        }
        self.keep(batch)
    }

    /// Accepts a batch at the cursor. Unless a sync is known to have made it durable, it is written again:
    /// after a failed sync the page cache has what the disk lacks, and considers it clean.
    fn keep(&mut self, batch: Batch) -> Result<(), RecoveryError> {
        if let Some(open) = &mut self.current
            && !self.input.proven.covers(batch.header().end_offset())
        {
            open.unwritten.write(&open.files, open.scanner.position(), batch.bytes())?;
            open.was_rewritten = true;
        }
        self.accept(batch)
    }

    /// Moves the cursor past a batch, and updates the state with it.
    fn accept(&mut self, batch: Batch) -> Result<(), RecoveryError> {
        let header = batch.header();
        let bytes = batch.bytes().len() as u64;
        let position = self.current.as_ref().and_then(|open| u32::try_from(open.scanner.position()).ok());
        let (Some(position), Some(epoch)) = (position, header.leader_epoch) else {
            return Err(self.damage_at_cursor("the batch lies outside what a segment can hold").into());
        };
        let latest = self.epochs.latest();
        if Some(epoch) < latest {
            return Err(self
                .damage_at_cursor("the batch is of an older leader epoch than the one before")
                .into());
        }
        if latest < Some(epoch) && self.epochs.assign(epoch, header.base_offset).is_err() {
            return Err(self.damage_at_cursor("the batch's leader epoch began further on").into());
        }
        let Some(open) = &mut self.current else { unreachable!("its position was just read") };
        open.entries.push(CheckEntry::of(open.seed, open.base, position, header));
        open.scanner.pass(bytes);
        if let Some(ended) = self.producers.apply_batch(&batch, self.input.now_ms) {
            self.aborted.note(&ended, &self.producers);
        }
        self.report.scanned_bytes += bytes;
        self.move_to(header.end_offset());
        Ok(())
    }

    /// Makes sure that a batch from the journal is at the cursor.
    fn replay_batch(&mut self, batch: Batch) -> Result<(), RecoveryError> {
        if self.remaining.front() == Some(&self.next) {
            self.next_segment()?;
        }
        let end = batch.header().end_offset();
        let bytes = batch.bytes().clone();
        let is_present = match &mut self.current {
            Some(open) => open.scanner.peek_bytes(bytes.len() as u64)? == bytes,
            None => false,
        };
        if !is_present {
            // A segment that begins within this batch is left over from before a truncation.
            while let Some(base) = self.remaining.pop_front_if(|base| *base < end) {
                self.remove(base)?;
            }
            if !self.fits(&batch) {
                self.close_current()?;
                self.current = Some(self.open_from_its_start(self.next)?);
            }
            self.report.rewritten_bytes += bytes.len() as u64;
        }
        if is_present {
            return self.keep(batch);
        }
        let Some(open) = &mut self.current else { unreachable!("it was just opened") };
        open.unwritten.write(&open.files, open.scanner.position(), &bytes)?;
        open.scanner.was_written(bytes.len() as u64);
        open.was_rewritten = true;
        open.was_changed = true;
        self.accept(batch)
    }

    fn fits(&self, batch: &Batch) -> bool {
        let Some(open) = &self.current else { return false };
        let end = open.scanner.position() + batch.bytes().len() as u64;
        let offsets = batch.header().end_offset().since(open.base);
        open.scanner.position() == 0 || (end <= u64::from(self.input.segment_bytes) && offsets <= OFFSETS_MAX)
    }

    fn next_segment(&mut self) -> Result<(), RecoveryError> {
        let Some(base) = self.remaining.pop_front() else { return Ok(()) };
        if let Some(open) = &self.current
            && open.scanner.position() < open.scanner.file_len()
            && self.next < self.input.trusted
        {
            return Err(self.damage_at_cursor("there are extra bytes between two segments").into());
        }
        self.close_current()?;
        let open = self.open_from_its_start(base)?;
        if open.created_ms.is_none() && base < self.input.trusted {
            let segment = Segment::sealed(self.location.clone(), base, base);
            return Err(segment.damage(FileKind::Check, 0, base, "the header is not this segment's").into());
        }
        self.current = Some(open);
        Ok(())
    }

    /// Ends the segment at the cursor there, and completes its `.check` file.
    fn close_current(&mut self) -> Result<(), RecoveryError> {
        let Some(mut open) = self.current.take() else { return Ok(()) };
        open.unwritten.flush(&open.files)?;
        let bytes = open.scanner.position();
        let batches = open.before + open.entries.len() as u32;
        let was_changed = open.repair_files(batches, &self.input)?;
        let max_timestamp = (open.before == 0)
            .then(|| open.entries.iter().map(|entry| entry.max_timestamp).fold(-1, i64::max));
        let extent = Extent {
            batches,
            bytes: u32::try_from(bytes)
                .map_err(|_| self.damage(open.base, bytes, "the segment is too long"))?,
            end: self.next,
            max_timestamp,
            created_ms: open.created_ms.unwrap_or(self.input.now_ms),
            last_append_ms: None,
        };
        let segment = Segment::recovered(self.location.clone(), open.base, extent, open.files);
        if was_changed {
            segment.remove_indexes()?;
        } else {
            segment.recover_last_append()?;
        }
        self.segments.push(Arc::new(segment));
        Ok(())
    }
}

impl OpenSegment {
    /// How many entries the `.check` file has from the `from`th on.
    fn entries_on_disk(&self, from: u32) -> io::Result<u32> {
        let bytes = self.files.check.len()?.saturating_sub(check::entry_position(from));
        u32::try_from(bytes / ENTRY_BYTES as u64).map_err(|_| io::ErrorKind::InvalidData.into())
    }

    /// Moves the cursor past the first `before` batches.
    fn start_at(&mut self, before: u32, position: u64) -> io::Result<()> {
        self.before = before;
        self.scanner.pass(position);
        let bytes = self.files.check.len()?.saturating_sub(check::entry_position(before));
        self.on_disk = vec![0; usize::try_from(bytes).map_err(|_| io::ErrorKind::InvalidData)?];
        let read = self.files.check.read_at(check::entry_position(before), &mut self.on_disk)?;
        self.on_disk.truncate(read);
        Ok(())
    }

    /// Why the `.check` file contradicts the batch at the cursor, if it does. A batch below `trusted` must have an
    /// entry that is intact or can be rebuilt.
    fn check_entry_mismatch(
        &self,
        location: &Arc<LogLocation>,
        batch: &Batch,
        trusted: Offset,
    ) -> io::Result<Option<&'static str>> {
        let Ok(position) = u32::try_from(self.scanner.position()) else { return Ok(None) };
        let ordinal = self.before + self.entries.len() as u32;
        let at = self.entries.len() * ENTRY_BYTES;
        let bytes = self.on_disk.get(at..at + ENTRY_BYTES);
        let entry = match bytes.and_then(|bytes| CheckEntry::decode(self.seed, ordinal, bytes)) {
            Some(entry) => entry,
            None if batch.header().base_offset >= trusted => return Ok(None),
            None => match Segment::sealed(location.clone(), self.base, trusted)
                .read_entry(&self.files, ordinal)
            {
                Ok(rebuilt) => rebuilt,
                Err(SegmentError::Damaged(_)) => return Ok(Some("the batch has no entry in the side file")),
                Err(SegmentError::Io(error)) => return Err(error),
            },
        };
        let expected = CheckEntry::of(self.seed, self.base, position, batch.header());
        Ok((entry != expected).then_some("the batch is not the one that was written here"))
    }

    /// Whether the note of recent truncations may be in the page cache alone.
    fn has_unproven_note(&self, proven: SyncedRange) -> bool {
        let note = self.head.get(check::HEADER_BYTES..).unwrap_or_default();
        let truncations = check::decode_truncations(self.seed, note);
        proven != SyncedRange::All && truncations.is_some_and(|truncations| !truncations.is_empty())
    }

    /// Makes both files match the accepted batches, durably, and returns whether they did not. What was
    /// truncated must not come back after later appends.
    fn repair_files(&self, batches: u32, input: &ScanInput) -> io::Result<bool> {
        let end = self.scanner.position();
        let mut was_changed = self.was_changed;
        let has_unproven_note = self.has_unproven_note(input.proven);
        let is_unproven = self.was_rewritten || has_unproven_note;
        let is_longer = end < self.scanner.file_len();
        if is_longer || is_unproven {
            self.files.log.set_len(end)?;
            was_changed |= is_longer;
        }
        if self.created_ms.is_none() {
            self.files.with_reserve(|files| {
                files.write_header(self.base, input.now_ms, &input.state.truncations)
            })?;
            was_changed = true;
        } else if is_unproven {
            self.files.with_reserve(|files| files.check.write_at(0, &self.head))?;
        }
        let mut bytes = Vec::with_capacity(self.entries.len() * ENTRY_BYTES);
        for (at, entry) in self.entries.iter().enumerate() {
            bytes.extend_from_slice(&entry.encode(self.seed, self.before + at as u32));
        }
        if self.on_disk != bytes || is_unproven {
            was_changed |= self.on_disk != bytes;
            let position = check::entry_position(self.before);
            self.files.with_reserve(|files| files.check.write_at(position, &bytes))?;
            self.files.check.set_len(check::entry_position(batches))?;
        }
        if was_changed || has_unproven_note {
            self.files.sync_data()?;
        }
        Ok(was_changed)
    }
}
