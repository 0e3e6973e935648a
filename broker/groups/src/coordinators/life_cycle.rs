//! The life cycle of a coordinator: it loads its state, serves until the state may differ from the log, and
//! reloads.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_model::{Backoff, ErrorCode};

use super::host::{Host, RETRY_BACKOFF};
use super::job::{Job, StateMachine};
use super::write_loop;

/// Loading reads the whole partition, which does not help a log that can't append now.
const RELOAD_BACKOFF: Backoff = Backoff::new(RETRY_BACKOFF, Duration::from_secs(5));

/// Serving for this long resets the backoff.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(20);

/// Coordinates until the queue is closed.
pub async fn run<H: Host>(mut host: H, mut queue: mpsc::Receiver<Job<H::StateMachine>>) {
    let mut is_logged = false;
    let mut backoff = RELOAD_BACKOFF;
    // No request is served until the log's content is certain.
    while let Some(loaded) = refuse_while(host.load(), &mut queue).await {
        match loaded {
            Ok(machine) => {
                let started_at = Instant::now();
                write_loop::serve(&mut host, machine, &mut queue).await;
                if started_at.elapsed() >= BACKOFF_RESET_AFTER {
                    backoff.reset();
                }
                let pause = backoff.next_delay();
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
                    tracing::error!(
                        %partition, %refusal,
                        "the coordinator cannot load {what}: their clients have to wait. It retries until \
                         you fix the logged cause"
                    );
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
