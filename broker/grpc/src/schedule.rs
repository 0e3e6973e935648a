//! The services of scheduled delivery: `ScheduledDelivery` for administrators, `SchedulePeer` for other brokers.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use vltava_broker_core::requests::append::Scheduling;
use vltava_broker_core::requests::{self, Caller, Operation, Resource, TopicRef, authorise};
use vltava_broker_queues::idempotent_append;
use vltava_broker_queues::schedules::{Schedules, state_requests, status};
use vltava_model::{ErrorCode, LeaderEpoch, Refusal};
use vltava_proto::v1::schedule_peer_server::SchedulePeer;
use vltava_proto::v1::scheduled_delivery_server::ScheduledDelivery;
use vltava_proto::v1::{
    AppendCopiesRequest, AppendCopiesResponse, DescribeScheduleRequest, DescribeScheduleResponse,
    LoadScheduleStateRequest, StoreScheduleStateRequest, StoreScheduleStateResponse, StoredScheduleState,
};

use super::{await_metadata, partition_with_id};

#[derive(Clone)]
pub struct ScheduleService(pub Arc<Schedules>);

#[tonic::async_trait]
impl ScheduledDelivery for ScheduleService {
    async fn describe_schedule(
        &self,
        request: Request<DescribeScheduleRequest>,
    ) -> Result<Response<DescribeScheduleResponse>, Status> {
        unary!(&self.0, request, describe)
    }
}

#[tonic::async_trait]
impl SchedulePeer for ScheduleService {
    async fn load_schedule_state(
        &self,
        request: Request<LoadScheduleStateRequest>,
    ) -> Result<Response<StoredScheduleState>, Status> {
        unary!(&self.0, request, load)
    }

    async fn store_schedule_state(
        &self,
        request: Request<StoreScheduleStateRequest>,
    ) -> Result<Response<StoreScheduleStateResponse>, Status> {
        unary!(&self.0, request, store)
    }

    async fn append_copies(
        &self,
        request: Request<AppendCopiesRequest>,
    ) -> Result<Response<AppendCopiesResponse>, Status> {
        unary!(&self.0, request, append)
    }
}

async fn describe(
    schedules: &Arc<Schedules>,
    caller: &Caller,
    request: DescribeScheduleRequest,
) -> Result<DescribeScheduleResponse, Refusal> {
    let state = &schedules.state;
    await_metadata(state, caller, &[], &request.topic, None).await;
    let image = state.image();
    let topic =
        requests::target::topic(state, &image, caller, Operation::Describe, TopicRef::named(&request.topic))?;
    let mut partitions = match request.here || state.topic_config(topic.id).delivery.is_none() {
        true => status::local(schedules, topic.id),
        false => status::of_topic(schedules, topic).await,
    };
    for schedule in &mut partitions {
        requests::visibility::hide_schedule_causes(state, caller, topic.id, schedule);
    }
    Ok(DescribeScheduleResponse { partitions })
}

async fn load(
    schedules: &Schedules,
    caller: &Caller,
    request: LoadScheduleStateRequest,
) -> Result<StoredScheduleState, Refusal> {
    authorise(caller, Operation::ClusterAction, &Resource::Cluster)?;
    let partition = partition_with_id(&request.topic_id, request.partition)?;
    state_requests::load_here(schedules, partition, request.leader_epoch.map(LeaderEpoch::new)).await
}

async fn store(
    schedules: &Schedules,
    caller: &Caller,
    request: StoreScheduleStateRequest,
) -> Result<StoreScheduleStateResponse, Refusal> {
    authorise(caller, Operation::ClusterAction, &Resource::Cluster)?;
    let partition = partition_with_id(&request.topic_id, request.partition)?;
    let progress =
        request.progress.ok_or_else(|| Refusal::new(ErrorCode::InvalidRequest, "the progress is missing"))?;
    state_requests::store_here(schedules, partition, (request.generation, request.sequence), progress)
        .await?;
    Ok(StoreScheduleStateResponse {})
}

async fn append(
    schedules: &Schedules,
    caller: &Caller,
    request: AppendCopiesRequest,
) -> Result<AppendCopiesResponse, Refusal> {
    authorise(caller, Operation::ClusterAction, &Resource::Cluster)?;
    let partition = partition_with_id(&request.topic_id, request.partition)?;
    if let Some(internal) = schedules.state.image().topic(partition.topic).filter(|topic| topic.is_internal) {
        return Err(Refusal::internal_topic(&internal.name));
    }
    let scheduling = if request.is_unscheduled { Scheduling::Skip } else { Scheduling::Apply };
    idempotent_append::append_here(&schedules.state, partition, request.batch, scheduling).await?;
    Ok(AppendCopiesResponse {})
}
