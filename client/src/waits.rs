//! Pending operations of a client with their last errors, for progress messages.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::locking::MutexExt;

/// A snapshot of a pending operation, from [`Client::waiting`](crate::Client::waiting).
#[derive(Debug, Clone)]
pub struct Waiting {
    what: String,
    since: Instant,
    reason: Option<String>,
}

impl Waiting {
    /// A description of the operation.
    pub fn what(&self) -> &str {
        &self.what
    }

    /// How long it has been pending.
    pub fn lasts(&self) -> Duration {
        self.since.elapsed()
    }

    /// Another name for [`Self::lasts`].
    pub fn elapsed(&self) -> Duration {
        self.lasts()
    }

    /// Its last error; `None` when there has been no response yet.
    pub fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.reason {
            Some(reason) => write!(f, "{}: {reason}", self.what),
            None => write!(f, "{}: no answer yet", self.what),
        }
    }
}

/// The last id given out, and the pending operations by id.
#[derive(Default)]
pub(crate) struct WaitRegistry(Mutex<(u64, BTreeMap<u64, Waiting>)>);

impl WaitRegistry {
    fn all(&self) -> MutexGuard<'_, (u64, BTreeMap<u64, Waiting>)> {
        self.0.locked()
    }

    pub(crate) fn begin(self: &Arc<Self>, what: impl Into<String>) -> Wait {
        let mut all = self.all();
        all.0 += 1;
        let id = all.0;
        all.1.insert(id, Waiting { what: what.into(), since: Instant::now(), reason: None });
        Wait { waits: self.clone(), id }
    }

    /// The oldest pending operation, preferring those with a known reason.
    pub(crate) fn longest(&self) -> Option<Waiting> {
        let all = self.all();
        all.1.values().max_by_key(|waiting| (waiting.reason.is_some(), waiting.lasts())).cloned()
    }
}

/// Keeps an operation listed as pending until it is dropped: see
/// [`Client::wait_for`](crate::Client::wait_for).
#[must_use]
pub struct Wait {
    waits: Arc<WaitRegistry>,
    id: u64,
}

impl Wait {
    /// Sets the reason why the operation is still pending.
    pub fn because(&self, reason: impl fmt::Display) {
        if let Some(waiting) = self.waits.all().1.get_mut(&self.id) {
            waiting.reason = Some(reason.to_string());
        }
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.waits.all().1.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::ErrorCode;

    use super::*;
    use crate::error::ClientError;

    #[tokio::test(start_paused = true)]
    async fn the_longest_with_a_reason_is_shown() {
        let waits = Arc::new(WaitRegistry::default());
        let shown = || waits.longest().map(|waiting| waiting.to_string());
        assert_eq!(shown(), None);
        let first = waits.begin("first");
        tokio::time::sleep(Duration::from_secs(1)).await;
        let second = waits.begin("second");
        assert_eq!(shown().as_deref(), Some("first: no answer yet"));
        second.because(ClientError::new(ErrorCode::NotEnoughReplicas, "one is missing"));
        assert_eq!(shown().as_deref(), Some("second: NOT_ENOUGH_REPLICAS: one is missing"));
        drop(second);
        assert_eq!(waits.longest().map(|waiting| waiting.lasts()), Some(Duration::from_secs(1)));
        drop(first);
        assert_eq!(shown(), None);
    }
}
