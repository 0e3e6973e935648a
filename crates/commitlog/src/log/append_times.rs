//! When each segment got its last batch, from which retention counts.
//!
//! Such a time may be too late, but never too early. So it is unknown where the clock was not confirmed yet, or where a power cut has
//! taken the time index. The segment does not expire then, until it gets the time of a later segment, or the present.

use std::sync::Arc;

use vltava_model::{LeaderEpoch, Offset};

use super::append::save_indexes;
use super::error::LogError;
use super::log::Log;
use super::segment::Segment;

#[derive(Clone, Copy)]
pub(crate) struct AppendTime {
    /// In milliseconds since 1970.
    pub ms: i64,
    pub is_confirmed: bool,
}

impl AppendTime {
    pub(crate) fn confirmed_ms(self) -> Option<i64> {
        self.is_confirmed.then_some(self.ms)
    }
}

/// The newest append to a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastAppend {
    /// The log's end after it.
    pub end: Offset,
    pub epoch: LeaderEpoch,
    /// In milliseconds since 1970.
    pub at_ms: i64,
}

/// The time of the last append to any of the segments, if it is known for all.
pub(super) fn last_append_to(segments: &[Arc<Segment>]) -> Option<i64> {
    segments
        .iter()
        .try_fold(i64::MIN, |last, segment| Some(last.max(segment.loaded_extent()?.last_append_ms?)))
}

impl Log {
    pub(super) fn append_time(&self, now_ms: i64) -> AppendTime {
        AppendTime { ms: now_ms, is_confirmed: self.is_clock_confirmed }
    }

    /// For a log that was just opened at `opened_ms`, by a clock that may be wrong: neither that time nor those of appends count,
    /// until [`Self::confirm_clock`].
    pub fn distrust_clock(&mut self, opened_ms: i64) {
        self.is_clock_confirmed = false;
        for segment in &self.shared.view.load().segments {
            if segment.loaded_extent().is_some_and(|extent| extent.last_append_ms == Some(opened_ms)) {
                segment.set_last_append(None);
            }
        }
    }

    /// Tells the log that the clock is right, and gives a time to the segments without one. To be called now and then, since the
    /// loss of a time index shows only when its segment is used.
    pub fn confirm_clock(&mut self, now_ms: i64) -> Result<(), LogError> {
        self.is_clock_confirmed = true;
        let view = self.shared.view.load_full();
        let mut rest = &view.segments[..];
        let is_unknown = |segment: &Arc<Segment>| {
            segment
                .loaded_extent()
                .is_some_and(|extent| extent.batches > 0 && extent.last_append_ms.is_none())
        };
        while let Some(first) = rest.iter().position(is_unknown) {
            rest = self.change(|log| log.stamp_unknown(&rest[first..], now_ms))?;
        }
        Ok(())
    }

    /// Stamps the segments up to the first one whose time is known, and returns those from there on.
    fn stamp_unknown<'a>(
        &self,
        segments: &'a [Arc<Segment>],
        now_ms: i64,
    ) -> Result<&'a [Arc<Segment>], LogError> {
        let (mut count, mut at_ms) = (segments.len(), now_ms);
        for (at, segment) in segments.iter().enumerate() {
            if let Some(known_ms) = segment.extent()?.last_append_ms {
                (count, at_ms) = (at, known_ms);
                break;
            }
        }
        let active = self.active().base();
        for segment in &segments[..count] {
            // An index that is not in memory is not built for this: after a restart the time is found the same way.
            if segment.restamp(at_ms) && segment.base() < active && segment.is_index_loaded() {
                save_indexes(segment)?;
            }
        }
        Ok(&segments[count..])
    }

    /// The newest append, for [`Self::restore_last_append`]; `None` if its segment was deleted or sealed, or its
    /// time is unknown.
    pub fn last_append(&self) -> Option<LastAppend> {
        let (end, epoch) = self.end_of_active()?;
        Some(LastAppend { end, epoch, at_ms: self.active_extent().last_append_ms? })
    }

    fn end_of_active(&self) -> Option<(Offset, LeaderEpoch)> {
        let extent = self.active_extent();
        let newest = extent.end.get().checked_sub(1).filter(|_| extent.batches > 0)?;
        Some((extent.end, self.epochs.epoch_of(Offset::new(newest))?))
    }

    /// Restores the time of the newest append, which an earlier process has saved: a log that was just opened
    /// takes the time of its opening instead. Ignored if the log has changed since.
    pub fn restore_last_append(&mut self, last: LastAppend) {
        if self.end_of_active() == Some((last.end, last.epoch)) {
            self.active().set_last_append(Some(last.at_ms));
        }
    }

    /// Corrects the times of appends after the clock was behind: whatever was appended since the log was
    /// opened counts as appended at `at_ms`, if not later.
    pub fn restamp(&mut self, at_ms: i64) -> Result<(), LogError> {
        self.producers.restamp(at_ms);
        self.change(|log| {
            let view = log.shared.view.load_full();
            let (_, sealed) = view.segments.split_last().expect("a log has an active segment");
            log.active().restamp(at_ms);
            sealed
                .iter()
                .filter(|segment| segment.restamp(at_ms))
                .try_for_each(|segment| save_indexes(segment))
        })
    }
}
