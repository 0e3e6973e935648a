//! What every page asks each second: whether this node answers, and what it knows without waiting for the others.

use serde::Serialize;
use vltava_model::{ClusterId, ErrorCode};
use vltava_proto::v1::{BrokerMetadata, BrokerState, MetadataResponse};

use crate::login::csrf_token;
use crate::response::{ApiError, Json};
use crate::sessions::ApiRequest;

#[derive(Serialize)]
pub struct Node {
    id: u32,
    /// `None` until a broker has accepted the login.
    cluster: Option<Cluster>,
}

#[derive(Serialize)]
struct Cluster {
    id: String,
    name: Option<String>,
    /// `None` without a login.
    user: Option<String>,
    /// A token is the proxy's to forget.
    can_log_out: bool,
    /// What requests for changes have to send back; `None` if changes are off.
    token: Option<String>,
    /// For `--server`.
    server: String,
    has_controller: bool,
    /// For how long there has been no controller, if that is known.
    stale_ms: Option<u64>,
    brokers: Vec<Broker>,
}

#[derive(Serialize, PartialEq, Debug)]
struct Broker {
    id: u32,
    lost: bool,
    /// It has stopped answering this node, but is not fenced.
    silent: bool,
    drained: bool,
    /// `HOST:PORT` of its console, if it serves one.
    console: Option<String>,
}

/// `/api/node`. Answers at once also while brokers hang, since a page takes silence for the loss of this node.
pub async fn describe(ApiRequest { session, .. }: ApiRequest) -> Result<Json<Node>, ApiError> {
    let known = match session.outline_soon().await {
        Err(error) if error.code() == ErrorCode::SaslAuthenticationFailed => return Err(error.into()),
        // The page's own request shows the error.
        Err(_) => None,
        Ok(known) => known,
    };
    let cluster = known.map(|known| {
        let MetadataResponse { cluster_id, controller_id, brokers, stale_ms, .. } = &known.metadata;
        let others = brokers
            .iter()
            .filter(|it| it.node_id != session.settings.node_id && it.state() == BrokerState::Active);
        let silent = session.pings.silent(others.map(|broker| {
            let (admin, broker) = (session.admin.clone(), broker.clone());
            (broker.node_id, async move { admin.is_answering(&broker).await })
        }));
        Cluster {
            id: ClusterId::from_slice(cluster_id).map(|id| id.to_string()).unwrap_or_default(),
            name: session.settings.cluster_name.clone(),
            user: known.access.logged_in_user().map(str::to_owned),
            can_log_out: session.has_password() && known.access.logged_in_user().is_some(),
            token: session.settings.changes.allows(&known.access).then(|| csrf_token(&known.access)),
            server: session.server(),
            has_controller: controller_id.is_some(),
            stale_ms: *stale_ms,
            brokers: brokers.iter().map(|it| Broker::new(it, silent.contains(&it.node_id))).collect(),
        }
    });
    Ok(Json(Node { id: session.settings.node_id, cluster }))
}

impl Broker {
    fn new(broker: &BrokerMetadata, silent: bool) -> Self {
        let console = broker.endpoints.iter().find(|endpoint| endpoint.listener == "HTTP");
        Self {
            id: broker.node_id,
            lost: broker.state() == BrokerState::Fenced,
            silent,
            drained: broker.is_drained,
            console: console.map(|endpoint| endpoint.address().to_string()),
        }
    }
}
