//! Heartbeat: a member joins a share group, stays in it, or leaves.

use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_groups::groups::{GroupCoordinators, requests as groups, share_requests};
use vltava_coordinator::{GroupId, MemberStatus, ShareHeartbeat};
use vltava_model::{ErrorCode, Refusal, TopicPartition};
use vltava_proto::v1::{ShareHeartbeatRequest, ShareHeartbeatResponse, SharedPartition, SharedPartitions};

use super::messages::{invalid, partition_to_proto};

/// Every description of the group includes it.
pub const CLIENT_ID_MAX: usize = 255;

pub async fn heartbeat(
    groups: &GroupCoordinators,
    caller: &Caller,
    request: ShareHeartbeatRequest,
) -> Result<ShareHeartbeatResponse, Refusal> {
    let group = GroupId::from(request.group_id);
    // Before anything is created for it.
    authorise(caller, Operation::Read, &Resource::Group(group.as_str()))?;
    if request.client_id.len() > CLIENT_ID_MAX {
        return Err(invalid(format!("client_id can have at most {CLIENT_ID_MAX} bytes")));
    }
    if request.client_rack.len() > CLIENT_ID_MAX {
        return Err(invalid(format!("client_rack can have at most {CLIENT_ID_MAX} bytes")));
    }
    let status = match request.member_epoch {
        _ if request.leave => MemberStatus::Leaving,
        0 if request.topics.is_empty() => return Err(invalid("a member that joins must name topics")),
        0 => MemberStatus::Joining,
        epoch => MemberStatus::Member(i32::try_from(epoch).unwrap_or(i32::MAX)),
    };
    let mut caller = caller.clone();
    caller.client_id = Some(request.client_id.into());
    let heartbeat = ShareHeartbeat {
        member: share_requests::member_id(&request.member_id)?,
        status,
        rack: Some(request.client_rack).filter(|rack| !rack.is_empty()).map(Into::into),
        client: groups::client(&caller),
        topics: match request.unsubscribe {
            true => Some(Vec::new()),
            false => {
                (!request.topics.is_empty()).then(|| request.topics.into_iter().map(Into::into).collect())
            }
        },
    };
    if status == MemberStatus::Joining {
        groups.state.require_metadata()?;
        // The first member of any group has the coordinators' topic created.
        groups::coordinator(&groups.state, &caller, &group).await?;
    }
    let response = share_requests::heartbeat(groups, &caller, &group, heartbeat).await?;
    let image = groups.state.image();
    let named = |partition: TopicPartition| {
        let topic = image.topic(partition.topic).ok_or_else(|| {
            Refusal::new(ErrorCode::CoordinatorLoadInProgress, "a topic of the member is being deleted")
        })?;
        Ok(SharedPartition { topic: topic.name.to_string(), ..partition_to_proto(partition) })
    };
    let partitions =
        response.assignment.map(|all| all.into_iter().map(named).collect::<Result<_, Refusal>>());
    Ok(ShareHeartbeatResponse {
        member_epoch: response.epoch.and_then(|epoch| epoch.try_into().ok()).unwrap_or(0),
        heartbeat_interval_ms: response.interval.as_millis().try_into().unwrap_or(u32::MAX),
        assignment: partitions.transpose()?.map(|partitions| SharedPartitions { partitions }),
    })
}
