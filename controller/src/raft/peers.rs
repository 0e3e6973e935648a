//! Asks other controllers for their identity. One persistent connection for each address, separate from
//! Raft's own.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Request, Status};
use vltava_metadata::METADATA_VERSION;
use vltava_model::locking::MutexExt;
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::{
    DescribeClusterRequest, IdentifyRequest, IdentifyResponse, ObserveRequest, ObserveResponse,
};
use vltava_transport::Dialer;

use super::addresses::Addresses;
use super::local_node::LocalNode;
use super::network;

/// How many connections are cached; further addresses get a new connection for each request.
const CHANNELS_MAX: usize = 64;

#[derive(Clone, Debug)]
pub(crate) struct Peers {
    local: Arc<LocalNode>,
    addresses: Arc<Addresses>,
    dialer: Dialer,
    channels: Arc<Mutex<BTreeMap<String, Channel>>>,
}

impl Peers {
    pub(crate) fn new(local: Arc<LocalNode>, addresses: Arc<Addresses>, dialer: Dialer) -> Self {
        Self { local, addresses, dialer, channels: Arc::default() }
    }

    pub(crate) fn local(&self) -> &Arc<LocalNode> {
        &self.local
    }

    pub(crate) fn addresses(&self) -> &Arc<Addresses> {
        &self.addresses
    }

    /// Asks the controller at `address` for its identity.
    ///
    /// # Errors
    /// The call's status; `Unavailable` for a malformed address.
    pub(crate) async fn identify(&self, address: &str, limit: Duration) -> Result<IdentifyResponse, Status> {
        let mut client = ControllerClient::new(self.channel(address)?);
        let request = IdentifyRequest {
            node_id: Some(self.local.voter.node),
            directory_id: self.local.directory().to_wire(),
            cluster_id: self.local.cluster_bytes(),
            address: self.local.address.clone(),
            incarnation_id: self.local.incarnation.to_wire(),
        };
        let mut request = Request::new(request);
        request.set_timeout(limit);
        match tokio::time::timeout(limit, client.identify(request)).await {
            Ok(response) => Ok(response?.into_inner()),
            Err(_) => Err(Status::deadline_exceeded("no answer in time")),
        }
    }

    /// Asks the active controller at `address` to add this one as an observer.
    pub(crate) async fn observe(&self, address: &str, limit: Duration) -> Result<ObserveResponse, Status> {
        let mut client = ControllerClient::new(self.channel(address)?);
        let request = ObserveRequest {
            node_id: self.local.voter.node,
            directory_id: self.local.directory().to_wire(),
            cluster_id: self.local.cluster_bytes(),
            address: self.local.address.clone(),
        };
        match tokio::time::timeout(limit, client.observe(request)).await {
            Ok(response) => Ok(response?.into_inner()),
            Err(_) => Err(Status::deadline_exceeded("no answer in time")),
        }
    }

    /// The cluster's feature level, if the controller at `address` is active and responds.
    pub(crate) async fn feature_level(&self, address: &str, limit: Duration) -> Option<u32> {
        let mut client = AdminClient::new(self.channel(address).ok()?);
        let response = tokio::time::timeout(limit, client.describe_cluster(DescribeClusterRequest {})).await;
        response.ok()?.ok()?.get_ref().features.get(METADATA_VERSION).copied()
    }

    /// Asks concurrently; the responses are in the order of the addresses.
    pub(crate) async fn identify_all(
        &self,
        addresses: Vec<String>,
        limit: Duration,
    ) -> Vec<Result<IdentifyResponse, Status>> {
        let mut requests = JoinSet::new();
        let mut responses: Vec<_> = addresses.iter().map(|_| Err(Status::cancelled("not asked"))).collect();
        for (i, address) in addresses.into_iter().enumerate() {
            let peers = self.clone();
            requests.spawn(async move { (i, peers.identify(&address, limit).await) });
        }
        while let Some(response) = requests.join_next().await {
            if let Ok((i, response)) = response {
                responses[i] = response;
            }
        }
        responses
    }

    /// Makes the next request to `address` use a new connection.
    pub(crate) fn forget_connection(&self, address: &str) {
        self.channels.locked().remove(address);
    }

    fn channel(&self, address: &str) -> Result<Channel, Status> {
        let mut channels = self.channels.locked();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let created = network::channel(&self.dialer, address)
            .map_err(|error| Status::unavailable(format!("`{address}` is not a valid address: {error}")))?;
        if channels.len() < CHANNELS_MAX {
            channels.insert(address.to_owned(), created.clone());
        }
        Ok(created)
    }
}
