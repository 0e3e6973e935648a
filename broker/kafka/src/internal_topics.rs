//! CreateTopics for Kafka's internal topics, which provisioning scripts and test fixtures create in advance.

use vltava_broker_core::requests::admin;
use vltava_broker_groups::coordinators::topic::{InternalTopic, TopicSpec};
use vltava_broker_groups::{groups, transactions};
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
    check(requested, &spec, state.image().brokers().count())?;
    let partitions = if requested.partition_count == 0 { spec.partitions } else { requested.partition_count };
    let replicas = spec.replicas.max(requested.replication_factor);
    if !validate_only {
        topic.request(state, TopicSpec { partitions, replicas, ..spec }).await?;
    }
    let image = state.image();
    let created = topic.find(&image);
    if let Some(created) = created.filter(|_| !validate_only) {
        let change = format!(
            "created, partitions: {}, replicas: {}",
            created.partition_count(),
            created.replication_factor()
        );
        context.caller.log_change("create_topics", &format!("topic {}", topic.name), &change);
    }
    Ok(CreatedTopic {
        name: topic.name.to_owned(),
        topic_id: created.map(|it| it.id.to_wire()).unwrap_or_default(),
        partition_count: created.map_or(partitions, |it| it.partition_count()),
        replication_factor: created.map_or(replicas, |it| it.replication_factor()),
        ..CreatedTopic::default()
    })
}

/// Refuses what the request would not get.
fn check(requested: &NewTopic, spec: &TopicSpec, brokers: usize) -> Result<(), Refusal> {
    let topic = &requested.name;
    if !requested.assignments.is_empty() {
        let message =
            format!("the cluster places {topic} itself: omit the assignment, and reassign it afterwards");
        return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message));
    }
    // As brokers join, the topic grows only to the configured replication factor.
    if requested.replication_factor as usize > brokers.max(spec.replicas as usize) {
        let message =
            format!("the replication factor is larger than the number of brokers, which is {brokers}");
        return Err(Refusal::new(ErrorCode::InvalidReplicationFactor, message));
    }
    for (name, value) in &requested.configs {
        if !spec.configs.iter().any(|(own_name, own_value)| own_name == name && own_value == value) {
            let message =
                format!("{topic} is created with the cluster's settings: omit the config {name:.100}");
            return Err(Refusal::new(ErrorCode::InvalidConfig, message));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_would_be_ignored_are_refused() {
        let spec = TopicSpec {
            partitions: 50,
            replicas: 3,
            configs: vec![("cleanup.policy", "compact".to_owned())],
        };
        let code = |topic| check(&topic, &spec, 1).err().map(|refusal| refusal.code);
        let with = |name: &str, value: &str| NewTopic {
            configs: [(name.into(), value.into())].into(),
            ..NewTopic::default()
        };
        assert_eq!(code(with("cleanup.policy", "compact")), None);
        assert_eq!(code(with("cleanup.policy", "delete")), Some(ErrorCode::InvalidConfig));
        assert_eq!(code(with("retention.ms", "1")), Some(ErrorCode::InvalidConfig));
        let replicated = |replication_factor| NewTopic { replication_factor, ..NewTopic::default() };
        assert_eq!(code(replicated(3)), None);
        assert_eq!(code(replicated(4)), Some(ErrorCode::InvalidReplicationFactor));
        let placed = NewTopic { assignments: vec![Default::default()], ..NewTopic::default() };
        assert_eq!(code(placed), Some(ErrorCode::InvalidReplicaAssignment));
    }
}
