//! Judges how fast a client sends a request. The time that the request waits for memory does not count.

use std::time::Duration;

use tokio::time::Instant;

/// A request is slow once it falls behind the pace at which it would arrive in this time.
const PROMPT_TIME: Duration = Duration::from_secs(1);

/// A shorter wait says nothing about the pace.
const WAIT_MIN: Duration = Duration::from_millis(100);

/// The lowest rate at which a connection makes progress. At it, a request of 1 MB outlasts the default timeouts of clients.
const BYTES_PER_SECOND_MIN: u32 = 16 << 10;

/// A connection has stalled once it has fallen behind that rate by this time. A burst earns no more than that.
const STALL_GRACE: Duration = Duration::from_secs(1);

/// The longest pause within a request.
pub const ARRIVAL_PAUSE_MAX: Duration = Duration::from_secs(60);

/// How long a client may take to send a request of `length` bytes.
pub fn arrival_time_max(length: usize) -> Duration {
    ARRIVAL_PAUSE_MAX + time_at_lowest_rate(length)
}

fn time_at_lowest_rate(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64) / BYTES_PER_SECOND_MIN
}

#[derive(Default)]
pub(super) struct Arrival {
    /// How long the client was waited for before `reading_since`.
    earlier_wait: Duration,
    /// `None` while the request waits for memory.
    reading_since: Option<Instant>,
    /// `None` until the first check after `reading_since`.
    progress: Option<Progress>,
}

struct Progress {
    received: usize,
    /// When the connection has stalled unless more arrives.
    deadline: Instant,
}

impl Arrival {
    pub(super) fn pause(&mut self, now: Instant) {
        *self = Self { earlier_wait: self.wait(now), ..Self::default() };
    }

    pub(super) fn resume(&mut self, now: Instant) {
        self.reading_since = Some(now);
    }

    fn wait(&self, now: Instant) -> Duration {
        self.earlier_wait + self.reading_since.map_or(Duration::ZERO, |since| now - since)
    }

    /// Whether the first `bytes` of `length` take too long. Judging early keeps the buffers of slow requests small.
    pub(super) fn is_slow(&self, bytes: usize, length: usize, now: Instant) -> bool {
        self.wait(now) > WAIT_MIN.max(PROMPT_TIME.mul_f64(bytes as f64 / length.max(1) as f64))
    }

    /// Whether it can no longer arrive promptly, however fast the rest is.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        self.wait(now) > PROMPT_TIME
    }

    /// Whether its connection, which has `received` bytes so far, has stalled, or carries only other requests.
    pub(super) fn has_stalled(&mut self, received: usize, length: usize, now: Instant) -> bool {
        let progress = self.progress.get_or_insert(Progress { received, deadline: now + STALL_GRACE });
        let arrived = received.saturating_sub(std::mem::replace(&mut progress.received, received));
        // An old debt is forgiven, so that a client that has resumed soon counts as fast.
        let debt = now.saturating_duration_since(progress.deadline).saturating_sub(STALL_GRACE);
        progress.deadline = (progress.deadline + debt + time_at_lowest_rate(arrived)).min(now + STALL_GRACE);
        progress.deadline < now || self.wait(now) > arrival_time_max(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1_000_000;

    fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn begun(now: Instant) -> Arrival {
        let mut arrival = Arrival::default();
        arrival.resume(now);
        arrival
    }

    #[test]
    fn only_the_waits_for_the_client_make_a_request_slow() {
        let start = Instant::now();
        let mut arrival = begun(start);
        assert!(!arrival.is_slow(4_000, MB, start + millis(90)));
        assert!(arrival.is_slow(4_000, MB, start + millis(110)));
        assert!(!arrival.is_slow(MB / 2, MB, start + millis(400)));
        arrival.pause(start + millis(400));
        let later = start + millis(60_000);
        arrival.resume(later);
        assert!(!arrival.is_slow(MB, MB, later + millis(590)) && !arrival.is_late(later + millis(590)));
        assert!(arrival.is_slow(MB, MB, later + millis(610)) && arrival.is_late(later + millis(610)));
    }

    #[test]
    fn a_burst_earns_no_silence() {
        let start = Instant::now();
        let mut arrival = begun(start);
        assert!(!arrival.has_stalled(0, 8 * MB, start) && !arrival.has_stalled(4 * MB, 8 * MB, start));
        assert!(arrival.has_stalled(4 * MB, 8 * MB, start + 2 * STALL_GRACE));
        assert!(!arrival.has_stalled(5 * MB, 8 * MB, start + 2 * STALL_GRACE));
    }

    #[test]
    fn a_link_of_256_kbit_per_second_keeps_a_request_until_its_time_is_up() {
        let start = Instant::now();
        let mut arrival = begun(start);
        let stalled_at = (0..1_000)
            .find(|halves| arrival.has_stalled(*halves as usize * 16_000, MB, start + millis(halves * 500)));
        assert_eq!(stalled_at.map(|halves| halves / 2), Some(arrival_time_max(MB).as_secs()));
    }
}
