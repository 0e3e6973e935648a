//! The `Diagnostics` service on a controller: status, metrics, configs and log of its node. Any controller
//! serves it, active or not.

use tonic::{Request, Response, Status};
use vltava_access::Resource;
use vltava_access::grpc::caller_of;
use vltava_model::{ErrorCode, NodeId};
use vltava_node::metrics::visible_series;
use vltava_proto::diagnostics::DiagnosticsHook;
use vltava_proto::status;
use vltava_proto::v1::diagnostics_server::Diagnostics;
use vltava_proto::v1::read_diagnostics_request::Node;
use vltava_proto::v1::{DiagnosticsPart, ReadDiagnosticsRequest, ReadDiagnosticsResponse};

use super::authorisation::{admit, may_see};
use super::refused;

pub(crate) struct DiagnosticsService {
    pub me: NodeId,
    pub read: DiagnosticsHook,
}

#[tonic::async_trait]
impl Diagnostics for DiagnosticsService {
    async fn read_diagnostics(
        &self,
        request: Request<ReadDiagnosticsRequest>,
    ) -> Result<Response<ReadDiagnosticsResponse>, Status> {
        let part = request.get_ref().known_part().map_err(|refusal| refused(&refusal))?;
        admit(&request, part.operation())?;
        let node_id = self.me.get();
        match request.get_ref().node {
            Some(Node::BrokerId(id) | Node::ControllerId(id)) if id != node_id => {
                let text =
                    "a controller responds for its own node only: send this to a broker's GRPC listener";
                Err(status::status(ErrorCode::InvalidRequest, text))
            }
            _ => {
                let mut text = (self.read)(part);
                if part == DiagnosticsPart::Metrics {
                    let sender = caller_of(&request);
                    text = visible_series(&text, |kind, name| may_see(&sender, Resource::named(kind, name)));
                }
                Ok(Response::new(ReadDiagnosticsResponse { node_id, text }))
            }
        }
    }
}
