//! The `Log` service: connects each call to its handler.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};
use vltava_broker_core::replication;
use vltava_broker_core::requests::append::authorise_producer;
use vltava_broker_core::requests::search::Searches;
use vltava_broker_core::requests::{Operation, Resource, authorise};
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::transactions::TransactionCoordinators;
use vltava_broker_services::compaction;
use vltava_broker_services::services::Services;
use vltava_proto::status;
use vltava_proto::v1::log_server::Log;
use vltava_proto::v1::replica_server::Replica;
use vltava_proto::v1::{
    ConsumeRequest, DescribeCompactionRequest, DescribeCompactionResponse, FetchRequest, FetchResponse,
    FollowerMessage, InitProducerRequest, InitProducerResponse, LeaderMessage, ListOffsetsRequest,
    ListOffsetsResponse, MetadataRequest, MetadataResponse, ProduceRequest, ProduceResponse, SearchRequest,
    SearchResponse,
};
use vltava_transport::{StallHandler, StallVerdict};

use super::message_memory::MessageMemory;
use super::{await_metadata, budgeted, caller, caller_of, consume, fetch, metadata, offsets, produce};

/// The response header of an Append whose batch the log already had.
pub const DUPLICATE_HEADER: &str = "vltava-duplicate";
/// The request header of a Fetch whose `max_bytes` also applies to the first batch.
pub const STRICT_LIMIT_HEADER: &str = "vltava-strict-limit";

/// How long a producer that reads no responses keeps the memory of its requests while that memory is short.
const PRODUCE_STALL_MAX: Duration = Duration::from_secs(30);

pub type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The `Log` service, for clients and other brokers.
#[derive(Clone)]
pub struct LogService {
    state: Arc<BrokerState>,
    transactions: Arc<TransactionCoordinators>,
    searches: Searches,
}

impl LogService {
    pub fn new(services: &Services) -> Self {
        Self {
            state: services.state.clone(),
            transactions: services.transactions.clone(),
            searches: Searches::default(),
        }
    }
}

#[tonic::async_trait]
impl Log for LogService {
    type ProduceStream = BoxStream<ProduceResponse>;
    type ConsumeStream = BoxStream<FetchResponse>;
    type WatchMetadataStream = ReceiverStream<Result<MetadataResponse, Status>>;

    async fn produce(
        &self,
        request: Request<Streaming<ProduceRequest>>,
    ) -> Result<Response<Self::ProduceStream>, Status> {
        let caller = caller_of(&request);
        let (queue, in_flight) = mpsc::channel(produce::IN_FLIGHT_MAX);
        let memory = MessageMemory::of(&request);
        tokio::spawn(produce::stream(self.transactions.clone(), caller, memory, request.into_inner(), queue));
        let state = self.state.clone();
        let responses = ReceiverStream::new(in_flight).then(
            move |in_flight: Result<produce::InFlightRequest, Status>| {
                let state = state.clone();
                async move { Ok(in_flight?.response(&state).await) }
            },
        );
        let mut response = Response::new(Box::pin(responses) as Self::ProduceStream);
        let state = self.state.clone();
        response.extensions_mut().insert(StallHandler::new(move |stall| {
            if stall < PRODUCE_STALL_MAX || !state.memory.grpc_records.is_short() {
                return StallVerdict::Wait;
            }
            tracing::warn!(
                "a gRPC produce stream was reset, because memory is short and its client reads no responses"
            );
            StallVerdict::Reset
        }));
        Ok(response)
    }

    async fn append(&self, request: Request<ProduceRequest>) -> Result<Response<ProduceResponse>, Status> {
        let caller = caller::client_of(&request)?;
        let memory = MessageMemory::of(&request);
        let outcome = produce::append_once(&self.transactions, &caller, &memory, request.into_inner()).await;
        if let Some(error) = outcome.response.error {
            return Err(status::from_detail(error));
        }
        let mut response = Response::new(outcome.response);
        if outcome.is_duplicate {
            response.metadata_mut().insert(DUPLICATE_HEADER, 1.into());
        }
        Ok(response)
    }

