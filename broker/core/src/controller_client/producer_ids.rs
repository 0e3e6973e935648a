//! Producer ids from blocks that the controller grants.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::Notify;
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, ProducerId, Refusal};
use vltava_proto::status;
use vltava_proto::v1::AllocateProducerIdsRequest;

use super::ControllerChannel;
use crate::registration::Registration;

/// How long a producer waits for the controller. Other responses on its connection wait meanwhile, and it
/// retries.
const REFILL_TIMEOUT: Duration = Duration::from_secs(2);

/// The backoff after a failed allocation.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// How often a broker asks again while the controller runs a release that counts ids from 0.
const UPGRADE_INTERVAL: Duration = Duration::from_secs(10);

/// Producer ids that this broker may assign. It prefetches the next block, so that producers can start while
/// there is no active controller.
pub struct ProducerIds {
    controller: Arc<ControllerChannel>,
    registration: Arc<Registration>,
    blocks: Mutex<Blocks>,
    /// Wakes [`keep_reserve`].
    used: Notify,
    // An async lock held across the request on purpose: one request to the controller serves all waiters.
    allocation: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Blocks {
    /// In the order in which they are used up.
    left: VecDeque<Range<u64>>,
    /// The size of the last block.
    size: u64,
}

impl Blocks {
    fn take(&mut self) -> Option<u64> {
        loop {
            match self.left.front_mut()?.next() {
                Some(id) => return Some(id),
                None => self.left.pop_front(),
            };
        }
    }

    fn len(&self) -> u64 {
        self.left.iter().map(|block| block.end - block.start).sum()
    }

    /// Whether other clusters assign the same ids.
    fn may_collide(&self) -> bool {
        self.left.front().is_some_and(|block| block.start < ProducerId::FIRST_RANDOM.get())
    }

    /// Whether no more than half a block is left.
    fn is_low(&self) -> bool {
        self.len() * 2 <= self.size
    }
}

impl ProducerIds {
    pub fn new(controller: Arc<ControllerChannel>, registration: Arc<Registration>) -> Self {
        Self {
            controller,
            registration,
            blocks: Mutex::default(),
            used: Notify::new(),
            allocation: tokio::sync::Mutex::default(),
        }
    }

    /// A unique id. Fails if a new block is needed and no controller grants one.
    pub async fn next(&self) -> Result<ProducerId, Refusal> {
        loop {
            if let Some(id) = self.take() {
                return Ok(id);
            }
            self.refill().await?;
        }
    }

    /// Like [`Self::next`] without waiting; `None` while a new block is needed.
    pub fn take(&self) -> Option<ProducerId> {
        let mut blocks = self.blocks();
        let id = blocks.take();
        if blocks.is_low() {
            self.used.notify_one();
        }
        id.map(ProducerId::new)
    }

    /// Gets a new block if no id is left. Fails if no controller grants one in time.
    pub fn refill(&self) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(async move {
            let is_enough = || self.blocks().len() > 0;
            if is_enough() {
                return Ok(());
            }
            let allocation = tokio::time::timeout(REFILL_TIMEOUT, self.allocate(is_enough));
            allocation.await.unwrap_or_else(|_| {
                let message = "no controller has granted producer ids in time: try again";
                Err(Refusal::new(ErrorCode::CoordinatorLoadInProgress, message))
            })
        })
    }

    /// Requests a new block, unless there are enough ids once this caller has the lock.
    async fn allocate(&self, is_enough: impl Fn() -> bool) -> Result<(), Refusal> {
        let _allocation = self.allocation.lock().await;
        if is_enough() {
            return Ok(());
        }
        let request = AllocateProducerIdsRequest {
            broker_id: self.registration.node_id.get(),
            broker_epoch: self.registration.epoch().get(),
        };
        let granted = async { self.controller.controller().await?.allocate_producer_ids(request).await };
        let granted = granted.await.map_err(|status| status::refusal_of(&status))?.into_inner();
        if granted.count == 0 {
            let message = "the controller granted an empty block of producer ids";
            return Err(Refusal::new(ErrorCode::UnknownServerError, message));
        }
        self.grant(granted.first..granted.first.saturating_add(granted.count.into()));
        Ok(())
    }

    /// Adds a block that belongs to this broker alone.
    pub fn grant(&self, block: Range<u64>) {
        let mut blocks = self.blocks();
        if blocks.may_collide() {
            blocks.left.clear();
        }
        blocks.size = block.end - block.start;
        blocks.left.push_back(block);
    }

    fn blocks(&self) -> MutexGuard<'_, Blocks> {
        self.blocks.locked()
    }
}

/// Requests a new block at startup, and whenever at most half of one is left.
pub async fn keep_reserve(ids: Arc<ProducerIds>) {
    loop {
        while ids.blocks().is_low() {
            if let Err(refusal) = ids.allocate(|| !ids.blocks().is_low()).await {
                tracing::debug!(%refusal, "no reserve of producer ids yet");
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
        if !ids.blocks().may_collide() {
            ids.used.notified().await;
        } else if tokio::time::timeout(UPGRADE_INTERVAL, ids.used.notified()).await.is_err()
            && let Err(refusal) = ids.allocate(|| false).await
        {
            tracing::debug!(%refusal, "the producer ids of an earlier release stay in use");
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{IncarnationId, NodeId};

    use super::*;

    #[test]
    fn a_new_block_is_requested_when_half_of_one_is_left() {
        let registration = Registration::new(NodeId::new(1), IncarnationId::new(1), None);
        let ids = ProducerIds::new(Arc::default(), Arc::new(registration));
        assert!(ids.blocks().is_low() && ids.take().is_none());
        let base = ProducerId::FIRST_RANDOM.get();
        // The block of a controller that was not upgraded yet is dropped.
        ids.grant(0..1000);
        ids.grant(base + 10..base + 14);
        let taken: Vec<_> = (0..2).filter_map(|_| ids.take()).map(|id| id.get() - base).collect();
        assert_eq!((taken, ids.blocks().is_low()), (vec![10, 11], true));
        ids.grant(base + 20..base + 24);
        assert!(!ids.blocks().is_low());
        let taken: Vec<_> = std::iter::from_fn(|| ids.take()).map(|id| id.get() - base).collect();
        assert_eq!(taken, [12, 13, 20, 21, 22, 23]);
    }
}
