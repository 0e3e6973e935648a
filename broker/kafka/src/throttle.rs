//! Throttling by quotas: the response is sent at once with the throttle time, and the connection is muted
//! until that has passed.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::locking::MutexExt;

/// Until when a connection is muted. Clones share the time.
#[derive(Clone, Default)]
pub struct Mute(Arc<Mutex<Option<Instant>>>);

impl Mute {
    /// Completes when the connection may be read again.
    pub async fn wait_until_unmuted(&self) {
        // Requests in flight may extend the time.
        while let Some(until) = self.until().filter(|until| *until > Instant::now()) {
            tokio::time::sleep_until(until).await;
        }
    }

    fn until(&self) -> Option<Instant> {
        *self.0.locked()
    }

    fn extend(&self, wait: Duration) {
        let mut until = self.0.locked();
        *until = (*until).max(Instant::now().checked_add(wait));
    }
}

/// The throttle time of one request: the longest that any quota demands.
pub struct Throttle {
    mute: Mute,
    milliseconds: AtomicI32,
}

impl Throttle {
    /// `mute` belongs to the request's connection.
    pub fn new(mute: Mute) -> Self {
        Self { mute, milliseconds: AtomicI32::new(0) }
    }

    /// Raises the throttle time to at least `wait`.
    pub fn add(&self, wait: Duration) {
        self.milliseconds.fetch_max(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX), Ordering::Relaxed);
    }

    /// Mutes the connection. Returns the throttle time in milliseconds, for the response.
    pub fn begin(&self) -> i32 {
        let milliseconds = self.milliseconds.load(Ordering::Relaxed);
        if milliseconds > 0 {
            self.mute.extend(Duration::from_millis(milliseconds.unsigned_abs().into()));
        }
        milliseconds
    }
}

/// Runs a future and measures the time spent polling it, without the time that it waits.
pub async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let mut work = pin!(work);
    let mut spent = Duration::ZERO;
    let done = poll_fn(|context| {
        let began = std::time::Instant::now();
        let polled = work.as_mut().poll(context);
        spent += began.elapsed();
        polled
    });
    (done.await, spent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_muted_for_the_longest_throttle_time() {
        let mute = Mute::default();
        let began = Instant::now();
        mute.wait_until_unmuted().await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        let first = Throttle::new(mute.clone());
        let second = Throttle::new(mute.clone());
        first.add(Duration::from_secs(5));
        first.add(Duration::from_secs(2));
        assert_eq!((first.begin(), second.begin()), (5000, 0));
        mute.wait_until_unmuted().await;
        assert_eq!(began.elapsed().as_secs(), 5);
    }

    #[tokio::test]
    async fn waiting_does_not_count_as_request_time() {
        let (done, spent) = timed(async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            7
        })
        .await;
        assert!(done == 7 && spent < Duration::from_millis(50), "{spent:?}");
    }
}
