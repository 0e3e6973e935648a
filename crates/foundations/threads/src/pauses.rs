//! The times in which this process did not run, because it was stopped, swapped out or starved of CPU time. It could not read
//! its peers' messages then, so a timeout that judges a peer must not count them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use crate::{lock, next_tick};

const TICK: Duration = Duration::from_millis(200);

/// What passes beyond this between two ticks is a pause.
const STEP_MAX: Duration = Duration::from_millis(300);

/// More than any timeout spans, since the process runs for [`STEP_MAX`] between two pauses.
const PAUSES_MAX: usize = 128;

/// A shorter pause is not logged.
const NOTABLE_PAUSE: Duration = Duration::from_secs(1);

/// Clones share their state. It needs [`Pauses::track`].
#[derive(Clone, Debug, Default)]
pub struct Pauses(Arc<Mutex<PauseHistory>>);

#[derive(Debug, Default)]
struct PauseHistory {
    last_tick: Option<Instant>,
    /// Oldest first.
    recent: VecDeque<Pause>,
    /// Up to the last tick.
    running_time: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Pause {
    began: Instant,
    ended: Instant,
}

impl PauseHistory {
    /// The pause that has just ended, if another task runs before the next tick does.
    fn unrecorded(&self, now: Instant) -> Option<Pause> {
        Some(Pause { began: self.last_tick? + STEP_MAX, ended: now }).filter(|pause| pause.began < now)
    }

    fn since_tick(&self, now: Instant) -> Duration {
        self.last_tick.map_or(Duration::ZERO, |tick| STEP_MAX.min(now - tick))
    }

    fn ended_after(&self, since: Instant, now: Instant) -> impl Iterator<Item = Pause> {
        let newest_first = self.unrecorded(now).into_iter().chain(self.recent.iter().rev().copied());
        newest_first.take_while(move |pause| pause.ended > since)
    }
}

impl Pauses {
    /// Runs until it is dropped, on the runtime whose timeouts use this.
    pub async fn track(self) {
        loop {
            self.tick(Instant::now());
            next_tick(TICK).await;
        }
    }

    fn tick(&self, now: Instant) {
        let mut history = lock(&self.0);
        let pause = history.unrecorded(now);
        let step = history.since_tick(now);
        history.running_time += step;
        history.last_tick = Some(now);
        let Some(pause) = pause else { return };
        if history.recent.len() == PAUSES_MAX {
            history.recent.pop_front();
        }
        history.recent.push_back(pause);
        let length = pause.ended - pause.began;
        drop(history);
        if length >= NOTABLE_PAUSE {
            tracing::warn!(
                ?length,
                "this process was paused, which extends its timeouts. Check for CPU starvation, swapping or a \
                 suspended virtual machine"
            );
        }
    }

    /// For how long the process has run since a recent time.
    pub fn elapsed(&self, since: Instant) -> Duration {
        let now = Instant::now();
        let paused = lock(&self.0).ended_after(since, now).map(|it| it.ended - it.began.max(since)).sum();
        (now - since).saturating_sub(paused)
    }

    /// A monotonic time that stands still during pauses.
    pub fn running_time(&self) -> Duration {
        let history = lock(&self.0);
        history.running_time + history.since_tick(Instant::now())
    }

    /// The longest pause that has ended within `period`.
    pub fn longest_within(&self, period: Duration) -> Duration {
        let now = Instant::now();
        let since = now.checked_sub(period).unwrap_or(now);
        lock(&self.0).ended_after(since, now).map(|it| it.ended - it.began).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_counts_neither_before_nor_after_the_tick_that_notices_it() {
        let ms = Duration::from_millis;
        let pauses = Pauses::default();
        let origin = Instant::now();
        for _ in 0..2 {
            pauses.tick(Instant::now());
            advance(TICK).await;
        }
        advance(ms(60_000)).await;
        let resumed_at = Instant::now();
        for _ in 0..2 {
            assert_eq!((pauses.elapsed(origin), pauses.running_time()), (ms(500), ms(500)));
            assert_eq!(pauses.longest_within(ms(50)), ms(59_900));
            pauses.tick(Instant::now());
        }
        advance(ms(100)).await;
        assert_eq!((pauses.elapsed(origin), pauses.elapsed(resumed_at)), (ms(600), ms(100)));
        assert_eq!(pauses.elapsed(resumed_at - ms(30_000)), ms(100), "it began within the pause");
        assert_eq!(pauses.longest_within(ms(50)), Duration::ZERO);
    }
}
