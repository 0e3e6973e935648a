//! The retry policy for work that somebody waits for: exponential backoff with jitter, until a deadline.
//!
//! No attempt begins after the deadline, but one that runs is not cancelled: each call to another node has its own
//! timeout, and its error says more than a missed deadline would.

use std::time::Duration;

use tokio::time::Instant;
use vltava_model::{Backoff, ErrorClass, Refusal};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

pub struct Retry {
    deadline: Instant,
    backoff: Backoff,
}

impl Retry {
    pub fn until(deadline: Instant) -> Self {
        Self { deadline, backoff: BACKOFF }
    }

    pub fn within(timeout: Duration) -> Self {
        Self::until(Instant::now() + timeout)
    }

    /// Waits for the next attempt. Returns `false` at once if there is no time left for one.
    pub async fn pause(&mut self) -> bool {
        let retry_at = Instant::now() + self.backoff.next_delay_with_jitter(rand::random());
        if retry_at >= self.deadline {
            return false;
        }
        tokio::time::sleep_until(retry_at).await;
        true
    }

    /// Repeats an attempt while its error is temporary. Fails with the last error.
    pub async fn run<T, F>(mut self, mut attempt: impl FnMut() -> F) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        loop {
            let refusal = match attempt().await {
                Ok(value) => return Ok(value),
                Err(refusal) => refusal,
            };
            if refusal.code.class() == ErrorClass::GiveUp || !self.pause().await {
                return Err(refusal);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::future::ready;

    use vltava_model::ErrorCode;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn a_success_or_a_permanent_error_ends_the_attempts() {
        for last in [Ok(7), Err(ErrorCode::InvalidRequest)] {
            let mut results =
                [Err(ErrorCode::BrokerNotAvailable), Err(ErrorCode::NotLeaderOrFollower), last].into_iter();
            let attempt = || ready(results.next().unwrap().map_err(|code| Refusal::new(code, "failed")));
            assert_eq!(Retry::within(TIMEOUT).run(attempt).await.map_err(|refusal| refusal.code), last);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_error_is_returned_shortly_before_the_deadline() {
        let began = Instant::now();
        let mut attempts = 0_u32;
        let attempt = || {
            attempts += 1;
            ready(Err::<(), _>(Refusal::new(ErrorCode::BrokerNotAvailable, attempts.to_string())))
        };
        let refusal = Retry::within(TIMEOUT).run(attempt).await.unwrap_err();
        assert_eq!(refusal.message, attempts.to_string());
        assert!((10..20).contains(&attempts), "{attempts}");
        assert!((TIMEOUT * 4 / 5..=TIMEOUT).contains(&began.elapsed()));
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_of_the_same_length_are_spread() {
        let mut retry = Retry::within(Duration::from_secs(3600));
        let mut longest = BTreeSet::new();
        for count in 0..30 {
            let began = Instant::now();
            assert!(retry.pause().await);
            if count >= 10 {
                longest.insert(began.elapsed());
            }
        }
        assert!(longest.len() > 1, "{longest:?}");
    }
}
