//! The consumer group services: `GroupAdmin` for administrators, `GroupPeer` for other brokers.
//!
//! | module | contents |
//! |---|---|
//! | [`list`] | all groups of the cluster |
//! | [`describe`] | one group with its members, offsets and lag |
//! | [`offsets`] | changes committed offsets |

pub mod describe;
pub mod list;
pub mod offsets;
mod saved_states;

use std::sync::Arc;

use tonic::{Request, Response, Status};
use vltava_broker_core::requests::backlog::{self, Backlog, Query};
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_groups::groups::job::Turn;
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_broker_groups::groups::{GroupCoordinators, consumed, requests as groups, share_requests};
use vltava_broker_queues::queues::{self, Queues};
use vltava_coordinator::GroupId;
use vltava_model::{ErrorCode, Refusal, TopicId};
use vltava_proto::status;
use vltava_proto::v1::group_admin_server::GroupAdmin;
use vltava_proto::v1::group_peer_server::GroupPeer;
use vltava_proto::v1::*;

use super::caller_of;

#[derive(Clone)]
pub struct GroupService {
    groups: Arc<GroupCoordinators>,
    queues: Arc<Queues>,
}

impl GroupService {
    pub fn new(queues: Arc<Queues>) -> Self {
        Self { groups: queues.groups.clone(), queues }
    }
}

#[tonic::async_trait]
impl GroupAdmin for GroupService {
    async fn list_groups(
        &self,
        request: Request<ListGroupsRequest>,
    ) -> Result<Response<ListGroupsResponse>, Status> {
        unary!(&self.groups, request, list::list)
    }

    async fn describe_group(
        &self,
        request: Request<DescribeGroupRequest>,
    ) -> Result<Response<DescribeGroupResponse>, Status> {
        unary!(&self.queues, request, describe::describe)
    }

    async fn alter_group_offsets(
        &self,
        request: Request<AlterGroupOffsetsRequest>,
    ) -> Result<Response<AlterGroupOffsetsResponse>, Status> {
        unary!(&self.groups, request, offsets::alter)
    }

    async fn delete_group_offsets(
        &self,
        request: Request<DeleteGroupOffsetsRequest>,
    ) -> Result<Response<DeleteGroupOffsetsResponse>, Status> {
        unary!(&self.groups, request, offsets::delete)
    }

    async fn delete_group(
        &self,
        request: Request<DeleteGroupRequest>,
    ) -> Result<Response<DeleteGroupResponse>, Status> {
        unary!(&self.groups, request, delete)
    }
}

#[tonic::async_trait]
impl GroupPeer for GroupService {
    async fn measure_backlogs(
        &self,
        request: Request<MeasureBacklogsRequest>,
    ) -> Result<Response<MeasureBacklogsResponse>, Status> {
        authorise(&caller_of(&request), Operation::ClusterAction, &Resource::Cluster)
            .map_err(status::from_refusal)?;
        let queries =
            request.into_inner().partitions.iter().map(Query::from_proto).collect::<Option<Vec<_>>>();
        let queries = queries
            .ok_or_else(|| status::status(ErrorCode::InvalidRequest, "a topic id must be 16 bytes"))?;
        let partitions = backlog::measure_local(&self.groups.state, queries)
            .await
            .into_iter()
            .map(Backlog::to_proto)
            .collect();
        Ok(Response::new(MeasureBacklogsResponse { partitions }))
    }

    async fn list_committed(
        &self,
        request: Request<ListCommittedRequest>,
    ) -> Result<Response<ListCommittedResponse>, Status> {
        authorise(&caller_of(&request), Operation::ClusterAction, &Resource::Cluster)
            .map_err(status::from_refusal)?;
        let ListCommittedRequest { group_ids, topic_ids } = request.into_inner();
        let topics = topic_ids.iter().map(|id| TopicId::from_slice(id)).collect::<Option<Vec<_>>>();
        let topics =
            topics.ok_or_else(|| status::status(ErrorCode::InvalidRequest, "a topic id must be 16 bytes"))?;
        let found =
            consumed::list_local(&self.groups, group_ids.into_iter().map(GroupId::from), &topics).await;
        Ok(Response::new(ListCommittedResponse {
            groups: found.into_iter().map(consumed::to_proto).collect(),
        }))
    }

    async fn load_share_state(
        &self,
        request: Request<LoadShareStateRequest>,
    ) -> Result<Response<LoadShareStateResponse>, Status> {
        unary!(&self.groups, request, share_requests::load_state_here)
    }

    async fn store_share_state(
        &self,
        request: Request<StoreShareStateRequest>,
    ) -> Result<Response<StoreShareStateResponse>, Status> {
        unary!(&self.groups, request, share_requests::store_state_here)
    }

    async fn describe_queues(
        &self,
        request: Request<DescribeQueuesRequest>,
    ) -> Result<Response<DescribeQueuesResponse>, Status> {
        authorise(&caller_of(&request), Operation::ClusterAction, &Resource::Cluster)
            .map_err(status::from_refusal)?;
        let queues = queues::status::local(&self.queues, &request.into_inner().group_id.into()).await;
        Ok(Response::new(DescribeQueuesResponse { queues }))
    }
}

/// The error for a group that has neither members nor offsets.
fn unknown(group: &GroupId) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, format!("there is no group '{group}'"))
}

/// As [`groups::ask`], for a group that may not exist: without `__consumer_offsets` no broker coordinates
/// any. Fails with `GROUP_ID_NOT_FOUND` then, or with `BROKER_NOT_AVAILABLE` if the metadata may be stale.
pub async fn query_existing<T: Send + 'static>(
    groups: &GroupCoordinators,
    caller: &Caller,
    operation: Operation,
    group: &GroupId,
    act: impl FnOnce(&mut Turn<'_>) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let state = &groups.state;
    let result = groups::ask(groups, caller, operation, group, act).await;
    let image = state.image();
    match result {
        Err(refusal) if refusal.code == ErrorCode::NotCoordinator && OFFSETS.find(&image).is_none() => {
            state.check_current(&image)?;
            Err(unknown(group))
        }
        result => result,
    }
}

/// Deletes a group without members.
async fn delete(
    groups: &Arc<GroupCoordinators>,
    caller: &Caller,
    request: DeleteGroupRequest,
) -> Result<DeleteGroupResponse, Refusal> {
    let group = GroupId::from(request.group_id);
    let id = group.clone();
    let deleted = query_existing(groups, caller, Operation::Delete, &group, move |turn| {
        turn.groups.delete_group(&id, turn.output).map_err(|code| match code {
            ErrorCode::NonEmptyGroup => offsets::non_empty_group(turn.groups, &id),
            ErrorCode::GroupIdNotFound => unknown(&id),
            code => Refusal::new(code, format!("group '{id}' can't be deleted")),
        })
    });
    deleted.await??;
    caller.log_change("delete_group", &Resource::Group(group.as_str()).to_string(), "deleted");
    Ok(DeleteGroupResponse {})
}
