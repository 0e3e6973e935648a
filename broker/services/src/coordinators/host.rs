//! The life cycle of a coordinator: it loads its state, serves until the state may differ from the log, and
//! reloads.

use std::future::Future;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_model::{ErrorCode, Refusal};

use super::job::{Job, StateMachine};
use super::log::StateLog;

/// The delay before a failed read or append is retried.
pub const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The longest delay before a coordinator reloads after an append with unknown outcome.
const MAX_RELOAD_BACKOFF: Duration = Duration::from_secs(5);

/// Serving for this long resets the backoff.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(20);

/// Runs a coordinator's state machine.
pub trait Host: Send + 'static {
    type StateMachine: StateMachine;

    /// What it coordinates, for log lines: for example `groups`.
    const WHAT: &'static str;

    fn log(&self) -> &StateLog;

    /// Builds the state machine from the log.
    fn load(&self) -> impl Future<Output = Result<Self::StateMachine, Refusal>> + Send;

    /// Serves requests until the log's content is uncertain or the queue is closed. Then it fails all pending
    /// requests.
    fn serve(
        &mut self,
        machine: Self::StateMachine,
        queue: &mut mpsc::Receiver<Job<Self::StateMachine>>,
    ) -> impl Future<Output = ()> + Send;
}

/// Coordinates until the queue is closed.
pub async fn run<H: Host>(mut host: H, mut queue: mpsc::Receiver<Job<H::StateMachine>>) {
    let mut is_logged = false;
    let mut backoff = ReloadBackoff::default();
    // No request is served until the log's content is certain.
    while let Some(loaded) = refuse_while(host.load(), &mut queue).await {
        match loaded {
            Ok(machine) => {
                let started_at = Instant::now();
                host.serve(machine, &mut queue).await;
                let pause = backoff.pause_after(started_at.elapsed());
                if queue.is_closed() || refuse_while(tokio::time::sleep(pause), &mut queue).await.is_none() {
                    break;
                }
            }
            Err(refusal) => {
                let partition = host.log().handle.shared().name();
                let what = H::WHAT;
                // Other errors are transient. This one needs an operator.
                if refusal.code == ErrorCode::CoordinatorNotAvailable && !is_logged {
                    is_logged = true;
                    tracing::error!(%partition, %refusal, "{what} can't be loaded, and their clients have to wait");
                } else {
                    tracing::debug!(%partition, %refusal, "{what} can't be loaded now");
                }
                if refuse_while(tokio::time::sleep(RETRY_BACKOFF), &mut queue).await.is_none() {
                    break;
                }
            }
        }
    }
    queue.close();
    while let Some(job) = queue.recv().await {
        job.refuse(ErrorCode::NotCoordinator);
    }
}

/// Exponential backoff between reloads: loading reads the whole partition, which does not help a log that
/// can't append now.
struct ReloadBackoff {
    next: Duration,
}

impl Default for ReloadBackoff {
    fn default() -> Self {
        Self { next: RETRY_BACKOFF }
    }
}

impl ReloadBackoff {
    /// The delay before the reload of a coordinator that has served this long.
    fn pause_after(&mut self, served: Duration) -> Duration {
        if served >= BACKOFF_RESET_AFTER {
            *self = Self::default();
        }
        let pause = self.next;
        self.next = (2 * pause).min(MAX_RELOAD_BACKOFF);
        pause
    }
}

/// Awaits `until`, and meanwhile rejects requests with a retriable error. `None` if the queue was closed
/// first.
async fn refuse_while<T, M: StateMachine>(
    until: impl Future<Output = T>,
    queue: &mut mpsc::Receiver<Job<M>>,
) -> Option<T> {
    let mut until = std::pin::pin!(until);
    loop {
        tokio::select! {
            done = &mut until => return Some(done),
            job = queue.recv() => job?.refuse(ErrorCode::CoordinatorLoadInProgress),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reloads_back_off_while_failures_continue() {
        let mut backoff = ReloadBackoff::default();
        let pauses: Vec<_> = (0..8).map(|_| backoff.pause_after(Duration::from_secs(5))).collect();
        assert_eq!((pauses[0], pauses[7]), (RETRY_BACKOFF, MAX_RELOAD_BACKOFF));
        assert!(pauses.is_sorted() && pauses[1] > pauses[0], "{pauses:?}");
        assert_eq!(backoff.pause_after(BACKOFF_RESET_AFTER), RETRY_BACKOFF, "the backoff is reset");
    }
}
