//! How long the log's disk takes for a durable write.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use vltava_model::locking::MutexExt;

/// Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct WriteTime(Arc<Mutex<Writes>>);

#[derive(Debug, Default)]
struct Writes {
    current_since: Option<Instant>,
    latest: Option<Duration>,
    usual: Duration,
}

impl WriteTime {
    pub(crate) fn measure<T>(&self, write: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        self.0.locked().current_since = Some(began);
        let result = write();
        let took = began.elapsed();
        let mut writes = self.0.locked();
        *writes = Writes {
            current_since: None,
            latest: Some(took),
            usual: took.min(writes.latest.unwrap_or(took)),
        };
        result
    }

    /// The shorter of the last two writes, so that a single stall does not count.
    pub fn usual(&self) -> Duration {
        self.0.locked().usual
    }

    /// How long the write in progress has taken, or waited for free space.
    pub fn current(&self) -> Duration {
        self.0.locked().current_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}
