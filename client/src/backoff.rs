//! The shared exponential backoff, with the client's timer and source of jitter.

use std::time::Duration;

#[derive(Debug, Clone)]
pub(crate) struct Backoff(vltava_model::Backoff);

impl Backoff {
    pub(crate) fn new(first: Duration, max: Duration) -> Self {
        Self(vltava_model::Backoff::new(first, max))
    }

    pub(crate) fn reset(&mut self) {
        self.0.reset();
    }

    /// Counts a failure and returns the delay before the next attempt.
    pub(crate) fn next(&mut self) -> Duration {
        self.0.next_delay_with_jitter(rand::random())
    }

    pub(crate) async fn wait(&mut self) {
        tokio::time::sleep(self.next()).await;
    }
}
