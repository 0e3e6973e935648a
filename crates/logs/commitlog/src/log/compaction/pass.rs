//! Compacts a log in steps that are short enough to rest between them.
//!
//! First it reads what was appended since the last pass, until the map of keys is full. Then it goes through
//! the log from its beginning, and rewrites the segments that change, a group at a time. What did not fit
//! into the map is left to the next pass.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use vltava_model::batch::{Batch, BatchError, BatchHeader, RecordView};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::thresholds::Threshold;
use vltava_model::{Offset, ProducerId};
use vltava_storage::StorageFile;

use super::delivery::{DeliveryRule, DeliveryStatus};
use super::offset_map::OffsetMap;
use super::output::SegmentWriter;
use super::state::{CompactionProgress, NEVER_MS};
use super::{CompactionResult, Replacement};
use crate::log::aborted::AbortedBatches;
use crate::log::append_times::last_append_to;
use crate::log::check::ENTRY_BYTES;
use crate::log::config::{LogConfig, millis};
use crate::log::damage::SegmentError;
use crate::log::location::FileKind;
use crate::log::reader::{LogReader, ReadBatches, ReadError};
use crate::log::segment::{Extent, OFFSETS_MAX, Segment};
use crate::log::truncation_history::TruncationHistory;

/// The approximate size of a read. Concurrent appends do not wait longer than that for the disk, or for a
/// processor.
const PIECE_BYTES: usize = 256 << 10;

/// How many segments may become one: their files are open until nobody reads them any more.
const GROUP_SEGMENTS: usize = 64;

/// How many bytes of segments may become one, unless a single segment has more: so disk space is freed in
/// time.
const GROUP_BYTES: u64 = 256 << 20;

/// With time-based retention, the segments that become one may span this fraction of `retention.ms`.
const RETENTION_DIVISOR: i64 = 4;

#[derive(Debug, Clone, Copy)]
pub struct CompactionSettings {
    /// The time in milliseconds since 1970; `None` while the clock is not trusted: then no tombstone is
    /// removed.
    pub now_ms: Option<i64>,
    /// `delete.retention.ms`.
    pub delete_retention: Duration,
    /// The memory for the map of keys.
    pub buffer_bytes: usize,
    /// From this offset on, tombstones and transaction markers stay, however old they are: another replica
    /// may have the records that they delete.
    pub tombstones_below: Offset,
}

/// Statistics of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactionStats {
    pub removed_records: u64,
    /// The size of the segments that were replaced.
    pub bytes_before: u64,
    /// The size of the segments that replaced them.
    pub bytes_after: u64,
    /// The first tombstone or transaction marker that stays only because of other replicas.
    pub held_tombstone: Option<Offset>,
}

/// Why a pass ended early. Nothing is lost by that.
#[derive(Debug, thiserror::Error)]
pub enum CompactError {
    /// The log could not be read, or its start has moved up.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The log was truncated or emptied meanwhile, or old segments were deleted.
    #[error("the log has changed")]
    Changed,
    /// There is no disk space for the next segment: see [`Compactor::limit_space`].
    #[error("not enough disk space for another segment")]
    NoSpace,
    /// The new segment could not be written.
    #[error("writing a compacted segment: {0}")]
    Write(io::Error),
}

/// The result of a step.
pub enum CompactionStep {
    /// There is more to do.
    More,
    /// This has to be installed before the next step.
    Ready(Box<CompactionResult>),
    /// The pass is over.
    Done(CompactionStats),
}

/// Compacts one log, a step at a time.
pub struct Compactor {
    reader: LogReader,
    /// The segments to compact, without those that are being rewritten.
    segments: VecDeque<Arc<Segment>>,
    /// The segments that were replaced last. Dropping them frees their disk space, which takes a while: the
    /// log's owner must not have to wait for that.
    replaced: Vec<Arc<Segment>>,
    /// Everything below this is on stable storage.
    synced_to: Offset,
    /// The record before this offset stays, unless it is aborted.
    log_end: Offset,
    /// How many bytes may be written before some are freed.
    free_space: Box<dyn Fn() -> u64 + Send>,
    /// The last batch of every producer. It stays, even without records, so that a replica copied from this
    /// log knows the producer. So does a marker that is the only trace of a producer's epoch.
    producers: BTreeMap<ProducerId, Offset>,
    aborted: AbortedBatches,
    progress: CompactionProgress,
    truncations: TruncationHistory,
    truncation_count: u64,
    segment_bytes: u32,
    retention: Option<Duration>,
    settings: CompactionSettings,
    delivery: Option<Box<dyn DeliveryRule>>,
    keys: OffsetMap,
    phase: PassPhase,
    tombstones_due_ms: i64,
    stats: CompactionStats,
}

