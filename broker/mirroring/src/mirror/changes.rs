//! Sends the changes of a mirror to the controller.

use vltava_broker_core::requests::Caller;
use vltava_broker_core::state::BrokerState;
use vltava_model::{MetadataOffset, Refusal};
use vltava_proto::v1::change_mirror_request::Change;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::{ChangeMirrorRequest, ChangeMirrorResponse};

/// Makes a change with this node's permissions, and waits until it is visible here.
pub async fn change(
    state: &BrokerState,
    name: &str,
    change: Change,
) -> Result<ChangeMirrorResponse, Refusal> {
    let request = ChangeMirrorRequest { name: name.to_owned(), validate_only: false, change: Some(change) };
    let call = |channel, request| async move { ControllerClient::new(channel).change_mirror(request).await };
    let response = state.controller.forward(&Caller::node(), &request, call).await?;
    state.wait_for_metadata(MetadataOffset::new(response.metadata_offset)).await;
    Ok(response)
}
