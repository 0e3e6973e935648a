//! A mirror's writes to one local log in one leader epoch: appends, and moves of the log start.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use vltava_broker_core::requests::{import, offsets};
use vltava_broker_core::shard::command::{AppendOrigin, Command};
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_mirror::{BATCH_OFFSETS_MAX, LocalTail, fillers};
use vltava_model::batch::Batch;
use vltava_model::{ErrorCode, LeaderEpoch, Offset, Refusal};
use vltava_threads::{joined, offload};

use super::link::Link;
use super::local_tail::read_tail;

const BATCHES_PER_APPEND: usize = 4096;
/// Fetching pauses this far above `log.dir.free.bytes.min`, so that other topics still accept writes.
const DISK_HEADROOM_BYTES: u64 = 256 << 20;
const STABLE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct LocalLog {
    state: Arc<BrokerState>,
    link: Arc<Link>,
    pub handle: PartitionHandle,
    pub epoch: LeaderEpoch,
    /// Each waits for replication, and holds its part of the budget until then.
    appends: JoinSet<Result<(), Refusal>>,
    /// Saves reading the log at every retry during an outage.
    tail: Option<LocalTail>,
}

impl LocalLog {
    pub fn new(
        state: Arc<BrokerState>,
        link: Arc<Link>,
        handle: PartitionHandle,
        epoch: LeaderEpoch,
    ) -> Self {
        Self { state, link, handle, epoch, appends: JoinSet::new(), tail: None }
    }

    /// Waits until the whole log is committed, and returns its end.
    pub async fn tail(&mut self) -> Result<LocalTail, Refusal> {
        // The log shows which of them have succeeded.
        while self.appends.join_next().await.is_some() {}
        let end = self.handle.shared().log_end();
        if let Some(tail) = self.tail.as_ref().filter(|tail| tail.offsets.end == end) {
            return Ok(tail.clone());
        }
        tokio::time::timeout(STABLE_TIMEOUT, wait_until_stable(&self.handle, end)).await.map_err(|_| {
            let what = "the local log waits for its replicas or for an open transaction: see `vltava cluster health`";
            Refusal::new(ErrorCode::OffsetNotAvailable, what)
        })?;
        let tail = read_tail(&self.state, &self.link.budget, &self.handle, end).await?;
        self.tail = Some(tail.clone());
        Ok(tail)
    }

    pub async fn check_disk_space(&self) -> Result<(), Refusal> {
        let partition = self.handle.partition();
        if self.state.directories.has_headroom(partition, DISK_HEADROOM_BYTES) {
            return Ok(());
        }
        if self.handle.shared().tier().is_enabled() {
            self.handle.send_waiting(Command::RetainRestored { partition }).await;
        }
        // Without appends nothing else measures the disk for the next attempt.
        let directories = self.state.directories.clone();
        joined(offload(move || directories.of(partition).map(|id| directories.has_room(id)))).await;
        let what = format!(
            "the disk of broker {} is nearly full, so fetching is paused: enlarge it, purge deleted topics, or use \
             tiered storage",
            self.state.node_id
        );
        Err(Refusal::new(ErrorCode::KafkaStorageError, what))
    }

    /// Queues the batches. [`Self::failure`] reports if they are not replicated.
    pub async fn append(&mut self, batches: Vec<Batch>, memory: Vec<Arc<OwnedSemaphorePermit>>) {
        let mut rest = batches.into_iter();
        while !rest.as_slice().is_empty() {
            let batches: Vec<_> = rest.by_ref().take(BATCHES_PER_APPEND).collect();
            let bytes: u64 = batches.iter().map(|batch| batch.bytes().len() as u64).sum();
            let records: u64 = batches
                .iter()
                .map(Batch::header)
                .filter(|header| !header.is_control)
                .map(|header| u64::from(header.record_count))
                .sum();
            let permits = (memory.clone(), self.link.budget.pending_batches.acquire(batches.len()).await);
            let pending =
                import::begin(&self.state, &self.handle, AppendOrigin::Mirror, Some(self.epoch), batches)
                    .await;
            let state = self.state.clone();
            let link = self.link.clone();
            self.appends.spawn(async move {
                let _permits = permits;
                pending.wait(&state).await?;
                link.copied_bytes.fetch_add(bytes, Ordering::Relaxed);
                link.copied_records.fetch_add(records, Ordering::Relaxed);
                Ok(())
            });
        }
    }

    /// Completes when an append has failed. It is cancellation safe.
    pub async fn failure(&mut self) -> Refusal {
        while let Some(result) = self.appends.join_next().await {
            match result {
                Ok(Ok(())) => {}
                Ok(Err(refusal)) => return refusal,
                Err(error) => return Refusal::new(ErrorCode::UnknownServerError, error.to_string()),
            }
        }
        std::future::pending().await
    }

    /// Moves the log's end past offsets that the source no longer has.
    ///
    /// Earlier records stay until [`Self::follow_log_start`] takes effect. The exception is a gap of several empty
    /// batches: each needs a segment, so it is deleted before the next one is appended.
    pub async fn skip(&self, skipped: Range<Offset>) -> Result<(), Refusal> {
        let is_keeping_records = self.handle.shared().log_start() < skipped.start
            && skipped.end.since(skipped.start) <= BATCH_OFFSETS_MAX;
        for filler in fillers(skipped) {
            let end = filler.header().end_offset();
            import::begin(&self.state, &self.handle, AppendOrigin::Mirror, Some(self.epoch), vec![filler])
                .await
                .wait(&self.state)
                .await?;
            if !is_keeping_records {
                offsets::follow_log_start(&self.state, &self.handle, self.epoch, end).await?;
            }
        }
        Ok(())
    }

    /// Requests a move of the log start. It takes effect once this cluster has the results of the deleted records.
    pub fn follow_log_start(&self, start: Offset) {
        self.link.log_start_moves.request(&self.handle, self.epoch, start);
    }
}

async fn wait_until_stable(handle: &PartitionHandle, offset: Offset) {
    loop {
        let changed = handle.shared().changed();
        if handle.shared().last_stable() >= offset {
            return;
        }
        changed.await;
    }
}
