//! Connects the schema registry's REST API to a broker.

use std::sync::Arc;

use vltava_access::{Caller, ListenerAccess};
use vltava_broker::BrokerHandle;
use vltava_broker_registry::RegistryApi;
use vltava_node::config::{Config, ListenerName, is_loopback};
use vltava_proto::v1::{CallSchemaRegistryRequest, CallSchemaRegistryResponse};
use vltava_registry_api::{Api, ApiOptions, ClusterIdSource, CommandPlanner, Observer};
use vltava_schemas::SchemaEngine;

/// Returns the options for the listener. A broker without one needs the API too: it serves gRPC clients, and may
/// lead `_schemas`.
pub fn install(config: &Config, broker: &BrokerHandle, access: ListenerAccess) -> ApiOptions {
    let registry = broker.schema_registry();
    let engine = Arc::new(SchemaEngine::new());
    let state = registry.state.clone();
    let cluster_id: ClusterIdSource = Arc::new(move || state.known_cluster_id().map(|id| id.to_string()));
    let status = registry.status.clone();
    let observer: Observer = Arc::new(move |operation, code| status.count_request(operation, code));
    let api =
        Arc::new(Api::new(registry.store.clone(), engine.clone(), cluster_id.clone(), observer.clone()));
    registry.install(RegistryApi {
        planner: Box::new(CommandPlanner::new(engine.clone())),
        handler: Box::new(move |caller, request| Box::pin(call(api.clone(), caller, request))),
    });
    // Such a listener is protected only by its address, which any page in a browser on this machine can reach.
    let is_open_on_loopback = config.listeners.get(&ListenerName::SchemaRegistry).is_some_and(is_loopback)
        && !access.needs_login()
        && !access.needs_certificate;
    let hosts =
        is_open_on_loopback.then(|| config.advertised.iter().map(|it| it.address.host.clone()).collect());
    ApiOptions { store: registry.store.clone(), engine, access, hosts, cluster_id, observer }
}

async fn call(
    api: Arc<Api>,
    caller: Caller,
    request: CallSchemaRegistryRequest,
) -> CallSchemaRegistryResponse {
    let response = api.handle(&caller, &request.method, &request.path_and_query, &request.body).await;
    CallSchemaRegistryResponse { status: response.status.into(), body: response.body }
}
