//! Lists all groups.

use std::sync::Arc;

use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation, Resource, may, visibility};
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::coordinators::listing::{self, ListingPart, RESPONSE_TIMEOUT};
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_broker_groups::groups::{GroupCoordinators, requests as groups};
use vltava_model::{NodeId, Refusal};
use vltava_proto::v1::{ListGroupsRequest, ListGroupsResponse, ListedGroup};

/// Lists the groups that the caller may describe. Fails with `BROKER_NOT_AVAILABLE` without current metadata.
pub async fn list(
    groups: &Arc<GroupCoordinators>,
    caller: &Caller,
    request: ListGroupsRequest,
) -> Result<ListGroupsResponse, Refusal> {
    let mut response = if request.here { list_local(groups).await } else { list_all(groups).await? };
    // Brokers collect the lists of the others with their own permissions.
    if !visibility::is_administrator(caller) && !may(caller, Operation::ClusterAction, &Resource::Cluster) {
        let may_describe =
            |group: &ListedGroup| may(caller, Operation::Describe, &Resource::Group(&group.group_id));
        response.groups.retain(may_describe);
    }
    Ok(response)
}

async fn list_all(groups: &Arc<GroupCoordinators>) -> Result<ListGroupsResponse, Refusal> {
    let ask = |node: NodeId| {
        let groups = groups.clone();
        async move {
            let response = if node == groups.state.node_id {
                list_local(&groups).await
            } else {
                list_remote(&groups.state, node).await?
            };
            Ok::<_, Refusal>(ListingPart { listed: response.groups, covered: response.covered })
        }
    };
    let found = listing::list_cluster(&groups.state, &OFFSETS, ask).await?;
    let covered = found.covered();
    Ok(ListGroupsResponse { groups: found.listed, covered, error: found.missing.map(Into::into) })
}

async fn list_remote(state: &BrokerState, node: NodeId) -> Result<ListGroupsResponse, Refusal> {
    let call = async |route: Route| route.group_admin().list_groups(ListGroupsRequest { here: true }).await;
    state.peers.request(node, RESPONSE_TIMEOUT, call).await
}

async fn list_local(groups: &Arc<GroupCoordinators>) -> ListGroupsResponse {
    let state = &groups.state;
    let mut response = ListGroupsResponse::default();
    for (partition, listed) in groups::ask_each(groups, |turn| turn.groups.list().collect::<Vec<_>>()).await {
        // Partitions that are still loading are left out.
        let Ok(listed) = listed else { continue };
        response.covered.push(partition.get());
        response.groups.extend(listed.into_iter().map(|group| ListedGroup {
            group_id: group.id.to_string(),
            r#type: group.group_type.name().to_owned(),
            state: group.state.to_string(),
            protocol_type: group.protocol_type.to_string(),
            coordinator_id: state.node_id.get(),
        }));
    }
    response
}
