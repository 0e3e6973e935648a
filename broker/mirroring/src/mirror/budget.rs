//! The memory and threads that all mirrors of a broker share. They take none from clients' requests.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use vltava_kafka_client::ResponseBudget;
use vltava_threads::{joined, offload};

/// The fetch responses that are being received, converted or replicated.
const RESPONSE_BYTES: usize = 32 << 20;
/// What recompression and gap fillers add to those responses.
const GROWTH_BYTES: usize = 8 << 20;
/// The batches that wait for a check of their topics' configs, until they are replicated.
const UNCHECKED_BYTES: usize = 16 << 20;
/// The sources' metadata, configs, groups and offsets that are in use.
const RESULT_BYTES: usize = 64 << 20;
/// Each batch that waits for replication costs a few hundred bytes, however small it is. All of them may belong to one
/// partition, so this must not exceed its `max_waiting_acks`.
const PENDING_BATCHES: usize = 8 * 1024;
/// Each thread may hold a decompressed batch.
const CONVERSION_THREADS: usize = 2;
/// For a smaller response, switching threads costs more than the conversion.
const INLINE_BYTES_MAX: usize = 16 << 10;
const TAIL_READS: usize = 4;
const CONTROLLER_REQUESTS: usize = 8;

pub(super) struct Budget {
    pub response_bytes: Limit,
    pub unchecked_bytes: Limit,
    pub pending_batches: Limit,
    pub tail_reads: Limit,
    pub controller_requests: Limit,
    pub other_responses: Arc<ResponseBudget>,
    growth_bytes: Limit,
    threads: Limit,
}

impl Budget {
    pub fn new() -> Self {
        Self {
            response_bytes: Limit::new(RESPONSE_BYTES),
            unchecked_bytes: Limit::new(UNCHECKED_BYTES),
            pending_batches: Limit::new(PENDING_BATCHES),
            tail_reads: Limit::new(TAIL_READS),
            controller_requests: Limit::new(CONTROLLER_REQUESTS),
            other_responses: Arc::new(ResponseBudget::new(RESULT_BYTES)),
            growth_bytes: Limit::new(GROWTH_BYTES),
            threads: Limit::new(CONVERSION_THREADS),
        }
    }

    /// Runs a conversion, and reserves what its output needs beyond its input. It keeps its turn until then, so
    /// outputs cannot pile up outside the budget.
    pub async fn convert<T: Send + 'static>(
        &self,
        input_bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
        output_bytes: fn(&T) -> usize,
    ) -> (T, OwnedSemaphorePermit) {
        let turn = self.threads.acquire(1).await;
        let run = move || (work(), turn);
        let (output, _turn) =
            if input_bytes <= INLINE_BYTES_MAX { run() } else { joined(offload(run)).await };
        let growth = output_bytes(&output).saturating_sub(input_bytes);
        (output, self.growth_bytes.acquire(growth).await)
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

    #[tokio::test(start_paused = true)]
    async fn a_conversion_that_grows_waits_for_room() {
        let budget = Budget::new();
        let convert = |output: usize| {
            tokio::time::timeout(Duration::from_secs(1), budget.convert(100, move || output, |bytes| *bytes))
        };
        let large = convert(100 + GROWTH_BYTES).await.unwrap();
        assert!(convert(100).await.is_ok());
        assert!(convert(101).await.is_err());
        drop(large);
        assert!(convert(101).await.is_ok());
    }

    #[test]
    fn one_partition_accepts_all_pending_batches() {
        let settings = PartitionSettings::new(1, Duration::from_secs(30), Durability::Synced);
        assert!(Budget::new().pending_batches.max <= settings.max_waiting_acks);
    }
}
