//! The features of a broker. Only this list knows all of them.

use std::sync::Arc;

use vltava_broker_core::state::BrokerState;
use vltava_broker_gateway::GatewayFeature;
use vltava_broker_mirroring::MirroringFeature;
use vltava_broker_registry::{RegistryFeature, SchemaRegistry};
use vltava_broker_services::feature::BrokerFeature;
use vltava_broker_services::services::Services;
use vltava_broker_tiering::TieringFeature;

pub(crate) fn services(state: &Arc<BrokerState>, registry: Arc<SchemaRegistry>) -> Services {
    let services = Services::new(state.clone());
    let features: [Box<dyn BrokerFeature>; 4] = [
        Box::new(GatewayFeature(state.clone())),
        Box::new(RegistryFeature(registry)),
        Box::new(TieringFeature::new(&services)),
        Box::new(MirroringFeature::new(&services)),
    ];
    Services { features: Arc::new(features), ..services }
}
