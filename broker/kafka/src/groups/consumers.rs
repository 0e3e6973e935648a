//! ConsumerGroupHeartbeat and ConsumerGroupDescribe: groups whose partitions the coordinator assigns
//! (KIP-848).

use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::requests::{Operation, Resource, authorise, may};
use vltava_broker_groups::groups::consumer_records::{by_topic, partitions};
use vltava_broker_groups::groups::requests as groups;
use vltava_coordinator::{
    ConsumerHeartbeat, ConsumerMemberDescription, GroupDescription, GroupId, GroupType, MemberDescription,
    MemberId, MemberStatus,
};
use vltava_kafka::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use vltava_kafka::messages::consumer_group_describe_response::{
    self as described, ConsumerGroupDescribeResponse, DescribedGroup,
};
use vltava_kafka::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use vltava_kafka::messages::consumer_group_heartbeat_response::{
    Assignment, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use vltava_metadata::Image;
use vltava_model::{ErrorCode, Refusal, TopicId, TopicPartition};

use super::instance;
use crate::context::Context;
use crate::{authorized_operations, errors};

/// The first version in which members choose their ids themselves.
const CLIENT_CHOOSES_ID: i16 = 1;
/// The member epoch of a member that joins.
const JOIN_EPOCH: i32 = 0;
/// The member epoch of a member that leaves.
const LEAVE_EPOCH: i32 = -1;
/// The member epoch of a static member that leaves temporarily.
const STATIC_LEAVE_EPOCH: i32 = -2;

pub async fn heartbeat(
    context: &Context,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let group = GroupId::from(&*request.group_id);
    let request_epoch = request.member_epoch;
    let handled = async {
        authorise(&context.caller, Operation::Read, &Resource::Group(&request.group_id))?;
        for topic in request.subscribed_topic_names.iter().flatten() {
            authorise(&context.caller, Operation::Describe, &Resource::Topic(topic))?;
        }
        let beat = parse_heartbeat(context, request)?;
        let member = beat.member.clone();
        let response = groups::consumer_heartbeat(
            context.groups(),
            &context.caller,
            &group,
            beat,
            groups::InternalTopics::Matched,
        )
        .await?;
        Ok((member, response))
    };
    match handled.await {
        Ok((member, response)) => ConsumerGroupHeartbeatResponse {
            member_id: Some(member.to_string()),
            member_epoch: response.epoch.unwrap_or(request_epoch),
            heartbeat_interval_ms: i32::try_from(response.interval.as_millis()).unwrap_or(i32::MAX),
            assignment: response.assignment.map(|partitions| Assignment {
                topic_partitions: by_topic(partitions)
                    .into_iter()
                    .map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions })
                    .collect(),
            }),
            ..ConsumerGroupHeartbeatResponse::default()
        },
        Err(refusal) => ConsumerGroupHeartbeatResponse {
            error_code: errors::code(&refusal),
            error_message: Some(refusal.message),
            ..ConsumerGroupHeartbeatResponse::default()
        },
    }
}

/// Converts a request, and rejects invalid combinations of fields.
fn parse_heartbeat(
    context: &Context,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerHeartbeat, Refusal> {
    if request.group_id.is_empty() {
        return invalid("GroupId is empty");
    }
    let status =
        member_status(request.member_epoch, request.instance_id.as_deref(), request.rack_id.as_deref())?;
    let member = match (request.member_id.is_empty(), status) {
        (false, _) => MemberId::from(request.member_id),
        (true, MemberStatus::Joining) if context.version < CLIENT_CHOOSES_ID => {
            MemberId::from(format!("{:032x}", rand::random::<u128>()))
        }
        (true, _) => return invalid("MemberId is empty"),
    };
    if status == MemberStatus::Joining {
        if request.rebalance_timeout_ms < 0 {
            return invalid("a member that joins must set RebalanceTimeoutMs");
        }
        if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
            return invalid("a member that joins must set SubscribedTopicNames or SubscribedTopicRegex");
        }
        if request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) {
            return invalid("a member that joins must send an empty list of TopicPartitions");
        }
    }
    let owned = request.topic_partitions.map(|topics| {
        let topic = |topic: vltava_kafka::messages::consumer_group_heartbeat_request::TopicPartitions| {
            partitions(topic.topic_id, topic.partitions)
        };
        topics.into_iter().flat_map(topic).collect()
    });
    let rebalance_timeout = u64::try_from(request.rebalance_timeout_ms).ok().map(Duration::from_millis);
    Ok(ConsumerHeartbeat {
        member,
        status,
        instance: instance(request.instance_id),
        rack: request.rack_id.map(Into::into),
        client: groups::client(&context.caller),
        rebalance_timeout,
        topics: request.subscribed_topic_names.map(|names| names.into_iter().map(Into::into).collect()),
        pattern: request.subscribed_topic_regex.map(Into::into),
        assignor: request.server_assignor.map(Into::into),
        owned,
    })
}