enum PassPhase {
    Beginning {
        next: Offset,
        end: Offset,
    },
    /// Notes the last record of each key.
    Reading {
        next: Offset,
        end: Offset,
    },
    /// Writes the records that stay, of all below `end`.
    Writing {
        end: Offset,
        group: Option<Box<SegmentGroup>>,
    },
    Ending {
        end: Offset,
    },
    Over,
}

/// Segments that become one.
struct SegmentGroup {
    output: SegmentWriter,
    sources: Vec<Arc<Segment>>,
    next: Offset,
    bytes: u64,
    /// How many records were removed, or got another delete horizon.
    changes: u64,
    removed: u64,
    /// The offsets of removed transaction markers.
    markers: BTreeSet<Offset>,
}

impl Compactor {
    /// `segments` end at `end`, and none of them lies wholly below the log start.
    pub(super) fn new(
        reader: LogReader,
        (segments, end): (Vec<Arc<Segment>>, Offset),
        (producers, aborted): (BTreeMap<ProducerId, Offset>, AbortedBatches),
        (progress, truncations, truncation_count): (CompactionProgress, TruncationHistory, u64),
        (config, settings): (&LogConfig, CompactionSettings),
        synced_to: Offset,
        log_end: Offset,
    ) -> Self {
        let next = progress.clean_to.max(reader.log_start()).min(end);
        // If the log was truncated since `tombstones_below` was determined, it holds only for what was
        // compacted.
        let tombstones_below = settings.tombstones_below.min(progress.clean_to);
        let settings = CompactionSettings { tombstones_below, ..settings };
        Self {
            delivery: None,
            keys: OffsetMap::with_capacity(0),
            phase: if segments.is_empty() { PassPhase::Over } else { PassPhase::Beginning { next, end } },
            reader,
            segments: segments.into(),
            replaced: Vec::new(),
            synced_to,
            log_end,
            free_space: Box::new(|| u64::MAX),
            producers,
            aborted,
            progress,
            truncations,
            truncation_count,
            segment_bytes: config.segment_bytes,
            retention: config.retention_ms,
            settings,
            tombstones_due_ms: NEVER_MS,
            stats: CompactionStats::default(),
        }
    }

    /// Limits the disk space for the pass: `free_space` returns how many bytes it may use at the moment. A
    /// segment is rewritten only if there is space for all of it. If the space runs out, the unfinished
    /// segment is given up.
    pub fn limit_space(&mut self, free_space: impl Fn() -> u64 + Send + 'static) {
        self.free_space = Box::new(free_space);
    }

    /// Has the pass remove scheduled records that are delivered or replaced, and no others.
    pub fn remove_delivered(&mut self, rule: impl DeliveryRule + 'static) {
        self.delivery = Some(Box::new(rule));
    }

    /// Does the next step, and also returns how many bytes it has read and written.
    ///
    /// # Errors
    /// After an error the pass is over.
    pub fn step(&mut self) -> Result<(CompactionStep, usize), CompactError> {
        self.replaced.clear();
        match std::mem::replace(&mut self.phase, PassPhase::Over) {
            PassPhase::Beginning { next, end } => {
                // This comes first, so that nothing is read in vain.
                self.check_space().map_err(|error| self.classify_error(error, &[]))?;
                // A log has no more keys than offsets.
                let max = usize::try_from(end.since(next)).unwrap_or(usize::MAX);
                self.keys =
                    OffsetMap::with_capacity(max.min(OffsetMap::capacity_for(self.settings.buffer_bytes)));
                self.build_map(next, end)
            }
            PassPhase::Reading { next, end } => self.build_map(next, end),
            PassPhase::Writing { end, group } => {
                let sources = group.as_ref().map_or_else(Vec::new, |group| group.sources.clone());
                self.write(end, group).map_err(|error| self.classify_error(error, &sources))
            }
            PassPhase::Ending { end } => {
                let after = CompactionProgress {
                    clean_to: self.progress.clean_to.max(end),
                    tombstones_due_ms: self.tombstones_due_ms,
                    ..self.progress
                };
                Ok((self.ready(after, None), 0))
            }
            PassPhase::Over => Ok((CompactionStep::Done(self.stats), 0)),
        }
    }

