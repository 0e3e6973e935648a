//! The topic that gets a scheduled topic's records: whether it can, and appends at the leaders of its partitions.

use std::sync::Arc;

use tokio::task::JoinSet;
use vltava_broker_core::requests::append::Scheduling;
use vltava_broker_core::requests::{Caller, Operation, Resource, may};
use vltava_broker_core::state::BrokerState;
use vltava_model::batch::MAX_BATCH_BYTES;
use vltava_model::configs::DeliveryConfig;
use vltava_model::{Refusal, TopicId, TopicPartition};
use vltava_schedule::{Route, StepBatches, Target};

use crate::idempotent_append;

/// The error says why records are held back, and what to do.
pub fn resolve(state: &BrokerState, source: TopicId) -> Result<Target, String> {
    let (image, config) = (state.image(), state.topic_config(source));
    let (Some(source), Some(delivery)) = (image.topic(source), &config.delivery) else {
        return Err("the topic has no deliver.to any more".to_owned());
    };
    if image.mirrors().is_read_only(source.id) {
        return Err("the topic is stopped for a cutover: see `vltava mirror status`".to_owned());
    }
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
        let state = state.clone();
        let partition = TopicPartition::new(topic, index);
        appends.spawn(async move {
            idempotent_append::append(&state, partition, batch.into_bytes(), Scheduling::Apply).await
        });
    }
    appends.join_all().await.into_iter().collect()
}