    async fn fetch(&self, request: Request<FetchRequest>) -> Result<Response<FetchResponse>, Status> {
        let caller = caller_of(&request);
        let is_strict = request.metadata().contains_key(STRICT_LIMIT_HEADER);
        let request = request.into_inner();
        let FetchRequest { offset, max_bytes, .. } = request;
        await_metadata(&self.state, &caller, &request.topic_id, &request.topic, Some(request.partition))
            .await;
        let (fetched, permit) =
            fetch::fetch(&self.state, &caller, request).await.map_err(status::from_refusal)?;
        let fetched = if is_strict { fetch::omit_oversized(fetched, offset, max_bytes) } else { fetched };
        Ok(budgeted::unary(fetched, permit))
    }

    async fn consume(
        &self,
        request: Request<Streaming<ConsumeRequest>>,
    ) -> Result<Response<Self::ConsumeStream>, Status> {
        let caller = caller_of(&request);
        let memory = budgeted::memory(&self.state.memory.responses, &caller);
        let responses =
            consume::serve(self.state.clone(), caller, memory.clone(), request.into_inner()).await?;
        Ok(budgeted::stream_with_encoder(memory, ReceiverStream::new(responses), fetch::encode))
    }

    async fn search(&self, request: Request<SearchRequest>) -> Result<Response<SearchResponse>, Status> {
        let caller = caller_of(&request);
        let searched = super::search::search((&self.state, &self.searches), &caller, request.into_inner());
        let (found, permit) = searched.await.map_err(status::from_refusal)?;
        Ok(budgeted::unary(found, Some(permit)))
    }

    async fn list_offsets(
        &self,
        request: Request<ListOffsetsRequest>,
    ) -> Result<Response<ListOffsetsResponse>, Status> {
        let caller = caller_of(&request);
        let request = request.into_inner();
        await_metadata(&self.state, &caller, &request.topic_id, &request.topic, None).await;
        Ok(Response::new(offsets::list(&self.state, &caller, request).await))
    }

    async fn metadata(
        &self,
        request: Request<MetadataRequest>,
    ) -> Result<Response<MetadataResponse>, Status> {
        let caller = caller_of(&request);
        if metadata::lacks_topic(&self.state.image(), &caller, &request.get_ref().topics) {
            self.state.read_index.catch_up().await;
        }
        metadata::build_response(&self.state, &caller, request.get_ref())
            .map(Response::new)
            .map_err(status::from_refusal)
    }

    async fn watch_metadata(
        &self,
        request: Request<MetadataRequest>,
    ) -> Result<Response<Self::WatchMetadataStream>, Status> {
        let caller = caller_of(&request);
        let responses = metadata::watch(self.state.clone(), caller, request.into_inner());
        Ok(Response::new(ReceiverStream::new(responses)))
    }

    async fn init_producer(
        &self,
        request: Request<InitProducerRequest>,
    ) -> Result<Response<InitProducerResponse>, Status> {
        authorise_producer(&caller_of(&request)).map_err(status::from_refusal)?;
        let producer_id = self.state.producer_ids.next().await.map_err(status::from_refusal)?;
        Ok(Response::new(InitProducerResponse { producer_id: producer_id.get(), producer_epoch: 0 }))
    }
}

/// The service that followers replicate from.
#[derive(Clone)]
pub struct ReplicaService {
    state: Arc<BrokerState>,
}

impl ReplicaService {
    pub fn new(state: Arc<BrokerState>) -> Self {
        Self { state }
    }
}

#[tonic::async_trait]
impl Replica for ReplicaService {
    type ReplicateStream = ReceiverStream<Result<LeaderMessage, Status>>;

    async fn replicate(
        &self,
        request: Request<Streaming<FollowerMessage>>,
    ) -> Result<Response<Self::ReplicateStream>, Status> {
        authorise(&caller_of(&request), Operation::ClusterAction, &Resource::Cluster)
            .map_err(status::from_refusal)?;
        replication::leader::serve(self.state.clone(), request.into_inner()).await
    }

    async fn describe_compaction(
        &self,
        request: Request<DescribeCompactionRequest>,
    ) -> Result<Response<DescribeCompactionResponse>, Status> {
        authorise(&caller_of(&request), Operation::ClusterAction, &Resource::Cluster)
            .map_err(status::from_refusal)?;
        compaction::describe(&self.state, &request.into_inner())
            .map(Response::new)
            .map_err(status::from_refusal)
    }
}
