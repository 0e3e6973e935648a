//! Single requests to a partition's leader. Each fails as soon as the leader is replaced.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tonic::{Response, Status};
use vltava_broker_core::batch_admission::ClientKind;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::append::{self, Append};
use vltava_broker_core::requests::{Caller, TopicRef, target};
use vltava_broker_core::shard::command::Acks;
use vltava_broker_core::state::BrokerState;
use vltava_broker_grpc::fetch;
use vltava_broker_grpc::log::{DUPLICATE_HEADER, STRICT_LIMIT_HEADER};
use vltava_model::{ErrorClass, ErrorCode, NodeId, Offset, Refusal, TopicPartition};
use vltava_proto::v1::produce_request::Payload;
use vltava_proto::v1::{
    FetchRequest, FetchResponse, IsolationLevel, ListOffsetsRequest, OffsetQuery, ProduceRequest,
    RecordFormat, offset_query,
};

use crate::relay;

/// How long a leader may take, in addition to a fetch's wait. Keepalive pings detect a dead one sooner.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A batch that all in-sync replicas have.
pub struct StoredBatch {
    pub base_offset: Offset,
    /// Whether the leader took it for a retry.
    pub is_duplicate: bool,
}

/// Whichever broker leads the partition at the time of each request.
#[derive(Clone, Copy)]
pub struct PartitionLeader<'a> {
    pub state: &'a Arc<BrokerState>,
    pub partition: TopicPartition,
}

impl PartitionLeader<'_> {
    /// A leader may not know a new topic yet, so only this broker's metadata proves a deletion.
    pub fn is_retriable(self, refusal: &Refusal) -> bool {
        refusal.code.class() != ErrorClass::GiveUp && self.state.image().topic(self.partition.topic).is_some()
    }

    fn topic_id(self) -> Bytes {
        self.partition.topic.to_wire()
    }

    async fn relay<T, F>(
        self,
        node: NodeId,
        timeout: Duration,
        call: impl FnOnce(Route) -> F,
    ) -> Result<Response<T>, Refusal>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let reply = self.state.peers.relay(node, timeout, call);
        Ok(target::while_leader(self.state, self.partition, node, reply).await?.response)
    }

    /// Appends a client's batch, with all checks of a direct produce request.
    pub async fn append(self, client: &Caller, batch: Bytes) -> Result<StoredBatch, Refusal> {
        let Self { state, partition } = self;
        let node = target::leader(state, partition)?;
        if node == state.node_id {
            let append = Append {
                topic: TopicRef::with_id(partition.topic),
                partition: partition.partition,
                acks: Acks::All,
                timeout: REQUEST_TIMEOUT,
                expected_epoch: None,
                transaction: None,
                client: ClientKind::Pipelining,
            };
            let _admitted = state.admit_records(client.connection_number(), batch.len()).await;
            let pending = append::begin_at_once(state, client, &append, |_| Ok(batch), Instant::now()).await;
            let result = pending.wait(state).await?;
            return Ok(StoredBatch {
                base_offset: result.base_offset.ok_or_else(missing_offset)?,
                is_duplicate: result.is_duplicate,
            });
        }
        let request = ProduceRequest {
            topic_id: self.topic_id(),
            partition: partition.partition.get(),
            payload: Some(Payload::Batch(batch)),
            ..ProduceRequest::default()
        };
        let request = relay::request_for(client, request);
        let call = async |route: Route| route.log().append(request).await;
        let response = self.relay(node, REQUEST_TIMEOUT, call).await?;
        Ok(StoredBatch {
            base_offset: Offset::new(response.get_ref().base_offset.ok_or_else(missing_offset)?),
            is_duplicate: response.metadata().contains_key(DUPLICATE_HEADER),
        })
    }

    /// Reads stored batches with this node's permissions. It fills in the request's partition and format.
    ///
    /// A fetch that waits gets no batch above `max_bytes`, because thousands of them can complete at once.
    pub async fn fetch(self, request: FetchRequest) -> Result<FetchResponse, Refusal> {
        let Self { state, partition } = self;
        let node = target::leader(state, partition)?;
        let request = FetchRequest {
            topic_id: self.topic_id(),
            partition: partition.partition.get(),
            format: RecordFormat::Batches.into(),
            leader_epoch: state.image().partition(partition).map(|it| it.leader_epoch.get()),
            ..request
        };
        let FetchRequest { offset, max_bytes, max_wait_ms, .. } = request;
        if node == state.node_id {
            let (response, _) = Box::pin(fetch::fetch(state, &Caller::node(), request)).await?;
            return Ok(if max_wait_ms > 0 {
                fetch::omit_oversized(response, offset, max_bytes)
            } else {
                response
            });
        }
        let timeout = REQUEST_TIMEOUT + Duration::from_millis(max_wait_ms.into());
        let mut request = tonic::Request::new(request);
        if max_wait_ms > 0 {
            request.metadata_mut().insert(STRICT_LIMIT_HEADER, 1.into());
        }
        let call = async |route: Route| route.log().fetch(request).await;
        Ok(self.relay(node, timeout, call).await?.into_inner())
    }

    pub async fn list_offset(
        self,
        at: offset_query::At,
        isolation: IsolationLevel,
    ) -> Result<Offset, Refusal> {
        let Self { state, partition } = self;
        let node = target::leader(state, partition)?;
        let request = ListOffsetsRequest {
            topic_id: self.topic_id(),
            partitions: vec![OffsetQuery { partition: partition.partition.get(), at: Some(at) }],
            isolation_level: isolation.into(),
            ..ListOffsetsRequest::default()
        };
        let call = async |route: Route| route.log().list_offsets(request).await;
        let response = self.relay(node, REQUEST_TIMEOUT, call).await?;
        let answer = response.into_inner().partitions.pop().ok_or_else(missing_offset)?;
        match answer.error {
            Some(error) => Err(error.into()),
            None => answer.offset.map(Offset::new).ok_or_else(missing_offset),
        }
    }
}

fn missing_offset() -> Refusal {
    Refusal::new(ErrorCode::UnknownServerError, "the leader's response has no offset: report a bug")
}