    /// Tells damage from change: if a segment is not part of the log any more, its files are gone or
    /// another's, which looks like damage. Checks `sources` and all segments still to come.
    fn classify_error(&self, error: CompactError, sources: &[Arc<Segment>]) -> CompactError {
        let view = self.reader.shared.view.load();
        let is_present = |segment: &Arc<Segment>| {
            view.position_of(segment.base()).is_some_and(|at| Arc::ptr_eq(&view.segments[at], segment))
        };
        match error {
            CompactError::Read(_) if !sources.iter().chain(&self.segments).all(is_present) => {
                CompactError::Changed
            }
            error => error,
        }
    }

    fn check_space(&self) -> Result<(), CompactError> {
        let free_space = (self.free_space)();
        for segment in &self.segments {
            if copy_size(&segment.extent().map_err(ReadError::from)?) > free_space {
                return Err(CompactError::NoSpace);
            }
        }
        Ok(())
    }

    /// Reads batches of one segment from `next` on. When the pass began, a batch ended at `end`.
    fn read(&self, next: Offset, end: Offset) -> Result<(Vec<Batch>, ReadBatches), CompactError> {
        let read = self.reader.read(next, Threshold::CompactionPiece.or(PIECE_BYTES), end)?;
        if read.bytes.is_empty() {
            return Err(CompactError::Changed);
        }
        let batches =
            Batch::split(read.bytes.clone(), usize::MAX).map_err(|error| self.malformed(next, &error))?;
        Ok((batches, read))
    }

    fn malformed(&self, at: Offset, _error: &BatchError) -> CompactError {
        let view = self.reader.shared.view.load();
        let within = view.position_of(at).map_or(view.active(), |within| &view.segments[within]);
        let damage = within.damage(FileKind::Log, 0, at, "a batch's records are malformed");
        CompactError::Read(ReadError::Corrupt(damage))
    }

    fn build_map(&mut self, next: Offset, end: Offset) -> Result<(CompactionStep, usize), CompactError> {
        if next >= end {
            self.phase = PassPhase::Writing { end, group: None };
            return Ok((CompactionStep::More, 0));
        }
        let (batches, read) = self.read(next, end)?;
        for batch in &batches {
            let is_first = batch.header().base_offset <= self.progress.clean_to.max(self.reader.log_start());
            if !self.map_batch(batch)? {
                if is_first {
                    // One batch must always fit, or the pass would never advance.
                    self.keys = OffsetMap::with_capacity(batch.header().record_count as usize);
                    self.map_batch(batch)?;
                }
                let known = if is_first { batch.header().end_offset() } else { batch.header().base_offset };
                self.phase = PassPhase::Writing { end: known, group: None };
                return Ok((CompactionStep::More, read.bytes.len()));
            }
        }
        self.phase = PassPhase::Reading { next: read.end, end };
        Ok((CompactionStep::More, read.bytes.len()))
    }

    /// Notes a batch's keys; false if the map cannot take all of them. Those that were noted stay valid.
    fn map_batch(&mut self, batch: &Batch) -> Result<bool, CompactError> {
        if batch.header().is_control || self.aborted.contains(batch.header()) {
            return Ok(true);
        }
        let keys = &mut self.keys;
        let mut fits = true;
        let visited = batch.visit(|record| {
            let replaces =
                |rule: &dyn DeliveryRule| rule.status(batch.header(), &record).is_some_and(|it| it.replaces);
            let key = record.key.filter(|_| self.delivery.as_deref().is_none_or(replaces));
            fits = fits && key.is_none_or(|key| keys.put(key, record.offset).is_ok());
        });
        visited.map_err(|error| self.malformed(batch.header().base_offset, &error))?;
        Ok(fits)
    }

