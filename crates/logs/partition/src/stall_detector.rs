//! Detects a stalled replica: one that lags and makes no progress.
//!
//! Knows neither offsets nor members: its owner reports progress, and whether the replica lags.

use std::time::Duration;

use crate::Time;

/// A replica that seems stalled is checked again after this time. A leader that was itself paused finds all
/// timeouts expired before it has read the reports that arrived meanwhile.
const RECHECK_DELAY: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StallDetector {
    /// When the replica last made progress, or began to lag.
    progressed_at: Time,
    /// When the stall timeout was first found expired since then.
    suspected_at: Option<Time>,
    /// When it was last found overdue, but within a limit that has grown.
    excused_at: Option<Time>,
    /// Whether only progress ends the stall, and not a limit that grows.
    is_final: bool,
}

impl StallDetector {
    /// For a replica that makes progress now.
    pub(crate) const fn new(now: Time) -> Self {
        Self { progressed_at: now, suspected_at: None, excused_at: None, is_final: false }
    }

    /// Whether records wait for the replica, and it has made no progress for `stall_max`.
    pub(crate) fn is_overdue(&self, is_behind: bool, stall_max: Duration, now: Time) -> bool {
        is_behind && now.since(self.progressed_at) > stall_max
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.progressed_at);
    }

    /// Suspects an overdue replica, unless it or another one on its disk has made progress within `limit`.
    pub(crate) fn check(&mut self, disk_progressed_at: Option<Time>, limit: Duration, now: Time) {
        let progressed_at = disk_progressed_at.map_or(self.progressed_at, |at| at.max(self.progressed_at));
        let is_excused = match self.is_final {
            true => Some(progressed_at) > self.suspected_at,
            false => now <= progressed_at.after(limit),
        };
        if is_excused {
            *self = Self { excused_at: Some(now), ..Self::new(self.progressed_at) };
        } else {
            self.suspected_at.get_or_insert(now);
        }
    }

    /// The ISR is being changed. A slow replica that joins in place of a stalled one must not excuse it.
    pub(crate) fn finalize(&mut self, now: Time) {
        self.is_final |= self.has_stalled(now);
    }

    /// Whether the stall timeout expired and the recheck confirmed it.
    pub(crate) fn has_stalled(&self, now: Time) -> bool {
        self.suspected_at.is_some_and(|at| now.since(at) >= RECHECK_DELAY)
    }

    /// When to check next, if the replica lags and makes no progress until then.
    pub(crate) fn next_check(&self, stall_max: Duration) -> Time {
        match self.suspected_at.or(self.excused_at) {
            Some(at) => at.after(RECHECK_DELAY),
            // The first instant after the timeout.
            None => self.progressed_at.after(stall_max).after(Duration::from_nanos(1)),
        }
    }
}
