//! Adds partitions to a topic, unless moving its keys would break a promise about records that it already has.
//! The controller can't decide that, because only leaders and coordinators know what is unfinished.

use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::configs;
use vltava_broker_core::controller_client::controller_channel::CONTROLLER_TIMEOUT;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation, Resource, admin, authorise, may};
use vltava_broker_core::retry::Retry;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::requests as groups;
use vltava_broker_queues::schedules::status;
use vltava_coordinator::GroupId;
use vltava_metadata::{ConfigTarget, TopicImage};
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::{CreatePartitionsRequest, CreatePartitionsResponse, DescribeGroupRequest};

use crate::services::Services;

/// How long to wait for leaders and coordinators that are starting or catching up.
const TIMEOUT: Duration = Duration::from_secs(5);
const OVERRIDE: &str =
    "If no record depends on its key's partition, set unsafe.partition.growth.enable=true on the topic";

/// # Errors
/// POLICY_VIOLATION while scheduled or key-ordered records are unfinished, and LEADER_NOT_AVAILABLE if that is unknown.
/// BROKER_NOT_AVAILABLE without an active controller.
pub async fn create_partitions(
    services: &Services,
    caller: &Caller,
    request: CreatePartitionsRequest,
) -> Result<CreatePartitionsResponse, Refusal> {
    let state = &services.state;
    authorise(caller, Operation::Alter, &Resource::Topic(&request.topic))?;
    // Another broker may just have created the topic or changed its configs.
    await_current_metadata(state).await?;
    let mut retry = Retry::within(TIMEOUT);
    while let Err(refusal) = check(services, caller, &request).await {
        if refusal.code == ErrorCode::PolicyViolation {
            return Err(Refusal::new(refusal.code, format!("{}. {OVERRIDE}", refusal.message)));
        }
        if !retry.pause().await {
            let message = format!(
                "can't check whether partitions can be added safely: {}. {OVERRIDE}",
                refusal.message
            );
            return Err(Refusal::new(ErrorCode::LeaderNotAvailable, message));
        }
    }
    admin::create_partitions(state, caller, request).await
}

async fn await_current_metadata(state: &BrokerState) -> Result<(), Refusal> {
    let mut retry = Retry::within(CONTROLLER_TIMEOUT);
    while !state.read_index.catch_up().await {
        if !retry.pause().await {
            let message = "this broker can't confirm its metadata with an active controller: see `vltava quorum \
                           describe`, then try again";
            return Err(Refusal::new(ErrorCode::BrokerNotAvailable, message));
        }
    }
    Ok(())
}

async fn check(
    services: &Services,
    caller: &Caller,
    request: &CreatePartitionsRequest,
) -> Result<(), Refusal> {
    let state = &services.state;
    let image = state.image();
    // The controller explains an unknown topic, and a count that is no increase.
    let topic =
        image.topic_named(&request.topic).filter(|topic| topic.partition_count() < request.total_count);
    let Some(topic) = topic else { return Ok(()) };
    let config = state.topic_config(topic.id);
    if config.allows_unsafe_growth {
        return Ok(());
    }
    if config.delivery.is_some() {
        check_schedule(services, topic).await?;
    }
    let mut ordered = Vec::new();
    for target in image.configs().targets() {
        if let ConfigTarget::Group(id) = target
            && configs::share_group(&image, &state.options, id).keeps_key_order
        {
            ordered.push(GroupId::from(id.clone()));
        }
    }
    for group in ordered {
        check_key_order(state, caller, &group, &topic.name).await?;
    }
    Ok(())
}

async fn check_schedule(services: &Services, topic: &Arc<TopicImage>) -> Result<(), Refusal> {
    let name = &topic.name;
    let partitions = status::of_topic(&services.schedules, topic).await;
    let waiting: u64 = partitions.iter().map(|it| it.waiting + it.refused).sum();
    if waiting > 0 {
        let message = format!(
            "scheduled records are waiting in topic '{name}' ({waiting} now). With more partitions, their keys would \
             move, and they could no longer be replaced or cancelled: wait until they are delivered, or create a \
             second scheduled topic for new records"
        );
        return Err(Refusal::new(ErrorCode::PolicyViolation, message));
    }
    let counted = partitions.iter().filter(|it| !it.is_loading && !it.has_uncounted_records).count();
    if counted < topic.partition_count() as usize {
        let message = format!(
            "not every leader of topic '{name}' has counted its scheduled records: pause its producers, and see \
             `vltava topics describe {name}`"
        );
        return Err(Refusal::new(ErrorCode::LeaderNotAvailable, message));
    }
    Ok(())
}

async fn check_key_order(
    state: &BrokerState,
    caller: &Caller,
    group: &GroupId,
    topic: &str,
) -> Result<(), Refusal> {
    let name = match may(caller, Operation::Describe, &Resource::Group(group.as_str())) {
        true => format!("group '{group}'"),
        false => "a group".to_owned(),
    };
    match lag(state, group, topic).await {
        Ok(0) | Err(ErrorCode::GroupIdNotFound) => Ok(()),
        Ok(_) => {
            let message = format!(
                "{name} has share.key.order=true and unfinished records in topic '{topic}'. With more partitions, \
                 newer records of a key could overtake them: pause the producers until the group has no lag"
            );
            Err(Refusal::new(ErrorCode::PolicyViolation, message))
        }
        Err(code) => Err(Refusal::new(
            code,
            format!("{name} has share.key.order=true, and its lag is unknown ({code})"),
        )),
    }
}

async fn lag(state: &BrokerState, group: &GroupId, topic: &str) -> Result<u64, ErrorCode> {
    let coordinator =
        groups::coordinator(state, &Caller::node(), group).await.map_err(|refusal| refusal.code)?;
    let call = async |route: Route| {
        route.group_admin().describe_group(DescribeGroupRequest { group_id: group.to_string() }).await
    };
    let described = state.peers.request(coordinator, TIMEOUT, call).await.map_err(|refusal| refusal.code)?;
    // A partition that is assigned but not fetched yet has no position, so all its records may be unfinished.
    let lags = described
        .partitions
        .iter()
        .filter(|it| it.topic == topic)
        .map(|it| it.lag.or_else(|| Some(it.log_end_offset?.saturating_sub(it.log_start_offset?))));
    lags.sum::<Option<u64>>().ok_or(ErrorCode::LeaderNotAvailable)
}
