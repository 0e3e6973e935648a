//! The offsets of one log, and how each change of the log moves them.
//!
//! Knows no roles: who may move an offset is decided elsewhere.

use vltava_model::epochs::LeaderEpochs;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{LeaderEpoch, Offset};

use crate::event::{Durability, LocalLog};

/// The offsets of one log, in their order.
///
/// ```text
///   log_start ────► high_watermark ────► log_end
///                                          ▲
///                   durable_end ───────────┘  (below, at or above the watermark)
///
///   [log_start, high_watermark)   committed: what consumers may read
///   [high_watermark, log_end)     appended, may still be truncated
///   [.., durable_end)             on stable storage
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Offsets {
    /// The first offset.
    pub log_start: Offset,
    /// One past the last offset that is known to be committed.
    pub high_watermark: Offset,
    /// One past the last offset.
    pub log_end: Offset,
    /// Everything below is on stable storage.
    pub durable_end: Offset,
}

impl Offsets {
    /// # Panics
    /// If the offsets are out of order: a bug in this crate, or a caller that moved the log start above the
    /// watermark.
    pub(crate) fn check(&self) {
        assert!(
            self.log_start <= self.high_watermark
                && self.high_watermark <= self.log_end
                && self.durable_end <= self.log_end,
            "offsets out of order: {self:?}"
        );
    }

    /// # Panics
    /// If an offset has moved backwards, which requires that the log was truncated or reopened.
    pub(crate) fn check_monotonic(&self, before: &Self) {
        assert!(
            self.log_start >= before.log_start
                && self.high_watermark >= before.high_watermark
                && self.log_end >= before.log_end
                && self.durable_end >= before.durable_end,
            "an offset moved backwards without a truncation: {before:?} to {self:?}"
        );
    }

    /// The offset below which this log counts as replicated.
    pub(crate) fn replicated(&self, durability: Durability) -> Offset {
        match durability {
            Durability::Synced if !seeded(SeededBug::AcksBeforeSync) => self.durable_end,
            Durability::Synced | Durability::Relaxed => self.log_end,
        }
    }
}

/// A log end together with the number of truncations before it, so that a late sync completion is not
/// mistaken for one of other records written at the same offsets since.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogPosition {
    pub(crate) generation: u64,
    pub(crate) end: Offset,
}

impl LogPosition {
    pub const fn end(self) -> Offset {
        self.end
    }
}

/// A high watermark for a checkpoint. Its epoch identifies the committed records, so the checkpoint need not be
/// updated when the log is truncated or loses writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredWatermark {
    pub offset: Offset,
    /// The leader epoch of the last committed record.
    pub epoch: LeaderEpoch,
    /// The latest leader epoch in which this log was known to match its leader's. With it, a follower refuses to
    /// truncate below `offset` unless there has been an unclean election since.
    pub matched_in: Option<LeaderEpoch>,
}

/// One replica's log without its bytes.
#[derive(Clone, Debug)]
pub(crate) struct LogState {
    offsets: Offsets,
    epochs: LeaderEpochs,
    generation: u64,
    /// The high watermark of an earlier process. An unclean election may have discarded those records since, so
    /// they are served only once this replica leads.
    restored_watermark: Offset,
    /// The offset below which a follower refuses to truncate.
    confirmed_watermark: Offset,
    /// See [`StoredWatermark::matched_in`].
    matched_in: Option<LeaderEpoch>,
}

impl LogState {
    pub(crate) fn open(log: LocalLog) -> Self {
        let log_end = log.log_end.max(log.log_start);
        let offsets = Offsets {
            log_start: log.log_start,
            high_watermark: log.high_watermark.clamp(log.log_start, log_end),
            log_end,
            durable_end: log.durable_end.min(log_end),
        };
        Self {
            offsets,
            epochs: log.epochs,
            generation: 0,
            restored_watermark: Offset::ZERO,
            confirmed_watermark: offsets.high_watermark,
            matched_in: None,
        }
    }

    /// Replaces the offsets and epochs after a failed write was undone; keeps the high watermark.
    pub(crate) fn reopen(&mut self, log: LocalLog) {
        let log = LocalLog { high_watermark: self.offsets.high_watermark, ..log };
        *self = Self {
            generation: self.generation + 1,
            restored_watermark: self.restored_watermark.min(log.log_end),
            confirmed_watermark: self.confirmed_watermark.min(log.log_end),
            matched_in: self.matched_in,
            ..Self::open(log)
        };
    }

    /// Two logs with records of the same epoch are equal as far as both have that epoch.
    pub(crate) fn restore_watermark(&mut self, stored: StoredWatermark) {
        if let Some(found) = self.epochs.end_of(stored.epoch, self.offsets.log_end)
            && found.epoch == stored.epoch
        {
            self.restored_watermark = stored.offset.min(found.end);
            if stored.matched_in.is_some() && !seeded(SeededBug::TrustsRevertedDisk) {
                self.confirmed_watermark = self.confirmed_watermark.max(self.restored_watermark);
                self.matched_in = stored.matched_in;
            }
        }
    }

