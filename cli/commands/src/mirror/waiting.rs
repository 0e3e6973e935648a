//! Polls until nothing blocks a step, and shows what does.

use std::time::Duration;

use tokio::time::Instant;
use vltava_client::ClientError;
use vltava_model::ErrorCode;
use vltava_proto::v1::MirrorChange;

use super::report::some_of;
use crate::exit::{CliError, CliResult};
use crate::progress_line::ProgressLine;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub struct Waiting {
    started_at: Instant,
    limit: Duration,
    progress: ProgressLine,
}

impl Waiting {
    pub fn new(limit: Duration) -> Self {
        Self { started_at: Instant::now(), limit, progress: ProgressLine::new() }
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
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    /// Returns a change that is complete, or `None` when it is time to request it again.
    pub async fn check(
        &mut self,
        response: Result<MirrorChange, ClientError>,
    ) -> CliResult<Option<MirrorChange>> {
        let blockers = match response {
            Ok(change) if change.blockers.is_empty() => return Ok(Some(change)),
            Ok(change) => change.blockers,
            // Brokers report an unavailable source as a policy violation.
            Err(error)
                if error.is_retriable()
                    || matches!(
                        error.code(),
                        ErrorCode::InvalidUpdateVersion | ErrorCode::PolicyViolation
                    ) =>
            {
                vec![error.message().to_owned()]
            }
            Err(error) => return Err(error.into()),
        };
        self.blocked_by(&blockers).await.map(|()| None)
    }
}
