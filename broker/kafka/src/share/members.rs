//! ShareGroupHeartbeat and ShareGroupDescribe.

use vltava_broker_core::requests::{Operation, Resource, authorise, may};
use vltava_broker_groups::groups::consumer_records::by_topic;
use vltava_broker_groups::groups::{requests as groups, share_requests};
use vltava_coordinator::{GroupId, GroupType, MemberDescription, MemberStatus, ShareHeartbeat};
use vltava_kafka::messages::share_group_describe_request::ShareGroupDescribeRequest;
use vltava_kafka::messages::share_group_describe_response::{
    self as described, DescribedGroup, ShareGroupDescribeResponse,
};
use vltava_kafka::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use vltava_kafka::messages::share_group_heartbeat_response::{
    Assignment, ShareGroupHeartbeatResponse, TopicPartitions,
};
use vltava_metadata::Image;
use vltava_model::{ErrorCode, Refusal, TopicId};

use super::invalid;
use crate::context::Context;
use crate::{authorized_operations, errors};

/// The member epoch of a member that joins.
const JOIN_EPOCH: i32 = 0;
/// The member epoch of a member that leaves.
const LEAVE_EPOCH: i32 = -1;

pub async fn heartbeat(
    context: &Context,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let (group, member) = (GroupId::from(&*request.group_id), request.member_id.clone());
    let handled = async {
        authorise(&context.caller, Operation::Read, &Resource::Group(group.as_str()))?;
        let heartbeat = parse_heartbeat(context, request)?;
        share_requests::heartbeat(context.groups(), &context.caller, &group, heartbeat).await
    };
    match handled.await {
        Ok(response) => ShareGroupHeartbeatResponse {
            member_id: Some(member),
            member_epoch: response.epoch.unwrap_or(LEAVE_EPOCH),
            heartbeat_interval_ms: i32::try_from(response.interval.as_millis()).unwrap_or(i32::MAX),
            assignment: response.assignment.map(|partitions| Assignment {
                topic_partitions: by_topic(partitions)
                    .into_iter()
                    .map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions })
                    .collect(),
            }),
            ..ShareGroupHeartbeatResponse::default()
        },
        Err(refusal) => ShareGroupHeartbeatResponse {
            error_code: errors::code(&refusal),
            error_message: Some(refusal.message),
            ..ShareGroupHeartbeatResponse::default()
        },
    }
}

fn parse_heartbeat(
    context: &Context,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareHeartbeat, Refusal> {
    let status = match request.member_epoch {
        JOIN_EPOCH if request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty) => {
            return Err(invalid("a member that joins must set SubscribedTopicNames"));
        }
        JOIN_EPOCH => MemberStatus::Joining,
        LEAVE_EPOCH => MemberStatus::Leaving,
        epoch if epoch > 0 => MemberStatus::Member(epoch),
        _ => return Err(invalid("MemberEpoch is below -1")),
    };
    if request.group_id.is_empty() || request.rack_id.as_deref() == Some("") {
        return Err(invalid("GroupId and RackId must not be empty"));
    }
    Ok(ShareHeartbeat {
        member: share_requests::member_id(&request.member_id)?,
        status,
        rack: request.rack_id.map(Into::into),
        client: groups::client(&context.caller),
        topics: request.subscribed_topic_names.map(|names| names.into_iter().map(Into::into).collect()),
    })
}

pub async fn describe(context: &Context, request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse {
    let mut groups = Vec::with_capacity(request.group_ids.len());
    for group_id in request.group_ids {
        groups.push(match describe_group(context, &group_id).await {
            Ok(group) if request.include_authorized_operations => {
                let authorized_operations = authorized_operations::for_group(&context.caller, &group_id);
                DescribedGroup { authorized_operations, ..group }
            }
            Ok(group) => group,
            Err(refusal) => DescribedGroup {
                error_code: errors::code(&refusal),
                error_message: Some(refusal.message),
                group_id,
                ..DescribedGroup::default()
            },
        });
    }
    ShareGroupDescribeResponse { groups, ..ShareGroupDescribeResponse::default() }
}

async fn describe_group(context: &Context, group_id: &str) -> Result<DescribedGroup, Refusal> {
    context.state.require_metadata()?;
    let (group, caller) = (GroupId::from(group_id), &context.caller);
    let id = group.clone();
    let found = groups::ask(context.groups(), caller, Operation::Describe, &group, move |turn| {
        turn.groups.describe(&id)
    });
    let description = found.await?.filter(|found| found.group_type == GroupType::Share).ok_or_else(|| {
        Refusal::new(ErrorCode::GroupIdNotFound, format!("there is no share group '{group_id}'"))
    })?;
    let image = context.state.image();
    let members: Vec<_> =
        description.members.into_iter().filter_map(|it| describe_member(&image, it)).collect();
    // The refusal names no topic.
    let mut topics = members.iter().flat_map(|member| &member.subscribed_topic_names);
    if !topics.all(|name| may(caller, Operation::Describe, &Resource::Topic(name))) {
        let message = format!("group '{group_id}' reads topics that the client may not describe");
        return Err(Refusal::new(ErrorCode::TopicAuthorizationFailed, message));
    }
    let epoch = description.epochs.map_or(0, |epochs| epochs.group);
    Ok(DescribedGroup {
        group_id: group_id.to_owned(),
        group_state: description.state.to_string(),
        group_epoch: epoch,
        assignment_epoch: epoch,
        assignor_name: description.protocol.to_string(),
        members,
        ..DescribedGroup::default()
    })
}

fn describe_member(image: &Image, member: MemberDescription) -> Option<described::Member> {
    let details = member.consumer?;
    let topic = |(topic_id, partitions): ([u8; 16], Vec<i32>)| {
        let topic_name = image.topic(TopicId::from_slice(&topic_id)?)?.name.to_string();
        Some(described::TopicPartitions { topic_id, topic_name, partitions })
    };
    let topic_partitions = by_topic(details.assigned).into_iter().filter_map(topic).collect();
    Some(described::Member {
        member_id: member.member.to_string(),
        rack_id: details.rack.map(|rack| rack.to_string()),
        member_epoch: details.epoch,
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        subscribed_topic_names: details.topics.iter().map(ToString::to_string).collect(),
        assignment: described::Assignment { topic_partitions },
    })
}