    fn write(
        &mut self,
        end: Offset,
        group: Option<Box<SegmentGroup>>,
    ) -> Result<(CompactionStep, usize), CompactError> {
        let next = self.segments.front().filter(|next| next.base() < end).cloned();
        let Some(mut group) = group else {
            let Some(first) = next else {
                self.phase = PassPhase::Ending { end };
                return Ok((CompactionStep::More, 0));
            };
            let extent = first.extent().map_err(ReadError::from)?;
            // Segments below the log start are deleted by retention.
            let group = if extent.end > self.reader.log_start() {
                if copy_size(&extent) > (self.free_space)() {
                    return Err(CompactError::NoSpace);
                }
                Some(Box::new(self.begin_group(first, &extent)))
            } else {
                None
            };
            self.segments.pop_front();
            self.phase = PassPhase::Writing { end, group };
            return Ok((CompactionStep::More, 0));
        };
        if (self.free_space)() == 0 {
            return Err(CompactError::NoSpace);
        }
        let last = &group.sources[group.sources.len() - 1];
        let source_end = last.extent().map_err(ReadError::from)?.end;
        if group.next > source_end {
            return Err(CompactError::Changed);
        }
        if group.next < source_end {
            let (batches, read) = self.read(group.next, source_end)?;
            if read.first < group.output.end() {
                return Err(CompactError::Changed);
            }
            let before = group.output.bytes();
            for batch in &batches {
                self.write_batch(&mut group, batch, end)?;
            }
            group.next = read.end;
            let bytes = read.bytes.len() + (group.output.bytes() - before) as usize;
            self.phase = PassPhase::Writing { end, group: Some(group) };
            return Ok((CompactionStep::More, bytes));
        }
        if let Some(next) = next
            && self.fits(&group, &next).map_err(ReadError::from)?
        {
            group.bytes += u64::from(next.extent().map_err(ReadError::from)?.bytes);
            group.sources.push(next);
            self.segments.pop_front();
            self.phase = PassPhase::Writing { end, group: Some(group) };
            return Ok((CompactionStep::More, 0));
        }
        self.phase = PassPhase::Writing { end, group: None };
        self.end_group(*group, source_end, end)
    }

    fn begin_group(&self, first: Arc<Segment>, extent: &Extent) -> SegmentGroup {
        let location = self.reader.shared.location.staged(self.progress.generation + 1);
        let next = first.base().max(self.reader.log_start());
        SegmentGroup {
            output: SegmentWriter::new(location, first.base(), extent.created_ms, self.truncations.clone()),
            sources: vec![first],
            next,
            bytes: u64::from(extent.bytes),
            changes: 0,
            removed: 0,
            markers: BTreeSet::new(),
        }
    }

    /// Whether a segment can join a group, even if all of its records stay.
    fn fits(&self, group: &SegmentGroup, next: &Segment) -> Result<bool, SegmentError> {
        let extent = next.extent()?;
        let bytes = u64::from(extent.bytes);
        let max = u64::from(self.segment_bytes);
        Ok(group.sources.len() < GROUP_SEGMENTS
            && group.output.bytes() + bytes <= max
            && group.bytes + bytes <= max.max(GROUP_BYTES)
            && extent.end.since(group.sources[0].base()) <= OFFSETS_MAX
            && !self.postpones_retention(&group.sources[0].extent()?, &extent)
            && copy_size(&extent) <= (self.free_space)())
    }

    /// A segment expires with its newest record, so one that kept absorbing newer segments would never expire.
    fn postpones_retention(&self, first: &Extent, next: &Extent) -> bool {
        // Scheduled records are removed by their delivery, whatever their segment's age.
        let Some(retention_ms) = self.retention.filter(|_| self.delivery.is_none()).map(millis) else {
            return false;
        };
        let newest_ms = next.last_append_ms.unwrap_or(next.created_ms);
        // Expired segments that a slow group retains would otherwise pile up.
        let is_expired =
            self.settings.now_ms.is_some_and(|now_ms| now_ms.saturating_sub(newest_ms) > retention_ms);
        !is_expired && newest_ms.saturating_sub(first.first_append_ms()) > retention_ms / RETENTION_DIVISOR
    }

