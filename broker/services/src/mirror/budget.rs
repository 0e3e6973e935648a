//! The memory and threads that all mirrors of a broker share. They take none from clients' requests.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use vltava_threads::{joined, offload};

/// The responses that are being received, converted or replicated.
const RESPONSE_BYTES: usize = 32 << 20;
/// Each batch that waits for replication costs a few hundred bytes, however small it is. All of them may belong to one
/// partition, so this must not exceed its `max_waiting_acks`.
const PENDING_BATCHES: usize = 8 * 1024;
/// Each thread may hold a decompressed batch.
const CONVERSION_THREADS: usize = 2;
const TAIL_READS: usize = 4;
const CONTROLLER_REQUESTS: usize = 8;

pub(super) struct Budget {
    pub response_bytes: Limit,
    pub pending_batches: Limit,
    pub tail_reads: Limit,
    pub controller_requests: Limit,
    threads: Limit,
}

impl Budget {
    pub fn new() -> Self {
        Self {
            response_bytes: Limit::new(RESPONSE_BYTES),
            pending_batches: Limit::new(PENDING_BATCHES),
            tail_reads: Limit::new(TAIL_READS),
            controller_requests: Limit::new(CONTROLLER_REQUESTS),
            threads: Limit::new(CONVERSION_THREADS),
        }
    }

    /// Runs work that decompresses batches, off the threads that serve clients.
    pub async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let permit = self.threads.acquire(1).await;
        joined(offload(move || {
            let _permit = permit;
            work()
        }))
        .await
    }
}

pub(super) struct Limit {
    semaphore: Arc<Semaphore>,
    max: usize,
}

impl Limit {
    fn new(max: usize) -> Self {
        Self { semaphore: Arc::new(Semaphore::new(max)), max }
    }

    /// More than the limit waits for all of it, so that one large batch cannot stop a copy.
    pub async fn acquire(&self, amount: usize) -> OwnedSemaphorePermit {
        let permits = u32::try_from(amount.min(self.max)).expect("the limits fit into 32 bits");
        self.semaphore.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use vltava_partition::{Durability, PartitionSettings};

    use super::*;

    #[test]
    fn one_partition_accepts_all_pending_batches() {
        let settings = PartitionSettings::new(1, Duration::from_secs(30), Durability::Synced);
        assert!(Budget::new().pending_batches.max <= settings.max_waiting_acks);
    }
}
