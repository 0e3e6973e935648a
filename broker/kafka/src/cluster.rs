//! DescribeCluster and UnregisterBroker.

use vltava_broker_core::channel::GRPC;
use vltava_broker_core::requests::admin;
use vltava_kafka::messages::describe_cluster_request::DescribeClusterRequest;
use vltava_kafka::messages::describe_cluster_response::{DescribeClusterBroker, DescribeClusterResponse};
use vltava_kafka::messages::unregister_broker_request::UnregisterBrokerRequest;
use vltava_kafka::messages::unregister_broker_response::UnregisterBrokerResponse;
use vltava_metadata::BrokerState;
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1;

use super::context::Context;
use super::fields;
use super::metadata::BrokerEndpoint;
use super::{authorized_operations, errors};

/// The endpoint type of brokers. Type 2 means controllers, whose addresses this listener does not know.
const BROKERS: i8 = 1;

/// Vltava's own endpoint type, `G` in ASCII, by which the command line discovers the gRPC listeners.
const GRPC_LISTENERS: i8 = 71;

/// As with Metadata, the brokers' addresses need no permission.
pub async fn describe(context: &Context, request: DescribeClusterRequest) -> DescribeClusterResponse {
    let is_grpc = request.endpoint_type == GRPC_LISTENERS;
    if request.endpoint_type != BROKERS && !is_grpc {
        return DescribeClusterResponse {
            error_code: ErrorCode::MismatchedEndpointType.number(),
            error_message: Some("this listener knows brokers' addresses, not controllers'".to_owned()),
            ..DescribeClusterResponse::default()
        };
    }
    let listener: &str = if is_grpc { grpc_listener(context) } else { &context.caller.listener };
    let image = context.state.image();
    let brokers = image.brokers().filter(|broker| request.include_fenced_brokers || !is_fenced(broker.state));
    let brokers = brokers.filter_map(|broker| {
        let BrokerEndpoint { id, host, port, rack } = BrokerEndpoint::new(broker, listener)?;
        Some(DescribeClusterBroker { broker_id: id, host, port, rack, is_fenced: is_fenced(broker.state) })
    });
    DescribeClusterResponse {
        error_message: None,
        endpoint_type: request.endpoint_type,
        cluster_id: match is_grpc {
            // The bytes that the gRPC API has, whatever the text of the id.
            true => context.state.cluster_id().to_string(),
            false => context.state.cluster_id_text(),
        },
        controller_id: fields::node_id(context.state.node_id),
        brokers: brokers.collect(),
        cluster_authorized_operations: match request.include_cluster_authorized_operations {
            true => authorized_operations::for_cluster(&context.caller),
            false => authorized_operations::OMITTED,
        },
        ..DescribeClusterResponse::default()
    }
}

/// The gRPC listener for clients of the Kafka listener `NAME`: `GRPC_NAME` if there is one, and otherwise `GRPC`.
fn grpc_listener(context: &Context) -> &str {
    let paired = format!("{GRPC}_{}", context.caller.listener);
    let listeners = &context.state.options.client_grpc_listeners;
    listeners.iter().find(|name| **name == paired).map_or(GRPC, String::as_str)
}

fn is_fenced(state: BrokerState) -> bool {
    state == BrokerState::Fenced
}

/// Removes the registration of a broker that has left permanently.
pub async fn unregister_broker(
    context: &Context,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let done = match u32::try_from(request.broker_id) {
        Ok(node_id) => {
            let forwarded = v1::UnregisterBrokerRequest { node_id };
            admin::unregister_broker(&context.state, &context.caller, forwarded).await.map(drop)
        }
        Err(_) => Err(Refusal::new(ErrorCode::BrokerIdNotRegistered, "a broker id must not be negative")),
    };
    let (error_code, error_message) = errors::code_and_message(&done);
    UnregisterBrokerResponse { error_code, error_message, ..UnregisterBrokerResponse::default() }
}