    fn write_batch(
        &mut self,
        group: &mut SegmentGroup,
        batch: &Batch,
        end: Offset,
    ) -> Result<(), CompactError> {
        let header = batch.header();
        if header.is_control {
            return self.write_control(group, batch);
        }
        let is_aborted = self.aborted.contains(header);
        let keys = &self.keys;
        let log_start = self.reader.log_start();
        let now_ms = self.settings.now_ms;
        let horizon = batch.delete_horizon_ms();
        let tombstones_below = self.settings.tombstones_below;
        let has_old_tombstones = horizon.is_some_and(|due| now_ms.is_some_and(|now| due <= now));
        let is_removable = |offset| {
            (has_old_tombstones && offset < tombstones_below) || seeded(SeededBug::DropsTombstonesAtOnce)
        };
        let is_last = |last: Offset, offset| last <= offset && !seeded(SeededBug::CompactsLastValues);
        let is_replaced = |record: &RecordView<'_>| {
            record.key.and_then(|key| keys.last(key)).is_some_and(|last| !is_last(last, record.offset))
        };
        let delivery = self.delivery.as_deref();
        let is_needed = |record: &RecordView<'_>| match delivery.map(|rule| rule.status(header, record)) {
            None => {
                let is_deleted = record.value.is_none() && is_removable(record.offset);
                record.key.is_some() && !is_deleted && !is_replaced(record)
            }
            Some(None) => true,
            Some(Some(DeliveryStatus { replaces, is_finished })) => {
                let is_held = replaces && record.offset >= tombstones_below;
                let is_held = is_held && !seeded(SeededBug::DropsReplacementsAtOnce);
                (!is_finished || is_held) && !is_replaced(record)
            }
        };
        let log_end = self.log_end;
        // Records beyond the map of keys are left to the next pass.
        let keeps = |record: RecordView<'_>| {
            let is_final = record.offset.next() == log_end;
            !is_aborted
                && (record.offset >= end || (record.offset >= log_start && (is_final || is_needed(&record))))
        };
        let mut removed = 0;
        let mut has_tombstones = false;
        let mut held = self.stats.held_tombstone;
        let visited = batch.visit(|record| {
            if !keeps(record) {
                removed += 1;
            } else if let Some(rule) = delivery {
                if record.offset < end && rule.status(header, &record).is_some_and(|it| it.is_finished) {
                    held = held.or(Some(record.offset));
                    self.tombstones_due_ms = i64::MIN;
                }
            } else if record.value.is_none() && record.offset < end {
                has_tombstones = true;
                held = held.or(has_old_tombstones.then_some(record.offset));
            }
        });
        visited.map_err(|error| self.malformed(header.base_offset, &error))?;
        self.stats.held_tombstone = held;
        let mut new_horizon = None;
        if has_tombstones {
            let due = now_ms.map(|now| now.saturating_add(millis(self.settings.delete_retention)));
            new_horizon = due.filter(|_| horizon.is_none());
            // While the clock is not trusted, the log is to be checked again as soon as it is.
            let next = horizon.or(new_horizon).unwrap_or(i64::MIN);
            self.tombstones_due_ms = self.tombstones_due_ms.min(next);
        }
        let keeps_producer = self.is_newest(header);
        // A batch without records is from an earlier pass. Unless it is a producer's newest, the next batch
        // can cover its offsets.
        let is_left_over = header.record_count == 0 && !keeps_producer;
        group.output.close_epoch(batch).map_err(write_error)?;
        let stays_in_place = keeps_producer || group.output.end() == header.base_offset;
        // The transaction has ended. A replica that copies this batch may get the next ones from a replica
        // without the marker.
        let was_transactional = header.is_transactional;
        if removed == 0 && new_horizon.is_none() && stays_in_place && !is_left_over && !was_transactional {
            return group.output.keep(batch).map_err(write_error);
        }
        group.removed += removed;
        // A batch that never had a producer may have to be written again at the same place, which is not
        // worth a new segment.
        let is_change =
            new_horizon.is_some() || was_transactional || (is_left_over && header.producer().is_some());
        group.changes += removed + u64::from(is_change);
        let written =
            group.output.push_filtered(batch, new_horizon, keeps_producer, keeps).map_err(write_error)?;
        written.map_err(|error| self.malformed(header.base_offset, &error))
    }

    /// Whether a batch is the last one of its producer.
    fn is_newest(&self, header: &BatchHeader) -> bool {
        header.producer_id().is_some_and(|id| self.producers.get(&id) == Some(&header.last_offset()))
    }

    /// Writes a control batch or leaves it out: see the module `compaction`.
    fn write_control(&mut self, group: &mut SegmentGroup, batch: &Batch) -> Result<(), CompactError> {
        let header = batch.header();
        let horizon = batch.delete_horizon_ms();
        let now_ms = self.settings.now_ms;
        let is_needed = batch.end_marker().is_none() || self.is_newest(header);
        let is_old = horizon.is_some_and(|due| now_ms.is_some_and(|now| due <= now));
        // If records before it were removed, the batch may begin long before its own record.
        let at = header.last_offset();
        // A replica without it would keep the transaction open for ever.
        let is_removed =
            !is_needed && is_old && at < self.settings.tombstones_below && at.next() < self.log_end;
        let mut new_horizon = None;
        if is_removed {
            group.removed += 1;
            group.markers.insert(at);
        } else if !is_needed {
            let due = now_ms.map(|now| now.saturating_add(millis(self.settings.delete_retention)));
            new_horizon = due.filter(|_| horizon.is_none());
            // As for tombstones.
            self.stats.held_tombstone = self.stats.held_tombstone.or(is_old.then_some(at));
            self.tombstones_due_ms = self.tombstones_due_ms.min(horizon.or(new_horizon).unwrap_or(i64::MIN));
        }
        if !is_removed && new_horizon.is_none() && group.output.end() == header.base_offset {
            return group.output.keep(batch).map_err(write_error);
        }
        group.changes += u64::from(is_removed || new_horizon.is_some());
        let written =
            group.output.push_filtered(batch, new_horizon, false, |_| !is_removed).map_err(write_error)?;
        written.map_err(|error| self.malformed(header.base_offset, &error))
    }

    /// Syncs a group and the later segments below `map_end`, because the journal's frames for them will not be replayed. Returns their end.
    fn sync_pass(&mut self, sources: &[Arc<Segment>], map_end: Offset) -> Result<Offset, CompactError> {
        let mut end = self.progress.synced_to;
        let is_recorded = map_end <= end;
        let later = self.segments.iter().take_while(|segment| !is_recorded && segment.base() < map_end);
        for segment in sources.iter().chain(later) {
            let extent = segment.extent().map_err(ReadError::from)?;
            // A sync that has nothing to write still delays others, so it is left out if possible.
            if extent.end > self.synced_to {
                segment.files().and_then(|files| Ok(files.sync_data()?)).map_err(write_error)?;
                self.synced_to = extent.end;
            }
            end = end.max(extent.end);
        }
        Ok(end)
    }

    fn end_group(
        &mut self,
        group: SegmentGroup,
        end: Offset,
        map_end: Offset,
    ) -> Result<(CompactionStep, usize), CompactError> {
        let SegmentGroup { output, sources, bytes, changes, removed, markers, next: _ } = group;
        let is_unchanged = changes == 0 && sources.len() == 1;
        // A replacement records how far its keys reach, so that a truncation can tell even if the pass never ends.
        let synced_to = self.sync_pass(&sources, if is_unchanged { end } else { map_end })?;
        if is_unchanged {
            return Ok((CompactionStep::More, 0));
        }
        let staged = output.finish(end, last_append_to(&sources)).map_err(write_error)?;
        let base = staged.base;
        vltava_model::mark_branch!(SegmentsCompacted);
        self.stats.removed_records += removed;
        self.stats.bytes_before += bytes;
        self.stats.bytes_after += u64::from(staged.extent.bytes);
        let replacement = Replacement { staged, sources, markers };
        {
            // No segment is truncated while the gate is held.
            let _gate = self.reader.shared.enter();
            for source in &replacement.sources {
                source.pin().map_err(ReadError::from)?;
            }
        }
        self.replaced.clone_from(&replacement.sources);
        let after = CompactionProgress {
            generation: self.progress.generation + 1,
            synced_to,
            replaced: Some((base, end)),
            ..self.progress
        };
        Ok((self.ready(after, Some(replacement)), 0))
    }

    fn ready(&mut self, after: CompactionProgress, replacement: Option<Replacement>) -> CompactionStep {
        let before = std::mem::replace(&mut self.progress, after);
        let truncations = self.truncations.clone();
        let truncation_count = self.truncation_count;
        CompactionStep::Ready(Box::new(CompactionResult {
            before,
            after,
            truncations,
            truncation_count,
            replacement,
        }))
    }
}

/// The disk space that a copy of a segment needs at most.
fn copy_size(extent: &Extent) -> u64 {
    u64::from(extent.bytes) + u64::from(extent.batches) * ENTRY_BYTES as u64
}

fn write_error(error: SegmentError) -> CompactError {
    match error {
        SegmentError::Damaged(damage) => CompactError::Read(ReadError::Corrupt(damage)),
        SegmentError::Io(error) => CompactError::Write(error),
    }
}
