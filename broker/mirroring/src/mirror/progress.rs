//! How far a mirrored partition is behind its source, as its leader sees it.

use std::time::Duration;

use tokio::time::Instant;
use vltava_kafka_client::LogEnds;
use vltava_mirror::{LagTracker, SourceOffsets};
use vltava_model::Offset;
use vltava_threads::lock;

use super::fetcher::LastSuccess;

/// Without a response for this long, the lag is unknown. An idle source responds twice a second.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionProgress {
    /// As of the last contact.
    pub source: Option<SourceOffsets>,
    /// The source's next offset to fetch.
    pub position: Offset,
    /// The source's high watermark minus the local one; `None` unless the copy is running and the source responds.
    pub lag: Option<u64>,
    /// How long the oldest of those offsets has been at the source.
    pub lag_ms: Option<u64>,
    /// How long ago the source last confirmed its offsets.
    pub last_contact: Option<Duration>,
    /// Why the copy is interrupted. It is retried.
    pub error: Option<String>,
    /// Whether the source had removed the record with which a comparison begins.
    pub is_uncompared: bool,
    /// Whether compacted offsets were copied with a lag above `delete.retention.ms`.
    pub may_lack_tombstones: bool,
}

pub(super) struct PartitionStatus {
    created_at: Instant,
    pub source: Option<SourceOffsets>,
    pub position: Offset,
    /// The timestamp of the last local record.
    pub timestamp_ms: Option<i64>,
    pub is_uncompared: bool,
    pub may_lack_tombstones: bool,
    error: Option<String>,
    lag: LagTracker,
    is_current: bool,
    contact_at: Option<Instant>,
    /// Set while the partition waits in a fetch session.
    session: Option<LastSuccess>,
}

impl PartitionStatus {
    pub fn new() -> Self {
        Self {
            created_at: Instant::now(),
            source: None,
            position: Offset::ZERO,
            timestamp_ms: None,
            is_uncompared: false,
            may_lack_tombstones: false,
            error: None,
            lag: LagTracker::default(),
            is_current: false,
            contact_at: None,
            session: None,
        }
    }

    /// Records the offsets of a response that the copy has accepted.
    pub fn observe(&mut self, source: SourceOffsets, high_watermark: Offset) {
        self.lag.observe(source.high_watermark, high_watermark, self.created_at.elapsed());
        self.source = Some(source);
        self.contact_at = Some(Instant::now());
        self.is_current = true;
        self.error = None;
    }

    /// Records the source's ends while fetching is throttled. They keep a known lag current, but only a fetch can show
    /// that the logs match.
    pub fn observe_ends(&mut self, ends: LogEnds, local_end: Offset) {
        let LogEnds { high_watermark, last_stable } = ends;
        self.contact_at = Some(Instant::now());
        match self.source.filter(|source| self.is_current && source.high_watermark <= high_watermark) {
            Some(source) => self.observe(SourceOffsets { high_watermark, last_stable, ..source }, local_end),
            None => self.is_current = false,
        }
    }

    pub fn enter_session(&mut self, session: &LastSuccess) {
        self.session = self.is_current.then(|| session.clone());
    }

    pub fn leave_session(&mut self) {
        self.contact_at = self.last_contact();
        self.session = None;
    }

    /// Makes the lag unknown until the next response.
    pub fn interrupt(&mut self, error: Option<String>) {
        self.leave_session();
        self.lag = LagTracker::default();
        self.is_current = false;
        self.error = error;
    }

    fn last_contact(&self) -> Option<Instant> {
        self.contact_at.max(self.session.as_ref().and_then(|session| *lock(session)))
    }

    pub fn progress(&self, high_watermark: Offset, now_ms: i64) -> PartitionProgress {
        let last_contact = self.last_contact().map(|at| at.elapsed());
        let is_known = self.is_current && last_contact.is_some_and(|age| age < CONTACT_TIMEOUT);
        let age_ms = self.timestamp_ms.filter(|ms| *ms >= 0).map_or(0, |ms| now_ms.saturating_sub(ms));
        let record_age = Duration::from_millis(age_ms.try_into().unwrap_or(0));
        let waited = self.lag.lag(high_watermark, self.created_at.elapsed(), record_age);
        PartitionProgress {
            source: self.source,
            position: self.position,
            lag: self.source.filter(|_| is_known).map(|source| source.high_watermark.since(high_watermark)),
            lag_ms: is_known.then_some(waited.as_millis() as u64),
            last_contact,
            error: self.error.clone(),
            is_uncompared: self.is_uncompared,
            may_lack_tombstones: self.may_lack_tombstones,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lag_is_known_only_while_the_source_responds() {
        let end = Offset::new(9);
        let source = SourceOffsets { log_start: Offset::ZERO, last_stable: end, high_watermark: end };
        let session = LastSuccess::default();
        let mut status = PartitionStatus::new();
        assert_eq!(status.progress(end, 0).lag, None);
        status.observe(source, end);
        status.enter_session(&session);
        tokio::time::advance(CONTACT_TIMEOUT).await;
        assert_eq!(status.progress(end, 0).lag, None, "the source is silent");
        *lock(&session) = Some(Instant::now());
        assert_eq!(status.progress(end, 0).lag, Some(0), "the session confirms an idle partition");
        status.interrupt(Some("unreachable".to_owned()));
        status.enter_session(&session);
        let progress = status.progress(end, 0);
        assert_eq!((progress.lag, progress.lag_ms, progress.source), (None, None, Some(source)));
    }
}
