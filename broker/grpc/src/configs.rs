//! Describes configs with the source of each value. A broker's own configs are requested from that broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use vltava_broker_core::configs;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_core::state::BrokerState;
use vltava_metadata::{ConfigTarget, Image};
use vltava_model::{ErrorCode, NodeId, Refusal};
use vltava_proto::v1::{
    self, ConfigDescription, ConfigEntry, DescribeConfigsRequest, DescribeConfigsResponse,
};

/// How long to wait for another broker's configs.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Each target succeeds or fails independently. The request fails if the image is not current: recent changes
/// would appear as unset.
pub async fn describe(
    state: &Arc<BrokerState>,
    caller: &Caller,
    mut request: DescribeConfigsRequest,
) -> Result<DescribeConfigsResponse, Refusal> {
    let image = state.image();
    state.check_current(&image)?;
    let resource = v1::ConfigResource::ClientMetrics.into();
    if request.targets == [v1::ConfigTarget { resource, name: String::new() }] {
        authorise(caller, Operation::DescribeConfigs, &Resource::Cluster)?;
        let subscriptions = image.configs().subscriptions();
        request.targets =
            subscriptions.map(|target| v1::ConfigTarget { resource, name: target.to_proto().1 }).collect();
    }
    let mut targets = Vec::with_capacity(request.targets.len());
    let mut remote: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for requested in request.targets {
        let found = resolve(&image, caller, &requested);
        if let Ok(ConfigTarget::Broker(node)) = found
            && node != state.node_id
        {
            remote.entry(node).or_default().push(targets.len());
        }
        let entries = found.map(|target| configs::describe(&image, &state.options, &target));
        targets.push(description(requested, entries));
    }
    let mut tasks = JoinSet::new();
    for (node, indexes) in remote {
        let remote_targets = indexes.iter().filter_map(|index| targets[*index].target.clone()).collect();
        let state = state.clone();
        tasks.spawn(async move { (indexes, describe_remote(&state, node, remote_targets).await) });
    }
    while let Some(joined) = tasks.join_next().await {
        let (indexes, result) = joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        for (at, index) in indexes.into_iter().enumerate() {
            targets[index] = match &result {
                Ok(descriptions) => descriptions[at].clone(),
                Err(refusal) => {
                    description(targets[index].target.take().unwrap_or_default(), Err(refusal.clone()))
                }
            };
        }
    }
    Ok(DescribeConfigsResponse { targets })
}

fn description(target: v1::ConfigTarget, entries: Result<Vec<ConfigEntry>, Refusal>) -> ConfigDescription {
    let target = Some(target);
    match entries {
        Ok(entries) => ConfigDescription { target, entries, error: None },
        Err(refusal) => ConfigDescription { target, entries: Vec::new(), error: Some(refusal.into()) },
    }
}

/// Resolves a target, and checks that the caller may describe its configs.
fn resolve(image: &Image, caller: &Caller, requested: &v1::ConfigTarget) -> Result<ConfigTarget, Refusal> {
    let target = ConfigTarget::from_proto(requested.resource, &requested.name)
        .map_err(|fault| Refusal::new(ErrorCode::InvalidRequest, fault.to_string()))?;
    let resource = match &target {
        ConfigTarget::Topic(name) => Resource::Topic(name),
        ConfigTarget::Broker(_) | ConfigTarget::Cluster | ConfigTarget::ClientMetrics(_) => Resource::Cluster,
        ConfigTarget::Group(id) => Resource::Group(id),
    };
    authorise(caller, Operation::DescribeConfigs, &resource)?;
    match &target {
        ConfigTarget::Topic(name) if image.topic_named(name).is_none() => Err(Refusal::unknown_topic(name)),
        ConfigTarget::Broker(node) if image.broker(*node).is_none() => {
            let message = format!("no broker {node} is registered");
            Err(Refusal::new(ErrorCode::BrokerIdNotRegistered, message))
        }
        _ => Ok(target),
    }
}

/// Returns one description per target.
async fn describe_remote(
    state: &BrokerState,
    node: NodeId,
    targets: Vec<v1::ConfigTarget>,
) -> Result<Vec<ConfigDescription>, Refusal> {
    let unknown = |why: &str| {
        let message = format!("only broker {node} knows its configs: {why}");
        Refusal::new(ErrorCode::BrokerNotAvailable, message)
    };
    let count = targets.len();
    let call = async |route: Route| route.admin().describe_configs(DescribeConfigsRequest { targets }).await;
    let response = state.peers.request(node, PEER_TIMEOUT, call).await;
    let response = response.map_err(|refusal| unknown(&refusal.message))?;
    if response.targets.len() == count {
        Ok(response.targets)
    } else {
        Err(unknown("its response is incomplete"))
    }
}
