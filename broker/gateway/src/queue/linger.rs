//! When a worker's acknowledgements go to the leaders, together with the request for more records. Pure: the time is an
//! argument.

use std::time::Duration;

use tokio::time::Instant;

/// Acknowledgements are sent when no further one has come for this long.
const PAUSE: Duration = Duration::from_millis(1);
/// How long the first of them waits at most.
const LINGER_MAX: Duration = Duration::from_millis(10);
/// None waits once this fraction of the worker's jobs is finished, so a worker with few jobs is never delayed.
const FINISHED_DIVISOR: usize = 4;

#[derive(Default)]
pub struct Linger(Option<Waiting>);

#[derive(Clone, Copy)]
struct Waiting {
    count: usize,
    first_at: Instant,
    last_at: Instant,
}

impl Waiting {
    fn deadline(self) -> Instant {
        (self.last_at + PAUSE).min(self.first_at + LINGER_MAX)
    }
}

impl Linger {
    /// Until when to wait for more acknowledgements. `None` if those that there are have to be sent now.
    pub fn deadline(&mut self, unsent: usize, held_jobs: usize, now: Instant) -> Option<Instant> {
        let waiting = match self.0 {
            Some(waiting) if waiting.count == unsent => waiting,
            earlier => {
                Waiting { count: unsent, first_at: earlier.map_or(now, |it| it.first_at), last_at: now }
            }
        };
        let is_early = unsent > 0 && unsent * FINISHED_DIVISOR < unsent + held_jobs;
        self.0 = Some(waiting).filter(|it| is_early && it.deadline() > now);
        self.0.map(Waiting::deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgements_wait_while_more_follow_until_a_quarter_of_the_jobs_is_finished() {
        let (mut linger, origin) = (Linger::default(), Instant::now());
        let mut deadline = |unsent, held, now_us| {
            let until = linger.deadline(unsent, held, origin + Duration::from_micros(now_us));
            until.map(|it| (it - origin).as_micros())
        };
        assert_eq!([deadline(0, 100, 0), deadline(1, 3, 0)], [None, None]);
        assert_eq!(
            [deadline(1, 99, 0), deadline(24, 76, 500), deadline(25, 75, 600)],
            [Some(1_000), Some(1_500), None]
        );
        assert_eq!(
            [deadline(1, 99, 2_000), deadline(1, 99, 2_500), deadline(1, 99, 3_000)],
            [Some(3_000), Some(3_000), None]
        );
        assert_eq!([deadline(1, 99, 4_000), deadline(20, 80, 13_500)], [Some(5_000), Some(14_000)]);
    }
}
