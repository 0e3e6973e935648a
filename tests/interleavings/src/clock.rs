//! A clock that only short sleeps advance. A long sleep never ends by itself, so a lost wake-up is a deadlock
//! instead of a delay.

use std::cell::Cell;
use std::time::{Duration, Instant};

pub const SOON: Duration = Duration::from_millis(1);
pub const NEVER: Duration = Duration::from_secs(86_400);

thread_local! {
    /// Shuttle runs all threads of a test on one thread of the system.
    static NOW: Cell<Instant> = Cell::new(Instant::now());
}

pub fn now() -> Instant {
    NOW.get()
}

pub fn park_timeout(limit: Duration) {
    if limit > SOON {
        return shuttle::thread::park();
    }
    NOW.set(now() + limit);
    shuttle::thread::yield_now();
}
