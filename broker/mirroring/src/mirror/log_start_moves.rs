//! The log starts that the source has reported, and that the local logs have yet to follow.

use std::collections::BTreeMap;
use std::sync::Mutex;

use vltava_broker_core::requests::offsets;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_model::{LeaderEpoch, Offset, Refusal, TopicPartition};
use vltava_threads::lock;

#[derive(Clone)]
pub struct LogStartMove {
    pub handle: PartitionHandle,
    /// Every change of the topic's state raises the epoch, and so cancels the move.
    epoch: LeaderEpoch,
    pub(super) start: Offset,
}

#[derive(Default)]
pub(super) struct LogStartMoves(Mutex<BTreeMap<TopicPartition, LogStartMove>>);

impl LogStartMoves {
    pub fn request(&self, handle: &PartitionHandle, epoch: LeaderEpoch, start: Offset) {
        if handle.shared().log_start() < start {
            lock(&self.0).insert(handle.partition(), LogStartMove { handle: handle.clone(), epoch, start });
        }
    }

    /// Each move is limited to the records that are replicated by now. A tiered log waits until its own start is known.
    pub fn pending(&self) -> Vec<LogStartMove> {
        let mut moves = lock(&self.0);
        moves.retain(|_, it| it.is_pending());
        let stable = moves
            .values()
            .filter(|it| it.handle.shared().known_log_start().is_some())
            .map(|it| LogStartMove { start: it.start.min(it.handle.shared().last_stable()), ..it.clone() });
        stable.filter(LogStartMove::is_pending).collect()
    }
}

impl LogStartMove {
    pub async fn apply(&self, state: &BrokerState) -> Result<(), Refusal> {
        if !self.is_pending() {
            return Ok(());
        }
        offsets::follow_log_start(state, &self.handle, self.epoch, self.start).await
    }

    fn is_pending(&self) -> bool {
        let shared = self.handle.shared();
        shared.leader_epoch() == Some(self.epoch) && shared.log_start() < self.start
    }
}
