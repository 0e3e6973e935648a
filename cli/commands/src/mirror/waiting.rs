//! Polls until nothing blocks a step, and shows what does.

use std::time::Duration;

use tokio::time::Instant;
use vltava_client::ClientError;
use vltava_model::{Backoff, ErrorCode};
use vltava_proto::v1::MirrorChange;

use super::report::some_of;
use crate::exit::{CliError, CliResult};
use crate::progress_line::ProgressLine;

/// The first attempts follow quickly, because producers may be waiting for the cutover.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));

pub struct Waiting {
    started_at: Instant,
    limit: Duration,
    backoff: Backoff,
    progress: ProgressLine,
}

impl Waiting {
    pub fn new(limit: Duration) -> Self {
        Self { started_at: Instant::now(), limit, backoff: BACKOFF, progress: ProgressLine::new() }
    }

    /// Sleeps until the next attempt, or fails with the blockers once the time is up.
    pub async fn blocked_by(&mut self, blockers: &[String]) -> CliResult {
        let reason = some_of(blockers, "; ");
        if self.started_at.elapsed() >= self.limit {
            return Err(CliError::failed(reason));
        }
        self.sleep(&reason).await;
        Ok(())
    }

    /// Sleeps until the next attempt, regardless of the limit.
    pub async fn sleep(&mut self, reason: &str) {
        self.progress.show(self.started_at.elapsed(), &format!("waiting: {reason}"));
        tokio::time::sleep(self.backoff.next_delay()).await;
    }

    /// Returns a change that is complete, or `None` when it is time to request it again.
    pub async fn check(
        &mut self,
        response: Result<MirrorChange, ClientError>,
    ) -> CliResult<Option<MirrorChange>> {
        match response {
            Ok(change) if change.blockers.is_empty() => return Ok(Some(change)),
            Ok(change) => self.blocked_by(&change.blockers).await?,
            Err(error) => self.failed_with(error).await?,
        }
        Ok(None)
    }

    /// Repeats a request until it has a response, with or without blockers.
    pub async fn response<F>(&mut self, request: impl Fn() -> F) -> CliResult<MirrorChange>
    where
        F: Future<Output = Result<MirrorChange, ClientError>>,
    {
        loop {
            match request().await {
                Ok(change) => return Ok(change),
                Err(error) => self.failed_with(error).await?,
            }
        }
    }

    async fn failed_with(&mut self, error: ClientError) -> CliResult {
        // Brokers report an unavailable source as a policy violation.
        if error.is_retriable()
            || matches!(error.code(), ErrorCode::InvalidUpdateVersion | ErrorCode::PolicyViolation)
        {
            return self.blocked_by(&[error.message().to_owned()]).await;
        }
        Err(error.into())
    }
}
