//! The `Diagnostics` service: status, metrics, configs and log of this node, or of another one.

use std::time::Duration;

use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use vltava_broker_core::channel::{self, MAX_MESSAGE_BYTES};
use vltava_broker_core::peers::Route;
use vltava_broker_core::quorum::survey;
use vltava_broker_core::requests::{Caller, Resource, authorise, visibility};
use vltava_broker_core::state::BrokerState;
use vltava_broker_services::services::Services;
use vltava_model::{ErrorCode, NodeId, Refusal};
use vltava_proto::status;
use vltava_proto::v1::diagnostics_client::DiagnosticsClient;
use vltava_proto::v1::diagnostics_server::Diagnostics;
use vltava_proto::v1::read_diagnostics_request::Node;
use vltava_proto::v1::{DiagnosticsPart, ReadDiagnosticsRequest, ReadDiagnosticsResponse};

/// How long to wait for another node.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

pub struct DiagnosticsService {
    services: Services,
}

impl DiagnosticsService {
    pub fn new(services: Services) -> Self {
        Self { services }
    }
}

#[tonic::async_trait]
impl Diagnostics for DiagnosticsService {
    async fn read_diagnostics(
        &self,
        request: Request<ReadDiagnosticsRequest>,
    ) -> Result<Response<ReadDiagnosticsResponse>, Status> {
        unary!(&self.services.state, request, read)
    }
}

async fn read(
    state: &BrokerState,
    caller: &Caller,
    request: ReadDiagnosticsRequest,
) -> Result<ReadDiagnosticsResponse, Refusal> {
    let part = request.known_part()?;
    authorise(caller, part.operation(), &Resource::Cluster)?;
    let node_id = state.node_id.get();
    let mut response = match request.node {
        Some(Node::BrokerId(id)) if id != node_id => {
            let request = ReadDiagnosticsRequest { part: part.into(), node: None };
            let call = async |route: Route| route.diagnostics().read_diagnostics(request).await;
            state.peers.request(NodeId::new(id), PEER_TIMEOUT, call).await
        }
        Some(Node::ControllerId(id)) if id != node_id => read_controller(state, id, part).await,
        _ => Ok(ReadDiagnosticsResponse { node_id, text: (state.options.diagnostics)(part) }),
    }?;
    if part == DiagnosticsPart::Metrics {
        response.text = visibility::visible_metrics(caller, &response.text);
    }
    Ok(response)
}

/// The address comes from the quorum, never from the caller: the request is sent with this node's rights.
async fn read_controller(
    state: &BrokerState,
    id: u32,
    part: DiagnosticsPart,
) -> Result<ReadDiagnosticsResponse, Refusal> {
    let unavailable = |why: &str| {
        Refusal::new(ErrorCode::BrokerNotAvailable, format!("controller {id} does not answer: {why}"))
    };
    let quorum = survey::describe(state).await?;
    let member = quorum.voters.iter().chain(&quorum.observers).find(|member| member.id == id);
    let member = member.ok_or_else(|| unavailable("its address is not known"))?;
    let channel = channel::lazy(&state.options.dialer, &member.address);
    let channel = channel.map_err(|error| unavailable(&error.to_string()))?;
    match tokio::time::timeout(PEER_TIMEOUT, read_remote(channel, part)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        // A status without details comes from the connection, not from the controller.
        Ok(Err(status)) if status.details().is_empty() => Err(unavailable(&status::cause_of(&status))),
        Ok(Err(status)) => Err(status::refusal_of(&status)),
        Err(_) => Err(unavailable("the request timed out")),
    }
}

async fn read_remote(
    channel: Channel,
    part: DiagnosticsPart,
) -> Result<Response<ReadDiagnosticsResponse>, Status> {
    let mut node = DiagnosticsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    node.read_diagnostics(ReadDiagnosticsRequest { part: part.into(), node: None }).await
}
