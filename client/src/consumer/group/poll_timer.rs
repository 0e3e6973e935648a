//! Measures how long a program has not polled its consumer, for `max.poll.interval.ms`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// Since when a program has been busy with the result of its last poll. Its consumer and the session share it.
pub(super) struct Pace {
    begun: Instant,
    /// In milliseconds since then; 0 while it polls.
    busy_ms: AtomicU64,
}

impl Pace {
    /// Of a program that is about to poll.
    pub(super) fn new() -> Self {
        Self { begun: Instant::now(), busy_ms: AtomicU64::new(1) }
    }

    /// `None` while it polls.
    pub(super) fn busy_since(&self) -> Option<Instant> {
        let busy_ms = self.busy_ms.load(Ordering::Relaxed);
        (busy_ms > 0).then(|| self.begun + Duration::from_millis(busy_ms))
    }
}

/// A poll. It ends when this is dropped, so also when the poll is cancelled.
pub(in crate::consumer) struct Polling(Arc<Pace>);

impl Polling {
    pub(super) fn begin(pace: Arc<Pace>) -> Self {
        pace.busy_ms.store(0, Ordering::Relaxed);
        Self(pace)
    }
}

impl Drop for Polling {
    fn drop(&mut self) {
        let now = u64::try_from(self.0.begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.0.busy_ms.store(now.max(1), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_program_that_cancels_a_poll_is_busy() {
        let pace = Arc::new(Pace::new());
        let poll = async {
            let _polling = Polling::begin(pace.clone());
            assert_eq!(pace.busy_since(), None);
            std::future::pending::<()>().await;
        };
        assert!(tokio::time::timeout(Duration::from_millis(1), poll).await.is_err());
        assert!(pace.busy_since().is_some());
    }
}
