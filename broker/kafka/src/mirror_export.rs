//! VltavaExport: the private API by which a standby cluster reads the state of queues and schedules.

use vltava_broker_core::requests::Caller;
use vltava_kafka::messages::vltava_export_request::VltavaExportRequest;
use vltava_kafka::messages::vltava_export_response::VltavaExportResponse;

use super::context::Context;

const MIRROR_CLIENT_PREFIX: &str = "vltava-mirror";

/// Other clients are not told of the API, because they may reject an unknown key. This is not access control.
pub fn is_advertised_to(caller: &Caller) -> bool {
    caller.client_id.as_deref().is_some_and(|id| id.starts_with(MIRROR_CLIENT_PREFIX))
}

pub async fn handle(context: &Context, request: VltavaExportRequest) -> VltavaExportResponse {
    let mut features = context.server.services.features.iter();
    let export = features.find_map(|feature| feature.export(&context.caller, request.body.clone()));
    match export.expect("every broker has the mirroring feature").await {
        Ok(body) => VltavaExportResponse { body, ..VltavaExportResponse::default() },
        Err(refusal) => VltavaExportResponse {
            error_code: refusal.code.number(),
            error_message: Some(refusal.message),
            ..VltavaExportResponse::default()
        },
    }
}
