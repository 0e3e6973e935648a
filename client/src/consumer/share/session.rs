//! A member's stream to one leader, with the acknowledgements that it has yet to send or to see confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio_stream::wrappers::UnboundedReceiverStream;
use vltava_model::{ErrorCode, NodeId, Offset, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::share_consume_request::Action;
use vltava_proto::v1::share_consume_response::Event;
use vltava_proto::v1::share_group_client::ShareGroupClient;
use vltava_proto::v1::{
    self, AcknowledgeRecords, AcknowledgedRange, CloseShareSession, FetchShared, OpenShareSession,
    PartitionAcknowledgements, RecordFormat, ShareConsumeRequest, SharedPartition, SharedPartitions,
};

use super::AcknowledgeType;
use crate::channel::MAX_MESSAGE_BYTES;
use crate::cluster::Client;
use crate::error::ClientError;

/// Counts the sessions of a consumer.
pub(super) type SessionId = u64;

/// `None` when the leader has accepted the stream. An error is its last event.
pub(super) type SessionEvent = (SessionId, Result<Option<Event>, ClientError>);

pub(super) struct LeaderSession {
    pub(super) leader: NodeId,
    /// Bounded by the deliveries, since nearly each message follows one.
    requests: mpsc::UnboundedSender<ShareConsumeRequest>,
    partitions: BTreeSet<TopicPartition>,
    is_open: bool,
    /// Whether the leader has not used any of the last fetch.
    is_fetching: bool,
    unsent: BTreeMap<TopicPartition, BTreeMap<Offset, AcknowledgeType>>,
    /// Messages without a result.
    unconfirmed: usize,
    task: AbortHandle,
}

impl LeaderSession {
    pub(super) fn open(
        client: Client,
        leader: NodeId,
        group: &str,
        (id, events): (SessionId, mpsc::UnboundedSender<SessionEvent>),
    ) -> Self {
        let (requests, sent) = mpsc::unbounded_channel();
        let task = tokio::spawn(async move {
            // The consumer may be gone.
            let emit = |event| _ = events.send((id, event));
            let Err(error) = receive(&client, leader, sent, |event| emit(Ok(event))).await;
            emit(Err(error));
        });
        let session = Self {
            leader,
            requests,
            partitions: BTreeSet::new(),
            is_open: false,
            is_fetching: false,
            unsent: BTreeMap::new(),
            unconfirmed: 0,
            task: task.abort_handle(),
        };
        session.send(Action::Open(OpenShareSession {
            group_id: group.to_owned(),
            format: RecordFormat::Batches.into(),
            has_own_limit: false,
            is_relay: false,
        }));
        session
    }

    fn send(&self, action: Action) {
        // If the stream has ended, an event says why.
        let _ = self.requests.send(ShareConsumeRequest { action: Some(action) });
    }

    pub(super) fn set_partitions(&mut self, partitions: BTreeSet<TopicPartition>) {
        if partitions != self.partitions {
            let named = partitions.iter().copied().map(partition_to_proto).collect();
            self.send(Action::Partitions(SharedPartitions { partitions: named }));
            self.partitions = partitions;
        }
    }

    pub(super) fn fetch(&mut self, fetch: FetchShared) {
        if !std::mem::replace(&mut self.is_fetching, true) {
            self.send(Action::Fetch(fetch));
        }
    }

    pub(super) fn acknowledge(
        &mut self,
        partition: TopicPartition,
        offset: Offset,
        acknowledge_type: AcknowledgeType,
    ) {
        self.unsent.entry(partition).or_default().insert(offset, acknowledge_type);
    }

    pub(super) fn send_acknowledgements(&mut self) {
        if self.unsent.is_empty() {
            return;
        }
        let of_partition = |(partition, offsets)| PartitionAcknowledgements {
            partition: Some(partition_to_proto(partition)),
            ranges: ranges(offsets),
        };
        let partitions = std::mem::take(&mut self.unsent).into_iter().map(of_partition).collect();
        // Results come in order.
        self.send(Action::Acknowledge(AcknowledgeRecords { correlation_id: 0, partitions }));
        self.unconfirmed += 1;
    }

    pub(super) fn close(&mut self) {
        self.send_acknowledgements();
        self.send(Action::Close(CloseShareSession {}));
    }

    /// Whether its leader has to be waited for at the end. One that has not answered, or has no partitions left,
    /// may hang.
    pub(super) fn is_open(&self) -> bool {
        self.is_open && !self.partitions.is_empty()
    }

    pub(super) fn has_unconfirmed(&self) -> bool {
        self.unconfirmed > 0
    }

    pub(super) fn has_acknowledgements(&self) -> bool {
        self.has_unconfirmed() || !self.unsent.is_empty()
    }

    pub(super) fn mark_open(&mut self) {
        self.is_open = true;
    }

    pub(super) fn mark_delivered(&mut self) {
        self.is_fetching = false;
    }

    pub(super) fn mark_confirmed(&mut self) {
        self.unconfirmed = self.unconfirmed.saturating_sub(1);
    }

    /// The leader no longer reads the partition.
    pub(super) fn mark_failed(&mut self, partition: TopicPartition) {
        self.partitions.remove(&partition);
    }
}

impl Drop for LeaderSession {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn receive(
    client: &Client,
    leader: NodeId,
    requests: mpsc::UnboundedReceiver<ShareConsumeRequest>,
    emit: impl Fn(Option<Event>),
) -> Result<Infallible, ClientError> {
    let address = client.broker_address(leader).ok_or_else(|| {
        ClientError::new(
            ErrorCode::LeaderNotAvailable,
            format!("the address of broker {leader} is not known"),
        )
    })?;
    let (channel, _slot) = client.stream_channel(&address)?;
    let mut service = ShareGroupClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let mut responses = service.consume(UnboundedReceiverStream::new(requests)).await?.into_inner();
    emit(None);
    while let Some(response) = responses.message().await? {
        emit(response.event);
    }
    Err(ClientError::new(ErrorCode::NetworkException, format!("the stream to broker {leader} has ended")))
}

fn partition_to_proto(partition: TopicPartition) -> SharedPartition {
    let topic_id = partition.topic.to_wire();
    SharedPartition { topic_id, partition: partition.partition.get(), topic: String::new() }
}

/// One that is missing or malformed becomes a partition of no topic.
pub(super) fn partition_from_proto(named: Option<&SharedPartition>) -> TopicPartition {
    let topic = named.and_then(|it| TopicId::from_slice(&it.topic_id)).unwrap_or_default();
    TopicPartition::new(topic, PartitionIndex::new(named.map_or(0, |it| it.partition)))
}

fn ranges(offsets: BTreeMap<Offset, AcknowledgeType>) -> Vec<AcknowledgedRange> {
    let mut ranges: Vec<AcknowledgedRange> = Vec::new();
    for (offset, acknowledge_type) in offsets {
        let r#type = i32::from(match acknowledge_type {
            AcknowledgeType::Accept => v1::AcknowledgeType::Accept,
            AcknowledgeType::Release => v1::AcknowledgeType::Release,
            AcknowledgeType::Reject => v1::AcknowledgeType::Reject,
            AcknowledgeType::Renew => v1::AcknowledgeType::Renew,
        });
        let offset = offset.get();
        match ranges.last_mut().filter(|last| last.last_offset + 1 == offset && last.r#type == r#type) {
            Some(last) => last.last_offset = offset,
            None => ranges.push(AcknowledgedRange {
                first_offset: offset,
                last_offset: offset,
                r#type,
                ..Default::default()
            }),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_has_neighbours_of_one_type() {
        use AcknowledgeType::{Accept, Reject};
        let offsets = [(1, Accept), (2, Accept), (3, Reject), (4, Accept), (6, Accept)];
        let ranges = ranges(offsets.map(|(offset, it)| (Offset::new(offset), it)).into());
        let ranges: Vec<_> = ranges.iter().map(|it| (it.first_offset, it.last_offset, it.r#type)).collect();
        assert_eq!(ranges, [(1, 2, 1), (3, 3, 3), (4, 4, 1), (6, 6, 1)]);
    }
}
