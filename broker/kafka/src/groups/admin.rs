//! ListGroups, DescribeGroups and DeleteGroups.

use vltava_broker_core::requests::{Operation, Resource, may};
use vltava_broker_groups::groups::requests as groups;
use vltava_coordinator::{GroupDescription, GroupId, MemberDescription};
use vltava_kafka::messages::delete_groups_request::DeleteGroupsRequest;
use vltava_kafka::messages::delete_groups_response::{DeletableGroupResult, DeleteGroupsResponse};
use vltava_kafka::messages::describe_groups_request::DescribeGroupsRequest;
use vltava_kafka::messages::describe_groups_response::{
    DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};
use vltava_kafka::messages::list_groups_request::ListGroupsRequest;
use vltava_kafka::messages::list_groups_response::{ListGroupsResponse, ListedGroup};
use vltava_model::ErrorCode;

use crate::authorized_operations;
use crate::context::Context;
use crate::errors::{self, NONE};

/// The state reported for a group that does not exist.
const DEAD: &str = "Dead";
/// The first version of DescribeGroups with an error for a group that does not exist.
const KNOWS_NOT_FOUND: i16 = 6;

/// Lists the groups that this broker coordinates: clients ask every broker.
pub async fn list(context: &Context, request: ListGroupsRequest) -> ListGroupsResponse {
    let listed = groups::ask_all(context.groups(), |turn| turn.groups.list().collect::<Vec<_>>()).await;
    let listed = match listed {
        Ok(listed) => listed,
        Err(refusal) => {
            return ListGroupsResponse {
                error_code: errors::code(&refusal),
                ..ListGroupsResponse::default()
            };
        }
    };
    let caller = &context.caller;
    let operation = Operation::Describe;
    let may_describe_all = may(caller, operation, &Resource::Cluster);
    let groups = listed.into_iter().flatten().map(|group| ListedGroup {
        group_id: group.id.to_string(),
        protocol_type: group.protocol_type.to_string(),
        group_state: group.state.to_string(),
        group_type: group.group_type.name().to_owned(),
    });
    let groups = groups.filter(|group| {
        matches_filter(&request.states_filter, &group.group_state)
            && matches_filter(&request.types_filter, &group.group_type)
            && (may_describe_all || may(caller, operation, &Resource::Group(&group.group_id)))
    });
    ListGroupsResponse { groups: groups.collect(), ..ListGroupsResponse::default() }
}

fn matches_filter(filter: &[String], value: &str) -> bool {
    filter.is_empty() || filter.iter().any(|expected| expected.eq_ignore_ascii_case(value))
}

pub async fn describe(context: &Context, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
    let mut groups = Vec::with_capacity(request.groups.len());
    for group_id in request.groups {
        let group = GroupId::from(&*group_id);
        let id = group.clone();
        let description =
            groups::ask_any(context.groups(), &context.caller, Operation::Describe, &group, move |turn| {
                turn.groups.describe(&id)
            });
        let description = description.await.map(|description| match description {
            Some(description) if description.epochs.is_none() => Ok(description),
            // After this error, clients that know consumer groups retry with ConsumerGroupDescribe.
            Some(other) => {
                Err(format!("group '{group_id}' is a {} group, not a classic one", other.group_type.name()))
            }
            None => Err(format!("there is no group '{group_id}'")),
        });
        groups.push(match description {
            Ok(Ok(description)) => {
                let authorized_operations = match request.include_authorized_operations {
                    true => authorized_operations::for_group(&context.caller, &group_id),
                    false => authorized_operations::OMITTED,
                };
                DescribedGroup { authorized_operations, ..describe_group(group_id, description) }
            }
            Ok(Err(why)) if context.version >= KNOWS_NOT_FOUND => DescribedGroup {
                error_code: ErrorCode::GroupIdNotFound.number(),
                error_message: Some(why),
                group_state: DEAD.to_owned(),
                group_id,
                ..DescribedGroup::default()
            },
            Ok(Err(_)) => {
                DescribedGroup { group_id, group_state: DEAD.to_owned(), ..DescribedGroup::default() }
            }
            Err(refusal) => DescribedGroup {
                error_code: errors::code(&refusal),
                error_message: Some(refusal.message),
                group_id,
                ..DescribedGroup::default()
            },
        });
    }
    DescribeGroupsResponse { groups, ..DescribeGroupsResponse::default() }
}

fn describe_group(group_id: String, description: GroupDescription) -> DescribedGroup {
    DescribedGroup {
        group_id,
        group_state: description.state.to_string(),
        protocol_type: description.protocol_type.to_string(),
        protocol_data: description.protocol.to_string(),
        members: description.members.into_iter().map(describe_member).collect(),
        ..DescribedGroup::default()
    }
}

fn describe_member(member: MemberDescription) -> DescribedGroupMember {
    DescribedGroupMember {
        member_id: member.member.to_string(),
        group_instance_id: member.instance.map(|instance| instance.to_string()),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        member_metadata: member.metadata,
        member_assignment: member.assignment,
    }
}

/// Deletes groups that have no members.
pub async fn delete(context: &Context, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for group_id in request.groups_names {
        let group = GroupId::from(&*group_id);
        let id = group.clone();
        let deleted =
            groups::ask_any(context.groups(), &context.caller, Operation::Delete, &group, move |turn| {
                turn.groups.delete_group(&id, turn.output)
            });
        let (error_code, error_message) = match deleted.await {
            Ok(Ok(())) => {
                context.caller.log_change(
                    "delete_groups",
                    &Resource::Group(&group_id).to_string(),
                    "deleted",
                );
                (NONE, None)
            }
            Ok(Err(ErrorCode::NonEmptyGroup)) => {
                (ErrorCode::NonEmptyGroup.number(), Some(format!("group '{group_id}' still has members")))
            }
            Ok(Err(code)) => (code.number(), Some(format!("there is no group '{group_id}'"))),
            Err(refusal) => (errors::code(&refusal), Some(refusal.message)),
        };
        results.push(DeletableGroupResult { group_id, error_code, error_message });
    }
    DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() }
}
