//! Heartbeats of streams groups, and the creation of their internal topics.

use std::sync::Arc;

use vltava_broker_core::requests::{Caller, Operation, Resource, admin, authorise, may};
use vltava_broker_core::state::BrokerState;
use vltava_coordinator::GroupId;
use vltava_coordinator::streams::{InternalTopicSpec, StreamsHeartbeat, StreamsHeartbeatResult};
use vltava_model::Refusal;
use vltava_proto::v1::{CreateTopicsRequest, NewTopic};
use vltava_transport::client_log;

use super::GroupCoordinators;
use super::requests::ask;

/// Handles a heartbeat, and starts to create the missing internal topics.
///
/// # Errors
/// Like [`ask`]; `TOPIC_AUTHORIZATION_FAILED` for a topic that the caller may not describe; or an error that
/// the member must handle.
pub async fn heartbeat(
    groups: &Arc<GroupCoordinators>,
    caller: &Caller,
    group: &GroupId,
    heartbeat: StreamsHeartbeat,
) -> Result<StreamsHeartbeatResult, Refusal> {
    for topic in heartbeat.topology.iter().flat_map(|topology| topology.topics()) {
        authorise(caller, Operation::Describe, &Resource::Topic(topic))?;
    }
    let id = group.clone();
    let requester = caller.clone();
    let response = ask(groups, caller, Operation::Read, group, move |turn| {
        let is_visible = |topic: &str| may(&requester, Operation::Describe, &Resource::Topic(topic));
        turn.groups.streams_heartbeat(&mut turn.context, &id, &heartbeat, &is_visible, turn.output)
    });
    let mut response = response.await??;
    let topics = std::mem::take(&mut response.topics_to_create);
    if !topics.is_empty() {
        tokio::spawn(create_and_report(groups.clone(), caller.clone(), group.clone(), topics));
    }
    Ok(response)
}

/// The group asks again for as long as topics are missing.
async fn create_and_report(
    groups: Arc<GroupCoordinators>,
    caller: Caller,
    group: GroupId,
    topics: Vec<InternalTopicSpec>,
) {
    let Ok(_permit) = groups.topic_creations.try_acquire() else { return };
    let error = create(&groups.state, &caller, topics).await.err();
    if let Some(error) = &error
        && let Some(left_out) = client_log::admit(caller.host)
    {
        tracing::warn!(?group, ?error, "cannot create the internal topics of a streams group{left_out}");
    }
    let id = group.clone();
    let report = ask(&groups, &caller, Operation::Read, &group, move |turn| {
        turn.groups.set_topic_creation_error(&id, error.map(Into::into));
    });
    if let Err(refusal) = report.await {
        tracing::debug!(?group, %refusal, "cannot report the creation of internal topics to their group");
    }
}

/// Applies the permissions and the quota that the caller's own CreateTopics request would have.
async fn create(state: &BrokerState, caller: &Caller, topics: Vec<InternalTopicSpec>) -> Result<(), String> {
    caller
        .access
        .admit_change(caller, 0.0)
        .map_err(|_| "the client has exceeded its controller_mutation_rate")?;
    let topics = topics.into_iter().map(|topic| NewTopic {
        name: topic.name.to_string(),
        partition_count: topic.partitions.unsigned_abs(),
        replication_factor: u32::try_from(topic.replication_factor).unwrap_or_default(),
        configs: topic.configs.into_iter().collect(),
        ..NewTopic::default()
    });
    let request = CreateTopicsRequest { topics: topics.collect(), ..CreateTopicsRequest::default() };
    let response = admin::create_topics(state, caller, request).await.map_err(|refusal| refusal.message)?;
    let created = response.topics.iter().filter(|topic| topic.error.is_none());
    caller.access.record_change(caller, created.map(|topic| f64::from(topic.partition_count)).sum());
    let image = state.image();
    let mut missing = response.topics.into_iter().filter(|topic| image.topic_named(&topic.name).is_none());
    missing.find_map(|topic| Some(format!("{}: {}", topic.name, topic.error?.message))).map_or(Ok(()), Err)
}
