//! The services by which a client without a library uses the whole cluster through any one broker.
//!
//! | module | contents |
//! |---|---|
//! | `pubsub` | `PubSub`: the broker produces, or consumes in a group, for the client |
//! | `queue` | `Queue`: the broker is a member of a share group for a worker |
//! | [`relay`] | their calls to leaders and coordinators |

mod pubsub;
mod queue;
pub mod relay;

use std::sync::Arc;

use vltava_broker_core::channel::MAX_MESSAGE_BYTES;
use vltava_broker_core::state::BrokerState;
use vltava_broker_grpc::listener::client_limit;
use vltava_broker_grpc::message_memory::WithMessageMemory;
use vltava_broker_services::feature::BrokerFeature;
use vltava_broker_services::routes::{Audience, GrpcRoutes};
use vltava_node::metrics::Sample;
use vltava_proto::codec::ADMIN_REQUEST_BYTES;
use vltava_proto::pubsub::pub_sub_server::PubSubServer;
use vltava_proto::v1::queue_server::QueueServer;
use vltava_transport::WithResponseGuards;

use self::pubsub::PubSubService;
use self::queue::QueueService;

pub struct GatewayFeature(pub Arc<BrokerState>);

impl BrokerFeature for GatewayFeature {
    fn add_services(&self, routes: &mut GrpcRoutes) {
        let state = &self.0;
        let pubsub = WithMessageMemory {
            service: PubSubServer::new(PubSubService::new(state.clone()))
                .max_decoding_message_size(client_limit(state))
                .max_encoding_message_size(MAX_MESSAGE_BYTES),
            state: state.clone(),
            message_bytes_max: client_limit(state),
        };
        let queue = QueueServer::new(QueueService::new(state.clone()))
            .max_decoding_message_size(ADMIN_REQUEST_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        routes.add(Audience::Clients, WithResponseGuards(queue));
        routes.add(Audience::Clients, WithResponseGuards(pubsub));
    }

    fn samples(&self) -> Vec<Sample> {
        vec![Sample::gauge(
            "vltava_pubsub_memory_bytes",
            "Memory of the records that this broker relays for publishers and subscribers.",
            self.0.memory.relayed_bytes() as f64,
        )]
    }
}
