//! RepairBroker: an operator's decisions about the replicas of one broker.

use std::sync::Arc;
use std::time::Duration;

use tonic::Request;
use vltava_broker_core::peers::Route;
use vltava_broker_core::quorum::damage::elect_halted;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_core::shard::command::Command;
use vltava_broker_core::state::BrokerState;
use vltava_model::{ErrorCode, NodeId, Refusal};
use vltava_proto::v1::{BrokerRepair, RepairBrokerRequest, RepairBrokerResponse};
use vltava_threads::{joined, offload};

use crate::forwarding;

/// The other broker may delete large replicas before it responds.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn repair(
    state: &Arc<BrokerState>,
    caller: &Caller,
    request: Request<RepairBrokerRequest>,
) -> Result<RepairBrokerResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    state.check_metadata(&state.image())?;
    let is_forwarded = forwarding::is_forwarded(&request);
    let request = request.into_inner();
    let node = NodeId::new(request.broker_id);
    let replicas = if node == state.node_id {
        u32::try_from(repair_here(state, &request).await?).unwrap_or(u32::MAX)
    } else {
        let forwarded = forwarding::to_broker(state, node, is_forwarded, request.clone())?;
        let call = async |route: Route| route.condition().repair_broker(forwarded).await;
        state.peers.request(node, FORWARD_TIMEOUT, call).await?.replicas
    };
    let change = match request.repair() {
        BrokerRepair::WaiveRebuild => format!("rebuild of {replicas} replicas waived"),
        BrokerRepair::ReleaseReplicas => format!("{replicas} halted replicas of {} released", request.topic),
        BrokerRepair::ElectReplicas => format!("{replicas} halted replicas of {} elected", request.topic),
        BrokerRepair::RemoveUnknownData | BrokerRepair::Unspecified => {
            format!("{replicas} unknown replicas removed")
        }
    };
    caller.log_change("repair_broker", &format!("broker {node}"), &change);
    Ok(RepairBrokerResponse { replicas })
}

async fn repair_here(state: &Arc<BrokerState>, request: &RepairBrokerRequest) -> Result<usize, Refusal> {
    match request.repair() {
        BrokerRepair::WaiveRebuild => Ok(state.lost_replicas.waive(&state.image(), state.node_id)),
        BrokerRepair::ReleaseReplicas | BrokerRepair::ElectReplicas => release(state, request).await,
        BrokerRepair::RemoveUnknownData => {
            let directories = state.directories.clone();
            joined(offload(move || directories.remove_unknown())).await.map_err(|error| {
                Refusal::new(
                    ErrorCode::KafkaStorageError,
                    format!("cannot remove all unknown replicas: {error}"),
                )
            })
        }
        BrokerRepair::Unspecified => Err(Refusal::new(ErrorCode::InvalidRequest, "unknown kind of repair")),
    }
}

async fn release(state: &BrokerState, request: &RepairBrokerRequest) -> Result<usize, Refusal> {
    let image = state.image();
    let topic = image.topic_named(&request.topic).ok_or_else(|| {
        Refusal::new(ErrorCode::UnknownTopicOrPartition, format!("topic {} does not exist", request.topic))
    })?;
    let mut halted = state.halted.current(&image);
    halted.retain(|of| {
        of.topic == topic.id && request.partition.is_none_or(|index| index == of.partition.get())
    });
    if request.repair() == BrokerRepair::ElectReplicas {
        elect_halted(state, &image, &halted)
            .await
            .map_err(|status| vltava_proto::status::refusal_of(&status))?;
        return Ok(halted.len());
    }
    for handle in halted.iter().filter_map(|of| state.partition(*of)) {
        let partition = handle.partition();
        state.halted.release(partition);
        handle.send_waiting(Command::Release { partition }).await;
    }
    Ok(halted.len())
}