    pub(crate) fn watermark_to_checkpoint(&self) -> Option<StoredWatermark> {
        let offset = self.offsets.high_watermark.max(self.restored_watermark);
        let last = Offset::new(offset.get().checked_sub(1)?);
        Some(StoredWatermark { offset, epoch: self.epochs.epoch_of(last)?, matched_in: self.matched_in })
    }

    /// Lets a new leader serve what was committed before its restart, without waiting for its followers.
    pub(crate) fn apply_restored_watermark(&mut self) {
        self.offsets.high_watermark = self.offsets.high_watermark.max(self.restored_watermark);
    }

    /// The offset below which a follower refuses to truncate.
    pub(crate) fn confirmed_watermark(&self) -> Offset {
        self.confirmed_watermark.max(self.offsets.log_start)
    }

    /// This replica leads in `epoch`, or its log is a prefix of that epoch's leader's.
    pub(crate) fn mark_matched(&mut self, epoch: LeaderEpoch) {
        self.matched_in = Some(epoch);
    }

    pub(crate) fn matched_in(&self) -> Option<LeaderEpoch> {
        self.matched_in
    }

    pub(crate) fn has_matched_since(&self, epoch: LeaderEpoch) -> bool {
        self.matched_in.is_some_and(|matched| matched >= epoch)
    }

    pub(crate) fn offsets(&self) -> &Offsets {
        &self.offsets
    }

    pub(crate) fn epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }

    pub(crate) fn position(&self) -> LogPosition {
        LogPosition { generation: self.generation, end: self.offsets.log_end }
    }

    /// Starts a leader epoch at the log end.
    pub(crate) fn begin_epoch(&mut self, epoch: LeaderEpoch) {
        let begun = self.epochs.assign(epoch, self.offsets.log_end);
        assert!(begun.is_ok(), "the log holds a newer epoch than {epoch}: {:?}", self.epochs);
    }

    /// Appends batches with these epochs and base offsets. Returns `false`, and changes nothing, if an epoch
    /// goes back.
    pub(crate) fn append(&mut self, epochs: &[(LeaderEpoch, Offset)], end: Offset) -> bool {
        assert!(end > self.offsets.log_end, "an append must move the log end");
        let known = self.epochs.latest().into_iter();
        if !known.chain(epochs.iter().map(|(epoch, _)| *epoch)).is_sorted() {
            return false;
        }
        for (epoch, start) in epochs {
            let assigned = self.epochs.assign(*epoch, *start);
            assert!(assigned.is_ok(), "{assigned:?} though epochs are sorted and begin at the log end");
        }
        self.offsets.log_end = end;
        true
    }

    /// Appends the leader's own records, in the latest epoch.
    pub(crate) fn extend(&mut self, end: Offset) {
        assert!(end > self.offsets.log_end, "an append must move the log end");
        self.offsets.log_end = end;
    }

    pub(crate) fn drop_empty_epoch(&mut self) {
        self.epochs.truncate_to(self.offsets.log_end);
    }

    pub(crate) fn truncate(&mut self, to: Offset) {
        let offsets = &mut self.offsets;
        assert!(offsets.log_start <= to && to <= offsets.log_end, "cannot truncate to {to}: {offsets:?}");
        offsets.log_end = to;
        offsets.high_watermark = offsets.high_watermark.min(to);
        offsets.durable_end = offsets.durable_end.min(to);
        self.restored_watermark = self.restored_watermark.min(to);
        self.confirmed_watermark = self.confirmed_watermark.min(to);
        self.epochs.truncate_to(to);
        self.generation += 1;
    }

    /// Deletes the whole log. The new start is not on stable storage yet: until it is, a crash brings the old
    /// log back.
    pub(crate) fn start_at(&mut self, offset: Offset) {
        let durable_end = self.offsets.durable_end.min(offset);
        self.offsets = Offsets { log_start: offset, high_watermark: offset, log_end: offset, durable_end };
        self.restored_watermark = Offset::ZERO;
        self.confirmed_watermark = offset;
        self.epochs = LeaderEpochs::new();
        self.generation += 1;
    }

    /// Returns `false` if the durable end does not advance, for example because the synced records were
    /// truncated since.
    pub(crate) fn mark_durable(&mut self, up_to: LogPosition) -> bool {
        let is_current = up_to.generation == self.generation || seeded(SeededBug::TrustsSyncsOfCutRecords);
        if !is_current || up_to.end <= self.offsets.durable_end {
            return false;
        }
        assert!(up_to.end <= self.offsets.log_end, "more was synced than appended: {up_to:?}");
        self.offsets.durable_end = up_to.end;
        true
    }

    /// Raises the high watermark, never above the log end; lower values are ignored.
    pub(crate) fn raise_watermark(&mut self, to: Offset) {
        let to = to.min(self.offsets.log_end);
        self.offsets.high_watermark = self.offsets.high_watermark.max(to);
        self.confirmed_watermark = self.confirmed_watermark.max(to);
    }

    /// Moves the log start, never back.
    pub(crate) fn advance_start(&mut self, to: Offset) {
        if to > self.offsets.log_start {
            assert!(
                to <= self.offsets.high_watermark,
                "uncommitted records deleted below {to}: {:?}",
                self.offsets
            );
            self.offsets.log_start = to;
            self.epochs.advance_start(to);
        }
    }
}
