//! Appends the broker's own batches at a partition's leader, on any broker: scheduled records, redriven records
//! and dead letters.
//!
//! To append exactly once, a caller works in *steps*. It saves the step with a producer epoch that no other step
//! has, and sends each partition one batch with sequence number 0 until that succeeds. A repeated batch may lack
//! records that were deleted in between. A batch without a producer is appended at least once.
//!
//! The caller checks the topic's limits before it saves the step. They are not checked here: if a repeated batch
//! were refused, nobody could tell whether the first one was appended.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vltava_broker_core::batch_admission::ClientKind;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::append::{self, Append, Scheduling};
use vltava_broker_core::requests::{TopicRef, target};
use vltava_broker_core::shard::command::Acks;
use vltava_broker_core::state::BrokerState;
use vltava_model::{ErrorCode, Refusal, TopicPartition};
use vltava_proto::v1::AppendCopiesRequest;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns when every in-sync replica has the batch, or an earlier version of it. After an error, it may or may
/// not be in the log.
pub async fn append(
    state: &Arc<BrokerState>,
    partition: TopicPartition,
    batch: Bytes,
    scheduling: Scheduling,
) -> Result<(), Refusal> {
    let leader = target::leader(state, partition)?;
    if leader == state.node_id {
        return append_here(state, partition, batch, scheduling).await;
    }
    let topic_id = partition.topic.to_wire();
    let is_unscheduled = scheduling == Scheduling::Skip;
    let request =
        AppendCopiesRequest { topic_id, partition: partition.partition.get(), batch, is_unscheduled };
    let call = async |route: Route| route.schedule_peer().append_copies(request).await;
    target::while_leader(state, partition, leader, state.peers.request(leader, 2 * TIMEOUT, call))
        .await
        .map(drop)
}

/// [`append()`] at the partition's leader.
pub async fn append_here(
    state: &Arc<BrokerState>,
    partition: TopicPartition,
    batch: Bytes,
    scheduling: Scheduling,
) -> Result<(), Refusal> {
    vltava_broker_core::requests::remote::check_not_ahead(state, partition)?;
    let append = Append {
        topic: TopicRef::with_id(partition.topic),
        partition: partition.partition,
        acks: Acks::All,
        timeout: TIMEOUT,
        expected_epoch: None,
        transaction: None,
        client: ClientKind::Pipelining,
    };
    match append::begin_copies(state, &append, batch, scheduling).await.wait(state).await {
        // A later step has come, so this one has ended.
        Err(refusal) if refusal.code == ErrorCode::InvalidProducerEpoch => Ok(()),
        // The log has the batch as it was sent first, with records that were deleted or replaced since. It counts once
        // it is committed.
        Err(refusal) if refusal.code == ErrorCode::OutOfOrderSequenceNumber => {
            wait_for_commit(state, partition).await
        }
        appended => appended.map(drop),
    }
}

async fn wait_for_commit(state: &BrokerState, partition: TopicPartition) -> Result<(), Refusal> {
    let explain = |code| target::explain(state, partition, code);
    let handle = state.partition(partition).ok_or_else(|| explain(ErrorCode::NotLeaderOrFollower))?;
    let shared = handle.shared();
    let (epoch, ..) = shared.check_leader(None).map_err(explain)?;
    let end = shared.log_end();
    let committed = async {
        loop {
            let changed = shared.changed();
            let is_committed = shared.high_watermark() >= end;
            shared.check_leader(Some(epoch)).map_err(explain)?;
            if is_committed {
                return Ok(());
            }
            changed.await;
        }
    };
    tokio::time::timeout(TIMEOUT, committed)
        .await
        .unwrap_or_else(|_| Err(explain(ErrorCode::RequestTimedOut)))
}
