//! Times a few appends per second, from the leader's log to one follower's acknowledgement.

use std::time::Duration;

use vltava_model::{Offset, Time};

use crate::links::SAMPLE_INTERVAL;

#[derive(Default)]
pub(super) struct AckTimer {
    /// The end of the append that is being timed.
    awaited: Option<Offset>,
    started_at: Time,
}

impl AckTimer {
    pub(super) fn is_due(&self, now: Time) -> bool {
        self.awaited.is_none() && now.since(self.started_at) >= SAMPLE_INTERVAL
    }

    pub(super) fn start(&mut self, log_end: Offset, now: Time) {
        *self = Self { awaited: Some(log_end), started_at: now };
    }

    /// Returns the latency if the follower has now replicated the timed append.
    pub(super) fn stop(&mut self, replicated: Offset, now: Time) -> Option<Duration> {
        self.awaited.take_if(|awaited| *awaited <= replicated).map(|_| now.since(self.started_at))
    }
}
