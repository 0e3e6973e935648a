//! When this broker last heard from the active controller, and where the voters are.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::time::Instant;

#[derive(Clone, Copy)]
pub struct LastMessage {
    received_at: Instant,
    pub session_timeout: Duration,
}

impl LastMessage {
    /// The time until the next message is overdue. Heartbeats are at most half a session timeout apart.
    pub fn time_left(&self) -> Duration {
        (self.session_timeout / 2).saturating_sub(self.received_at.elapsed())
    }

    pub fn is_overdue(&self) -> bool {
        self.time_left().is_zero()
    }
}

pub struct ControllerContact {
    last: ArcSwapOption<LastMessage>,
    voters: ArcSwap<Vec<String>>,
}

impl ControllerContact {
    pub fn new(configured_voters: Vec<String>) -> Self {
        Self { last: ArcSwapOption::empty(), voters: ArcSwap::from_pointee(configured_voters) }
    }

    pub fn record_message(&self, session_timeout: Duration) {
        self.last.store(Some(Arc::new(LastMessage { received_at: Instant::now(), session_timeout })));
    }

    /// `None` before the first session.
    pub fn last(&self) -> Option<LastMessage> {
        self.last.load().as_deref().copied()
    }

    pub fn set_voters(&self, addresses: Vec<String>) {
        self.voters.store(Arc::new(addresses));
    }

    /// The voters' addresses, as a controller last named them.
    pub fn voters(&self) -> Arc<Vec<String>> {
        self.voters.load_full()
    }
}
