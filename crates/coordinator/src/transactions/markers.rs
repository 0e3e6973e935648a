//! The pending markers of an ending transaction, retried until every partition has one.

use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use vltava_model::{Backoff, Time};

use super::request::Outcome;
use crate::offsets::OffsetKey;

/// A marker is requested again after this long without an outcome.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));

#[derive(Clone, Debug)]
pub(super) struct PendingMarkers {
    pub number: u64,
    /// The partitions that may lack the marker, each with the time of its next attempt.
    missing: OrdMap<OffsetKey, Time>,
    /// No later than the next attempt.
    due: Time,
    attempts: u32,
}

impl PendingMarkers {
    /// All partitions are due at once.
    pub fn new(number: u64, partitions: &OrdSet<OffsetKey>, now: Time) -> Self {
        let missing = partitions.iter().map(|partition| (partition.clone(), now)).collect();
        Self { number, missing, due: now, attempts: 0 }
    }

    pub fn due(&self) -> Time {
        self.due
    }

    pub fn missing(&self) -> impl Iterator<Item = &OffsetKey> {
        self.missing.keys()
    }

    /// Whether every partition has its marker.
    pub fn are_written(&self) -> bool {
        self.missing.is_empty()
    }

    pub fn record_outcomes(&mut self, outcomes: Vec<(OffsetKey, Outcome)>, now: Time) {
        let backoff = BACKOFF.delay(self.attempts.saturating_sub(1));
        for (partition, outcome) in outcomes {
            match outcome {
                Outcome::Written => _ = self.missing.remove(&partition),
                Outcome::Failed => {
                    if let Some(retry_at) = self.missing.get_mut(&partition) {
                        *retry_at = now.after(backoff).min(*retry_at);
                        self.due = self.due.min(*retry_at);
                    }
                }
            }
        }
    }

    /// The partitions whose attempt is due now.
    pub fn take_due(&mut self, now: Time) -> Vec<OffsetKey> {
        if self.due > now {
            return Vec::new();
        }
        let due: Vec<_> = self
            .missing
            .iter()
            .filter(|(_, at)| **at <= now)
            .map(|(partition, _)| partition.clone())
            .collect();
        for partition in &due {
            self.missing.insert(partition.clone(), now.after(OUTCOME_TIMEOUT));
        }
        self.due = self.missing.values().min().copied().unwrap_or(now);
        self.attempts = self.attempts.saturating_add(1);
        due
    }
}
