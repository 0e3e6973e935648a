//! Gives a group that a worker makes the configs that a queue needs, and its dead-letter topic: with that worker's
//! permissions, since they decide where records are copied.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::configs;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation, Resource, admin, may};
use vltava_broker_core::retry::Retry;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::requests as groups;
use vltava_broker_queues::queues::dead_letters;
use vltava_coordinator::GroupId;
use vltava_metadata::{ConfigTarget, TopicImage};
use vltava_model::configs::share::{
    AUTO_OFFSET_RESET, DEAD_LETTER_COPY_RECORD, DEAD_LETTER_TOPIC, ISOLATION_LEVEL, RELEASE_BACKOFF_MODE,
};
use vltava_model::key_hash::murmur2;
use vltava_model::topic_name::{self, MAX_TOPIC_NAME_LEN};
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::{self, AlterConfigsRequest, DescribeGroupRequest};

/// The first group of a cluster waits for `__consumer_offsets`, and any for an election.
const PATIENCE: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Changes nothing of a group that exists, and no config that is set.
pub async fn prepare(
    state: &BrokerState,
    caller: &Caller,
    group: &GroupId,
    source: &TopicImage,
) -> Result<(), Refusal> {
    let attempt = || async move {
        if exists(state, group).await? { Ok(()) } else { configure(state, caller, group, source).await }
    };
    Retry::within(PATIENCE).run(attempt).await
}

/// The group's dead-letter topic, also if it was configured a moment ago.
pub async fn dead_letter_topic(state: &BrokerState, group: &str) -> Option<Arc<str>> {
    let configured = || configs::share_group(&state.image(), &state.options, group).dead_letter_topic;
    if configured().is_none() {
        state.read_index.catch_up().await;
    }
    configured()
}

/// `dlq.GROUP`. A group id may be any text: if characters have to be replaced or cut, a hash keeps the names distinct.
fn dead_letter_topic_name(group: &str) -> String {
    let name = format!("dlq.{group}");
    if topic_name::validate(&name).is_ok() {
        return name;
    }
    let suffix = format!("-{:08x}", murmur2(group.as_bytes()));
    let legal = name.chars().map(|it| if it.is_ascii_alphanumeric() || "._".contains(it) { it } else { '-' });
    legal.take(MAX_TOPIC_NAME_LEN - suffix.len()).chain(suffix.chars()).collect()
}

async fn exists(state: &BrokerState, group: &GroupId) -> Result<bool, Refusal> {
    let coordinator = groups::coordinator(state, &Caller::node(), group).await?;
    let call = async |route: Route| {
        route.group_admin().describe_group(DescribeGroupRequest { group_id: group.to_string() }).await
    };
    match state.peers.request(coordinator, REQUEST_TIMEOUT, call).await {
        Err(refusal) if refusal.code == ErrorCode::GroupIdNotFound => Ok(false),
        described => described.map(|_| true),
    }
}

async fn configure(
    state: &BrokerState,
    caller: &Caller,
    group: &GroupId,
    source: &TopicImage,
) -> Result<(), Refusal> {
    // An administrator may have set them a moment ago.
    state.read_index.catch_up().await;
    let (image, target) = (state.image(), ConfigTarget::Group(group.as_str().into()));
    let is_unset = |name: &str| image.configs().value(&target, name).is_none();
    let topic = dead_letter_topic_name(group.as_str());
    let mut set = HashMap::from([(AUTO_OFFSET_RESET.name().to_owned(), "earliest".to_owned())]);
    if is_unset(DEAD_LETTER_TOPIC.name()) {
        set.insert(DEAD_LETTER_TOPIC.name().to_owned(), topic.clone());
        set.insert(DEAD_LETTER_COPY_RECORD.name().to_owned(), "true".to_owned());
    }
    // A worker with only Read can use a group for which an administrator has set just the configs above.
    if may(caller, Operation::AlterConfigs, &Resource::Group(group.as_str())) {
        set.insert(ISOLATION_LEVEL.name().to_owned(), "read_committed".to_owned());
        set.insert(RELEASE_BACKOFF_MODE.name().to_owned(), "exponential".to_owned());
    }
    set.retain(|name, _| is_unset(name));
    let explain = |refusal: Refusal| {
        let (reset, letters) = (AUTO_OFFSET_RESET.name(), DEAD_LETTER_TOPIC.name());
        let message = format!(
            "group '{group}' is new, and can't be set up: {}. A worker needs no more than Read if the group has the \
             configs {reset} and {letters}: see `vltava configs alter --help`",
            refusal.message
        );
        Refusal { message, ..refusal }
    };
    if set.contains_key(DEAD_LETTER_TOPIC.name()) && image.topic_named(&topic).is_none() {
        dead_letters::topic::create(state, caller, &topic, 1, source).await.map_err(explain)?;
    }
    if !set.is_empty() {
        let target = v1::ConfigTarget { resource: v1::ConfigResource::Group.into(), name: group.to_string() };
        let request = AlterConfigsRequest { target: Some(target), set, ..AlterConfigsRequest::default() };
        admin::alter_configs(state, caller, request).await.map_err(explain)?;
    }
    Ok(())
}
