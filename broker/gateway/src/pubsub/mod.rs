//! The `PubSub` service: this broker is the producer or the group consumer for a client that has no library.
//!
//! | module | contents |
//! |---|---|
//! | `publish` | partitions, batches and appends a publisher's records |
//! | `subscribe` | joins a group, reads its partitions, and commits what the subscriber acknowledges |
//! | `leader` | single requests to a partition's leader, on this or another broker |
//! | `status` | the gRPC codes of errors |

mod leader;
mod publish;
mod status;
mod subscribe;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};
use vltava_broker_core::state::BrokerState;
use vltava_broker_grpc::log::BoxStream;
use vltava_broker_grpc::message_memory::MessageMemory;
use vltava_broker_grpc::{budgeted, caller_of};
use vltava_proto::pubsub::pub_sub_server::PubSub;
use vltava_proto::pubsub::subscribe_request::Action;
use vltava_proto::pubsub::{
    PublishRequest, PublishResponse, PublishStreamResponse, SubscribeRequest, SubscribeResponse,
};
use vltava_transport::parse_timeout;

use self::publish::{ProducerPool, Publisher};
use self::subscribe::{Delivery, Subscriber, SubscriberLimits};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

/// A call stops retrying this long before its deadline at most, so that the client learns the cause.
const DEADLINE_MARGIN: Duration = Duration::from_millis(250);

pub struct PubSubService {
    state: Arc<BrokerState>,
    producers: Arc<ProducerPool>,
    limits: SubscriberLimits,
}

impl PubSubService {
    pub fn new(state: Arc<BrokerState>) -> Self {
        Self { state, producers: Arc::default(), limits: SubscriberLimits::default() }
    }

    fn publisher<T>(&self, request: &Request<T>) -> Publisher {
        Publisher {
            state: self.state.clone(),
            producers: self.producers.clone(),
            caller: caller_of(request),
            memory: MessageMemory::of(request),
        }
    }
}

fn retry_deadline<T>(request: &Request<T>) -> Option<Instant> {
    let timeout = parse_timeout(request.metadata().get("grpc-timeout")?.to_str().ok()?)?;
    Instant::now().checked_add(timeout - DEADLINE_MARGIN.min(timeout / 10))
}

/// Inserts an empty message after each interval of silence.
fn with_heartbeats<T: Default>(
    messages: mpsc::Receiver<Result<T, Status>>,
) -> impl Stream<Item = Result<T, Status>> {
    futures_util::stream::unfold(messages, |mut messages| async move {
        let message = tokio::time::timeout(HEARTBEAT_INTERVAL, messages.recv()).await;
        Some((message.unwrap_or_else(|_| Some(Ok(T::default())))?, messages))
    })
}

#[tonic::async_trait]
impl PubSub for PubSubService {
    type PublishStreamStream = BoxStream<PublishStreamResponse>;
    type SubscribeStream = BoxStream<SubscribeResponse>;

    async fn publish(&self, request: Request<PublishRequest>) -> Result<Response<PublishResponse>, Status> {
        let deadline = retry_deadline(&request);
        self.publisher(&request).publish(request.into_inner(), deadline).await.map(Response::new)
    }

    async fn publish_stream(
        &self,
        request: Request<Streaming<PublishRequest>>,
    ) -> Result<Response<Self::PublishStreamStream>, Status> {
        let (out, responses) = mpsc::channel(1);
        tokio::spawn(publish::serve_stream(self.publisher(&request), request.into_inner(), out));
        Ok(Response::new(Box::pin(with_heartbeats(responses))))
    }

    async fn subscribe(
        &self,
        request: Request<Streaming<SubscribeRequest>>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let caller = caller_of(&request);
        let mut inbound = request.into_inner();
        let Some(Action::Join(join)) = inbound.message().await?.and_then(|first| first.action) else {
            return Err(status::invalid("the first message must be a join"));
        };
        let memory = budgeted::memory(&self.state.memory.relay_responses, &caller);
        let subscriber = Subscriber::join(self.state.clone(), caller, join, &self.limits).await?;
        let member_id = subscriber.member_id().to_owned();
        let (out, deliveries) = mpsc::channel(1);
        tokio::spawn(subscriber.run(memory.clone(), inbound, out));
        let responses = with_heartbeats(deliveries).map(move |delivery| {
            delivery.map(|Delivery { response, memory: permit }| {
                (SubscribeResponse { member_id: member_id.clone(), ..response }, permit)
            })
        });
        Ok(budgeted::stream(memory, responses))
    }
}
