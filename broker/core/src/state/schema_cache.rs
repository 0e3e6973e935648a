//! This broker's copy of the schema registry, as of an offset of `_schemas`.

use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::watch;
use tokio::time::Instant;
use vltava_model::locking::MutexExt;
use vltava_model::{LeaderEpoch, Offset, Refusal, TopicId};
use vltava_registry::{Registry, Replay};

use crate::metrics::Counter;

#[derive(Clone)]
pub struct SchemaSnapshot {
    pub topic: TopicId,
    /// The leader of this epoch has confirmed that its log has everything that was applied.
    pub epoch: LeaderEpoch,
    pub next_offset: Offset,
    pub registry: Arc<Registry>,
    pub replay: Arc<Replay>,
    pub skipped_records: u64,
}

/// The last attempt to catch up for the validation of an unknown id.
#[derive(Clone)]
pub enum LastRefresh {
    Succeeded { started_at: Instant },
    Failed { ended_at: Instant, refusal: Refusal },
}

pub struct SchemaCache {
    /// `None` until the topic has been read to its end, and while there is no topic.
    pub snapshot: watch::Sender<Option<SchemaSnapshot>>,
    /// Set by the first request for a schema. A cluster without a registry listener reads nothing before that.
    pub is_needed: watch::Sender<bool>,
    pub invalid_batches: Counter,
    pub unverified_batches: Counter,
    last_refresh: Mutex<Option<LastRefresh>>,
}

impl Default for SchemaCache {
    fn default() -> Self {
        Self {
            snapshot: watch::Sender::new(None),
            is_needed: watch::Sender::new(false),
            invalid_batches: Counter::default(),
            unverified_batches: Counter::default(),
            last_refresh: Mutex::default(),
        }
    }
}

impl SchemaCache {
    /// It may lack the newest changes.
    pub fn registry(&self) -> Option<Arc<Registry>> {
        self.snapshot.borrow().as_ref().map(|snapshot| snapshot.registry.clone())
    }

    pub fn last_refresh(&self) -> MutexGuard<'_, Option<LastRefresh>> {
        self.last_refresh.locked()
    }
}
