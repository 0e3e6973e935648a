//! The interface between the HTTP API, which knows what requests mean, and the broker, which has the log.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use crate::{Error, Record, Registry};

/// The replicated registry as one node sees it.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// Whether a new version needs the permission `alter` instead of `write`.
    fn is_alter_required(&self) -> bool;

    /// This node's copy, which may lag. `None` until it has been loaded.
    fn local(&self) -> Option<Arc<Registry>>;

    /// A copy with every write that any node acknowledged before this call.
    async fn latest(&self) -> Result<Arc<Registry>, Error>;

    /// Like [`Self::latest`], but also rules out that the leader has just been replaced. Clients do not retry
    /// "not found", so that answer is worth the longer wait.
    async fn confirmed(&self) -> Result<Arc<Registry>, Error> {
        self.latest().await
    }

    /// Has the leader plan an authorised command and commit its records. Returns [`Plan::response`].
    async fn write(&self, command: Bytes) -> Result<Bytes, Error>;
}

/// Turns commands into records. The leader plans one command at a time, after applying the whole log.
#[async_trait]
pub trait Planner: Send + Sync + 'static {
    async fn plan(&self, registry: &Registry, command: &[u8], now_ms: i64) -> Result<Plan, Error>;
}

#[derive(Clone, Debug)]
pub struct Plan {
    /// May be empty. Every prefix leaves a valid registry, so the records may span several batches.
    pub records: Vec<Record>,
    /// Valid once all records are committed.
    pub response: Bytes,
}
