//! The topic that gets a scheduled topic's records: whether it can, and appends at the leaders of its partitions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use vltava_broker_core::requests::append::{self, Append};
use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, may, target};
use vltava_broker_core::shard::command::Acks;
use vltava_broker_core::state::BrokerState;
use vltava_model::batch::MAX_BATCH_BYTES;
use vltava_model::configs::DeliveryConfig;
use vltava_model::{ErrorCode, NodeId, Refusal, TopicId, TopicPartition};
use vltava_proto::v1::AppendCopiesRequest;
use vltava_proto::v1::schedule_peer_client::SchedulePeerClient;
use vltava_schedule::{Route, StepBatches, Target};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The error says why records are held back, and what to do.
pub fn resolve(state: &BrokerState, source: TopicId) -> Result<Target, String> {
    let (image, config) = (state.image(), state.topic_config(source));
    let (Some(source), Some(delivery)) = (image.topic(source), &config.delivery) else {
        return Err("the topic has no deliver.to any more".to_owned());
    };
    let name = &delivery.target;
    if author(state, delivery).is_none_or(|author| !may(&author, Operation::Write, &Resource::Topic(name))) {
        return Err(format!(
            "{} has set deliver.to, and may not write to topic {name}: allow that, or set it again as a user who may",
            delivery.set_by
        ));
    }
    let Some(topic) = image.topic_named(name) else {
        let command = if image.last_deleted(name).is_some() { "undelete" } else { "create" };
        return Err(format!(
            "no topic is named '{name}': run `vltava topics {command} {name}`, or change deliver.to"
        ));
    };
    let (partitions, limits) = (topic.partition_count(), state.topic_config(topic.id));
    let batch_bytes_max = usize::try_from(limits.max_message_bytes).unwrap_or(usize::MAX);
    Ok(Target {
        route: Route { topic: topic.id, partitions, is_by_key: partitions != source.partition_count() },
        batch_bytes_max: batch_bytes_max.min(state.options.max_batch_bytes).min(MAX_BATCH_BYTES),
        needs_keys: limits.cleanup.compact,
    })
}

fn author(state: &BrokerState, delivery: &DeliveryConfig) -> Option<Caller> {
    let (principal, host) = delivery.set_by.rsplit_once('@')?;
    let (principal, host) = (principal.parse().ok()?, host.parse().ok()?);
    Some(Caller { principal, host, access: state.access().clone(), ..Caller::node() })
}

/// Returns when every partition has its batch. After an error, any of them may have.
pub async fn send(
    state: &Arc<BrokerState>,
    StepBatches { topic, batches }: StepBatches,
) -> Result<(), Refusal> {
    let mut appends = JoinSet::new();
    for (index, batch) in batches {
        appends.spawn(append(state.clone(), TopicPartition::new(topic, index), batch.into_bytes()));
    }
    appends.join_all().await.into_iter().collect()
}

async fn append(state: Arc<BrokerState>, partition: TopicPartition, batch: Bytes) -> Result<(), Refusal> {
    let leader = target::leader(&state, partition)?;
    if leader == state.node_id {
        return append_here(&state, partition, batch).await;
    }
    let topic_id = partition.topic.to_bytes().to_vec().into();
    let request = AppendCopiesRequest { topic_id, partition: partition.partition.get(), batch };
    let call = async |channel| SchedulePeerClient::new(channel).append_copies(request).await;
    tokio::select! {
        biased;
        response = state.peers.request(leader, 2 * TIMEOUT, call) => response.map(drop),
        () = replacement_of(&state, partition, leader) => {
            Err(target::explain(&state, partition, ErrorCode::NotLeaderOrFollower))
        }
    }
}

/// A leader that hangs is replaced sooner than its response times out.
async fn replacement_of(state: &BrokerState, partition: TopicPartition, leader: NodeId) {
    // The sender lives as long as the broker's state.
    let mut published = state.metadata_published();
    while target::leader(state, partition) == Ok(leader) && published.changed().await.is_ok() {}
}

/// [`send`] at the leader of one partition.
pub async fn append_here(
    state: &Arc<BrokerState>,
    partition: TopicPartition,
    batch: Bytes,
) -> Result<(), Refusal> {
    vltava_broker_core::requests::remote::check_not_ahead(state, partition)?;
    let append = Append {
        topic: TopicRef::with_id(partition.topic),
        partition: partition.partition,
        acks: Acks::All,
        timeout: TIMEOUT,
        expected_epoch: None,
        transaction: None,
    };
    match append::begin_copies(state, &append, batch).await.wait(state).await {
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
