//! FindCoordinator, JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

use std::time::Duration;

use vltava_broker_core::requests::Operation;
use vltava_broker_groups::groups::requests as groups;
use vltava_broker_groups::transactions::requests as transactional;
use vltava_coordinator::{
    GroupId, Heartbeat, Join, JoinError, JoinResult, Leave, MemberId, Protocol, Sync, SyncResult,
};
use vltava_kafka::messages::find_coordinator_request::FindCoordinatorRequest;
use vltava_kafka::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use vltava_kafka::messages::heartbeat_request::HeartbeatRequest;
use vltava_kafka::messages::heartbeat_response::HeartbeatResponse;
use vltava_kafka::messages::join_group_request::JoinGroupRequest;
use vltava_kafka::messages::join_group_response::{JoinGroupResponse, JoinGroupResponseMember};
use vltava_kafka::messages::leave_group_request::LeaveGroupRequest;
use vltava_kafka::messages::leave_group_response::{LeaveGroupResponse, MemberResponse};
use vltava_kafka::messages::sync_group_request::SyncGroupRequest;
use vltava_kafka::messages::sync_group_response::SyncGroupResponse;
use vltava_model::{ErrorCode, Refusal};

use super::{instance, member};
use crate::context::Context;
use crate::errors::{self, NONE};
use crate::metadata::BrokerEndpoint;

/// Coordinator key types; Kafka has a third for share groups.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
/// The first version of FindCoordinator with several keys.
const BATCHED_FIND: i16 = 4;
/// The first version of JoinGroup in which a new member gets its id before it joins.
const ID_FIRST: i16 = 4;
/// The first version of JoinGroup with `skip_assignment`.
const KNOWS_SKIP: i16 = 9;
/// The first version of LeaveGroup with several members.
const BATCHED_LEAVE: i16 = 3;

/// Finds the coordinator of each group or transactional id.
pub async fn find(context: &Context, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
    if context.version >= BATCHED_FIND {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            let found = locate(context, request.key_type, &key).await;
            coordinators.push(coordinator(key, found));
        }
        return FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() };
    }
    let found = locate(context, request.key_type, &request.key).await;
    let Coordinator { node_id, host, port, error_code, error_message, .. } =
        coordinator(String::new(), found);
    FindCoordinatorResponse {
        error_code,
        error_message,
        node_id,
        host,
        port,
        ..FindCoordinatorResponse::default()
    }
}

fn coordinator(key: String, found: Result<BrokerEndpoint, Refusal>) -> Coordinator {
    let (error_code, error_message) = errors::code_and_message(&found);
    let node = found.unwrap_or_else(|_| BrokerEndpoint { id: -1, host: String::new(), port: -1, rack: None });
    Coordinator { key, node_id: node.id, host: node.host, port: node.port, error_code, error_message }
}

async fn locate(context: &Context, kind: i8, key: &str) -> Result<BrokerEndpoint, Refusal> {
    let state = &context.state;
    let caller = &context.caller;
    let node = match kind {
        GROUP => groups::coordinator(state, caller, &key.into()).await?,
        TRANSACTION => transactional::coordinator(state, caller, &key.into()).await?,
        _ => {
            let message = "only consumer groups and transactions have coordinators here";
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
    };
    let image = context.state.image();
    image.broker(node).and_then(|broker| BrokerEndpoint::new(broker, &context.caller.listener)).ok_or_else(
        || {
            let message = format!("node {node} has no listener {}", context.caller.listener);
            Refusal::new(ErrorCode::CoordinatorNotAvailable, message)
        },
    )
}

/// Responds when the other members have joined.
pub async fn join(context: &Context, request: JoinGroupRequest) -> JoinGroupResponse {
    let caller = &context.caller;
    let join = Join {
        member: member(&request.member_id),
        instance: instance(request.group_instance_id),
        client: groups::client(caller),
        session_timeout: duration(request.session_timeout_ms),
        // Version 0 has none.
        rebalance_timeout: (request.rebalance_timeout_ms >= 0)
            .then(|| duration(request.rebalance_timeout_ms)),
        protocol_type: request.protocol_type.into(),
        protocols: request.protocols.into_iter().map(protocol).collect(),
        requires_member_id: context.version >= ID_FIRST,
        supports_skip_assignment: context.version >= KNOWS_SKIP,
    };
    let joined = groups::join(context.groups(), caller, &request.group_id.into(), join).await;
    match joined {
        Ok(Ok(joined)) => join_response(joined),
        Ok(Err(JoinError { code, member })) => {
            // A new member gets its id with this refusal.
            let member_id = member.map_or(request.member_id, |id| id.to_string());
            JoinGroupResponse { error_code: code.number(), member_id, ..JoinGroupResponse::default() }
        }
        Err(refusal) => {
            let error_code = errors::code(&refusal);
            let member_id = request.member_id;
            JoinGroupResponse { error_code, member_id, ..JoinGroupResponse::default() }
        }
    }
}

fn protocol(protocol: vltava_kafka::messages::join_group_request::JoinGroupRequestProtocol) -> Protocol {
    Protocol { name: protocol.name.into(), metadata: protocol.metadata }
}

fn duration(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or_default())
}

fn join_response(joined: JoinResult) -> JoinGroupResponse {
    JoinGroupResponse {
        generation_id: joined.generation,
        protocol_type: Some(joined.protocol_type.to_string()),
        protocol_name: Some(joined.protocol.to_string()),
        leader: joined.leader.to_string(),
        skip_assignment: joined.skip_assignment,
        member_id: joined.member.to_string(),
        members: joined.members.into_iter().map(joined_member).collect(),
        ..JoinGroupResponse::default()
    }
}

