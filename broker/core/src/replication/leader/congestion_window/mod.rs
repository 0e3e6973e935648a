//! Congestion control for copying the replicas that a reassignment adds: uses the spare capacity of the
//! follower's disk and of the network.
//!
//! Like LEDBAT (RFC 6817): the more bytes are in flight, the longer each piece takes, and all other traffic
//! with it. So the window grows while pieces take little longer than the recent minimum, and shrinks when
//! others need the disk. Below the smallest piece, the pauses between pieces grow instead. Pure: the time is
//! an argument.

use std::time::Duration;

use tokio::time::Instant;

/// The smallest piece: below it each byte costs more in messages and syncs than in copying.
const PIECE_MIN: u64 = 64 * 1024;

/// Below the smallest piece there are pauses, of at most three times a piece's latency, so copies always
/// advance.
const WINDOW_MIN: u64 = PIECE_MIN / 4;

/// The longest pause: a follower that stalled for a minute does not get a pause of three.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long a minimum latency is remembered, at least.
const LATENCY_WINDOW: Duration = Duration::from_secs(60);

/// The latency up to which the fixed limits keep a disk busy. Beyond it, bytes in flight are mostly on the wire
/// rather than in a queue, so the limits grow in proportion.
const SHORT_PATH: Duration = Duration::from_millis(10);

/// The largest piece. Other data for the follower waits behind it, on the connection and for its fsync.
const PIECE_MAX: u64 = 1024 * 1024;

/// The most bytes in flight on a short path: enough to keep an idle disk busy while the next piece is read.
const WINDOW_MAX: u64 = 4 * PIECE_MAX;

/// How much longer than twice the minimum a piece may take before the window shrinks. It must exceed the jitter
/// of fsyncs and of the scheduler, or an occasional producer would look like congestion.
const QUEUE_DELAY: Duration = Duration::from_millis(10);

/// Whether the next piece may be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SendPermission {
    /// Send at most this many bytes.
    Send(u64),
    /// Wait until this time.
    At(Instant),
    /// Wait until a piece is synced.
    WhenSynced,
}

#[derive(Debug)]
pub(super) struct CongestionWindow {
    /// The limit on bytes in flight: sent, and not synced by the follower.
    window: u64,
    bytes_in_flight: u64,
    min_latency: MinLatency,
    /// The minimum latency as a multiple of [`SHORT_PATH`], at least 1.
    path_length: f64,
    /// How far a long path may raise the window.
    budget: u64,
    paused_until: Option<Instant>,
}

impl Default for CongestionWindow {
    fn default() -> Self {
        Self {
            window: PIECE_MIN,
            bytes_in_flight: 0,
            min_latency: MinLatency::default(),
            path_length: 1.0,
            budget: 0,
            paused_until: None,
        }
    }
}

impl CongestionWindow {
    /// For a follower that has memory for `credit` bytes in flight. Half of it is left to in-sync replicas.
    pub(super) fn new(credit: u64) -> Self {
        Self { budget: credit / 2, ..Self::default() }
    }

    fn window_max(&self) -> u64 {
        ((WINDOW_MAX as f64 * self.path_length) as u64).min(self.budget).max(WINDOW_MAX)
    }

    /// What may be sent now. `is_urgent` disregards other traffic.
    pub(super) fn permission(&self, is_urgent: bool, now: Instant) -> SendPermission {
        let window = if is_urgent { self.window_max() } else { self.window.max(PIECE_MIN) };
        // Two pieces at a time, so that one is read while the other is synced. Filling any free room would
        // make pieces ever smaller.
        let piece = (window / 2).clamp(PIECE_MIN, PIECE_MAX);
        match self.paused_until {
            Some(until) if until > now && !is_urgent => SendPermission::At(until),
            _ if self.bytes_in_flight + piece > window => SendPermission::WhenSynced,
            _ => SendPermission::Send(piece),
        }
    }

    pub(super) fn sent(&mut self, bytes: u64) {
        self.bytes_in_flight += bytes;
    }

    /// Records a synced piece and its latency.
    pub(super) fn synced(&mut self, bytes: u64, latency: Duration, now: Instant) {
        self.bytes_in_flight -= bytes;
        let min_latency = self.min_latency.update(latency, now);
        let target = 2 * min_latency + QUEUE_DELAY;
        let change = bytes.min(self.window) / 4;
        self.path_length = min_latency.div_duration_f64(SHORT_PATH).max(1.0);
        // Growing by an eighth in each round trip would take seconds to fill a long path.
        let has_room = min_latency > SHORT_PATH && latency <= (min_latency + target) / 2;
        let increase = if has_room { 2 * change } else { change / 2 };
        self.window = if latency <= target { self.window + increase } else { self.window - change };
        self.window = self.window.clamp(WINDOW_MIN, self.window_max());
        if self.window < PIECE_MIN {
            // On a long path the disk rests while a piece travels, and a long pause would restart TCP's slow start.
            let pause = latency.mul_f64((PIECE_MIN as f64 / self.window as f64 - 1.0) / self.path_length);
            self.paused_until = Some(now + pause.min(PAUSE_MAX));
        }
    }

    /// Records bytes whose sync will never be reported.
    pub(super) fn lost(&mut self, bytes: u64) {
        self.bytes_in_flight -= bytes;
    }
}

/// The minimum latency of a piece in this minute and the previous one. It expires because the path may get
/// slower.
#[derive(Debug, Default)]
struct MinLatency {
    since: Option<Instant>,
    now: Option<Duration>,
    before: Option<Duration>,
}

impl MinLatency {
    fn update(&mut self, latency: Duration, now: Instant) -> Duration {
        if self.since.is_none_or(|since| now - since >= LATENCY_WINDOW) {
            (self.since, self.before) = (Some(now), self.now.take());
        }
        let least = self.now.map_or(latency, |min_latency| min_latency.min(latency));
        self.now = Some(least);
        self.before.map_or(least, |before| before.min(least))
    }
}

#[cfg(test)]
mod tests;
