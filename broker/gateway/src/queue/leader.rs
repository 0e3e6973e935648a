//! A worker's share session at one leader.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio_stream::wrappers::UnboundedReceiverStream;
use vltava_broker_core::peers::Route;
use vltava_broker_core::state::BrokerState;
use vltava_broker_grpc::share::messages::partition_to_proto;
use vltava_model::{Level, NodeId, Refusal, TopicPartition};
use vltava_proto::v1::share_consume_request::Action;
use vltava_proto::v1::share_consume_response::Event;
use vltava_proto::v1::{
    CloseShareSession, FetchShared, OpenShareSession, RecordFormat, ShareConsumeRequest, SharedPartitions,
};

use super::acknowledgements::Acknowledgements;
use crate::relay::RelayedStream;

/// Counts the sessions of a worker.
pub type SessionId = u64;

/// An error is a session's last event.
pub type SessionEvent = (SessionId, Result<Event, Refusal>);

pub struct LeaderSession {
    pub leader: NodeId,
    /// `None` once it is ended. Bounded by the acknowledgements without a result, and by the deliveries.
    requests: Option<mpsc::UnboundedSender<ShareConsumeRequest>>,
    partitions: BTreeSet<TopicPartition>,
    /// The records of its last fetch; `None` if the leader has used some of them.
    asked: Option<u32>,
    pub acknowledgements: Acknowledgements,
    task: AbortHandle,
}

impl LeaderSession {
    pub fn open(
        state: Arc<BrokerState>,
        leader: NodeId,
        group_id: String,
        (id, events): (SessionId, mpsc::Sender<SessionEvent>),
    ) -> Self {
        let (requests, sent) = mpsc::unbounded_channel();
        let task = tokio::spawn(async move {
            let Err(refusal) = receive(&state, leader, sent, (id, &events)).await;
            // The worker may be gone.
            let _ = events.send((id, Err(refusal))).await;
        });
        let session = Self {
            leader,
            requests: Some(requests),
            partitions: BTreeSet::new(),
            asked: Some(0),
            acknowledgements: Acknowledgements::default(),
            task: task.abort_handle(),
        };
        session.send(Action::Open(OpenShareSession {
            group_id,
            format: RecordFormat::Plain.into(),
            has_own_limit: true,
            is_relay: true,
        }));
        session
    }

    fn send(&self, action: Action) {
        // If the stream has ended, an event says why.
        let _ = self.requests.as_ref().map(|it| it.send(ShareConsumeRequest { action: Some(action) }));
    }

    pub fn set_partitions(&mut self, partitions: BTreeSet<TopicPartition>) {
        if partitions != self.partitions {
            let named = partitions.iter().copied().map(partition_to_proto).collect();
            self.send(Action::Partitions(SharedPartitions { partitions: named }));
            self.partitions = partitions;
        }
    }

    /// The leader no longer reads the partition.
    pub fn mark_failed(&mut self, partition: TopicPartition) {
        self.partitions.remove(&partition);
    }

    pub fn ask_for(&mut self, max_records: u32) {
        if self.asked.replace(max_records) != Some(max_records) {
            self.send(Action::Fetch(FetchShared { max_records, max_bytes: 0 }));
        }
    }

    pub const fn mark_delivered(&mut self) {
        self.asked = None;
    }

    pub fn send_acknowledgements(&mut self, level: Level) {
        while let Some(message) = self.acknowledgements.take_message(level) {
            self.send(Action::Acknowledge(message));
        }
    }

    /// The leader confirms what it has got, and ends the stream. It takes back the remaining records.
    pub fn end(&mut self, level: Level) {
        self.send_acknowledgements(level);
        self.send(Action::Close(CloseShareSession {}));
        self.requests = None;
    }
}

impl Drop for LeaderSession {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn receive(
    state: &BrokerState,
    leader: NodeId,
    requests: mpsc::UnboundedReceiver<ShareConsumeRequest>,
    (id, events): (SessionId, &mpsc::Sender<SessionEvent>),
) -> Result<Infallible, Refusal> {
    let call = async |route: Route| route.share_group().consume(UnboundedReceiverStream::new(requests)).await;
    let mut responses = RelayedStream::open(state, leader, call).await?;
    loop {
        if let Some(event) = responses.receive().await?.event {
            // The worker may be gone.
            let _ = events.send((id, Ok(event))).await;
        }
    }
}
