//! `Activity.ListConnections` and `Activity.CloseConnections`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, may};
use vltava_broker_core::state::BrokerState;
use vltava_metadata::BrokerState as RegistrationState;
use vltava_model::{ErrorCode, NodeId, Refusal};
use vltava_node::metrics::are_client_labels_visible;
use vltava_proto::v1::{
    ClientConnection, ClientName, CloseConnectionsRequest, ConnectionFilter, ListConnectionsRequest,
    ListConnectionsResponse,
};
use vltava_transport::{ClientIdentity, OpenConnection};

/// Connections of one broker in a response.
const LISTED_MAX: usize = 10_000;

/// The client metrics of all brokers in a response.
const METRICS_BYTES_MAX: usize = 24 << 20;

/// A user waits for the response; a broker that takes longer is reported as missing.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    List { with_brokers: bool, with_metrics: bool },
    Close,
}

pub async fn list(
    state: &Arc<BrokerState>,
    caller: &Caller,
    request: ListConnectionsRequest,
) -> Result<ListConnectionsResponse, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    let action = Action::List { with_brokers: request.with_brokers, with_metrics: request.with_metrics };
    let mut response = run(state, caller, action, &request.filter.unwrap_or_default(), request.here).await?;
    keep_newest_pushes(&mut response.connections);
    for telemetry in response.connections.iter_mut().filter_map(|it| it.telemetry.as_mut()) {
        let may_describe = |kind, name: &str| may(caller, Operation::Describe, &Resource::named(kind, name));
        telemetry.metrics.retain(|metric| are_client_labels_visible(&metric.labels, may_describe));
    }
    Ok(response)
}

/// A client that changes its connection or broker for telemetry leaves an outdated push on the previous one.
fn keep_newest_pushes(connections: &mut [ClientConnection]) {
    let mut by_age: Vec<_> = connections.iter_mut().filter(|it| it.telemetry.is_some()).collect();
    by_age.sort_by_key(|it| it.telemetry.as_ref().map(|push| push.age_ms));
    let mut instances = BTreeSet::new();
    for connection in by_age {
        // Clients choose their instance ids, and must not hide the metrics of another user.
        let principal = connection.client.as_ref().map(|client| &client.principal);
        connection.telemetry.take_if(|push| !instances.insert((principal, push.instance_id.clone())));
    }
}

pub async fn close(
    state: &Arc<BrokerState>,
    caller: &Caller,
    request: CloseConnectionsRequest,
) -> Result<ListConnectionsResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    let Some(filter) = request.filter.filter(|filter| *filter != ConnectionFilter::default()) else {
        let message = "no connection is named: set a principal, client id, host, port, broker or listener";
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    };
    let response = run(state, caller, Action::Close, &filter, request.here).await?;
    let change = format!("closed {} connections of {}", response.count, filter_text(&filter));
    caller.log_change("CloseConnections", "the cluster", &change);
    Ok(response)
}

async fn run(
    state: &Arc<BrokerState>,
    caller: &Caller,
    action: Action,
    filter: &ConnectionFilter,
    is_local: bool,
) -> Result<ListConnectionsResponse, Refusal> {
    let host = filter.host.as_deref().map(parse_host).transpose()?;
    let is_selected = |node: NodeId| filter.broker_id.is_none_or(|id| id == node.get());
    let mut response = match is_selected(state.node_id) {
        true => run_local(state, caller, action, filter, host),
        false => ListConnectionsResponse::default(),
    };
    let mut tasks = JoinSet::new();
    let is_asked = |node| !is_local && node != state.node_id && is_selected(node);
    for broker in state.image().brokers().filter(|broker| is_asked(broker.node_id)) {
        if broker.state == RegistrationState::Fenced {
            response.missing_brokers.push(broker.node_id.get());
        } else {
            tasks.spawn(run_remote(state.clone(), broker.node_id, action, filter.clone()));
        }
    }
    for result in tasks.join_all().await {
        match result {
            Ok(remote) => {
                response.connections.extend(remote.connections);
                response.count += remote.count;
            }
            Err(node) => response.missing_brokers.push(node.get()),
        }
    }
    response.missing_brokers.sort_unstable();
    Ok(response)
}

fn parse_host(text: &str) -> Result<IpAddr, Refusal> {
    let invalid =
        |_| Refusal::new(ErrorCode::InvalidRequest, "the host of a connection must be an IP address");
    text.parse::<IpAddr>().map(|host| host.to_canonical()).map_err(invalid)
}

/// Fails with the broker's id: the response only says that its part is missing.
async fn run_remote(
    state: Arc<BrokerState>,
    node: NodeId,
    action: Action,
    filter: ConnectionFilter,
) -> Result<ListConnectionsResponse, NodeId> {
    let filter = Some(filter);
    let call = async |route: Route| {
        let mut broker = route.activity();
        match action {
            Action::List { with_brokers, with_metrics } => {
                broker
                    .list_connections(ListConnectionsRequest {
                        here: true,
                        filter,
                        with_brokers,
                        with_metrics,
                    })
                    .await
            }
            Action::Close => broker.close_connections(CloseConnectionsRequest { here: true, filter }).await,
        }
    };
    state.peers.request(node, PEER_TIMEOUT, call).await.map_err(|_| node)
}

