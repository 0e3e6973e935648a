//! Retries of the steps of a resync.

use std::time::Duration;

use vltava_model::{Backoff, ErrorClass, ErrorCode, Refusal};

/// Long enough for an election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// Repeats an attempt while leaders or coordinators are changing.
pub(super) async fn retry<T, F>(attempt: impl Fn() -> F) -> Result<T, Refusal>
where
    F: Future<Output = Result<T, Refusal>>,
{
    let started_at = tokio::time::Instant::now();
    let mut backoff = BACKOFF;
    loop {
        match attempt().await {
            Err(refusal) if is_transient(refusal.code) && started_at.elapsed() < RETRY_TIMEOUT => {}
            result => return result,
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

fn is_transient(code: ErrorCode) -> bool {
    code == ErrorCode::BrokerNotAvailable || code.class() != ErrorClass::GiveUp
}
