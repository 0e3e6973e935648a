//! CreateTopics for Kafka's internal topics, which provisioning scripts and test fixtures create in advance.

use vltava_broker_core::requests::admin;
use vltava_broker_services::coordinators::topic::{InternalTopic, TopicSpec};
use vltava_broker_services::{groups, transactions};
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::{CreatedTopic, NewTopic};

use super::context::Context;

pub fn named(name: &str) -> Option<&'static InternalTopic> {
    [&groups::topic::OFFSETS, &transactions::TOPIC].into_iter().find(|topic| topic.name == name)
}

/// The request can choose the partition count, and more replicas. The rest are the cluster's settings, because fewer
/// replicas or another cleanup policy could lose committed offsets and transactions.
pub async fn create(
    context: &Context,
    topic: &InternalTopic,
    requested: &NewTopic,
    validate_only: bool,
) -> Result<CreatedTopic, Refusal> {
    let state = &context.state;
    admin::authorise_create(&context.caller, topic.name)?;
    if state.image().topic_named(topic.name).is_some() {
        return Err(Refusal::new(
            ErrorCode::TopicAlreadyExists,
            format!("topic {} already exists", topic.name),
        ));
    }
    let spec = (topic.spec)(&state.options);
    let partitions = match requested.partition_count.max(requested.assignments.len() as u32) {
        0 => spec.partitions,
        count => count,
    };
    let assigned = requested.assignments.first().map_or(0, |it| it.brokers.len() as u32);
    let replicas = spec.replicas.max(requested.replication_factor).max(assigned);
    if !validate_only {
        topic.request(state, TopicSpec { partitions, replicas, ..spec }).await?;
    }
    let image = state.image();
    let created = topic.find(&image);
    Ok(CreatedTopic {
        name: topic.name.to_owned(),
        topic_id: created.map(|it| it.id.to_wire()).unwrap_or_default(),
        partition_count: created.map_or(partitions, |it| it.partition_count()),
        replication_factor: created.map_or(replicas, |it| it.replication_factor()),
        ..CreatedTopic::default()
    })
}