fn run_local(
    state: &BrokerState,
    caller: &Caller,
    action: Action,
    filter: &ConnectionFilter,
    host: Option<IpAddr>,
) -> ListConnectionsResponse {
    let mut found = Vec::new();
    for connection in state.open_connections.all() {
        let identity = connection.identity();
        let is_own = caller.open_connection.as_ref().is_some_and(|own| Arc::ptr_eq(own, &connection));
        let is_wanted = match action {
            Action::List { with_brokers, .. } => with_brokers || !identity.is_broker,
            Action::Close => !identity.is_broker && !is_own,
        };
        if is_wanted && matches(filter, host, &connection, &identity) {
            if action == Action::Close {
                connection.close();
            }
            found.push((connection.received_bytes() + connection.sent_bytes(), connection, identity));
        }
    }
    let count = found.len() as u64;
    if action == Action::Close && count > 0 {
        tracing::info!(count, filter = filter_text(filter), "closing connections on request");
    }
    found.sort_by_key(|(bytes, ..)| Reverse(*bytes));
    let listed = found.iter().take(LISTED_MAX);
    let mut room_bytes = match action {
        Action::List { with_metrics: true, .. } if filter.broker_id.is_some() => METRICS_BYTES_MAX,
        Action::List { with_metrics: true, .. } => METRICS_BYTES_MAX / state.image().brokers().count().max(1),
        Action::List { .. } | Action::Close => 0,
    };
    let connections =
        listed.map(|(_, connection, identity)| describe(state, connection, identity, &mut room_bytes));
    ListConnectionsResponse { connections: connections.collect(), count, missing_brokers: Vec::new() }
}

fn matches(
    filter: &ConnectionFilter,
    host: Option<IpAddr>,
    connection: &OpenConnection,
    identity: &ClientIdentity,
) -> bool {
    let is = |wanted: &Option<String>, text: &str| wanted.as_deref().is_none_or(|wanted| wanted == text);
    is(&filter.principal, &identity.principal)
        && is(&filter.client_id, &identity.client_id)
        && is(&filter.listener, &connection.listener)
        && host.is_none_or(|host| connection.address.is_some_and(|address| address.ip() == host))
        && filter.port.is_none_or(|port| connection.address.is_some_and(|it| u32::from(it.port()) == port))
}

fn describe(
    state: &BrokerState,
    connection: &OpenConnection,
    identity: &ClientIdentity,
    room_bytes: &mut usize,
) -> ClientConnection {
    ClientConnection {
        broker_id: state.node_id.get(),
        listener: connection.listener.to_string(),
        client: Some(ClientName {
            principal: identity.principal.to_string(),
            client_id: identity.client_id.to_string(),
            host: connection.address.map(|address| address.ip().to_string()).unwrap_or_default(),
        }),
        port: connection.address.map_or(0, |address| address.port().into()),
        is_broker: identity.is_broker,
        is_encrypted: connection.is_encrypted,
        age_ms: u64::try_from(connection.opened_at.elapsed().as_millis()).unwrap_or(u64::MAX),
        received_bytes: connection.received_bytes(),
        sent_bytes: connection.sent_bytes(),
        telemetry: state.client_metrics.describe(connection.number, room_bytes),
    }
}

/// For logs.
fn filter_text(filter: &ConnectionFilter) -> String {
    let number = |number: Option<u32>| number.map(|number| number.to_string());
    let fields = [
        ("principal", filter.principal.clone()),
        ("client id", filter.client_id.clone()),
        ("host", filter.host.clone()),
        ("port", number(filter.port)),
        ("broker", number(filter.broker_id)),
        ("listener", filter.listener.clone()),
    ];
    let set = fields.into_iter().filter_map(|(name, value)| Some(format!("{name} {:.300}", value?)));
    set.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::ClientTelemetry;

    use super::*;

    #[test]
    fn only_the_newest_push_of_a_users_instance_is_listed() {
        let pushes = [("alice", "a", 900), ("alice", "a", 5), ("alice", "b", 900), ("bob", "a", 1)];
        let mut connections = pushes.map(|(principal, instance, age_ms)| ClientConnection {
            client: Some(ClientName { principal: principal.into(), ..Default::default() }),
            telemetry: Some(ClientTelemetry { instance_id: instance.into(), age_ms, ..Default::default() }),
            ..Default::default()
        });
        keep_newest_pushes(&mut connections);
        assert_eq!(connections.map(|it| it.telemetry.is_some()), [false, true, true, true]);
    }
}
