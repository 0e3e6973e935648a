//! Tracks blocking disk calls of threads with their start times, so that other threads can detect one that hangs.
//!
//! Only threads that called [`CallTimer::track_current_thread`] are tracked.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

thread_local! {
    static WATCH: RefCell<Option<Arc<CallTimer>>> = const { RefCell::new(None) };
}

/// Measures how long the current disk call of a thread has taken.
#[derive(Debug)]
pub struct CallTimer {
    origin: Instant,
    /// Microseconds from the origin to the beginning of the call, plus one; 0 between calls.
    since: AtomicU64,
}

impl Default for CallTimer {
    fn default() -> Self {
        Self { origin: Instant::now(), since: AtomicU64::new(0) }
    }
}

impl CallTimer {
    /// Tracks the calls of the current thread until it ends.
    pub fn track_current_thread(self: &Arc<Self>) {
        WATCH.with(|watch| *watch.borrow_mut() = Some(self.clone()));
    }

    /// How long the thread has been in its current call; `None` between calls.
    pub fn current_call_duration(&self) -> Option<Duration> {
        let began = Duration::from_micros(self.since.load(Ordering::Relaxed).checked_sub(1)?);
        Some(self.origin.elapsed().saturating_sub(began))
    }
}

/// Makes a call that waits for a disk, directly or for a thread that does. Calls within it are part of it.
pub fn tracked<R>(call: impl FnOnce() -> R) -> R {
    let _noted = Noted::begin();
    call()
}

/// Ends the call when dropped, also by a panic.
struct Noted;

impl Noted {
    fn begin() -> Option<Self> {
        WATCH.with_borrow(|watch| {
            let watch = watch.as_ref()?;
            if watch.since.load(Ordering::Relaxed) != 0 {
                return None;
            }
            let now = u64::try_from(watch.origin.elapsed().as_micros()).unwrap_or(u64::MAX - 1);
            watch.since.store(now + 1, Ordering::Relaxed);
            Some(Self)
        })
    }
}

impl Drop for Noted {
    fn drop(&mut self) {
        WATCH.with_borrow(|watch| watch.iter().for_each(|watch| watch.since.store(0, Ordering::Relaxed)));
    }
}

/// Whether disk calls return in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskStatus {
    /// No call hangs, as far as is known.
    Moves,
    /// At least one call hangs.
    Stands,
}

/// Finds out whether a disk hangs, by repeated checks.
///
/// It takes two checks in a row: after the process was stopped for a while, every call under way looks too
/// long, although it may be over already.
#[derive(Debug)]
pub struct HangDetector {
    limit: Duration,
    overdue: bool,
}

impl HangDetector {
    /// A call that takes longer than `limit` hangs.
    pub fn new(limit: Duration) -> Self {
        Self { limit, overdue: false }
    }

    pub fn set_limit(&mut self, limit: Duration) {
        self.limit = limit;
    }

    /// Checks the longest call that is under way.
    pub fn check(&mut self, longest: Option<Duration>) -> DiskStatus {
        let is_overdue = longest.is_some_and(|longest| longest > self.limit);
        let was_overdue = std::mem::replace(&mut self.overdue, is_overdue);
        if was_overdue && is_overdue { DiskStatus::Stands } else { DiskStatus::Moves }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn one_stands_still_when_a_second_look_finds_it_too() {
        let ms = |ms| Some(Duration::from_millis(ms));
        let mut standstill = HangDetector::new(Duration::from_secs(2));
        let looks = [
            (None, DiskStatus::Moves),
            (ms(2_000), DiskStatus::Moves),
            (ms(2_500), DiskStatus::Moves),
            (ms(0), DiskStatus::Moves),
            (ms(9_000), DiskStatus::Moves),
            (ms(9_500), DiskStatus::Stands),
            (ms(60_000), DiskStatus::Stands),
            (None, DiskStatus::Moves),
            (ms(2_001), DiskStatus::Moves),
        ];
        for (at, (longest, finding)) in looks.into_iter().enumerate() {
            assert_eq!(standstill.check(longest), finding, "look {at}");
        }
    }

    #[test]
    fn only_an_attended_thread_is_seen_and_only_while_it_waits() {
        let watch = Arc::new(CallTimer::default());
        tracked(|| assert_eq!(watch.current_call_duration(), None, "nobody attends to this thread"));
        let (hang_up, hangs) = mpsc::channel::<()>();
        let (tell, told) = mpsc::channel();
        let attended = watch.clone();
        let thread = std::thread::spawn(move || {
            attended.track_current_thread();
            tracked(|| {
                // Within another one: it is over when that is.
                tracked(|| ());
                tell.send(attended.current_call_duration().is_some()).unwrap();
                let _ = hangs.recv();
            });
            attended.current_call_duration()
        });
        assert_eq!(told.recv(), Ok(true));
        let seen = watch.current_call_duration().expect("it hangs");
        let deadline = Instant::now() + Duration::from_secs(20);
        while watch.current_call_duration().is_some_and(|now| now < seen + Duration::from_millis(20)) {
            assert!(Instant::now() < deadline, "its time does not pass");
            std::thread::yield_now();
        }
        drop(hang_up);
        assert_eq!(thread.join().unwrap(), None);
    }
}
