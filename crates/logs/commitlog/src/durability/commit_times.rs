//! How long the journal's recent commits took. Pure: the time is an argument.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use vltava_model::DiskLatency;

/// For how long a commit counts.
pub const LATENCY_PERIOD: Duration = Duration::from_secs(5);

const SAMPLE_PERIOD: Duration = Duration::from_secs(1);

/// So many samples count however old they are. Fewer show no lasting slowness.
const SAMPLES_MIN: usize = 3;

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct JournalLatency {
    pub disk: DiskLatency,
    /// How long the oldest entry of the commit in progress has been waiting; `None` if the journal is idle.
    pub waiting: Option<Duration>,
    /// The end of the last commit.
    pub committed_at: Option<Instant>,
}

impl JournalLatency {
    /// Whether the journal has been idle for several commit times. A write that arrives during a probe waits for it.
    pub fn is_due_for_probe(&self, now: Instant) -> bool {
        self.waiting.is_none() && self.committed_at.is_none_or(|at| now - at >= 4 * self.disk.shortest)
    }
}

#[derive(Debug, Default)]
pub(super) struct CommitTimes {
    /// Oldest first.
    samples: VecDeque<Sample>,
    waiting_since: Option<Instant>,
    committed_at: Option<Instant>,
}

/// The commits that ended within one [`SAMPLE_PERIOD`].
#[derive(Debug)]
struct Sample {
    began: Instant,
    latency: DiskLatency,
}

fn combined(one: DiskLatency, other: DiskLatency) -> DiskLatency {
    DiskLatency { shortest: one.shortest.min(other.shortest), longest: one.longest.max(other.longest) }
}

impl CommitTimes {
    /// A commit begins whose oldest entry was submitted at this time.
    pub fn begin(&mut self, submitted_at: Instant) {
        self.waiting_since = Some(submitted_at);
    }

    pub fn end(&mut self, began: Instant, now: Instant) {
        let latency =
            DiskLatency { shortest: now - began, longest: now - self.waiting_since.take().unwrap_or(began) };
        self.committed_at = Some(now);
        match self.samples.back_mut() {
            Some(sample) if now - sample.began < SAMPLE_PERIOD => {
                sample.latency = combined(sample.latency, latency)
            }
            _ => self.samples.push_back(Sample { began: now, latency }),
        }
        self.expire(now);
    }

    fn expire(&mut self, now: Instant) {
        while self.samples.len() > SAMPLES_MIN
            && self.samples.pop_front_if(|it| now - it.began > LATENCY_PERIOD).is_some()
        {}
    }

    pub fn latency(&mut self, now: Instant) -> JournalLatency {
        self.expire(now);
        let ended = self.samples.iter().map(|sample| sample.latency).reduce(combined).unwrap_or_default();
        let waiting = self.waiting_since.map(|since| now - since);
        let disk = DiskLatency {
            shortest: if self.samples.len() < SAMPLES_MIN { Duration::ZERO } else { ended.shortest },
            longest: ended.longest.max(waiting.unwrap_or_default()),
        };
        JournalLatency { disk, waiting, committed_at: self.committed_at }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_leave_a_slow_journal_idle_most_of_the_time() {
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        let disk = DiskLatency { shortest: second, longest: second };
        let idle = JournalLatency { disk, waiting: None, committed_at: Some(now) };
        assert!(!idle.is_due_for_probe(now + 3 * second) && idle.is_due_for_probe(now + 4 * second));
        assert!(!JournalLatency { waiting: Some(second), ..idle }.is_due_for_probe(now + 4 * second));
    }

    #[test]
    fn one_stall_raises_the_longest_wait_and_only_lasting_slowness_the_shortest() {
        let ms = Duration::from_millis;
        let origin = Instant::now();
        let mut times = CommitTimes::default();
        let mut commit = |began, ended| {
            times.begin(origin + ms(began));
            let waiting = times.latency(origin + ms(ended)).disk.longest;
            assert!(waiting >= ms(ended - began), "a wait counts before it ends");
            times.end(origin + ms(began), origin + ms(ended));
            let DiskLatency { shortest, longest } = times.latency(origin + ms(ended)).disk;
            (shortest.as_millis(), longest.as_millis())
        };
        assert_eq!(commit(0, 2), (0, 2));
        assert_eq!(commit(60_000, 63_000), (0, 3_000));
        assert_eq!(commit(70_000, 73_000), (2, 3_000));
        assert_eq!(commit(80_000, 84_000), (3_000, 4_000));
        assert_eq!(commit(85_000, 85_001), (1, 4_000));
        commit(90_000, 90_001);
        assert_eq!(commit(91_500, 91_501), (1, 1));
    }
}
