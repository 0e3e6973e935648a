//! Requests to other brokers, on connections that are kept open.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use tonic::transport::Channel;
use tonic::{Response, Status};
use vltava_metadata::{Image, TopicImage};
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, NodeId, Refusal};
use vltava_proto::status;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{ListOffsetsRequest, OffsetAnswer, OffsetQuery};
use vltava_transport::Dialer;

use crate::channel;

const LIST_OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);

/// The most relayed calls on one connection. Calls beyond the listener's limit on streams would wait.
const RELAYED_CALLS_MAX: usize = 1000;

pub struct Peers {
    dialer: Dialer,
    /// Has the brokers' addresses.
    image: Arc<ArcSwap<Image>>,
    connections: Mutex<BTreeMap<NodeId, PeerConnections>>,
}

/// The connections to one broker.
#[derive(Default)]
struct PeerConnections {
    address: String,
    own: Option<Channel>,
    /// Separate from `own`, so that the calls of clients cannot use up its streams or its window.
    relays: Vec<Arc<Channel>>,
}

/// A place on a connection for one relayed call. It must be kept until the call ends.
pub struct RelaySlot(Arc<Channel>);

impl RelaySlot {
    pub fn channel(&self) -> Channel {
        Channel::clone(&self.0)
    }
}

impl Peers {
    pub fn new(dialer: Dialer, image: Arc<ArcSwap<Image>>) -> Self {
        Self { dialer, image, connections: Mutex::default() }
    }

    fn with_connections<T>(
        &self,
        node: NodeId,
        select: impl FnOnce(&mut PeerConnections) -> Result<T, tonic::transport::Error>,
    ) -> Result<T, Refusal> {
        let address = channel::broker_address(&self.image.load(), node);
        let address = address.ok_or_else(|| unavailable(node, "its address is not known"))?;
        let mut all = self.connections.locked();
        let connections = all.entry(node).or_default();
        if connections.address != address {
            *connections = PeerConnections { address, ..PeerConnections::default() };
        }
        select(connections).map_err(|error| unavailable(node, &error.to_string()))
    }

    fn own_channel(&self, node: NodeId) -> Result<Channel, Refusal> {
        self.with_connections(node, |peer| match &peer.own {
            Some(channel) => Ok(channel.clone()),
            None => Ok(peer.own.insert(channel::lazy(&self.dialer, &peer.address)?).clone()),
        })
    }

    /// For a call that this broker makes for a client, possibly to itself.
    pub fn relay_slot(&self, node: NodeId) -> Result<RelaySlot, Refusal> {
        self.with_connections(node, |peer| {
            if let Some(channel) = peer.relays.iter().find(|it| Arc::strong_count(it) <= RELAYED_CALLS_MAX) {
                return Ok(RelaySlot(channel.clone()));
            }
            let channel = Arc::new(channel::lazy(&self.dialer, &peer.address)?);
            peer.relays.push(channel.clone());
            Ok(RelaySlot(channel))
        })
    }

    /// Sends a request to another broker, and waits for the response no longer than `timeout`. Fails with the
    /// broker's own error, or with `BROKER_NOT_AVAILABLE` if it does not respond.
    pub async fn request<T, F>(
        &self,
        node: NodeId,
        timeout: Duration,
        request: impl FnOnce(Channel) -> F,
    ) -> Result<T, Refusal>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        Ok(await_response(node, timeout, request(self.own_channel(node)?)).await?.into_inner())
    }

    /// Asks another broker for offsets of partitions that it leads. Returns one result per query, in order.
    pub async fn list_offsets(
        &self,
        leader: NodeId,
        topic: &TopicImage,
        partitions: Vec<OffsetQuery>,
    ) -> Result<Vec<OffsetAnswer>, Refusal> {
        let topic_id = topic.id.to_wire();
        let request =
            ListOffsetsRequest { topic: topic.name.to_string(), partitions, topic_id, ..Default::default() };
        let call = async |channel| LogClient::new(channel).list_offsets(request).await;
        Ok(self.request(leader, LIST_OFFSETS_TIMEOUT, call).await?.partitions)
    }
}

/// Waits for a broker's response, and fails as [`Peers::request`] does.
pub async fn await_response<T>(
    node: NodeId,
    timeout: Duration,
    response: impl Future<Output = Result<T, Status>>,
) -> Result<T, Refusal> {
    match tokio::time::timeout(timeout, response).await {
        Ok(response) => response.map_err(|status| refusal_of(node, &status)),
        Err(_) => Err(unavailable(node, "the request timed out")),
    }
}

fn unavailable(node: NodeId, why: &str) -> Refusal {
    Refusal::new(ErrorCode::BrokerNotAvailable, format!("broker {node} does not answer: {why}"))
}

/// A status without details comes from the connection, not from the broker.
pub fn refusal_of(node: NodeId, status: &Status) -> Refusal {
    match status.details().is_empty() {
        true => unavailable(node, &status::cause_of(status)),
        false => status::refusal_of(status),
    }
}
