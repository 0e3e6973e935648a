//! Records the first storage failure. After it the store is unusable: the process must stop, and gets the
//! reason from here.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use vltava_storage::hang_detection::CallTimer;

use crate::space_wait::SpaceWaits;

/// Reports the first failure; later ones are consequences.
#[derive(Clone, Debug)]
pub(crate) struct FailureReporter(Arc<watch::Sender<Option<String>>>, Arc<CallTimer>, SpaceWaits);

impl FailureReporter {
    pub(crate) fn new() -> (Self, FailureWatch) {
        let (sender, receiver) = watch::channel(None);
        let calls = Arc::new(CallTimer::default());
        (Self(Arc::new(sender), calls.clone(), SpaceWaits::default()), FailureWatch(receiver, calls))
    }

    /// A full disk is not a failure; this tracks the waits for free space.
    pub(crate) fn space_waits(&self) -> &SpaceWaits {
        &self.2
    }

    /// Registers the calling thread as the log's thread: its disk calls are monitored from now on.
    pub(crate) fn monitor_current_thread(&self) {
        self.1.track_current_thread();
    }

    /// Reports `why`, unless something was reported before.
    pub(crate) fn report(&self, why: &str) {
        self.0.send_if_modified(|first| {
            let is_first = first.is_none();
            if is_first {
                tracing::error!(
                    why,
                    "the Raft store failed; this process must stop. Check the disk of metadata.log.dir"
                );
                *first = Some(why.to_owned());
            }
            is_first
        });
    }
}

/// Observes the first storage failure.
#[derive(Clone, Debug)]
pub struct FailureWatch(watch::Receiver<Option<String>>, Arc<CallTimer>);

impl FailureWatch {
    /// Why the store failed, if it did.
    pub fn get(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    /// How long the log's current disk call has been running, if one is. The store cannot report a hanging
    /// call as a failure.
    pub fn current_disk_call(&self) -> Option<Duration> {
        self.1.current_call_duration()
    }

    /// Waits for a failure and returns its reason. Pending for ever if there is none; cancel safe.
    pub async fn wait(&mut self) -> String {
        loop {
            let why = self.0.borrow_and_update().clone();
            if let Some(why) = why {
                return why;
            }
            if self.0.changed().await.is_err() {
                // The store was closed cleanly, so it can no longer fail.
                std::future::pending::<()>().await;
            }
        }
    }
}
