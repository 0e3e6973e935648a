//! A stream of the service `Queue`, on which a broker is a member of a share group for a worker.

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, Streaming};
use vltava_model::{ErrorCode, NodeId};
use vltava_proto::v1::queue_client::QueueClient;
use vltava_proto::v1::work_request::Action;
use vltava_proto::v1::work_response::Event;
use vltava_proto::v1::{JoinQueue, WorkRequest, WorkResponse};

use crate::channel::MAX_MESSAGE_BYTES;
use crate::cluster::Client;
use crate::error::ClientError;
use crate::streams::StreamSlot;

/// A low-level wrapper of the `Queue.Work` stream, for workers with long jobs. The worker never holds more
/// jobs than its grant.
///
/// The stream does not reconnect or renew locks by itself. A [`ShareConsumer`](crate::ShareConsumer) has
/// higher throughput, and reconnects after a broker failure.
///
/// # Examples
/// ```no_run
/// # use vltava_client::{Client, WorkStream};
/// # async fn run(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// use vltava_client::proto::{JoinQueue, work_request::Action, work_response::Event};
///
/// let join = JoinQueue { group_id: "workers".into(), topics: vec!["jobs".into()], ..Default::default() };
/// let mut stream = WorkStream::open(&client, join).await?;
/// while let Some(event) = stream.next().await? {
///     if let Event::Job(job) = event {
///         println!("{:?}", job.record);
///         stream.send(Action::Accept(job.id));
///     }
/// }
/// # Ok(())
/// # }
/// ```
pub struct WorkStream {
    /// Bounded by the jobs, since each message is about one.
    requests: mpsc::UnboundedSender<WorkRequest>,
    /// Bounded by the grant and the requests.
    events: mpsc::UnboundedReceiver<Result<Event, Status>>,
    /// Reads while the worker is busy with a job, because the broker may ask for fresh credentials then.
    _reader: JoinSet<()>,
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
        let (received, events) = mpsc::unbounded_channel();
        let mut reader = JoinSet::new();
        reader.spawn(read_events(response.into_inner(), received));
        Ok(Self { requests, events, _reader: reader, has_dead_letter_topic, _slot: slot })
    }

    /// Whether the group had a dead-letter topic when the stream was opened; `None` if the broker does not say.
    pub const fn has_dead_letter_topic(&self) -> Option<bool> {
        self.has_dead_letter_topic
    }

    /// Queues a message for the broker. If the stream has ended, the message is dropped and [`Self::next`]
    /// reports the cause.
    pub fn send(&self, action: Action) {
        let _ = self.requests.send(WorkRequest { action: Some(action) });
    }

    /// Returns the next job or result, or `None` when the stream has ended after a `close` action.
    ///
    /// # Errors
    /// Fails if the stream breaks. The attempts of its jobs then count as failed. Open a new stream to
    /// continue.
    ///
    /// # Cancel safety
    /// This method is cancel safe. A cancelled call loses no event.
    pub async fn next(&mut self) -> Result<Option<Event>, ClientError> {
        Ok(self.events.recv().await.transpose()?)
    }
}

async fn read_events(
    mut responses: Streaming<WorkResponse>,
    events: mpsc::UnboundedSender<Result<Event, Status>>,
) {
    while let Some(response) = responses.message().await.transpose() {
        // A later release may have other events.
        if let Some(event) = response.map(|response| response.event).transpose() {
            let is_last = event.is_err();
            if events.send(event).is_err() || is_last {
                return;
            }
        }
    }
}
