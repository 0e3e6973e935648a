//! Measures how long a program has not polled its consumer, for `max.poll.interval.ms`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// Shared by the consumer and its session.
pub(super) struct PollTimer {
    created_at: Instant,
    /// When the last poll ended, in milliseconds since `created_at`; 0 during a poll.
    busy_ms: AtomicU64,
}

impl PollTimer {
    pub(super) fn new() -> Self {
        Self { created_at: Instant::now(), busy_ms: AtomicU64::new(1) }
    }

    /// When the last poll ended; `None` during a poll.
    pub(super) fn busy_since(&self) -> Option<Instant> {
        let busy_ms = self.busy_ms.load(Ordering::Relaxed);
        (busy_ms > 0).then(|| self.created_at + Duration::from_millis(busy_ms))
    }
}

/// Ends the poll when dropped, so also when the poll is cancelled.
pub(in crate::consumer) struct PollGuard(Arc<PollTimer>);

impl PollGuard {
    pub(super) fn begin(poll_timer: Arc<PollTimer>) -> Self {
        poll_timer.busy_ms.store(0, Ordering::Relaxed);
        Self(poll_timer)
    }
}

impl Drop for PollGuard {
    fn drop(&mut self) {
        let now = u64::try_from(self.0.created_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.0.busy_ms.store(now.max(1), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_program_that_cancels_a_poll_is_busy() {
        let poll_timer = Arc::new(PollTimer::new());
        let poll = async {
            let _polling = PollGuard::begin(poll_timer.clone());
            assert_eq!(poll_timer.busy_since(), None);
            std::future::pending::<()>().await;
        };
        assert!(tokio::time::timeout(Duration::from_millis(1), poll).await.is_err());
        assert!(poll_timer.busy_since().is_some());
    }
}
