//! A group's dead-letter topic: how it is found and created, and that the group does not feed it from itself.

use std::collections::HashMap;
use std::sync::Arc;

use vltava_broker_core::configs;
use vltava_broker_core::requests::{Caller, admin};
use vltava_broker_core::state::BrokerState;
use vltava_coordinator::GroupId;
use vltava_metadata::TopicImage;
use vltava_model::batch::{MAX_BATCH_BYTES, Record};
use vltava_model::configs::table::{
    CLEANUP_POLICY, DEAD_LETTER_AUTO_CREATE, DEAD_LETTER_GROUP_ENABLE, MAX_MESSAGE_BYTES,
    MESSAGE_TIMESTAMP_TYPE, RETENTION_BYTES, RETENTION_MS,
};
use vltava_model::{ErrorCode, Refusal, TopicId};
use vltava_proto::status;
use vltava_proto::v1::{CreateTopicsRequest, NewTopic};

use super::headers;

/// Only topics with this prefix are created on first use, so that a group's config can't take any name.
const CREATED_PREFIX: &str = "dlq.";

/// Creates a topic that inherits no cluster default which could drop a dead letter or its copy. A
/// `partition_count` of 0 means the cluster's default.
pub async fn create(
    state: &BrokerState,
    caller: &Caller,
    name: &str,
    partition_count: u32,
    source: &TopicImage,
) -> Result<(), Refusal> {
    let configs = HashMap::from([
        (DEAD_LETTER_GROUP_ENABLE.name().to_owned(), "true".to_owned()),
        (MESSAGE_TIMESTAMP_TYPE.name().to_owned(), "CreateTime".to_owned()),
        (CLEANUP_POLICY.name().to_owned(), "delete".to_owned()),
        (RETENTION_MS.name().to_owned(), "-1".to_owned()),
        (RETENTION_BYTES.name().to_owned(), "-1".to_owned()),
        // The source's limit can be raised later, and the group can read other topics.
        (MAX_MESSAGE_BYTES.name().to_owned(), MAX_BATCH_BYTES.to_string()),
    ]);
    let replication_factor = source.inheritable_replication_factor();
    let topic = NewTopic {
        name: name.to_owned(),
        partition_count,
        replication_factor,
        configs,
        ..NewTopic::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
    let created = admin::create_topics(state, caller, request).await?;
    match created.topics.into_iter().find_map(|topic| topic.error) {
        // Several workers or leaders often try at the same time.
        Some(error) if status::code_of(&error) != ErrorCode::TopicAlreadyExists => {
            Err(Refusal::new(status::code_of(&error), error.message))
        }
        _ => Ok(()),
    }
}

/// The dead-letter topic, which is created if the cluster allows that.
pub async fn find(state: &BrokerState, name: &str, source: TopicId) -> Result<Arc<TopicImage>, Refusal> {
    let enable = DEAD_LETTER_GROUP_ENABLE.name();
    let image = state.image();
    if image.topic_named(name).is_none() {
        let may_create = configs::cluster(&image, &state.options).auto_create_dead_letter_topics
            && name.starts_with(CREATED_PREFIX);
        match image.topic(source) {
            Some(source) if may_create => create(state, &Caller::node(), name, 0, source).await?,
            _ if image.last_deleted(name).is_some() => {
                let message = format!(
                    "topic '{name}' was deleted: `vltava topics undelete {name}` restores it with its dead letters"
                );
                return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, message));
            }
            _ => {
                let message = format!(
                    "no topic is named '{name}': run `vltava topics create {name} --config {enable}=true --config \
                     retention.ms=-1`, or set {} and a name that begins with {CREATED_PREFIX}",
                    DEAD_LETTER_AUTO_CREATE.name()
                );
                return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, message));
            }
        }
    }
    let topic = state.image().topic_named(name).cloned().ok_or_else(|| Refusal::unknown_topic(name))?;
    if !state.topic_config(topic.id).takes_dead_letters {
        let message = format!(
            "topic '{name}' takes no dead letters: run `vltava configs alter --topic {name} --add-config {enable}=true`"
        );
        return Err(Refusal::new(ErrorCode::InvalidConfig, message));
    }
    Ok(topic)
}

/// Refuses a worker that would read its own group's dead letters.
pub fn check_no_loop(state: &BrokerState, group: &GroupId, source: &str) -> Result<(), Refusal> {
    if !is_dead_letter_topic_of(state, group.as_str(), source) {
        return Ok(());
    }
    let message = format!(
        "'{source}' is the dead-letter topic of group '{group}', so failed records would run in a loop: read it \
         with another group, or retry its records with `vltava dead-letters redrive`"
    );
    Err(Refusal::new(ErrorCode::InvalidConfig, message))
}

/// Whether a record of `source` is this group's own dead letter, possibly wrapped in those of other groups. Its
/// headers alone would not tell, because an application may forward them to an ordinary topic.
pub fn is_looping(state: &BrokerState, group: &GroupId, source: &str, record: &Record) -> bool {
    headers::groups_of(record).any(|earlier| earlier == group.as_str())
        && headers::groups_of(record).last().is_some_and(|last| is_dead_letter_topic_of(state, last, source))
}

pub fn is_dead_letter_topic_of(state: &BrokerState, group: &str, topic: &str) -> bool {
    configs::share_group(&state.image(), &state.options, group).dead_letter_topic.as_deref() == Some(topic)
}
