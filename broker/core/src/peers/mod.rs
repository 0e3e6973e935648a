//! The router for calls to other brokers. It keeps their connections open, reports the links that fail, and takes a
//! [detour] over a third broker until a probe succeeds again.
//!
//! Every call is one attempt, because only its caller knows whether it may be repeated: see [`crate::retry`].

pub mod detour;
mod route;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use tonic::transport::{Channel, Uri};
use tonic::{Code, Response, Status};
use vltava_metadata::{Image, TopicImage};
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, NodeId, Refusal};
use vltava_proto::status;
use vltava_proto::v1::{ListOffsetsRequest, OffsetAnswer, OffsetQuery};
use vltava_transport::Dialer;

use self::detour::Lane;
pub use self::route::Route;
use crate::channel;
use crate::links::Links;

const LIST_OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);

/// The most relayed calls on one connection. Calls beyond the listener's limit on streams would wait.
const RELAYED_CALLS_MAX: usize = 1000;

pub struct Peers {
    node_id: NodeId,
    dialer: Dialer,
    /// Has the brokers' addresses.
    image: Arc<ArcSwap<Image>>,
    links: Arc<Links>,
    connections: Mutex<BTreeMap<NodeId, PeerConnections>>,
}

/// The connections to one broker.
#[derive(Default)]
struct PeerConnections {
    address: String,
    own: Vec<Arc<Channel>>,
    relayed: Vec<Arc<Channel>>,
}

/// A place for one call on a connection to the first broker on its way. It must be kept until the call ends.
pub struct Slot {
    destination: NodeId,
    via: Option<NodeId>,
    channel: Arc<Channel>,
    /// `None` on a connection of this broker to itself.
    links: Option<Arc<Links>>,
}

pub struct Reply<T> {
    pub response: Response<T>,
    pub slot: Slot,
}

impl Peers {
    pub fn new(node_id: NodeId, dialer: Dialer, image: Arc<ArcSwap<Image>>, links: Arc<Links>) -> Self {
        Self { node_id, dialer, image, links, connections: Mutex::default() }
    }

    /// Sends a request to a broker, and waits for the response no longer than `timeout`. Fails with the
    /// broker's own error, or with `BROKER_NOT_AVAILABLE` if it does not respond.
    pub async fn request<T, F>(
        &self,
        node: NodeId,
        timeout: Duration,
        call: impl FnOnce(Route) -> F,
    ) -> Result<T, Refusal>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        Ok(self.send(node, self.choose_detour(node), Lane::Own, timeout, call).await?.response.into_inner())
    }

    /// Like [`Self::request`], but passes the request to `local` if `node` is this broker.
    pub async fn dispatch<Q, T, L, F>(
        &self,
        node: NodeId,
        timeout: Duration,
        request: Q,
        local: impl FnOnce(Q) -> L,
        remote: impl FnOnce(Route, Q) -> F,
    ) -> Result<T, Refusal>
    where
        L: Future<Output = Result<T, Refusal>>,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        if node == self.node_id {
            return local(request).await;
        }
        self.request(node, timeout, move |route| remote(route, request)).await
    }

    /// Like [`Self::request`] without a detour: for a test of the link, or for the second leg of a detour.
    pub async fn request_directly<T, F>(
        &self,
        node: NodeId,
        timeout: Duration,
        call: impl FnOnce(Route) -> F,
    ) -> Result<T, Refusal>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        Ok(self.send(node, None, Lane::Own, timeout, call).await?.response.into_inner())
    }

    /// Like [`Self::request`], for a call that this broker makes for a client, possibly to itself. The timeout of
    /// a stream applies until it is open.
    pub async fn relay<T, F>(
        &self,
        node: NodeId,
        timeout: Duration,
        call: impl FnOnce(Route) -> F,
    ) -> Result<Reply<T>, Refusal>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.send(node, self.choose_detour(node), Lane::Relayed, timeout, call).await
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
        let call = async |route: Route| route.log().list_offsets(request).await;
        Ok(self.request(leader, LIST_OFFSETS_TIMEOUT, call).await?.partitions)
    }

    /// Takes a place on a connection to `via`, or to the destination itself.
    pub fn slot(&self, destination: NodeId, via: Option<NodeId>, lane: Lane) -> Result<Slot, Refusal> {
        let node = via.unwrap_or(destination);
        let address = channel::broker_address(&self.image.load(), node);
        let address = address.ok_or_else(|| unavailable(node, "its address is not known"))?;
        let mut all = self.connections.locked();
        let peer = all.entry(node).or_default();
        if peer.address != address {
            *peer = PeerConnections { address, ..PeerConnections::default() };
        }
        let channels = match lane {
            Lane::Own => &mut peer.own,
            Lane::Relayed => &mut peer.relayed,
        };
        let free = channels.iter().find(|it| lane == Lane::Own || Arc::strong_count(it) <= RELAYED_CALLS_MAX);
        let channel = match free.cloned() {
            Some(channel) => channel,
            None => {
                let opened = channel::lazy(&self.dialer, &peer.address);
                let opened = Arc::new(opened.map_err(|error| unavailable(node, &error.to_string()))?);
                channels.push(opened.clone());
                opened
            }
        };
        Ok(Slot { destination, via, channel, links: (node != self.node_id).then(|| self.links.clone()) })
    }

    fn choose_detour(&self, node: NodeId) -> Option<NodeId> {
        detour::choose(&self.image.load(), &self.links, [self.node_id, node])
    }

    async fn send<T, F>(
        &self,
        node: NodeId,
        via: Option<NodeId>,
        lane: Lane,
        timeout: Duration,
        call: impl FnOnce(Route) -> F,
    ) -> Result<Reply<T>, Refusal>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let slot = self.slot(node, via, lane)?;
        let origin = if via.is_some() { detour::origin(node, lane) } else { Uri::default() };
        // Boxed, so that the many callers that wait for something else stay small.
        let responding = Box::pin(call(Route { channel: slot.channel(), origin }));
        match tokio::time::timeout(timeout, responding).await {
            Ok(Ok(response)) => Ok(Reply { response, slot }),
            Ok(Err(status)) => Err(slot.report(&status)),
            Err(_) => {
                // On a detour, the destination is more likely to hang than the third broker.
                if via.is_none() {
                    slot.suspect_link();
                }
                Err(slot.unavailable("the request timed out"))
            }
        }
    }
}

impl Slot {
    pub fn channel(&self) -> Channel {
        Channel::clone(&self.channel)
    }

    /// Converts the call's error, and has the link probed if it may be the cause. A status without details comes
    /// from the connection, not from the broker.
    pub fn report(&self, status: &Status) -> Refusal {
        if !status.details().is_empty() {
            return status::refusal_of(status);
        }
        if !is_unknown_method(status) {
            self.suspect_link();
        }
        self.unavailable(&status::cause_of(status))
    }

    fn suspect_link(&self) {
        if let Some(links) = &self.links {
            links.suspect(self.via.unwrap_or(self.destination));
        }
    }

    fn unavailable(&self, why: &str) -> Refusal {
        match self.via {
            Some(via) => unavailable(self.destination, &format!("{why} (on a detour over broker {via})")),
            None => unavailable(self.destination, why),
        }
    }
}

/// That is how a broker of the previous release responds to a newer call.
fn is_unknown_method(status: &Status) -> bool {
    status.code() == Code::Unimplemented && status.details().is_empty()
}

fn unavailable(node: NodeId, why: &str) -> Refusal {
    Refusal::new(ErrorCode::BrokerNotAvailable, format!("broker {node} does not answer: {why}"))
}
