//! The logs that are due for compaction, and for how long they have waited.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::DirectoryId;
use vltava_threads::lock;

/// The logs that one cleaner compacts. Internal topics have their own, because a coordinator's failover takes
/// as long as it needs to read them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CleanerScope {
    pub directory: DirectoryId,
    pub is_internal: bool,
}

/// The work that waits for one cleaner, or for all of them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Backlog {
    /// The uncompacted bytes of the logs that are due.
    pub bytes: u64,
    /// When the log that has waited longest became due.
    pub since: Instant,
    /// The topic of that log.
    pub topic: Arc<str>,
}

impl Backlog {
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let bytes = self.bytes + other.bytes;
        Self { bytes, ..if other.since < self.since { other } else { self } }
    }

    pub fn delay(&self) -> Duration {
        self.since.elapsed()
    }
}

/// The latest backlog of each cleaner that has one.
#[derive(Default)]
pub struct CompactionBacklogs(Mutex<BTreeMap<CleanerScope, Backlog>>);

impl CompactionBacklogs {
    pub fn set(&self, scope: CleanerScope, backlog: Option<Backlog>) {
        let mut all = lock(&self.0);
        all.remove(&scope);
        all.extend(backlog.map(|backlog| (scope, backlog)));
    }

    /// The backlog of the whole broker; `None` if no log is due.
    pub fn total(&self) -> Option<Backlog> {
        lock(&self.0).values().cloned().reduce(Backlog::merge)
    }
}
