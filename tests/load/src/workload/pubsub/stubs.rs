//! Generated stubs for several brokers, which stand in for a load balancer, and their streams.

use std::error::Error;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};
use vltava_proto::pubsub::pub_sub_client::PubSubClient;
use vltava_proto::pubsub::subscribe_request::Action;
use vltava_proto::pubsub::{
    AcknowledgeOffset, Join, PublishRequest, PublishResponse, SubscribeRequest, SubscribeResponse,
};

/// Also the timeout of a ping, and of connecting.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(4);

pub struct Stubs(Vec<PubSubClient<Channel>>);

impl Stubs {
    /// `servers` is `HOST:PORT` of plaintext listeners, comma-separated. Must be called within a runtime.
    pub fn new(servers: &str) -> Self {
        let stubs = servers.split(',').map(|server| {
            let endpoint = Endpoint::from_shared(format!("http://{server}"))
                .expect("the harness gives valid addresses")
                .connect_timeout(KEEPALIVE_INTERVAL)
                .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
                .keep_alive_timeout(KEEPALIVE_INTERVAL)
                .keep_alive_while_idle(true);
            PubSubClient::new(vltava_transport::connect_lazy(&endpoint))
        });
        Self(stubs.collect())
    }

    pub fn pick(&self, random: &mut StdRng) -> PubSubClient<Channel> {
        self.0[random.random_range(0..self.0.len())].clone()
    }
}

/// A status with a source comes from the connection, and tonic reports an expired deadline as `CANCELLED`.
pub(super) fn is_temporary(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
        || status.source().is_some()
}

/// Sends all requests on one stream without waiting, and collects the responses.
pub async fn publish_on_stream(
    mut stub: PubSubClient<Channel>,
    requests: Vec<PublishRequest>,
) -> Result<Vec<PublishResponse>, Status> {
    let mut stream = stub.publish_stream(tokio_stream::iter(requests)).await?.into_inner();
    let mut responses = Vec::new();
    while let Some(message) = stream.message().await? {
        responses.extend(message.responses);
    }
    Ok(responses)
}

/// A `Subscribe` stream. Dropping it closes the sending side.
pub struct Subscription {
    responses: Streaming<SubscribeResponse>,
    /// The broker's flow control bounds the acknowledgements.
    requests: mpsc::UnboundedSender<SubscribeRequest>,
}

impl Subscription {
    pub async fn open(mut stub: PubSubClient<Channel>, join: Join) -> Result<Self, Status> {
        let (requests, receiver) = mpsc::unbounded_channel();
        requests.send(SubscribeRequest { action: Some(Action::Join(join)) }).expect("the receiver exists");
        let responses = stub.subscribe(UnboundedReceiverStream::new(receiver)).await?.into_inner();
        Ok(Self { responses, requests })
    }

    /// Waits for the next response that is not a heartbeat. It is safe to cancel.
    pub async fn receive(&mut self) -> Result<SubscribeResponse, Status> {
        while let Some(response) = self.responses.message().await? {
            if response.delivery_id != 0 || !response.notices.is_empty() {
                return Ok(response);
            }
        }
        Err(Status::internal("the stream ended with OK although the member did not leave"))
    }

    pub fn acknowledge(&self, delivery_id: u64) {
        self.send(Action::Acknowledge(delivery_id));
    }

    /// Acknowledges the delivery's partition up to and including this offset.
    pub fn acknowledge_offset(&self, delivery: &SubscribeResponse, offset: u64) {
        let topic = delivery.topic.clone();
        self.send(Action::AcknowledgeOffset(AcknowledgeOffset {
            topic,
            partition: delivery.partition,
            offset,
        }));
    }

    fn send(&self, action: Action) {
        // If the stream has ended, the next read returns its status.
        let _ = self.requests.send(SubscribeRequest { action: Some(action) });
    }

    /// Leaves the group, without acknowledging further deliveries.
    pub async fn leave(mut self) -> Result<(), Status> {
        drop(self.requests);
        while self.responses.message().await?.is_some() {}
        Ok(())
    }
}
