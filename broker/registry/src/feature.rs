//! Registers the schema registry with a broker.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use vltava_broker_core::channel::MAX_MESSAGE_BYTES;
use vltava_broker_services::feature::BrokerFeature;
use vltava_broker_services::routes::{Audience, GrpcRoutes};
use vltava_node::metrics::Sample;
use vltava_proto::v1::BrokerCondition;
use vltava_proto::v1::schema_registry_peer_server::SchemaRegistryPeerServer;
use vltava_proto::v1::schema_registry_server::SchemaRegistryServer;

use crate::SchemaRegistry;
use crate::service::SchemaRegistryService;

/// Above the limit of the REST API, which has the better error message.
const REQUEST_BYTES_MAX: usize = 8 << 20;

pub struct RegistryFeature(pub Arc<SchemaRegistry>);

impl BrokerFeature for RegistryFeature {
    fn add_services(&self, routes: &mut GrpcRoutes) {
        let registry = SchemaRegistryServer::new(SchemaRegistryService(self.0.clone()))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let peer = SchemaRegistryPeerServer::new(SchemaRegistryService(self.0.clone()))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        routes.add(Audience::Clients, registry);
        routes.add(Audience::Brokers, peer);
    }

    fn tasks(&self) -> Vec<BoxFuture<'static, ()>> {
        vec![Box::pin(self.0.clone().run())]
    }

    fn samples(&self) -> Vec<Sample> {
        self.0.status.samples(&self.0.state).into_iter().collect()
    }

    fn report(&self, condition: &mut BrokerCondition) {
        condition.schema_registry_error = self.0.status.problem(&self.0.state).unwrap_or_default();
    }
}
