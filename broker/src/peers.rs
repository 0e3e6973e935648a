//! Requests to other brokers, on connections that are kept open.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use tonic::transport::Channel;
use tonic::{Response, Status};
use vltava_metadata::Image;
use vltava_model::{ErrorCode, NodeId, Refusal};
use vltava_proto::status;
use vltava_transport::Dialer;

use crate::channel;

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
        let unavailable = |why: &str| {
            Refusal::new(ErrorCode::BrokerNotAvailable, format!("broker {node} does not answer: {why}"))
        };
        let address = channel::broker_address(&self.image.load(), node);
        let address = address.ok_or_else(|| unavailable("its address is not known"))?;
        let channel = self.channel(node, address).map_err(|error| unavailable(&error.to_string()))?;
        match tokio::time::timeout(timeout, request(channel)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            // A status without details comes from the connection, not from the broker.
            Ok(Err(status)) if status.details().is_empty() => Err(unavailable(&status::cause_of(&status))),
            Ok(Err(status)) => Err(status::refusal_of(&status)),
            Err(_) => Err(unavailable("it takes too long")),
        }
    }
}
