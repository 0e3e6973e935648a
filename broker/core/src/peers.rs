//! Requests to other brokers, on connections that are kept open.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use tonic::transport::Channel;
use tonic::{Response, Status};
use vltava_metadata::{Image, TopicImage};
use vltava_model::{ErrorCode, NodeId, Refusal};
use vltava_proto::status;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{ListOffsetsRequest, OffsetAnswer, OffsetQuery};
use vltava_transport::Dialer;

use crate::channel;

const LIST_OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Peers {
    dialer: Dialer,
    /// Has the brokers' addresses.
    image: Arc<ArcSwap<Image>>,
    /// Each with the address that it connects to.
    channels: Mutex<BTreeMap<NodeId, (String, Channel)>>,
}

impl Peers {
    pub fn new(dialer: Dialer, image: Arc<ArcSwap<Image>>) -> Self {
        Self { dialer, image, channels: Mutex::default() }
    }

    fn channel(&self, node: NodeId, address: String) -> Result<Channel, tonic::transport::Error> {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((at, channel)) = channels.get(&node)
            && *at == address
        {
            return Ok(channel.clone());
        }
        let channel = channel::lazy(&self.dialer, &address)?;
        channels.insert(node, (address, channel.clone()));
        Ok(channel)
    }

    /// For a stream to a broker, which may be this one.
    pub fn stream_channel(&self, node: NodeId) -> Result<Channel, Refusal> {
        let address = channel::broker_address(&self.image.load(), node);
        let address = address.ok_or_else(|| unavailable(node, "its address is not known"))?;
        self.channel(node, address).map_err(|error| unavailable(node, &error.to_string()))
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
        match tokio::time::timeout(timeout, request(self.stream_channel(node)?)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(refusal_of(node, &status)),
            Err(_) => Err(unavailable(node, "the request timed out")),
        }
    }

    /// Asks another broker for offsets of partitions that it leads. Returns one result per query, in order.
    pub async fn list_offsets(
        &self,
        leader: NodeId,
        topic: &TopicImage,
        partitions: Vec<OffsetQuery>,
    ) -> Result<Vec<OffsetAnswer>, Refusal> {
        let topic_id = topic.id.to_bytes().to_vec().into();
        let request =
            ListOffsetsRequest { topic: topic.name.to_string(), partitions, topic_id, ..Default::default() };
        let call = async |channel| LogClient::new(channel).list_offsets(request).await;
        Ok(self.request(leader, LIST_OFFSETS_TIMEOUT, call).await?.partitions)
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
