//! The producer ids of rounds without tokens. They are reused, because each id costs memory in every partition that
//! it writes to.

use std::sync::Mutex;

use vltava_broker_core::state::BrokerState;
use vltava_model::batch::ProducerStamp;
use vltava_model::{ProducerEpoch, Refusal, Sequence};
use vltava_threads::lock;

/// The largest epoch that a batch can have.
pub const EPOCH_MAX: ProducerEpoch = ProducerEpoch::new(i16::MAX as u16);

pub async fn new_producer(state: &BrokerState) -> Result<ProducerStamp, Refusal> {
    Ok(ProducerStamp {
        id: state.producer_ids.next().await?,
        epoch: ProducerEpoch::ZERO,
        base_sequence: Sequence::ZERO,
    })
}

/// Returns `None` when the id has used all its epochs.
pub fn next_epoch(stamp: ProducerStamp) -> Option<ProducerStamp> {
    (stamp.epoch < EPOCH_MAX).then(|| ProducerStamp { epoch: stamp.epoch.next(), ..stamp })
}

/// Idle producers with their next epochs. There are at most as many as rounds have run at once.
#[derive(Default)]
pub struct ProducerPool(Mutex<Vec<ProducerStamp>>);

impl ProducerPool {
    pub async fn borrow(&self, state: &BrokerState) -> Result<PooledProducer<'_>, Refusal> {
        let idle = lock(&self.0).pop();
        let stamp = match idle {
            Some(stamp) => stamp,
            None => new_producer(state).await?,
        };
        Ok(PooledProducer { pool: self, stamp, is_reusable: true })
    }
}

/// Returns to the pool with its next epoch, also if the round is cancelled.
pub struct PooledProducer<'a> {
    pool: &'a ProducerPool,
    pub stamp: ProducerStamp,
    pub is_reusable: bool,
}

impl Drop for PooledProducer<'_> {
    fn drop(&mut self) {
        lock(&self.pool.0).extend(next_epoch(self.stamp).filter(|_| self.is_reusable));
    }
}
