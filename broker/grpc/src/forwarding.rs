//! Passes an administrator's request on to the one broker that it is for.

use tonic::Request;
use tonic::metadata::MetadataValue;
use vltava_broker_core::state::BrokerState;
use vltava_metadata::BrokerState as RegistrationState;
use vltava_model::{ErrorCode, NodeId, Refusal};

/// This header prevents a loop if a broker has taken over another's address.
const FORWARDED: &str = "vltava-forwarded";

pub(crate) fn is_forwarded<T>(request: &Request<T>) -> bool {
    request.metadata().contains_key(FORWARDED)
}

/// The request to send to another broker, if that one is running.
pub(crate) fn to_broker<T>(
    state: &BrokerState,
    node: NodeId,
    is_forwarded: bool,
    message: T,
) -> Result<Request<T>, Refusal> {
    let Some(registration) = state.image().broker(node).map(|broker| broker.state) else {
        return Err(Refusal::new(
            ErrorCode::BrokerIdNotRegistered,
            format!("broker {node} is not registered"),
        ));
    };
    if is_forwarded || registration == RegistrationState::Fenced {
        return Err(Refusal::new(ErrorCode::BrokerNotAvailable, format!("broker {node} is not running")));
    }
    let mut request = Request::new(message);
    request.metadata_mut().insert(FORWARDED, MetadataValue::from_static("1"));
    Ok(request)
}
