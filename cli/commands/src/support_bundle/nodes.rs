//! Status, metrics, configs and log of each node for a support bundle.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use vltava_client::{Admin, ClientError};
use vltava_model::{ErrorCode, NodeId};
use vltava_proto::v1::read_diagnostics_request::Node;
use vltava_proto::v1::{DiagnosticsPart, ReadDiagnosticsRequest, ReadDiagnosticsResponse};

use super::bundle::Bundle;
use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult};

/// Nodes that are asked at the same time.
const CONCURRENCY: usize = 16;

const PARTS: [(DiagnosticsPart, &str); 4] = [
    (DiagnosticsPart::Status, "status.json"),
    (DiagnosticsPart::Metrics, "metrics.txt"),
    (DiagnosticsPart::Configs, "configs.properties"),
    (DiagnosticsPart::Log, "log.txt"),
];

/// A way to a node: the server to ask, and for whom unless for itself.
struct Route {
    address: String,
    node: Option<Node>,
}

impl Route {
    fn direct(address: &str) -> Self {
        Self { address: address.to_owned(), node: None }
    }

    async fn read(
        &self,
        admin: &Admin,
        part: DiagnosticsPart,
    ) -> Result<ReadDiagnosticsResponse, ClientError> {
        admin
            .read_diagnostics(&self.address, ReadDiagnosticsRequest { part: part.into(), node: self.node })
            .await
    }
}

/// Asks the servers of the command, the brokers in the metadata, and the members of the quorum. Each of these
/// may be unknown to the others, when a node has not joined or there is no quorum.
pub async fn collect(context: &Context) -> CliResult<Bundle> {
    let client = client::connect(context)?;
    let admin = &client::admin_of(client.clone(), context);
    let identify = async |server: &String| Route::direct(server).read(admin, DiagnosticsPart::Status).await;
    // The errors of the last two are those of `brokers.json` and `quorum.json`, and are reported there.
    let (servers, metadata, quorum) = tokio::join!(
        join_all(context.servers.iter().map(identify)),
        client.refresh(&[]),
        admin.describe_quorum()
    );

    let mut routes: BTreeMap<u32, Vec<Route>> = BTreeMap::new();
    let mut silent = Vec::new();
    let mut relay = None;
    for (address, status) in context.servers.iter().zip(servers) {
        match status {
            Ok(status) => {
                routes.entry(status.node_id).or_default().push(Route::direct(address));
                relay.get_or_insert(address);
            }
            Err(error) => silent.push((address, error)),
        }
    }
    let brokers = metadata.iter().flat_map(|metadata| &metadata.brokers).map(|broker| {
        (broker.node_id, Node::BrokerId(broker.node_id), client.broker_address(NodeId::new(broker.node_id)))
    });
    let members = quorum.iter().flat_map(|quorum| quorum.voters.iter().chain(&quorum.observers));
    let controllers = members.map(|it| (it.id, Node::ControllerId(it.id), Some(it.address.clone())));
    let known: Vec<_> = brokers.chain(controllers).collect();
    // Through a broker first: users often reach only some nodes, and may not log in on controllers.
    for (id, node, _) in &known {
        let relayed = relay.map(|address| Route { address: address.clone(), node: Some(*node) });
        routes.entry(*id).or_default().extend(relayed);
    }
    for (id, _, address) in &known {
        routes.entry(*id).or_default().extend(address.as_deref().map(Route::direct));
    }

    let nodes =
        stream::iter(&routes).map(|(id, routes)| collect_node(admin, *id, routes)).buffered(CONCURRENCY);
    let mut bundle: Bundle = nodes.collect::<Vec<_>>().await.into_iter().collect();
    for (address, error) in silent {
        if !known.iter().any(|(_, _, known)| known.as_ref() == Some(address)) {
            bundle.missing.push((format!("the node at {address}"), error.into()));
        }
    }
    Ok(bundle)
}

/// Takes the first route that leads to the node.
async fn collect_node(admin: &Admin, id: u32, routes: &[Route]) -> Bundle {
    let mut bundle = Bundle::default();
    let mut first_error = None;
    for route in routes {
        let results = join_all(PARTS.map(|(part, _)| route.read(admin, part))).await;
        if !results.iter().flatten().any(|response| response.node_id == id) {
            // That a controller relays nothing says nothing about the node.
            let error = results.into_iter().find_map(Result::err);
            first_error = first_error.or(error.filter(|error| error.code() != ErrorCode::InvalidRequest));
            continue;
        }
        for ((_, name), result) in PARTS.into_iter().zip(results) {
            let path = format!("nodes/{id}/{name}");
            match result {
                Ok(response) => _ = bundle.files.insert(path, response.text.into_bytes()),
                Err(error) => bundle.missing.push((path, error.into())),
            }
        }
        return bundle;
    }
    let error =
        first_error.map_or_else(|| CliError::failed("no address of this node is known"), CliError::from);
    bundle.missing.push((format!("nodes/{id}"), error));
    bundle
}