/// Checks the fields that the heartbeats of consumer groups and streams groups share.
pub(super) fn member_status(
    epoch: i32,
    instance_id: Option<&str>,
    rack_id: Option<&str>,
) -> Result<MemberStatus, Refusal> {
    let status = match epoch {
        JOIN_EPOCH => MemberStatus::Joining,
        LEAVE_EPOCH => MemberStatus::Leaving,
        STATIC_LEAVE_EPOCH if instance_id.is_none() => {
            return invalid("MemberEpoch -2 is for static members");
        }
        STATIC_LEAVE_EPOCH => MemberStatus::Pausing,
        epoch if epoch > 0 => MemberStatus::Member(epoch),
        _ => return invalid("MemberEpoch is below -2"),
    };
    if instance_id == Some("") || rack_id == Some("") {
        return invalid("InstanceId and RackId may be null, but not empty");
    }
    Ok(status)
}

fn invalid<T>(why: &str) -> Result<T, Refusal> {
    Err(Refusal::new(ErrorCode::InvalidRequest, why))
}

pub async fn describe(
    context: &Context,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let mut groups = Vec::with_capacity(request.group_ids.len());
    for group_id in request.group_ids {
        let group = GroupId::from(&*group_id);
        let id = group.clone();
        let description =
            groups::ask(context.groups(), &context.caller, Operation::Describe, &group, move |turn| {
                turn.groups.describe(&id)
            });
        let image = context.state.image();
        let authorized_operations = match request.include_authorized_operations {
            true => authorized_operations::for_group(&context.caller, &group_id),
            false => authorized_operations::OMITTED,
        };
        let result =
            description.await.and_then(|description| describe_group(context, &image, &group_id, description));
        let result = result.map(|group| DescribedGroup { authorized_operations, ..group });
        groups.push(result.unwrap_or_else(|refusal| DescribedGroup {
            error_code: errors::code(&refusal),
            error_message: Some(refusal.message),
            group_id,
            ..DescribedGroup::default()
        }));
    }
    ConsumerGroupDescribeResponse { groups, ..ConsumerGroupDescribeResponse::default() }
}

fn describe_group(
    context: &Context,
    image: &Image,
    group_id: &str,
    description: Option<GroupDescription>,
) -> Result<DescribedGroup, Refusal> {
    let description = description.ok_or_else(|| not_found(format!("there is no group '{group_id}'")))?;
    let epochs =
        description.epochs.filter(|_| description.group_type == GroupType::Consumer).ok_or_else(|| {
            not_found(format!(
                "group '{group_id}' is a {} group, not a consumer group",
                description.group_type.name()
            ))
        })?;
    let members = description.members.into_iter().filter_map(|member| {
        let consumer = member.consumer.clone()?;
        Some((member, consumer))
    });
    let members: Vec<_> = members.collect();
    // The response names topics, which the caller must be allowed to describe. The refusal names none.
    let may_see = |name: &Arc<str>| may(&context.caller, Operation::Describe, &Resource::Topic(name));
    let is_visible = |consumer: &ConsumerMemberDescription| {
        let read = consumer.assigned.iter().chain(&consumer.target).filter_map(|of| image.topic(of.topic));
        consumer.topics.iter().chain(read.map(|topic| &topic.name)).all(may_see)
    };
    if !members.iter().all(|(_, consumer)| is_visible(consumer)) {
        let message = format!("group '{group_id}' reads topics that the client may not describe");
        return Err(Refusal::new(ErrorCode::TopicAuthorizationFailed, message));
    }
    Ok(DescribedGroup {
        group_id: group_id.to_owned(),
        group_state: description.state.to_string(),
        group_epoch: epochs.group,
        assignment_epoch: epochs.assignment,
        assignor_name: description.protocol.to_string(),
        members: members
            .into_iter()
            .map(|(member, consumer)| describe_member(image, member, consumer))
            .collect(),
        ..DescribedGroup::default()
    })
}

fn not_found(what: String) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, what)
}

fn describe_member(
    image: &Image,
    member: MemberDescription,
    consumer: ConsumerMemberDescription,
) -> described::Member {
    let assignment = |partitions: &[TopicPartition]| {
        let topic = |(topic_id, partitions): ([u8; 16], Vec<i32>)| {
            let topic = TopicId::from_slice(&topic_id).and_then(|id| image.topic(id));
            let topic_name = topic.map(|topic| topic.name.to_string()).unwrap_or_default();
            described::TopicPartitions { topic_id, topic_name, partitions }
        };
        described::Assignment {
            topic_partitions: by_topic(partitions.iter().copied()).into_iter().map(topic).collect(),
        }
    };
    described::Member {
        member_id: member.member.to_string(),
        instance_id: member.instance.map(|instance| instance.to_string()),
        rack_id: consumer.rack.map(|rack| rack.to_string()),
        member_epoch: consumer.epoch,
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        subscribed_topic_names: consumer.topics.iter().map(ToString::to_string).collect(),
        subscribed_topic_regex: Some(consumer.pattern.unwrap_or_default().to_string()),
        assignment: assignment(&consumer.assigned),
        target_assignment: assignment(&consumer.target),
        member_type: i8::from(!consumer.is_classic),
    }
}
