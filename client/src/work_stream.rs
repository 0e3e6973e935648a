//! A stream of the service `Queue`, on which a broker is a member of a share group for a worker.

use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;
use vltava_model::{ErrorCode, NodeId};
use vltava_proto::v1::queue_client::QueueClient;
use vltava_proto::v1::work_request::Action;
use vltava_proto::v1::work_response::Event;
use vltava_proto::v1::{JoinQueue, WorkRequest, WorkResponse};

use crate::channel::MAX_MESSAGE_BYTES;
use crate::cluster::Client;
use crate::error::ClientError;
use crate::streams::StreamSlot;

/// The messages of `Queue.Work`, as they are. It suits a worker whose jobs take long: it holds no more of them than it
/// has granted. A [`ShareConsumer`](crate::ShareConsumer) is faster, and outlives the loss of any broker.
pub struct WorkStream {
    /// Bounded by the jobs, since each message is about one.
    requests: mpsc::UnboundedSender<WorkRequest>,
    responses: Streaming<WorkResponse>,
    has_dead_letter_topic: Option<bool>,
    _slot: StreamSlot,
}

impl WorkStream {
    /// Joins a group at a broker that is chosen at random.
    ///
    /// # Errors
    /// When that broker does not respond, a topic does not exist, or a permission is missing.
    pub async fn open(client: &Client, join: JoinQueue) -> Result<Self, ClientError> {
        let metadata = client.refresh(&join.topics).await?;
        let brokers = metadata.brokers.iter().filter_map(|it| client.broker_address(NodeId::new(it.node_id)));
        let brokers: Vec<String> = brokers.collect();
        let chosen = (rand::random::<u32>() as usize).checked_rem(brokers.len()).map(|at| &brokers[at]);
        let address =
            chosen.ok_or_else(|| ClientError::new(ErrorCode::BrokerNotAvailable, "no broker is up"))?;
        let (channel, slot) = client.stream_channel(address)?;
        let (requests, sent) = mpsc::unbounded_channel();
        // The receiver is at hand.
        let _ = requests.send(WorkRequest { action: Some(Action::Join(join)) });
        let mut service = QueueClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let response = service.work(UnboundedReceiverStream::new(sent)).await?;
        let has_dead_letter_topic =
            response.metadata().get("vltava-dead-letter-topic").map(|name| !name.is_empty());
        Ok(Self { requests, responses: response.into_inner(), has_dead_letter_topic, _slot: slot })
    }

    /// Whether the group kept its failed jobs when the stream was opened; `None` with a broker before release 0.4.0.
    pub const fn has_dead_letter_topic(&self) -> Option<bool> {
        self.has_dead_letter_topic
    }

    /// If the stream has ended, [`Self::next`] says why.
    pub fn send(&self, action: Action) {
        let _ = self.requests.send(WorkRequest { action: Some(action) });
    }

    /// The next job or result; `None` at the end after a `close`. Cancelling it loses nothing.
    ///
    /// # Errors
    /// When the stream has ended otherwise: the jobs that it held are delivered again.
    pub async fn next(&mut self) -> Result<Option<Event>, ClientError> {
        while let Some(response) = self.responses.message().await? {
            // A later release may have other events.
            if response.event.is_some() {
                return Ok(response.event);
            }
        }
        Ok(None)
    }
}
