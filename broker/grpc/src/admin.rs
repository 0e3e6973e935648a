//! The `Admin` service: connects each call to its handler.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use vltava_broker_core::requests::admin;
use vltava_broker_core::state::BrokerState;
use vltava_broker_services::services::Services;
use vltava_proto::v1::admin_server::Admin;
use vltava_proto::v1::*;

use super::{configs, describe, disks, offsets, quotas};

#[derive(Clone)]
pub struct AdminService {
    state: Arc<BrokerState>,
    services: Services,
}

impl AdminService {
    pub fn new(services: Services) -> Self {
        Self { state: services.state.clone(), services }
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn create_topics(
        &self,
        request: Request<CreateTopicsRequest>,
    ) -> Result<Response<CreateTopicsResponse>, Status> {
        unary!(&self.state, request, quotas::create_topics)
    }

    async fn delete_topics(
        &self,
        request: Request<DeleteTopicsRequest>,
    ) -> Result<Response<DeleteTopicsResponse>, Status> {
        unary!(&self.state, request, quotas::delete_topics)
    }

    async fn list_deleted_topics(
        &self,
        request: Request<ListDeletedTopicsRequest>,
    ) -> Result<Response<ListDeletedTopicsResponse>, Status> {
        unary!(&self.state, request, admin::list_deleted_topics)
    }

    async fn undelete_topic(
        &self,
        request: Request<UndeleteTopicRequest>,
    ) -> Result<Response<UndeleteTopicResponse>, Status> {
        unary!(&self.state, request, admin::undelete_topic)
    }

    async fn purge_topic(
        &self,
        request: Request<PurgeTopicRequest>,
    ) -> Result<Response<PurgeTopicResponse>, Status> {
        unary!(&self.state, request, admin::purge_topic)
    }

    async fn create_partitions(
        &self,
        request: Request<CreatePartitionsRequest>,
    ) -> Result<Response<CreatePartitionsResponse>, Status> {
        unary!(&self.services, request, quotas::create_partitions)
    }

    async fn describe_topics(
        &self,
        request: Request<DescribeTopicsRequest>,
    ) -> Result<Response<DescribeTopicsResponse>, Status> {
        unary!(&self.state, request, describe::topics)
    }

    async fn delete_records(
        &self,
        request: Request<DeleteRecordsRequest>,
    ) -> Result<Response<DeleteRecordsResponse>, Status> {
        unary!(&self.state, request, offsets::delete_records)
    }

    async fn elect_leaders(
        &self,
        request: Request<ElectLeadersRequest>,
    ) -> Result<Response<ElectLeadersResponse>, Status> {
        unary!(&self.state, request, admin::elect_leaders)
    }

    async fn reassign_partitions(
        &self,
        request: Request<ReassignPartitionsRequest>,
    ) -> Result<Response<ReassignPartitionsResponse>, Status> {
        unary!(&self.state, request, admin::reassign_partitions)
    }

    async fn list_reassignments(
        &self,
        request: Request<ListReassignmentsRequest>,
    ) -> Result<Response<ListReassignmentsResponse>, Status> {
        unary!(&self.state, request, admin::list_reassignments)
    }

    async fn describe_configs(
        &self,
        request: Request<DescribeConfigsRequest>,
    ) -> Result<Response<DescribeConfigsResponse>, Status> {
        unary!(&self.state, request, configs::describe)
    }

    async fn alter_configs(
        &self,
        request: Request<AlterConfigsRequest>,
    ) -> Result<Response<AlterConfigsResponse>, Status> {
        unary!(&self.state, request, admin::alter_configs)
    }

    async fn describe_cluster(
        &self,
        request: Request<DescribeClusterRequest>,
    ) -> Result<Response<DescribeClusterResponse>, Status> {
        unary!(&self.state, request, describe::cluster)
    }

    async fn unregister_broker(
        &self,
        request: Request<UnregisterBrokerRequest>,
    ) -> Result<Response<UnregisterBrokerResponse>, Status> {
        unary!(&self.state, request, admin::unregister_broker)
    }

    async fn describe_quorum(
        &self,
        request: Request<DescribeQuorumRequest>,
    ) -> Result<Response<DescribeQuorumResponse>, Status> {
        unary!(&self.state, request, admin::describe_quorum)
    }

    async fn add_voter(
        &self,
        request: Request<AddVoterRequest>,
    ) -> Result<Response<AddVoterResponse>, Status> {
        unary!(&self.state, request, admin::add_voter)
    }

    async fn finalize_upgrade(
        &self,
        request: Request<FinalizeUpgradeRequest>,
    ) -> Result<Response<FinalizeUpgradeResponse>, Status> {
        unary!(&self.state, request, admin::finalize_upgrade)
    }

    async fn remove_voter(
        &self,
        request: Request<RemoveVoterRequest>,
    ) -> Result<Response<RemoveVoterResponse>, Status> {
        unary!(&self.state, request, admin::remove_voter)
    }

    async fn describe_healing(
        &self,
        request: Request<DescribeHealingRequest>,
    ) -> Result<Response<DescribeHealingResponse>, Status> {
        unary!(&self.state, request, admin::describe_healing)
    }

    async fn approve_healing(
        &self,
        request: Request<ApproveHealingRequest>,
    ) -> Result<Response<ApproveHealingResponse>, Status> {
        unary!(&self.state, request, admin::approve_healing)
    }

    async fn alter_replica_log_dirs(
        &self,
        request: Request<AlterReplicaLogDirsRequest>,
    ) -> Result<Response<AlterReplicaLogDirsResponse>, Status> {
        let caller = crate::caller_of(&request);
        let response = disks::move_replicas(&self.state, &caller, request).await;
        response.map(Response::new).map_err(vltava_proto::status::from_refusal)
    }

    async fn describe_log_dirs(
        &self,
        request: Request<DescribeLogDirsRequest>,
    ) -> Result<Response<DescribeLogDirsResponse>, Status> {
        unary!(&self.state, request, disks::describe)
    }
}
