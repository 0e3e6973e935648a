//! Keeps an upper bound of the assigned ids in the cluster's metadata, where it survives the loss of `_schemas` or
//! of its last records.

use vltava_broker_core::configs;
use vltava_broker_core::requests::{Caller, admin};
use vltava_broker_core::state::BrokerState;
use vltava_model::Refusal;
use vltava_model::configs::table::SCHEMA_REGISTRY_RESERVED_IDS;
use vltava_model::schema_registry::TOPIC;
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget};
use vltava_registry::{ID_SKIP, Registry};

use super::decide;

pub fn current(state: &BrokerState) -> u32 {
    configs::cluster(&state.image(), &state.options).reserved_schema_ids
}

/// Makes the reservation cover the next id of every context.
pub async fn extend(state: &BrokerState, registry: &Registry) -> Result<(), Refusal> {
    raise(state, decide::reservation_above(registry.highest_id_of_any_context())).await
}

/// Precedes a failover. The source may have assigned ids although no copy of `_schemas` has arrived, and a registry that
/// begins here continues above the reservation. A copy of that topic skips ids by itself.
pub async fn skip_unmirrored(state: &BrokerState) -> Result<(), Refusal> {
    if state.image().topic_named(TOPIC).is_some() || current(state) >= ID_SKIP {
        return Ok(());
    }
    raise(state, Registry::default().choose_skip(rand::random())).await
}

async fn raise(state: &BrokerState, needed: u32) -> Result<(), Refusal> {
    if needed <= current(state) {
        return Ok(());
    }
    let request = AlterConfigsRequest {
        target: Some(ConfigTarget { resource: ConfigResource::Cluster.into(), name: String::new() }),
        set: [(SCHEMA_REGISTRY_RESERVED_IDS.name().to_owned(), needed.to_string())].into(),
        ..AlterConfigsRequest::default()
    };
    admin::alter_configs(state, &Caller::node(), request).await.map(drop)
}
