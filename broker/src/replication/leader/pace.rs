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
const REST_MAX: Duration = Duration::from_secs(1);

/// How long a minimum latency is remembered, at least.
const LATELY: Duration = Duration::from_secs(60);

/// The traffic that copies must yield to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Beside {
    /// None that is known to wait for disks.
    Nobody,
    /// Producers, which wait for every sync.
    Producers,
}

impl Beside {
    /// The largest piece. Other data for the follower waits behind it, on the connection and for its sync.
    const fn piece_max(self) -> u64 {
        match self {
            Self::Nobody => 512 * 1024,
            Self::Producers => 128 * 1024,
        }
    }

    /// The most bytes in flight: enough to keep an idle disk busy while the next piece is read.
    const fn window_max(self) -> u64 {
        8 * self.piece_max()
    }

    /// The target latency of a piece, given the minimum. The margin allows for the jitter of syncs.
    fn due(self, quickest: Duration) -> Duration {
        match self {
            Self::Nobody => 2 * quickest + Duration::from_millis(4),
            Self::Producers => quickest.mul_f64(1.2) + Duration::from_micros(500),
        }
    }
}

/// Whether the next piece may be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Leave {
    /// Send at most this many bytes.
    Send(u64),
    /// Wait until this time.
    At(Instant),
    /// Wait until a piece is synced.
    WhenSynced,
}

#[derive(Debug)]
pub(super) struct Pace {
    beside: Beside,
    /// The limit on bytes in flight: sent, and not synced by the follower.
    window: u64,
    under_way: u64,
    quickest: Quickest,
    rests_until: Option<Instant>,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            beside: Beside::Nobody,
            window: PIECE_MIN,
            under_way: 0,
            quickest: Quickest::default(),
            rests_until: None,
        }
    }
}

impl Pace {
    pub(super) fn spare(&mut self, beside: Beside) {
        self.beside = beside;
        self.window = self.window.min(beside.window_max());
    }

    /// What may be sent now. `is_urgent` disregards other traffic.
    pub(super) fn leave(&self, in_haste: bool, now: Instant) -> Leave {
        let (window, piece_max) = match in_haste {
            true => (Beside::Nobody.window_max(), Beside::Nobody.piece_max()),
            false => (self.window.max(PIECE_MIN), self.beside.piece_max()),
        };
        // Two pieces at a time, so that one is read while the other is synced. Filling any free room would
        // make pieces ever smaller.
        let piece = (window / 2).clamp(PIECE_MIN, piece_max);
        match self.rests_until {
            Some(until) if until > now && !in_haste => Leave::At(until),
            _ if self.under_way + piece > window => Leave::WhenSynced,
            _ => Leave::Send(piece),
        }
    }

    pub(super) fn sent(&mut self, bytes: u64) {
        self.under_way += bytes;
    }

    /// Records a synced piece and its latency.
    pub(super) fn synced(&mut self, bytes: u64, took: Duration, now: Instant) {
        self.under_way -= bytes;
        let quickest = self.quickest.with(took, now);
        let due = self.beside.due(quickest);
        let change = bytes.min(self.window) / 4;
        self.window = if took <= due { self.window + change / 2 } else { self.window - change };
        self.window = self.window.clamp(WINDOW_MIN, self.beside.window_max());
        if self.window < PIECE_MIN {
            let rest = took.mul_f64(PIECE_MIN as f64 / self.window as f64 - 1.0);
            self.rests_until = Some(now + rest.min(REST_MAX));
        }
    }

    /// Records bytes whose sync will never be reported.
    pub(super) fn lost(&mut self, bytes: u64) {
        self.under_way -= bytes;
    }
}

/// The minimum latency of a piece in this minute and the previous one. It expires because the path may get
/// slower.
#[derive(Debug, Default)]
struct Quickest {
    since: Option<Instant>,
    now: Option<Duration>,
    before: Option<Duration>,
}

impl Quickest {
    fn with(&mut self, took: Duration, now: Instant) -> Duration {
        if self.since.is_none_or(|since| now - since >= LATELY) {
            (self.since, self.before) = (Some(now), self.now.take());
        }
        let least = self.now.map_or(took, |quickest| quickest.min(took));
        self.now = Some(least);
        self.before.map_or(least, |before| before.min(least))
    }
}

#[cfg(test)]
mod tests;
