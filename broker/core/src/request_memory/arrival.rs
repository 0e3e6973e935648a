//! Judges how fast a client sends a request, which is read in *steps*: each fills the buffer, which then grows. The waits for
//! memory between them do not count. Pure: `step` is how long the current one has taken so far.

use std::time::Duration;

/// A request is slow once it falls behind the pace at which it would arrive in this time.
const PROMPT_TIME: Duration = Duration::from_secs(1);

/// A shorter wait says nothing about the pace.
const WAIT_MIN: Duration = Duration::from_millis(50);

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

/// Counters of the bytes that have arrived. Only their growth matters.
#[derive(Clone, Copy)]
pub struct Received {
    pub request: usize,
    /// The calls of a gRPC connection take turns on its link, so the bytes of all show that it works.
    pub connection: usize,
}

#[derive(Default)]
pub(super) struct Arrival {
    /// The sum of the finished steps.
    finished: Duration,
    longest_step: Duration,
    /// `None` until the first check in a step.
    stall_watch: Option<StallWatch>,
}

/// Its times count from the beginning of the step.
struct StallWatch {
    received: Received,
    /// When the last bytes of the request arrived.
    advanced_at: Duration,
    /// When the connection has stalled unless more arrives.
    deadline: Duration,
}

impl Arrival {
    pub(super) fn finish_step(&mut self, step: Duration) {
        *self = Self {
            finished: self.finished + step,
            longest_step: self.longest_step.max(step),
            stall_watch: None,
        };
    }

    /// Whether the first `bytes` of `length` take too long. Judging early keeps the buffers of slow requests small.
    pub(super) fn is_slow(&self, bytes: usize, length: usize, step: Duration) -> bool {
        // One step may be long because a packet was lost. Buffers double, so at a steady pace the others take half of the time.
        let other_steps = self.finished + step - self.longest_step.max(step);
        let prompt = PROMPT_TIME.mul_f64(bytes as f64 / length.max(1) as f64);
        self.is_late(step) || other_steps > WAIT_MIN.max(prompt / 2)
    }

    /// Whether it can no longer arrive promptly, however fast the rest is.
    pub(super) fn is_late(&self, step: Duration) -> bool {
        self.finished + step > PROMPT_TIME
    }

    /// Whether its connection has stalled, or has long carried only other requests.
    pub(super) fn has_stalled(&mut self, received: Received, step: Duration) -> bool {
        let first = StallWatch { received, advanced_at: step, deadline: step + STALL_GRACE };
        let watch = self.stall_watch.get_or_insert(first);
        let before = std::mem::replace(&mut watch.received, received);
        if received.request > before.request {
            watch.advanced_at = step;
        }
        let earned = time_at_lowest_rate(received.connection.saturating_sub(before.connection));
        // An old debt is forgiven, so that a client that has resumed soon counts as fast.
        watch.deadline =
            (watch.deadline.max(step.saturating_sub(STALL_GRACE)) + earned).min(step + STALL_GRACE);
        step > watch.deadline.min(watch.advanced_at + ARRIVAL_PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1_000_000;

    fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Whether a request of 1 MB is slow after these steps, the first of which fills 4 KB.
    fn is_slow_after(steps: &[u64]) -> bool {
        let mut arrival = Arrival::default();
        steps.iter().for_each(|step| arrival.finish_step(millis(*step)));
        arrival.is_slow(2_000 << steps.len(), MB, Duration::ZERO)
    }

    #[test]
    fn a_steady_pace_is_judged_early_and_one_pause_only_by_its_length() {
        assert!(!is_slow_after(&[160]) && is_slow_after(&[160, 160]), "25 KB/s");
        assert!(is_slow_after(&[8, 8, 16, 32, 64]), "500 KB/s");
        assert!(!is_slow_after(&[2, 2, 4, 8, 16, 32, 64, 128]), "2 MB/s");
        assert!(!is_slow_after(&[1, 1, 1, 900, 6, 12]) && is_slow_after(&[1, 1, 1, 1_000]));
    }

    #[test]
    fn a_burst_earns_no_silence() {
        let mut arrival = Arrival::default();
        let mut has_stalled =
            |bytes, step| arrival.has_stalled(Received { request: bytes, connection: bytes }, step);
        assert!(!has_stalled(0, Duration::ZERO) && !has_stalled(4 * MB, Duration::ZERO));
        assert!(has_stalled(4 * MB, 2 * STALL_GRACE));
        assert!(!has_stalled(5 * MB, 2 * STALL_GRACE));
    }

    #[test]
    fn a_link_of_256_kbit_per_second_keeps_a_request_while_it_gets_a_turn() {
        let stalled_after = |request_bytes: usize| {
            let mut arrival = Arrival::default();
            (0..1_000).find(|halves| {
                let received = Received { request: halves * request_bytes, connection: halves * 16_000 };
                arrival.has_stalled(received, millis(*halves as u64 * 500))
            })
        };
        assert_eq!(stalled_after(100), None);
        assert_eq!(stalled_after(0), Some(121));
    }
}
