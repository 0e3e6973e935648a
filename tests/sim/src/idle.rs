//! Finds out when a runtime has nothing to do, and when its next timer is due.
//!
//! Tokio has no API for either, but tells both to `epoll_wait`, so this module replaces that symbol.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use crate::clock::{self, Millis};

thread_local! {
    static WAITER: Cell<Option<Waker>> = const { Cell::new(None) };
    static NEXT_TIMER: Cell<Option<Millis>> = const { Cell::new(None) };
}

/// Waits until no task of the current runtime can run. Returns a time before which none of its timers is due.
pub async fn until_idle() -> Millis {
    poll_fn(|context| match NEXT_TIMER.take() {
        Some(time) => Poll::Ready(time),
        None => {
            WAITER.set(Some(context.waker().clone()));
            Poll::Pending
        }
    })
    .await
}

/// Replaces libc's. It never blocks and reports no events, because a simulated process has no real sockets.
#[unsafe(no_mangle)]
pub extern "C" fn epoll_wait(
    _epoll: i32,
    _events: *mut libc::epoll_event,
    _capacity: i32,
    timeout_ms: i32,
) -> i32 {
    if timeout_ms != 0
        && let Some(waiter) = WAITER.take()
    {
        NEXT_TIMER
            .set(Some(Millis::try_from(timeout_ms).map_or(Millis::MAX, |timeout| clock::now() + timeout)));
        waiter.wake();
    }
    0
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_idle_runtime_has_run_its_tasks_and_names_its_next_timer() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let task = runtime.spawn(tokio::task::yield_now());
        assert_eq!(runtime.block_on(until_idle()), Millis::MAX);
        assert!(task.is_finished());
        runtime.spawn(async { tokio::time::sleep(Duration::from_secs(3_600)).await });
        assert!((1..=3_600_001).contains(&runtime.block_on(until_idle())));
    }
}
