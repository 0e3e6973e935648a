//! Appends the markers that end transactions to partitions that are led here.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use vltava_model::{ErrorCode, LeaderEpoch, ProducerId, Refusal, TopicPartition};

use super::{Caller, Operation, TopicRef, target};
pub use crate::shard::command::MarkerSpec;
use crate::shard::command::{Acks, AppendOrigin, Command, Produce, ProduceAck, ProduceFailure};
use crate::state::BrokerState;

/// A partition that gets a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkerTarget {
    pub partition: TopicPartition,
    /// If set, the marker is refused in any other leader epoch.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl From<TopicPartition> for MarkerTarget {
    fn from(partition: TopicPartition) -> Self {
        Self { partition, leader_epoch: None }
    }
}

/// A marker append in flight.
pub struct PendingMarker {
    partition: TopicPartition,
    producer: ProducerId,
    receiver: oneshot::Receiver<Result<ProduceAck, ProduceFailure>>,
}

impl PendingMarker {
    /// Waits until every in-sync replica has it.
    ///
    /// # Errors
    /// See `transactions::markers`.
    pub async fn wait(self, state: &BrokerState) -> Result<(), Refusal> {
        // A shard that drops the sender has closed the partition.
        let closed = ProduceFailure::InDoubt(ErrorCode::NotLeaderOrFollower);
        let written = self.receiver.await.unwrap_or(Err(closed));
        // Before the coordinator gets the response and lets the next transaction begin.
        state.verified_partitions.forget(self.partition, self.producer);
        written.map(drop).map_err(|why| target::explain(state, self.partition, why.code()))
    }
}

/// Hands a marker to the partition's shard. Markers are appended in the order of these calls.
///
/// # Errors
/// When this broker has no replica of the partition.
pub async fn begin(
    state: &Arc<BrokerState>,
    partition: TopicPartition,
    end: MarkerSpec,
    expected_epoch: Option<LeaderEpoch>,
    timeout: Duration,
) -> Result<PendingMarker, Refusal> {
    let topic = TopicRef::with_id(partition.topic);
    let handle = match state.partition(partition) {
        // Clients can't reach a deleted topic, but its transactions have to end before it is restored.
        Some(handle) if handle.shared().is_deleted() => handle,
        _ => target::partition(state, &Caller::node(), Operation::Write, topic, partition.partition)?,
    };
    // After a rollback, the transactions that were open in the copy time out at once.
    super::remote::check_not_ahead(state, partition)?;
    let (reply, receiver) = oneshot::channel();
    let produce = Produce {
        partition,
        batch: end.marker.to_batch(state.clock.now_ms()),
        acks: Acks::All,
        deadline: Instant::now() + timeout,
        expected_epoch,
        origin: AppendOrigin::Coordinator(end),
        timer: state.slow_writes.start_timer(Instant::now()),
        reply,
    };
    handle.send_waiting(Command::Produce(Box::new(produce))).await;
    Ok(PendingMarker { partition, producer: end.marker.producer, receiver })
}
