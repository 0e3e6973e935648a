//! Calls that this broker makes to leaders and coordinators for clients of `Queue` and `PubSub`.
//!
//! They use the same services as direct clients. This broker checks
//! the client's permissions and quotas itself, because the other one may see only the node.

use std::sync::Arc;
use std::time::Duration;

use tonic::{Request, Response, Status, Streaming};
use vltava_access::grpc::on_behalf;
use vltava_broker_core::peers::{Reply, Route, Slot};
use vltava_broker_core::requests::{Caller, Operation, TopicRef, target};
use vltava_broker_core::state::BrokerState;
use vltava_broker_grpc::await_metadata;
use vltava_metadata::TopicImage;
use vltava_model::topic_name::MAX_TOPIC_NAME_LEN;
use vltava_model::{ErrorCode, NodeId, Refusal};

/// How long a broker may take to accept a stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// The responses of a stream to a broker, which may be this one.
pub struct RelayedStream<T> {
    pub node: NodeId,
    responses: Streaming<T>,
    slot: Slot,
}

impl<T> RelayedStream<T> {
    pub async fn open<F: Future<Output = Result<Response<Streaming<T>>, Status>>>(
        state: &BrokerState,
        node: NodeId,
        call: impl FnOnce(Route) -> F,
    ) -> Result<Self, Refusal> {
        let Reply { response, slot } = state.peers.relay(node, OPEN_TIMEOUT, call).await?;
        Ok(Self { node, responses: response.into_inner(), slot })
    }

    /// Fails at the end of the stream, too. It is cancel safe.
    pub async fn receive(&mut self) -> Result<T, Refusal> {
        let node = self.node;
        let response = self.responses.message().await.map_err(|status| self.slot.report(&status))?;
        response.ok_or_else(|| {
            Refusal::new(ErrorCode::NetworkException, format!("the stream to broker {node} has ended"))
        })
    }
}

/// A request that names the client, so that operators see it as the producer or group member.
pub fn request_for<T>(client: &Caller, message: T) -> Request<T> {
    let mut request = Request::new(message);
    on_behalf(client, &mut request);
    request
}

/// Authorizes an operation on a topic, which may just have been created at another broker.
pub async fn find_topic(
    state: &BrokerState,
    caller: &Caller,
    operation: Operation,
    name: &str,
) -> Result<Arc<TopicImage>, Refusal> {
    // The error would quote the name, and clients limit the size of a status.
    if name.len() > MAX_TOPIC_NAME_LEN {
        let message = format!("no topic has a name of more than {MAX_TOPIC_NAME_LEN} bytes");
        return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, message));
    }
    let is_current = await_metadata(state, caller, &[], name, None).await;
    match target::topic(state, &state.image(), caller, operation, TopicRef::named(name)) {
        // These clients give up on an unknown topic, so only current metadata may report one.
        Err(refusal) if refusal.code == ErrorCode::UnknownTopicOrPartition && !is_current => {
            let message = format!(
                "node {} does not know the topic '{name}', but could not catch up with the controller: retry, or ask \
                 another broker",
                state.node_id
            );
            Err(Refusal::new(ErrorCode::LeaderNotAvailable, message))
        }
        found => found.cloned(),
    }
}
