//! The memory for a worker's jobs, from their arrival from a leader until they are sent or given back.
//!
//! A worker cannot hold memory while it waits for records. It gives back those for which it finds none, waits for its
//! turn, and keeps that memory briefly while it asks again.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::request_memory::{ResponsePermit, StreamMemory};

/// How long memory is kept for the records that were given back. Another worker may have taken them.
const RESERVATION_TIME: Duration = Duration::from_millis(100);

/// Shared by the jobs that arrived together.
pub type JobPermits = Vec<Arc<ResponsePermit>>;

enum Turn {
    NotNeeded,
    Waiting { bytes: usize },
    Reserved { permit: ResponsePermit, until: Instant },
}

pub struct JobMemory {
    stream: StreamMemory,
    /// For the jobs that have not been handed out.
    permits: JobPermits,
    turn: Turn,
}

impl JobMemory {
    pub fn new(stream: StreamMemory) -> Self {
        Self { stream, permits: Vec::new(), turn: Turn::NotNeeded }
    }

    /// Returns whether there is memory for records that have arrived.
    pub fn admit(&mut self, bytes: usize) -> bool {
        let permit = match std::mem::replace(&mut self.turn, Turn::NotNeeded) {
            Turn::Reserved { permit, .. } => Some(permit.resized(bytes)),
            Turn::NotNeeded | Turn::Waiting { .. } => self.stream.try_acquire(bytes),
        };
        let Some(permit) = permit else {
            self.turn = Turn::Waiting { bytes };
            return false;
        };
        self.permits.push(Arc::new(permit));
        true
    }

    /// The leaders are not asked for records meanwhile.
    pub fn is_waiting(&self) -> bool {
        matches!(self.turn, Turn::Waiting { .. })
    }

    /// What a job that is handed out holds until it is sent.
    pub fn permits(&self) -> JobPermits {
        self.permits.clone()
    }

    /// All admitted jobs have been handed out or given back.
    pub fn release(&mut self) {
        self.permits.clear();
    }

    /// Completes when the worker's turn has come or has expired. It is cancel safe.
    pub async fn advance(&mut self) {
        self.turn = match self.turn {
            Turn::NotNeeded => pending().await,
            Turn::Waiting { bytes } => {
                let permit = self.stream.acquire(bytes).await;
                Turn::Reserved { permit, until: Instant::now() + RESERVATION_TIME }
            }
            Turn::Reserved { until, .. } => {
                tokio::time::sleep_until(until).await;
                Turn::NotNeeded
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use vltava_broker_core::request_memory::ResponseMemory;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_worker_waits_for_the_unsent_jobs_of_its_connection_and_then_has_its_turn() {
        const BYTES: usize = 600_000;
        let budget = ResponseMemory::new(1 << 20, 1 << 20);
        let mut first = JobMemory::new(budget.stream(Some(1)));
        let mut second = JobMemory::new(budget.stream(Some(1)));
        assert!(first.admit(BYTES));
        let unsent = first.permits();
        first.release();
        assert!(!second.admit(BYTES) && second.is_waiting());
        assert!(second.advance().now_or_never().is_none());
        drop(unsent);
        second.advance().await;
        assert!(!first.admit(BYTES), "the memory is kept for the worker that has waited");
        assert!(second.admit(BYTES));
        second.release();
        first.advance().await;
        first.advance().await;
        assert_eq!(budget.used_bytes(), 0, "an unused turn expires");
    }
}