fn joined_member(member: vltava_coordinator::JoinResultMember) -> JoinGroupResponseMember {
    JoinGroupResponseMember {
        member_id: member.member.to_string(),
        group_instance_id: member.instance.map(|instance| instance.to_string()),
        metadata: member.metadata,
    }
}

/// Returns a member's assignment once the group's leader has sent it.
pub async fn sync(context: &Context, request: SyncGroupRequest) -> SyncGroupResponse {
    let assignments = request.assignments.into_iter().map(|of| (MemberId::from(of.member_id), of.assignment));
    let sync = Sync {
        member: request.member_id.into(),
        instance: instance(request.group_instance_id),
        generation: request.generation_id,
        protocol_type: request.protocol_type.map(Into::into),
        protocol: request.protocol_name.map(Into::into),
        assignments: assignments.collect(),
    };
    match groups::sync(context.groups(), &context.caller, &request.group_id.into(), sync).await {
        Ok(Ok(SyncResult { protocol_type, protocol, assignment })) => SyncGroupResponse {
            protocol_type: Some(protocol_type.to_string()),
            protocol_name: Some(protocol.to_string()),
            assignment,
            ..SyncGroupResponse::default()
        },
        other => SyncGroupResponse { error_code: sync_code(&other), ..SyncGroupResponse::default() },
    }
}

/// While the group is loading, the member must rejoin: Java's client gives up on any unexpected error of
/// SyncGroup, and COORDINATOR_LOAD_IN_PROGRESS is one.
fn sync_code<T>(synced: &Result<Result<T, ErrorCode>, Refusal>) -> i16 {
    match synced {
        Err(refusal) if refusal.code == ErrorCode::CoordinatorLoadInProgress => {
            ErrorCode::RebalanceInProgress.number()
        }
        other => code(other),
    }
}

/// While the group is loading there is no error: the member's session restarts afterwards.
fn heartbeat_code(result: &Result<Result<(), ErrorCode>, Refusal>) -> i16 {
    match result {
        Err(refusal) if refusal.code == ErrorCode::CoordinatorLoadInProgress => NONE,
        other => code(other),
    }
}

/// The error from the group, or from reaching its coordinator.
fn code<T>(result: &Result<Result<T, ErrorCode>, Refusal>) -> i16 {
    match result {
        Ok(Ok(_)) => NONE,
        Ok(Err(code)) => code.number(),
        Err(refusal) => errors::code(refusal),
    }
}

pub async fn heartbeat(context: &Context, request: HeartbeatRequest) -> HeartbeatResponse {
    let heartbeat = Heartbeat {
        member: request.member_id.into(),
        instance: instance(request.group_instance_id),
        generation: request.generation_id,
    };
    let result =
        groups::heartbeat(context.groups(), &context.caller, &request.group_id.into(), heartbeat).await;
    HeartbeatResponse { error_code: heartbeat_code(&result), ..HeartbeatResponse::default() }
}

/// Each member succeeds or fails independently.
pub async fn leave(context: &Context, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let is_single = context.version < BATCHED_LEAVE;
    let leaves: Vec<_> = if is_single {
        vec![Leave { member: member(&request.member_id), instance: None }]
    } else {
        let leave = |identity: &vltava_kafka::messages::leave_group_request::MemberIdentity| Leave {
            member: member(&identity.member_id),
            instance: instance(identity.group_instance_id.clone()),
        };
        request.members.iter().map(leave).collect()
    };
    let group = GroupId::from(request.group_id);
    let id = group.clone();
    let left = groups::ask(context.groups(), &context.caller, Operation::Read, &group, move |turn| {
        let leave = |leave| turn.groups.leave(&mut turn.context, &id, leave, turn.output);
        leaves.iter().map(leave).collect::<Vec<_>>()
    });
    let left = match left.await {
        Ok(left) => left,
        Err(refusal) => {
            return LeaveGroupResponse {
                error_code: errors::code(&refusal),
                ..LeaveGroupResponse::default()
            };
        }
    };
    if is_single {
        let error_code = left.first().map_or(NONE, leave_code);
        return LeaveGroupResponse { error_code, ..LeaveGroupResponse::default() };
    }
    let members = request.members.into_iter().zip(&left).map(|(identity, left)| MemberResponse {
        member_id: identity.member_id,
        group_instance_id: identity.group_instance_id,
        error_code: leave_code(left),
    });
    LeaveGroupResponse { members: members.collect(), ..LeaveGroupResponse::default() }
}

fn leave_code(left: &Result<(), ErrorCode>) -> i16 {
    left.map_or_else(ErrorCode::number, |()| NONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_get_no_error_about_a_loading_group() {
        let refused = |code| Err::<Result<(), ErrorCode>, _>(Refusal::new(code, "now"));
        let loading = refused(ErrorCode::CoordinatorLoadInProgress);
        assert_eq!(
            (sync_code(&loading), heartbeat_code(&loading)),
            (ErrorCode::RebalanceInProgress.number(), NONE)
        );
        let moved = refused(ErrorCode::NotCoordinator);
        let code = ErrorCode::NotCoordinator.number();
        assert_eq!((sync_code(&moved), heartbeat_code(&moved)), (code, code));
    }
}
